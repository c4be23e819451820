//! The broker settings by which a node deletes data, and their comparison between nodes.
//!
//! As in Kafka, each node has its own defaults, and a leader deletes for all replicas. A node therefore deletes only what the static
//! settings of every member would delete.

use super::config::{BrokerConfig, Layers, Overrides, TopicConfig};
use super::image::{Image, Topic};
use super::internal_topics::effective_overrides;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The settings behind [`RetentionDefaults`], with their synonyms.
const SETTINGS: [&str; 8] = [
    "log.cleaner.delete.retention.ms",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleanup.policy",
    "log.retention.bytes",
    "log.retention.hours",
    "log.retention.minutes",
    "log.retention.ms",
    "offsets.retention.minutes",
];

/// Those of a node's static settings by which it deletes data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StaticRetention(Overrides);

impl StaticRetention {
    pub fn of(settings: &Overrides) -> StaticRetention {
        let entry = |name: &str| Some((name.to_string(), settings.get(name)?.clone()));
        StaticRetention(SETTINGS.into_iter().filter_map(entry).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Changes the `config` of a topic so that it keeps whatever these settings keep. The topic's own settings and dynamic ones take
    /// precedence, as they do over this node's static settings.
    pub fn extend(&self, config: &mut Arc<TopicConfig>, topic: &Topic, image: &Image) {
        let layers = Layers {
            fixed: &self.0,
            ..image.layers()
        };
        let overrides = effective_overrides(&topic.name, &topic.overrides);
        let config = Arc::make_mut(config);
        match TopicConfig::resolve(&overrides, layers) {
            Ok(other) => keep_both(config, &other),
            // A value that only a later release knows may keep anything.
            Err(_) => {
                config.cleanup_policy.delete = false;
                config.cleanup_policy.compact = false;
            }
        }
    }

    /// Unlimited for a value that only a later release knows.
    pub fn offsets_retention_minutes(&self) -> i32 {
        BrokerConfig::resolve(Layers::of_fixed(&self.0))
            .map_or(i32::MAX, |config| config.offsets_retention_minutes)
    }
}

fn keep_both(config: &mut TopicConfig, other: &TopicConfig) {
    let longer = |own: Option<u64>, theirs: Option<u64>| Some(own?.max(theirs?));
    config.retention_ms = longer(config.retention_ms, other.retention_ms);
    config.retention_bytes = longer(config.retention_bytes, other.retention_bytes);
    config.delete_retention_ms = config.delete_retention_ms.max(other.delete_retention_ms);
    config.min_compaction_lag_ms = config
        .min_compaction_lag_ms
        .max(other.min_compaction_lag_ms);
    config.cleanup_policy.delete &= other.cleanup_policy.delete;
    config.cleanup_policy.compact &= other.cleanup_policy.compact;
}

/// A node's effective values. Sent as JSON; settings that only one side knows are not compared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RetentionDefaults {
    /// By setting. A lower value deletes more, and `None` is unlimited.
    limits: BTreeMap<String, Option<u64>>,
    cleanup_policy: Vec<String>,
}

impl RetentionDefaults {
    pub fn of(image: &Image) -> RetentionDefaults {
        let (topic, broker) = (&image.default_topic_config, &image.broker_config);
        let limits = [
            ("log.retention.ms", topic.retention_ms),
            ("log.retention.bytes", topic.retention_bytes),
            (
                "log.cleaner.delete.retention.ms",
                Some(topic.delete_retention_ms),
            ),
            (
                "log.cleaner.min.compaction.lag.ms",
                Some(topic.min_compaction_lag_ms),
            ),
            (
                "offsets.retention.minutes",
                u64::try_from(broker.offsets_retention_minutes).ok(),
            ),
        ];
        let policies = [
            ("compact", topic.cleanup_policy.compact),
            ("delete", topic.cleanup_policy.delete),
        ];
        RetentionDefaults {
            limits: limits.map(|(name, limit)| (name.to_string(), limit)).into(),
            cleanup_policy: policies
                .iter()
                .filter(|(_, is_set)| *is_set)
                .map(|(name, _)| name.to_string())
                .collect(),
        }
    }

    /// Names the settings by which this node deletes data that `other` keeps, with both values.
    pub fn deletes_more_than(&self, other: &RetentionDefaults) -> Option<String> {
        let lower = self.limits.iter().filter_map(|(name, own)| {
            match ((*own)?, *other.limits.get(name)?) {
                (own, None) => Some(format!("{name}={own} instead of -1")),
                (own, Some(theirs)) => {
                    (own < theirs).then(|| format!("{name}={own} instead of {theirs}"))
                }
            }
        });
        let mut settings: Vec<String> = lower.collect();
        let (own, theirs) = (&self.cleanup_policy, &other.cleanup_policy);
        if own.iter().any(|policy| !theirs.contains(policy)) {
            settings.push(format!(
                "log.cleanup.policy=[{}] instead of [{}]",
                own.join(","),
                theirs.join(",")
            ));
        }
        (!settings.is_empty()).then(|| settings.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_types::TopicId;
    use millrace_types::node_id::NodeId;

    fn settings(pairs: &[(&str, &str)]) -> Overrides {
        let owned = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
        pairs.iter().map(owned).collect()
    }

    #[test]
    fn member_extends_only_what_static_settings_decide() {
        let own = settings(&[
            ("log.retention.ms", "5"),
            ("log.retention.bytes", "5"),
            ("log.cleanup.policy", "compact,delete"),
            ("log.cleaner.delete.retention.ms", "5"),
        ]);
        let member = StaticRetention::of(&settings(&[
            ("log.retention.hours", "1"),
            ("log.cleaner.min.compaction.lag.ms", "9"),
            ("offsets.retention.minutes", "7"),
        ]));
        assert_eq!(member.offsets_retention_minutes(), 7);
        let mut image = Image::new(String::new(), NodeId(1), Arc::new(own)).unwrap();
        let extended = |image: &Image, overrides: Overrides| {
            let mut config = Arc::new(TopicConfig::resolve(&overrides, image.layers()).unwrap());
            let topic = Topic {
                id: TopicId::from_random(1, 2),
                name: "t".to_string(),
                internal: false,
                has_automatic_replicas: false,
                partitions: Vec::new(),
                config: config.clone(),
                overrides,
            };
            member.extend(&mut config, &topic, image);
            config
        };

        let config = extended(&image, Overrides::new());
        assert_eq!(config.retention_ms, Some(3_600_000));
        assert_eq!(config.retention_bytes, None);
        assert_eq!(config.delete_retention_ms, 86_400_000);
        assert_eq!(config.min_compaction_lag_ms, 9);
        assert!(config.cleanup_policy.delete && !config.cleanup_policy.compact);

        image.cluster_config = Arc::new(settings(&[("log.retention.bytes", "6")]));
        let config = extended(&image, settings(&[("retention.ms", "8")]));
        assert_eq!(config.retention_ms, Some(8));
        assert_eq!(config.retention_bytes, Some(6));
    }

    #[test]
    fn only_settings_that_delete_more_are_named() {
        let defaults = |name: &str, value: &str| {
            let settings = Arc::new([(name.to_string(), value.to_string())].into());
            RetentionDefaults::of(&Image::new(String::new(), NodeId(1), settings).unwrap())
        };
        for (name, more, less, expected) in [
            (
                "log.retention.hours",
                "1",
                "-1",
                "log.retention.ms=3600000 instead of -1",
            ),
            (
                "log.retention.bytes",
                "5",
                "6",
                "log.retention.bytes=5 instead of 6",
            ),
            (
                "offsets.retention.minutes",
                "1",
                "2",
                "offsets.retention.minutes=1 instead of 2",
            ),
            (
                "log.cleanup.policy",
                "delete,compact",
                "compact",
                "log.cleanup.policy=[compact,delete] instead of [compact]",
            ),
        ] {
            let (more, less) = (defaults(name, more), defaults(name, less));
            assert_eq!(more.deletes_more_than(&less).as_deref(), Some(expected));
            assert_eq!(less.deletes_more_than(&more), None);
            assert_eq!(more.deletes_more_than(&more), None);
        }
    }
}
