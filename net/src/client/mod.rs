//! The Kafka client, with the requests that only a Millrace broker serves. Those exchange types of the engine, which the crate
//! `millrace-client` does not depend on.

pub mod caught_up;
pub mod operations;
pub mod status;
pub mod tier;

pub use millrace_client::*;
