//! Offline tools for a stopped node: verifying and repairing its files, and adopting Apache Kafka's log directories.
//!
//! A running broker must not use this module.

pub mod adopt;
pub mod formats;
pub mod inspect;
