//! Limits that more than one module depends on. The compile-time assertions at the end check the relations between them.

/// The data directories of one node.
pub const DATA_DIRS_MAX: usize = 64;

/// Alignment and unit of direct I/O, and the unit that a block checksum covers.
pub const BLOCK_BYTES: usize = 4096;

/// Fixed part of a record batch (Kafka's format 2) before its records.
pub const BATCH_HEADER_BYTES: usize = 61;

/// Largest batch that is stored, whatever `max.message.bytes` allows: it must fit in one journal commit.
pub const BATCH_BYTES_MAX: usize = 48 << 20;

/// Rejected records of one batch that an error lists individually.
pub const REJECTED_RECORDS_LISTED_MAX: usize = 1_000;

/// Size of a regular journal file.
pub const JOURNAL_FILE_BYTES: u64 = 64 << 20;

/// Size of the first journal file: small, so that the first startup is quick.
pub const JOURNAL_FIRST_FILE_BYTES: u64 = 4 << 20;

/// A commit is sealed at this size; only a single larger entry may exceed it.
pub const COMMIT_BYTES: usize = 1 << 20;

/// Commit buffers are at least this large, and multiples of this size.
pub const COMMIT_BYTES_MIN: usize = 64 << 10;

/// Commits up to this size that leave much of their buffer unused are copied to an exact size when sealed, so that a
/// stream of small commits does not pin large buffers. A copy of this size took 35 us.
pub const COMMIT_COPY_BYTES_MAX: usize = 256 << 10;

/// Bytes of commits that are written concurrently and covered by one flush.
pub const COMMIT_GROUP_BYTES_MAX: usize = 8 << 20;

/// Groups of commits in flight at once. With only one, the core idles during the flush while all clients wait for it.
pub const COMMIT_GROUPS_MAX: usize = 4;

/// Another group starts while others are in flight once `1 / COMMIT_PIPELINE_DIVISOR` of a full commit is queued. With a sixteenth, commits
/// are smaller and more frequent: a thousand partitions lost 12 % of their throughput, and latency at half load rose by 16 %.
pub const COMMIT_PIPELINE_DIVISOR: usize = 4;

/// A group of one commit up to this size is written and flushed in one step: with `O_DSYNC`, or on one pool thread. That covers the 80 KiB
/// in flight of a default producer. Limits of 256 KiB and 2 MiB cost 8 and 16 % of the maximum throughput.
pub const COMMIT_SYNCED_BYTES_MAX: usize = 128 << 10;

/// Largest single read or write of a segment: old kernels hang above `max_sectors_kb`.
pub const IO_BYTES_MAX: usize = 1 << 20;

/// Bytes of segment writes in flight per shard while the journal is busy; more would slow down its flushes.
pub const SEGMENT_WRITE_BYTES_IN_FLIGHT_MAX: usize = 4 << 20;

/// Partitions that are written back together and share one wait for their flushes.
pub const WRITEBACK_PARTITIONS_AT_ONCE: usize = 256;

/// Files that are synced individually. For more, one sync of the file system is cheaper.
pub const FILE_SYNCS_MAX: usize = 32;

/// Batches remembered per idempotent producer (Kafka's number).
pub const PRODUCER_BATCHES: usize = 5;

/// Batches remembered per producer including uncommitted ones, since a truncation may leave only the earlier batches. Idempotent producers
/// have at most five in flight.
pub const PRODUCER_BATCHES_MAX: usize = 1_000;

/// The idempotent producers of a partition at which idle ones are evicted. Also its limit of open transactions.
pub const PRODUCERS_PER_PARTITION_MAX: usize = 20_000;

/// The producers at which a partition's leader delays new ones. A restart makes all remembered producers count as active, and the margin
/// above [`PRODUCERS_PER_PARTITION_MAX`] admits new ones meanwhile.
pub const ACTIVE_PRODUCERS_PER_PARTITION_MAX: usize = 2 * PRODUCERS_PER_PARTITION_MAX;

/// The unexpired idempotency keys at which a partition's leader rejects new ones.
pub const IDEMPOTENCY_KEYS_PER_PARTITION_MAX: usize = 100_000;

/// Open segment descriptors cached per shard.
pub const OPEN_SEGMENTS_PER_SHARD_MAX: usize = 1_024;

/// Bytes the scrubber reads at a time: small enough to interleave with the reads of clients.
pub const SCRUB_READ_BYTES: usize = 256 << 10;

/// Corrupt blocks that a shard's scrubber reports individually, each once per startup.
pub const SCRUB_CORRUPT_BLOCKS_MAX: usize = 10_000;

/// Disk space to leave free for other programs beyond what the broker needs, unless the operator sets it.
pub const DISK_RESERVE_BYTES_DEFAULT: u64 = 256 << 20;

/// Smallest and largest number of bytes that a shard may append between two checks of the free space. A check occupies
/// a thread for some 30 us.
pub const DISK_CHECK_BYTES_MIN: u64 = 4 << 20;
pub const DISK_CHECK_BYTES_MAX: u64 = 64 << 20;
/// Deleted segment files that a shard keeps for reuse, and the smallest file that is worth keeping.
pub const POOLED_FILES_MAX: usize = 4096;
pub const POOLED_FILE_BYTES_MIN: u64 = 16 * BLOCK_BYTES as u64;

/// Concurrent timestamp lookups per shard; others wait in order. Each holds a batch and a decoder in memory.
pub const SEARCHES_PER_SHARD_MAX: u64 = 4;

/// Bytes of a batch that are decompressed before yielding: some tens of microseconds.
pub const INFLATE_STEP_BYTES: usize = 64 << 10;

/// Bytes of a batch that are compressed before yielding: up to 200 us with the usual levels of gzip and zstd.
pub const RECOMPRESS_STEP_BYTES: usize = 8 << 10;

/// Decompression window: the size that the zstd format recommends every decoder to support.
pub const INFLATE_WINDOW_BYTES_MAX: usize = 8 << 20;

/// Decompressed size that every shard accepts for a batch with a larger window, as zstd uses from level 20 on. All of it is held in memory,
/// up to the size of the window. Shards with more memory accept more.
pub const WIDE_WINDOW_INFLATED_BYTES_MAX: usize = 32 << 20;

/// Decompressed size of other batches. They are decompressed in steps and not kept, so this bounds CPU time.
pub const BATCH_INFLATED_BYTES_MAX: u64 = 1 << 30;

/// Largest record of a compressed batch in a compacted topic: compaction holds one record in memory.
pub const COMPACTED_RECORD_BYTES_MAX: u64 = BATCH_BYTES_MAX as u64;

/// Concurrent calls from one shard to another.
pub const CROSS_SHARD_CALLS_MAX: u64 = 1_024;

/// Partitions one node may hold.
pub const PARTITIONS_MAX: usize = 200_000;

/// Largest inter-node frame: one batch of the maximum size, and its metadata.
pub const PEER_FRAME_BYTES_MAX: usize = 64 << 20;

/// Largest handshake message of a node.
pub const HELLO_BYTES_MAX: usize = 64 << 10;

/// Inbound inter-node connections that have not completed the handshake.
pub const PENDING_HANDSHAKES_MAX: usize = 256;

/// RPCs from one shard of another node that are handled concurrently.
pub const RPCS_IN_FLIGHT_MAX: u64 = 1_024;

/// Record bytes in flight to a follower in one stream; further records wait until the follower has flushed.
/// Windows of 0.5 to 32 MiB, and frames of 256 KiB, gave three nodes on one disk no more throughput.
pub const REPLICATION_WINDOW_BYTES: usize = 8 << 20;

/// Record bytes in one frame to a follower, unless a single batch is larger.
pub const REPLICATION_FRAME_BYTES: usize = 1 << 20;

/// This fraction of a shard's memory for requests is reserved for small ones.
pub const SMALL_REQUESTS_SHARE: u64 = 8;

/// Acknowledgements that wait for the high watermark of one partition, in some 4 MiB of memory. Further writes with
/// `acks=all` fail with a retriable error.
pub const PENDING_ACKS_PER_PARTITION_MAX: usize = 32_768;

/// Leader epochs remembered per partition; older ones are only in the batches.
pub const LEADER_EPOCHS_MAX: usize = 1_024;

/// Members of one group, including pending members that have an ID but have not joined yet.
pub const GROUP_MEMBERS_MAX: usize = 10_000;

/// Regular expressions that the members of one group subscribe to.
pub const GROUP_REGEXES_MAX: usize = 100;
/// Length of a client's regular expression, and the memory limit for the compiled program and again for its matching.
pub const REGEX_BYTES_MAX: usize = 4_096;
pub const REGEX_PROGRAM_BYTES_MAX: usize = 1 << 20;

/// Tasks of a streams group. One member may have them all, and its assignment is stored in one record.
pub const STREAMS_TASKS_MAX: usize = 50_000;

/// Subtopologies in the topology of a streams group.
pub const STREAMS_SUBTOPOLOGIES_MAX: usize = 1_000;

/// Size of the topology of a streams group, which is stored in one record.
pub const STREAMS_TOPOLOGY_BYTES_MAX: usize = 512 << 10;

/// Length of group, instance and client IDs. A record stores lengths in 15 bits, and a member ID is such an ID plus a suffix.
pub const GROUP_TEXT_BYTES_MAX: usize = 30_000;

/// Partitions of one transaction, and the bytes of their names and numbers. All of them are in one record, which fits
/// the smallest useful `max.message.bytes`.
pub const TXN_PARTITIONS_MAX: usize = 20_000;
pub const TXN_PARTITIONS_BYTES_MAX: usize = 512 << 10;

/// Aborted transactions that a partition has in memory, in some 4 MiB. At the limit no transaction can start there. From feature
/// level 6 on, older ones are spilled to files long before.
pub const TXN_ABORTED_PER_PARTITION_MAX: usize = 100_000;

/// Concurrent marker writes of one transaction.
pub const TXN_MARKERS_IN_FLIGHT_MAX: usize = 32;

/// Share-partitions loaded at once per shard.
pub const SHARE_PARTITIONS_LOADED_MAX: usize = 20_000;

/// Topics that a member of a share group subscribes to. All their names are stored in one record.
pub const SHARE_TOPICS_MAX: usize = 1_000;

/// Segments that compaction merges into one; all of them are open meanwhile.
pub const COMPACTED_SEGMENTS_MAX: usize = 128;

/// Read size for loading a coordinator's log.
pub const COORDINATOR_READ_BYTES: usize = 1 << 20;

const _: () = {
    assert!(BLOCK_BYTES.is_power_of_two());
    assert!(COMMIT_BYTES.is_multiple_of(BLOCK_BYTES));
    assert!(IO_BYTES_MAX.is_multiple_of(BLOCK_BYTES));
    assert!(COMMIT_COPY_BYTES_MAX < COMMIT_BYTES && COMMIT_BYTES_MIN < COMMIT_BYTES);
    assert!(SCRUB_READ_BYTES.is_multiple_of(BLOCK_BYTES) && SCRUB_READ_BYTES <= IO_BYTES_MAX);
    assert!((BATCH_BYTES_MAX + COMMIT_BYTES) as u64 <= JOURNAL_FILE_BYTES);
    assert!(COMMIT_BYTES as u64 <= JOURNAL_FIRST_FILE_BYTES);
    assert!(BATCH_BYTES_MAX + REPLICATION_FRAME_BYTES < PEER_FRAME_BYTES_MAX);
    assert!(INFLATE_WINDOW_BYTES_MAX.is_power_of_two());
    assert!(INFLATE_STEP_BYTES < INFLATE_WINDOW_BYTES_MAX);
    assert!(
        COMMIT_BYTES as u64 <= DISK_CHECK_BYTES_MIN && DISK_CHECK_BYTES_MIN < DISK_CHECK_BYTES_MAX
    );
};
