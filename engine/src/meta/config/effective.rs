//! Owns the table of the broker settings with an effect of their own.
//! Does not know what the broker does with them.
//! Invariant: defaults, bounds and scopes are those of Kafka 4.x.

use super::broker::{BrokerConfigDef, Scope};
use super::{ConfigDef, ConfigType, Rule};

macro_rules! row {
    (hidden $name:literal, $kind:ident, $default:expr, $rule:expr, $scope:ident, $doc:literal) => {
        BrokerConfigDef {
            hidden: true,
            ..row!($name, $kind, $default, $rule, $scope, $doc)
        }
    };
    ($name:literal, $kind:ident, $default:expr, $rule:expr, $scope:ident, $doc:literal) => {
        BrokerConfigDef {
            def: ConfigDef {
                name: $name,
                kind: ConfigType::$kind,
                default: $default,
                rule: $rule,
                doc: $doc,
            },
            scope: Scope::$scope,
            topic: None,
            effect: true,
            hidden: false,
        }
    };
}

use Rule::{Any, AnyCase, AtLeast, Between, SubsetOf};
const PARTITIONS_MAX: i64 = crate::meta::limits::PARTITIONS_PER_TOPIC_MAX as i64;
const REPLICAS_MAX: i64 = crate::meta::limits::REPLICAS_MAX as i64;

/// Unsorted.
pub(super) static OWN: &[BrokerConfigDef] = &[
    row!(hidden
        "allow.everyone.if.no.acl.found",
        Boolean,
        Some("false"),
        Any,
        ReadOnly,
        "Whether access is allowed to resources that have no ACL."
    ),
    row!(
        "authorizer.class.name",
        String,
        Some(""),
        Any,
        ReadOnly,
        "Enables ACL authorization. The only supported value is org.apache.kafka.metadata.authorizer.StandardAuthorizer."
    ),
    row!(hidden
        "super.users",
        String,
        Some(""),
        Any,
        ReadOnly,
        "Principals that bypass ACL checks, such as User:admin;User:other."
    ),
    row!(
        "advertised.listeners",
        List,
        None,
        Any,
        ReadOnly,
        "The addresses advertised to clients."
    ),
    row!(
        "auto.create.topics.enable",
        Boolean,
        Some("true"),
        Any,
        ReadOnly,
        "Whether topics are created automatically on first use."
    ),
    row!(
        "broker.id",
        Int,
        Some("-1"),
        Any,
        ReadOnly,
        "The old name of node.id."
    ),
    row!(
        "broker.rack",
        String,
        None,
        Any,
        ReadOnly,
        "The rack of this broker, as reported to clients."
    ),
    row!(
        "config.providers",
        List,
        Some(""),
        Any,
        Cluster,
        "Providers for ${provider:key} placeholders in the startup configuration: env, file and directory."
    ),
    row!(
        "connection.failed.authentication.delay.ms",
        Int,
        Some("100"),
        AtLeast(0),
        ReadOnly,
        "The delay before responding to a failed authentication."
    ),
    row!(
        "connections.max.idle.ms",
        Long,
        Some("600000"),
        AtLeast(-1),
        ReadOnly,
        "How long a connection may be idle before it is closed."
    ),
    row!(
        "controller.listener.names",
        List,
        None,
        Any,
        ReadOnly,
        "Listeners that carry inter-node traffic instead of serving clients."
    ),
    row!(
        "controller.quorum.bootstrap.servers",
        List,
        Some(""),
        Any,
        ReadOnly,
        "Cluster seeds as host:port, if there are several."
    ),
    row!(
        "controller.quorum.voters",
        List,
        Some(""),
        Any,
        ReadOnly,
        "Cluster seeds as id@host:port, if there are several."
    ),
    row!(
        "default.replication.factor",
        Int,
        Some("1"),
        Between(1, REPLICAS_MAX),
        ReadOnly,
        "The default replication factor of new topics."
    ),
    row!(
        "delete.topic.enable",
        Boolean,
        Some("true"),
        Any,
        ReadOnly,
        "Whether topics can be deleted."
    ),
    row!(
        "fetch.max.bytes",
        Int,
        Some("57671680"),
        AtLeast(1024),
        ReadOnly,
        "The maximum bytes in one fetch response."
    ),
    row!(hidden
        "follower.replication.throttled.rate",
        Long,
        Some("9223372036854775807"),
        AtLeast(0),
        Cluster,
        "The rate limit for throttled follower replicas, in bytes per second."
    ),
    row!(
        "group.consumer.assignors",
        List,
        Some("uniform,range"),
        SubsetOf(&["range", "uniform"]),
        ReadOnly,
        "The assignors available to consumer protocol groups. The first is the default."
    ),
    row!(
        "group.consumer.heartbeat.interval.ms",
        Int,
        Some("5000"),
        AtLeast(1),
        ReadOnly,
        "The heartbeat interval of consumer protocol group members."
    ),
    row!(
        "group.consumer.max.heartbeat.interval.ms",
        Int,
        Some("15000"),
        AtLeast(1),
        ReadOnly,
        "The upper bound of group.consumer.heartbeat.interval.ms."
    ),
    row!(
        "group.consumer.max.session.timeout.ms",
        Int,
        Some("60000"),
        AtLeast(1),
        ReadOnly,
        "The upper bound of group.consumer.session.timeout.ms."
    ),
    row!(
        "group.consumer.max.size",
        Int,
        Some("2147483647"),
        AtLeast(1),
        ReadOnly,
        "The maximum number of members in a consumer protocol group."
    ),
    row!(
        "group.consumer.migration.policy",
        String,
        Some("bidirectional"),
        AnyCase(&["bidirectional", "disabled", "downgrade", "upgrade"]),
        ReadOnly,
        "The directions in which a non-empty group may migrate between the classic and consumer protocols."
    ),
    row!(
        "group.consumer.min.heartbeat.interval.ms",
        Int,
        Some("5000"),
        AtLeast(1),
        ReadOnly,
        "The lower bound of group.consumer.heartbeat.interval.ms."
    ),
    row!(
        "group.consumer.min.session.timeout.ms",
        Int,
        Some("45000"),
        AtLeast(1),
        ReadOnly,
        "The lower bound of group.consumer.session.timeout.ms."
    ),
    row!(
        "group.consumer.session.timeout.ms",
        Int,
        Some("45000"),
        AtLeast(1),
        ReadOnly,
        "The session timeout of consumer protocol group members."
    ),
    row!(
        "group.initial.rebalance.delay.ms",
        Int,
        Some("3000"),
        AtLeast(0),
        ReadOnly,
        "How long a new or empty group waits for more members before its first rebalance."
    ),
    row!(
        "group.max.session.timeout.ms",
        Int,
        Some("1800000"),
        AtLeast(0),
        ReadOnly,
        "The maximum session timeout that a group member may request."
    ),
    row!(
        "group.max.size",
        Int,
        Some("2147483647"),
        AtLeast(1),
        ReadOnly,
        "The maximum number of members in a classic group."
    ),
    row!(
        "group.min.session.timeout.ms",
        Int,
        Some("6000"),
        AtLeast(0),
        ReadOnly,
        "The minimum session timeout that a group member may request."
    ),
    row!(
        "group.share.assignment.interval.ms",
        Int,
        Some("1000"),
        AtLeast(0),
        Cluster,
        "The minimum interval between assignment updates of a share group."
    ),
    row!(
        "group.share.delivery.count.limit",
        Int,
        Some("5"),
        Between(2, 10),
        ReadOnly,
        "The maximum delivery attempts for a record in a share group."
    ),
    row!(
        "group.share.heartbeat.interval.ms",
        Int,
        Some("5000"),
        AtLeast(1),
        ReadOnly,
        "The heartbeat interval of share group members."
    ),
    row!(
        "group.share.max.assignment.interval.ms",
        Int,
        Some("15000"),
        AtLeast(0),
        ReadOnly,
        "The upper bound of share.assignment.interval.ms for any group."
    ),
    row!(
        "group.share.max.delivery.count.limit",
        Int,
        Some("10"),
        Between(5, 25),
        ReadOnly,
        "The upper bound of share.delivery.count.limit for any group."
    ),
    row!(
        "group.share.max.partition.max.record.locks",
        Int,
        Some("4000"),
        Between(2000, 10000),
        ReadOnly,
        "The upper bound of share.partition.max.record.locks for any group."
    ),
    row!(
        "group.share.max.share.sessions",
        Int,
        Some("2000"),
        AtLeast(1),
        ReadOnly,
        "The maximum number of share sessions."
    ),
    row!(
        "group.share.max.size",
        Int,
        Some("200"),
        Between(1, 1000),
        ReadOnly,
        "The maximum number of members in a share group."
    ),
    row!(
        "group.share.min.assignment.interval.ms",
        Int,
        Some("0"),
        AtLeast(0),
        ReadOnly,
        "The lower bound of share.assignment.interval.ms for any group."
    ),
    row!(
        "group.share.min.delivery.count.limit",
        Int,
        Some("2"),
        Between(2, 5),
        ReadOnly,
        "The lower bound of share.delivery.count.limit for any group."
    ),
    row!(
        "group.share.min.partition.max.record.locks",
        Int,
        Some("100"),
        Between(100, 2000),
        ReadOnly,
        "The lower bound of share.partition.max.record.locks for any group."
    ),
    row!(
        "group.share.partition.max.record.locks",
        Int,
        Some("2000"),
        Between(100, 10000),
        ReadOnly,
        "The maximum in-flight records per partition of a share group."
    ),
    row!(
        "group.share.record.lock.duration.ms",
        Int,
        Some("30000"),
        Between(1000, 3600000),
        ReadOnly,
        "How long a share group member holds the lock on an acquired record."
    ),
    row!(
        "group.share.session.timeout.ms",
        Int,
        Some("45000"),
        AtLeast(1),
        ReadOnly,
        "The session timeout of share group members."
    ),
    row!(hidden
        "leader.replication.throttled.rate",
        Long,
        Some("9223372036854775807"),
        AtLeast(0),
        Cluster,
        "The rate limit for throttled leader replicas, in bytes per second."
    ),
    row!(
        "listeners",
        List,
        None,
        Any,
        ReadOnly,
        "The addresses this broker listens on."
    ),
    row!(
        "log.cleaner.backoff.ms",
        Long,
        Some("15000"),
        AtLeast(0),
        Cluster,
        "How long the log cleaner sleeps when there is nothing to compact."
    ),
    row!(
        "log.cleaner.dedupe.buffer.size",
        Long,
        Some("134217728"),
        AtLeast(0),
        Cluster,
        "The memory limit for key deduplication during compaction, across all shards."
    ),
    row!(
        "log.cleaner.enable",
        Boolean,
        Some("true"),
        Any,
        ReadOnly,
        "Whether log compaction is enabled."
    ),
    row!(
        "log.cleaner.io.max.bytes.per.second",
        Double,
        Some("1.7976931348623157e308"),
        Any,
        Cluster,
        "The I/O limit of compaction (reads plus writes), in bytes per second."
    ),
    row!(
        "log.dir",
        List,
        Some("/tmp/kafka-logs"),
        Any,
        ReadOnly,
        "The data directory, unless log.dirs is set."
    ),
    row!("log.dirs", List, None, Any, ReadOnly, "The data directory."),
    row!(
        "log.retention.check.interval.ms",
        Long,
        Some("300000"),
        AtLeast(1),
        ReadOnly,
        "The interval between retention checks."
    ),
    row!(
        "controller.quota.window.num",
        Int,
        Some("11"),
        AtLeast(1),
        ReadOnly,
        "The number of samples for the controller mutation quota. Multiplied by controller.quota.window.size.seconds, it sets the burst window."
    ),
    row!(
        "controller.quota.window.size.seconds",
        Int,
        Some("1"),
        AtLeast(1),
        ReadOnly,
        "See controller.quota.window.num."
    ),
    row!(
        "quota.window.num",
        Int,
        Some("11"),
        AtLeast(1),
        ReadOnly,
        "The number of samples over which client quota usage is averaged, including the current one."
    ),
    row!(
        "quota.window.size.seconds",
        Int,
        Some("1"),
        AtLeast(1),
        ReadOnly,
        "The duration of each client quota sample."
    ),
    row!(
        "max.connections",
        Int,
        Some("2147483647"),
        AtLeast(0),
        Cluster,
        "The maximum number of open connections."
    ),
    row!(
        "max.connections.per.ip",
        Int,
        Some("2147483647"),
        AtLeast(0),
        Cluster,
        "The maximum number of open connections per IP address."
    ),
    row!(
        "max.connections.per.ip.overrides",
        String,
        Some(""),
        Any,
        Cluster,
        "Per-address overrides of max.connections.per.ip, such as 10.0.0.1:100,10.0.0.2:0."
    ),
    row!(
        "max.incremental.fetch.session.cache.slots",
        Int,
        Some("1000"),
        AtLeast(0),
        ReadOnly,
        "The maximum number of cached fetch sessions."
    ),
    row!(
        "node.id",
        Int,
        None,
        AtLeast(0),
        ReadOnly,
        "The ID of this node in its cluster."
    ),
    row!(
        "num.partitions",
        Int,
        Some("1"),
        Between(1, PARTITIONS_MAX),
        ReadOnly,
        "The default partition count of new topics."
    ),
    row!(
        "offset.metadata.max.bytes",
        Int,
        Some("4096"),
        AtLeast(0),
        ReadOnly,
        "The maximum size of the metadata in an offset commit."
    ),
    row!(
        "offsets.retention.check.interval.ms",
        Long,
        Some("600000"),
        AtLeast(1),
        ReadOnly,
        "The interval between checks for expired offsets."
    ),
    row!(
        "offsets.retention.minutes",
        Int,
        Some("10080"),
        AtLeast(1),
        ReadOnly,
        "How long committed offsets are retained after their group becomes empty."
    ),
    row!(
        "offsets.topic.num.partitions",
        Int,
        Some("50"),
        Between(1, PARTITIONS_MAX),
        ReadOnly,
        "The partition count with which the offsets topic is created."
    ),
    row!(
        "producer.id.expiration.ms",
        Int,
        Some("86400000"),
        AtLeast(1),
        Cluster,
        "How long an idle producer's state is kept."
    ),
    row!(hidden
        "replica.alter.log.dirs.io.max.bytes.per.second",
        Long,
        Some("9223372036854775807"),
        AtLeast(0),
        Cluster,
        "The rate limit for moving replicas between log directories, in bytes per second."
    ),
    row!(
        "share.coordinator.state.topic.num.partitions",
        Int,
        Some("50"),
        Between(1, PARTITIONS_MAX),
        ReadOnly,
        "The partition count with which the share group state topic is created."
    ),
    row!(
        "socket.request.max.bytes",
        Int,
        Some("104857600"),
        AtLeast(1),
        ReadOnly,
        "The maximum request size."
    ),
    row!(
        "transaction.max.timeout.ms",
        Int,
        Some("900000"),
        AtLeast(1),
        ReadOnly,
        "The maximum transaction timeout that a producer may request."
    ),
    row!(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        Int,
        Some("3600000"),
        AtLeast(1),
        ReadOnly,
        "The interval between checks for expired transactional IDs."
    ),
    row!(
        "transaction.state.log.num.partitions",
        Int,
        Some("50"),
        Between(1, PARTITIONS_MAX),
        ReadOnly,
        "The partition count with which the transaction state topic is created."
    ),
    row!(
        "transactional.id.expiration.ms",
        Int,
        Some("604800000"),
        AtLeast(1),
        ReadOnly,
        "How long an idle transactional ID is retained."
    ),
];
