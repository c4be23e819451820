//! Owns the bounds of the metadata: numbers of things, lengths of names and values, size of the file.
//! Does not know how the bounds are enforced.
//! Invariant: compile-time assertions relate them, so that no legal image can outgrow the file that stores it.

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
/// Listeners of a node for clients.
pub const LISTENERS_MAX: usize = 16;
/// Characters of a topic's name, as in Kafka.
pub const TOPIC_NAME_LEN_MAX: usize = 249;
/// Bytes of a host name (RFC 1035).
pub const HOST_LEN_MAX: usize = 255;
/// Bytes of the address for other nodes: a colon and a port follow the host.
pub const PEER_ADDRESS_LEN_MAX: usize = HOST_LEN_MAX + 6;
/// Bytes of the id of a data directory.
pub const DIRECTORY_LEN_MAX: usize = 64;
/// Bytes of a rack's name.
pub const RACK_LEN_MAX: usize = 255;
/// Bytes of the name of an unknown setting.
pub const CONFIG_NAME_LEN_MAX: usize = 256;
/// Unknown settings of one broker, or of all brokers together. A snapshot restores them as a single edit with all known
/// settings, and an edit has a limit of its own.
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
/// Bytes of a salt, or of a key for passwords.
pub const KEY_LEN_MAX: usize = 128;
/// Rules of who may do what.
pub const ACLS_MAX: usize = 20_000;
/// Bytes of a resource's name, a principal or a host in such a rule.
pub const ACL_TEXT_LEN_MAX: usize = 300;
/// Users, client ids, pairs of both and addresses that have quotas.
pub const QUOTA_ENTITIES_MAX: usize = 20_000;
/// Bytes of one name of such an entity.
pub const QUOTA_NAME_LEN_MAX: usize = 300;
/// Producer ids reserved by one command.
pub const PRODUCER_ID_BLOCK_MAX: u32 = 1_000_000;

/// Bytes of one encoded command.
pub const COMMAND_BYTES_MAX: usize = 24 << 20;
/// Bytes of commands that wait to be written to the log. Further proposals wait for room.
pub const PROPOSALS_BYTES_MAX: usize = 32 << 20;
/// The least that a proposal counts against [`PROPOSALS_BYTES_MAX`]: its bookkeeping.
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
pub const SNAPSHOT_BYTES_MAX: usize = 640 << 20;
/// The whole metadata file.
pub const FILE_BYTES_MAX: u64 = 1 << 30;
/// Refuse commands that make the metadata grow below this free disk space.
pub const DISK_RESERVE_BYTES: u64 = 32 << 20;
/// Refuse all commands but those that can free space below this free disk space.
pub const DISK_FLOOR_BYTES: u64 = 8 << 20;
/// Write down the commit index after this idle time, so that damage to the last commands can be told from a torn write.
pub const WITNESS_DELAY: Duration = Duration::from_millis(500);

/// The unit of time in which voters notice each other. An election takes 10 to 19 of them.
pub const TICK: Duration = Duration::from_millis(25);
/// Answer a proposal with an error when the group has had no leader for it for this long.
pub const LEADER_PATIENCE: Duration = Duration::from_secs(5);
/// How long a read waits for the leader's commit index before it is repeated.
pub const READ_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long the change of members that takes a node in may take before it is proposed again.
pub const ADMISSION_PAUSE: Duration = Duration::from_millis(500);
/// Bytes of entries that are kept after a snapshot, for members that are a little late.
pub const LOG_TAIL_BYTES: usize = 1 << 20;
/// Messages of other voters that wait to be handled.
pub const MESSAGES_MAX: usize = 4_096;

/// Refuse waiting commands once writes have failed for lack of a resource for this long. Later retries pause as long.
pub const SHORTAGE_PATIENCE: Duration = Duration::from_secs(1);
/// The first pause before such a write is retried.
pub const SHORTAGE_RETRY_MIN: Duration = Duration::from_millis(10);

/// Upper bound of a partition in a snapshot: numbers of up to 11 characters for leader, epoch, replicas and in-sync
/// replicas.
const PARTITION_SNAPSHOT_BYTES: usize = 64 + 2 * REPLICAS_MAX * 12;
/// Upper bound of a topic without its partitions and settings.
const TOPIC_SNAPSHOT_BYTES: usize = 160 + TOPIC_NAME_LEN_MAX;
/// A node is among the brokers and among the members.
const BROKER_SNAPSHOT_BYTES: usize =
    512 + 6 * (3 * PEER_ADDRESS_LEN_MAX + RACK_LEN_MAX) + LISTENERS_MAX * LISTENER_SNAPSHOT_BYTES;
const LISTENER_SNAPSHOT_BYTES: usize = 32 + 6 * 2 * HOST_LEN_MAX;

/// Two hashes with three keys each.
const USER_SNAPSHOT_BYTES: usize = 256 + 6 * USER_NAME_LEN_MAX + 6 * 2 * KEY_LEN_MAX;
const ACL_SNAPSHOT_BYTES: usize = 256 + 6 * 3 * ACL_TEXT_LEN_MAX;
const QUOTA_SNAPSHOT_BYTES: usize = 256 + 5 * 32 + 6 * 2 * QUOTA_NAME_LEN_MAX;

const _: () = assert!(PARTITIONS_PER_TOPIC_MAX <= PARTITIONS_MAX);
const _: () =
    assert!(PARTITIONS_PER_TOPIC_MAX * (2 + REPLICAS_MAX * 12) + (1 << 20) <= COMMAND_BYTES_MAX);
const _: () = assert!(COMMAND_BYTES_MAX <= PROPOSALS_BYTES_MAX);
const _: () =
    assert!(BATCH_BYTES_MAX + COMMAND_BYTES_MAX + BATCH_COMMANDS_MAX * 128 <= BATCH_BODY_BYTES_MAX);
const _: () = assert!(
    PARTITIONS_MAX * PARTITION_SNAPSHOT_BYTES
        + TOPICS_MAX * TOPIC_SNAPSHOT_BYTES
        + BROKERS_MAX * BROKER_SNAPSHOT_BYTES
        + USERS_MAX * USER_SNAPSHOT_BYTES
        + ACLS_MAX * ACL_SNAPSHOT_BYTES
        + QUOTA_ENTITIES_MAX * QUOTA_SNAPSHOT_BYTES
        + 3 * CONFIG_BYTES_MAX
        <= SNAPSHOT_BYTES_MAX
);
const _: () = assert!(
    SNAPSHOT_BYTES_MAX as u64 + LOG_BYTES_MAX + BATCH_BODY_BYTES_MAX as u64 + 3 * 4096
        <= FILE_BYTES_MAX
);
const _: () = assert!(COMPACT_LOG_BYTES < LOG_BYTES_MAX);
