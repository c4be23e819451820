//! Leadership changes of a replica.
//!
//! The role and the leader epoch change together, and a request that waited under the previous epoch is not acknowledged. The exception
//! is the epoch with which a leader completes a reassignment.

use super::{Replica, cached_acks, leader_epoch_of};
use millrace_base::error::PartitionError;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::{PartitionMeta, Topic};
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset};
use std::sync::Arc;
use std::time::Duration;

/// Longer than a client takes to retry the requests that it had in flight during a leader change.
const NEW_LEADER_GRACE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// Accepts appends and serves clients.
    Leader,
    /// Elected, but has yet to verify that no other ISR member has a longer log: see [`super::completeness`].
    VerifyingLeader,
    /// Reaches neither the controller nor the entire ISR. Another node may have been elected, so this one only serves fetches.
    IsolatedLeader,
    /// Replicates the log from the node `leader`.
    Follower { leader: NodeId },
    /// The partition has no leader, this node has no replica of it, or the replica is suspended, offline or awaits the bucket.
    Idle,
}

fn assigned_role(meta: &PartitionMeta, node: NodeId) -> Role {
    match meta.leader {
        leader if leader == node => Role::Leader,
        leader @ NodeId(0..) if meta.has_replica(node) => Role::Follower { leader },
        _ => Role::Idle,
    }
}

/// Whether `new` is this leader's completion of a reassignment. No other node can have led in between, so the waiting requests and the
/// coordinators' state remain valid.
fn continues_to_lead(replica: &Replica, old: &PartitionMeta, new: &PartitionMeta) -> bool {
    replica.role() == Role::Leader
        && old.reassignment.is_some()
        && new.is_led_by(replica.node())
        && old.leader_epoch.0.checked_add(1) == Some(new.leader_epoch.0)
        && new.isr.len() >= replica.assignment.min_isr()
}

impl Replica {
    pub fn role(&self) -> Role {
        self.role.get()
    }

    /// ISR maintenance may have stopped watching the replica in its previous role, and an idle partition has no other event.
    pub(super) fn set_role(&self, role: Role) {
        self.role.set(role);
        self.log.watch_entry.watch();
    }

    /// # Errors
    /// This node is not the leader.
    #[inline]
    pub fn check_leader(&self) -> Result<(), PartitionError> {
        match self.role.get() {
            Role::Leader | Role::VerifyingLeader | Role::IsolatedLeader => Ok(()),
            Role::Follower { .. } | Role::Idle => Err(self.rejection()),
        }
    }

    /// The error for a request that needs another role.
    #[cold]
    fn rejection(&self) -> PartitionError {
        if self.log.status.has_disk_failed() {
            PartitionError::DiskFailed
        } else {
            PartitionError::NotLeader
        }
    }

    /// # Errors
    /// This node is not the leader, or is a verifying or isolated one.
    #[inline]
    pub fn check_writable(&self) -> Result<(), PartitionError> {
        match self.role.get() {
            Role::Leader => Ok(()),
            Role::VerifyingLeader | Role::IsolatedLeader | Role::Follower { .. } | Role::Idle => {
                Err(self.rejection())
            }
        }
    }

    /// Checks that this node serves clients as the leader, in the client's `current_leader_epoch` unless that is -1.
    pub fn check_leader_epoch(&self, theirs: LeaderEpoch) -> Result<(), PartitionError> {
        self.check_leader()?;
        // A verifying leader may lack records, and OFFSET_OUT_OF_RANGE would make consumers reset their position.
        if self.role() == Role::VerifyingLeader {
            return Err(PartitionError::NotLeader);
        }
        self.check_client_epoch(theirs)
    }

    /// Checks that the client's `current_leader_epoch` is this replica's, unless it is -1.
    pub fn check_client_epoch(&self, theirs: LeaderEpoch) -> Result<(), PartitionError> {
        let ours = self.leader_epoch();
        if theirs > LeaderEpoch::NONE && theirs < ours {
            return Err(PartitionError::FencedEpoch { theirs, ours });
        }
        if theirs > ours {
            return Err(PartitionError::UnknownEpoch { theirs, ours });
        }
        Ok(())
    }

    pub fn is_leader_in(&self, epoch: LeaderEpoch) -> bool {
        self.check_leader().is_ok() && self.leader_epoch() == epoch
    }

    /// Whether this node has led without interruption since `epoch`.
    pub fn has_led_since(&self, epoch: LeaderEpoch) -> bool {
        self.check_leader().is_ok()
            && (self.tenure_start.get()..=self.leader_epoch()).contains(&epoch)
    }

    /// Whether requests that were pipelined with the current ones may have been rejected because this node was not the leader yet.
    pub fn has_just_become_leader(&self, now: rt::Mono) -> bool {
        self.assignment.is_replicated()
            && self.leader_epoch() != LeaderEpoch::FIRST
            && now - self.leader_since.get() < NEW_LEADER_GRACE
    }

    /// Switches between [`Role::Leader`] and [`Role::IsolatedLeader`]. Has no effect on other roles.
    pub fn set_isolated(&self, is_isolated: bool) {
        match self.role.get() {
            Role::Leader if is_isolated => {
                self.set_role(Role::IsolatedLeader);
                // The clients retry at the next leader, which may already have the records.
                self.commit_waiters.fail_all();
                self.cached_acks.waiters.fail_all();
            }
            Role::IsolatedLeader if !is_isolated => self.set_role(Role::Leader),
            _ => {}
        }
    }

    /// Applies newer topic metadata. A change of the leader or the leader epoch begins a new role.
    pub fn set_topic(&self, topic: Arc<Topic>) {
        self.log.set_config(topic.config.clone());
        self.leader_epoch.set(leader_epoch_of(&topic, self.id));
        let before = self.assignment.replace_topic(topic.clone());
        let index = self.id.index as usize;
        let (old, new) = (before.partitions.get(index), topic.partitions.get(index));
        if let Some(meta) = new {
            self.handover_fence.on_partition_epoch(meta.version);
        }
        let assignment = |meta: &PartitionMeta| {
            (
                meta.leader,
                meta.leader_epoch,
                meta.has_replica(self.node()),
            )
        };
        if old
            .zip(new)
            .is_some_and(|(old, new)| continues_to_lead(self, old, new))
        {
            self.begin_epoch();
        } else if old.map(assignment) != new.map(assignment) {
            self.begin_role();
        } else if let Some(meta) = new.filter(|_| old != new) {
            self.log.watch_entry.watch();
            self.assignment.update_replicated();
            let has_shrunk = old.is_some_and(|old| meta.isr.len() < old.isr.len());
            if has_shrunk && meta.isr.len() < topic.min_isr(meta) {
                // The high watermark no longer proves that `min.insync.replicas` replicas have the waiting records.
                self.commit_waiters.fail_all();
                self.cached_acks.waiters.fail_all();
            }
            self.isr().reset_maximal_isr();
        }
    }

    /// Becomes the leader, a follower or idle, as the topic metadata says.
    pub fn begin_role(&self) {
        if self.check_leader().is_ok() {
            let own = self
                .acknowledged_end()
                .max(self.cached_acks.acknowledged_end());
            let end = own.max(self.epoch_start()).max(self.log.high_watermark());
            self.last_led_acknowledged_end.set(end);
        }
        self.acknowledged_end.set(Offset::ZERO);
        self.cached_acks.begin_role();
        self.leader_since.set(rt::now());
        self.tenure_start.set(self.leader_epoch());
        // The records may be truncated now, or have to be committed again in the new epoch.
        if !InjectedBug::AcksSurviveRoleChange.is_active() {
            self.commit_waiters.fail_all();
        }
        self.begin_epoch();
    }

    /// Assumes the assigned role. Followers have to subscribe and report again.
    fn begin_epoch(&self) {
        let Some(meta) = self.assignment.meta() else {
            return;
        };
        let is_epoch_new = self.last_led.get() != self.leader_epoch();
        let is_complete = self.completeness.begin_role(&meta, self.node());
        self.set_role(match assigned_role(&meta, self.node()) {
            _ if self.suspended.get() || self.log.status.has_disk_failed() => Role::Idle,
            Role::Leader if self.awaits_bucket() => Role::Idle,
            Role::Leader if !is_complete => Role::VerifyingLeader,
            role => role,
        });
        self.assignment.update_replicated();
        if self.check_leader().is_ok() {
            self.last_led.set(self.leader_epoch());
            self.last_led_acknowledged_end.set(Offset::MAX);
            let followers = meta.isr.iter().copied().filter(|id| *id != self.node());
            self.isr().begin_leading(followers);
            if self.isr().advance_high_watermark()
                && !InjectedBug::AcksSurviveRoleChange.is_active()
            {
                self.commit_waiters.complete(self.log.high_watermark());
            }
            cached_acks::complete(self);
            // The only replica of a partition has no predecessor to catch up with.
            self.epoch_start.set(if meta.replicas.len() == 1 {
                Offset::ZERO
            } else {
                self.log.log_end()
            });
        } else {
            self.isr().clear();
        }
        self.subscribers.end_role(is_epoch_new);
        self.watchers.wake();
    }

    /// Makes the replica idle until [`Replica::resume`], so that its log can be truncated or reset.
    pub fn suspend(&self) {
        self.suspended.set(true);
        self.begin_role();
    }

    /// Whether this replica must not lead yet, because tiered storage may have records that its log lacks.
    pub fn awaits_bucket(&self) -> bool {
        let tier = self.log.tier.get();
        tier.is_some_and(|tier| {
            tier.is_frozen || tier.state.reconciled < self.assignment.unclean_epoch()
        })
    }

    pub fn is_suspended(&self) -> bool {
        self.suspended.get()
    }

    /// Ends a suspension, in the role that the latest metadata assigns.
    pub fn resume(&self) {
        self.suspended.set(false);
        self.begin_role();
    }

    /// Makes the replica idle until the node restarts, because its disk has failed. Ends the requests that wait on the replica.
    pub fn take_offline(&self) {
        self.log.status.mark_disk_failed();
        self.begin_role();
    }

    /// The log end offset at which this leader epoch began.
    pub fn epoch_start(&self) -> Offset {
        self.epoch_start.get()
    }

    /// Whether the high watermark covers everything that earlier leaders committed. After an election it lags until the ISR reports.
    pub fn is_high_watermark_current(&self) -> bool {
        self.role() != Role::VerifyingLeader && self.log.high_watermark() >= self.epoch_start.get()
    }
}
