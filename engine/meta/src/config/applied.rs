//! Corrects DescribeConfigs where a node applies another value than the configured or default one.
//!
//! Settings that only tune Kafka's internals have no counterpart here, and keep their configured value.

use super::{ConfigEntry, Overrides, share_bounds, streams};
use crate::automatic_replication::{self, MIN_ISR};
use crate::internal_topics::InternalTopic;
use crate::{Image, Topic};

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Settings without an effect, and the value that describes what Millrace always does.
const CONSTANT: &[(&str, &str)] = &[
    ("controlled.shutdown.enable", "true"),
    (
        "group.coordinator.rebalance.protocols",
        "classic,consumer,share,streams",
    ),
    ("group.share.assignors", "simple"),
    ("group.streams.assignors", "sticky"),
    ("kafka.metrics.reporters", ""),
    ("max.connection.creation.rate", "2147483647"),
    ("metric.reporters", ""),
    ("offsets.topic.compression.codec", "0"),
    ("process.roles", "broker,controller"),
    ("sasl.oauthbearer.allow.unverified.audience", "false"),
    ("sasl.oauthbearer.allow.unverified.issuer", "false"),
    ("share.coordinator.state.topic.compression.codec", "0"),
    ("transaction.partition.verification.enable", "true"),
    ("transaction.two.phase.commit.enable", "false"),
];

/// The prefix of the broker settings for each internal topic.
const INTERNAL_TOPICS: &[(&str, &str)] = &[
    ("offsets.topic.", "__consumer_offsets"),
    ("share.coordinator.state.topic.", "__share_group_state"),
    ("transaction.state.log.", "__transaction_state"),
];

/// The value with which an internal topic would be created now.
fn of_internal_topic(name: &str, image: &Image) -> Option<String> {
    let (topic, setting) = INTERNAL_TOPICS
        .iter()
        .find_map(|(prefix, topic)| Some((*topic, name.strip_prefix(prefix)?)))?;
    let replicas = image.usual_replicas();
    let mut settings = InternalTopic::named(topic)?.settings(replicas);
    match setting {
        "replication.factor" => Some(replicas.to_string()),
        "segment.bytes" => settings.remove("segment.bytes"),
        "min.isr" => settings.remove(MIN_ISR).or_else(|| {
            let inherited = image.default_topic_config.min_isr(replicas as usize);
            Some(inherited.to_string())
        }),
        _ => None,
    }
}

/// The applied value of a broker setting, if it can differ from the entry's.
fn of_broker(entry: &ConfigEntry, image: &Image) -> Option<String> {
    let config = &image.broker_config;
    let number = match entry.name {
        "authorizer.class.name" => {
            return image.has_authorizer().then(|| STANDARD_AUTHORIZER.into());
        }
        "default.replication.factor" => Some(image.default_replication_factor().into()),
        "group.consumer.heartbeat.interval.ms" => Some(config.group_consumer_heartbeat_interval_ms),
        "group.consumer.session.timeout.ms" => Some(config.group_consumer_session_timeout_ms),
        "group.share.assignment.interval.ms" => Some(config.group_share_assignment_interval_ms),
        MIN_ISR => return automatic_min_isr(entry, None, image),
        name => share_bounds::applied(name, config)
            .or_else(|| streams::applied(name.strip_prefix("group.")?, &Overrides::new(), config)),
    };
    let constant = CONSTANT
        .iter()
        .find(|(name, _)| *name == entry.name && !entry.is_dynamic());
    number
        .map(|number| number.to_string())
        .or_else(|| constant.map(|(_, value)| (*value).to_owned()))
        .or_else(|| of_internal_topic(entry.name, image))
}

/// The `min.insync.replicas` that nobody has set, for `replicas` or else for a new topic.
fn automatic_min_isr(
    entry: &ConfigEntry,
    replicas: Option<usize>,
    image: &Image,
) -> Option<String> {
    let replicas = replicas.unwrap_or(image.default_replication_factor() as usize);
    (entry.is_default() && image.has_automatic_min_isr(&Overrides::new()))
        .then(|| automatic_replication::min_isr(replicas).to_string())
}

/// Corrects the setting of a topic that depends on its replication factor.
pub(crate) fn correct_topic(entries: &mut [ConfigEntry], topic: &Topic, image: &Image) {
    let replicas = topic.partitions.iter().map(|p| p.original().len()).min();
    if let Some(entry) = entries.iter_mut().find(|entry| entry.name == MIN_ISR)
        && let Some(value) = automatic_min_isr(entry, replicas, image)
    {
        entry.set_applied(value);
    }
}

/// All known settings of this node.
pub(crate) fn describe_broker(image: &Image) -> Vec<ConfigEntry> {
    let mut entries = super::describe_broker(image.layers());
    for entry in &mut entries {
        if let Some(value) = of_broker(entry, image) {
            entry.set_applied(value);
        }
    }
    entries
}

/// Corrects the settings of a group that this node's bounds clamp.
pub(crate) fn correct_group(entries: &mut [ConfigEntry], id: &str, image: &Image) {
    let (group, broker) = (image.group_config(id), &image.broker_config);
    for entry in entries {
        let applied = match entry.name {
            "consumer.heartbeat.interval.ms" => group
                .consumer_heartbeat_interval_ms
                .or(Some(broker.group_consumer_heartbeat_interval_ms)),
            "consumer.session.timeout.ms" => group
                .consumer_session_timeout_ms
                .or(Some(broker.group_consumer_session_timeout_ms)),
            "share.assignment.interval.ms" => group
                .share_assignment_interval_ms
                .or(Some(broker.group_share_assignment_interval_ms)),
            "share.delivery.count.limit" => group.share_delivery_count_limit,
            "share.heartbeat.interval.ms" => group.share_heartbeat_interval_ms,
            "share.partition.max.record.locks" => group.share_partition_max_record_locks,
            "share.record.lock.duration.ms" => group.share_record_lock_duration_ms,
            "share.session.timeout.ms" => group.share_session_timeout_ms,
            name => streams::applied(name, image.group_overrides(id), broker),
        };
        if let Some(value) = applied {
            entry.set_applied(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::broker_config_def;

    #[test]
    fn constants_are_valid_values_of_settings_without_an_effect() {
        for (name, value) in CONSTANT {
            let row = broker_config_def(name).expect(name);
            assert!(!row.effect, "{name}");
            assert!(row.parse(value).is_ok(), "{name}");
        }
    }
}
