//! The settings of a streams group (KIP-1071): the group's own, or else the broker's, within the broker's bounds.

use super::broker::clamp_to_bounds;
use super::group::{check_bounds, number};
use super::{BrokerConfig, ConfigError, Overrides};
use millrace_base::streams_config::StreamsConfig;

pub(super) const ASSIGNMENT_INTERVAL: &str = "streams.assignment.interval.ms";
pub(super) const ASSIGNOR: &str = "streams.assignor.name";
pub(super) const HEARTBEAT: &str = "streams.heartbeat.interval.ms";
pub(super) const INITIAL_DELAY: &str = "streams.initial.rebalance.delay.ms";
pub(super) const STANDBY_REPLICAS: &str = "streams.num.standby.replicas";
pub(super) const RACK_AWARE_TAGS: &str = "streams.rack.aware.assignment.tags";
pub(super) const SESSION: &str = "streams.session.timeout.ms";

/// The assignor compares every tag for every standby task.
const RACK_AWARE_TAGS_MAX: usize = 16;

/// The broker's value for a numeric group setting, and its bounds.
fn of_broker(setting: &str, broker: &BrokerConfig) -> Option<(i32, (i32, i32))> {
    let (value, min, max) = match setting {
        ASSIGNMENT_INTERVAL => broker.group_streams_assignment_interval_ms,
        HEARTBEAT => broker.group_streams_heartbeat_interval_ms,
        INITIAL_DELAY => (broker.group_streams_initial_rebalance_delay_ms, 0, i32::MAX),
        SESSION => broker.group_streams_session_timeout_ms,
        STANDBY_REPLICAS => {
            let (replicas, max) = broker.group_streams_standby_replicas;
            (replicas, 0, max)
        }
        _ => return None,
    };
    Some((value, (min, max)))
}

/// The effective value of a numeric setting. The bounds may have changed since it was set.
pub(super) fn applied(setting: &str, group: &Overrides, broker: &BrokerConfig) -> Option<i32> {
    let (default, bounds) = of_broker(setting, broker)?;
    Some(clamp_to_bounds(
        number(group, setting).unwrap_or(default),
        bounds,
    ))
}

fn own_tags(group: &Overrides) -> Option<Vec<String>> {
    let list = group.get(RACK_AWARE_TAGS)?;
    let tags = list.split(',').filter(|_| !list.is_empty());
    Some(tags.map(|tag| tag.trim().to_owned()).collect())
}

pub(crate) fn resolve(group: &Overrides, broker: &BrokerConfig) -> StreamsConfig {
    let applied = |setting| applied(setting, group, broker).expect("the setting is numeric");
    StreamsConfig {
        session_timeout_ms: applied(SESSION),
        heartbeat_interval_ms: applied(HEARTBEAT),
        initial_rebalance_delay_ms: applied(INITIAL_DELAY),
        assignment_interval_ms: applied(ASSIGNMENT_INTERVAL),
        standby_replicas: applied(STANDBY_REPLICAS),
        rack_aware_tags: own_tags(group)
            .unwrap_or_else(|| broker.group_streams_rack_aware_tags.clone()),
        members_max: broker.group_streams_members_max,
        task_offset_interval_ms: broker.group_streams_task_offset_interval_ms,
        acceptable_recovery_lag: broker.group_streams_acceptable_recovery_lag,
    }
}

/// Whether a group has a setting that earlier releases do not know.
pub(crate) fn is_configured(group: &Overrides) -> bool {
    group.keys().any(|name| name.starts_with("streams."))
}

/// Rejects settings outside this broker's bounds, and a session that would end between two heartbeats.
pub(crate) fn check(group: &Overrides, broker: &BrokerConfig) -> Result<(), ConfigError> {
    check_bounds(group, |setting| Some(of_broker(setting, broker)?.1))?;
    let config = resolve(group, broker);
    let (session_ms, interval_ms) = (config.session_timeout_ms, config.heartbeat_interval_ms);
    let (names, reason): (&[&str], String) = if session_ms <= interval_ms {
        (
            &[SESSION, HEARTBEAT],
            format!("{SESSION} ({session_ms}) must be greater than {HEARTBEAT} ({interval_ms})"),
        )
    } else if config.rack_aware_tags.len() > RACK_AWARE_TAGS_MAX {
        (
            &[RACK_AWARE_TAGS],
            format!("At most {RACK_AWARE_TAGS_MAX} tags are allowed"),
        )
    } else if config.rack_aware_tags.iter().any(String::is_empty) {
        (&[RACK_AWARE_TAGS], "A tag must not be empty".to_owned())
    } else {
        return Ok(());
    };
    // The broker's own values are not the group's fault.
    match names.iter().find_map(|name| group.get_key_value(*name)) {
        None => Ok(()),
        Some((name, value)) => Err(ConfigError::Invalid {
            name: name.clone(),
            value: super::value::shortened(value),
            reason,
        }),
    }
}
