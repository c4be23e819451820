//! Finalizes segments that are entirely written back: truncates their files to size, and writes their indexes.

use super::corruption::is_corrupt_or_unreadable;
use super::index::SegmentIndex;
use super::segment::SegmentFiles;
use super::segments::SegmentSource;
use super::writeback::{is_skipped, update_checksums};
use super::{PartitionLog, Segment};
use crate::rt;
use crate::types::limits::BLOCK_BYTES;
use crate::types::Offset;
use crate::unreadable::unreadable_block;
use std::io;

/// Truncates closed segments to their size and writes their index files, once all their bytes are on disk.
pub async fn finalize_closed(log: &PartitionLog) -> io::Result<()> {
    let _files_guard = log.files_lock.acquire(1).await;
    loop {
        if is_skipped(log) {
            return Ok(());
        }
        let next = {
            let state = log.state.borrow();
            let can_finalize =
                |s: &&Segment| s.closed && !s.finalized && s.disk_bytes == s.bytes && s.bytes > 0;
            state
                .segments
                .iter()
                .find(can_finalize)
                .map(|s| (s.base, s.bytes))
        };
        let Some((base, bytes)) = next else {
            return Ok(());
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
    }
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
