//! Tracks the replacement of a log's files, so that a read can detect that it has mixed old and new ones.

use crate::log::segment::SegmentFiles;
use millrace_types::Offset;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The state of a log's *swaps*: compaction swaps in rewritten segments, and a move switches directories.
#[derive(Default)]
pub struct SwapState {
    version: Cell<u64>,
    has_failed: Cell<bool>,
    /// Files of segments that a failed swap could not replace: reads keep using them.
    retained_files: RefCell<Vec<Rc<SegmentFiles>>>,
    /// The offset at which replay resumes after the latest durable checkpoint, which lists all segments below it. Zero if the log has
    /// been truncated since.
    checkpoint_offset: Cell<Offset>,
}

impl SwapState {
    /// Changes with every swap, truncation and reset. If it changed since a read was planned, the read may have mixed old and new files.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.get()
    }

    /// Whether a swap is in progress or failed halfway.
    pub fn is_swapping(&self) -> bool {
        self.version() % 2 == 1
    }

    /// Whether a compaction's swap may have started and not finished. Nothing is compacted until the next startup has finished it.
    pub fn has_failed(&self) -> bool {
        self.has_failed.get()
    }

    /// Whether the latest durable checkpoint lists all segments below `end`, as their swap requires.
    pub fn is_checkpointed(&self, end: Offset) -> bool {
        self.checkpoint_offset.get() >= end
    }

    pub(in crate::log) fn checkpoint_offset(&self) -> Offset {
        self.checkpoint_offset.get()
    }

    pub(in crate::log) fn set_checkpoint_offset(&self, offset: Offset) {
        self.checkpoint_offset.set(offset);
    }

    /// Makes the version odd until [`SwapState::end`].
    pub(in crate::log) fn begin(&self) {
        self.version.update(|version| version + 1);
    }

    pub(in crate::log) fn end(&self) {
        self.version.update(|version| version + 1);
    }

    /// Makes the reads that were planned for the old files start over, after a truncation or a reset.
    pub(in crate::log) fn invalidate_reads(&self) {
        self.version.update(|version| version + 2);
    }

    pub(in crate::log) fn set_failed(&self, has_failed: bool) {
        self.has_failed.set(has_failed);
    }

    /// Keeps the old files of a failed swap open.
    pub(in crate::log) fn retain_files(&self, files: Vec<Rc<SegmentFiles>>) {
        self.retained_files.borrow_mut().extend(files);
    }

    pub(super) fn close_retained_files(&self) {
        self.retained_files.borrow_mut().clear();
    }
}
