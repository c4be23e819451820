//! Returns the disk space of a shard's [`SegmentPool`]: of expired and evicted files, of leftovers at startup, and at shutdown.

use super::Partitions;
use millrace_rt::{self as rt, Class};
use millrace_storage::data_dirs::DataDirIndex;
use millrace_storage::log::pool::SegmentPool;
use std::path::Path;
use std::time::Duration;

/// An unused file expires after this many retention checks. Each check refills the pool, and its files have to last until the next.
const LIFETIME_CHECKS: u32 = 2;
/// With frequent checks a segment is deleted just after its log has rolled, and its file has to last until the next roll.
const LIFETIME_MIN: Duration = Duration::from_secs(60);
/// The time that a shutdown spends on emptying the pool. The next startup removes the rest.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(1);

/// Opens the pool, and unlinks its files as they expire or are evicted. Runs from the end of recovery until the shard stops or its home
/// directory fails.
pub(super) async fn run(partitions: Partitions) {
    let (shard, pool) = (&partitions.shard, partitions.segment_pool());
    let (dirs, home) = (&shard.config.data_dirs, shard.config.home_dir);
    pool.open(dirs.path(home), shard.generation, shard.index);
    // One shard cleans up each directory, even a directory that is no shard's home.
    for dir in dirs
        .indexes()
        .filter(|dir| dir.0 % shard.shards == shard.index)
    {
        if dir == home {
            evict_leftovers(pool, dirs.path(home)).await;
        } else {
            rt::spawn(Class::Background, remove_leftovers(partitions.clone(), dir));
        }
    }
    while !shard.stopping.get() && dirs.failure(home).is_none() {
        let lifetime = partitions
            .retention_interval()
            .saturating_mul(LIFETIME_CHECKS)
            .max(LIFETIME_MIN)
            .min(partitions.erasure_interval());
        let next_expiry = pool.evict_expired(lifetime);
        if pool.has_evicted() {
            partitions.state.deletions.unlink_evicted(pool).await;
        } else {
            let _changed_or_expired = rt::until(next_expiry, pool.changed()).await;
        }
        partitions.state.disk_space.request_check();
    }
}

async fn evict_leftovers(pool: &SegmentPool, data_dir: &Path) {
    if let Err(error) = pool.evict_leftovers().await {
        tracing::warn!(dir = %data_dir.display(), %error, "cannot list the segment pool; its old files stay on disk");
    }
}

/// Unlinks the pooled files of earlier generations in a directory other than the shard's home.
async fn remove_leftovers(partitions: Partitions, dir: DataDirIndex) {
    let (shard, leftovers) = (&partitions.shard, SegmentPool::default());
    let dirs = &shard.config.data_dirs;
    leftovers.open(dirs.path(dir), shard.generation, shard.index);
    evict_leftovers(&leftovers, dirs.path(dir)).await;
    while leftovers.has_evicted() && !shard.stopping.get() && dirs.failure(dir).is_none() {
        partitions.state.deletions.unlink_evicted(&leftovers).await;
    }
}

impl Partitions {
    pub(crate) fn segment_pool(&self) -> &SegmentPool {
        self.state.deletions.pool()
    }

    /// Empties the pool at shutdown, as far as that is quick.
    pub(crate) async fn close_segment_pool(&self) {
        let (config, pool) = (&self.shard.config, self.segment_pool());
        if config.data_dirs.failure(config.home_dir).is_some() {
            pool.abandon();
        }
        pool.evict_all();
        let deadline = rt::now() + SHUTDOWN_TIME_MAX;
        while pool.has_evicted() && rt::now() < deadline {
            pool.unlink_evicted().await;
        }
    }
}
