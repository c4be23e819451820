//! The log's part of *write-through*: when the journal begins to write a group, whole blocks of a log's batches go straight to their segment,
//! and the journal stores [references](crate::journal::write_through) to them.
//!
//! The batches still count as journal-only until writeback, which skips the blocks. Write-through and writeback never write the same
//! block: each leaves alone the blocks that the other has planned.

use super::checksums::block_checksum;
use super::gather::Gather;
use super::segment::SegmentFiles;
use super::segments::SegmentSlot;
use super::{LogState, PartitionLog, Segment};
use crate::journal::device::OperationCosts;
use crate::journal::digest::{Reference, SegmentName};
use crate::journal::write_through::SegmentWrite;
use millrace_base::injected_bug::InjectedBug;
use millrace_rt::{self as rt, Mono, Notify, Overwritable};
use millrace_types::limits::{BLOCK_BYTES, IO_BYTES_MAX};
use millrace_types::{JournalSequence, Offset, PartitionId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::ops::{Range, RangeInclusive};
use std::rc::Rc;
use std::time::Duration;

const BLOCK: u64 = BLOCK_BYTES as u64;
/// The half-life of [`LargeAppends`].
const HALF_LIFE: Duration = Duration::from_secs(120);
/// A log recycles files of up to this many times its [`LargeAppends`]. It would pin the unused part of a larger file for a long time.
const RECYCLED_SIZE_FACTOR: u64 = 4;

/// The kinds of blocks that a write may go to, from the cheapest to the most expensive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum BlockKind {
    /// Written before, and covered by the journal's flush.
    SharedFlush,
    /// Written before, in a file that needs its own flush.
    Recycled,
    /// The flush also has to commit the file system's metadata.
    New,
}

impl BlockKind {
    fn of(overwritable: Overwritable, end: u64) -> BlockKind {
        let is_new = end > overwritable.bytes && !InjectedBug::NewBlocksShareFlush.is_active();
        if is_new {
            BlockKind::New
        } else if overwritable.shares_flush {
            BlockKind::SharedFlush
        } else {
            BlockKind::Recycled
        }
    }

    /// The bytes that a log needs in a group to be written through: keeping them out of the journal has to pay for a write of their own.
    fn bytes_min(self, costs: OperationCosts) -> u64 {
        let flush_bytes = match self {
            BlockKind::SharedFlush => 0,
            BlockKind::Recycled => costs.flush_bytes,
            BlockKind::New => costs.allocating_flush_bytes,
        };
        (costs.write_bytes + flush_bytes).max(BLOCK)
    }
}

/// The bytes that a log has had in groups that were large enough for write-through, halved every [`HALF_LIFE`].
#[derive(Clone, Copy, Default, Debug)]
struct LargeAppends {
    bytes: u64,
    /// The number of half-lives on the monotonic clock when `bytes` was updated.
    period: u64,
}

impl LargeAppends {
    fn plus(self, bytes: u64, now: Mono) -> LargeAppends {
        let period = now.as_nanos() / HALF_LIFE.as_nanos() as u64;
        let halvings = (period - self.period).min(63);
        LargeAppends {
            bytes: (self.bytes >> halvings) + bytes,
            period,
        }
    }
}

/// Blocks of a segment that one group writes through. They are flushed once `sequence` is durable.
#[derive(Clone, Debug)]
pub(super) struct WrittenBlocks {
    pub bytes: Range<u64>,
    pub sequence: JournalSequence,
    /// Empty until the write has succeeded.
    pub checksums: Vec<u32>,
}

/// The write-through state of a segment.
#[derive(Default, Debug)]
pub struct SegmentWriteThrough {
    /// The log file has a durable name and may hold referenced bytes, even if nothing is written back yet.
    pub(super) has_file: bool,
    /// The file could not be prepared or written, so the segment's batches go to the journal.
    has_failed: bool,
    /// In order and disjoint. Writeback removes them as it passes.
    pub(super) written: VecDeque<WrittenBlocks>,
    /// The end of the blocks that writeback has planned.
    pub(super) writeback_end: u64,
    /// The last commit that may reference the segment.
    last_reference: JournalSequence,
}

impl SegmentWriteThrough {
    pub(super) fn memory_bytes(&self) -> usize {
        let checksums = self.written.iter().map(|w| size_of_val(&w.checksums[..]));
        size_of::<Self>()
            + self.written.capacity() * size_of::<WrittenBlocks>()
            + checksums.sum::<usize>()
    }
}

impl Segment {
    /// Whether the segment has a log file with bytes that must be kept.
    pub(super) fn has_file(&self) -> bool {
        self.disk_bytes > 0 || self.write_through.as_ref().is_some_and(|w| w.has_file)
    }

    fn write_through_mut(&mut self) -> &mut SegmentWriteThrough {
        self.write_through.get_or_insert_default()
    }
}

/// The logs of a shard whose active segment has to be prepared for write-through.
#[derive(Default)]
pub struct UnpreparedLogs {
    ids: RefCell<BTreeSet<PartitionId>>,
    added: Notify,
}

impl UnpreparedLogs {
    /// Waits for up to `count` partitions.
    pub async fn take(&self, count: usize) -> Vec<PartitionId> {
        loop {
            let added = self.added.notified();
            let first = std::iter::from_fn(|| self.ids.borrow_mut().pop_first());
            let ids: Vec<PartitionId> = first.take(count).collect();
            if !ids.is_empty() {
                return ids;
            }
            added.await;
        }
    }

    fn add(&self, id: PartitionId) {
        if self.ids.borrow_mut().insert(id) {
            self.added.notify_all();
        }
    }
}

/// Whether the log is in the data directory of its journal. Only then may it write through: a journal must never depend on another
/// disk for its records.
pub(super) fn is_at_home(log: &PartitionLog) -> bool {
    log.dir.data_dir() == log.deletions.home_dir()
}

pub(super) struct WriteThroughState {
    unprepared: Rc<UnpreparedLogs>,
    large_appends: Cell<LargeAppends>,
}

impl WriteThroughState {
    pub(super) fn new(unprepared: Rc<UnpreparedLogs>) -> WriteThroughState {
        WriteThroughState {
            unprepared,
            large_appends: Cell::default(),
        }
    }
}

/// Prepares and plans the write-through of a log.
#[derive(Clone, Copy)]
pub struct WriteThrough<'a> {
    log: &'a Rc<PartitionLog>,
    state: &'a WriteThroughState,
}

impl PartitionLog {
    #[inline]
    pub fn write_through(self: &Rc<Self>) -> WriteThrough<'_> {
        WriteThrough {
            log: self,
            state: &self.write_through,
        }
    }

    /// The size of the largest file that the log gives to the pool or takes from it; 0 without recent large batches, or if the log is not
    /// in the pool's data directory.
    pub(super) fn recycled_bytes_max(&self) -> u64 {
        if !is_at_home(self) {
            return 0;
        }
        self.write_through
            .large_appends
            .get()
            .plus(0, rt::now())
            .bytes
            * RECYCLED_SIZE_FACTOR
    }

    /// Makes recovery independent of the segments whose base offset is below `below`, so that they may be truncated, replaced or deleted.
    /// This lasts while the caller holds `files_lock`.
    ///
    /// # Errors
    /// The journal has failed.
    pub async fn release_references(&self, below: Offset) -> io::Result<()> {
        let mut last = JournalSequence::NONE;
        {
            let state = self.state.borrow();
            for segment in state.segments.iter().take_while(|s| s.base < below) {
                if let Some(files) = &segment.files {
                    files.set_overwritable(None);
                }
                if let Some(write_through) = &segment.write_through {
                    last = last.max(write_through.last_reference);
                }
            }
        }
        if InjectedBug::ReferencesNotReleased.is_active() {
            let durable = self.journal.wait_durable(last).await;
            return durable.map_err(io::Error::other);
        }
        self.journal.materialize_through(last).await
    }
}

impl WriteThrough<'_> {
    /// Opens the log file of the active segment, so that later groups can write through to it.
    pub async fn prepare(self) {
        let (base, first_batch) = {
            let state = self.log.state.borrow();
            let Some(last) = state.segments.last().filter(|s| s.bytes > 0) else {
                return;
            };
            (last.base, state.sequence_of(last.base))
        };
        // Recovery cleans up only the logs that it replays, so a segment must not get its file before it has a durable batch.
        if self.log.journal.wait_durable(first_batch).await.is_err() {
            return;
        }
        let _files_guard = self.log.files_lock.acquire(1).await;
        let is_due = {
            let state = self.log.state.borrow();
            let is_open = state.segments.get(base).is_some_and(|s| !s.closed);
            is_open && state.durable_end > base && state.offline_from.is_none()
        };
        if !is_due || self.log.status.is_deleted() || !is_at_home(self.log) {
            return;
        }
        let opened = self.open(base).await;
        let mut state = self.log.state.borrow_mut();
        let segment = state.segments.get_mut(base);
        let segment = segment.expect("segments are only removed under the lock");
        match opened {
            Ok((files, overwritable)) => {
                segment.write_through_mut().has_file = true;
                files.set_overwritable(Some(overwritable));
            }
            Err(error) => {
                segment.write_through_mut().has_failed = true;
                // Writeback meets the same error, and reports it.
                tracing::debug!(partition = %self.log.dir.display(), %error, "cannot prepare the segment for write-through");
            }
        }
    }

    async fn open(self, base: Offset) -> io::Result<(Rc<SegmentFiles>, Overwritable)> {
        let files = self.log.segments().open_or_create(base).await?;
        // After a power failure, recovery must find the referenced bytes under the segment's name.
        if !InjectedBug::WriteThroughBeforeNameSync.is_active() {
            files.sync().await?;
        }
        let mut overwritable = files.overwritable().await?;
        overwritable.shares_flush &= Some(files.device()) == self.log.journal.ring().device();
        Ok((files, overwritable))
    }

    /// Plans the write-through of the log's batches in the commits `group`, which have just been placed.
    pub fn plan(
        self,
        group: RangeInclusive<JournalSequence>,
        costs: OperationCosts,
    ) -> Option<SegmentWrite> {
        let mut state = self.log.state.borrow_mut();
        let (slot, own) = state.bytes_of_group(&group)?;
        let own_bytes = own.end - own.start;
        if own_bytes < BlockKind::SharedFlush.bytes_min(costs) || self.log.status.is_deleted() {
            return None;
        }
        if !is_at_home(self.log) {
            return None;
        }
        self.state
            .large_appends
            .update(|recent| recent.plus(own_bytes, rt::now()));
        let segment = &mut state.segments[slot];
        if segment.write_through.as_ref().is_some_and(|w| w.has_failed) {
            return None;
        }
        let overwritable = segment
            .files
            .as_ref()
            .and_then(|f| f.prepared_overwritable());
        let Some(overwritable) = overwritable else {
            let may_pay = segment.has_file()
                || own_bytes >= BlockKind::New.bytes_min(costs)
                || self
                    .log
                    .deletions
                    .pool()
                    .has_file_up_to(self.log.recycled_bytes_max());
            if may_pay && !segment.closed {
                self.state.unprepared.add(self.log.id);
            }
            return None;
        };
        let end = own.end / BLOCK * BLOCK;
        let kind = BlockKind::of(overwritable, end);
        if own_bytes < kind.bytes_min(costs) {
            return None;
        }
        let (base, disk_bytes, files) = (segment.base, segment.disk_bytes, segment.files.clone()?);
        let write_through = segment.write_through_mut();
        // A padded block holds bytes that the journal may no longer have, so only writeback rewrites it.
        let taken = (write_through.written.back().map_or(0, |w| w.bytes.end))
            .max(write_through.writeback_end)
            .max(disk_bytes.next_multiple_of(BLOCK));
        // Include the bytes of earlier groups if they are few: that saves writeback a write.
        let start = if own.start.saturating_sub(taken) <= own_bytes {
            taken
        } else {
            own.start / BLOCK * BLOCK
        };
        if start >= end {
            return None;
        }
        write_through.last_reference = *group.end();
        write_through.written.push_back(WrittenBlocks {
            bytes: start..end,
            sequence: *group.end(),
            checksums: Vec::new(),
        });
        let (gather, references) = self.gather_blocks(&state, slot, start..end, *group.start());
        let planned = PlannedBlocks {
            log: self.log.clone(),
            base,
            bytes: start..end,
            is_written: false,
        };
        let shares_flush = kind == BlockKind::SharedFlush;
        Some(SegmentWrite {
            segment: SegmentName {
                topic: self.log.id.topic,
                dir: self.log.name(),
                base,
            },
            references,
            bytes: (end - start) as usize,
            shares_flush,
            write: Box::pin(planned.write(files, gather, shares_flush)),
        })
    }

    /// Collects `bytes` of the segment at `slot` from the journal's memory, with references to the parts in commit `first` and later ones.
    fn gather_blocks(
        self,
        state: &LogState,
        slot: SegmentSlot,
        bytes: Range<u64>,
        first: JournalSequence,
    ) -> (Gather, Vec<(JournalSequence, Reference)>) {
        let segment = &state.segments[slot];
        let from = state.tail_partition_point(|e| {
            e.base_offset < segment.base
                || (e.base_offset < segment.next_offset && e.segment_end() <= bytes.start)
        });
        let (mut pieces, mut references) = (Vec::new(), Vec::new());
        for entry in state.tail.range(from..) {
            let position = u64::from(entry.segment_position);
            if entry.base_offset >= segment.next_offset || position >= bytes.end {
                break;
            }
            let (start, end) = (
                position.max(bytes.start),
                entry.segment_end().min(bytes.end),
            );
            let reference = Reference {
                commit_position: entry.buffer_position + (start - position) as u32,
                bytes: (end - start) as u32,
                segment: 0,
                segment_position: start as u32,
            };
            let buf = self.log.journal.buffer(entry.sequence);
            pieces.push((
                buf.expect("journal-only buffers are retained"),
                reference.commit_range(),
            ));
            if entry.sequence >= first {
                references.push((entry.sequence, reference));
            }
        }
        let gather = Gather::new(pieces, Vec::new(), (bytes.end - bytes.start) as usize);
        (gather, references)
    }
}

impl LogState {
    /// The segment of the log's first batch in the commits `group`, and the bytes that the group adds to that segment.
    fn bytes_of_group(
        &self,
        group: &RangeInclusive<JournalSequence>,
    ) -> Option<(SegmentSlot, Range<u64>)> {
        let first = self.tail_partition_point(|e| e.sequence < *group.start());
        let first = self
            .tail
            .get(first)
            .filter(|e| e.sequence <= *group.end())?;
        let slot = self.segments.slot_containing(first.base_offset)?;
        let limit = self.segments[slot].next_offset;
        let end =
            self.tail_partition_point(|e| e.sequence <= *group.end() && e.base_offset < limit);
        Some((
            slot,
            u64::from(first.segment_position)..self.tail[end - 1].segment_end(),
        ))
    }
}

/// Blocks in a segment's [`SegmentWriteThrough::written`]. Unless the write succeeds, dropping this leaves them to writeback.
struct PlannedBlocks {
    log: Rc<PartitionLog>,
    base: Offset,
    bytes: Range<u64>,
    is_written: bool,
}

impl PlannedBlocks {
    async fn write(
        mut self,
        files: Rc<SegmentFiles>,
        mut gather: Gather,
        shares_flush: bool,
    ) -> bool {
        let mut checksums =
            Vec::with_capacity(((self.bytes.end - self.bytes.start) / BLOCK) as usize);
        let mut buffers = Vec::new();
        while let Some(bytes) = gather.next_bytes(IO_BYTES_MAX) {
            let buf = gather.take(bytes);
            let blocks = (self.bytes.start / BLOCK + checksums.len() as u64..)
                .zip(buf.as_chunks::<BLOCK_BYTES>().0);
            checksums
                .extend(blocks.map(|(number, block)| block_checksum(self.base, number, block)));
            buffers.push(Rc::new(buf));
        }
        let needs_flush = !shares_flush && !InjectedBug::WriteThroughNotFlushed.is_active();
        let result = files
            .write_through(self.bytes.start, buffers, needs_flush)
            .await;
        self.is_written = result.is_ok();
        self.update(|state, at| match result {
            Ok(()) => state.written[at].checksums = checksums,
            Err(error) if !state.has_failed => {
                state.has_failed = true;
                tracing::warn!(
                    path = %files.log_path().display(), %error,
                    "cannot write through to the segment; its records go to the journal first, and none is lost"
                );
            }
            Err(_already_reported) => {}
        });
        self.is_written
    }

    /// Calls `change` with the segment's state and the index of these blocks in it.
    fn update(&self, change: impl FnOnce(&mut SegmentWriteThrough, usize)) {
        let mut log = self.log.state.borrow_mut();
        let state = log
            .segments
            .get_mut(self.base)
            .and_then(|s| s.write_through.as_mut());
        let state = state.expect("the state outlives the writes in flight");
        let at = state.written.iter().rposition(|w| w.bytes == self.bytes);
        change(state, at.expect("writeback waits for the writes in flight"));
    }
}

impl Drop for PlannedBlocks {
    fn drop(&mut self) {
        if self.is_written {
            return;
        }
        let mut log = self.log.state.borrow_mut();
        if let Some(state) = log
            .segments
            .get_mut(self.base)
            .and_then(|s| s.write_through.as_mut())
        {
            state.written.retain(|w| w.bytes != self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_appends_decay() {
        let after = |half_lives: u32| Mono(0) + HALF_LIFE * half_lives;
        let recent = LargeAppends::default()
            .plus(600, after(3))
            .plus(200, after(3));
        assert_eq!(recent.bytes, 800);
        assert_eq!(recent.plus(10, after(5)).bytes, 210);
        assert_eq!(recent.plus(0, after(500)).bytes, 0);
    }
}
