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
        "Whether everybody may do what no access control rule is about."
    ),
    row!(
        "authorizer.class.name",
        String,
        Some(""),
        Any,
        ReadOnly,
        "Has access control rules apply. The one value is org.apache.kafka.metadata.authorizer.StandardAuthorizer."
    ),
    row!(hidden
        "super.users",
        String,
        Some(""),
        Any,
        ReadOnly,
        "Principals that may do everything, as in User:admin;User:other."
    ),
    row!(
        "advertised.listeners",
        List,
        None,
        Any,
        ReadOnly,
        "The addresses clients are told to connect to."
    ),
    row!(
        "auto.create.topics.enable",
        Boolean,
        Some("true"),
        Any,
        ReadOnly,
        "Whether a topic is created when it is first used."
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
        "How long the answer to a failed authentication is delayed."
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
        "Replicas of a topic that does not say how many."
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
        "The most one fetch returns."
    ),
    row!(
        "follower.replication.throttled.rate",
        Long,
        Some("9223372036854775807"),
        AtLeast(0),
        Cluster,
        "How many bytes a second this broker copies of replicas that are throttled on the follower's side."
    ),
    row!(
        "group.consumer.assignors",
        List,
        Some("uniform,range"),
        SubsetOf(&["range", "uniform"]),
        ReadOnly,
        "The ways to hand out partitions that groups of the consumer protocol have, the default first."
    ),
    row!(
        "group.consumer.heartbeat.interval.ms",
        Int,
        Some("5000"),
        AtLeast(1),
        ReadOnly,
        "How often a member of a group of the consumer protocol says that it is there."
    ),
    row!(
        "group.consumer.max.heartbeat.interval.ms",
        Int,
        Some("15000"),
        AtLeast(1),
        ReadOnly,
        "The most of the above."
    ),
    row!(
        "group.consumer.max.session.timeout.ms",
        Int,
        Some("60000"),
        AtLeast(1),
        ReadOnly,
        "The most of `group.consumer.session.timeout.ms`."
    ),
    row!(
        "group.consumer.max.size",
        Int,
        Some("2147483647"),
        AtLeast(1),
        ReadOnly,
        "The most members of a group of the consumer protocol."
    ),
    row!(
        "group.consumer.migration.policy",
        String,
        Some("bidirectional"),
        AnyCase(&["bidirectional", "disabled", "downgrade", "upgrade"]),
        ReadOnly,
        "Which way groups with members may go between the classic and the consumer protocol."
    ),
    row!(
        "group.consumer.min.heartbeat.interval.ms",
        Int,
        Some("5000"),
        AtLeast(1),
        ReadOnly,
        "The least of `group.consumer.heartbeat.interval.ms`."
    ),
    row!(
        "group.consumer.min.session.timeout.ms",
        Int,
        Some("45000"),
        AtLeast(1),
        ReadOnly,
        "The least of `group.consumer.session.timeout.ms`."
    ),
    row!(
        "group.consumer.session.timeout.ms",
        Int,
        Some("45000"),
        AtLeast(1),
        ReadOnly,
        "How long a member of a group of the consumer protocol may be silent."
    ),
    row!(
        "group.initial.rebalance.delay.ms",
        Int,
        Some("3000"),
        AtLeast(0),
        ReadOnly,
        "How long an empty group waits for more members than the first before it hands out partitions."
    ),
    row!(
        "group.max.session.timeout.ms",
        Int,
        Some("1800000"),
        AtLeast(0),
        ReadOnly,
        "The longest a member of a group may be silent, at the most that it may ask for."
    ),
    row!(
        "group.max.size",
        Int,
        Some("2147483647"),
        AtLeast(1),
        ReadOnly,
        "The most members of a classic group."
    ),
    row!(
        "group.min.session.timeout.ms",
        Int,
        Some("6000"),
        AtLeast(0),
        ReadOnly,
        "The longest a member of a group may be silent, at the least that it may ask for."
    ),
    row!(
        "group.share.assignment.interval.ms",
        Int,
        Some("1000"),
        AtLeast(0),
        Cluster,
        "The shortest time between two new assignments of a share group."
    ),
    row!(
        "group.share.delivery.count.limit",
        Int,
        Some("5"),
        Between(2, 10),
        ReadOnly,
        "How often a record of a share group is given to somebody before it is given up."
    ),
    row!(
        "group.share.heartbeat.interval.ms",
        Int,
        Some("5000"),
        AtLeast(1),
        ReadOnly,
        "How often a member of a share group says that it is there."
    ),
    row!(
        "group.share.max.assignment.interval.ms",
        Int,
        Some("15000"),
        AtLeast(0),
        ReadOnly,
        "The most that `share.assignment.interval.ms` of a group may be."
    ),
    row!(
        "group.share.max.delivery.count.limit",
        Int,
        Some("10"),
        Between(5, 25),
        ReadOnly,
        "The most that `share.delivery.count.limit` of a group may be."
    ),
    row!(
        "group.share.max.partition.max.record.locks",
        Int,
        Some("4000"),
        Between(2000, 10000),
        ReadOnly,
        "The most that `share.partition.max.record.locks` of a group may be."
    ),
    row!(
        "group.share.max.share.sessions",
        Int,
        Some("2000"),
        AtLeast(1),
        ReadOnly,
        "The most sessions of members of share groups at any time."
    ),
    row!(
        "group.share.max.size",
        Int,
        Some("200"),
        Between(1, 1000),
        ReadOnly,
        "The most members of a share group."
    ),
    row!(
        "group.share.min.assignment.interval.ms",
        Int,
        Some("0"),
        AtLeast(0),
        ReadOnly,
        "The least that `share.assignment.interval.ms` of a group may be."
    ),
    row!(
        "group.share.min.delivery.count.limit",
        Int,
        Some("2"),
        Between(2, 5),
        ReadOnly,
        "The least that `share.delivery.count.limit` of a group may be."
    ),
    row!(
        "group.share.min.partition.max.record.locks",
        Int,
        Some("100"),
        Between(100, 2000),
        ReadOnly,
        "The least that `share.partition.max.record.locks` of a group may be."
    ),
    row!(
        "group.share.partition.max.record.locks",
        Int,
        Some("2000"),
        Between(100, 10000),
        ReadOnly,
        "Records of a partition that a share group may have under way at once."
    ),
    row!(
        "group.share.record.lock.duration.ms",
        Int,
        Some("30000"),
        Between(1000, 3600000),
        ReadOnly,
        "How long a member of a share group has a record before others get it."
    ),
    row!(
        "group.share.session.timeout.ms",
        Int,
        Some("45000"),
        AtLeast(1),
        ReadOnly,
        "How long a member of a share group may be silent."
    ),
    row!(
        "leader.replication.throttled.rate",
        Long,
        Some("9223372036854775807"),
        AtLeast(0),
        Cluster,
        "How many bytes a second others copy from this broker of replicas that are throttled on the leader's side."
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
        "How long to wait when there is nothing to compact."
    ),
    row!(
        "log.cleaner.dedupe.buffer.size",
        Long,
        Some("134217728"),
        AtLeast(0),
        Cluster,
        "The most memory for the keys of logs that are compacted, of all shards together."
    ),
    row!(
        "log.cleaner.enable",
        Boolean,
        Some("true"),
        Any,
        ReadOnly,
        "Whether logs are compacted."
    ),
    row!(
        "log.cleaner.io.max.bytes.per.second",
        Double,
        Some("1.7976931348623157e308"),
        Any,
        Cluster,
        "The most that compaction reads and writes in a second."
    ),
    row!(
        "log.dir",
        List,
        Some("/tmp/kafka-logs"),
        Any,
        ReadOnly,
        "The data directory, unless log.dirs is set."
    ),
    row!("log.dirs", List, None, Any, ReadOnly, "Where the data is."),
    row!(
        "log.retention.check.interval.ms",
        Long,
        Some("300000"),
        AtLeast(1),
        ReadOnly,
        "How often old segments are looked for."
    ),
    row!(
        "controller.quota.window.num",
        Int,
        Some("11"),
        AtLeast(1),
        ReadOnly,
        "With controller.quota.window.size.seconds, the time whose quota of changes to topics a client may use at once."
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
        "Samples over which usage is averaged for the quotas of clients, the current one included."
    ),
    row!(
        "quota.window.size.seconds",
        Int,
        Some("1"),
        AtLeast(1),
        ReadOnly,
        "Length of such a sample."
    ),
    row!(
        "max.connections",
        Int,
        Some("2147483647"),
        AtLeast(0),
        Cluster,
        "The most connections at any time."
    ),
    row!(
        "max.connections.per.ip",
        Int,
        Some("2147483647"),
        AtLeast(0),
        Cluster,
        "The most connections of one address at any time."
    ),
    row!(
        "max.connections.per.ip.overrides",
        String,
        Some(""),
        Any,
        Cluster,
        "Replaces max.connections.per.ip for single addresses, as in 10.0.0.1:100,10.0.0.2:0."
    ),
    row!(
        "max.incremental.fetch.session.cache.slots",
        Int,
        Some("1000"),
        AtLeast(0),
        ReadOnly,
        "The most fetch sessions kept."
    ),
    row!(
        "node.id",
        Int,
        None,
        AtLeast(0),
        ReadOnly,
        "The number of this node in its cluster."
    ),
    row!(
        "num.partitions",
        Int,
        Some("1"),
        Between(1, PARTITIONS_MAX),
        ReadOnly,
        "Partitions of a topic that does not say how many."
    ),
    row!(
        "offset.metadata.max.bytes",
        Int,
        Some("4096"),
        AtLeast(0),
        ReadOnly,
        "The most that a client may note beside a committed offset."
    ),
    row!(
        "offsets.retention.check.interval.ms",
        Long,
        Some("600000"),
        AtLeast(1),
        ReadOnly,
        "How often old committed offsets are looked for."
    ),
    row!(
        "offsets.retention.minutes",
        Int,
        Some("10080"),
        AtLeast(1),
        ReadOnly,
        "How long offsets are kept after the last member of their group left."
    ),
    row!(
        "offsets.topic.num.partitions",
        Int,
        Some("50"),
        Between(1, PARTITIONS_MAX),
        ReadOnly,
        "Partitions of the topic of groups, when it is created."
    ),
    row!(
        "producer.id.expiration.ms",
        Int,
        Some("86400000"),
        AtLeast(1),
        Cluster,
        "How long an idle producer's state is kept."
    ),
    row!(
        "replica.alter.log.dirs.io.max.bytes.per.second",
        Long,
        Some("9223372036854775807"),
        AtLeast(0),
        Cluster,
        "How many bytes a second are moved between directories."
    ),
    row!(
        "share.coordinator.state.topic.num.partitions",
        Int,
        Some("50"),
        Between(1, PARTITIONS_MAX),
        ReadOnly,
        "Partitions of the topic of share groups' states, when it is created."
    ),
    row!(
        "socket.request.max.bytes",
        Int,
        Some("104857600"),
        AtLeast(1),
        ReadOnly,
        "The largest request accepted."
    ),
    row!(
        "transaction.max.timeout.ms",
        Int,
        Some("900000"),
        AtLeast(1),
        ReadOnly,
        "The longest that a producer may ask for its transactions to take."
    ),
    row!(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        Int,
        Some("3600000"),
        AtLeast(1),
        ReadOnly,
        "How often transactional ids that nobody uses are looked for."
    ),
    row!(
        "transaction.state.log.num.partitions",
        Int,
        Some("50"),
        Between(1, PARTITIONS_MAX),
        ReadOnly,
        "Partitions of the topic of transactions' states, when it is created."
    ),
    row!(
        "transactional.id.expiration.ms",
        Int,
        Some("604800000"),
        AtLeast(1),
        ReadOnly,
        "How long a transactional id that nobody uses is kept."
    ),
];
