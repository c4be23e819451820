//! The maximal ISR of a leader: the followers that the high watermark waits for, and their offsets.

use super::progress::ReplicationProgress;
use super::{Replica, cached_acks};
use millrace_types::Offset;
use millrace_types::node_id::NodeId;
use std::cell::{Ref, RefCell};

#[derive(Default)]
pub(super) struct IsrState(RefCell<ReplicationProgress>);

/// Tracks the offsets that other replicas report, and advances the high watermark accordingly.
#[derive(Clone, Copy)]
pub struct IsrTracker<'a> {
    replica: &'a Replica,
    progress: &'a RefCell<ReplicationProgress>,
}

impl Replica {
    #[inline]
    pub fn isr(&self) -> IsrTracker<'_> {
        IsrTracker {
            replica: self,
            progress: &self.isr.0,
        }
    }
}

impl<'a> IsrTracker<'a> {
    /// Begins a leader epoch, in which each of the `followers` has to report again.
    pub(super) fn begin_leading(self, followers: impl Iterator<Item = NodeId>) {
        self.progress
            .replace(ReplicationProgress::leader(followers));
    }

    /// Discards all reports, including a leader's high watermark.
    pub(super) fn clear(self) {
        self.progress.take();
    }

    /// Records a follower's log end offset, including the records that it has yet to flush.
    pub fn on_follower_appended(self, node: NodeId, end: Offset) {
        self.progress
            .borrow_mut()
            .update_follower_appended(node, end);
        cached_acks::complete(self.replica);
    }

    /// Whether every follower in the ISR has a replication stream from this leader.
    pub fn is_subscribed(self) -> bool {
        let has_stream =
            |node| node == self.replica.node() || self.replica.subscribers.contains(node);
        let meta = self.replica.assignment.meta();
        meta.is_none_or(|meta| meta.isr.iter().copied().all(has_stream))
    }

    #[inline]
    pub fn progress(self) -> Ref<'a, ReplicationProgress> {
        self.progress.borrow()
    }

    /// The log end offset that a follower needs to join the ISR: the high watermark, and the start of this leader epoch.
    pub fn join_offset(self) -> Offset {
        self.replica
            .log
            .high_watermark()
            .max(self.replica.epoch_start.get())
    }

    /// Makes the high watermark wait for a follower whose ISR expansion is in flight.
    pub fn add_to_maximal_isr(self, node: NodeId, log_end: Offset, log_start: Offset) {
        let mut progress = self.progress.borrow_mut();
        progress.add_to_maximal_isr(node, log_end, log_start);
        self.replica.log.watch_entry.watch();
    }

    /// Makes the high watermark also wait for this node, which has this log end offset.
    pub fn set_trailing_follower(self, follower: Option<(NodeId, Offset)>) {
        let has_replaced = self.progress.borrow_mut().set_trailing(follower);
        cached_acks::complete(self.replica);
        if has_replaced && self.advance_high_watermark() {
            self.replica.on_high_watermark_advanced();
            self.replica.subscribers.notify();
        }
    }

    /// Reduces the maximal ISR to the ISR in the metadata.
    pub fn reset_maximal_isr(self) {
        let Some(meta) = self.replica.assignment.meta() else {
            return;
        };
        self.progress
            .borrow_mut()
            .set_isr(meta.isr.iter().copied(), self.replica.node());
        cached_acks::complete(self.replica);
        let has_advanced = self.advance_high_watermark();
        self.replica.subscribers.notify_out_of_sync(&meta);
        if has_advanced {
            self.replica.on_high_watermark_advanced();
            self.replica.subscribers.notify();
        } else {
            // DeleteRecords may have waited for a member that left.
            self.replica.watchers.wake();
        }
    }

    /// The followers in the maximal ISR that lack durable records of this leader, with their log end offsets.
    pub fn lagging_followers(self) -> Vec<(NodeId, Offset)> {
        let (progress, durable_end) = (self.progress(), self.replica.log.durable_end());
        let lagging = progress.followers().filter(|(_, end)| *end < durable_end);
        lagging.collect()
    }

    /// The incarnation of an ISR member that replicates from this leader and has every committed record; `None` for any other node.
    pub fn caught_up_incarnation(self, node: NodeId) -> Option<u64> {
        let (_, end) = self
            .progress()
            .followers()
            .find(|(other, _)| *other == node)?;
        let incarnation = self.replica.subscribers.complete_incarnation(node)?;
        (self.replica.assignment.is_in_isr(node) && end >= self.join_offset())
            .then_some(incarnation)
    }

    /// Records the offsets at which a follower subscribes. After a restart they may be lower than its last report.
    pub fn on_follower_subscribed(self, node: NodeId, log_end: Offset, log_start: Offset) {
        self.replica.log.watch_entry.watch();
        self.progress.borrow_mut().reset_follower(node);
        self.on_follower_log_start(node, log_start);
        self.on_follower_log_end(node, log_end);
    }

    /// Records a follower's durable log start offset.
    pub fn on_follower_log_start(self, node: NodeId, log_start: Offset) {
        self.progress
            .borrow_mut()
            .update_follower_log_start(node, log_start);
        self.replica.watchers.wake();
    }

    /// Records a follower's durable log end offset.
    pub fn on_follower_log_end(self, node: NodeId, log_end: Offset) {
        let is_awaited = self
            .progress
            .borrow_mut()
            .update_follower_log_end(node, log_end);
        cached_acks::complete(self.replica);
        if is_awaited && self.advance_high_watermark() {
            self.replica.on_high_watermark_advanced();
            self.replica.subscribers.notify();
        }
    }

    /// Records the high watermark that the leader has sent to this follower.
    pub fn on_leader_high_watermark(self, high_watermark: Offset) {
        let is_follower = self
            .progress
            .borrow_mut()
            .update_leader_high_watermark(high_watermark);
        if is_follower && self.advance_high_watermark() {
            self.replica.on_high_watermark_advanced();
        }
    }

    /// Raises the high watermark as far as the local flush and the other replicas allow. Returns whether it moved.
    #[inline]
    pub(super) fn advance_high_watermark(self) -> bool {
        self.replica
            .log
            .advance_high_watermark(|durable_end| self.progress.borrow().committed_end(durable_end))
    }
}
