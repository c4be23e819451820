//! An open-loop load generator for any Kafka-compatible broker.
//!
//! Latency is measured from a request's scheduled send time, not its actual one, which avoids coordinated omission.

pub mod cli;
pub mod client;
pub mod clock;
mod connect;
pub mod consumer;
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
