//! The log of one partition: offsets, recent batches in memory, segments on disk, producers, transactions and leader epochs.
//!
//! An append goes to the shard's journal and is durable once the journal has flushed it. *Writeback* later copies durable batches from
//! the journal's memory to the segments. The log knows nothing of nodes or roles: see [`crate::replica`].
//!
//! Invariant: log start <= high watermark <= durable end <= log end, and only durable records are written back.

pub mod age;
pub mod append;
pub mod checksums;
pub mod compact;
pub mod consumer_view;
pub mod corruption;
pub mod decompress;
pub mod deletion;
pub mod directory;
pub mod epochs;
pub mod files;
pub mod follower_append;
pub mod footprint;
mod gather;
pub mod header_scan;
pub mod index;
pub mod intact;
pub mod location;
pub mod marker;
pub mod max_timestamp;
pub mod moves;
pub mod open_files;
pub mod patch;
pub mod pool;
pub mod producers;
pub mod read;
pub mod recompress;
pub mod references;
pub mod removal;
pub(crate) mod repair_markers;
pub mod reset;
pub mod restore;
pub mod retention;
pub mod segment;
pub mod state;
pub mod stranded;
mod tail_search;
#[cfg(test)]
mod tests;
pub mod time_lookup;
pub mod transactions;
pub mod truncate;
pub mod validate;
pub mod watchlist;
pub mod write_through;
pub mod writeback;

use crate::journal::Journal;
use crate::meta::TopicConfig;
use crate::requests::RecordChunk;
use crate::rt::{Mono, Semaphore};
use crate::types::{JournalSequence, LeaderEpoch, Offset, PartitionId};
use deletion::SegmentDeletions;
use epochs::EpochHistory;
use index::SegmentIndex;
use location::LogLocation;
use producers::ProducerStates;
use segment::{SegmentFiles, UnsavedChecksums};
use state::CompactionProgress;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use transactions::Transactions;
use write_through::{LargeAppends, SegmentWriteThrough, UnpreparedLogs};

/// A batch of the log's *tail*: the recent batches that are still in the journal's memory. Each entry takes 40 bytes.
#[derive(Clone, Copy, Debug)]
pub struct TailEntry {
    pub base_offset: Offset,
    pub max_timestamp_ms: i64,
    pub sequence: JournalSequence,
    /// Where the batch starts in the buffer of journal commit `sequence`.
    pub buffer_position: u32,
    pub bytes: u32,
    pub segment_position: u32,
    /// The batch's last offset minus its base offset.
    pub last_offset_delta: u32,
}

impl TailEntry {
    pub fn next_offset(&self) -> Offset {
        self.base_offset + i64::from(self.last_offset_delta) + 1
    }

    pub fn segment_end(&self) -> u64 {
        u64::from(self.segment_position) + u64::from(self.bytes)
    }
}

/// Appended records whose journal commit is not flushed yet.
#[derive(Clone, Copy, Debug)]
pub struct UnflushedAppends {
    pub sequence: JournalSequence,
    pub end: Offset,
    /// When the first of them was appended.
    pub since: Mono,
}

/// A carry-over: the data in a segment's partly filled last block, copied to the journal at `sequence` in case a rewrite tears the block.
#[derive(Clone)]
pub struct CarriedBlock {
    pub block_position: u64,
    pub bytes: Vec<u8>,
    pub sequence: JournalSequence,
}

/// The in-memory state of a segment. Sizes are in bytes.
pub struct Segment {
    pub base: Offset,
    /// The size of the segment, including journal-only bytes: those that are not written back yet.
    pub bytes: u64,
    /// Bytes written back and flushed: whole blocks, or all bytes if the last block is padded.
    pub disk_bytes: u64,
    pub next_offset: Offset,
    pub max_timestamp_ms: i64,
    /// Base offset of the batch with the largest timestamp.
    pub max_timestamp_offset: Offset,
    /// The largest timestamp, and the base offset of its batch, among the batches that are written back.
    pub disk_max_timestamp: (i64, Offset),
    pub opened_at: Mono,
    /// Timestamp of the first batch; -1 if it has none. `None` if the batch predates the restart and was not read yet.
    pub first_timestamp_ms: Option<i64>,
    /// The random part of `segment.ms`, by which the segment rolls earlier.
    pub jitter_ms: u64,
    /// Wall time of the last write, for segments without timestamps. `None` until it is loaded from the file.
    pub last_modified_ms: Option<i64>,
    /// Accepts no more appends: the segment was rolled, or closed after a crash.
    pub closed: bool,
    /// Closed, entirely written back, truncated to its size and indexed. Also set for a corrupt segment, whose files must stay untouched.
    pub finalized: bool,
    /// Index of the bytes from `index_from` on, which is 0 unless the segment was restored or finalized. The index files cover the rest.
    pub index: SegmentIndex,
    pub index_from: u64,
    /// Block checksums for the checkpoint, as of the last flush of the files. Kept while the files are closed, too.
    pub checksums: UnsavedChecksums,
    /// Copy of the padded block that is about to be rewritten. Kept until the rewrite succeeds: a retry must not read a
    /// block that the first attempt may have torn, or fill the journal with more copies.
    pub carry_over: Option<CarriedBlock>,
    pub write_through: Option<Box<SegmentWriteThrough>>,
    pub files: Option<Rc<SegmentFiles>>,
}

impl Segment {
    pub fn new(base: Offset, opened: Mono) -> Segment {
        Segment {
            base,
            bytes: 0,
            disk_bytes: 0,
            next_offset: base,
            max_timestamp_ms: -1,
            max_timestamp_offset: base,
            disk_max_timestamp: (-1, base),
            opened_at: opened,
            first_timestamp_ms: None,
            jitter_ms: 0,
            last_modified_ms: None,
            closed: false,
            finalized: false,
            index: SegmentIndex::default(),
            index_from: 0,
            checksums: UnsavedChecksums::default(),
            carry_over: None,
            write_through: None,
            files: None,
        }
    }
}

/// The offsets, segments and producers of a log. Borrowed only between awaits.
pub struct LogState {
    /// The first offset that consumers may fetch. Retention and DeleteRecords raise it once the change is durable.
    pub log_start: Offset,
    /// The log start that is being made durable. It takes effect, and is reported, only afterwards.
    pub requested_log_start: Offset,
    /// The log end: the offset of the next appended record. Records below it may be in memory only.
    pub next_offset: Offset,
    /// The journal has flushed the records below this offset.
    durable_end: Offset,
    /// The records below this offset are committed: acknowledged to `acks=all`, and visible to consumers.
    high_watermark: Offset,
    /// Appends that are not durable yet, oldest first.
    pub unflushed: VecDeque<UnflushedAppends>,
    pub epochs: EpochHistory,
    pub producers: ProducerStates,
    pub transactions: Transactions,
    /// Ordered by base offset. The last one takes appends unless it is closed.
    pub segments: VecDeque<Segment>,
    /// Batches in the journal's memory, oldest first. Journal-only batches are never evicted.
    pub tail: VecDeque<TailEntry>,
    /// The number of entries at the front of `tail` that are entirely written back.
    pub tail_written_back: usize,
    /// Incremented by each truncation or reset. Journal entries of an earlier generation are not replayed.
    pub truncation_generation: u32,
    /// While a truncation is not applied to the segments yet: the journal sequence at which its entries begin.
    pub pending_truncation: Option<JournalSequence>,
    pub compaction: CompactionProgress,
    /// Compaction may have removed tombstones and transaction markers below this offset, so a replica whose log ends below it cannot
    /// catch up incrementally. Not stored: a restart assumes `compaction.gaps_below`.
    pub purged_below: Offset,
    /// The first offset of corrupt acknowledged data: nothing from there on is served.
    pub offline_from: Option<Offset>,
}

/// The log of a partition and its files, on the shard that owns the partition.
pub struct PartitionLog {
    pub id: PartitionId,
    config: RefCell<Arc<TopicConfig>>,
    pub dir: LogLocation,
    journal: Rc<Journal>,
    pub state: RefCell<LogState>,
    /// Held to write, roll, swap or delete files.
    pub files_lock: Semaphore,
    /// Whether the partition is in the shard's list of logs to write back.
    pub dirty: Cell<bool>,
    /// The partition was deleted.
    pub deleted: Cell<bool>,
    /// The data directory of the segments or of the journal has failed. Unlike corruption, this is never stored.
    pub disk_failed: Cell<bool>,
    /// The segments that could not be read: see [`PartitionLog::on_read_error`].
    corrupt_segments: RefCell<BTreeMap<Offset, corruption::RepairStatus>>,
    /// The directory exists and has this partition's topic ID.
    directory_claimed: Cell<bool>,
    /// The partition was deleted, and `dir` may belong to a new topic of the same name.
    directory_released: Cell<bool>,
    /// Incremented before and after compaction swaps in rewritten segments or a move switches directories, so odd meanwhile; a truncation
    /// or reset adds two. If it changed since a read was planned, the read may have mixed old and new files.
    pub swap_version: Cell<u64>,
    /// A swap may have started and not finished. Nothing is compacted until the next startup has finished it.
    swap_failed: Cell<bool>,
    /// Files of segments that a failed swap could not replace: reads keep using them.
    failed_swap_files: RefCell<Vec<Rc<SegmentFiles>>>,
    /// The offset at which replay resumes after the latest durable checkpoint, which lists all segments below it. Zero if the log has
    /// been truncated since.
    pub checkpoint_offset: Cell<Offset>,
    /// Base offsets of segments that left the log and whose files are not deleted yet.
    dropped_segments: RefCell<BTreeSet<Offset>>,
    deletions: Rc<SegmentDeletions>,
    unprepared: Rc<UnpreparedLogs>,
    large_appends: Cell<LargeAppends>,
    /// The segment whose future timestamp was logged last.
    future_timestamp_logged: Cell<Option<Offset>>,
    /// Segments that were opened and are not in the shard's list of open files yet.
    newly_opened_segments: RefCell<Vec<Offset>>,
    pub watch_entry: watchlist::WatchEntry,
}

impl PartitionLog {
    pub fn new(
        id: PartitionId,
        config: Arc<TopicConfig>,
        dir: LogLocation,
        journal: Rc<Journal>,
        deletions: Rc<SegmentDeletions>,
        unprepared: Rc<UnpreparedLogs>,
        state: LogState,
    ) -> PartitionLog {
        state.assert_offset_order();
        PartitionLog {
            id,
            config: RefCell::new(config),
            dir,
            journal,
            state: RefCell::new(state),
            files_lock: Semaphore::new(1),
            dirty: Cell::new(false),
            deleted: Cell::new(false),
            disk_failed: Cell::new(false),
            corrupt_segments: RefCell::default(),
            directory_claimed: Cell::new(false),
            directory_released: Cell::new(false),
            swap_version: Cell::new(0),
            swap_failed: Cell::new(false),
            failed_swap_files: RefCell::default(),
            checkpoint_offset: Cell::new(Offset::ZERO),
            dropped_segments: RefCell::default(),
            deletions,
            unprepared,
            large_appends: Cell::default(),
            future_timestamp_logged: Cell::new(None),
            newly_opened_segments: RefCell::default(),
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

    /// Takes the list of segments that were opened since the last call.
    pub fn take_newly_opened_segments(&self) -> Vec<Offset> {
        self.newly_opened_segments.take()
    }

    /// The size of all segments, including journal-only bytes.
    pub fn bytes(&self) -> u64 {
        self.state.borrow().segments.iter().map(|s| s.bytes).sum()
    }
}

impl LogState {
    /// An empty log that begins at offset 0.
    pub fn empty() -> LogState {
        LogState::at(Offset::ZERO)
    }

    pub fn at(offset: Offset) -> LogState {
        LogState {
            log_start: offset,
            requested_log_start: offset,
            next_offset: offset,
            durable_end: offset,
            high_watermark: offset,
            unflushed: VecDeque::new(),
            epochs: EpochHistory::default(),
            producers: ProducerStates::default(),
            transactions: Transactions::default(),
            segments: VecDeque::new(),
            tail: VecDeque::new(),
            tail_written_back: 0,
            truncation_generation: 0,
            pending_truncation: None,
            compaction: CompactionProgress::default(),
            purged_below: Offset::ZERO,
            offline_from: None,
        }
    }

    /// See [`EpochHistory::latest_common`].
    pub fn common_epoch(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.epochs.latest_common(epoch, self.next_offset)
    }

    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    pub fn durable_end(&self) -> Offset {
        self.durable_end
    }

    /// Marks the appends up to journal sequence `sequence` as durable. Returns whether there were any.
    #[inline]
    pub fn on_journal_flushed(&mut self, sequence: JournalSequence) -> bool {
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
    pub fn advance_high_watermark(&mut self, committed: Offset) -> bool {
        let has_moved = committed > self.high_watermark;
        self.high_watermark = self.high_watermark.max(committed);
        self.assert_offset_order();
        has_moved
    }

    /// The last stable offset: transactions below it have ended.
    pub fn last_stable(&self) -> Offset {
        let high_watermark = self.high_watermark;
        let unstable = self.transactions.first_unstable(high_watermark);
        // Records may be deleted while their transaction is open.
        let stable = unstable.map_or(high_watermark, |first| first.min(high_watermark));
        stable.max(self.log_start)
    }

    /// The end of the batches that are entirely written back.
    pub fn written_back_end(&self) -> Offset {
        self.tail
            .get(self.tail_written_back)
            .map_or(self.next_offset, |e| e.base_offset)
    }

    /// The journal sequence of the oldest journal-only batch or pending truncation.
    pub fn first_journal_only(&self) -> Option<JournalSequence> {
        let journal_only = self.tail.get(self.tail_written_back).map(|e| e.sequence);
        journal_only
            .into_iter()
            .chain(self.pending_truncation)
            .min()
    }

    /// Asserts that log start <= high watermark <= durable end <= log end.
    pub fn assert_offset_order(&self) {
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
    pub fn trim_evicted(&mut self, retained_first: JournalSequence) {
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

    /// Index in `segments` of the one that covers `offset`.
    pub fn segment_index_containing(&self, offset: Offset) -> Option<usize> {
        let after = self.segments.partition_point(|s| s.base <= offset);
        after.checked_sub(1)
    }

    /// Index in `segments` of the one with this base offset; None if it was deleted.
    pub fn segment_index_by_base(&self, base: Offset) -> Option<usize> {
        self.segments.binary_search_by_key(&base, |s| s.base).ok()
    }

    /// The segment with this base offset; None if it was deleted.
    pub fn segment(&self, base: Offset) -> Option<&Segment> {
        self.segment_index_by_base(base)
            .map(|index| &self.segments[index])
    }

    pub fn segment_mut(&mut self, base: Offset) -> Option<&mut Segment> {
        self.segment_index_by_base(base)
            .map(|index| &mut self.segments[index])
    }
}

/// The bytes of a batch in the journal's memory.
pub fn tail_chunk(journal: &Journal, entry: &TailEntry) -> Option<RecordChunk> {
    let buf = journal.buffer(entry.sequence)?;
    let start = entry.buffer_position as usize;
    Some(RecordChunk::Tail(buf, start..start + entry.bytes as usize))
}
