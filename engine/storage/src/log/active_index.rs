//! Saves the index of the active segment as the segment grows, so that only its end has to be scanned after a crash.
//!
//! The saved index is thinned, because every save rewrites the files. So is a large index in memory.

use super::PartitionLog;
use super::corruption::invalid_data;
use super::finalize::preload_index;
use super::index::OffsetEntry;
use super::writeback::is_skipped;
use millrace_base::capacity::Capacity;
use millrace_types::Offset;
use std::io;

/// The active segment and the last entry to save, if that is in a later multiple of `interval_bytes` than the previous save.
fn next_save(log: &PartitionLog, interval_bytes: u64) -> Option<(Offset, OffsetEntry)> {
    let state = log.state.borrow();
    let segment = state.segments.last().filter(|s| !s.closed)?;
    // Recovery cuts the segment back to the checkpoint, and discards an index that points beyond the end.
    let checkpointed = u32::try_from(log.swaps.checkpoint_offset() - segment.base).ok()?;
    let last = segment.index.entry_for(checkpointed)?;
    let is_due =
        u64::from(last.position) / interval_bytes > segment.index_saved_at / interval_bytes;
    is_due.then_some((segment.base, last))
}

/// Saves the index once for every `interval_bytes` of the segment. Writes nothing once `is_stopping` returns true, as a shutdown saves the
/// complete index.
pub async fn save_if_due(
    log: &PartitionLog,
    interval_bytes: u64,
    is_stopping: impl Fn() -> bool,
) -> io::Result<()> {
    let Some((base, _)) = next_save(log, interval_bytes).filter(|_| !is_skipped(log)) else {
        return Ok(());
    };
    let swap_version = log.swaps.version();
    // A scan must not stall writeback.
    let preloaded = preload_index(log, base).await;
    let _files_guard = log.files_lock.acquire(1).await;
    let is_unchanged = log.has_same_files(base, swap_version) && !log.swaps.is_swapping();
    let next = next_save(log, interval_bytes).filter(|(active, _)| *active == base);
    let Some((_, last)) = next.filter(|_| is_unchanged && !log.is_offline() && !is_stopping())
    else {
        return Ok(());
    };
    let from = {
        let mut state = log.state.borrow_mut();
        let segment = state.segments.get_mut(base).expect("the segment is active");
        // A failed save is not repeated before the next one is due.
        segment.index_saved_at = last.position.into();
        segment.index_from
    };
    let files = preloaded?;
    let mut restored = None;
    if from > 0 {
        let interval = u64::from(log.config().index_interval_bytes);
        let (index, is_complete) = files.full_index(from, interval).await?;
        if !is_complete {
            let reason = format!("{} is corrupt or unreadable", files.log_path().display());
            return Err(invalid_data(reason));
        }
        restored = Some(index);
    }
    let prefix = {
        let mut state = log.state.borrow_mut();
        let Some(segment) = state.segments.get_mut(base) else {
            return Ok(());
        };
        // The files are about to cover more than the restored part, so reads must no longer depend on them.
        if let Some(mut index) = restored {
            index.append(std::mem::take(&mut segment.index));
            (segment.index, segment.index_from) = (index, 0);
            segment.is_index_loaded = true;
        }
        let prefix = segment.index.thinned_through(last);
        if segment.index.memory_bytes() > Capacity::DenseIndexBytes.get() {
            segment.index.thin();
        }
        prefix
    };
    files.write_index_files(&prefix).await
}
