//! Owns Kafka's settings for threads, sockets, replication, the controller, metrics and remote storage that change
//! nothing here.
//! Does not know the settings that have an effect.
//! Invariant: one row per setting, sorted by name.

use super::inert;
use crate::meta::config::BrokerConfigDef;
use crate::meta::config::Rule::{Any, AtLeast, NotEmpty, Ratio, SubsetOf};

pub(super) const SETTINGS: &[BrokerConfigDef] = inert! {
    "alter.log.dirs.replication.quota.window.num", Int "11", AtLeast(1), ReadOnly,
        "Samples kept for the quota of moves between directories.";
    "alter.log.dirs.replication.quota.window.size.seconds", Int "1", AtLeast(1), ReadOnly,
        "Length of a sample for the quota of moves between directories.";
    "auto.leader.rebalance.enable", Boolean "true", Any, ReadOnly,
        "Whether leadership goes back to the preferred replicas by itself.";
    "background.threads", Int "10", AtLeast(1), Cluster, "Threads for background work.";
    "broker.heartbeat.interval.ms", Int "2000", Any, ReadOnly, "Time between two heartbeats of a broker to the controller.";
    "broker.session.timeout.ms", Int "9000", Any, ReadOnly, "How long the controller waits for the heartbeat of a broker.";
    "controlled.shutdown.enable", Boolean "true", Any, ReadOnly, "Whether a broker hands over its partitions before it stops.";
    "controller.performance.always.log.threshold.ms", Long "2000", AtLeast(0), ReadOnly hidden,
        "Events of the controller that take longer are logged.";
    "controller.performance.sample.period.ms", Long "60000", AtLeast(100), ReadOnly hidden,
        "How often the controller logs how long its events take.";
    "controller.quorum.append.linger.ms", Int "25", AtLeast(0), ReadOnly,
        "How long the leader of the metadata gathers writes before it flushes them.";
    "controller.quorum.auto.join.enable", Boolean "false", Any, ReadOnly,
        "Whether a controller joins the voters of the metadata by itself.";
    "controller.quorum.election.backoff.max.ms", Int "1000", AtLeast(0), ReadOnly,
        "The longest wait between two elections of the metadata's leader.";
    "controller.quorum.election.timeout.ms", Int "1000", AtLeast(0), ReadOnly,
        "How long an election of the metadata's leader may take.";
    "controller.quorum.fetch.max.bytes", Int "1048576", AtLeast(1), ReadOnly, "The most metadata in one fetch.";
    "controller.quorum.fetch.snapshot.max.bytes", Int "1048576", AtLeast(1), ReadOnly,
        "The most of a metadata snapshot in one fetch.";
    "controller.quorum.fetch.timeout.ms", Int "2000", AtLeast(0), ReadOnly,
        "How long a voter waits for the metadata's leader before it stands for election.";
    "controller.quorum.request.timeout.ms", Int "2000", AtLeast(0), ReadOnly,
        "How long a request between voters of the metadata may take.";
    "controller.quorum.retry.backoff.ms", Int "20", AtLeast(0), ReadOnly,
        "The wait before a failed request between voters is sent again.";
    "controller.socket.timeout.ms", Int "30000", Any, ReadOnly, "How long a request to the controller may take.";
    "cordoned.log.dirs", List "", Any, PerBroker, "Directories that get no new partitions.";
    "delete.records.purgatory.purge.interval.requests", Int "1", Any, ReadOnly,
        "After how many requests those that were answered are taken out of the waiting DeleteRecords.";
    "fetch.purgatory.purge.interval.requests", Int "1000", Any, ReadOnly,
        "After how many requests those that were answered are taken out of the waiting fetches.";
    "follower.fetch.last.tiered.offset.enable", Boolean "false", Any, Cluster,
        "Whether a new follower begins after what remote storage has.";
    "initial.broker.registration.timeout.ms", Int "60000", Any, ReadOnly,
        "How long a starting broker may take to register with the controller.";
    "inter.broker.listener.name", String null, Any, ReadOnly, "The listener that other brokers connect to.";
    "internal.metadata.delete.delay.millis", Long "60000", Any, ReadOnly hidden, "How long deleted metadata files stay on disk.";
    "internal.metadata.log.segment.bytes", Int null, Any, ReadOnly hidden,
        "The size at which a segment of the metadata's log is rolled, in tests.";
    "internal.metadata.max.batch.size.in.bytes", Int "8388608", Any, ReadOnly hidden, "The largest batch of the metadata's log.";
    "kafka.metrics.polling.interval.secs", Int "10", AtLeast(1), ReadOnly, "How often reporters of the older metrics are called.";
    "kafka.metrics.reporters", List "", Any, ReadOnly, "Java classes that report the older metrics.";
    "leader.imbalance.check.interval.seconds", Long "300", AtLeast(1), ReadOnly,
        "How often leadership is compared with the preferred replicas.";
    "log.cleaner.io.buffer.load.factor", Double "0.9", Any, Cluster, "How full the table of keys may get during compaction.";
    "log.cleaner.io.buffer.size", Int "524288", AtLeast(0), Cluster, "Memory for reading and writing during compaction.";
    "log.cleaner.threads", Int "1", AtLeast(0), Cluster, "Threads for compaction.";
    "log.dir.failure.timeout.ms", Long "30000", AtLeast(1), ReadOnly,
        "How long a broker may fail to tell the controller of a failed directory before it stops.";
    "log.flush.offset.checkpoint.interval.ms", Int "60000", AtLeast(0), ReadOnly,
        "How often it is written down how far logs are flushed.";
    "log.flush.start.offset.checkpoint.interval.ms", Int "60000", AtLeast(0), ReadOnly,
        "How often it is written down where logs begin.";
    "log.initial.task.delay.ms", Long "30000", AtLeast(0), ReadOnly hidden,
        "The wait before background work on logs begins after a start.";
    "max.connection.creation.rate", Int "2147483647", AtLeast(0), Cluster, "The most new connections in a second.";
    "max.request.partition.size.limit", Int "2000", AtLeast(1), ReadOnly,
        "The most partitions in one answer to DescribeTopicPartitions.";
    "metadata.log.dir", String null, Any, ReadOnly,
        "Where the log of the metadata is, if not in the first directory of log.dirs.";
    "metadata.log.max.record.bytes.between.snapshots", Long "20971520", AtLeast(1), ReadOnly,
        "The size of new metadata after which a snapshot is made.";
    "metadata.log.max.snapshot.interval.ms", Long "3600000", AtLeast(0), ReadOnly,
        "The time after which a metadata snapshot is made.";
    "metadata.log.segment.bytes", Int "1073741824", AtLeast(8388608), ReadOnly,
        "The size at which a segment of the metadata's log is rolled.";
    "metadata.log.segment.ms", Long "604800000", Any, ReadOnly, "The age at which a segment of the metadata's log is rolled.";
    "metadata.max.idle.interval.ms", Int "500", AtLeast(0), ReadOnly,
        "How often the controller writes to the metadata's log when nothing changes.";
    "metadata.max.retention.bytes", Long "104857600", Any, ReadOnly, "The size at which old metadata is deleted.";
    "metadata.max.retention.ms", Long "604800000", Any, ReadOnly, "The age at which old metadata is deleted.";
    "metric.reporters", List "org.apache.kafka.common.metrics.JmxReporter", Any, Cluster, "Java classes that report metrics.";
    "metrics.num.samples", Int "2", AtLeast(1), ReadOnly, "Samples kept for each metric.";
    "metrics.recording.level", String "INFO", Any, ReadOnly, "Which metrics are recorded.";
    "metrics.sample.window.ms", Long "30000", AtLeast(1), ReadOnly, "Length of a sample of a metric.";
    "num.io.threads", Int "8", AtLeast(1), Cluster, "Threads that serve requests.";
    "num.network.threads", Int "3", AtLeast(1), Cluster, "Threads that read requests and send answers.";
    "num.recovery.threads.per.data.dir", Int "2", AtLeast(1), Cluster, "Threads for each directory that recover logs at a start.";
    "num.replica.alter.log.dirs.threads", Int null, Any, ReadOnly, "Threads that move replicas between directories.";
    "num.replica.fetchers", Int "1", AtLeast(1), Cluster, "Threads that copy records from each other broker.";
    "process.roles", List null, SubsetOf(&["broker", "controller"]), ReadOnly,
        "Whether this process is a broker, a controller or both.";
    "producer.purgatory.purge.interval.requests", Int "1000", Any, ReadOnly,
        "After how many requests those that were answered are taken out of the waiting produces.";
    "queued.max.request.bytes", Long "-1", Any, ReadOnly, "The most bytes of requests that may wait; -1 for no limit.";
    "queued.max.requests", Int "500", AtLeast(1), ReadOnly, "The most requests that may wait before reading stops.";
    "remote.fetch.max.wait.ms", Int "500", AtLeast(1), Cluster, "How long a fetch waits for remote storage.";
    "remote.list.offsets.request.timeout.ms", Long "30000", AtLeast(1), Cluster,
        "How long a look-up of offsets waits for remote storage.";
    "remote.log.index.file.cache.total.size.bytes", Long "1073741824", AtLeast(1), Cluster,
        "Disk space for indexes that were fetched from remote storage.";
    "remote.log.index.file.cache.ttl.ms", Long "900000", AtLeast(-1), ReadOnly hidden,
        "How long unused indexes that were fetched from remote storage are kept.";
    "remote.log.manager.copier.thread.pool.size", Int "10", AtLeast(1), Cluster, "Threads that copy segments to remote storage.";
    "remote.log.manager.copy.max.bytes.per.second", Long "9223372036854775807", AtLeast(1), Cluster,
        "The most that is copied to remote storage in a second.";
    "remote.log.manager.copy.quota.window.num", Int "11", AtLeast(1), ReadOnly,
        "Samples kept for the quota of copies to remote storage.";
    "remote.log.manager.copy.quota.window.size.seconds", Int "1", AtLeast(1), ReadOnly,
        "Length of a sample for the quota of copies to remote storage.";
    "remote.log.manager.expiration.thread.pool.size", Int "10", AtLeast(1), Cluster,
        "Threads that delete old segments of remote storage.";
    "remote.log.manager.fetch.max.bytes.per.second", Long "9223372036854775807", AtLeast(1), Cluster,
        "The most that is read from remote storage in a second.";
    "remote.log.manager.fetch.quota.window.num", Int "11", AtLeast(1), ReadOnly,
        "Samples kept for the quota of reads from remote storage.";
    "remote.log.manager.fetch.quota.window.size.seconds", Int "1", AtLeast(1), ReadOnly,
        "Length of a sample for the quota of reads from remote storage.";
    "remote.log.manager.follower.thread.pool.size", Int "2", AtLeast(1), Cluster,
        "Threads of followers that look after remote storage.";
    "remote.log.manager.task.interval.ms", Long "30000", AtLeast(1), ReadOnly, "How often work for remote storage is looked for.";
    "remote.log.manager.task.retry.backoff.max.ms", Long "30000", AtLeast(1), ReadOnly hidden,
        "The longest wait before failed work for remote storage is tried again.";
    "remote.log.manager.task.retry.backoff.ms", Long "500", AtLeast(1), ReadOnly hidden,
        "The wait before failed work for remote storage is tried again.";
    "remote.log.manager.task.retry.jitter", Double "0.2", Ratio, ReadOnly hidden,
        "The random part of the wait before work for remote storage is tried again.";
    "remote.log.manager.thread.pool.size", Int "2", AtLeast(1), ReadOnly, "Threads that schedule work for remote storage.";
    "remote.log.metadata.custom.metadata.max.bytes", Int "128", AtLeast(0), ReadOnly,
        "The most that a plugin for remote storage may note about a segment.";
    "remote.log.metadata.manager.class.name", String "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager", NotEmpty, ReadOnly,
        "The Java class that keeps the metadata of remote storage.";
    "remote.log.metadata.manager.class.path", String null, Any, ReadOnly,
        "Where the class that keeps the metadata of remote storage is found.";
    "remote.log.metadata.manager.impl.prefix", String "rlmm.config.", NotEmpty, ReadOnly,
        "What the settings of the class that keeps the metadata of remote storage begin with.";
    "remote.log.metadata.manager.listener.name", String null, NotEmpty, ReadOnly,
        "The listener that the class that keeps the metadata of remote storage connects to.";
    "remote.log.reader.max.pending.tasks", Int "100", AtLeast(1), ReadOnly, "Reads of remote storage that may wait.";
    "remote.log.reader.threads", Int "10", AtLeast(1), Cluster, "Threads that read remote storage.";
    "remote.log.storage.manager.class.name", String null, NotEmpty, ReadOnly,
        "The Java class that copies segments to remote storage and reads them there.";
    "remote.log.storage.manager.class.path", String null, Any, ReadOnly,
        "Where the class that copies segments to remote storage is found.";
    "remote.log.storage.manager.impl.prefix", String "rsm.config.", NotEmpty, ReadOnly,
        "What the settings of the class that copies segments to remote storage begin with.";
    "remote.log.storage.system.enable", Boolean "false", Any, ReadOnly, "Whether topics may keep old segments in remote storage.";
    "replica.fetch.backoff.ms", Int "1000", AtLeast(0), ReadOnly, "The wait of a follower after a failed fetch.";
    "replica.fetch.max.bytes", Int "1048576", AtLeast(0), ReadOnly, "The most that a follower fetches of one partition at once.";
    "replica.fetch.min.bytes", Int "1", Any, ReadOnly, "The least that a fetch of a follower waits for.";
    "replica.fetch.response.max.bytes", Int "10485760", AtLeast(0), ReadOnly, "The most that a follower fetches at once.";
    "replica.fetch.wait.max.ms", Int "500", Any, ReadOnly, "The longest that a fetch of a follower waits.";
    "replica.high.watermark.checkpoint.interval.ms", Long "5000", Any, ReadOnly, "How often high watermarks are written down.";
    "replica.lag.time.max.ms", Long "30000", Any, ReadOnly, "How long a follower may lag before it is out of sync.";
    "replica.selector.class", String null, Any, ReadOnly, "The Java class that chooses the replica a consumer reads from.";
    "replica.socket.receive.buffer.bytes", Int "65536", Any, ReadOnly, "The receive buffer of a follower's socket.";
    "replica.socket.timeout.ms", Int "30000", Any, ReadOnly, "How long a request of a follower may take.";
    "replication.quota.window.num", Int "11", AtLeast(1), ReadOnly, "Samples kept for quotas of replication.";
    "replication.quota.window.size.seconds", Int "1", AtLeast(1), ReadOnly, "Length of a sample for quotas of replication.";
    "request.timeout.ms", Int "30000", Any, ReadOnly, "How long a request of this broker to another node may take.";
    "server.max.startup.time.ms", Long "9223372036854775807", AtLeast(0), ReadOnly hidden, "How long a start may take.";
    "socket.connection.setup.timeout.max.ms", Long "30000", Any, ReadOnly,
        "The longest that connecting to another node may take.";
    "socket.connection.setup.timeout.ms", Long "10000", Any, ReadOnly, "How long connecting to another node may take at first.";
    "socket.listen.backlog.size", Int "50", AtLeast(1), ReadOnly, "Connections that may wait to be accepted.";
    "socket.receive.buffer.bytes", Int "102400", Any, ReadOnly, "The receive buffer of a client's socket.";
    "socket.send.buffer.bytes", Int "102400", Any, ReadOnly, "The send buffer of a client's socket.";
    "telemetry.max.bytes", Int "1048576", AtLeast(1), ReadOnly, "The most metrics that a client may send at once.";
    "unclean.leader.election.interval.ms", Long "300000", AtLeast(1), ReadOnly hidden,
        "How often partitions without a leader are looked for, where any replica may lead.";
    "unstable.api.versions.enable", Boolean "false", Any, ReadOnly hidden,
        "Whether versions of requests that are not final are served.";
    "unstable.feature.versions.enable", Boolean "false", Any, ReadOnly hidden,
        "Whether levels of features that are not final are allowed.";
};
