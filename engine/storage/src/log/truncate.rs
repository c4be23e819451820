//! Truncates a log: that of a follower that has diverged from its leader, or that of a stopped node.
//!
//! The bytes below the truncation point do not change, and journal entries from before the truncation are never replayed again.

use super::append::Clock;
use super::corruption::{invalid_data, is_corrupt_or_unreadable};
use super::epochs::EpochHistory;
use super::header_scan::HeaderScan;
use super::index::segment_path;
use super::intact::RawSegment;
use super::max_timestamp::MaxTimestamp;
use super::reset::FAILED_SWAP;
use super::restore::restore_last_block;
use super::segment::{SegmentFiles, remove_files};
use super::state::{PartitionState, SegmentState};
use super::transactions::TxnSpan;
use super::{LogState, PartitionLog, TailEntry, tail_chunk};
use crate::journal::PayloadLocation;
use crate::journal::entry::{EntryHeader, EntryKind};
use millrace_base::error::PartitionError;
use millrace_base::injected_bug::InjectedBug;
use millrace_records::BatchHeader;
use millrace_types::{LeaderEpoch, Offset};
use std::io;
use std::path::Path;

/// Why a log is truncated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TruncationReason {
    /// The records were never committed.
    Uncommitted,
    /// The records may be committed, but the other replicas either have them or have continued without them.
    Discarded,
    /// Recovery replays a truncation from the journal, which either completed or was interrupted by a crash.
    Replayed,
}

impl PartitionLog {
    /// Truncates the log at a batch boundary, in a new truncation generation. Nothing may append meanwhile.
    ///
    /// # Errors
    /// `to` is below the high watermark, and either the reason is [`TruncationReason::Uncommitted`] or `to` is below the log start offset.
    /// A failed segment swap has to be finished by a restart first. If storage fails, the log is offline from `to` on.
    pub async fn truncate_to(
        &self,
        to: Offset,
        generation: u32,
        reason: TruncationReason,
        clock: Clock,
    ) -> Result<(), PartitionError> {
        let durable = self.journal.wait_all_durable().await;
        durable.map_err(PartitionError::Storage)?;
        let _no_writeback = self.files_lock.acquire(1).await;
        if self.status.has_disk_failed() {
            return Err(PartitionError::DiskFailed);
        }
        if self.swaps.has_failed() {
            return Err(PartitionError::Storage(FAILED_SWAP.into()));
        }
        let (start, committed) = {
            let state = self.state.borrow();
            // The high watermark is not stored, but only committed records are compacted.
            let compacted = if reason == TruncationReason::Uncommitted {
                state.compaction.below
            } else {
                Offset::ZERO
            };
            (state.log_start, state.high_watermark().max(compacted))
        };
        let keeps_committed = reason == TruncationReason::Uncommitted
            && !InjectedBug::TruncateBelowHighWatermark.is_active();
        if to < committed && (keeps_committed || to < start) {
            return Err(PartitionError::Storage(format!(
                "cannot truncate to offset {to}: records below offset {committed} are committed"
            )));
        }
        let released = self.release_references(Offset::MAX).await;
        released.map_err(|error| PartitionError::Storage(error.to_string()))?;
        if self.status.is_deleted() {
            // The journal no longer keeps the batches below `to`.
            return Ok(());
        }
        let truncation = Truncation {
            log: self,
            to,
            generation,
            reason,
            clock,
        };
        let first = self.journal.next_sequence();
        let (kept, last) = truncation.write_to_journal();
        self.state.borrow_mut().pending_truncation = Some((first, last.sequence));
        match truncation.truncate_segments(last).await {
            Ok((new, unspilled)) => truncation.install(new, kept, &unspilled),
            Err(error) => {
                let mut state = self.state.borrow_mut();
                state.pending_truncation = None;
                state.truncation_generation = generation;
                state.offline_from = Some(state.offline_from.map_or(to, |from| from.min(to)));
                let last_kept = state
                    .segments
                    .slot_containing(to - 1)
                    .map(|slot| state.segments[slot].base);
                drop(state);
                last_kept
                    .into_iter()
                    .for_each(|base| self.corruption().on_read_error(base, &error));
                // One corrupt replica must not keep its node from starting.
                if reason == TruncationReason::Replayed && is_corrupt_or_unreadable(&error) {
                    tracing::error!(partition = %self.dir.display(), from = %to, %error, "partition offline: a truncated segment is corrupt");
                    return Ok(());
                }
                return Err(PartitionError::Storage(error.to_string()));
            }
        }
        Ok(())
    }
}

/// A truncation that has passed its checks, and whose caller holds the log's `files_lock`.
struct Truncation<'a> {
    log: &'a PartitionLog,
    to: Offset,
    generation: u32,
    reason: TruncationReason,
    clock: Clock,
}

impl Truncation<'_> {
    /// Truncates the segments once the journal is durable through `last`, and returns the state of what remains, and the transactions
    /// that return from files to memory.
    async fn truncate_segments(
        &self,
        last: PayloadLocation,
    ) -> io::Result<(LogState, Vec<TxnSpan>)> {
        let (to, now) = (self.to, self.clock.mono);
        {
            // Writeback cannot free a journal file until this truncation ends.
            let bytes = self.log.journal.backlog_bytes() as u64;
            let _urgent = self.log.journal.ring().growth_permit(bytes);
            let durable = self.log.journal.wait_durable(last.sequence).await;
            durable.map_err(io::Error::other)?;
        }
        let unspilled = self
            .log
            .aborted()
            .kept_by_truncation(to, self.reason)
            .await?;
        let mut state = self.log.checkpoint_state();
        // Segments that the state does not list have only journal-only batches, and the kept ones get a new segment.
        let mut unlisted = Vec::new();
        for (index, segment) in self.log.state.borrow_mut().segments.iter_mut().enumerate() {
            if index >= state.segments.len() && segment.has_file() {
                unlisted.push(segment.base);
                segment.files = None;
            }
            // If the truncation fails, writeback must not rely on blocks that it has removed.
            segment.write_through = None;
        }
        for base in unlisted {
            remove_files(&self.log.dir.path(), base).await?;
        }
        let sums = match self.reason {
            TruncationReason::Uncommitted | TruncationReason::Discarded => ChecksumSource::Stored,
            // The crash may have torn the stored checksums, but new ones would hide bit rot.
            TruncationReason::Replayed => {
                verify_kept_batches(&self.log.dir.path(), &state, to).await?;
                ChecksumSource::Recomputed
            }
        };
        truncate_offline(&self.log.dir.path(), &mut state, to, sums, async |_| Ok(())).await?;
        let sums = restore_last_block(&self.log.dir.path(), &state, None).await?;
        let mut new = LogState::restore(&state, now)?;
        new.close_restored(sums);
        Ok((new, unspilled))
    }

    /// Installs the truncated state, and re-adds the journal-only batches in `kept`.
    fn install(
        &self,
        mut new: LogState,
        kept: Vec<(BatchHeader, PayloadLocation)>,
        unspilled: &[TxnSpan],
    ) {
        let (to, clock) = (self.to, self.clock);
        new.truncation_generation = self.generation;
        let config = self.log.config();
        for (header, location) in kept {
            new.next_offset = header.base_offset;
            new.roll_if_due(&config, &header, clock);
            let interval = u64::from(config.index_interval_bytes);
            new.track_batch(
                &header,
                location.sequence,
                location.position,
                interval,
                clock.mono,
            );
        }
        new.unflushed.clear();
        new.epochs.truncate_to(to);
        {
            let mut state = self.log.state.borrow_mut();
            let committed = state.high_watermark().min(to).max(state.log_start);
            new.durable_end = new.next_offset;
            new.high_watermark = committed;
            new.purged_below = new.purged_below.min(state.purged_below);
            new.log_start = state.log_start;
            new.requested_log_start = state.requested_log_start;
            new.producers = std::mem::take(&mut state.producers);
            new.producers.truncate(to);
            new.transactions = std::mem::take(&mut state.transactions);
            new.transactions.truncate(to, unspilled);
            new.assert_offset_order();
            *state = new;
        }
        self.log.corruption().forget_from(to);
        // No swap may precede a checkpoint of this truncation: recovery would replay the truncation on the compacted segment.
        self.log.swaps.set_checkpoint_offset(Offset::ZERO);
        self.log.swaps.invalidate_reads();
    }

    /// Appends the truncation to the journal, followed by the journal-only batches below it, because entries of earlier generations are not
    /// replayed.
    fn write_to_journal(&self) -> (Vec<(BatchHeader, PayloadLocation)>, PayloadLocation) {
        let (to, generation) = (self.to, self.generation);
        let state = self.log.state.borrow();
        let entry = EntryHeader {
            kind: EntryKind::Truncate,
            partition: self.log.id,
            leader_epoch: LeaderEpoch::NONE,
            truncation_generation: generation,
            base_offset: to,
            skipped: 0,
            payload_bytes: 0,
        };
        let mut last = self.log.journal.append(&entry, &[], |_| {}, |_| None);
        let mut end = state.written_back_end();
        let journal_only = state.tail.iter().skip(state.tail_written_back);
        let is_kept = |entry: &&TailEntry| entry.next_offset() <= to;
        let mut kept = Vec::new();
        for entry in journal_only.take_while(is_kept) {
            let chunk =
                tail_chunk(&self.log.journal, entry).expect("journal-only buffers are retained");
            let batch: &[u8] = chunk.as_ref();
            let header = BatchHeader::parse(batch).expect("the batch was parsed at its append");
            let entry = EntryHeader {
                kind: EntryKind::Append,
                partition: self.log.id,
                leader_epoch: header.leader_epoch,
                truncation_generation: generation,
                base_offset: header.base_offset,
                skipped: u32::try_from(header.base_offset - end).unwrap_or(0),
                payload_bytes: batch.len() as u32,
            };
            end = header.next_offset();
            last = self.log.journal.append(&entry, batch, |_| {}, |_| None);
            kept.push((header, last));
        }
        (kept, last)
    }
}

/// Verifies, without block checksums, the batches below `to` in the segment that a truncation there shortens.
async fn verify_kept_batches(dir: &Path, state: &PartitionState, to: Offset) -> io::Result<()> {
    let shortened = state
        .segments
        .iter()
        .find(|s| s.base < to && to < s.next_offset);
    let Some(segment) = shortened.filter(|_| to > state.log_start) else {
        return Ok(());
    };
    let mut raw = RawSegment::open(dir, segment.base..segment.next_offset, segment.bytes).await?;
    let (mut position, mut offset) = (0, segment.base);
    while offset < to {
        let continues = |header: &BatchHeader| {
            let epoch = state
                .epochs
                .iter()
                .rfind(|(_, start)| *start <= header.base_offset);
            let is_deleted = header.base_offset < state.log_start;
            (offset..=offset.max(state.cleaned.gaps_below)).contains(&header.base_offset)
                && (is_deleted || epoch.is_none_or(|(epoch, _)| *epoch == header.leader_epoch))
        };
        let Some(header) = raw
            .batch_at(position)
            .await?
            .map(|batch| batch.header)
            .filter(continues)
        else {
            let what = format!(
                "{}: the batch at byte {position} is corrupt",
                segment_path(dir, segment.base, "log").display()
            );
            return Err(invalid_data(what));
        };
        (position, offset) = (position + header.size as u64, header.next_offset());
    }
    Ok(())
}

/// The source of the checksums of the blocks below the truncation point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChecksumSource {
    Stored,
    /// Recomputed, because the batches were verified.
    Recomputed,
}

/// Truncates the log of a partition that is not served at a batch boundary at or below `from`. Calls `keep` with the base offset of
/// each segment before it changes. Returns the new end. Can be repeated after a crash.
///
/// Drops the files of aborted transactions that reach `from`, so the caller has to load them first.
pub async fn truncate_offline(
    dir: &Path,
    state: &mut PartitionState,
    from: Offset,
    sums: ChecksumSource,
    keep: impl AsyncFn(Offset) -> io::Result<()>,
) -> io::Result<Offset> {
    state.offline_from = None;
    if from >= state.resume {
        truncate_producer_state(state, from);
        return Ok(state.resume);
    }
    let below = state.segments.iter().filter(|s| s.base < from).count();
    // At or below the log start offset, the remaining records are all deleted.
    let kept = if from <= state.log_start { 0 } else { below };
    for segment in state.segments.split_off(kept) {
        keep(segment.base).await?;
        remove_files(dir, segment.base).await?;
    }
    let mut end = state.segments.last().map_or(from, |s| s.next_offset);
    if let Some(last) = state.segments.last_mut().filter(|s| s.next_offset > from) {
        keep(last.base).await?;
        truncate_segment(dir, last, from, state.cleaned.gaps_below, sums).await?;
        end = last.next_offset;
        if last.bytes == 0 {
            let base = last.base;
            state.segments.pop();
            remove_files(dir, base).await?;
        }
    }
    // Records below the log start were deleted before.
    let end = end.max(state.log_start);
    state.resume = end;
    state.cleaned.below = state.cleaned.below.min(end);
    state.cleaned.gaps_below = state.cleaned.gaps_below.min(end);
    state.durable = end;
    // Invalidates the earlier journal entries.
    state.truncation_generation += 1;
    let epochs = EpochHistory::from_pairs(std::mem::take(&mut state.epochs));
    let mut epochs = epochs.ok_or_else(|| invalid_data("leader epochs are not increasing"))?;
    epochs.truncate_to(end);
    state.epochs = epochs.pairs().to_vec();
    truncate_producer_state(state, end);
    Ok(end)
}

/// Drops the producer and transaction state from `end` on: later batches cannot be duplicates of the truncated ones, and a transaction that
/// began there is neither open nor aborted.
pub(super) fn truncate_producer_state(state: &mut PartitionState, end: Offset) {
    for (_, batches) in &mut state.producers {
        batches.retain(|b| b.last_offset < end);
    }
    state.producers.retain(|(_, batches)| !batches.is_empty());
    state.packed_producers.truncate(end);
    // If a marker is lost, `read_committed` consumers stall there until the producer ends another transaction.
    let spans = state.transactions.iter();
    state.transactions = spans.filter_map(|span| span.truncated(end)).collect();
    state.aborted_files.retain(|file| file.last_marker < end);
}

/// Truncates a segment before the batch that holds `from`.
async fn truncate_segment(
    dir: &Path,
    segment: &mut SegmentState,
    from: Offset,
    gaps_below: Offset,
    sums: ChecksumSource,
) -> io::Result<()> {
    let (base, bytes) = (segment.base, segment.bytes);
    let files = match sums {
        ChecksumSource::Stored => {
            SegmentFiles::open(dir, base, bytes, &segment.sums, false).await?
        }
        ChecksumSource::Recomputed => {
            SegmentFiles::with_recomputed_checksums(dir, base, bytes).await?
        }
    };
    let mut scan = HeaderScan::new(&files, 0, segment.bytes);
    let mut newest = MaxTimestamp::none(segment.base);
    let mut shorter = SegmentState::finalized(base, 0, base, newest);
    while shorter.next_offset < from {
        let Some((position, header)) = scan.next().await? else {
            break;
        };
        let gap = (shorter.next_offset..=gaps_below).contains(&header.base_offset);
        if !(gap || header.base_offset == shorter.next_offset) || header.next_offset() > from {
            break;
        }
        shorter.bytes = position + header.size as u64;
        shorter.next_offset = header.next_offset();
        newest.observe(&header);
        shorter.max_timestamp_ms = newest.timestamp_ms;
        shorter.max_timestamp_offset = newest.batch_offset;
    }
    drop(scan);
    files.truncate(shorter.bytes).await?;
    files.rebuild_index(shorter.bytes).await?;
    shorter.sums = files.unsaved_checksums();
    *segment = shorter;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dirs::DataDirIndex;
    use crate::journal::Journal;
    use crate::journal::entry::JournalId;
    use crate::journal::ring::{Ring, RingConfig};
    use crate::log::LogState;
    use crate::log::location::LogLocation;
    use crate::log::producers::StoredBatch;
    use millrace_meta::TopicConfig;
    use millrace_rt::sim::{Sim, SimConfig};
    use millrace_rt::{self as rt, Class};
    use millrace_types::limits::JOURNAL_FIRST_FILE_BYTES;
    use millrace_types::{PartitionId, ProducerEpoch, TopicId};
    use std::rc::Rc;

    async fn empty_log() -> PartitionLog {
        let ring = Ring::create(RingConfig {
            dir: "/journal".into(),
            first_file_bytes: JOURNAL_FIRST_FILE_BYTES,
            file_bytes: JOURNAL_FIRST_FILE_BYTES,
            files_max: 3,
        });
        let ring = Rc::new(ring.await.unwrap());
        let on_failure = Box::new(|reason: &str| panic!("{reason}"));
        let journal = Journal::new(JournalId(1), 1, ring, 1 << 20, on_failure);
        journal.ring().start_filler();
        rt::spawn(Class::Storage, journal.clone().run());
        let id = PartitionId::new(TopicId([1; 16]), 0);
        PartitionLog::new(
            id,
            TopicConfig::defaults(),
            LogLocation::new("/t-0".into(), DataDirIndex::FIRST),
            journal,
            Rc::default(),
            Rc::default(),
        )
    }

    #[test]
    fn truncation_is_rejected_after_a_failed_swap() {
        Sim::new(1, SimConfig::default()).block_on(async {
            let log = empty_log().await;
            log.swaps.set_failed(true);
            let next = log.journal.next_sequence();
            let clock = Clock {
                wall_ms: rt::wall_ms(),
                mono: rt::now(),
            };
            for reason in [TruncationReason::Uncommitted, TruncationReason::Discarded] {
                let truncated = log.truncate_to(Offset::ZERO, 1, reason, clock).await;
                let error = truncated.unwrap_err().to_string();
                assert!(error.contains("restart the broker"), "{error}");
            }
            log.journal.wait_all_durable().await.unwrap();
            assert_eq!(log.journal.next_sequence(), next, "nothing is journaled");
            assert_eq!(log.state.borrow().truncation_generation, 0);
            assert!(!log.is_offline());
        });
    }

    #[test]
    fn truncation_drops_producer_and_transaction_state() {
        let batch = |last_offset| StoredBatch {
            epoch: ProducerEpoch::FIRST,
            first_sequence: 0,
            last_sequence: 0,
            base_offset: last_offset,
            last_offset,
            timestamp_ms: 0,
        };
        let span = |producer_id, first, last| TxnSpan {
            producer_id,
            epoch: ProducerEpoch::FIRST,
            first,
            last,
        };
        let mut state = PartitionState {
            producers: vec![
                (1, vec![batch(Offset(8)), batch(Offset(12))]),
                (2, vec![batch(Offset(11))]),
            ],
            transactions: vec![
                span(3, Offset(2), Offset(5)),
                span(4, Offset(6), Offset(15)),
                span(5, Offset(11), Offset(14)),
                span(6, Offset(7), Offset::NONE),
                span(7, Offset(13), Offset::NONE),
            ],
            ..empty_state()
        };
        truncate_producer_state(&mut state, Offset(10));
        assert_eq!(state.producers, [(1, vec![batch(Offset(8))])]);
        assert_eq!(
            state.transactions,
            [
                span(3, Offset(2), Offset(5)),
                span(4, Offset(6), Offset::NONE),
                span(6, Offset(7), Offset::NONE)
            ]
        );
    }

    fn empty_state() -> PartitionState {
        let state = LogState::at(Offset::ZERO);
        PartitionState {
            id: PartitionId::new(TopicId::NIL, 0),
            log_start: Offset::ZERO,
            durable: Offset::ZERO,
            truncation_generation: 0,
            offline_from: None,
            cleaned: state.compaction,
            epochs: Vec::new(),
            producers: Vec::new(),
            packed_producers: Default::default(),
            aborted_files: Default::default(),
            transactions: Vec::new(),
            segments: Vec::new(),
            resume: Offset::ZERO,
        }
    }
}
