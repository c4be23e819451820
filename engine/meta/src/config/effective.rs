//! The broker settings that have an effect of their own, and the [`BrokerConfig`] that is generated from their rows.
//!
//! Defaults, bounds and scopes are those of Kafka 4.x, unless a row says otherwise.

use super::Rule::{Any, AnyCase, AtLeast, Between, SubsetOf};
use super::broker::{BrokerConfigDef, FromSetting, Scope, clamp_to_bounds};
use super::{ConfigDef, ConfigError, ConfigType, Layers, address_limits};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

const PARTITIONS_MAX: i64 = crate::limits::PARTITIONS_PER_TOPIC_MAX as i64;
const YEAR_MS: i64 = 365 * 86_400_000;
const REPLICAS_MAX: i64 = crate::limits::REPLICAS_MAX as i64;

/// Rows of the form `"name", Type default, bounds, scope, "description";`, with a flag after the scope: `hidden` if Kafka shows
/// the setting only when it is set, or `inert` if it only bounds a setting that has no effect.
macro_rules! rows {
    ($($name:literal, $kind:ident $default:tt, $rule:expr, $scope:ident $($flag:ident)?, $doc:literal;)*) => {
        &[$(BrokerConfigDef {
            def: ConfigDef {
                name: $name,
                kind: ConfigType::$kind,
                default: rows!(@default $default),
                rule: $rule,
                doc: rows!(@doc $doc $($flag)?),
            },
            scope: Scope::$scope,
            topic: None,
            effect: rows!(@effect $($flag)?),
            hidden: rows!(@hidden $($flag)?),
        }),*]
    };
    (@default null) => { None };
    (@default $default:literal) => { Some($default) };
    (@doc $doc:literal $(hidden)?) => { $doc };
    (@doc $doc:literal inert) => { concat!($doc, " Has no effect in Millrace.") };
    (@effect $(hidden)?) => { true };
    (@effect inert) => { false };
    (@hidden $(inert)?) => { false };
    (@hidden hidden) => { true };
}

/// Generates [`BrokerConfig`] and its rows from entries of the form `field: Type = function(rows)`.
///
/// The function receives the value of each row. Without a function, the field is the value of its only row, or the pair
/// of its two rows.
macro_rules! broker_config {
    ($(
        $(#[$note:meta])*
        $field:ident: $type:ty = $($function:ident)? ($(
            $name:literal, $kind:ident $default:tt, $rule:expr, $scope:ident $($flag:ident)?, $doc:literal;
        )+)
    )*) => {
        /// The effective settings of this broker, except for the defaults of topics. Times are milliseconds, sizes bytes.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct BrokerConfig {
            $(
                $(#[doc = concat!("`", $name, "`: ", $doc, "\n")])+
                $(#[$note])*
                pub $field: $type,
            )*
        }

        const WITH_FIELD: &[BrokerConfigDef] = rows! {
            $($($name, $kind $default, $rule, $scope $($flag)?, $doc;)+)*
        };

        fn read_fields(layers: Layers<'_>) -> Result<BrokerConfig, ConfigError> {
            Ok(BrokerConfig {
                $($field: $($function)?($(FromSetting::read($name, layers)?),+),)*
            })
        }
    };
}

broker_config! {
    allow_everyone_if_no_acl_found: bool = (
        "allow.everyone.if.no.acl.found", Boolean "false", Any, ReadOnly hidden, "Whether access is allowed to resources that have no ACL.";
    )
    /// Whether ACLs apply; `None` if unset. See [`Image::judges`](crate::Image::judges).
    authorizer: Option<bool> = authorizer(
        "authorizer.class.name", String "", Any, ReadOnly,
            "Enables ACL authorization. The only supported value is org.apache.kafka.metadata.authorizer.StandardAuthorizer.";
    )
    auto_create_topics_enable: bool = (
        "auto.create.topics.enable", Boolean "true", Any, ReadOnly, "Whether topics are created automatically on first use.";
    )
    connection_failed_authentication_delay_ms: i64 = (
        "connection.failed.authentication.delay.ms", Int "100", AtLeast(0), ReadOnly,
            "The delay before responding to a failed authentication.";
    )
    connections_max_idle_ms: i64 = (
        "connections.max.idle.ms", Long "600000", AtLeast(-1), ReadOnly, "How long a connection may be idle before it is closed.";
    )
    /// See [`BrokerConfig::controller_quota_burst`].
    controller_quota_burst_s: i64 = all_samples_s(
        "controller.quota.window.num", Int "11", AtLeast(1), ReadOnly,
            "The number of samples for the controller mutation quota. Multiplied by controller.quota.window.size.seconds, it sets the burst window.";
        "controller.quota.window.size.seconds", Int "1", AtLeast(1), ReadOnly, "See controller.quota.window.num.";
    )
    default_replication_factor: i16 = (
        "default.replication.factor", Int "1", Between(1, REPLICAS_MAX), ReadOnly,
            "The default replication factor of new topics. Unless it is set, the number of nodes, up to three.";
    )
    delete_topic_enable: bool = (
        "delete.topic.enable", Boolean "true", Any, ReadOnly, "Whether topics can be deleted.";
    )
    fetch_max_bytes: i32 = (
        "fetch.max.bytes", Int "57671680", AtLeast(1024), ReadOnly, "The maximum bytes in one fetch response.";
    )
    group_consumer_assignment_interval_bounds_ms: (i32, i32) = (
        "group.consumer.min.assignment.interval.ms", Int "0", AtLeast(0), ReadOnly inert,
            "The lower bound of group.consumer.assignment.interval.ms for any group.";
        "group.consumer.max.assignment.interval.ms", Int "15000", AtLeast(0), ReadOnly inert,
            "The upper bound of group.consumer.assignment.interval.ms for any group.";
    )
    group_consumer_assignors: Vec<String> = (
        "group.consumer.assignors", List "uniform,range", SubsetOf(&["range", "uniform"]), ReadOnly,
            "The assignors available to consumer protocol groups. The first is the default.";
    )
    group_consumer_heartbeat_interval_bounds_ms: (i32, i32) = (
        "group.consumer.min.heartbeat.interval.ms", Int "5000", AtLeast(1), ReadOnly,
            "The lower bound of group.consumer.heartbeat.interval.ms.";
        "group.consumer.max.heartbeat.interval.ms", Int "15000", AtLeast(1), ReadOnly,
            "The upper bound of group.consumer.heartbeat.interval.ms.";
    )
    group_consumer_heartbeat_interval_ms: i32 = (
        "group.consumer.heartbeat.interval.ms", Int "5000", AtLeast(1), ReadOnly,
            "The heartbeat interval of consumer protocol group members.";
    )
    group_consumer_max_size: i32 = (
        "group.consumer.max.size", Int "2147483647", AtLeast(1), ReadOnly, "The maximum number of members in a consumer protocol group.";
    )
    group_consumer_migration_policy: String = (
        "group.consumer.migration.policy", String "bidirectional", AnyCase(&["bidirectional", "disabled", "downgrade", "upgrade"]), ReadOnly,
            "The directions in which a non-empty group may migrate between the classic and consumer protocols.";
    )
    group_consumer_session_timeout_bounds_ms: (i32, i32) = (
        "group.consumer.min.session.timeout.ms", Int "45000", AtLeast(1), ReadOnly, "The lower bound of group.consumer.session.timeout.ms.";
        "group.consumer.max.session.timeout.ms", Int "60000", AtLeast(1), ReadOnly, "The upper bound of group.consumer.session.timeout.ms.";
    )
    group_consumer_session_timeout_ms: i32 = (
        "group.consumer.session.timeout.ms", Int "45000", AtLeast(1), ReadOnly, "The session timeout of consumer protocol group members.";
    )
    group_initial_rebalance_delay_ms: i32 = (
        "group.initial.rebalance.delay.ms", Int "3000", AtLeast(0), ReadOnly,
            "How long a new or empty group waits for more members before its first rebalance.";
    )
    group_max_size: i32 = (
        "group.max.size", Int "2147483647", AtLeast(1), ReadOnly, "The maximum number of members in a classic group.";
    )
    group_max_session_timeout_ms: i32 = (
        "group.max.session.timeout.ms", Int "1800000", AtLeast(0), ReadOnly, "The maximum session timeout that a group member may request.";
    )
    group_min_session_timeout_ms: i32 = (
        "group.min.session.timeout.ms", Int "6000", AtLeast(0), ReadOnly, "The minimum session timeout that a group member may request.";
    )
    group_share_assignment_interval_bounds_ms: (i32, i32) = (
        "group.share.min.assignment.interval.ms", Int "0", AtLeast(0), ReadOnly,
            "The lower bound of share.assignment.interval.ms for any group.";
        "group.share.max.assignment.interval.ms", Int "15000", AtLeast(0), ReadOnly,
            "The upper bound of share.assignment.interval.ms for any group.";
    )
    group_share_assignment_interval_ms: i32 = (
        "group.share.assignment.interval.ms", Int "1000", AtLeast(0), Cluster,
            "The minimum interval between assignment updates of a share group.";
    )
    group_share_delivery_count_limit: i32 = (
        "group.share.delivery.count.limit", Int "5", Between(2, 10), ReadOnly,
            "The maximum delivery attempts for a record in a share group.";
    )
    group_share_delivery_count_limit_bounds: (i32, i32) = (
        "group.share.min.delivery.count.limit", Int "2", Between(2, 5), ReadOnly,
            "The lower bound of share.delivery.count.limit for any group.";
        "group.share.max.delivery.count.limit", Int "10", Between(5, 25), ReadOnly,
            "The upper bound of share.delivery.count.limit for any group.";
    )
    group_share_heartbeat_interval_ms: i32 = (
        "group.share.heartbeat.interval.ms", Int "5000", AtLeast(1), ReadOnly, "The heartbeat interval of share group members.";
    )
    group_share_max_share_sessions: i32 = (
        "group.share.max.share.sessions", Int "2000", AtLeast(1), ReadOnly, "The maximum number of share sessions.";
    )
    group_share_max_size: i32 = (
        "group.share.max.size", Int "200", Between(1, 1000), ReadOnly, "The maximum number of members in a share group.";
    )
    group_share_partition_max_record_locks: i32 = (
        "group.share.partition.max.record.locks", Int "2000", Between(100, 10000), ReadOnly,
            "The maximum in-flight records per partition of a share group.";
    )
    group_share_partition_max_record_locks_bounds: (i32, i32) = (
        "group.share.min.partition.max.record.locks", Int "100", Between(100, 2000), ReadOnly,
            "The lower bound of share.partition.max.record.locks for any group.";
        "group.share.max.partition.max.record.locks", Int "4000", Between(2000, 10000), ReadOnly,
            "The upper bound of share.partition.max.record.locks for any group.";
    )
    group_share_record_lock_duration_ms: i32 = (
        "group.share.record.lock.duration.ms", Int "30000", Between(1000, 3600000), ReadOnly,
            "How long a share group member holds the lock on an acquired record.";
    )
    group_share_session_timeout_ms: i32 = (
        "group.share.session.timeout.ms", Int "45000", AtLeast(1), ReadOnly, "The session timeout of share group members.";
    )
    log_cleaner_backoff_ms: i64 = (
        "log.cleaner.backoff.ms", Long "15000", AtLeast(0), Cluster, "How long the log cleaner sleeps when there is nothing to compact.";
    )
    log_cleaner_dedupe_buffer_size: i64 = (
        "log.cleaner.dedupe.buffer.size", Long "134217728", AtLeast(0), Cluster,
            "The memory limit for key deduplication during compaction, on each shard.";
    )
    log_cleaner_enable: bool = (
        "log.cleaner.enable", Boolean "true", Any, ReadOnly, "Whether log compaction is enabled.";
    )
    /// `u64::MAX` for no limit.
    log_cleaner_io_max_bytes_per_second: u64 = rate_limit(
        "log.cleaner.io.max.bytes.per.second", Double "1.7976931348623157e308", Any, Cluster,
            "The I/O limit of compaction (reads plus writes) on all shards together, in bytes per second.";
    )
    log_retention_check_interval_ms: i64 = (
        "log.retention.check.interval.ms", Long "300000", AtLeast(1), ReadOnly, "The interval between retention checks.";
    )
    max_connections: i32 = (
        "max.connections", Int "2147483647", AtLeast(0), Cluster, "The maximum number of open connections.";
    )
    max_connections_per_ip: i32 = (
        "max.connections.per.ip", Int "2147483647", AtLeast(0), Cluster, "The maximum number of open connections per IP address.";
    )
    /// Keyed by canonical address: IPv4-mapped IPv6 addresses are stored as IPv4.
    max_connections_per_ip_overrides: BTreeMap<IpAddr, u32> = limits_by_address(
        "max.connections.per.ip.overrides", String "", Any, Cluster,
            "Per-address overrides of max.connections.per.ip, such as 10.0.0.1:100,10.0.0.2:0.";
    )
    max_incremental_fetch_session_cache_slots: i32 = (
        "max.incremental.fetch.session.cache.slots", Int "1000", AtLeast(0), ReadOnly, "The maximum number of cached fetch sessions, divided among the shards.";
    )
    num_partitions: i32 = (
        "num.partitions", Int "1", Between(1, PARTITIONS_MAX), ReadOnly, "The default partition count of new topics.";
    )
    offset_metadata_max_bytes: i32 = (
        "offset.metadata.max.bytes", Int "4096", AtLeast(0), ReadOnly, "The maximum size of the metadata in an offset commit.";
    )
    offsets_retention_check_interval_ms: i64 = (
        "offsets.retention.check.interval.ms", Long "600000", AtLeast(1), ReadOnly, "The interval between checks for expired offsets.";
    )
    offsets_retention_minutes: i32 = (
        "offsets.retention.minutes", Int "10080", AtLeast(1), ReadOnly,
            "How long committed offsets are retained after their group becomes empty.";
    )
    offsets_topic_num_partitions: i32 = (
        "offsets.topic.num.partitions", Int "50", Between(1, PARTITIONS_MAX), ReadOnly,
            "The partition count with which the offsets topic is created.";
    )
    producer_id_expiration_ms: i32 = (
        "producer.id.expiration.ms", Int "86400000", AtLeast(1), Cluster, "How long an idle producer's state is kept.";
    )
    /// See [`BrokerConfig::quota_window`].
    quota_window_s: i64 = complete_samples_s(
        "quota.window.num", Int "11", AtLeast(1), ReadOnly,
            "The number of samples over which client quota usage is averaged, including the current one.";
        "quota.window.size.seconds", Int "1", AtLeast(1), ReadOnly, "The duration of each client quota sample.";
    )
    replica_alter_log_dirs_io_max_bytes_per_second: i64 = (
        "replica.alter.log.dirs.io.max.bytes.per.second", Long "9223372036854775807", AtLeast(0), Cluster hidden,
            "The rate limit for moving replicas between log directories, in bytes per second.";
    )
    share_state_topic_num_partitions: i32 = (
        "share.coordinator.state.topic.num.partitions", Int "50", Between(1, PARTITIONS_MAX), ReadOnly,
            "The partition count with which the share group state topic is created.";
    )
    socket_request_max_bytes: i32 = (
        "socket.request.max.bytes", Int "104857600", AtLeast(1), ReadOnly, "The maximum request size.";
    )
    super_users: Vec<String> = principals(
        "super.users", String "", Any, ReadOnly hidden, "Principals that bypass ACL checks, such as User:admin;User:other.";
    )
    transaction_max_timeout_ms: i32 = (
        "transaction.max.timeout.ms", Int "900000", AtLeast(1), ReadOnly, "The maximum transaction timeout that a producer may request.";
    )
    transaction_remove_expired_cleanup_interval_ms: i32 = (
        "transaction.remove.expired.transaction.cleanup.interval.ms", Int "3600000", AtLeast(1), ReadOnly,
            "The interval between checks for expired transactional IDs.";
    )
    transaction_state_log_num_partitions: i32 = (
        "transaction.state.log.num.partitions", Int "50", Between(1, PARTITIONS_MAX), ReadOnly,
            "The partition count with which the transaction state topic is created.";
    )
    auto_leader_rebalance_enable: bool = (
        "auto.leader.rebalance.enable", Boolean "true", Any, ReadOnly,
            "Whether the controller moves leadership back to the preferred replica.";
    )
    follower_replication_throttled_rate: i64 = (
        "follower.replication.throttled.rate", Long "9223372036854775807", AtLeast(0), Cluster hidden,
            "The bytes per second that this node receives for throttled reassignments.";
    )
    leader_replication_throttled_rate: i64 = (
        "leader.replication.throttled.rate", Long "9223372036854775807", AtLeast(0), Cluster hidden,
            "The bytes per second that this node sends for throttled reassignments.";
    )
    selects_replicas_by_rack: bool = selects_by_rack(
        "replica.selector.class", String null, Any, ReadOnly,
            "With Kafka's RackAwareReplicaSelector, consumers with a client.rack fetch from a replica in that rack.";
    )
    transactional_id_expiration_ms: i32 = (
        "transactional.id.expiration.ms", Int "604800000", AtLeast(1), ReadOnly, "How long an idle transactional ID is retained.";
    )
    cordoned_log_dirs: Vec<String> = (
        "cordoned.log.dirs", List "", Any, PerBroker, "Data directories that get no new replicas and are emptied. Read only at startup.";
    )
    erase_delay_max: Duration = duration(
        "log.erase.delay.max.ms", Long "3600000", Between(100, YEAR_MS), ReadOnly hidden,
            "How long deleted records may stay in journals and recycled segment files.";
    )
    is_fitness_report_only: bool = (
        "fitness.report.only", Boolean "false", Any, ReadOnly hidden,
            "Whether stalled or slow disks and links are only reported, and change no leader or ISR.";
    )
    paces_returning_replicas: bool = (
        "returning.replica.pacing.enable", Boolean "true", Any, ReadOnly hidden,
            "Whether this node's replicas yield to producers while they catch up after an absence.";
    )
    rack: Option<String> = (
        "broker.rack", String null, Any, ReadOnly, "The rack of this broker. The replicas of a partition are spread over racks.";
    )
    replica_lag_time_max: Duration = duration(
        "replica.lag.time.max.ms", Long "30000", Any, ReadOnly, "How long a follower may go without catching up before it is removed from the ISR.";
    )
    /// By default less than half the default retention, so that each segment is verified twice.
    scrub_period: Duration = duration(
        "log.scrub.period.ms", Long "259200000", Between(1_000, YEAR_MS), ReadOnly hidden,
            "The time within which the scrubber verifies all closed segments.";
    )
    group_share_heartbeat_interval_bounds_ms: (i32, i32) = (
        "group.share.min.heartbeat.interval.ms", Int "5000", AtLeast(1), ReadOnly,
            "The lower bound of share.heartbeat.interval.ms for any group.";
        "group.share.max.heartbeat.interval.ms", Int "15000", AtLeast(1), ReadOnly,
            "The upper bound of share.heartbeat.interval.ms for any group.";
    )
    /// Kafka's defaults of 15 and 60 seconds would reject locks that earlier releases accept.
    group_share_record_lock_duration_bounds_ms: (i32, i32) = (
        "group.share.min.record.lock.duration.ms", Int "1000", Between(1000, 30000), ReadOnly,
            "The lower bound of share.record.lock.duration.ms for any group.";
        "group.share.max.record.lock.duration.ms", Int "3600000", Between(30000, 3600000), ReadOnly,
            "The upper bound of share.record.lock.duration.ms for any group.";
    )
    creates_dead_letter_topics: bool = (
        "errors.deadletterqueue.auto.create.topics.enable", Boolean "false", Any, Cluster,
            "Whether the dead letter topics of share groups are created automatically.";
    )
    dead_letter_topic_prefix: String = (
        "errors.deadletterqueue.topic.name.prefix", String "dlq.", Any, Cluster, "The prefix that the name of a dead letter topic must have.";
    )
    group_share_session_timeout_bounds_ms: (i32, i32) = (
        "group.share.min.session.timeout.ms", Int "45000", AtLeast(1), ReadOnly, "The lower bound of share.session.timeout.ms for any group.";
        "group.share.max.session.timeout.ms", Int "60000", AtLeast(1), ReadOnly, "The upper bound of share.session.timeout.ms for any group.";
    )
    group_streams_acceptable_recovery_lag: i64 = (
        "group.streams.acceptable.recovery.lag", Long "10000", AtLeast(0), ReadOnly hidden,
            "The changelog lag up to which members of streams groups consider a task caught up.";
    )
    group_streams_assignment_interval_ms: (i32, i32, i32) = (
        "group.streams.assignment.interval.ms", Int "1000", AtLeast(0), Cluster,
            "The minimum interval between assignment updates of a streams group.";
        "group.streams.min.assignment.interval.ms", Int "0", AtLeast(0), ReadOnly,
            "The lower bound of streams.assignment.interval.ms for any group.";
        "group.streams.max.assignment.interval.ms", Int "15000", AtLeast(0), ReadOnly,
            "The upper bound of streams.assignment.interval.ms for any group.";
    )
    group_streams_heartbeat_interval_ms: (i32, i32, i32) = (
        "group.streams.heartbeat.interval.ms", Int "5000", AtLeast(1), ReadOnly, "The heartbeat interval of streams group members.";
        "group.streams.min.heartbeat.interval.ms", Int "5000", AtLeast(1), ReadOnly,
            "The lower bound of streams.heartbeat.interval.ms for any group.";
        "group.streams.max.heartbeat.interval.ms", Int "15000", AtLeast(1), ReadOnly,
            "The upper bound of streams.heartbeat.interval.ms for any group.";
    )
    group_streams_initial_rebalance_delay_ms: i32 = (
        "group.streams.initial.rebalance.delay.ms", Int "3000", AtLeast(0), ReadOnly,
            "How long an empty streams group waits for more members before it assigns tasks.";
    )
    group_streams_members_max: i32 = (
        "group.streams.max.size", Int "2147483647", AtLeast(1), ReadOnly, "The maximum number of members in a streams group.";
    )
    group_streams_rack_aware_tags: Vec<String> = (
        "group.streams.rack.aware.assignment.tags", List "", Any, ReadOnly, "The client tags across which standby tasks are spread.";
    )
    group_streams_session_timeout_ms: (i32, i32, i32) = (
        "group.streams.session.timeout.ms", Int "45000", AtLeast(1), ReadOnly, "The session timeout of streams group members.";
        "group.streams.min.session.timeout.ms", Int "45000", AtLeast(1), ReadOnly,
            "The lower bound of streams.session.timeout.ms for any group.";
        "group.streams.max.session.timeout.ms", Int "60000", AtLeast(1), ReadOnly,
            "The upper bound of streams.session.timeout.ms for any group.";
    )
    group_streams_standby_replicas: (i32, i32) = (
        "group.streams.num.standby.replicas", Int "0", AtLeast(0), ReadOnly, "The number of standby tasks for each stateful task.";
        "group.streams.max.standby.replicas", Int "2", AtLeast(0), ReadOnly,
            "The upper bound of streams.num.standby.replicas for any group.";
    )
    group_streams_task_offset_interval_ms: i32 = (
        "group.streams.task.offset.interval.ms", Int "60000", AtLeast(1), ReadOnly hidden,
            "The interval at which streams group members report task offsets.";
    )
    /// `None` stands for no limit.
    tier_quotas: [Option<u64>; 2] = rate_limits(
        "remote.log.manager.copy.max.bytes.per.second", Long "9223372036854775807", AtLeast(1), Cluster,
            "The rate limit for copying to remote storage, in bytes per second.";
        "remote.log.manager.fetch.max.bytes.per.second", Long "9223372036854775807", AtLeast(1), Cluster,
            "The rate limit for fetching from remote storage, in bytes per second.";
    )
}

fn duration(ms: i64) -> Duration {
    Duration::from_millis(ms.max(0) as u64)
}

fn rate_limits(copy: i64, fetch: i64) -> [Option<u64>; 2] {
    [copy, fetch].map(|rate| (rate < i64::MAX).then_some(rate as u64))
}

/// Settings that the command line reads at startup, like its flags.
const STARTUP: &[BrokerConfigDef] = rows! {
    "advertised.listeners", List null, Any, ReadOnly, "The addresses advertised to clients.";
    "broker.id", Int "-1", Any, ReadOnly, "The old name of node.id.";
    "config.providers", List "", Any, Cluster,
        "Providers for ${provider:key} placeholders in the startup configuration: env, file and directory.";
    "controller.listener.names", List null, Any, ReadOnly, "Listeners that carry inter-node traffic instead of serving clients.";
    "controller.quorum.bootstrap.servers", List "", Any, ReadOnly, "Cluster seeds as host:port, if there are several.";
    "controller.quorum.voters", List "", Any, ReadOnly, "Cluster seeds as id@host:port, if there are several.";
    "listeners", List null, Any, ReadOnly, "The addresses this broker listens on.";
    "log.dir", List "/tmp/kafka-logs", Any, ReadOnly, "The data directory, unless log.dirs is set.";
    "log.dirs", List null, Any, ReadOnly, "The data directories.";
    "node.id", Int null, AtLeast(0), ReadOnly, "The ID of this node in its cluster.";
};

/// All rows, unsorted.
pub(super) fn settings() -> Vec<BrokerConfigDef> {
    [WITH_FIELD, STARTUP].concat()
}

impl BrokerConfig {
    /// Resolves the settings of a node from its layers.
    ///
    /// # Errors
    /// An invalid value in a layer.
    pub fn resolve(layers: Layers<'_>) -> Result<BrokerConfig, ConfigError> {
        let mut config = read_fields(layers)?;
        config.group_consumer_heartbeat_interval_ms = clamp_to_bounds(
            config.group_consumer_heartbeat_interval_ms,
            config.group_consumer_heartbeat_interval_bounds_ms,
        );
        config.group_consumer_session_timeout_ms = clamp_to_bounds(
            config.group_consumer_session_timeout_ms,
            config.group_consumer_session_timeout_bounds_ms,
        );
        config.group_share_assignment_interval_ms = clamp_to_bounds(
            config.group_share_assignment_interval_ms,
            config.group_share_assignment_interval_bounds_ms,
        );
        Ok(config)
    }

    /// The window over which usage is averaged for client quotas.
    pub fn quota_window(&self) -> Duration {
        at_most_a_day(self.quota_window_s)
    }

    /// The burst window: a client may mutate as many partitions at once as its quota allows in this time.
    pub fn controller_quota_burst(&self) -> Duration {
        at_most_a_day(self.controller_quota_burst_s)
    }
}

fn at_most_a_day(seconds: i64) -> Duration {
    Duration::from_secs(seconds.clamp(1, 24 * 3600) as u64)
}

fn authorizer(class: Option<String>) -> Option<bool> {
    class.map(|class| !class.trim().is_empty())
}

fn selects_by_rack(class: Option<String>) -> bool {
    class.is_some_and(|class| !class.trim().is_empty() && !class.trim().ends_with("LeaderSelector"))
}

fn all_samples_s(samples: i64, sample_s: i64) -> i64 {
    samples * sample_s
}

/// Excludes the current sample, which is still being filled.
fn complete_samples_s(samples: i64, sample_s: i64) -> i64 {
    (samples - 1).max(1) * sample_s
}

/// The cast saturates: larger values mean no limit.
fn rate_limit(bytes_per_second: f64) -> u64 {
    bytes_per_second as u64
}

/// Skips invalid entries, which get a warning when they are set.
fn limits_by_address(list: String) -> BTreeMap<IpAddr, u32> {
    address_limits::parse(&list).flatten().collect()
}

fn principals(list: String) -> Vec<String> {
    let names = list.split(';').map(str::trim);
    names
        .filter(|name| !name.is_empty())
        .map(str::to_string)
        .collect()
}
