//! This node's replica of a partition: its role, the ISR, and the requests that wait for records to be committed.
//!
//! A record is *durable* once this node's journal has flushed it, and *committed* once it is below the high watermark, that is, durable
//! on every member of the ISR. The [`PartitionLog`] stores both offsets; only the replica decides when the high watermark advances.
//! Every change to the log that depends on the role, or that followers and waiting requests must see, goes through the replica.

pub mod ack;
mod append;
mod assignment;
pub mod cached_acks;
pub mod completeness;
mod handover;
mod isr;
mod log_start;
mod origin;
pub mod progress;
mod role;
mod subscribers;
#[cfg(test)]
mod tests;
mod traffic;
mod truncate;
pub mod waiters;

pub use ack::PendingAck;
pub use role::Role;
pub use subscribers::Subscriber;
pub use traffic::Traffic;

use assignment::Assignment;
use cached_acks::CachedAcks;
use completeness::LogCompleteness;
use handover::HandoverFence;
use isr::IsrState;
use millrace_meta::Topic;
use millrace_meta::mirrors::PartitionOrigin;
use millrace_rt::Mono;
use millrace_storage::journal::DurabilityListener;
use millrace_storage::journal::device::OperationCosts;
use millrace_storage::journal::write_through::SegmentWrite;
use millrace_storage::log::PartitionLog;
use millrace_types::node_id::NodeId;
use millrace_types::{JournalSequence, LeaderEpoch, Offset, PartitionId};
use std::cell::Cell;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use subscribers::Subscribers;
use traffic::TrafficCounter;
use waiters::{CommitWaiters, Watchers};

/// A replica of a partition, on the shard that owns the partition.
pub struct Replica {
    pub id: PartitionId,
    pub log: Rc<PartitionLog>,
    pub assignment: Assignment,
    /// Cached from `assignment`, as every append needs it.
    leader_epoch: Cell<LeaderEpoch>,
    role: Cell<Role>,
    origin: Cell<PartitionOrigin>,
    /// The log end offset when this node became the leader. Earlier leaders acknowledged only records below it.
    epoch_start: Cell<Offset>,
    /// The first of the consecutive leader epochs through which this node has led, without any change to its log by others.
    tenure_start: Cell<LeaderEpoch>,
    /// When this node last began to accept appends as the leader.
    leader_since: Cell<Mono>,
    /// See [`Replica::suspend`].
    suspended: Cell<bool>,
    oversized_batch: Cell<Option<usize>>,
    isr: IsrState,
    pub completeness: LogCompleteness,
    /// The end of the last append of this leader epoch that was acknowledged without waiting for replication.
    acknowledged_end: Cell<Offset>,
    /// The last epoch in which this process has led; -1 if none.
    last_led: Cell<LeaderEpoch>,
    /// The end of the records that any leader may have acknowledged, as of the end of that leadership.
    last_led_acknowledged_end: Cell<Offset>,
    commit_waiters: CommitWaiters,
    pub cached_acks: CachedAcks,
    pub handover_fence: HandoverFence,
    pub traffic: TrafficCounter,
    /// Parked fetches and DeleteRecords requests.
    pub watchers: Watchers,
    pub subscribers: Subscribers,
}

impl Replica {
    /// Creates an idle replica. [`Replica::begin_role`] activates it.
    pub fn new(node: NodeId, topic: Arc<Topic>, log: PartitionLog) -> Rc<Replica> {
        Rc::new(Replica {
            id: log.id,
            leader_epoch: Cell::new(leader_epoch_of(&topic, log.id)),
            assignment: Assignment::new(node, log.id, topic),
            log: Rc::new(log),
            role: Cell::new(Role::Idle),
            origin: Cell::default(),
            epoch_start: Cell::new(Offset::ZERO),
            tenure_start: Cell::new(LeaderEpoch::FIRST),
            leader_since: Cell::new(Mono(0)),
            oversized_batch: Cell::new(None),
            suspended: Cell::new(false),
            isr: IsrState::default(),
            completeness: LogCompleteness::default(),
            acknowledged_end: Cell::new(Offset::ZERO),
            last_led: Cell::new(LeaderEpoch::NONE),
            last_led_acknowledged_end: Cell::new(Offset::MAX),
            commit_waiters: CommitWaiters::default(),
            cached_acks: CachedAcks::new(),
            handover_fence: HandoverFence::default(),
            traffic: TrafficCounter::default(),
            watchers: Watchers::default(),
            subscribers: Subscribers::default(),
        })
    }

    /// The ID of this node.
    pub fn node(&self) -> NodeId {
        self.assignment.node()
    }

    #[inline]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch.get()
    }

    /// Completes the acknowledgements and wakes the fetches that waited for the high watermark.
    fn on_high_watermark_advanced(&self) {
        self.commit_waiters.complete(self.log.high_watermark());
        self.watchers.wake();
    }
}

impl DurabilityListener for Replica {
    fn plan_write_through(
        &self,
        group: RangeInclusive<JournalSequence>,
        costs: OperationCosts,
    ) -> Option<SegmentWrite> {
        self.log.write_through().plan(group, costs)
    }

    fn on_flush_started(&self, _sequence: JournalSequence) {
        self.subscribers.notify();
    }

    fn on_durable(&self, sequence: JournalSequence) {
        let has_advanced = self.log.on_journal_flushed(sequence);
        if has_advanced && self.isr().advance_high_watermark() {
            self.on_high_watermark_advanced();
            self.subscribers.notify();
        }
        self.completeness.check_caught_up(&self.log);
        if self.assignment.is_replicated() {
            self.log.watch_entry.watch();
        }
    }
}

fn leader_epoch_of(topic: &Topic, id: PartitionId) -> LeaderEpoch {
    let meta = topic.partitions.get(id.index as usize);
    meta.map_or(LeaderEpoch::FIRST, |meta| meta.leader_epoch)
}
