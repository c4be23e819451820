//! A node's bounds on the timeouts of a share group.
//!
//! They can only narrow the range in the table of group settings. The state machine checks that range, so widening it would make
//! nodes of different releases disagree.

use super::broker::clamp_to_bounds;
use super::group::{RECORD_LOCK_DURATION, SHARE_HEARTBEAT, SHARE_SESSION};
use super::{BrokerConfig, Rule, group_config_def};

/// The range in the table of group settings.
fn range(setting: &str) -> Option<(i32, i32)> {
    match group_config_def(setting)?.rule {
        Rule::Between(min, max) => Some((min.try_into().ok()?, max.try_into().ok()?)),
        _ => None,
    }
}

/// The effective bounds of a group setting.
pub(super) fn bounds(setting: &str, broker: &BrokerConfig) -> Option<(i32, i32)> {
    let (min, max) = match setting {
        SHARE_HEARTBEAT => broker.group_share_heartbeat_interval_bounds_ms,
        RECORD_LOCK_DURATION => broker.group_share_record_lock_duration_bounds_ms,
        SHARE_SESSION => broker.group_share_session_timeout_bounds_ms,
        _ => return None,
    };
    let range = range(setting)?;
    let min = clamp_to_bounds(min, range);
    Some((min, clamp_to_bounds(max, range).max(min)))
}

/// Splits a broker setting such as `group.share.min.session.timeout.ms` into the group setting, and whether it is the lower bound.
fn bounded_by(name: &str) -> Option<(String, bool)> {
    let (side, rest) = name.strip_prefix("group.share.")?.split_once('.')?;
    matches!(side, "min" | "max").then(|| (format!("share.{rest}"), side == "min"))
}

/// The values that the broker setting `name` can take effect with.
pub(super) fn widest(name: &str) -> Option<(i32, i32)> {
    range(&bounded_by(name)?.0)
}

/// The effective value of the broker setting `name`, if it is one of these bounds.
pub(super) fn applied(name: &str, broker: &BrokerConfig) -> Option<i32> {
    let (setting, is_lower) = bounded_by(name)?;
    let (min, max) = bounds(&setting, broker)?;
    Some(if is_lower { min } else { max })
}
