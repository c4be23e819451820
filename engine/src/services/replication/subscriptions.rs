//! The state of the follower's end of a replication stream: its subscriptions, and what it has to send or retry.

use super::catch_up::LeaderGrowth;
use super::discards::needs_repair;
use super::followed::Source;
use super::wire::{LogStartReport, PartitionUpdate, SubscribeResponse, SubscribeStatus};
use crate::replica::Replica;
use crate::shard::FixedMap;
use millrace_base::injected_bug::InjectedBug;
use millrace_rt::{self as rt, Mono, Notify};
use millrace_types::{JournalSequence, LeaderEpoch, Offset, PartitionId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// Bounds of the exponential backoff before subscribing again.
const RESUBSCRIBE_BACKOFF_MIN: Duration = Duration::from_millis(20);
const RESUBSCRIBE_BACKOFF_MAX: Duration = Duration::from_millis(320);
/// The longest backoff before resubscribing to a partition whose records were rejected.
const REJECTED_BACKOFF_MAX: Duration = Duration::from_secs(30);
/// How often to resubscribe while the disk is full. The handshake may order a reset, which frees space.
const NO_SPACE_BACKOFF: Duration = Duration::from_secs(10);
/// A shard checks its logs in turn, so a hanging disk would otherwise keep the replicas of its other disks out of the ISR.
const SEGMENT_CHECK_WAIT_MAX: Duration = Duration::from_secs(10);

/// The state of the subscription to one partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SubscriptionState {
    /// The number of outstanding responses. Only the last one, which belongs to the latest request, is acted on.
    Requested(u32),
    /// Replicating. Holds the highest log start offset of the leader that this subscription has applied.
    Active(Offset),
}

/// The state of a replica when it subscribed. A change of any field invalidates the subscription.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct ReplicaStamp {
    pub leader_epoch: LeaderEpoch,
    pub truncation_generation: u32,
    pub needs_repair: bool,
}

impl ReplicaStamp {
    pub fn of(replica: &Replica) -> ReplicaStamp {
        ReplicaStamp {
            leader_epoch: replica.leader_epoch(),
            truncation_generation: replica.log.summary().truncation_generation,
            needs_repair: needs_repair(replica),
        }
    }
}

/// The follower's end of a stream from one leader shard.
#[derive(Default)]
pub(super) struct Stream {
    pub source: Source,
    pub opened_at: Mono,
    pub subscriptions: RefCell<FixedMap<PartitionId, (ReplicaStamp, SubscriptionState)>>,
    /// Rejections to send before the next acknowledgement.
    pub rejections: RefCell<Vec<SubscribeResponse>>,
    /// Durable log start offsets to report.
    pub log_starts: RefCell<Vec<LogStartReport>>,
    /// Message numbers, each to be acknowledged once its journal sequence is durable.
    pub unacknowledged: RefCell<VecDeque<(u64, JournalSequence)>>,
    /// The last message with records of a `write.caching` topic, until it is reported as appended.
    pub appended: Cell<Option<u64>>,
    /// The `roles_version` at which the subscriptions were last reviewed.
    pub reviewed_roles_version: Cell<u64>,
    pub to_retry: RefCell<BTreeSet<PartitionId>>,
    /// When the subscriptions in `to_retry` are due.
    pub retry_at: Cell<Option<Mono>>,
    /// The last retry backoff; zero after a change of roles or a successful subscription.
    pub backoff: Cell<Duration>,
    /// Partitions whose last records were rejected: when the backoff ends, and its length.
    pub partition_backoffs: RefCell<FixedMap<PartitionId, (Mono, Duration)>>,
    /// Partitions whose disk is full or stalled: the leader epoch, and when to resubscribe even if that lasts.
    pub awaiting_space: RefCell<FixedMap<PartitionId, (LeaderEpoch, Mono)>>,
    /// Only on a catch-up lane.
    pub leader_growth: RefCell<LeaderGrowth>,
    pub wake: Notify,
}

impl Stream {
    pub fn schedule_retry(&self, partition: PartitionId) {
        self.to_retry.borrow_mut().insert(partition);
        if self.retry_at.get().is_none() {
            let backoff =
                (self.backoff.get() * 2).clamp(RESUBSCRIBE_BACKOFF_MIN, RESUBSCRIBE_BACKOFF_MAX);
            self.backoff.set(backoff);
            self.retry_at.set(Some(rt::now() + backoff));
        }
    }

    /// Drops the state of a partition that this stream no longer replicates. An outstanding request keeps its entry until the response.
    pub fn forget(&self, partition: PartitionId) {
        let mut subscriptions = self.subscriptions.borrow_mut();
        match subscriptions.get(&partition).copied() {
            None | Some((_, SubscriptionState::Requested(_))) => {}
            Some((stamp, _)) => {
                subscriptions.remove(&partition);
                self.reject(partition, stamp.leader_epoch);
                self.wake.notify_all();
            }
        }
        self.partition_backoffs.borrow_mut().remove(&partition);
        self.awaiting_space.borrow_mut().remove(&partition);
        self.leader_growth.borrow_mut().forget(partition);
    }

    /// Doubles the backoff of a partition whose records were rejected, and returns it.
    pub fn back_off(&self, partition: PartitionId) -> Duration {
        let mut rejected = self.partition_backoffs.borrow_mut();
        let last = rejected.get(&partition).map_or(Duration::ZERO, |r| r.1);
        let pause = (last * 2).clamp(RESUBSCRIBE_BACKOFF_MIN, REJECTED_BACKOFF_MAX);
        rejected.insert(partition, (rt::now() + pause, pause));
        self.schedule_retry(partition);
        pause
    }

    /// Whether a partition is still backing off. If so, schedules a retry.
    pub fn is_backing_off(&self, partition: PartitionId) -> bool {
        let until = self
            .partition_backoffs
            .borrow()
            .get(&partition)
            .map(|r| r.0);
        let is_paused = until.is_some_and(|until| rt::now() < until);
        if is_paused {
            self.schedule_retry(partition);
        }
        is_paused
    }

    /// Rejects the records of an update, and ends its subscription. Returns the backoff before the next one.
    pub fn retry_later(&self, update: &PartitionUpdate) -> Duration {
        let backoff = self.back_off(update.partition);
        self.subscriptions.borrow_mut().remove(&update.partition);
        self.reject(update.partition, update.epoch);
        backoff
    }

    /// Ends the subscription of a partition whose records do not fit on the disk, and tells the leader why.
    pub fn on_no_space(&self, update: &PartitionUpdate) {
        let rejection =
            SubscribeResponse::new(update.partition, update.epoch, SubscribeStatus::NoSpace);
        self.rejections.borrow_mut().push(rejection);
        self.await_space(update);
    }

    /// Ends the subscription of a partition whose disk has stalled. Unlike a full disk, that is no reason to leave the ISR at once.
    pub fn on_stall(&self, update: &PartitionUpdate) {
        self.reject(update.partition, update.epoch);
        self.await_space(update);
    }

    fn await_space(&self, update: &PartitionUpdate) {
        self.subscriptions.borrow_mut().remove(&update.partition);
        let pause = (update.epoch, rt::now() + NO_SPACE_BACKOFF);
        let mut awaiting = self.awaiting_space.borrow_mut();
        awaiting.insert(update.partition, pause);
        self.schedule_retry(update.partition);
    }

    /// Whether a partition still waits for disk space. If so, schedules a retry. A new leader epoch ends the wait,
    /// because the leader may need the handshake to verify its log.
    pub fn awaits_space(&self, replica: &Replica, is_disk_full: bool) -> bool {
        let mut awaiting = self.awaiting_space.borrow_mut();
        let Some(&(epoch, until)) = awaiting.get(&replica.id) else {
            return false;
        };
        let waits = is_disk_full && epoch == replica.leader_epoch() && rt::now() < until;
        if waits {
            self.schedule_retry(replica.id);
        } else {
            awaiting.remove(&replica.id);
        }
        waits
    }

    /// Whether a replica waits for the check of its segments, which may find it corrupt. If so, schedules a retry. A member of the ISR does
    /// not wait, because producers would wait with it.
    pub fn awaits_segment_check(&self, replica: &Replica) -> bool {
        let waits = replica.log.status.is_check_pending()
            && !replica.assignment.is_in_isr(replica.node())
            && rt::now() < self.opened_at + SEGMENT_CHECK_WAIT_MAX;
        if waits {
            self.schedule_retry(replica.id);
        }
        waits
    }

    /// Renews a subscription that the leader has cancelled. Returns whether it was active.
    pub fn on_cancelled(&self, cancelled: &SubscribeResponse) -> bool {
        let mut subscriptions = self.subscriptions.borrow_mut();
        let known = subscriptions.get(&cancelled.partition);
        let is_current = |stamp: &ReplicaStamp| stamp.leader_epoch == cancelled.epoch;
        let is_active =
            matches!(known, Some((stamp, SubscriptionState::Active(_))) if is_current(stamp));
        if is_active {
            subscriptions.remove(&cancelled.partition);
            self.schedule_retry(cancelled.partition);
        }
        is_active
    }

    /// Tells the leader to end the subscription, and not to count the unacknowledged records as replicated.
    pub fn reject(&self, partition: PartitionId, epoch: LeaderEpoch) {
        if !InjectedBug::RejectedBatchAcknowledged.is_active() {
            let rejection = SubscribeResponse::new(partition, epoch, SubscribeStatus::NotLeader);
            self.rejections.borrow_mut().push(rejection);
        }
    }
}
