//! The index work that writeback must not wait for: saves the indexes of active segments, and finalizes restored segments.
//!
//! Both may have to scan records from before the last restart.

use super::Partitions;
use millrace_rt as rt;
use millrace_storage::log::PartitionLog;
use millrace_storage::log::active_index::save_if_due;
use millrace_storage::log::finalize::{RestoredSegments, finalize_one, preload_restored};
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// An index is saved whenever its segment has grown by a journal file divided by this: 32 MiB. For a segment of 1 GiB, that adds up to
/// 5 MiB of writes.
const SAVE_INTERVAL_DIVISOR: u64 = 2;
const RETRY_BACKOFF: Duration = Duration::from_secs(10);

/// Visits the shard's logs after each writeback of a journal file, until the shard stops.
pub(crate) async fn run_indexer(partitions: Partitions) {
    let written_back = &partitions.state.writeback.written_back;
    written_back.notified().await;
    loop {
        let next = written_back.notified();
        let mut failure = None;
        for log in partitions.logs() {
            if partitions.shard.stopping.get() {
                return;
            }
            if let Err(error) = index(&partitions, &log).await {
                failure = Some((log.dir.path(), error));
            }
            partitions.partition_memory().limit_open_files(&log);
            rt::yield_if_needed().await;
        }
        if let Some((dir, error)) = failure {
            tracing::warn!(partition = %dir.display(), %error, "cannot write an index; retrying later");
            partitions.disk_failure().diagnose().await;
            rt::sleep(RETRY_BACKOFF).await;
        } else {
            next.await;
        }
    }
}

async fn index(partitions: &Partitions, log: &Rc<PartitionLog>) -> io::Result<()> {
    let shard = &partitions.shard;
    let preloaded = preload_restored(log).await;
    let restored = match preloaded {
        Some(_) => RestoredSegments::Finalize,
        None => RestoredSegments::Defer,
    };
    // Later segments have waited for the restored one. Writeback gets the lock between them.
    while !shard.stopping.get() && finalize_one(log, restored).await? {
        partitions.partition_memory().limit_open_files(log);
    }
    drop(preloaded);
    if partitions.disk_space().is_node_full() {
        return Ok(());
    }
    let interval_bytes = shard.config.journal_file_bytes / SAVE_INTERVAL_DIVISOR;
    save_if_due(log, interval_bytes, || shard.stopping.get()).await
}
