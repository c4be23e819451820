//! Owns the struct that the broker reads its settings from, and the form of a row in their table.
//! Does not know flags and files: the settings of a start arrive as names and values.
//! Invariant: every field of the struct has a row with a default.

use super::table::broker_config_def;
use super::topic::topic_config_def;
use super::{address_limits, ConfigDef, ConfigError, Layers, Value};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// When a setting can be changed, and for which brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only when the broker starts.
    ReadOnly,
    /// While it runs, for one broker only.
    PerBroker,
    /// While it runs, for one listener of one broker, as `listener.name.NAME.SETTING`.
    PerListener,
    /// While it runs, for one broker or for all.
    Cluster,
}

/// A row of the table of broker settings.
#[derive(Debug, Clone, Copy)]
pub struct BrokerConfigDef {
    pub def: ConfigDef,
    pub scope: Scope,
    /// The topic setting that this one is the default of, and the factor for its value.
    pub topic: Option<(&'static str, i64)>,
    /// False for a setting that is checked and shown but changes nothing here.
    pub effect: bool,
    /// Shown only if it is set.
    pub hidden: bool,
}

impl BrokerConfigDef {
    /// Parses and checks a text, also against the topic setting that it is the default of.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`] with Kafka's reason.
    pub fn parse(&self, raw: &str) -> Result<Value, ConfigError> {
        let value = self.def.parse(raw)?;
        if let Some((topic, scale)) = self.topic {
            let row = topic_config_def(topic).expect("derived from this row");
            row.scaled(raw, scale)?;
        }
        Ok(value)
    }
}

/// The effective settings of this broker, except for the defaults of topics. Times are milliseconds, sizes bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerConfig {
    /// Decides where there is no access control rule for a resource.
    pub allow_everyone_if_no_acl_found: bool,
    /// Whether access control rules apply, if that is said: see [`Image::judges`](crate::meta::Image::judges).
    pub authorizer: Option<bool>,
    pub auto_create_topics_enable: bool,
    pub connection_failed_authentication_delay_ms: i64,
    pub connections_max_idle_ms: i64,
    /// See [`BrokerConfig::controller_quota_burst`].
    pub controller_quota_burst_s: i64,
    pub default_replication_factor: i16,
    pub delete_topic_enable: bool,
    pub fetch_max_bytes: i32,
    /// The least and greatest value for a single group.
    pub group_consumer_assignment_interval_bounds_ms: (i32, i32),
    /// In order of preference.
    pub group_consumer_assignors: Vec<String>,
    /// The least and greatest value, also for a single group.
    pub group_consumer_heartbeat_interval_bounds_ms: (i32, i32),
    pub group_consumer_heartbeat_interval_ms: i32,
    pub group_consumer_max_size: i32,
    pub group_consumer_migration_policy: String,
    /// The least and greatest value, also for a single group.
    pub group_consumer_session_timeout_bounds_ms: (i32, i32),
    pub group_consumer_session_timeout_ms: i32,
    pub group_initial_rebalance_delay_ms: i32,
    /// Applies to classic groups.
    pub group_max_size: i32,
    pub group_max_session_timeout_ms: i32,
    pub group_min_session_timeout_ms: i32,
    pub group_share_assignment_interval_bounds_ms: (i32, i32),
    pub group_share_assignment_interval_ms: i32,
    pub group_share_delivery_count_limit: i32,
    pub group_share_delivery_count_limit_bounds: (i32, i32),
    pub group_share_heartbeat_interval_ms: i32,
    pub group_share_max_share_sessions: i32,
    pub group_share_max_size: i32,
    pub group_share_partition_max_record_locks: i32,
    pub group_share_partition_max_record_locks_bounds: (i32, i32),
    pub group_share_record_lock_duration_ms: i32,
    pub group_share_session_timeout_ms: i32,
    pub log_cleaner_backoff_ms: i64,
    pub log_cleaner_dedupe_buffer_size: i64,
    pub log_cleaner_enable: bool,
    /// `u64::MAX` for no limit.
    pub log_cleaner_io_max_bytes_per_second: u64,
    pub log_retention_check_interval_ms: i64,
    pub max_connections: i32,
    pub max_connections_per_ip: i32,
    /// Keyed by canonical address: IPv4-mapped IPv6 addresses are stored as IPv4.
    pub max_connections_per_ip_overrides: BTreeMap<IpAddr, u32>,
    pub max_incremental_fetch_session_cache_slots: i32,
    pub num_partitions: i32,
    pub offset_metadata_max_bytes: i32,
    pub offsets_retention_check_interval_ms: i64,
    pub offsets_retention_minutes: i32,
    /// Number of partitions that the coordinators' topics are created with.
    pub offsets_topic_num_partitions: i32,
    pub producer_id_expiration_ms: i32,
    /// See [`BrokerConfig::quota_window`].
    pub quota_window_s: i64,
    pub share_state_topic_num_partitions: i32,
    pub socket_request_max_bytes: i32,
    /// Principals that may do everything.
    pub super_users: Vec<String>,
    pub transaction_max_timeout_ms: i32,
    pub transaction_remove_expired_cleanup_interval_ms: i32,
    pub transaction_state_log_num_partitions: i32,
    pub transactional_id_expiration_ms: i32,
}

impl BrokerConfig {
    /// Resolves the settings of a node from its layers.
    ///
    /// # Errors
    /// An invalid value in a layer.
    pub fn resolve(layers: Layers<'_>) -> Result<BrokerConfig, ConfigError> {
        let value = |name: &str| -> Result<Value, ConfigError> {
            let row = broker_config_def(name).expect("a setting of the table");
            match layers.get(name) {
                Some((raw, _)) => row.parse(raw),
                None => Ok(row.def.default_value().expect("it has a default")),
            }
        };
        let texts = |name: &str| -> Result<Vec<String>, ConfigError> {
            match value(name)? {
                Value::Text(text) => Ok(vec![text]),
                Value::List(texts) => Ok(texts),
                Value::Int(_) | Value::Bool(_) | Value::Double(_) => panic!("{name} is text"),
            }
        };
        let number = |name: &str| -> Result<i64, ConfigError> {
            match value(name)? {
                Value::Int(v) => Ok(v),
                Value::Bool(v) => Ok(i64::from(v)),
                Value::Double(_) | Value::Text(_) | Value::List(_) => {
                    panic!("{name} is a number or a switch")
                }
            }
        };
        let rate = |name: &str| -> Result<u64, ConfigError> {
            let row = broker_config_def(name).expect("a setting of the table");
            let value = match layers.get(name) {
                Some((raw, _)) => row.parse(raw)?,
                None => row.def.default_value().expect("it has a default"),
            };
            match value {
                // The cast saturates: larger values mean no limit.
                Value::Double(v) => Ok(v as u64),
                Value::Int(_) | Value::Bool(_) | Value::Text(_) | Value::List(_) => {
                    panic!("{name} is a fraction")
                }
            }
        };
        let number32 =
            |name: &str| number(name).map(|v| i32::try_from(v).expect("its type is INT"));
        let bounds = |min: &str, max: &str| Ok::<_, ConfigError>((number32(min)?, number32(max)?));
        let heartbeat_bounds = bounds(
            "group.consumer.min.heartbeat.interval.ms",
            "group.consumer.max.heartbeat.interval.ms",
        )?;
        let session_bounds = bounds(
            "group.consumer.min.session.timeout.ms",
            "group.consumer.max.session.timeout.ms",
        )?;
        let share_assignment_bounds = bounds(
            "group.share.min.assignment.interval.ms",
            "group.share.max.assignment.interval.ms",
        )?;
        let flag = |name: &str| number(name).map(|v| v != 0);
        let super_users = texts("super.users")?.concat();
        let super_users = super_users.split(';').map(str::trim);
        let per_ip_overrides = texts("max.connections.per.ip.overrides")?.concat();
        Ok(BrokerConfig {
            allow_everyone_if_no_acl_found: flag("allow.everyone.if.no.acl.found")?,
            authorizer: layers
                .get("authorizer.class.name")
                .map(|(class, _)| !class.trim().is_empty()),
            auto_create_topics_enable: flag("auto.create.topics.enable")?,
            connection_failed_authentication_delay_ms: number(
                "connection.failed.authentication.delay.ms",
            )?,
            connections_max_idle_ms: number("connections.max.idle.ms")?,
            controller_quota_burst_s: number("controller.quota.window.num")?
                * number("controller.quota.window.size.seconds")?,
            default_replication_factor: number("default.replication.factor")?
                .try_into()
                .expect("its rule keeps it in 16 bits"),
            delete_topic_enable: flag("delete.topic.enable")?,
            fetch_max_bytes: number32("fetch.max.bytes")?,
            group_consumer_assignment_interval_bounds_ms: bounds(
                "group.consumer.min.assignment.interval.ms",
                "group.consumer.max.assignment.interval.ms",
            )?,
            group_consumer_assignors: texts("group.consumer.assignors")?,
            group_consumer_heartbeat_interval_bounds_ms: heartbeat_bounds,
            group_consumer_heartbeat_interval_ms: clamp_to_bounds(
                number32("group.consumer.heartbeat.interval.ms")?,
                heartbeat_bounds,
            ),
            group_consumer_max_size: number32("group.consumer.max.size")?,
            group_consumer_migration_policy: texts("group.consumer.migration.policy")?.concat(),
            group_consumer_session_timeout_bounds_ms: session_bounds,
            group_consumer_session_timeout_ms: clamp_to_bounds(
                number32("group.consumer.session.timeout.ms")?,
                session_bounds,
            ),
            group_initial_rebalance_delay_ms: number32("group.initial.rebalance.delay.ms")?,
            group_max_session_timeout_ms: number32("group.max.session.timeout.ms")?,
            group_max_size: number32("group.max.size")?,
            group_min_session_timeout_ms: number32("group.min.session.timeout.ms")?,
            group_share_assignment_interval_bounds_ms: share_assignment_bounds,
            group_share_assignment_interval_ms: clamp_to_bounds(
                number32("group.share.assignment.interval.ms")?,
                share_assignment_bounds,
            ),
            group_share_delivery_count_limit: number32("group.share.delivery.count.limit")?,
            group_share_delivery_count_limit_bounds: bounds(
                "group.share.min.delivery.count.limit",
                "group.share.max.delivery.count.limit",
            )?,
            group_share_heartbeat_interval_ms: number32("group.share.heartbeat.interval.ms")?,
            group_share_max_share_sessions: number32("group.share.max.share.sessions")?,
            group_share_max_size: number32("group.share.max.size")?,
            group_share_partition_max_record_locks: number32(
                "group.share.partition.max.record.locks",
            )?,
            group_share_partition_max_record_locks_bounds: bounds(
                "group.share.min.partition.max.record.locks",
                "group.share.max.partition.max.record.locks",
            )?,
            group_share_record_lock_duration_ms: number32("group.share.record.lock.duration.ms")?,
            group_share_session_timeout_ms: number32("group.share.session.timeout.ms")?,
            log_cleaner_backoff_ms: number("log.cleaner.backoff.ms")?,
            log_cleaner_dedupe_buffer_size: number("log.cleaner.dedupe.buffer.size")?,
            log_cleaner_enable: flag("log.cleaner.enable")?,
            log_cleaner_io_max_bytes_per_second: rate("log.cleaner.io.max.bytes.per.second")?,
            log_retention_check_interval_ms: number("log.retention.check.interval.ms")?,
            max_connections: number32("max.connections")?,
            max_connections_per_ip: number32("max.connections.per.ip")?,
            // Invalid entries get a warning when they are set.
            max_connections_per_ip_overrides: address_limits::parse(&per_ip_overrides)
                .flatten()
                .collect(),
            max_incremental_fetch_session_cache_slots: number32(
                "max.incremental.fetch.session.cache.slots",
            )?,
            num_partitions: number32("num.partitions")?,
            offset_metadata_max_bytes: number32("offset.metadata.max.bytes")?,
            offsets_retention_check_interval_ms: number("offsets.retention.check.interval.ms")?,
            offsets_retention_minutes: number32("offsets.retention.minutes")?,
            offsets_topic_num_partitions: number32("offsets.topic.num.partitions")?,
            producer_id_expiration_ms: number32("producer.id.expiration.ms")?,
            // The last sample is not over yet.
            quota_window_s: (number("quota.window.num")? - 1).max(1)
                * number("quota.window.size.seconds")?,
            share_state_topic_num_partitions: number32(
                "share.coordinator.state.topic.num.partitions",
            )?,
            socket_request_max_bytes: number32("socket.request.max.bytes")?,
            super_users: super_users
                .filter(|name| !name.is_empty())
                .map(str::to_string)
                .collect(),
            transaction_max_timeout_ms: number32("transaction.max.timeout.ms")?,
            transaction_remove_expired_cleanup_interval_ms: number32(
                "transaction.remove.expired.transaction.cleanup.interval.ms",
            )?,
            transaction_state_log_num_partitions: number32("transaction.state.log.num.partitions")?,
            transactional_id_expiration_ms: number32("transactional.id.expiration.ms")?,
        })
    }
}

impl BrokerConfig {
    /// Usage is averaged over this time for the quotas of clients.
    pub fn quota_window(&self) -> Duration {
        at_most_a_day(self.quota_window_s)
    }

    /// A client may change as many partitions at once as its quota allows in this time.
    pub fn controller_quota_burst(&self) -> Duration {
        at_most_a_day(self.controller_quota_burst_s)
    }
}

fn at_most_a_day(seconds: i64) -> Duration {
    Duration::from_secs(seconds.clamp(1, 24 * 3600) as u64)
}

/// Moves a value to the nearer of its bounds, or to the lower one if the bounds contradict each other.
pub(super) fn clamp_to_bounds(value: i32, (min, max): (i32, i32)) -> i32 {
    value.min(max).max(min)
}
