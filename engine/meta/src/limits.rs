//! Limits on the metadata: counts, lengths, sizes and timeouts.
//!
//! Compile-time assertions ensure that every valid image fits in the metadata file.

use std::time::Duration;

/// Bytes of the name of a group that has settings.
pub const GROUP_LEN_MAX: usize = 1_000;

/// Topics of a cluster, internal ones included.
pub const TOPICS_MAX: usize = 100_000;
/// Partitions of a cluster, over all topics.
pub const PARTITIONS_MAX: usize = 200_000;
/// Partitions of one topic.
pub const PARTITIONS_PER_TOPIC_MAX: usize = 100_000;
/// Replicas of one partition.
pub const REPLICAS_MAX: usize = 16;
/// Nodes of a cluster.
pub const BROKERS_MAX: usize = 1_024;
/// Removed nodes whose IDs are remembered.
pub const REMOVED_NODES_MAX: usize = 16_384;
/// Ports of a node's cores, over all of its listeners.
pub const CORE_PORTS_MAX: usize = 1_024;
/// Client listeners of a node.
pub const LISTENERS_MAX: usize = 16;
/// Characters of a topic's name, as in Kafka.
pub const TOPIC_NAME_LEN_MAX: usize = 249;
/// Bytes of a host name (RFC 1035).
pub const HOST_LEN_MAX: usize = 255;
/// Bytes of an inter-node address: host, colon and port.
pub const PEER_ADDRESS_LEN_MAX: usize = HOST_LEN_MAX + 6;
/// Bytes of a data directory's ID.
pub const DIRECTORY_LEN_MAX: usize = 64;
/// Bytes of a rack's name.
pub const RACK_LEN_MAX: usize = 255;
/// Bytes of the name of an unknown setting.
pub const CONFIG_NAME_LEN_MAX: usize = 256;
/// Unknown settings of one broker, or among the cluster-wide defaults. A snapshot restores them as a single edit with all known settings,
/// and an edit has a limit of its own.
pub const UNKNOWN_CONFIGS_MAX: usize = 128;
/// Bytes of one configuration value.
pub const CONFIG_VALUE_LEN_MAX: usize = 8 * 1024;
/// Settings in one edit of a configuration.
pub const CONFIG_EDIT_LEN_MAX: usize = 256;
/// Bytes of all configuration names and values stored in an image.
pub const CONFIG_BYTES_MAX: usize = 64 << 20;
/// Users of a cluster.
pub const USERS_MAX: usize = 20_000;
/// Bytes of a user's name.
pub const USER_NAME_LEN_MAX: usize = 255;
/// Bytes of a SCRAM salt or key.
pub const KEY_LEN_MAX: usize = 128;
/// ACLs of a cluster, whatever their size and the feature level.
pub const ACLS_MAX: usize = 20_000;
/// ACLs of a cluster from feature level 6 on, if they fit in [`ACL_BYTES_MAX`].
pub(crate) const SHORT_ACLS_MAX: usize = 250_000;
/// Leaves room for the topics in the catalog of tiered storage, which is one object.
pub(crate) const ACL_BYTES_MAX: usize = 48 << 20;
/// Bytes of an ACL's resource name, principal or host.
pub const ACL_TEXT_LEN_MAX: usize = 300;
/// Quota entities: users, client IDs, pairs of both, and IP addresses.
pub const QUOTA_ENTITIES_MAX: usize = 20_000;
/// Bytes of one name in a quota entity.
pub const QUOTA_NAME_LEN_MAX: usize = 300;
/// Deleted topics that the metadata remembers.
pub(super) const DELETED_TOPICS_MAX: usize = 1_000;
/// Tiered topics, and deleted ones that are not purged yet.
pub const TIERS_MAX: usize = 10_000;
/// Mirrors of a cluster.
pub const MIRRORS_MAX: usize = 16;
/// The promoted and deleted topics that a mirror remembers.
pub(crate) const RETIRED_TOPICS_MAX: usize = 1_000;
pub(crate) const MIRROR_NAME_LEN_MAX: usize = 64;
/// Bytes of a mirror's specification in JSON.
pub(crate) const MIRROR_SPEC_BYTES_MAX: usize = 24 << 10;
/// Producer IDs allocated by one command.
pub const PRODUCER_ID_BLOCK_MAX: u32 = 1_000_000;
/// Schema registry contexts whose highest ID is kept separately.
pub const SCHEMA_CONTEXTS_MAX: usize = 1_000;

/// Bytes of one encoded command.
pub const COMMAND_BYTES_MAX: usize = 24 << 20;
/// Bytes of commands that await their result. Further proposals wait for room.
pub const PROPOSALS_BYTES_MAX: usize = 32 << 20;
/// The minimum that a proposal counts against [`PROPOSALS_BYTES_MAX`], for its overhead.
pub const PROPOSAL_BYTES_MIN: usize = 256;
/// Bytes of commands in one write of the log.
pub const BATCH_BYTES_MAX: usize = 4 << 20;
/// Commands in one write of the log.
pub const BATCH_COMMANDS_MAX: usize = 4_096;
/// Body of one batch in the log file: a full batch, one more command of any size, and their framing.
pub const BATCH_BODY_BYTES_MAX: usize = 64 << 20;
/// Replace the log by a snapshot beyond this size, or beyond the size of the snapshot if that is larger, which keeps
/// the cost of snapshots proportional to what was logged. [`LOG_BYTES_MAX`] holds in any case.
pub const COMPACT_LOG_BYTES: u64 = 8 << 20;
/// Always replace the log by a snapshot beyond this size.
pub const LOG_BYTES_MAX: u64 = 128 << 20;
/// Body of a snapshot.
pub const SNAPSHOT_BYTES_MAX: usize = 792 << 20;
/// The whole metadata file.
pub const FILE_BYTES_MAX: u64 = 1 << 30;
/// Below this free disk space, new topics, partitions and producer IDs are rejected.
pub const DISK_RESERVE_BYTES: u64 = 32 << 20;
/// Below this free disk space, only leader and ISR changes and commands that can free space are accepted.
pub const DISK_FLOOR_BYTES: u64 = 8 << 20;
/// The idle time after which a sole member writes a commit marker, so that corruption of the last commands is not taken for a torn write.
pub const WITNESS_DELAY: Duration = Duration::from_millis(500);

/// The Raft tick interval. The election timeout is 10 to 19 ticks.
pub const TICK: Duration = Duration::from_millis(25);
/// How long a proposal waits for a quorum leader before it fails.
pub const LEADER_PATIENCE: Duration = Duration::from_secs(5);
/// How long a read waits for the leader's commit index before it is repeated.
pub const READ_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait for the membership change that admits a node before proposing it again.
pub const ADMISSION_PAUSE: Duration = Duration::from_millis(500);
/// Bytes of entries that are retained after a snapshot, for members that lag slightly.
pub const LOG_TAIL_BYTES: usize = 1 << 20;
/// Queued Raft messages and other events.
pub const MESSAGES_MAX: usize = 4_096;

/// Outstanding proposals fail once a resource shortage has blocked writes for this long. Also the retry interval from then on.
pub const SHORTAGE_PATIENCE: Duration = Duration::from_secs(1);
/// The initial backoff for such a write.
pub const SHORTAGE_RETRY_MIN: Duration = Duration::from_millis(10);

/// Upper bound of a partition in a snapshot: numbers of up to 11 characters for leader, epoch, replicas and ISR, and the positions
/// of the original replicas during a reassignment.
const PARTITION_SNAPSHOT_BYTES: usize = 80 + 2 * REPLICAS_MAX * 12 + REPLICAS_MAX * 3;
/// Upper bound of a partition's replica history.
const HISTORY_SNAPSHOT_BYTES: usize = 48 + REPLICAS_MAX * 30;
/// Upper bound of a topic without its partitions and settings.
const TOPIC_SNAPSHOT_BYTES: usize = 160 + TOPIC_NAME_LEN_MAX;
/// Upper bound of a topic's entry in a mirror, without its promotion epochs.
const MIRROR_TOPIC_SNAPSHOT_BYTES: usize = 224 + MIRROR_NAME_LEN_MAX;
/// Each node is stored both as a broker and as a quorum member.
const BROKER_SNAPSHOT_BYTES: usize = 1_024
    + 6 * (3 * PEER_ADDRESS_LEN_MAX + RACK_LEN_MAX + CORE_PORTS_MAX)
    + LISTENERS_MAX * LISTENER_SNAPSHOT_BYTES;
const LISTENER_SNAPSHOT_BYTES: usize = 32 + 6 * 2 * HOST_LEN_MAX;

/// Two hashes with three keys each.
const USER_SNAPSHOT_BYTES: usize = 256 + 6 * USER_NAME_LEN_MAX + 6 * 2 * KEY_LEN_MAX;
const ACL_SNAPSHOT_BYTES: usize = 256 + 6 * 3 * ACL_TEXT_LEN_MAX;
const QUOTA_SNAPSHOT_BYTES: usize = 256 + 5 * 32 + 6 * 2 * QUOTA_NAME_LEN_MAX;

const _: () = assert!(ACL_BYTES_MAX <= ACLS_MAX * ACL_SNAPSHOT_BYTES);
const _: () = assert!(PARTITIONS_PER_TOPIC_MAX <= PARTITIONS_MAX);
const _: () =
    assert!(PARTITIONS_PER_TOPIC_MAX * (2 + REPLICAS_MAX * 12) + (1 << 20) <= COMMAND_BYTES_MAX);
const _: () = assert!(COMMAND_BYTES_MAX <= PROPOSALS_BYTES_MAX);
const _: () =
    assert!(BATCH_BYTES_MAX + COMMAND_BYTES_MAX + BATCH_COMMANDS_MAX * 128 <= BATCH_BODY_BYTES_MAX);
const _: () = assert!(
    PARTITIONS_MAX * (PARTITION_SNAPSHOT_BYTES + HISTORY_SNAPSHOT_BYTES)
        + (TOPICS_MAX + DELETED_TOPICS_MAX) * TOPIC_SNAPSHOT_BYTES
        + BROKERS_MAX * BROKER_SNAPSHOT_BYTES
        + REMOVED_NODES_MAX * 12
        + TIERS_MAX * 160
        + PARTITIONS_MAX * 40
        + MIRRORS_MAX * (MIRROR_SPEC_BYTES_MAX + 128 + RETIRED_TOPICS_MAX * 67)
        + TOPICS_MAX * MIRROR_TOPIC_SNAPSHOT_BYTES
        + PARTITIONS_MAX * 11
        + SHORT_ACLS_MAX * 21
        + USERS_MAX * USER_SNAPSHOT_BYTES
        + ACLS_MAX * ACL_SNAPSHOT_BYTES
        + QUOTA_ENTITIES_MAX * QUOTA_SNAPSHOT_BYTES
        + (SCHEMA_CONTEXTS_MAX + 1) * (16 + 6 * CONFIG_NAME_LEN_MAX)
        + 3 * CONFIG_BYTES_MAX
        <= SNAPSHOT_BYTES_MAX
);
const _: () = assert!(
    SNAPSHOT_BYTES_MAX as u64 + LOG_BYTES_MAX + BATCH_BODY_BYTES_MAX as u64 + 3 * 4096
        <= FILE_BYTES_MAX
);
const _: () = assert!(COMPACT_LOG_BYTES < LOG_BYTES_MAX);
