//! An open-loop load generator for any Kafka-compatible broker.
//!
//! Latency is measured from a request's scheduled send time, not its actual one, which avoids coordinated omission.
//!
//! # Upgrading from an early 0.1.0
//!
//! Some structs and enums have grown: add `..` to patterns, a `_` arm to a `match`, and the new fields to literals. Also:
//!
//! - `PerfError::Refused`, `Rates::AsMeant` and `empty_answers` are now `PerfError::Rejected`, `Rates::Configured` and `empty_responses`.
//! - Import the variants of `cli::Done` from `PerfOutcome`: `Success` and `WithFailures`.
//! - `Producer::new` and `Consumer::new` take the broker's address as their second argument.

pub mod cli;
pub mod client;
pub mod clock;
mod connect;
pub mod consumer;
mod deprecated;
mod direct_io;
pub mod driver;
pub mod error;
pub mod groups;
pub mod html;
pub mod idle;
pub mod limits;
pub mod link;
pub mod measure;
pub mod node;
pub mod pace;
pub mod pairing;
pub mod poll;
pub mod process;
pub mod producer;
pub mod progress;
pub mod report;
pub mod run;
mod run_state;
pub mod scan;
pub mod scenario;
pub mod series;
pub mod sink;
mod stalls;
pub mod startup;
pub mod stats;
pub mod template;
mod threads;
pub mod units;

pub use deprecated::account;
pub use error::PerfError;
