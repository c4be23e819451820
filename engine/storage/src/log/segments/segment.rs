//! The in-memory state of one segment.

use crate::log::index::SegmentIndex;
use crate::log::segment::{SegmentFiles, UnsavedChecksums};
use crate::log::state::SegmentState;
use crate::log::write_through::SegmentWriteThrough;
use millrace_rt::Mono;
use millrace_types::{JournalSequence, Offset};
use std::rc::Rc;

/// A carry-over: the data in a segment's partly filled last block, copied to the journal at `sequence` in case a rewrite tears the block.
#[derive(Clone)]
pub(in crate::log) struct CarriedBlock {
    pub block_position: u64,
    pub bytes: Vec<u8>,
    pub sequence: JournalSequence,
}

/// The in-memory state of a segment. Sizes are in bytes.
#[derive(Default)]
pub(in crate::log) struct Segment {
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
    /// The size at which the index of the active segment was last saved, or at which the segment was restored.
    pub index_saved_at: u64,
    /// Whether `index` has entries from the index files, which have no checksums.
    pub is_index_loaded: bool,
    /// Block checksums for the checkpoint, as of the last flush of the files. Kept while the files are closed, too.
    pub checksums: UnsavedChecksums,
    /// Copy of the padded block that is about to be rewritten. Kept until the rewrite succeeds: a retry must not read a
    /// block that the first attempt may have torn, or fill the journal with more copies.
    pub carry_over: Option<CarriedBlock>,
    pub write_through: Option<Box<SegmentWriteThrough>>,
    /// When the log file entered the pool, while it may have deleted records beyond `bytes`. Zero if the file's origin is unknown.
    pub pooled_at: Option<Mono>,
    pub files: Option<Rc<SegmentFiles>>,
}

/// A snapshot of a segment. Sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub struct SegmentInfo {
    pub base: Offset,
    pub next_offset: Offset,
    /// Includes journal-only bytes.
    pub bytes: u64,
    /// The bytes that can be read from the file.
    pub disk_bytes: u64,
    pub max_timestamp_ms: i64,
    /// The largest timestamp within `disk_bytes`, and the base offset of its batch.
    pub disk_max_timestamp: (i64, Offset),
    pub is_finalized: bool,
    /// The number of block checksums that are durable in their file.
    pub saved_checksums: usize,
}

impl Segment {
    pub fn new(base: Offset, opened: Mono) -> Segment {
        Segment {
            base,
            next_offset: base,
            max_timestamp_ms: -1,
            max_timestamp_offset: base,
            disk_max_timestamp: (-1, base),
            opened_at: opened,
            ..Segment::default()
        }
    }

    /// A segment that is entirely on disk, as a checkpoint or a swap describes it.
    pub fn restore(state: &SegmentState, opened: Mono) -> Segment {
        Segment {
            bytes: state.bytes,
            disk_bytes: state.bytes,
            next_offset: state.next_offset,
            max_timestamp_ms: state.max_timestamp_ms,
            max_timestamp_offset: state.max_timestamp_offset,
            disk_max_timestamp: (state.max_timestamp_ms, state.max_timestamp_offset),
            closed: state.closed,
            finalized: state.finished,
            checksums: state.sums.clone(),
            index_from: state.bytes,
            index_saved_at: state.bytes,
            pooled_at: Some(Mono(0)),
            ..Segment::new(state.base, opened)
        }
    }

    /// Whether the log file may have the deleted records of another segment beyond `bytes`.
    pub fn may_have_stale_end(&self) -> bool {
        self.pooled_at.is_some() && !self.finalized
    }

    /// Whether the segment is closed and entirely written back, but not finalized yet.
    pub fn can_finalize(&self) -> bool {
        self.closed && !self.finalized && self.disk_bytes == self.bytes && self.bytes > 0
    }

    pub fn info(&self) -> SegmentInfo {
        SegmentInfo {
            base: self.base,
            next_offset: self.next_offset,
            bytes: self.bytes,
            disk_bytes: self.disk_bytes,
            max_timestamp_ms: self.max_timestamp_ms,
            disk_max_timestamp: self.disk_max_timestamp,
            is_finalized: self.finalized,
            saved_checksums: self.checksums.saved,
        }
    }
}
