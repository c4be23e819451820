//! The table of the broker's limits. Their warnings, metrics and entries in `/health` derive from it, and a test compares the manual with it.

/// What a limit applies to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LimitScope {
    Request,
    Partition,
    Shard,
    Node,
    Cluster,
    Group,
    Transaction,
}

/// A row of the table. The texts are sentences without their final period.
#[derive(Debug)]
pub struct LimitInfo {
    /// The name in metrics and in `/health`.
    pub name: &'static str,
    pub scope: LimitScope,
    /// The default, with 1 GiB per shard.
    pub size: &'static str,
    /// What happens at the limit.
    pub effect: &'static str,
    pub advice: &'static str,
}

macro_rules! limits {
    ($($(#[$doc:meta])* $limit:ident { $($field:ident: $value:expr,)* })*) => {
        /// A limit of the broker, as opposed to one that a topic or a quota sets.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Limit {
            $($(#[$doc])* $limit,)*
        }

        impl Limit {
            /// In the order of their discriminants.
            pub const ALL: &'static [Limit] = &[$(Limit::$limit,)*];

            pub fn info(self) -> &'static LimitInfo {
                match self {
                    $(Limit::$limit => &LimitInfo { $($field: $value,)* },)*
                }
            }
        }
    };
}

impl Limit {
    /// The name in metrics and in `/health`.
    pub fn name(self) -> &'static str {
        self.info().name
    }
}

limits! {
    /// The state of groups and transactions.
    CoordinatorMemory {
        name: "coordinator_memory",
        scope: LimitScope::Shard,
        size: "64 MiB: some 650,000 committed offsets, or 250,000 transactional IDs",
        effect: "New groups and transactional IDs get COORDINATOR_NOT_AVAILABLE, so a new consumer seems to hang",
        advice: "Delete unused groups with `millrace group delete`, lower `offsets.retention.minutes` or \
            `transactional.id.expiration.ms`, or raise `--memory`",
    }
    /// The sequence numbers of idempotent producers.
    ProducerState {
        name: "producer_state",
        scope: LimitScope::Shard,
        size: "54 MiB: some 6 million pairs of a one-batch producer and a partition, within five minutes",
        effect: "New idempotent producers get COORDINATOR_LOAD_IN_PROGRESS until others have been idle for five minutes",
        advice: "Reuse producers instead of creating one per job, or raise `--memory`",
    }
    /// The size of one request.
    RequestSize {
        name: "request_size",
        scope: LimitScope::Request,
        size: "112 MiB",
        effect: "A produce request gets MESSAGE_TOO_LARGE, and any other request closes its connection",
        advice: "Lower the client's `max.request.size`, or for batches of up to 48 MiB raise `--memory` or use fewer \
            `--shards`",
    }
    /// The size of a batch that every replica can store.
    ReplicaBatchSize {
        name: "replica_batch_size",
        scope: LimitScope::Request,
        size: "an eighth of the smallest shard among the replicas",
        effect: "The leader rejects a batch that a replica with less memory could not store, with MESSAGE_TOO_LARGE",
        advice: "Give all nodes the same `--memory` per shard",
    }
    /// The memory of connections and partitions.
    Overhead {
        name: "overhead",
        scope: LimitScope::Shard,
        size: "320 MiB for connections and partitions; about 3/16 of a shard of up to 512 MiB",
        effect: "Nothing is rejected, so connections and partitions can make the broker exceed `--memory`",
        advice: "See `millrace_overhead_memory_bytes`. Raise `--memory`, lower `max.connections`, or use fewer partitions \
            or segments",
    }
    /// The window of a zstd batch.
    ZstdWindow {
        name: "zstd_window",
        scope: LimitScope::Request,
        size: "none from 293 MiB per shard on; below that 7/16 of the shard, and at least 32 MiB",
        effect: "A zstd batch with a window above 8 MiB (levels 20 to 22) that decompresses to more than the limit gets \
            INVALID_RECORD",
        advice: "Use a compression level of 19 or less or smaller batches, raise `--memory`, or use fewer `--shards`",
    }
    /// The size of a batch that fits one commit of the journal.
    BatchSize {
        name: "batch_size",
        scope: LimitScope::Request,
        size: "48 MiB, and at most an eighth of a shard's memory",
        effect: "The batch gets MESSAGE_TOO_LARGE",
        advice: "No setting raises the 48 MiB: send smaller batches, or compress them. With `--dev`, the limit is 2 MiB \
            unless `--memory` or `message.max.bytes` is set",
    }
    /// The memory in which idle transactional IDs stay until they expire.
    TransactionalIds {
        name: "transactional_ids",
        scope: LimitScope::Shard,
        size: "15/16 of `coordinator_memory`",
        effect: "The longest idle transactional IDs are evicted before they expire. \
            The next transaction of such an ID gets INVALID_PRODUCER_ID_MAPPING",
        advice: "Lower `transactional.id.expiration.ms`, or raise `--memory`",
    }
    /// The share-partitions that are loaded.
    SharePartitions {
        name: "share_partitions",
        scope: LimitScope::Shard,
        size: "20,000",
        effect: "Share groups cannot fetch from further partitions",
        advice: "Delete unused share groups, or add shards or nodes",
    }
    /// The aborted transactions that a partition retains.
    AbortedTransactions {
        name: "aborted_transactions",
        scope: LimitScope::Partition,
        size: "268 million; 100,000 during an upgrade, and while their files cannot be written",
        effect: "New transactions get POLICY_VIOLATION from the partition until retention or compaction removes aborted \
            ones",
        advice: "Finalize the upgrade, lower the topic's retention, add partitions, or find the application that aborts",
    }
    /// The open transactions of a partition.
    OpenTransactions {
        name: "open_transactions",
        scope: LimitScope::Partition,
        size: "20,000",
        effect: "New transactions get POLICY_VIOLATION from the partition",
        advice: "Add partitions, or lower the producers' `transaction.timeout.ms`",
    }
    /// The idempotent producers that have recently written to a partition.
    Producers {
        name: "producers",
        scope: LimitScope::Partition,
        size: "40,000 within five minutes; at least 20,000 in the five minutes after a restart",
        effect: "New idempotent producers get REQUEST_TIMED_OUT from the partition, and retry until others have been idle for five minutes",
        advice: "Reuse producers instead of creating one per job, or add partitions",
    }
    /// The idempotency keys that a partition remembers.
    IdempotencyKeys {
        name: "idempotency_keys",
        scope: LimitScope::Partition,
        size: "100,000 within ten minutes",
        effect: "HTTP requests with a new idempotency key get 429",
        advice: "Batch records, or add partitions",
    }
    /// The client connections of a node.
    Connections {
        name: "connections",
        scope: LimitScope::Node,
        size: "`max.connections`, or fewer if the file descriptors run out first",
        effect: "New connections are closed, or wait for a file descriptor",
        advice: "Look for clients that leak connections, or raise `max.connections`, `--memory` and the open file limit",
    }
    /// The connections from one client address.
    ConnectionsPerAddress {
        name: "connections_per_address",
        scope: LimitScope::Node,
        size: "`max.connections.per.ip`",
        effect: "New connections from that address are closed",
        advice: "Look for a client that leaks connections, or raise `max.connections.per.ip` or \
            `max.connections.per.ip.overrides`",
    }
    /// The topics of a cluster.
    Topics {
        name: "topics",
        scope: LimitScope::Cluster,
        size: "100,000",
        effect: "New topics are rejected",
        advice: "Delete unused topics",
    }
    /// The partitions of a cluster.
    Partitions {
        name: "partitions",
        scope: LimitScope::Cluster,
        size: "200,000",
        effect: "New topics and partitions are rejected",
        advice: "Delete unused topics",
    }
    /// The tiered topics, and the deleted ones that await their purge.
    TieredTopics {
        name: "tiered_topics",
        scope: LimitScope::Cluster,
        size: "10,000, including deleted ones that await their purge",
        effect: "Tiering cannot be enabled for further topics",
        advice: "Delete unused tiered topics, and wait for their purge",
    }
    /// The ACLs of a cluster.
    Acls {
        name: "acls",
        scope: LimitScope::Cluster,
        size: "250,000, or fewer if their texts average over 65 bytes, but at least 20,000; 20,000 during an upgrade",
        effect: "New ACLs are rejected",
        advice: "Use prefixed ACLs, delete unused ones, or finalize the upgrade",
    }
    /// The SCRAM users of a cluster.
    Users {
        name: "users",
        scope: LimitScope::Cluster,
        size: "20,000",
        effect: "New users are rejected",
        advice: "Delete unused users, or authenticate with OAuth or certificates",
    }
    /// The users, client IDs and addresses that have quotas.
    QuotaEntities {
        name: "quota_entities",
        scope: LimitScope::Cluster,
        size: "20,000",
        effect: "Quotas for further users, client IDs and addresses are rejected",
        advice: "Use default quotas, or delete unused ones",
    }
    /// The nodes of a cluster.
    Nodes {
        name: "nodes",
        scope: LimitScope::Cluster,
        size: "1,024",
        effect: "New nodes cannot join",
        advice: "Remove the nodes that are no longer in use",
    }
    /// The size of all dynamic settings.
    Settings {
        name: "settings",
        scope: LimitScope::Cluster,
        size: "64 MiB for the settings of all topics, groups and nodes",
        effect: "Further settings are rejected",
        advice: "Replace the settings of single topics with cluster-wide defaults",
    }
    /// The members of a group.
    GroupMembers {
        name: "group_members",
        scope: LimitScope::Group,
        size: "10,000, or less with `group.max.size`, `group.consumer.max.size` or `group.streams.max.size`; \
            `group.share.max.size` (200) for a share group",
        effect: "New members get GROUP_MAX_SIZE_REACHED",
        advice: "Look for an application that leaks consumers, raise the setting, or split the group",
    }
    /// The sessions of share consumers.
    ShareSessions {
        name: "share_sessions",
        scope: LimitScope::Node,
        size: "`group.share.max.share.sessions` (2,000)",
        effect: "Further share consumers get SHARE_SESSION_LIMIT_REACHED, and receive no records from the node",
        advice: "Raise `group.share.max.share.sessions`, or look for an application that leaks consumers",
    }
    /// The partitions that one transaction writes to.
    TransactionPartitions {
        name: "transaction_partitions",
        scope: LimitScope::Transaction,
        size: "20,000, in at most 512 KiB of names and numbers",
        effect: "The transaction cannot write to further partitions",
        advice: "Commit more often, or divide the partitions among several producers",
    }
    /// The fetch sessions in use, and their partitions.
    FetchSessions {
        name: "fetch_sessions",
        scope: LimitScope::Shard,
        size: "`max.incremental.fetch.session.cache.slots` (1,000), with some 300,000 partitions",
        effect: "New consumers are served without a session, so each of their fetches lists all partitions",
        advice: "Raise `max.incremental.fetch.session.cache.slots` or `--memory`",
    }
    /// The connections that have not completed their TLS handshake and SASL exchange.
    Authentications {
        name: "authentications",
        scope: LimitScope::Shard,
        size: "1,024 connections that have yet to authenticate; fewer if the node would then have over half of its connection \
            limits",
        effect: "Such connections are closed if they are silent for a second",
        advice: "Look for clients or probes that connect without authenticating, or raise `max.connections` and \
            `max.connections.per.ip`",
    }
    /// The clients whose usage of a quota is measured separately.
    QuotaMeters {
        name: "quota_meters",
        scope: LimitScope::Node,
        size: "100,000 users, client IDs and addresses with a quota in use",
        effect: "Further clients share one quota",
        advice: "Give the instances of an application the same `client.id`, or set quotas for users",
    }
    /// The journal files that a shard keeps while a disk stalls.
    RetainedJournalFiles {
        name: "retained_journal_files",
        scope: LimitScope::Shard,
        size: "128, while another disk that the shard depends on hangs",
        effect: "All partitions of the shard reject records until that disk responds",
        advice: "Check the disks and `dmesg`, or stop the node",
    }
    /// The memory of the schema registry.
    Schemas {
        name: "schemas",
        scope: LimitScope::Node,
        size: "a sixteenth of `--memory`, at least 16 MiB",
        effect: "New schemas and registry settings are rejected",
        advice: "Delete subjects permanently, or raise `--memory`",
    }
    /// The versions of a subject, including deleted ones.
    SchemaVersions {
        name: "schema_versions",
        scope: LimitScope::Node,
        size: "10,000 for each subject",
        effect: "New versions of the subject are rejected",
        advice: "Delete old versions permanently",
    }
    /// The series of topics and groups in a scrape.
    MetricSeries {
        name: "metric_series",
        scope: LimitScope::Node,
        size: "about 35,000 of topics and as many of groups for each GiB of `--memory`, up to 8 GiB",
        effect: "A scrape omits further series, first those of the groups that have been idle longest",
        advice: "Delete unused groups, or turn a label off with `--metrics-labels`",
    }
    /// The failed records of a share-partition whose dead letters cannot be written.
    DeadLetters {
        name: "dead_letters",
        scope: LimitScope::Partition,
        size: "ten seconds in which a share group's dead letters cannot be written",
        effect: "The writes are retried, and the group gets at most `share.partition.max.record.locks` further records",
        advice: "The log names the group and the cause. Create or repair the dead letter topic, or remove it from the group's settings",
    }
    /// The topology of a streams group.
    StreamsTopology {
        name: "streams_topology",
        scope: LimitScope::Request,
        size: "1,000 subtopologies, 512 KiB and 50,000 tasks",
        effect: "The members of the streams group get STREAMS_INVALID_TOPOLOGY, and stop",
        advice: "Split the application, or use `group.protocol=classic`",
    }
}
