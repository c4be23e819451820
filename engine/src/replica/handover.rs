//! The fence with which a leader rejects appends while it hands over its leadership.

use millrace_storage::requests::Acks;
use std::cell::Cell;

/// While the fence is *raised*, the leader accepts only `acks=all`, so that no acknowledged record is lost. That may last as long as the
/// metadata quorum is unavailable. While it is also *closed*, for a bounded time, the leader accepts nothing, so that no log diverges.
#[derive(Default)]
pub struct HandoverFence {
    /// Includes `closers` and `proposed`.
    holders: Cell<u32>,
    closers: Cell<u32>,
    /// The partition epoch on which a successor was proposed. Whatever the proposer was told, that change can take effect until the
    /// epoch ends.
    proposed: Cell<Option<u32>>,
}

impl HandoverFence {
    #[inline]
    pub fn is_raised(&self) -> bool {
        self.holders.get() != 0
    }

    #[inline]
    pub fn rejects(&self, acks: Acks) -> bool {
        self.is_raised() && (acks != Acks::All || self.closers.get() != 0)
    }

    pub fn close(&self) {
        self.closers.set(self.closers.get() + 1);
        self.raise();
    }

    pub fn open(&self) {
        self.closers.set(self.closers.get() - 1);
        self.lower();
    }

    pub fn raise(&self) {
        self.holders.set(self.holders.get() + 1);
    }

    pub fn lower(&self) {
        self.holders.set(self.holders.get() - 1);
    }

    /// Keeps the fence raised for the rest of this partition epoch.
    pub fn on_proposal(&self, version: u32) {
        if self.proposed.replace(Some(version)).is_none() {
            self.raise();
        }
    }

    pub(super) fn on_partition_epoch(&self, version: u32) {
        if self
            .proposed
            .get()
            .is_some_and(|based_on| based_on != version)
        {
            self.proposed.set(None);
            self.lower();
        }
    }

    /// Whether only the proposal of an abandoned handover holds the fence. Any change of the partition lowers it.
    pub fn is_abandoned(&self) -> bool {
        self.proposed.get().is_some() && self.holders.get() == 1
    }
}
