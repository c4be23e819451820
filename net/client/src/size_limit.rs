//! Finds the limit that an oversized batch has hit.
//!
//! MESSAGE_TOO_LARGE stands for the topic's `max.message.bytes` as well as for limits of the broker. Comparing the batch with the
//! topic's configuration tells them apart, whatever the broker's message says.

use super::admin;
use super::cluster::Cluster;
use super::error::ClientError;
use millrace_wire::ErrorCode;

/// Adds the topic's limit to an error about the size of a batch. Returns other errors unchanged.
pub(super) fn explain(
    cluster: &mut Cluster,
    topic: &str,
    batch_bytes: usize,
    error: ClientError,
) -> ClientError {
    let setting = match error.code() {
        Some(ErrorCode::MessageTooLarge) => "max.message.bytes",
        Some(ErrorCode::RecordListTooLarge) => "segment.bytes",
        _ => return error,
    };
    // A producer need not be authorized to describe the configuration.
    let configs = admin::describe_configs(cluster, topic).unwrap_or_default();
    let config = configs.into_iter().find(|config| config.name == setting);
    let limit = config.and_then(|config| config.value?.parse().ok());
    ClientError::TooLarge {
        rejection: Box::new(error),
        topic: topic.to_string(),
        batch_bytes,
        config: setting,
        limit,
    }
}
