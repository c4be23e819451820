//! The settings of a tiered topic, and the combinations of them that Kafka rejects.

use super::{ConfigError, Overrides, TopicConfig};
use crate::Image;
use std::time::Duration;

pub const ENABLE: &str = "remote.storage.enable";
pub(super) const COPY_DISABLE: &str = "remote.log.copy.disable";
pub(super) const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
/// The value with which local retention equals retention.
const INHERITED: i64 = -2;

/// An age and a size of a log. `None` is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionLimits {
    pub ms: Option<u64>,
    pub bytes: Option<u64>,
}

impl RetentionLimits {
    /// The limits beyond which records are deleted.
    pub fn of(config: &TopicConfig) -> RetentionLimits {
        let deletes = |_: &u64| config.cleanup_policy.delete;
        RetentionLimits {
            ms: config.retention_ms.filter(deletes),
            bytes: config.retention_bytes.filter(deletes),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct TierSettings {
    pub is_copy_disabled: bool,
    pub local_retention: RetentionLimits,
    /// If set, segments are uploaded only beyond these limits or those of local retention.
    pub copy_lag: Option<RetentionLimits>,
}

impl TierSettings {
    pub fn of(config: &TopicConfig) -> TierSettings {
        let local = |own: i64, total| {
            if own == INHERITED {
                total
            } else {
                u64::try_from(own).ok()
            }
        };
        let (ms, bytes) = (config.remote_copy_lag_ms, config.remote_copy_lag_bytes);
        TierSettings {
            is_copy_disabled: config.remote_log_copy_disable,
            local_retention: RetentionLimits {
                ms: local(config.local_retention_ms, config.retention_ms),
                bytes: local(config.local_retention_bytes, config.retention_bytes),
            },
            copy_lag: (ms != Some(0) && bytes != Some(0)).then_some(RetentionLimits { ms, bytes }),
        }
    }
}

/// `log.segment.delete.delay.ms`, if an operator has set it.
pub fn explicit_delete_delay(image: &Image) -> Option<Duration> {
    image.layers().get("log.segment.delete.delay.ms")?;
    let ms = image.default_topic_config.file_delete_delay_ms;
    Some(Duration::from_millis(ms))
}

fn is_set(overrides: &Overrides, name: &str) -> bool {
    overrides.get(name).is_some_and(|value| value == "true")
}

/// Compares only the topic's own settings, so that all nodes agree.
pub fn check_enabled(overrides: &Overrides) -> Result<(), ConfigError> {
    if overrides
        .get("cleanup.policy")
        .is_some_and(|policy| policy.contains("compact"))
    {
        return Err(ConfigError::Conflict(format!(
            "A compacted topic cannot be tiered: {ENABLE}=true needs cleanup.policy=delete."
        )));
    }
    for total_name in ["retention.ms", "retention.bytes"] {
        let own = |name: &str| overrides.get(name).and_then(|raw| raw.parse::<i64>().ok());
        let (local_name, total) = (format!("local.{total_name}"), own(total_name));
        let Some(local) = own(&local_name).filter(|local| *local != INHERITED) else {
            continue;
        };
        if let Some(total) = total.filter(|total| *total >= 0 && !(0..=*total).contains(&local)) {
            return Err(ConfigError::Conflict(format!(
                "{local_name}={local} exceeds {total_name}={total}, which covers both tiers."
            )));
        }
        if is_set(overrides, COPY_DISABLE) && total != Some(local) {
            return Err(ConfigError::Conflict(format!(
                "With {COPY_DISABLE}=true, new records stay on disk: set {local_name} to -2, or to the value of {total_name}."
            )));
        }
    }
    Ok(())
}

pub fn check_disabling(overrides: &Overrides) -> Result<(), ConfigError> {
    if is_set(overrides, DELETE_ON_DISABLE) {
        return Ok(());
    }
    Err(ConfigError::Conflict(format!(
        "Disabling tiered storage deletes the topic's records in the bucket. Confirm that with {DELETE_ON_DISABLE}=true, or keep them \
         readable with {ENABLE}=true and {COPY_DISABLE}=true."
    )))
}
