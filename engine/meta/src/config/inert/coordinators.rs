//! Kafka's settings for groups, transactions and internal topics that have no effect in Millrace, sorted by name.

use super::inert;
use crate::config::BrokerConfigDef;
use crate::config::Rule::{Any, AtLeast, Between, SubsetOf};

pub(super) const SETTINGS: &[BrokerConfigDef] = inert! {
    "add.partitions.to.txn.retry.backoff.max.ms", Int "100", AtLeast(0), ReadOnly,
        "The maximum backoff before the broker retries adding partitions to a transaction.";
    "add.partitions.to.txn.retry.backoff.ms", Int "20", AtLeast(1), ReadOnly,
        "The initial backoff before the broker retries adding partitions to a transaction.";
    "group.consumer.assignment.interval.ms", Int "1000", AtLeast(0), Cluster,
        "The minimum interval between assignment updates of a consumer protocol group.";
    "group.consumer.assignor.offload.enable", Boolean "true", Any, Cluster hidden,
        "Whether consumer protocol assignments are computed on a background thread.";
    "group.consumer.regex.refresh.interval.ms", Int "600000", AtLeast(10000), ReadOnly hidden,
        "The interval at which regex subscriptions are resolved again.";
    "group.coordinator.append.linger.ms", Int "-1", AtLeast(-1), ReadOnly,
        "How long group coordinators batch writes; -1 adapts to the load.";
    "group.coordinator.background.threads", Int "2", AtLeast(1), ReadOnly,
        "Threads for the background work of group coordinators.";
    "group.coordinator.cached.buffer.max.bytes", Int "1048588", AtLeast(524288), Cluster,
        "The largest write buffer that a group coordinator keeps.";
    "group.coordinator.rebalance.protocols", List "classic,consumer,streams", SubsetOf(&["consumer", "classic", "share", "streams"]), ReadOnly,
        "The enabled rebalance protocols.";
    "group.coordinator.threads", Int "4", AtLeast(1), ReadOnly, "Threads of the group coordinators.";
    "group.share.assignor.offload.enable", Boolean "true", Any, Cluster hidden,
        "Whether share group assignments are computed on a background thread.";
    "group.share.assignors", List "simple", Any, ReadOnly, "The assignors available to share groups.";
    "group.share.dlq.manager.class.name", String "org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager", Any, ReadOnly hidden,
        "The Java class that writes to dead letter topics.";
    "group.share.initialize.retry.interval.ms", Int "30000", AtLeast(1), ReadOnly hidden,
        "The delay before retrying the initialization of a share partition.";
    "group.share.persister.class.name", String "org.apache.kafka.server.share.persister.DefaultStatePersister", Any, ReadOnly hidden,
        "The Java class that stores the state of share groups.";
    "group.streams.assignor.offload.enable", Boolean "true", Any, Cluster hidden,
        "Whether streams group assignments are computed on a background thread.";
    "group.streams.assignors", List "sticky", Any, ReadOnly, "The task assignors available to streams groups.";
    "group.streams.max.warmup.replicas", Int "20", AtLeast(0), ReadOnly hidden,
        "The upper bound of group.streams.num.warmup.replicas for any group.";
    "group.streams.min.task.offset.interval.ms", Int "15000", AtLeast(1), ReadOnly hidden,
        "The lower bound of group.streams.task.offset.interval.ms for any group.";
    "group.streams.num.warmup.replicas", Int "2", AtLeast(0), ReadOnly hidden,
        "The maximum concurrent warm-up tasks of a streams group.";
    "group.streams.topology.description.plugin.class", Class null, Any, ReadOnly,
        "The Java class that stores topology descriptions.";
    "offsets.commit.timeout.ms", Int "5000", AtLeast(1), ReadOnly, "How long an offset commit waits for replication.";
    "offsets.load.buffer.size", Int "5242880", AtLeast(1), ReadOnly, "Memory for loading committed offsets.";
    "offsets.topic.compression.codec", Int "0", Any, ReadOnly, "The compression codec of the offsets topic.";
    "offsets.topic.replication.factor", Short "3", AtLeast(1), ReadOnly, "The replication factor of the offsets topic.";
    "offsets.topic.segment.bytes", Int "104857600", AtLeast(1), ReadOnly,
        "The segment size of the offsets topic.";
    "producer.id.expiration.check.interval.ms", Int "600000", AtLeast(1), ReadOnly hidden,
        "The interval between checks for expired producer IDs.";
    "share.coordinator.append.linger.ms", Int "-1", AtLeast(-1), ReadOnly,
        "How long share coordinators batch writes; -1 adapts to the load.";
    "share.coordinator.cached.buffer.max.bytes", Int "1048588", AtLeast(524288), Cluster,
        "The largest write buffer that a share coordinator keeps.";
    "share.coordinator.cold.partition.snapshot.interval.ms", Int "300000", AtLeast(1), ReadOnly hidden,
        "The interval between snapshots of idle share partitions.";
    "share.coordinator.load.buffer.size", Int "5242880", AtLeast(1), ReadOnly, "Memory for loading the state of share groups.";
    "share.coordinator.snapshot.update.records.per.snapshot", Int "500", Between(0, 500), ReadOnly,
        "The number of share state updates between snapshots.";
    "share.coordinator.state.topic.compression.codec", Int "0", Any, ReadOnly,
        "The compression codec of the share group state topic.";
    "share.coordinator.state.topic.min.isr", Short "2", AtLeast(1), ReadOnly,
        "The min.insync.replicas of the share group state topic.";
    "share.coordinator.state.topic.prune.interval.ms", Int "300000", AtLeast(1), ReadOnly hidden,
        "The interval at which the share group state topic is pruned.";
    "share.coordinator.state.topic.replication.factor", Short "3", AtLeast(1), ReadOnly,
        "The replication factor of the share group state topic.";
    "share.coordinator.state.topic.segment.bytes", Int "104857600", AtLeast(1), ReadOnly,
        "The segment size of the share group state topic.";
    "share.coordinator.threads", Int "1", AtLeast(1), ReadOnly, "Threads of the share coordinators.";
    "share.coordinator.write.timeout.ms", Int "5000", AtLeast(1), ReadOnly,
        "How long a share state write waits for replication.";
    "share.fetch.purgatory.purge.interval.requests", Int "1000", Any, ReadOnly,
        "The number of requests between purges of the share fetch purgatory.";
    "transaction.abort.timed.out.transaction.cleanup.interval.ms", Int "10000", AtLeast(1), ReadOnly,
        "The interval between checks for timed-out transactions.";
    "transaction.partition.verification.enable", Boolean "true", Any, Cluster,
        "Whether a partition verifies a transaction with its coordinator before appending.";
    "transaction.state.log.load.buffer.size", Int "5242880", AtLeast(1), ReadOnly,
        "Memory for loading transaction state.";
    "transaction.state.log.min.isr", Int "2", AtLeast(1), ReadOnly,
        "The min.insync.replicas of the transaction state topic.";
    "transaction.state.log.replication.factor", Short "3", AtLeast(1), ReadOnly, "The replication factor of the transaction state topic.";
    "transaction.state.log.segment.bytes", Int "104857600", AtLeast(1), ReadOnly,
        "The segment size of the transaction state topic.";
    "transaction.two.phase.commit.enable", Boolean "false", Any, ReadOnly,
        "Whether transactions may take part in an external two-phase commit.";
};
