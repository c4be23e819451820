//! `acks=all` with `write.caching`: a batch is acknowledged once every member of the maximal ISR has appended it, flushed or not.
//!
//! The high watermark still waits for the flushes, so consumers never see a record that a power cut can take back.

use super::Replica;
use super::waiters::CommitWaiters;
use millrace_rt::{self as rt, OneReceiver};
use millrace_types::Offset;
use millrace_types::limits::PENDING_ACKS_PER_PARTITION_MAX;
use std::cell::Cell;

pub struct CachedAcks {
    pub(super) waiters: CommitWaiters,
    awaited_end: Cell<Offset>,
    acknowledged_end: Cell<Offset>,
}

impl CachedAcks {
    pub(super) fn new() -> CachedAcks {
        CachedAcks {
            waiters: CommitWaiters::default(),
            awaited_end: Cell::new(Offset::ZERO),
            acknowledged_end: Cell::new(Offset::ZERO),
        }
    }

    pub(super) fn begin_role(&self) {
        self.waiters.fail_all();
        self.awaited_end.set(Offset::ZERO);
        self.acknowledged_end.set(Offset::ZERO);
    }

    /// Records below this offset are sent to followers at once, even if the leader's flush of them has not started.
    #[inline]
    pub fn awaited_end(&self) -> Offset {
        self.awaited_end.get()
    }

    /// A follower needs the records below this offset to join the ISR. It may be above the high watermark.
    pub fn acknowledged_end(&self) -> Offset {
        self.acknowledged_end.get()
    }
}

/// Resolves when the maximal ISR has appended the records below `end`. Fails like a wait for the high watermark.
#[inline(never)]
pub(super) fn add_waiter(replica: &Replica, end: Offset) -> OneReceiver<()> {
    let acks = &replica.cached_acks;
    if acks.waiters.len() >= PENDING_ACKS_PER_PARTITION_MAX {
        // That queue rejects further appends when it fills up.
        return replica.add_commit_waiter(end);
    }
    let (sender, receiver) = rt::oneshot();
    acks.waiters.add(end, sender);
    acks.awaited_end.set(end);
    complete(replica);
    replica.subscribers.notify();
    receiver
}

/// Completes the acknowledgements that are due. Called when a follower advances or is no longer waited for.
#[inline]
pub(super) fn complete(replica: &Replica) {
    let acks = &replica.cached_acks;
    if acks.awaited_end() > acks.acknowledged_end() {
        let end = replica.isr().progress().appended_end(acks.awaited_end());
        acks.acknowledged_end.set(end.max(acks.acknowledged_end()));
        acks.waiters.complete(end);
    }
}
