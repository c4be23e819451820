//! A blocking Kafka client that works against any Kafka-compatible broker. It must not run on a shard's thread.
//!
//! [`Cluster`] adds metadata, routing and bounded retries to [`Connection`]s. The producer, the fetcher and the
//! administrative functions are built on it.

pub mod admin;
pub mod assignment;
pub mod cluster;
pub mod connection;
mod consumer_groups;
mod deadline;
pub mod description;
pub mod dial;
pub mod error;
pub mod feature_level;
pub mod fetcher;
pub mod groups;
pub mod isolation;
pub mod membership;
mod mutation;
pub mod offsets;
pub mod partitioner;
pub mod positions;
pub mod producer;
pub mod requests;
pub mod shares;
mod size_limit;
pub mod streams_groups;
pub mod transactions;
pub mod users;

#[cfg(test)]
mod groups_tests;
#[cfg(test)]
mod retry_tests;
#[cfg(test)]
mod tests;

pub use cluster::Cluster;
pub use connection::Connection;
pub use error::ClientError;
pub use isolation::IsolationLevel;

use std::time::Duration;

/// How long the client waits for a response.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The `timeout_ms` of requests: how long a broker may take to create a topic or replicate a batch.
pub const BROKER_TIMEOUT_MS: i32 = 20_000;
