//! Rebuilds the indexes that were missing at startup, one segment of a shard at a time.

use crate::shard::Shard;
use millrace_rt as rt;
use millrace_storage::log::reindex::rebuild_index;
use millrace_types::{Offset, PartitionId};
use std::rc::Rc;
use std::time::Duration;

const FULL_DISK_BACKOFF: Duration = Duration::from_secs(10);

pub(super) async fn run(shard: &Rc<Shard>, segments: Vec<(PartitionId, Offset)>) {
    if segments.is_empty() {
        return;
    }
    tracing::info!(
        shard = shard.index,
        segments = segments.len(),
        "rebuilding missing indexes in the background"
    );
    // All shards together scan a disk for at most half of the time.
    let shards_per_disk = shard.shards.div_ceil(shard.config.data_dirs.count());
    let pause_factor = 2 * shards_per_disk as u32 - 1;
    let (mut pause, mut failed) = (Duration::ZERO, 0);
    for (id, base) in segments {
        rt::sleep(pause).await;
        // An operator may have deleted the indexes to free space.
        while shard.partitions().disk_space().is_node_full() && !shard.stopping.get() {
            rt::sleep(FULL_DISK_BACKOFF).await;
        }
        if shard.stopping.get() {
            return;
        }
        let began = rt::now();
        failed += usize::from(!rebuild(shard, id, base).await);
        pause = (rt::now() - began) * pause_factor;
    }
    tracing::info!(
        shard = shard.index,
        failed,
        "finished rebuilding missing indexes"
    );
}

/// Returns false if the rebuild has failed.
async fn rebuild(shard: &Rc<Shard>, id: PartitionId, base: Offset) -> bool {
    let partitions = shard.partitions();
    let Some(log) = partitions.find(id).map(|replica| replica.log.clone()) else {
        return true;
    };
    let rebuilt = rebuild_index(&log, base).await;
    if let Err(error) = &rebuilt {
        tracing::warn!(
            partition = %log.dir.display(), segment = %base, %error,
            "cannot rebuild a missing index; reads scan the segment until a repair or the next startup rebuilds the index"
        );
        log.corruption().on_read_error(base, error);
        shard.read_failed.notify_all();
    }
    partitions.partition_memory().limit_open_files(&log);
    rebuilt.is_ok()
}
