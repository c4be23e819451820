//! The table of group settings, and the [`GroupSettings`] that the coordinators read.
//!
//! Settings are keyed by group ID, whether or not the group exists.

use super::broker::clamp_to_bounds;
use super::describe::layer_values;
use super::value::offset_reset;
use super::{
    AutoOffsetReset, BrokerConfig, ConfigDef, ConfigEntry, ConfigError, ConfigSource, ConfigSynonym,
};
use super::{ConfigType, Layers, Overrides, Rule};
use super::{dead_letters, share_bounds, streams};

/// The effective settings of a group; `None` stands for the broker's setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupSettings {
    pub consumer_heartbeat_interval_ms: Option<i32>,
    pub consumer_session_timeout_ms: Option<i32>,
    pub share_assignment_interval_ms: Option<i32>,
    pub share_auto_offset_reset: AutoOffsetReset,
    pub share_delivery_count_limit: Option<i32>,
    pub share_heartbeat_interval_ms: Option<i32>,
    pub share_partition_max_record_locks: Option<i32>,
    pub share_read_committed: bool,
    pub share_record_lock_duration_ms: Option<i32>,
    pub share_renew_acknowledge_enable: bool,
    pub share_session_timeout_ms: Option<i32>,
}

const CONSUMER_ASSIGNMENT: &str = "consumer.assignment.interval.ms";
const CONSUMER_HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
const CONSUMER_SESSION: &str = "consumer.session.timeout.ms";
const SHARE_ASSIGNMENT: &str = "share.assignment.interval.ms";
const AUTO_OFFSET_RESET: &str = "share.auto.offset.reset";
const DELIVERY_COUNT_LIMIT: &str = "share.delivery.count.limit";
pub(super) const SHARE_HEARTBEAT: &str = "share.heartbeat.interval.ms";
const ISOLATION: &str = "share.isolation.level";
const MAX_RECORD_LOCKS: &str = "share.partition.max.record.locks";
pub(super) const RECORD_LOCK_DURATION: &str = "share.record.lock.duration.ms";
const RENEW: &str = "share.renew.acknowledge.enable";
pub(super) const SHARE_SESSION: &str = "share.session.timeout.ms";

/// Sorted by name. A setting without a default here takes the value of the broker setting with the same name after
/// `group.`.
static TABLE: &[ConfigDef] = &[
    ConfigDef {
        name: CONSUMER_ASSIGNMENT,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::AtLeast(0),
        doc: "The minimum interval between assignment updates of the group. Has no effect in Millrace, which assigns immediately.",
    },
    ConfigDef {
        name: CONSUMER_HEARTBEAT,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::AtLeast(1),
        doc: "The heartbeat interval of the group's members under the consumer protocol.",
    },
    ConfigDef {
        name: CONSUMER_SESSION,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::AtLeast(1),
        doc: "The session timeout of the group's members under the consumer protocol.",
    },
    ConfigDef {
        name: dead_letters::COPY_RECORD,
        kind: ConfigType::Boolean,
        default: Some("false"),
        rule: Rule::Any,
        doc: "Whether the dead letters of the share group have the key, the value and the headers of their records.",
    },
    ConfigDef {
        name: dead_letters::TOPIC_NAME,
        kind: ConfigType::String,
        default: Some(""),
        rule: Rule::Any,
        doc: "The topic for the records that fail in the share group. If it is empty, they are discarded.",
    },
    ConfigDef {
        name: SHARE_ASSIGNMENT,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::AtLeast(0),
        doc: "The minimum interval between assignment updates of the share group.",
    },
    ConfigDef {
        name: AUTO_OFFSET_RESET,
        kind: ConfigType::String,
        default: Some("latest"),
        rule: Rule::OffsetReset,
        doc: "Where a share group starts consuming: latest, earliest, or by_duration: followed by an ISO 8601 duration.",
    },
    ConfigDef {
        name: DELIVERY_COUNT_LIMIT,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::AtLeast(2),
        doc: "The maximum delivery attempts for a record in the share group.",
    },
    ConfigDef {
        name: SHARE_HEARTBEAT,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::Between(5_000, 15_000),
        doc: "The heartbeat interval of the share group's members.",
    },
    ConfigDef {
        name: ISOLATION,
        kind: ConfigType::String,
        default: Some("read_uncommitted"),
        rule: Rule::OneOf(&["read_committed", "read_uncommitted"]),
        doc: "Whether transactional records are delivered before they are committed.",
    },
    ConfigDef {
        name: MAX_RECORD_LOCKS,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::AtLeast(100),
        doc: "The maximum in-flight records per partition of the share group.",
    },
    ConfigDef {
        name: RECORD_LOCK_DURATION,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::Between(1_000, 3_600_000),
        doc: "How long a member of the share group holds the lock on an acquired record.",
    },
    ConfigDef {
        name: RENEW,
        kind: ConfigType::Boolean,
        default: Some("true"),
        rule: Rule::Any,
        doc: "Whether members of the share group may renew the lock on an acquired record.",
    },
    ConfigDef {
        name: SHARE_SESSION,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::Between(45_000, 60_000),
        doc: "The session timeout of the share group's members.",
    },
    ConfigDef {
        name: streams::ASSIGNMENT_INTERVAL,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::AtLeast(0),
        doc: "The minimum interval between assignment updates of the streams group.",
    },
    ConfigDef {
        name: streams::ASSIGNOR,
        kind: ConfigType::String,
        default: None,
        rule: Rule::OneOf(&["sticky"]),
        doc: "The task assignor of the streams group. Only sticky exists.",
    },
    ConfigDef {
        name: streams::HEARTBEAT,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::AtLeast(1),
        doc: "The heartbeat interval of the streams group's members.",
    },
    ConfigDef {
        name: streams::INITIAL_DELAY,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::AtLeast(0),
        doc: "How long the empty streams group waits for more members before it assigns tasks.",
    },
    ConfigDef {
        name: streams::STANDBY_REPLICAS,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::AtLeast(0),
        doc: "The number of standby tasks for each stateful task of the streams group.",
    },
    ConfigDef {
        name: streams::RACK_AWARE_TAGS,
        kind: ConfigType::List,
        default: None,
        rule: Rule::Any,
        doc: "The client tags across which the streams group's standby tasks are spread.",
    },
    ConfigDef {
        name: streams::SESSION,
        kind: ConfigType::Int,
        default: None,
        rule: Rule::AtLeast(1),
        doc: "The session timeout of the streams group's members.",
    },
];

pub fn group_config_def(name: &str) -> Option<ConfigDef> {
    TABLE.iter().find(|row| row.name == name).copied()
}

impl GroupSettings {
    /// Resolves a group's validated overrides. The broker's bounds may have changed since they were set, so values are clamped.
    pub fn resolve(overrides: &Overrides, broker: &BrokerConfig) -> GroupSettings {
        let bounded = |name: &str| {
            let ms = number(overrides, name)?;
            Some(bounds_of(name, broker).map_or(ms, |bounds| clamp_to_bounds(ms, bounds)))
        };
        let reset = overrides
            .get(AUTO_OFFSET_RESET)
            .and_then(|raw| offset_reset(raw));
        let isolation = overrides.get(ISOLATION).map(String::as_str);
        let renew = overrides.get(RENEW);
        GroupSettings {
            consumer_heartbeat_interval_ms: bounded(CONSUMER_HEARTBEAT),
            consumer_session_timeout_ms: bounded(CONSUMER_SESSION),
            share_assignment_interval_ms: bounded(SHARE_ASSIGNMENT),
            share_auto_offset_reset: reset.unwrap_or(AutoOffsetReset::Latest),
            share_delivery_count_limit: bounded(DELIVERY_COUNT_LIMIT),
            share_heartbeat_interval_ms: bounded(SHARE_HEARTBEAT),
            share_partition_max_record_locks: bounded(MAX_RECORD_LOCKS),
            share_read_committed: isolation == Some("read_committed"),
            share_record_lock_duration_ms: bounded(RECORD_LOCK_DURATION),
            share_renew_acknowledge_enable: renew.is_none_or(|raw| raw == "true"),
            share_session_timeout_ms: bounded(SHARE_SESSION),
        }
    }
}

pub(super) fn number(overrides: &Overrides, name: &str) -> Option<i32> {
    overrides.get(name).and_then(|raw| raw.parse().ok())
}

/// The minimum and maximum that this broker allows for a group setting.
fn bounds_of(name: &str, broker: &BrokerConfig) -> Option<(i32, i32)> {
    match name {
        CONSUMER_ASSIGNMENT => Some(broker.group_consumer_assignment_interval_bounds_ms),
        CONSUMER_HEARTBEAT => Some(broker.group_consumer_heartbeat_interval_bounds_ms),
        CONSUMER_SESSION => Some(broker.group_consumer_session_timeout_bounds_ms),
        SHARE_ASSIGNMENT => Some(broker.group_share_assignment_interval_bounds_ms),
        DELIVERY_COUNT_LIMIT => Some(broker.group_share_delivery_count_limit_bounds),
        MAX_RECORD_LOCKS => Some(broker.group_share_partition_max_record_locks_bounds),
        _ => share_bounds::bounds(name, broker),
    }
}

/// Rejects group settings outside this broker's bounds.
///
/// # Errors
/// [`ConfigError::Invalid`] with the bound that the value violates.
pub fn check_group(overrides: &Overrides, broker: &BrokerConfig) -> Result<(), ConfigError> {
    dead_letters::check(overrides)?;
    check_bounds(overrides, |name| bounds_of(name, broker))
}

pub(super) fn check_bounds(
    overrides: &Overrides,
    bounds_of: impl Fn(&str) -> Option<(i32, i32)>,
) -> Result<(), ConfigError> {
    for (name, value) in overrides {
        let (Some(bounds), Some(ms)) = (bounds_of(name), number(overrides, name)) else {
            continue;
        };
        if clamp_to_bounds(ms, bounds) != ms {
            let (min, max) = bounds;
            return Err(ConfigError::Invalid {
                name: name.clone(),
                value: value.clone(),
                reason: format!("Value must be {min} to {max}, the range that the broker allows"),
            });
        }
    }
    Ok(())
}

fn broker_setting_of(row: &ConfigDef) -> Option<&'static super::BrokerConfigDef> {
    match row.name {
        streams::ASSIGNOR => super::broker_config_def("group.streams.assignors"),
        name => super::broker_config_def(&format!("group.{name}")),
    }
}

/// All settings of a group with these overrides.
pub fn describe_group(overrides: &Overrides, layers: Layers<'_>) -> Vec<ConfigEntry> {
    let entry = |row: &ConfigDef| {
        let synonym = |name, value: &str, source| ConfigSynonym {
            name,
            value: Some(value.to_string()),
            source,
        };
        let own = overrides.get(row.name);
        let own = own.map(|value| synonym(row.name, value, ConfigSource::Group));
        let mut synonyms: Vec<ConfigSynonym> = own.into_iter().collect();
        let broker_setting = broker_setting_of(row);
        // A setting with a default in this table does not depend on the broker's.
        let default = match (row.default, broker_setting) {
            (None, Some(broker)) => {
                synonyms.extend(layer_values(broker.def.name, layers));
                broker.def
            }
            (Some(_), _) | (None, None) => *row,
        };
        let value = default.default;
        synonyms.extend(value.map(|value| synonym(default.name, value, ConfigSource::Default)));
        let effective = synonyms.first();
        ConfigEntry {
            name: row.name,
            value: effective.and_then(|synonym| synonym.value.clone()),
            source: effective.map_or(ConfigSource::Default, |synonym| synonym.source),
            kind: row.kind,
            read_only: false,
            sensitive: false,
            synonyms,
            doc: row.doc,
        }
    };
    TABLE.iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigEdit;

    #[test]
    fn settings_are_checked_and_resolved() {
        let parse = |name: &str, value: &str| {
            let edit = ConfigEdit::set([(name.to_string(), Some(value.to_string()))]);
            edit.apply_to_group(&Overrides::new())
        };
        assert_eq!(offset_reset("latest"), Some(AutoOffsetReset::Latest));
        assert_eq!(offset_reset("earliest"), Some(AutoOffsetReset::Earliest));
        let ms = 26 * 3_600_000 + 3_000;
        let by = Some(AutoOffsetReset::ByDuration { ms });
        assert_eq!(offset_reset("by_duration:P1DT2H3S"), by);
        for bad in [
            "none",
            "by_duration:",
            "by_duration:P",
            "by_duration:PT1",
            "by_duration:PT1S1H",
        ] {
            assert_eq!(offset_reset(bad), None, "{bad}");
            assert!(parse(AUTO_OFFSET_RESET, bad).is_err(), "{bad}");
        }
        assert!(parse(ISOLATION, "read_committed").is_ok());
        assert!(parse(ISOLATION, "other").is_err());
        assert!(parse(RECORD_LOCK_DURATION, "999").is_err());
        assert!(parse(DELIVERY_COUNT_LIMIT, "1").is_err());
        assert!(parse(MAX_RECORD_LOCKS, "99").is_err());
        assert!(parse(RENEW, "false").is_ok());
        assert!(parse(RENEW, "maybe").is_err());
        assert!(parse(SHARE_ASSIGNMENT, "-1").is_err());
        assert!(parse("share.unknown", "1").is_err());
        assert!(parse(SHARE_SESSION, "44999").is_err());
        assert!(parse(SHARE_HEARTBEAT, "15000").is_ok());
    }

    #[test]
    fn broker_bounds_apply_to_groups() {
        let of = |name: &str, value: &str| Overrides::from([(name.to_string(), value.to_string())]);
        let empty = Overrides::new();
        let layers = |fixed| Layers {
            node: &empty,
            cluster: &empty,
            fixed,
        };
        let broker = BrokerConfig::resolve(layers(&empty)).unwrap();
        for (name, value, fits) in [
            (CONSUMER_ASSIGNMENT, "15000", true),
            (CONSUMER_ASSIGNMENT, "15001", false),
            (CONSUMER_SESSION, "44999", false),
            (CONSUMER_SESSION, "45000", true),
            (CONSUMER_SESSION, "60001", false),
            (CONSUMER_HEARTBEAT, "4999", false),
            (CONSUMER_HEARTBEAT, "15000", true),
            (SHARE_SESSION, "45000", true),
            (SHARE_ASSIGNMENT, "15000", true),
            (SHARE_ASSIGNMENT, "15001", false),
            (DELIVERY_COUNT_LIMIT, "10", true),
            (DELIVERY_COUNT_LIMIT, "11", false),
            (MAX_RECORD_LOCKS, "100", true),
            (MAX_RECORD_LOCKS, "4001", false),
        ] {
            let checked = check_group(&of(name, value), &broker);
            assert_eq!(checked.is_ok(), fits, "{name} {value}");
        }
        // Set while the broker had other bounds.
        let stored = GroupSettings::resolve(&of(CONSUMER_SESSION, "70000"), &broker);
        assert_eq!(stored.consumer_session_timeout_ms, Some(60_000));
        let stored = GroupSettings::resolve(&of(RECORD_LOCK_DURATION, "5000"), &broker);
        assert_eq!(stored.share_record_lock_duration_ms, Some(5_000));
        assert!(stored.share_renew_acknowledge_enable);
        let stored = GroupSettings::resolve(&of(RENEW, "false"), &broker);
        assert!(!stored.share_renew_acknowledge_enable);
        let fixed = of("group.consumer.min.session.timeout.ms", "1000");
        let broker = BrokerConfig::resolve(layers(&fixed)).unwrap();
        assert!(check_group(&of(CONSUMER_SESSION, "1000"), &broker).is_ok());
    }

    #[test]
    fn broker_settings_are_described_as_synonyms() {
        let of = |name: &str, value: &str| Overrides::from([(name.to_string(), value.to_string())]);
        let empty = Overrides::new();
        let fixed = of("group.consumer.session.timeout.ms", "50000");
        let layers = Layers {
            node: &empty,
            cluster: &empty,
            fixed: &fixed,
        };
        let own = of(CONSUMER_SESSION, "46000");
        for (own, expected) in [
            (&own, &["46000", "50000", "45000"][..]),
            (&empty, &["50000", "45000"][..]),
        ] {
            let entries = describe_group(own, layers);
            let entry = entries.iter().find(|e| e.name == CONSUMER_SESSION);
            let entry = entry.expect("described");
            let values = entry.synonyms.iter().filter_map(|s| s.value.as_deref());
            assert_eq!(values.collect::<Vec<_>>(), expected);
            assert_eq!(entry.value.as_deref(), Some(expected[0]));
            let last = entry.synonyms.last().expect("the default");
            assert_eq!(last.name, "group.consumer.session.timeout.ms");
        }
    }

    #[test]
    fn every_setting_without_a_default_has_a_broker_setting() {
        for row in TABLE.iter().filter(|row| row.default.is_none()) {
            let broker_setting = broker_setting_of(row);
            assert!(
                broker_setting.is_some_and(|d| d.def.default.is_some()),
                "{}",
                row.name
            );
        }
        assert!(TABLE.is_sorted_by_key(|row| row.name));
    }
}
