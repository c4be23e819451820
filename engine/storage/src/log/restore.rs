//! Converts a log to and from its checkpointed state, and replays journal entries.
//!
//! After restore and replay, the log has every record that was durable.

use super::aborted::ABORTED_DIR;
use super::append::Clock;
use super::checksums::block_checksum;
use super::compact::swap::{COMPACTED_DIR, remove_compacted_dir};
use super::corruption::invalid_data;
use super::epochs::EpochHistory;
use super::index::base_of_log;
use super::segment::{SegmentFiles, UnsavedChecksums, remove_files};
use super::state::{PartitionState, SegmentState};
use super::{LogState, PartitionLog, Segment};
use crate::journal::DurabilityListener;
use crate::journal::entry::{CarryOver, EntryHeader};
use millrace_base::injected_bug::InjectedBug;
use millrace_records::BatchHeader;
use millrace_records::control::{coordinator_epoch, marker_outcome};
use millrace_rt::{self as rt, Mono};
use millrace_types::Offset;
use millrace_types::limits::BLOCK_BYTES;
use std::io;
use std::path::Path;
use std::rc::Rc;

const BLOCK: u64 = BLOCK_BYTES as u64;

/// What happened to a replayed journal entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplayOutcome {
    Appended,
    /// The entry is already in the restored log, or belongs to another truncation generation.
    Skipped,
    /// The entry does not continue the log: an earlier one is missing.
    Gap,
}

impl PartitionLog {
    /// Replaces a new log's state with the one that a checkpoint describes.
    pub fn restore(mut self, checkpoint: &PartitionState, now: Mono) -> io::Result<PartitionLog> {
        let state = LogState::restore(checkpoint, now)?;
        state.assert_offset_order();
        *self.state.get_mut() = state;
        Ok(self)
    }

    /// Closes the last segment after a crash, so that later records go to a new one and recovery never rewrites a block that holds
    /// acknowledged bytes. `sums` are the checksums of that segment.
    pub fn close_restored(&self, sums: UnsavedChecksums) {
        self.state.borrow_mut().close_restored(sums);
    }

    /// Raises the log start offset to the one in the checkpoint or the journal. If the records up to it were lost to corruption, the log
    /// continues from there, empty.
    pub fn raise_log_start(&self, start: Offset, now: Mono) {
        let state = &mut *self.state.borrow_mut();
        if start > state.next_offset {
            assert!(state.unflushed.is_empty());
            state.segments.close_last();
            state.next_offset = start;
            state.durable_end = start;
            state.segments.roll(start, now);
        }
        state.log_start = state.log_start.max(start);
        // Only committed records are deleted.
        state.high_watermark = state.high_watermark.max(state.log_start);
        state.assert_offset_order();
    }

    /// Closes a last segment whose last block could not be restored. The log is offline from that segment on, and its files stay untouched
    /// until they are repaired. Returns the first offline offset.
    pub fn close_corrupt(&self) -> Offset {
        let state = &mut *self.state.borrow_mut();
        let from = match state.segments.last_mut() {
            Some(last) => {
                last.finalized = true;
                last.base
            }
            None => state.next_offset,
        };
        state.segments.close_last();
        *state.offline_from.get_or_insert(from)
    }

    /// Records that `checkpoint`, a result of [`PartitionLog::checkpoint_state`], is durable.
    pub fn on_checkpoint(&self, checkpoint: &PartitionState) {
        let mut state = self.state.borrow_mut();
        if state.truncation_generation == checkpoint.truncation_generation {
            self.swaps.set_checkpoint_offset(checkpoint.resume);
        }
        let spilled = state.transactions.spilled();
        spilled.is_checkpointed = spilled.files.all() == checkpoint.aborted_files.all();
    }

    /// The state to store in a checkpoint, limited to what is durable.
    pub fn checkpoint_state(&self) -> PartitionState {
        let state = self.state.borrow();
        let resume = state.written_back_end();
        let durable = state.durable_end;
        let mut epochs = state.epochs.clone();
        epochs.truncate_to(durable.max(resume));
        let mut segments: Vec<SegmentState> = Vec::with_capacity(state.segments.len());
        let mut disk_max_timestamp = (-1, Offset::ZERO);
        for segment in state.segments.iter() {
            if segment.base > resume || (segment.base == resume && segment.bytes == 0) {
                break;
            }
            disk_max_timestamp = segment.disk_max_timestamp;
            segments.push(segment_state(segment));
        }
        if let Some(entry) = state.tail.get(state.tail_written_back) {
            // The checkpointed segment ends before the first journal-only batch.
            match segments.last_mut() {
                // The segment may have no file yet. Its base offset is below the batch's if a follower skipped offsets.
                Some(_) if entry.segment_position == 0 => {
                    segments.pop();
                }
                Some(last) if last.next_offset > entry.base_offset => {
                    last.bytes = u64::from(entry.segment_position);
                    last.next_offset = entry.base_offset;
                    (last.max_timestamp_ms, last.max_timestamp_offset) = disk_max_timestamp;
                    last.closed = false;
                    last.finished = false;
                }
                Some(_) | None => {}
            }
        }
        PartitionState {
            id: self.id,
            // The checkpoint itself makes a requested log start durable.
            log_start: state.log_start.max(state.requested_log_start),
            durable,
            truncation_generation: state.truncation_generation,
            offline_from: state.offline_from,
            cleaned: state.compaction,
            epochs: epochs.pairs().to_vec(),
            producers: state
                .producers
                .durable_entries(state.high_watermark(), durable),
            packed_producers: state.producers.packed().clone(),
            aborted_files: state.transactions.files().clone(),
            transactions: state.transactions.durable_spans(durable),
            segments,
            resume,
        }
    }

    /// Replays an append entry of an old journal. The checkpoint already has the producer state of the records below `known_below`.
    pub fn replay_append(
        &self,
        owner: &Rc<impl DurabilityListener + 'static>,
        entry: &EntryHeader,
        batch: &[u8],
        known_below: Offset,
        clock: Clock,
    ) -> io::Result<ReplayOutcome> {
        let mut state = self.state.borrow_mut();
        if entry.truncation_generation != state.truncation_generation {
            return Ok(ReplayOutcome::Skipped);
        }
        let header = BatchHeader::parse(batch).map_err(io::Error::other)?;
        if header.next_offset() <= state.next_offset {
            return Ok(ReplayOutcome::Skipped);
        }
        // The checkpoint may resume on either side of the offsets that the entry skips.
        let gap = u32::try_from(header.base_offset - state.next_offset).ok();
        let is_exact = InjectedBug::ReplayRejectsSkippedOffsets.is_active();
        let continues = |gap: &u32| *gap == entry.skipped || *gap < entry.skipped && !is_exact;
        let Some(skipped) = gap.filter(continues) else {
            return Ok(ReplayOutcome::Gap);
        };
        let entry = EntryHeader { skipped, ..*entry };
        self.append_verbatim(owner, &mut state, &entry, &header, batch, clock);
        let forgets = InjectedBug::ReplayForgetsProducers.is_active();
        if header.has_producer() && header.base_offset >= known_below && !forgets {
            let marker = marker_outcome(&header, batch)?;
            let committed = state.high_watermark();
            state.update_producer_state(&header, marker, clock.mono_ms(), committed);
            if marker.is_some() {
                let epoch = coordinator_epoch(batch);
                state
                    .producers
                    .set_coordinator_epoch(header.producer_id, epoch);
            }
        }
        Ok(ReplayOutcome::Appended)
    }
}

fn segment_state(segment: &Segment) -> SegmentState {
    SegmentState {
        base: segment.base,
        bytes: segment.bytes,
        next_offset: segment.next_offset,
        max_timestamp_ms: segment.max_timestamp_ms,
        max_timestamp_offset: segment.max_timestamp_offset,
        closed: segment.closed,
        finished: segment.finalized,
        sums: segment.checksums.clone(),
    }
}

impl LogState {
    /// Restores the log that a checkpoint describes, all of it on disk.
    pub(super) fn restore(state: &PartitionState, now: Mono) -> io::Result<LogState> {
        let mut log = LogState::at(state.resume);
        // Replay may start with records below the log start, which is raised afterwards.
        log.log_start = state.log_start.min(state.resume);
        log.requested_log_start = log.log_start;
        log.truncation_generation = state.truncation_generation;
        log.offline_from = state.offline_from;
        log.compaction = state.cleaned;
        log.purged_below = state.cleaned.gaps_below;
        log.epochs = EpochHistory::from_pairs(state.epochs.clone())
            .ok_or_else(|| invalid_data("leader epochs in the checkpoint are not increasing"))?;
        let now_ms = (now.as_nanos() / 1_000_000) as i64;
        for (id, batches) in &state.producers {
            log.producers.restore(*id, batches.clone(), now_ms);
        }
        log.producers
            .restore_packed(&state.packed_producers, now_ms);
        log.transactions.restore(&state.transactions);
        log.transactions.spilled().files = state.aborted_files.clone();
        log.segments = state
            .segments
            .iter()
            .map(|s| Segment::restore(s, now))
            .collect();
        // The replica raises the high watermark once its role begins.
        log.high_watermark = log.log_start;
        log.next_offset = state.resume;
        Ok(log)
    }

    /// Like [`PartitionLog::close_restored`], also after a truncation.
    pub(super) fn close_restored(&mut self, sums: UnsavedChecksums) {
        if let Some(last) = self.segments.last_mut() {
            last.checksums = sums;
        }
        self.segments.close_last();
    }
}

/// Deletes the segment files that `state` does not list, which a crash or a reset left behind, and any unfinished compaction output.
pub async fn remove_unlisted_segments(dir: &Path, state: &PartitionState) -> io::Result<()> {
    let entries = rt::fs::list_if_exists(dir).await?;
    for entry in entries {
        if entry.is_dir && entry.name == COMPACTED_DIR {
            remove_compacted_dir(dir).await?;
            continue;
        }
        if entry.name == ABORTED_DIR && state.aborted_files.all().is_empty() {
            rt::fs::remove_dir_all(&dir.join(ABORTED_DIR)).await?;
        }
        let Some(base) = base_of_log(&entry.name) else {
            continue;
        };
        // Unlisted segments below the resume point were being deleted; replay recreates later ones that are still needed.
        if !state.segments.iter().any(|s| s.base == base) {
            remove_files(dir, base).await?;
        }
    }
    Ok(())
}

/// The journal's copy of the last block that a checkpoint lists for a log. A crash may have torn that block.
#[derive(Debug)]
pub struct LastBlockCopy {
    segment_base: Offset,
    block: u64,
    /// The bytes of the block that the checkpoint covers.
    bytes: Vec<u8>,
    /// The log was truncated or reset between the carry-over and the checkpoint.
    predates_truncation: bool,
}

impl LastBlockCopy {
    /// The copy in a carry-over entry; `None` if the entry does not cover the last block of `state`.
    pub fn from_entry(
        state: &PartitionState,
        entry: &EntryHeader,
        payload: &[u8],
    ) -> Option<LastBlockCopy> {
        // Blocks of a finalized segment are never rewritten. Compaction may have swapped this segment for the one that the entry belongs
        // to.
        let last = state.segments.last().filter(|last| !last.finished)?;
        let carried = CarryOver::decode(payload)?;
        let (block, keep) = (last.bytes / BLOCK, (last.bytes % BLOCK) as usize);
        if carried.segment_base != last.base || carried.block_position != block * BLOCK {
            return None;
        }
        Some(LastBlockCopy {
            segment_base: last.base,
            block,
            bytes: carried.bytes.get(..keep)?.to_vec(),
            predates_truncation: entry.truncation_generation < state.truncation_generation,
        })
    }

    /// The bytes to restore in segment `base`, whose last block has the checksum `stored`; `None` if the copy is of another segment.
    pub fn bytes_for(&self, base: Offset, stored: Option<u32>) -> Option<&[u8]> {
        // A truncation either kept the block, which a failed write may have torn, or removed the segment, which may since have been
        // recreated with other records. Only the checksum tells the two apart.
        let is_stale = self.predates_truncation
            && stored != Some(block_checksum(self.segment_base, self.block, &self.bytes));
        (base == self.segment_base && !is_stale).then_some(self.bytes.as_slice())
    }
}

/// Restores the last block of a log's last segment to its checkpointed state. Returns that segment's unsaved checksums.
pub async fn restore_last_block(
    dir: &Path,
    state: &PartitionState,
    copy: Option<&LastBlockCopy>,
) -> io::Result<UnsavedChecksums> {
    let Some(last) = state.segments.last() else {
        return Ok(UnsavedChecksums::default());
    };
    let block = last.bytes / BLOCK;
    let files = SegmentFiles::open_lazily(dir, last.base, last.bytes, &last.sums, false).await?;
    let stored = files.stored_checksum(block);
    if let Some(bytes) = copy.and_then(|copy| copy.bytes_for(last.base, stored)) {
        files.restore_block(block * BLOCK, bytes).await?;
    }
    files.truncate(last.bytes).await?;
    Ok(files.unsaved_checksums())
}
