//! Finalizes segments that are entirely written back: truncates their files to size, and writes their indexes.

use super::corruption::is_corrupt_or_unreadable;
use super::index::SegmentIndex;
use super::segment::SegmentFiles;
use super::writeback::{is_skipped, update_checksums};
use super::{PartitionLog, Segment};
use millrace_base::unreadable::unreadable_block;
use millrace_rt as rt;
use millrace_types::Offset;
use millrace_types::limits::BLOCK_BYTES;
use std::io;
use std::rc::Rc;

/// What to do with a segment that was restored at startup or by a truncation. Its index is not in memory, and may take a scan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestoredSegments {
    Finalize,
    /// Stop at the first one.
    Defer,
}

/// Truncates closed segments to their size and writes their index files, in order, once all their bytes are on disk.
pub async fn finalize_closed(log: &PartitionLog, restored: RestoredSegments) -> io::Result<()> {
    let _files_guard = log.files_lock.acquire(1).await;
    while finalize_first(log, restored).await? {}
    Ok(())
}

/// Like [`finalize_closed`], for one segment. Returns whether there was one.
pub async fn finalize_one(log: &PartitionLog, restored: RestoredSegments) -> io::Result<bool> {
    if first_to_finalize(log, restored).is_none() {
        return Ok(false);
    }
    let _files_guard = log.files_lock.acquire(1).await;
    finalize_first(log, restored).await
}

/// The base offset and the size of the next segment to finalize.
fn first_to_finalize(log: &PartitionLog, restored: RestoredSegments) -> Option<(Offset, u64)> {
    let state = log.state.borrow();
    let first = state.segments.iter().find(|s| s.can_finalize())?;
    let is_deferred = first.index_from > 0 && restored == RestoredSegments::Defer;
    (!is_deferred && !is_skipped(log)).then_some((first.base, first.bytes))
}

/// The caller holds `files_lock`.
async fn finalize_first(log: &PartitionLog, restored: RestoredSegments) -> io::Result<bool> {
    let Some((base, bytes)) = first_to_finalize(log, restored) else {
        return Ok(false);
    };
    match truncate_and_index(log, base, bytes).await {
        Ok(()) => {}
        // A repair rebuilds the index. So does a startup, if the index is missing.
        Err(error) if is_corrupt_or_unreadable(&error) => {
            log.corruption().report_finalize_failure(base, &error)
        }
        Err(error) => return Err(error),
    }
    if let Some(segment) = log.state.borrow_mut().segments.get_mut(base) {
        segment.finalized = true;
        segment.index = SegmentIndex::default();
        segment.index_from = segment.bytes;
    }
    Ok(true)
}

/// Loads the indexes of the closed segments that [`RestoredSegments::Defer`] leaves, without a lock. Finalizing them needs no scan while the
/// caller keeps the returned files open. `None` if there is no such segment.
pub async fn preload_restored(log: &PartitionLog) -> Option<Vec<Rc<SegmentFiles>>> {
    let restored: Vec<Offset> = {
        let state = log.state.borrow();
        let unfinalized = state.segments.iter().filter(|s| s.can_finalize());
        unfinalized
            .filter(|s| s.index_from > 0)
            .map(|s| s.base)
            .collect()
    };
    if restored.is_empty() || is_skipped(log) {
        return None;
    }
    let mut loaded = Vec::new();
    for base in restored {
        match preload_index(log, base).await {
            Ok(files) => loaded.push(files),
            // Finalization repeats the read, and handles the error.
            Err(error) => {
                tracing::debug!(partition = %log.dir.display(), segment = %base, %error, "cannot load an index")
            }
        }
    }
    Some(loaded)
}

/// Caches the part of a segment's index that is not in memory in the segment's files.
pub(super) async fn preload_index(
    log: &PartitionLog,
    base: Offset,
) -> io::Result<Rc<SegmentFiles>> {
    let files = log.segments().open(base).await?;
    let from = log
        .state
        .borrow()
        .segments
        .get(base)
        .map_or(0, |s| s.index_from);
    if from > 0 {
        let interval = u64::from(log.config().index_interval_bytes);
        files.index(from, interval).await?;
    }
    Ok(files)
}

async fn truncate_and_index(log: &PartitionLog, base: Offset, bytes: u64) -> io::Result<()> {
    let files = log.segments().open(base).await?;
    let written_ms = log.segments().last_modified_ms(base).await?;
    match files.truncate(bytes).await {
        Ok(_is_intact) => {}
        // Nothing finalizes the segment again once the block is readable, so only the removal of its padding is left out.
        Err(error) if unreadable_block(&error).is_some() => {
            log.corruption().report_finalize_failure(base, &error);
            files.write_all_checksums().await?;
            files.sync().await?;
            files
                .trim(bytes.next_multiple_of(BLOCK_BYTES as u64))
                .await?;
        }
        Err(error) => return Err(error),
    }
    if let Some(written_ms) = written_ms {
        rt::fs::set_modified_ms(&files.log_path(), written_ms).await?;
    }
    let index = full_index(log, base, &files).await?;
    files.write_index(index).await?;
    update_checksums(log, base, &files);
    Ok(())
}

/// Truncates and indexes the active segment for a clean shutdown, unless its writeback has failed. No append may follow.
pub async fn finalize_active(log: &PartitionLog) -> io::Result<()> {
    let _files_guard = log.files_lock.acquire(1).await;
    let last = {
        let state = log.state.borrow();
        let can_finalize =
            |s: &&Segment| !s.closed && s.disk_bytes == s.bytes && s.bytes > s.index_from;
        state
            .segments
            .last()
            .filter(can_finalize)
            .map(|s| (s.base, s.bytes))
    };
    let Some((base, bytes)) = last else {
        return Ok(());
    };
    if is_skipped(log) {
        return Ok(());
    }
    match truncate_and_index(log, base, bytes).await {
        Err(error) if is_corrupt_or_unreadable(&error) => {
            log.corruption().report_finalize_failure(base, &error);
            Ok(())
        }
        result => result,
    }
}

/// The complete index of a segment: the part on disk from before the restart, followed by the part in memory.
async fn full_index(
    log: &PartitionLog,
    base: Offset,
    files: &SegmentFiles,
) -> io::Result<SegmentIndex> {
    let (mut index, from, interval) = {
        let state = log.state.borrow();
        let segment = state.segments.get(base);
        let Some(segment) = segment else {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                "the segment was deleted",
            ));
        };
        (
            segment.index.clone(),
            segment.index_from,
            u64::from(log.config().index_interval_bytes),
        )
    };
    if from > 0 {
        let (mut all, is_complete) = files.full_index(from, interval).await?;
        if !is_complete {
            index.clear_times();
        }
        all.append(index);
        index = all;
    }
    index.finish();
    Ok(index)
}
