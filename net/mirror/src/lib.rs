//! Connects mirrors to Apache Kafka or Millrace, as an ordinary client.
//!
//! A short-lived thread dials each connection, because TLS and SASL use the blocking client. The socket then moves to the shard, so
//! records cross no thread.

mod broker;
mod dial;
mod dial_slots;
mod session;
mod shares;
mod transport;

pub use dial::KafkaSource;

use millrace_engine::mirror::source::{ResourceError, ResourceResult};
use millrace_wire::{ErrorCode, error_code};

fn check(code: i16) -> ResourceResult<()> {
    use ErrorCode as E;
    match ErrorCode::from_code(code) {
        Some(E::None) => Ok(()),
        Some(E::OffsetOutOfRange) => Err(ResourceError::OutOfRange),
        Some(E::UnknownTopicOrPartition | E::UnknownTopicId | E::GroupIdNotFound) => {
            Err(ResourceError::Unknown)
        }
        Some(
            E::TopicAuthorizationFailed
            | E::GroupAuthorizationFailed
            | E::ClusterAuthorizationFailed,
        ) => Err(ResourceError::Denied),
        _ => Err(ResourceError::Other(error_code::describe(code))),
    }
}

/// The error for something that a response should have contained.
fn omitted() -> ResourceError {
    ResourceError::Other("no result".into())
}

/// Groups consecutive items with the same key, as requests list partitions by topic.
fn runs<K: PartialEq, T>(items: impl IntoIterator<Item = (K, T)>) -> Vec<(K, Vec<T>)> {
    let mut runs: Vec<(K, Vec<T>)> = Vec::new();
    for (key, item) in items {
        match runs.last_mut() {
            Some((last, run)) if *last == key => run.push(item),
            _ => runs.push((key, vec![item])),
        }
    }
    runs
}
