//! Owns what this node does for a partition (leads it, follows, or neither), and who waits for its records to be committed.
//! Does not know who elects leaders, or how records travel between nodes.
//! Invariant: role and leader epoch change together, and a request that waited under the old ones is not acknowledged.

use super::Partition;
use crate::error::PartitionError;
use crate::meta::{PartitionMeta, Topic};
use crate::plant::{self, Plant};
use crate::replica::Role;
use crate::rt::{self, OneReceiver, OneSender};
use crate::types::limits::PENDING_ACKS_PER_PARTITION_MAX;
use crate::types::{LeaderEpoch, Offset};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Longer than a client takes to retry the requests that it had in flight during a leader change.
const NEW_LEADER_GRACE: Duration = Duration::from_secs(1);

/// Acknowledgements that wait until records are committed, by the offset that they need: ascending.
#[derive(Default)]
pub(super) struct CommitWaiters(RefCell<VecDeque<(Offset, OneSender<()>)>>);

impl CommitWaiters {
    fn add(&self, end: Offset, waiter: OneSender<()>) {
        let mut all = self.0.borrow_mut();
        // Nearly always the last place: only duplicates wait for earlier records.
        let behind = all.iter().rev().take_while(|(other, _)| *other > end);
        let at = all.len() - behind.count();
        all.insert(at, (end, waiter));
    }

    fn release(&self, committed: Offset) {
        let mut all = self.0.borrow_mut();
        while all.front().is_some_and(|(end, _)| *end <= committed) {
            if let Some((_, waiter)) = all.pop_front() {
                // Its client may have given up.
                let _gone = waiter.send(());
            }
        }
    }
}

/// A stream that sends the partition's records to a follower.
pub trait Subscriber {
    /// Records became durable here, or were committed.
    fn advanced(&self);
    /// The follower is not in sync any more.
    fn out_of_sync(self: Rc<Self>);
    /// Whether the follower has yet to complete its log after a restart.
    fn is_incomplete(&self) -> bool;
}

/// The role of `node` for a partition.
fn role_of(meta: &PartitionMeta, node: i32) -> Role {
    match meta.leader {
        leader if leader == node => Role::Leader,
        0.. if meta.replicas.contains(&node) => Role::Follower {
            leader: meta.leader,
        },
        _ => Role::Idle,
    }
}

impl Partition {
    pub fn role(&self) -> Role {
        self.role.get()
    }

    /// # Errors
    /// This node does not lead the partition.
    #[inline]
    pub fn check_leads(&self) -> Result<(), PartitionError> {
        match self.role.get() {
            Role::Leader | Role::VerifyingLeader | Role::CutOff => Ok(()),
            Role::Follower { .. } | Role::Idle => Err(PartitionError::NotLeader),
        }
    }

    /// # Errors
    /// This node does not lead the partition, or cannot know whether it still does.
    #[inline]
    pub fn check_accepts(&self) -> Result<(), PartitionError> {
        match self.role.get() {
            Role::Leader => Ok(()),
            Role::VerifyingLeader | Role::CutOff | Role::Follower { .. } | Role::Idle => {
                Err(PartitionError::NotLeader)
            }
        }
    }

    /// Whether this node leads the partition in `epoch`.
    pub fn leads_in(&self, epoch: LeaderEpoch) -> bool {
        self.check_leads().is_ok() && self.leader_epoch() == epoch
    }

    /// Whether requests that were pipelined with the current ones may have been rejected because this node did not lead yet.
    pub fn has_just_become_leader(&self) -> bool {
        self.is_replicated()
            && self.leader_epoch() != LeaderEpoch::FIRST
            && rt::now() - self.leader_since.get() < NEW_LEADER_GRACE
    }

    /// The effective `min.insync.replicas`.
    pub fn min_isr(&self) -> usize {
        let topic = self.topic.borrow();
        let meta = topic.partitions.get(self.id.index as usize);
        meta.map_or(1, |meta| topic.min_isr(meta))
    }

    /// Whether every other node in sync copies from this one.
    pub fn has_all_followers(&self) -> bool {
        let topic = self.topic.borrow();
        let Some(meta) = topic.partitions.get(self.id.index as usize) else {
            return true;
        };
        let subscribers = self.subscribers.borrow();
        let copies = |node: &i32| subscribers.iter().any(|(other, _)| other == node);
        meta.isr
            .iter()
            .all(|node| *node == self.node || copies(node))
    }

    /// Takes appends or not, as long as this node leads.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        match self.role.get() {
            Role::Leader if is_cut_off => {
                self.role.set(Role::CutOff);
                // Their clients ask the next leader, which may have the records already.
                self.commit_waiters.0.take();
            }
            Role::CutOff if !is_cut_off => self.role.set(Role::Leader),
            _ => {}
        }
    }

    /// The last epoch whose leader was not in sync.
    pub fn unclean_epoch(&self) -> LeaderEpoch {
        let topic = self.topic.borrow();
        let meta = topic.partitions.get(self.id.index as usize);
        meta.map_or(LeaderEpoch::NONE, |meta| meta.unclean)
    }

    /// Whether other nodes have replicas, in sync or not.
    pub fn has_other_replicas(&self) -> bool {
        let topic = self.topic.borrow();
        let meta = topic.partitions.get(self.id.index as usize);
        meta.is_some_and(|meta| meta.replicas.len() > 1)
    }

    /// Whether all replicas are in sync.
    pub fn is_whole(&self) -> bool {
        let topic = self.topic.borrow();
        let meta = topic.partitions.get(self.id.index as usize);
        meta.is_none_or(|meta| meta.isr.len() == meta.replicas.len())
    }

    /// Whether records may have to reach other nodes before they are committed.
    #[inline]
    pub fn is_replicated(&self) -> bool {
        self.replicated.get()
    }

    /// Applies newer metadata of the topic. A new leader epoch begins a new role.
    pub fn set_topic(&self, topic: Arc<Topic>) {
        let before = self.topic.replace(topic);
        let topic = self.topic.borrow();
        let index = self.id.index as usize;
        let (old, new) = (before.partitions.get(index), topic.partitions.get(index));
        let leadership = |meta: Option<&PartitionMeta>| meta.map(|m| (m.leader, m.leader_epoch));
        if leadership(old) != leadership(new) {
            drop(topic);
            self.begin_role();
        } else if let Some(meta) = new.filter(|_| old != new) {
            self.replicated.set(meta.replicas.len() > 1);
            let has_shrunk = old.is_some_and(|old| meta.isr.len() < old.isr.len());
            if has_shrunk && meta.isr.len() < topic.min_isr(meta) {
                // The high watermark no longer proves that `min.insync.replicas` replicas have the waiting records.
                self.commit_waiters.0.take();
            }
            drop(topic);
            self.count_in_sync();
        }
    }

    /// Begins the role that the topic's metadata gives this node.
    pub fn begin_role(&self) {
        let topic = self.topic.borrow();
        let Some(meta) = topic.partitions.get(self.id.index as usize) else {
            return;
        };
        let is_complete = self.completeness.begin_role(meta, self.node);
        self.acknowledged_end.set(Offset::ZERO);
        self.leader_since.set(rt::now());
        self.role.set(match role_of(meta, self.node) {
            _ if self.suspended.get() => Role::Idle,
            Role::Leader if !is_complete => Role::VerifyingLeader,
            role => role,
        });
        self.replicated.set(meta.replicas.len() > 1);
        {
            let mut log = self.log.borrow_mut();
            match self.role.get() {
                Role::Leader | Role::VerifyingLeader | Role::CutOff => {
                    let others = meta.isr.iter().copied().filter(|id| *id != self.node);
                    log.progress.lead(others);
                    // Alone, a node has committed whatever it has.
                    let is_alone = meta.replicas.len() == 1;
                    let start = if is_alone {
                        Offset::ZERO
                    } else {
                        log.next_offset
                    };
                    self.epoch_start.set(start);
                }
                Role::Follower { .. } | Role::Idle => log.progress.follow(),
            }
            log.check_order();
        }
        // Dropped: what they waited for is now another leader's, or has to be confirmed under the new epoch.
        if !plant::active(Plant::AcksSurviveRoleChange) {
            self.commit_waiters.0.take();
        }
        self.subscribers.take();
        self.wake_parked();
    }

    /// Ends the role until [`Partition::resume`]: the log is about to change under it.
    pub fn suspend(&self) {
        self.suspended.set(true);
        self.begin_role();
    }

    /// Begins the role that the metadata gives by now.
    pub fn resume(&self) {
        self.suspended.set(false);
        self.begin_role();
    }

    /// Whether the metadata has a node in sync.
    pub fn is_in_sync(&self, node: i32) -> bool {
        let topic = self.topic.borrow();
        let meta = topic.partitions.get(self.id.index as usize);
        meta.is_some_and(|meta| meta.isr.contains(&node))
    }

    /// What a follower has to have before it may count as in sync: all that is committed, and all that this node had when it
    /// began to lead.
    pub fn needed_to_join(&self) -> Offset {
        self.log
            .borrow()
            .high_watermark()
            .max(self.epoch_start.get())
    }

    /// Whether this leader knows how far its predecessors had committed.
    pub fn knows_committed(&self) -> bool {
        self.role() != Role::VerifyingLeader
            && self.log.borrow().high_watermark() >= self.epoch_start.get()
    }

    /// Has the high watermark wait for a node that is about to come in sync.
    pub fn count_joiner(&self, node: i32, end: Offset, log_start: Offset) {
        self.log.borrow_mut().progress.count(node, end, log_start);
    }

    /// The log end offset at which this leader epoch began.
    pub fn epoch_start(&self) -> Offset {
        self.epoch_start.get()
    }

    /// Notes that the records below `end` are acknowledged without waiting for replication.
    #[inline]
    pub fn note_acknowledged(&self, end: Offset) {
        self.acknowledged_end
            .set(end.max(self.acknowledged_end.get()));
    }

    /// See [`Partition::note_acknowledged`]; 0 unless this node leads.
    pub fn acknowledged_end(&self) -> Offset {
        self.acknowledged_end.get()
    }

    /// Whether a follower is known to verify its log before it leads.
    pub fn is_follower_incomplete(&self, node: i32) -> bool {
        let subscribers = self.subscribers.borrow();
        let mut all = subscribers.iter();
        all.any(|(other, subscriber)| *other == node && subscriber.is_incomplete())
    }

    /// Counts the nodes that the metadata has in sync, and no others.
    pub fn count_in_sync(&self) {
        let topic = self.topic.borrow();
        let Some(meta) = topic.partitions.get(self.id.index as usize) else {
            return;
        };
        let advanced = self.log.borrow_mut().progress.in_sync(&meta.isr, self.node);
        let subscribers = self.subscribers.borrow();
        let others = subscribers
            .iter()
            .filter(|(node, _)| !meta.isr.contains(node));
        others.for_each(|(_, subscriber)| subscriber.clone().out_of_sync());
        drop(subscribers);
        if advanced {
            self.note_committed();
            self.tell_subscribers();
        } else {
            // DeleteRecords may have waited for a member that left.
            self.wake_parked();
        }
    }

    /// In-sync followers whose disks lack records that this node has, with the ends of their logs.
    pub fn followers_behind(&self) -> Vec<(i32, Offset)> {
        self.log.borrow().progress.behind()
    }

    /// Whether as many acknowledgements wait for the high watermark as one partition may have.
    pub fn has_max_pending_acks(&self) -> bool {
        self.commit_waiters.0.borrow().len() >= PENDING_ACKS_PER_PARTITION_MAX
            && !plant::active(Plant::PendingAcksUnbounded)
    }

    /// Resolves when records below `end` are committed; with `None` if this node's leadership ends before that, or if too
    /// many acknowledgements are pending.
    pub fn committed(&self, end: Offset) -> OneReceiver<()> {
        let (sender, receiver) = rt::oneshot();
        if self.log.borrow().high_watermark() >= end {
            // The receiver is there.
            let _sent = sender.send(());
        } else if !self.has_max_pending_acks() {
            self.commit_waiters.add(end, sender);
        }
        receiver
    }

    /// A follower begins to copy, and has everything below `end` on its disk: maybe less than before it returned.
    pub fn follower_begins_at(&self, node: i32, end: Offset, log_start: Offset) {
        self.log.borrow_mut().progress.forget(node);
        self.follower_starts_at(node, log_start);
        self.follower_durable_to(node, end);
    }

    /// Records a follower's durable log start offset.
    pub fn follower_starts_at(&self, node: i32, log_start: Offset) {
        let mut log = self.log.borrow_mut();
        log.progress.follower_starts_at(node, log_start);
        drop(log);
        self.wake_parked();
    }

    /// Records that a follower has everything below `end` on its disk.
    pub fn follower_durable_to(&self, node: i32, end: Offset) {
        let advanced = {
            let mut log = self.log.borrow_mut();
            let advanced = log.progress.follower_durable_to(node, end);
            log.check_order();
            advanced
        };
        if advanced {
            self.note_committed();
            self.tell_subscribers();
        }
    }

    /// The high watermark advanced: readers and acknowledgements go on.
    pub(super) fn note_committed(&self) {
        self.commit_waiters
            .release(self.log.borrow().high_watermark());
        self.wake_parked();
    }

    /// Calls `subscriber` whenever there is something new for the follower on `node`, until the role ends or the same node
    /// subscribes again.
    pub fn subscribe(&self, node: i32, subscriber: Rc<dyn Subscriber>) {
        let mut all = self.subscribers.borrow_mut();
        all.retain(|(other, _)| *other != node);
        all.push((node, subscriber));
    }

    pub fn unsubscribe(&self, subscriber: &Rc<dyn Subscriber>) {
        self.subscribers
            .borrow_mut()
            .retain(|(_, other)| !Rc::ptr_eq(other, subscriber));
    }

    #[inline]
    pub(super) fn tell_subscribers(&self) {
        for (_, subscriber) in self.subscribers.borrow().iter() {
            subscriber.advanced();
        }
    }
}
