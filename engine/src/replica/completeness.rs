//! Tracks whether this replica's log is complete: known to hold every committed record.
//!
//! ISR membership does not prove that after a restart. The directory may be an older copy, or the disk may have lost its last writes,
//! and neither is visible locally. A follower becomes complete by catching up with an active leader. A leader that is not complete
//! first verifies its log against the other ISR members, and until then neither serves clients nor replicates.
//!
//! A longer log does not imply that committed records were lost: a leader that crashes during a flush loses records that its followers
//! may have flushed. Verification cannot tell the two apart, and lets the longer log lead in both cases.

use super::{Replica, Role};
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::PartitionMeta;
use millrace_meta::controller::SESSION_MS;
use millrace_rt::{self as rt, Mono};
use millrace_storage::log::PartitionLog;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long verification waits for an offline ISR member.
const OFFLINE_WAIT: Duration = Duration::from_millis(SESSION_MS);
/// How long verification waits for an ISR member that reaches the controller but not this leader.
const UNREACHABLE_WAIT: Duration = Duration::from_millis(10 * SESSION_MS);

/// The extent of a replica's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogExtent {
    pub start: Offset,
    pub end: Offset,
    /// The epoch of the record before `end`; -1 if unknown.
    pub last_epoch: LeaderEpoch,
}

impl LogExtent {
    /// Whether this log may hold committed records that `other` lacks.
    pub fn is_ahead_of(&self, other: &LogExtent) -> bool {
        // Everything below a log start offset was committed, whatever the epoch history still says about it.
        if self.start > other.end || other.start > self.end {
            return self.start > other.end;
        }
        (self.last_epoch, self.end) > (other.last_epoch, other.end)
    }
}

/// The state of another node, as far as verification depends on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeState {
    /// Registered and not fenced.
    Active,
    /// Sends heartbeats, but has not finished recovery.
    Starting,
    Offline,
}

/// The outcome of an attempt to activate a leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaderActivation {
    /// The leader is active or still waiting, or this replica does not lead.
    Unchanged,
    /// The node ID and incarnation of an ISR member that has a longer log and must lead instead.
    Transfer(NodeId, u64),
    /// Too few ISR members are online. Reported once per leader epoch.
    Blocked { online: usize, required: usize },
}

#[derive(Default)]
pub struct LogCompleteness {
    is_complete: Cell<bool>,
    /// The log start and log end offsets at which this follower is complete.
    target: Cell<Option<(Offset, Offset)>>,
    verification: RefCell<Option<Box<Verification>>>,
}

struct Verification {
    since: Mono,
    /// ISR members whose logs are not ahead of this one.
    compared: BTreeSet<NodeId>,
    /// One of `compared` is complete, so this log is too.
    matches_complete_log: bool,
    /// An ISR member with a longer log, and its incarnation.
    ahead: Option<(NodeId, u64)>,
    is_blocked: bool,
}

impl LogCompleteness {
    /// Resets the tracking for a new role, and begins verification if this node leads with an incomplete log. Returns whether the log is
    /// complete.
    pub(super) fn begin_role(&self, meta: &PartitionMeta, node: NodeId) -> bool {
        self.target.set(None);
        // A restart bumps the epoch, so the first epoch's leader has written every record itself.
        let is_first_leader = meta.is_led_by(node) && meta.leader_epoch == LeaderEpoch::FIRST;
        if is_first_leader || meta.isr == [node] || InjectedBug::SkipLogVerification.is_active() {
            self.is_complete.set(true);
        }
        let verifies = meta.is_led_by(node) && !self.is_complete.get();
        *self.verification.borrow_mut() = verifies.then(|| {
            Box::new(Verification {
                since: rt::now(),
                compared: BTreeSet::new(),
                matches_complete_log: false,
                ahead: None,
                is_blocked: false,
            })
        });
        self.is_complete.get()
    }

    /// Called when committed records may have been discarded.
    pub(super) fn mark_incomplete(&self) {
        self.is_complete.set(false);
    }

    /// Whether this replica holds every committed record, provided that it is in the ISR.
    pub fn is_complete(&self) -> bool {
        self.is_complete.get()
    }

    /// Marks the log as complete. For a log that this incarnation has created, and that therefore cannot have lost records.
    pub fn mark_complete(&self) {
        self.is_complete.set(true);
    }

    /// Whether this leader cannot serve until offline ISR members return.
    pub fn is_verification_blocked(&self) -> bool {
        let verification = self.verification.borrow();
        verification.as_ref().is_some_and(|v| v.is_blocked)
    }

    /// Makes this follower complete once it durably has these log start and log end offsets of an active leader.
    ///
    /// The leader's high watermark cannot be the target: after a restart, it does not advance until this follower reports.
    pub fn catch_up_to(&self, log: &PartitionLog, log_start: Offset, log_end: Offset) {
        self.target.set(Some((log_start, log_end)));
        self.check_caught_up(log);
    }

    #[inline]
    pub(super) fn check_caught_up(&self, log: &PartitionLog) {
        let Some((log_start, log_end)) = self.target.get() else {
            return;
        };
        let log = log.summary();
        if log.durable_end >= log_end && log.log_start >= log_start {
            self.target.set(None);
            self.mark_complete();
        }
    }
}

impl Replica {
    pub fn extent(&self) -> LogExtent {
        let log = self.log.summary();
        LogExtent {
            start: log.log_start,
            end: log.log_end,
            last_epoch: log.last_epoch.unwrap_or(LeaderEpoch::NONE),
        }
    }

    /// Compares the log of a verifying leader with that of an ISR member, whose own completeness is `is_complete`. Returns false if the
    /// member is ahead.
    pub fn compare_log(
        &self,
        (node, incarnation): (NodeId, u64),
        theirs: &LogExtent,
        is_complete: bool,
    ) -> bool {
        let mut verification = self.completeness.verification.borrow_mut();
        let Some(verification) = verification.as_mut() else {
            return true;
        };
        if theirs.is_ahead_of(&self.extent()) {
            verification.ahead = Some((node, incarnation));
            return false;
        }
        // A member that was ahead may have restarted with a shorter log since.
        verification.ahead.take_if(|(ahead, _)| *ahead == node);
        verification.compared.insert(node);
        verification.matches_complete_log |= is_complete;
        true
    }

    /// Activates a verifying leader once it has compared logs with a complete replica, or with `min.insync.replicas` ISR members
    /// (counting itself) and every other member that can be expected to respond. The minimum is capped at the size of the ISR, and is
    /// 1 with unclean leader elections.
    pub fn try_activate_leader(&self, state_of: impl Fn(NodeId) -> NodeState) -> LeaderActivation {
        if self.role() != Role::VerifyingLeader {
            return LeaderActivation::Unchanged;
        }
        let topic = self.assignment.topic();
        let mut slot = self.completeness.verification.borrow_mut();
        let meta = topic.partitions.get(self.id.index as usize);
        let (Some(meta), Some(verification)) = (meta, slot.as_mut()) else {
            return LeaderActivation::Unchanged;
        };
        if let Some((node, incarnation)) = verification.ahead {
            if meta.is_in_isr(node) && state_of(node) == NodeState::Active {
                return LeaderActivation::Transfer(node, incarnation);
            }
            // The member with the longer log is no longer active. Its records are known to exist, so wait without a timeout, unless
            // unclean leader elections are enabled or a complete replica lacks the records too, which proves them uncommitted.
            let may_be_committed = meta.is_in_isr(node) && !verification.matches_complete_log;
            if may_be_committed && !topic.config.unclean_leader_election_enable {
                return LeaderActivation::Unchanged;
            }
        }
        let waited = rt::now() - verification.since;
        let is_missing =
            |node: &NodeId| *node != self.node() && !verification.compared.contains(node);
        let mut missing = meta.isr.iter().copied().filter(is_missing);
        let online = meta.isr.len() - missing.clone().count();
        let required = if topic.config.unclean_leader_election_enable {
            1
        } else {
            topic.min_isr(meta).min(meta.isr.len())
        };
        let is_awaited = |node| match state_of(node) {
            NodeState::Active => waited < UNREACHABLE_WAIT,
            _ if InjectedBug::VerifyWithoutWaiting.is_active() => false,
            NodeState::Starting => true,
            NodeState::Offline => waited < OFFLINE_WAIT,
        };
        if !verification.matches_complete_log {
            if missing.any(is_awaited) {
                return LeaderActivation::Unchanged;
            }
            if online < required {
                return if std::mem::replace(&mut verification.is_blocked, true) {
                    LeaderActivation::Unchanged
                } else {
                    LeaderActivation::Blocked { online, required }
                };
            }
        }
        *slot = None;
        self.completeness.mark_complete();
        self.leader_since.set(rt::now());
        self.set_role(Role::Leader);
        LeaderActivation::Unchanged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_are_ordered_by_last_epoch_then_end_unless_one_starts_past_the_other() {
        let log = |start, end, epoch| LogExtent {
            start: Offset(start),
            end: Offset(end),
            last_epoch: LeaderEpoch(epoch),
        };
        let ahead_and_behind = [
            (log(0, 11, 2), log(0, 10, 2)),
            (log(0, 10, 3), log(0, 20, 2)),
            (log(150, 150, -1), log(0, 100, 4)),
        ];
        for (ahead, behind) in ahead_and_behind {
            assert!(ahead.is_ahead_of(&behind), "{ahead:?} {behind:?}");
            assert!(!behind.is_ahead_of(&ahead), "{ahead:?} {behind:?}");
            assert!(!ahead.is_ahead_of(&ahead));
        }
    }
}
