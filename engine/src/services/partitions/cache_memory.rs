//! Divides the memory for records between the journal's cache of recent ones and the read cache.
//!
//! The read cache may use whatever the journal leaves. Beyond its *reserve*, it gives way as records are appended.

use super::Partitions;
use futures_lite::future::or;
use millrace_storage::log::read_cache::ReadCache;
use std::rc::Rc;

/// The reserve is `1 / RESERVE_DIVISOR` of the memory that the journal could do without. It grows to three times that while consumers
/// read the same blocks again.
const RESERVE_DIVISOR: usize = 4;
/// Two reads of the largest size, so that a consumer does not read the same blocks again with each fetch.
const RESERVE_BYTES_MIN: usize = 2 << 20;

impl Partitions {
    pub(crate) fn read_cache(&self) -> &Rc<ReadCache> {
        &self.state.deletions.open_files().read_cache
    }

    /// Keeps the limits of both caches current. Runs until the shard stops.
    pub(crate) async fn run_cache_memory(self) {
        let (shard, cache) = (&self.shard, self.read_cache());
        let journal_bytes =
            shard.config.journal_file_bytes as usize * shard.config.journal_files_max;
        while !shard.stopping.get() {
            let memory = shard.overhead.cache_bytes_left();
            let share = memory.saturating_sub(journal_bytes) / RESERVE_DIVISOR;
            let reserve_min = share.max(RESERVE_BYTES_MIN);
            let reserve = reserve_min + cache.shortfall_bytes(2 * share);
            cache.set_limit(reserve.max(memory.saturating_sub(shard.journal.cached_bytes())));
            shard
                .overhead
                .set_read_cache_bytes(cache.bytes().min(reserve));
            // The limit of an empty cache is updated after its first load.
            if cache.bytes() == 0 {
                cache.changed().await;
                continue;
            }
            let changed = or(cache.changed(), shard.overhead.resized.notified());
            if cache.bytes() > reserve_min {
                or(changed, shard.journal.progressed.notified()).await;
            } else {
                changed.await;
            }
        }
    }
}
