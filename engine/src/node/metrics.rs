//! Collects a snapshot of one shard's metrics. It is plain data that may leave the shard's thread.

use crate::services::partitions::{DataDirStatus, DiskRoom};
use crate::services::replication::ReplicationHealth;
use crate::shard::Shard;
use crate::shard::limit_hits::LimitStatus;
use crate::shard::metrics::Counters;
use crate::shard::overhead::OverheadKind;
use millrace_rt::{FlushMethod, ResourceShortage};
use millrace_storage::journal::JournalStats;
use std::path::PathBuf;
use std::rc::Rc;

/// One shard's metrics. Sizes are in bytes and counts are since startup, unless a field says otherwise.
#[derive(Clone, Debug)]
pub struct ShardMetrics {
    pub shard: usize,
    /// Partitions currently in memory.
    pub partitions: usize,
    pub topics: usize,
    pub journal: JournalStats,
    /// Small journal commits that were flushed on their own, by method.
    pub small_commits: [(FlushMethod, u64); 2],
    /// Current size of the journal's files.
    pub journal_file_bytes: u64,
    /// Current size of the commit buffers in memory, and of the read cache.
    pub cache_bytes: usize,
    pub cache_bytes_max: u64,
    /// `cache_bytes_max` minus the overhead.
    pub cache_bytes_left: usize,
    pub overhead_bytes: Vec<(OverheadKind, usize)>,
    /// The limit for connections and partitions together.
    pub overhead_bytes_max: usize,
    pub backlog_bytes: usize,
    pub request_bytes: u64,
    pub request_bytes_max: u64,
    pub response_bytes: u64,
    pub response_bytes_max: u64,
    /// State of idempotent producers.
    pub producer_bytes: usize,
    pub producer_bytes_max: usize,
    /// The part of `producer_bytes` that is not packed.
    pub unpacked_producer_bytes: usize,
    /// State of groups and transactions, and the size from which new ones are rejected.
    pub coordinator_bytes: usize,
    pub coordinator_bytes_max: usize,
    pub limits: Vec<LimitStatus>,
    pub cross_shard_calls: u64,
    pub disk: DiskRoom,
    /// Empty except on shard 0 of a node with several data directories.
    pub data_dirs: Vec<DataDirStatus>,
    /// The data directories with which this startup has discarded replicas. The same on all shards.
    pub lost_data_dirs: Vec<PathBuf>,
    /// Replicas that are offline because a data directory has failed.
    pub offline_replicas: usize,
    /// Current size of the deleted segment files that are kept for reuse.
    pub segment_pool_bytes: u64,
    /// Segments that reused such a file.
    pub recycled_segments: u64,
    /// With several data directories, those for whose lack of space the shard rejects appends.
    pub full_data_dirs: Vec<PathBuf>,
    /// The current resource shortages of the storage, without duplicates.
    pub lacks: Vec<ResourceShortage>,
    pub replication: ReplicationHealth,
    pub counters: Counters,
}

fn shortages(shard: &Rc<Shard>) -> Vec<ResourceShortage> {
    let all = [
        shard.metadata().shortage(),
        shard.journal.ring().shortage(),
        shard.partitions().disk_space().shortage(),
    ];
    let mut distinct: Vec<ResourceShortage> = all.into_iter().flatten().collect();
    distinct.sort_unstable();
    distinct.dedup();
    distinct
}

pub fn collect(shard: &Rc<Shard>) -> ShardMetrics {
    let producers = shard.partitions().producer_memory().bytes();
    ShardMetrics {
        producer_bytes: producers.unpacked + producers.packed,
        unpacked_producer_bytes: producers.unpacked,
        replication: shard.replication().health(),
        ..collect_local(shard)
    }
}

pub fn collect_local(shard: &Rc<Shard>) -> ShardMetrics {
    ShardMetrics {
        shard: shard.index,
        partitions: shard.partitions().count(),
        topics: shard.borrow_image().topic_count(),
        journal: shard.journal.stats(),
        small_commits: shard.journal.ring().small_commits(),
        journal_file_bytes: shard.journal.ring().bytes(),
        cache_bytes: shard.journal.cached_bytes() + shard.partitions().read_cache().bytes(),
        cache_bytes_max: shard.config.cache_bytes,
        cache_bytes_left: shard.overhead.cache_bytes_left(),
        overhead_bytes: shard.overhead.by_kind(),
        overhead_bytes_max: shard.config.overhead_bytes_max,
        backlog_bytes: shard.journal.backlog_bytes(),
        request_bytes: shard.request_memory.capacity() - shard.request_memory.available(),
        request_bytes_max: shard.request_memory.capacity(),
        response_bytes: shard.responses.used(),
        response_bytes_max: shard.config.response_bytes_max,
        producer_bytes: 0,
        unpacked_producer_bytes: 0,
        producer_bytes_max: shard.config.producer_bytes_max,
        coordinator_bytes: shard.coordinator_memory.used(),
        coordinator_bytes_max: shard.config.coordinator_bytes_max,
        limits: shard.limit_hits.status(),
        cross_shard_calls: shard.calls.sent(),
        disk: shard.partitions().disk_space().room(),
        data_dirs: shard.partitions().disk_failure().statuses(),
        lost_data_dirs: shard.config.data_dirs.lost.clone(),
        offline_replicas: shard.partitions().disk_failure().offline_partitions().len(),
        segment_pool_bytes: shard.partitions().segment_pool().bytes(),
        recycled_segments: shard.partitions().segment_pool().recycled_segments(),
        full_data_dirs: shard.partitions().disk_space().full_dirs(),
        lacks: shortages(shard),
        replication: ReplicationHealth::default(),
        counters: *shard.counters.borrow(),
    }
}
