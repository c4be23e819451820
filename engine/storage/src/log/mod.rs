//! The log of one partition: offsets, recent batches in memory, segments on disk, producers, transactions and leader epochs.
//!
//! An append goes to the shard's journal and is durable once the journal has flushed it. *Writeback* later copies durable batches from
//! the journal's memory to the segments. The log knows nothing of nodes or roles: see the engine's `Replica`.
//!
//! [`PartitionLog`] keeps its state private. Other modules read it through snapshots such as [`summary::LogSummary`], so none of them can
//! hold a borrow across an await. Parts with state of their own, such as [`LocalSegments`](segments::LocalSegments) and
//! [`Corruption`](corruption::Corruption), borrow the log.
//!
//! Invariant: log start <= high watermark <= durable end <= log end, and only durable records are written back.

pub mod aborted;
pub mod active_index;
pub mod age;
pub mod append;
mod cached_reads;
pub mod checksums;
pub mod compact;
pub mod consumer_view;
pub mod corruption;
pub mod decompress;
pub mod deletion;
pub mod derived;
pub mod directory;
pub mod epochs;
pub mod erasure;
pub mod finalize;
pub mod follower_append;
pub mod footprint;
mod gather;
pub mod header_scan;
pub mod index;
pub mod intact;
pub mod io_progress;
pub mod location;
pub(crate) mod marker;
pub mod max_timestamp;
mod mirrored;
pub mod moves;
pub(crate) mod open_files;
pub mod patch;
pub mod pieces;
pub mod pool;
pub mod producers;
pub mod read;
pub mod read_cache;
mod read_cursors;
pub mod recompress;
pub mod references;
pub mod reindex;
pub mod removal;
pub mod repair_markers;
pub mod reset;
pub mod restore;
pub(crate) mod retention;
pub(crate) mod seal;
pub mod segment;
pub mod segments;
pub mod state;
pub(crate) mod status;
pub mod stranded;
pub mod summary;
mod tail_search;
#[cfg(test)]
mod tests;
pub mod tier;
pub mod time_lookup;
pub mod transactions;
pub mod truncate;
pub mod validate;
pub mod watchlist;
pub mod write_through;
pub mod writeback;

use crate::journal::Journal;
use crate::requests::RecordChunk;
use corruption::CorruptSegments;
use deletion::{DroppedSegments, SegmentDeletions};
use epochs::EpochHistory;
use location::LogLocation;
use millrace_meta::TopicConfig;
use millrace_rt::{Mono, Semaphore};
use millrace_types::{JournalSequence, Offset, PartitionId};
use producers::ProducerStates;
use segments::{CarriedBlock, LocalSegmentsState, Segment, Segments, SwapState};
use state::CompactionProgress;
use status::LogStatus;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use transactions::Transactions;
use write_through::{UnpreparedLogs, WriteThroughState};

/// A batch of the log's *tail*: the recent batches that are still in the journal's memory. Each entry takes 40 bytes.
#[derive(Clone, Copy, Debug)]
struct TailEntry {
    base_offset: Offset,
    max_timestamp_ms: i64,
    sequence: JournalSequence,
    /// Where the batch starts in the buffer of journal commit `sequence`.
    buffer_position: u32,
    bytes: u32,
    segment_position: u32,
    /// The batch's last offset minus its base offset.
    last_offset_delta: u32,
}

impl TailEntry {
    fn next_offset(&self) -> Offset {
        self.base_offset + i64::from(self.last_offset_delta) + 1
    }

    fn segment_end(&self) -> u64 {
        u64::from(self.segment_position) + u64::from(self.bytes)
    }
}

/// Appended records whose journal commit is not flushed yet.
#[derive(Clone, Copy, Debug)]
struct UnflushedAppends {
    sequence: JournalSequence,
    end: Offset,
    /// When the first of them was appended.
    since: Mono,
}

/// The offsets, segments and producers of a log. Private to this module tree, and borrowed only between awaits.
#[derive(Default)]
struct LogState {
    /// The first offset that may be read from this log: see [`tier`]. Retention and DeleteRecords raise it once the change is durable.
    log_start: Offset,
    /// The log start that is being made durable. It takes effect, and is reported, only afterwards.
    requested_log_start: Offset,
    /// The log end: the offset of the next appended record. Records below it may be in memory only.
    next_offset: Offset,
    /// The journal has flushed the records below this offset.
    durable_end: Offset,
    /// The records below this offset are committed: acknowledged to `acks=all`, and visible to consumers.
    high_watermark: Offset,
    /// Appends that are not durable yet, oldest first.
    unflushed: VecDeque<UnflushedAppends>,
    epochs: EpochHistory,
    producers: ProducerStates,
    transactions: Transactions,
    segments: Segments,
    /// Batches in the journal's memory, oldest first. Journal-only batches are never evicted.
    tail: VecDeque<TailEntry>,
    /// The number of entries at the front of `tail` that are entirely written back.
    tail_written_back: usize,
    /// Incremented by each truncation or reset. Journal entries of an earlier generation are not replayed.
    truncation_generation: u32,
    /// While a truncation is not applied to the segments yet: the journal sequences of its first and last entry.
    pending_truncation: Option<(JournalSequence, JournalSequence)>,
    compaction: CompactionProgress,
    /// Compaction may have removed tombstones and transaction markers below this offset, so a replica whose log ends below it cannot
    /// catch up incrementally. Not stored: a restart assumes `compaction.gaps_below`.
    purged_below: Offset,
    /// The first offset of corrupt acknowledged data: nothing from there on is served.
    offline_from: Option<Offset>,
}

/// The log of a partition and its files, on the shard that owns the partition.
pub struct PartitionLog {
    pub id: PartitionId,
    config: RefCell<Arc<TopicConfig>>,
    pub dir: LogLocation,
    journal: Rc<Journal>,
    state: RefCell<LogState>,
    /// Held to write, roll, swap or delete files.
    pub files_lock: Semaphore,
    pub status: LogStatus,
    pub tier: tier::TierLink,
    pub swaps: SwapState,
    local_segments: LocalSegmentsState,
    corrupt_segments: CorruptSegments,
    dropped_segments: DroppedSegments,
    deletions: Rc<SegmentDeletions>,
    write_through: WriteThroughState,
    /// The segment whose future timestamp was logged last.
    future_timestamp_logged: Cell<Option<Offset>>,
    pub watch_entry: watchlist::WatchEntry,
}

impl PartitionLog {
    /// Creates an empty log that begins at offset 0.
    pub fn new(
        id: PartitionId,
        config: Arc<TopicConfig>,
        dir: LogLocation,
        journal: Rc<Journal>,
        deletions: Rc<SegmentDeletions>,
        unprepared: Rc<UnpreparedLogs>,
    ) -> PartitionLog {
        PartitionLog {
            id,
            config: RefCell::new(config),
            dir,
            journal,
            state: RefCell::new(LogState::at(Offset::ZERO)),
            files_lock: Semaphore::new(1),
            status: LogStatus::default(),
            tier: tier::TierLink::default(),
            swaps: SwapState::default(),
            local_segments: LocalSegmentsState::default(),
            corrupt_segments: CorruptSegments::default(),
            dropped_segments: DroppedSegments::default(),
            deletions,
            write_through: WriteThroughState::new(unprepared),
            future_timestamp_logged: Cell::new(None),
            watch_entry: watchlist::WatchEntry::default(),
        }
    }

    pub fn config(&self) -> Arc<TopicConfig> {
        self.config.borrow().clone()
    }

    pub fn set_config(&self, config: Arc<TopicConfig>) {
        self.config.replace(config);
    }

    /// `<topic>-<partition>`, for log messages.
    fn name(&self) -> String {
        let path = self.dir.path();
        let name = path.file_name().unwrap_or_default();
        name.to_string_lossy().into_owned()
    }

    pub fn log_start(&self) -> Offset {
        self.state.borrow().log_start
    }

    pub fn high_watermark(&self) -> Offset {
        self.state.borrow().high_watermark
    }

    pub fn durable_end(&self) -> Offset {
        self.state.borrow().durable_end
    }

    pub fn log_end(&self) -> Offset {
        self.state.borrow().next_offset
    }

    /// Marks the appends up to journal sequence `sequence` as durable. Returns whether there were any.
    #[inline]
    pub fn on_journal_flushed(&self, sequence: JournalSequence) -> bool {
        self.state.borrow_mut().on_journal_flushed(sequence)
    }

    /// Raises the high watermark to the offset that `committed` derives from the durable end, if that is higher. Returns whether it moved.
    /// `committed` must not access the log.
    #[inline]
    pub fn advance_high_watermark(&self, committed: impl FnOnce(Offset) -> Offset) -> bool {
        let mut state = self.state.borrow_mut();
        let committed = committed(state.durable_end);
        state.advance_high_watermark(committed)
    }

    /// The journal sequence of the oldest journal-only batch or pending truncation.
    pub fn first_journal_only(&self) -> Option<JournalSequence> {
        self.state.borrow().first_journal_only()
    }

    /// The journal sequences of the journal-only batches, including the copies that a pending truncation keeps.
    pub fn journal_only_sequences(&self) -> Vec<JournalSequence> {
        let state = self.state.borrow();
        let journal_only = state.tail.iter().skip(state.tail_written_back);
        let mut sequences: Vec<_> = journal_only.map(|entry| entry.sequence).collect();
        sequences.dedup();
        if let Some((first, last)) = state.pending_truncation {
            sequences.extend((first.0..=last.0).map(JournalSequence));
        }
        sequences
    }

    /// The journal sequence of the newest batch in the journal's memory.
    pub fn last_sequence(&self) -> Option<JournalSequence> {
        self.state.borrow().tail.back().map(|entry| entry.sequence)
    }

    /// Removes the tail entries whose buffers the journal has evicted.
    pub fn trim_evicted(&self) {
        let retained_first = self.journal.first_cached();
        self.state.borrow_mut().trim_evicted(retained_first);
    }
}

impl LogState {
    /// An empty log that begins at `offset`.
    fn at(offset: Offset) -> LogState {
        LogState {
            log_start: offset,
            requested_log_start: offset,
            next_offset: offset,
            durable_end: offset,
            high_watermark: offset,
            ..LogState::default()
        }
    }

    fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Marks the appends up to journal sequence `sequence` as durable. Returns whether there were any.
    #[inline]
    fn on_journal_flushed(&mut self, sequence: JournalSequence) -> bool {
        let mut end = None;
        while self
            .unflushed
            .front()
            .is_some_and(|p| p.sequence <= sequence)
        {
            end = self.unflushed.pop_front().map(|p| p.end);
        }
        let Some(end) = end else { return false };
        let before = std::mem::replace(&mut self.durable_end, end);
        assert!(
            end >= before,
            "durable end went back from {before} to {end}"
        );
        true
    }

    /// Raises the high watermark to `committed`, if that is higher. Returns whether it moved.
    #[inline]
    fn advance_high_watermark(&mut self, committed: Offset) -> bool {
        let has_moved = committed > self.high_watermark;
        self.high_watermark = self.high_watermark.max(committed);
        self.assert_offset_order();
        has_moved
    }

    /// The *local log start*: the first offset on this disk, which is the base offset of the first segment or else the log end. It is below
    /// the log start offset while that segment has deleted records, and above it if a follower began after a gap that compaction left.
    fn local_log_start(&self) -> Offset {
        self.segments.first().map_or(self.next_offset, |s| s.base)
    }

    /// The last stable offset: transactions below it have ended.
    fn last_stable(&self) -> Offset {
        let high_watermark = self.high_watermark;
        let unstable = self.transactions.first_unstable(high_watermark);
        // Records may be deleted while their transaction is open.
        let stable = unstable.map_or(high_watermark, |first| first.min(high_watermark));
        stable.max(self.log_start)
    }

    /// The end of the batches that are entirely written back, and of any gap after them. It may thus be above the durable end.
    fn written_back_end(&self) -> Offset {
        self.tail
            .get(self.tail_written_back)
            .map_or(self.next_offset, |e| e.base_offset)
    }

    /// The journal sequence of the oldest journal-only batch or pending truncation.
    fn first_journal_only(&self) -> Option<JournalSequence> {
        let journal_only = self.tail.get(self.tail_written_back).map(|e| e.sequence);
        journal_only
            .into_iter()
            .chain(self.pending_truncation.map(|(first, _)| first))
            .min()
    }

    /// Asserts that log start <= high watermark <= durable end <= log end.
    fn assert_offset_order(&self) {
        let durable = self.durable_end;
        let high_watermark = self.high_watermark();
        assert!(
            self.log_start <= high_watermark,
            "log start {} > {high_watermark}",
            self.log_start
        );
        assert!(
            high_watermark <= durable,
            "high watermark {high_watermark} > durable {durable}"
        );
        assert!(
            durable <= self.next_offset,
            "durable {durable} > end {}",
            self.next_offset
        );
        assert!(self.last_stable() <= high_watermark);
    }

    /// Removes tail entries whose buffers the journal has evicted.
    fn trim_evicted(&mut self, retained_first: JournalSequence) {
        while self.tail_written_back > 0
            && self
                .tail
                .front()
                .is_some_and(|e| e.sequence < retained_first)
        {
            self.tail.pop_front();
            self.tail_written_back -= 1;
        }
        if self.tail.len() <= self.tail.capacity() / 4 {
            self.tail.shrink_to(2 * self.tail.len());
        }
    }
}

/// The bytes of a batch in the journal's memory.
fn tail_chunk(journal: &Journal, entry: &TailEntry) -> Option<RecordChunk> {
    let buf = journal.buffer(entry.sequence)?;
    let start = entry.buffer_position as usize;
    Some(RecordChunk::Tail(buf, start..start + entry.bytes as usize))
}
