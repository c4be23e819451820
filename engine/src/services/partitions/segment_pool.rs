//! Returns the disk space of a shard's [`SegmentPool`]: of expired and evicted files, of leftovers at startup, and at shutdown.

use super::Partitions;
use crate::log::pool::SegmentPool;
use crate::rt;
use std::time::Duration;

/// An unused file expires after this many retention checks. Each check refills the pool, and its files have to last until the next.
const LIFETIME_CHECKS: u32 = 2;
/// With frequent checks a segment is deleted just after its log has rolled, and its file has to last until the next roll.
const LIFETIME_MIN: Duration = Duration::from_secs(60);
/// The time that a shutdown spends on emptying the pool. The next startup removes the rest.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(1);

/// Opens the pool, and unlinks its files as they expire or are evicted. Runs from the end of recovery until the shard stops.
pub(super) async fn run(partitions: Partitions) {
    let (shard, pool) = (&partitions.shard, partitions.segment_pool());
    pool.open(&shard.config.data_dir, shard.generation, shard.index);
    if shard.index == 0 {
        if let Err(error) = pool.evict_leftovers().await {
            tracing::warn!(%error, "cannot list the segment pool; its old files stay on disk");
        }
    }
    while !shard.stopping.get() {
        let lifetime = partitions
            .retention_interval()
            .saturating_mul(LIFETIME_CHECKS)
            .max(LIFETIME_MIN);
        let next_expiry = pool.evict_expired(lifetime);
        if pool.has_evicted() {
            partitions.state.deletions.unlink_evicted().await;
        } else {
            let _changed_or_expired = rt::until(next_expiry, pool.changed()).await;
        }
        partitions.state.disk_space.request_check();
    }
}

impl Partitions {
    pub(crate) fn segment_pool(&self) -> &SegmentPool {
        self.state.deletions.pool()
    }

    /// Empties the pool at shutdown, as far as that is quick.
    pub(crate) async fn close_segment_pool(&self) {
        let pool = self.segment_pool();
        pool.evict_all();
        let deadline = rt::now() + SHUTDOWN_TIME_MAX;
        while pool.has_evicted() && rt::now() < deadline {
            pool.unlink_evicted().await;
        }
    }
}
