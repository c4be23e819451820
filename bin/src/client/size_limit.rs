//! Finds the limit that an oversized batch has hit.
//!
//! MESSAGE_TOO_LARGE stands for the topic's `max.message.bytes` as well as for limits of the broker. Comparing the batch with the
//! topic's configuration tells them apart, whatever the broker's message says.

use super::admin;
use super::cluster::Cluster;
use super::error::ClientError;
use millrace_engine::types::limits::BATCH_BYTES_MAX;
use millrace_net::wire::ErrorCode;

/// Adds advice to an error about the size of a batch. Returns other errors unchanged.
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
    // A producer need not be authorized to describe the configuration. The advice then covers both cases.
    let configs = admin::configs(cluster, topic).unwrap_or_default();
    let config = configs.into_iter().find(|config| config.name == setting);
    let limit = config.and_then(|config| config.value?.parse().ok());
    ClientError::TooLarge {
        rejection: Box::new(error),
        todo: advice(topic, setting, limit, batch_bytes),
    }
}

fn advice(topic: &str, setting: &str, limit: Option<usize>, batch_bytes: usize) -> String {
    const SMALLER: &str = "Send smaller records, or use --compression.";
    const MEMORY: &str = "more --memory per shard on every broker";
    let alter = format!("`millrace topic alter {topic} --config {setting}={batch_bytes}`");
    match limit {
        _ if batch_bytes > BATCH_BYTES_MAX => {
            let mib = BATCH_BYTES_MAX >> 20;
            format!("{SMALLER} Millrace accepts no batch above {mib} MiB.")
        }
        Some(limit) if batch_bytes > limit => format!("Raise the topic's limit: {alter}."),
        Some(_) => format!("{SMALLER} The topic allows this size, but it needs {MEMORY}."),
        None => format!("{SMALLER} Or raise the limit: the topic's with {alter}, or the broker's with {MEMORY}."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_only_limits_that_may_have_been_hit() {
        for (limit, batch_bytes, names_topic, names_memory) in [
            (Some(1000), 1001, true, false),
            (Some(1000), 1000, false, true),
            (None, 1000, true, true),
            (Some(1000), BATCH_BYTES_MAX + 1, false, false),
        ] {
            let advice = advice("t", "max.message.bytes", limit, batch_bytes);
            let named = (advice.contains("topic alter"), advice.contains("--memory"));
            assert_eq!(named, (names_topic, names_memory), "{advice}");
        }
    }
}
