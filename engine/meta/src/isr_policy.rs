//! The policy for ISR membership and leadership: one pure function, [`decide`].
//!
//! The controller, a partition's leader and a broken replica each describe the ISR as they see it, and propose the result. What a
//! [`Fault`] may cost depends on how certain it is:
//!
//! - An incomplete member always leaves, because electing it would lose committed records.
//! - A member that provably cannot follow leaves while `min.insync.replicas` members remain, as in Kafka.
//! - A suspect leaves only while at least two caught-up members in a better state remain, so a wrong or outdated suspicion never costs
//!   the partition its last successor.
//! - A leader that waits for its own disk is the likely cause of any lag, and removes only incomplete members.
//! - A leader whose process may be alive is not replaced by a member that lacks `acks=1` records, until [`PAUSE_MAX_MS`] has passed.

use millrace_base::injected_bug::InjectedBug;
use millrace_types::Offset;
use millrace_types::node_id::NodeId;
use std::cmp::Reverse;
use std::fmt;

/// A stall or silence of this length is a failure rather than a pause. Kafka's default `replica.lag.time.max.ms`.
pub const PAUSE_MAX_MS: u32 = 30_000;
/// The leader and one successor.
const CAUGHT_UP_MIN: usize = 2;

/// The evidence against a replica, from mildest to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    SlowLink,
    SlowDisk,
    Unresponsive,
    BrokenLink,
    Detached,
    StalledDisk,
    Lagging,
    Stuck,
    NoSpace,
    HungDisk,
    Fenced,
    LostRecords,
    Corrupt,
    FailedDisk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    None,
    /// A suspect that completes its work.
    Slow,
    /// A suspect that may only have paused.
    Blocked,
    Proven,
    Incomplete,
}

impl Fault {
    fn severity(self) -> Severity {
        match self {
            Fault::SlowLink | Fault::SlowDisk => Severity::Slow,
            Fault::Unresponsive | Fault::BrokenLink | Fault::Detached | Fault::StalledDisk => {
                Severity::Blocked
            }
            Fault::Lagging | Fault::Stuck | Fault::NoSpace | Fault::HungDisk | Fault::Fenced => {
                Severity::Proven
            }
            Fault::LostRecords | Fault::Corrupt | Fault::FailedDisk => Severity::Incomplete,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Fault::SlowLink => "its link has been slow or unstable",
            Fault::SlowDisk => "its disk has been slow or pausing",
            Fault::Unresponsive => "it has stopped replicating",
            Fault::BrokenLink => "its link to another node is broken",
            Fault::Detached => "its link to the controller is broken",
            Fault::StalledDisk => "its disk is stalled",
            Fault::Lagging => "it has not caught up for replica.lag.time.max.ms",
            Fault::Stuck => "it has confirmed no record for replica.lag.time.max.ms",
            Fault::NoSpace => "its disk is full or not writable",
            Fault::HungDisk => "its disk has been stalled for 30 seconds",
            Fault::Fenced => "its node is fenced",
            Fault::LostRecords => {
                "it has lost committed records, as after a restore from an older backup"
            }
            Fault::Corrupt => "its log is corrupt",
            Fault::FailedDisk => "its disk has failed",
        })
    }
}

/// What a node could reach as the leader. More is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reach {
    /// Working replicas, up to `min.insync.replicas`.
    pub replicas: usize,
    /// A coordinator exchanges RPCs with the leaders of other partitions.
    pub can_coordinate: bool,
}

/// An ISR member. The default of each field stands for no evidence.
#[derive(Clone, Copy, Debug, Default)]
pub struct Member {
    pub node: NodeId,
    /// The worst one.
    pub fault: Option<Fault>,
    /// The node serves consumers, but would reject the next write.
    pub is_disk_full: bool,
    /// By a second or more.
    pub is_behind: bool,
    /// The leader has paused, and has acknowledged records with `acks=1` that this member lacks.
    pub lacks_acknowledged: bool,
    /// The node has sent no heartbeat since another node failed, and may have failed with it.
    pub is_unconfirmed: bool,
    /// The node has restarted, and its log may be incomplete.
    pub is_verifying: bool,
    pub is_stopping: bool,
    /// A reassignment removes the member, and waits for no replica that it adds.
    pub is_outgoing: bool,
    pub reach: Reach,
    pub log_end: Option<Offset>,
}

/// How well a member could lead, from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Ability {
    None,
    ReadOnly,
    Slow,
    Fit(Reach),
}

impl Member {
    fn severity(&self) -> Severity {
        self.fault.map_or(Severity::None, Fault::severity)
    }

    fn ability(&self) -> Ability {
        match self.severity() {
            Severity::Blocked | Severity::Proven | Severity::Incomplete => Ability::None,
            _ if self.is_disk_full => Ability::ReadOnly,
            Severity::Slow => Ability::Slow,
            Severity::None => Ability::Fit(self.reach),
        }
    }

    fn is_fenced(&self) -> bool {
        self.fault == Some(Fault::Fenced)
    }

    fn accepts_writes(&self) -> bool {
        self.ability() >= Ability::Slow && !self.is_unconfirmed && !self.is_stopping
    }

    /// Lower is better. A restarted node has to verify its log before it serves.
    fn rank(&self) -> impl Ord + use<> {
        (Reverse(self.ability()), self.is_verifying, self.is_behind)
    }
}

/// The node that decides, which limits the possible decisions.
#[derive(Clone, Copy, Debug)]
pub enum Decider<'a> {
    /// Elects leaders. Does not know the lag of a partition, and so removes only fenced members.
    Controller {
        /// The nodes to which a preferred election or a reassignment would move the leadership, best first.
        wanted: &'a [NodeId],
    },
    /// Removes followers.
    Leader {
        /// For its own disk, for the controller, or for the verification of its log.
        is_waiting: bool,
    },
    /// Removes only itself.
    Replica(NodeId),
}

#[derive(Clone, Debug)]
pub struct IsrView {
    /// `None` while the partition has no leader.
    pub leader: Option<NodeId>,
    pub min_isr: usize,
    /// In assignment order.
    pub members: Vec<Member>,
}

/// Members to remove, worst first.
pub type Removals = Vec<(NodeId, Fault)>;

/// The `fault` of a leader change is that of the current leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Keep,
    Shrink(Removals),
    /// Replaces the leader without its cooperation.
    Elect {
        /// `None` if no member can be elected.
        leader: Option<NodeId>,
        /// The members that may lead instead if their log is longer, best first.
        alternatives: Vec<NodeId>,
        removals: Removals,
        fault: Fault,
    },
    /// Has the leader hand over. A planned change has no fault.
    HandOver {
        successor: NodeId,
        fault: Option<Fault>,
    },
    /// The leader stays for now, because an election would discard `acks=1` records.
    AwaitLeader(Fault),
    /// The deciding replica leaves the ISR. `successor` remains, and is elected if that replica leads.
    Leave {
        successor: NodeId,
        fault: Fault,
    },
}

impl Decision {
    pub fn removes(&self, node: NodeId) -> bool {
        matches!(self, Decision::Shrink(removals) if removals.iter().any(|(other, _)| *other == node))
    }
}

/// Decides the next change of a partition. A follower that has caught up joins the ISR unless this would remove it again.
pub fn decide(view: &IsrView, decider: Decider<'_>) -> Decision {
    let leader = view.leader.and_then(|leader| view.member(leader));
    let removals = leader.map_or_else(Vec::new, |leader| view.removals(leader, decider));
    match (decider, leader) {
        (Decider::Replica(node), _) => view.leave(node).unwrap_or(Decision::Keep),
        _ if !removals.is_empty() => Decision::Shrink(removals),
        (Decider::Leader { .. }, _) => Decision::Keep,
        (Decider::Controller { wanted }, Some(leader)) if !leader.is_fenced() => {
            view.replace(leader, wanted)
        }
        (Decider::Controller { .. }, _) => view.fail_over(decider),
    }
}

impl IsrView {
    fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.node == node)
    }

    /// The unfenced followers that satisfy `is_eligible`, best first.
    fn successors(&self, is_eligible: impl Fn(&Member) -> bool) -> Vec<&Member> {
        let followers = self
            .members
            .iter()
            .filter(|member| Some(member.node) != self.leader && !member.is_fenced());
        let mut successors = Vec::from_iter(followers.filter(|member| is_eligible(member)));
        successors.sort_by_key(|member| member.rank());
        successors
    }

    fn removals(&self, leader: &Member, decider: Decider<'_>) -> Removals {
        // Such a leader may need any member as its successor, or to complete its log.
        let keeps_followers = matches!(decider, Decider::Leader { is_waiting: true })
            || leader.ability() == Ability::None
            || leader.is_unconfirmed
            || (leader.is_verifying && !InjectedBug::ShrinkIsrOfReturningLeader.is_active());
        let has_authority =
            |member: &Member| matches!(decider, Decider::Leader { .. }) || member.is_fenced();
        let followers = self
            .members
            .iter()
            .filter(|member| member.node != leader.node && has_authority(member));
        let mut removals: Removals = followers
            .rev()
            .filter_map(|member| Some((member.node, member.fault?)))
            .collect();
        removals.sort_by_key(|(_, fault)| Reverse(*fault));
        let mut remaining = self.members.len();
        removals.retain(|(_, fault)| {
            let may_leave = match fault.severity() {
                Severity::Incomplete => true,
                _ if keeps_followers => false,
                // The leader's own disk or link may be the cause.
                _ if *fault == Fault::Lagging && leader.fault.is_some() => {
                    self.can_spare(Severity::Blocked)
                }
                Severity::Proven => remaining > self.min_isr,
                suspicion => leader.severity() < suspicion && self.can_spare(suspicion),
            };
            remaining -= usize::from(may_leave);
            may_leave
        });
        let mildest = removals.last().map(|(_, fault)| fault.severity());
        if let Some(severity) = mildest.filter(|severity| *severity < Severity::Incomplete) {
            assert!(remaining >= self.min_isr, "{removals:?} of {self:?}");
            assert!(
                severity == Severity::Proven || remaining >= CAUGHT_UP_MIN,
                "{removals:?} of {self:?}"
            );
            assert!(leader.ability() > Ability::None, "{removals:?} of {self:?}");
        }
        removals
    }

    /// Whether enough caught-up members remain without all those of this severity or a worse one.
    fn can_spare(&self, severity: Severity) -> bool {
        let remains = |member: &&Member| {
            // Otherwise an outgoing member would keep a slow target out, and so prevent its own removal.
            let counts = !member.is_outgoing || severity > Severity::Slow;
            counts && member.severity() < severity && !member.is_disk_full && !member.is_behind
        };
        self.members.iter().filter(remains).count() >= self.min_isr.max(CAUGHT_UP_MIN)
    }

    fn leave(&self, node: NodeId) -> Option<Decision> {
        let fault = self
            .member(node)?
            .fault
            .filter(|fault| fault.severity() == Severity::Incomplete)?;
        let others = self
            .members
            .iter()
            .filter(|member| member.node != node && !member.is_fenced());
        // The longest log has the most records that were acknowledged with `acks=1`.
        let successor = others
            .min_by_key(|member| (Reverse(member.log_end), member.rank()))?
            .node;
        Some(Decision::Leave { successor, fault })
    }

    /// For a partition whose leader is fenced or missing.
    fn fail_over(&self, decider: Decider<'_>) -> Decision {
        let fault = Fault::Fenced;
        let successors = self.successors(|member| !member.lacks_acknowledged);
        match successors.iter().find(|member| !member.is_unconfirmed) {
            Some(best) => {
                // An unconfirmed node qualifies: reporting its log end proves as much as a heartbeat.
                let others = successors
                    .iter()
                    .filter(|member| member.node != best.node && member.ability() > Ability::None);
                Decision::Elect {
                    leader: Some(best.node),
                    alternatives: others.map(|member| member.node).collect(),
                    removals: self.removals(best, decider),
                    fault,
                }
            }
            None if self.leader.is_none() => Decision::Keep,
            None if self.members.iter().any(|member| member.lacks_acknowledged) => {
                Decision::AwaitLeader(fault)
            }
            None => Decision::Elect {
                leader: None,
                alternatives: Vec::new(),
                removals: Vec::new(),
                fault,
            },
        }
    }

    /// For a live leader: replaces it by a more able member, or else by a `wanted` one. The successor then shrinks the ISR.
    fn replace(&self, leader: &Member, wanted: &[NodeId]) -> Decision {
        let ability = leader.ability();
        let hand_over = |successor: Option<&Member>, fault| {
            successor.map_or(Decision::Keep, |member| Decision::HandOver {
                successor: member.node,
                fault,
            })
        };
        // A handover to a member that is behind would keep producers waiting.
        let can_take_over = |member: &Member| {
            member.accepts_writes() && member.ability() >= ability && !member.is_behind
        };
        if ability == Ability::ReadOnly {
            return hand_over(
                self.successors(can_take_over).first().copied(),
                Some(Fault::NoSpace),
            );
        }
        // A verifying member would need this leader's log, and might transfer back.
        let mut better = self.successors(|member| {
            member.accepts_writes() && member.ability() > ability && !member.is_verifying
        });
        if better.is_empty() || leader.is_unconfirmed {
            let wanted = wanted.iter().filter_map(|node| self.member(*node));
            let able = wanted.filter(|member| member.node != leader.node && can_take_over(member));
            return hand_over(able.min_by_key(|member| member.is_verifying), None);
        }
        if ability == Ability::Slow {
            // Even to a member that is behind: this leader may be the cause, and a handover pauses its producers.
            return hand_over(better.first().copied(), leader.fault);
        }
        let fault = leader.fault.unwrap_or(Fault::BrokenLink);
        better.retain(|member| !member.lacks_acknowledged);
        better
            .split_first()
            .map_or(Decision::AwaitLeader(fault), |(best, others)| {
                Decision::Elect {
                    leader: Some(best.node),
                    alternatives: others.iter().map(|member| member.node).collect(),
                    removals: Vec::new(),
                    fault,
                }
            })
    }
}
