//! Handles corrupt segments at runtime: leaves their files untouched and rolls a new segment.
//!
//! Corrupt data keeps failing every read, and no other data is lost or delayed because of it. Repair is left to the caller.

use super::segment::UnsavedChecksums;
use super::{LogState, PartitionLog, Segment};
use millrace_base::unreadable::unreadable_block;
use millrace_rt as rt;
use millrace_types::Offset;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;

/// An error that [`is_corruption`] recognizes.
pub fn invalid_data(what: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Whether the error means corrupt or missing data, as opposed to a failing device.
pub fn is_corruption(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound
    )
}

/// Whether a segment needs a repair. Unlike corruption, an unreadable block may recover, so it is no reason to discard the only copy.
pub fn is_corrupt_or_unreadable(error: &io::Error) -> bool {
    is_corruption(error) || unreadable_block(error).is_some()
}

/// The progress of repairing a corrupt segment [in place](super::patch).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RepairStatus {
    Pending,
    Failed,
}

/// The segments of a log that could not be read, by base offset. May include deleted ones.
#[derive(Default)]
pub(super) struct CorruptSegments(RefCell<BTreeMap<Offset, RepairStatus>>);

/// Tracks the corruption of a log, and its repair.
#[derive(Clone, Copy)]
pub struct Corruption<'a> {
    log: &'a PartitionLog,
    segments: &'a RefCell<BTreeMap<Offset, RepairStatus>>,
}

impl PartitionLog {
    pub fn corruption(&self) -> Corruption<'_> {
        Corruption {
            log: self,
            segments: &self.corrupt_segments.0,
        }
    }

    /// The lowest offset at which corruption has been detected in this log.
    pub fn corrupt_from(&self) -> Option<Offset> {
        let (state, corrupt) = (self.state.borrow(), self.corrupt_segments.0.borrow());
        let first = corrupt
            .keys()
            .find(|base| state.segments.get(**base).is_some());
        state.offline_from.into_iter().chain(first.copied()).min()
    }

    /// Whether a read has found corruption that is not repaired yet, in the records or in their aborted transactions.
    pub fn has_known_corruption(&self) -> bool {
        self.corrupt_from().is_some() || self.aborted().has_lost_file()
    }

    /// Whether the log rejects appends because of corruption.
    pub fn is_offline(&self) -> bool {
        self.state.borrow().offline_from.is_some()
    }
}

impl Corruption<'_> {
    /// The base offsets of the segments that are known to be corrupt.
    pub fn list(self) -> Vec<(Offset, RepairStatus)> {
        let corrupt = self.segments.borrow();
        let live = corrupt
            .iter()
            .filter(|(base, _)| self.log.segments().contains(**base));
        live.map(|(base, status)| (*base, *status)).collect()
    }

    /// Whether the log has corruption that a repair in place has not removed, or cannot.
    pub fn is_lasting(self) -> bool {
        self.log.is_offline()
            || self
                .list()
                .iter()
                .any(|(_, status)| *status == RepairStatus::Failed)
    }

    /// Stops tracking a segment that was repaired or deleted. Returns whether it was corrupt.
    pub fn forget(self, base: Offset) -> bool {
        self.segments.borrow_mut().remove(&base).is_some()
    }

    /// Stops tracking the segments that a truncation to `to` has removed.
    pub(super) fn forget_from(self, to: Offset) {
        self.segments.borrow_mut().retain(|base, _| *base < to);
    }

    pub(super) fn forget_all(self) {
        self.segments.take();
    }

    pub fn on_repair_failed(self, base: Offset) {
        if let Some(status) = self.segments.borrow_mut().get_mut(&base) {
            *status = RepairStatus::Failed;
        }
    }

    /// Takes the log offline from its end, because acknowledged records after it are lost. An offline log stays as it is.
    pub fn on_records_lost(self) {
        let state = &mut *self.log.state.borrow_mut();
        state.offline_from.get_or_insert(state.next_offset);
    }

    /// Records that a segment could not be read. Other replicas may have it intact.
    pub fn on_read_error(self, base: Offset, error: &io::Error) {
        // A segment that was deleted during the read is not corrupt.
        let exists = self.log.segments().contains(base);
        if is_corrupt_or_unreadable(error) && exists {
            self.segments
                .borrow_mut()
                .entry(base)
                .or_insert(RepairStatus::Pending);
            self.log.watch_entry.watch();
        }
    }

    /// Abandons a segment whose last block on disk cannot be extended, and moves its journal-only batches to a new segment: one corrupt
    /// block must not stall the writeback of an entire shard. The segment's references must have been released.
    pub(super) fn abandon_segment(self, base: Offset, error: &io::Error) {
        self.on_read_error(base, error);
        tracing::error!(
            partition = %self.log.dir.display(), segment = %base, %error,
            "corrupt segment: rolling a new one; run `millrace log verify` to see which records are lost"
        );
        let interval = u64::from(self.log.config().index_interval_bytes);
        self.log
            .state
            .borrow_mut()
            .split_journal_only(base, interval);
    }

    pub(super) fn report_finalize_failure(self, base: Offset, error: &io::Error) {
        self.on_read_error(base, error);
        tracing::error!(
            partition = %self.log.dir.display(), segment = %base, %error,
            "corrupt segment: leaving it unchanged"
        );
    }
}

impl LogState {
    /// Ends segment `base` before its first journal-only batch, and moves that batch and all later ones to a new segment. If nothing would
    /// remain, the segment is rewritten from its start instead.
    fn split_journal_only(&mut self, base: Offset, index_interval: u64) {
        let at = self
            .segments
            .slot_of(base)
            .expect("writeback was just planned for this segment");
        let limit = self.segments.limit(at);
        let first = self.tail[self.tail_written_back];
        let start = u64::from(first.segment_position);
        let old = &mut self.segments[at];
        old.files = None;
        old.carry_over = None;
        old.write_through = None;
        if start == 0 {
            old.disk_bytes = 0;
            old.checksums = UnsavedChecksums::default();
            return;
        }
        let mut new = Segment {
            bytes: old.bytes - start,
            next_offset: old.next_offset,
            closed: old.closed,
            first_timestamp_ms: Some(first.max_timestamp_ms),
            last_modified_ms: old.last_modified_ms,
            ..Segment::new(first.base_offset, rt::now())
        };
        old.bytes = start;
        old.disk_bytes = old.disk_bytes.min(start);
        old.next_offset = first.base_offset;
        old.closed = true;
        (old.max_timestamp_ms, old.max_timestamp_offset) = old.disk_max_timestamp;
        old.index
            .truncate(start as u32, (first.base_offset - base) as u32);
        let moved = self.tail.iter_mut().skip(self.tail_written_back);
        for entry in moved.take_while(|e| e.base_offset < limit) {
            entry.segment_position -= start as u32;
            new.index.add_batch(
                (entry.next_offset() - 1 - new.base) as u32,
                entry.segment_position,
                entry.bytes,
                entry.max_timestamp_ms,
                index_interval,
            );
            if entry.max_timestamp_ms > new.max_timestamp_ms {
                new.max_timestamp_ms = entry.max_timestamp_ms;
                new.max_timestamp_offset = entry.base_offset;
            }
        }
        self.segments.insert_after(at, new);
    }
}
