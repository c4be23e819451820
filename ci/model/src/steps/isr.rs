//! ISR changes that a replica proposes (`engine/src/services/replication/isr.rs` and `repair.rs`).

use super::{Model, Step, Successors};
use crate::rules::Rule;
use crate::scenarios::Fault;
use crate::set::Set;
use crate::state::{Change, ChangeKind, DiskState, NodeId, State};

/// Why a member should leave the ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// It has lost committed records.
    Incomplete,
    /// It is fenced, has exceeded `replica.lag.time.max.ms`, or its disk hangs.
    CannotFollow,
    /// A fitness report or a short lack of progress, which may be wrong or outdated.
    Suspicion,
}

impl Model {
    pub(super) fn isr_steps(&self, state: &State, leader: NodeId, out: &mut Successors) {
        if !state.can_propose(leader) {
            return;
        }
        let view = &state[leader].view;
        for node in self
            .caught_up(state, leader)
            .intersection(view.replicas)
            .difference(view.isr)
            .iter()
        {
            let would_leave =
                state.is_stalled(node) && self.may_remove(state, leader, node, Evidence::Suspicion);
            if would_leave {
                continue;
            }
            out.add(Step::ProposeAddition(leader, node), |next| {
                next[leader].leadership.joining.insert(node);
                let judged = Set::of(node);
                next.node_mut(leader).proposal = Some(Change {
                    kind: ChangeKind::Isr,
                    isr: view.isr.union(judged),
                    judged,
                });
            });
        }
        for node in view.isr.without(leader).iter() {
            // A leader that cannot read makes a healthy follower lag.
            let is_starved =
                state.is_stalled(leader) && state.log(node).end < state.log(leader).durable_end;
            if !state[node].is_running || state[node].disk == DiskState::Hung || is_starved {
                self.removal_step(state, leader, node, Evidence::CannotFollow, None, out);
            } else {
                self.removal_step(
                    state,
                    leader,
                    node,
                    Evidence::CannotFollow,
                    Some(Fault::Timeout),
                    out,
                );
                let fault = (!state.is_stalled(node)).then_some(Fault::Suspicion);
                self.removal_step(state, leader, node, Evidence::Suspicion, fault, out);
            }
        }
    }

    /// The followers whose current incarnation has reported every committed record. They may have crashed since.
    pub(super) fn caught_up(&self, state: &State, leader: NodeId) -> Set {
        let leadership = &state[leader].leadership;
        let epoch_start = if self.has(Rule::JoinAtEpochStart) {
            leadership.epoch_start
        } else {
            0
        };
        let needed = state.log(leader).high_watermark.max(epoch_start);
        leadership
            .reported
            .difference(leadership.restarted)
            .filter(|node| leadership.end_of(node) >= needed)
    }

    pub(super) fn can_shrink(&self, isr: Set) -> bool {
        isr.len()
            > if self.has(Rule::KeepMinIsr) {
                self.scenario.min_isr
            } else {
                1
            }
    }

    fn may_remove(&self, state: &State, leader: NodeId, node: NodeId, evidence: Evidence) -> bool {
        let isr = state[leader].view.isr;
        match evidence {
            Evidence::Incomplete => true,
            _ if state.is_stalled(leader) && self.has(Rule::StalledLeaderEvictsNobody) => false,
            Evidence::Suspicion if self.has(Rule::SuspicionKeepsTwo) => {
                // A slow target must be able to join, or its reassignment would never complete.
                let view = &state[leader].view;
                let adding = view.target.difference(view.original);
                let is_due = view.target.contains(leader) && adding.is_subset(isr);
                let staying = if is_due && !state.is_stalled(node) {
                    isr.intersection(view.target)
                } else {
                    isr
                };
                staying
                    .without(node)
                    .filter(|other| state.can_write(other))
                    .len()
                    >= self.scenario.min_isr.max(2)
            }
            Evidence::CannotFollow | Evidence::Suspicion => self.can_shrink(isr),
        }
    }

    /// `fault` is what it takes for the evidence to arise.
    pub(super) fn removal_step(
        &self,
        state: &State,
        leader: NodeId,
        node: NodeId,
        evidence: Evidence,
        fault: Option<Fault>,
        out: &mut Successors,
    ) {
        if !state.can_propose(leader) || !self.may_remove(state, leader, node, evidence) {
            return;
        }
        let step = Step::ProposeRemoval(leader, node, evidence);
        let propose = |next: &mut State| {
            next.node_mut(leader).proposal = Some(Change::new(
                ChangeKind::Isr,
                state[leader].view.isr.without(node),
            ));
            if fault == Some(Fault::Timeout) {
                self.mark_failed(next, node);
            }
        };
        match fault {
            Some(fault) => out.add_fault(fault, step, propose),
            None => out.add(step, propose),
        }
    }

    /// A corrupt replica is repaired from any intact copy, or leaves the ISR if another member runs.
    pub(super) fn corrupt_replica_steps(&self, state: &State, node: NodeId, out: &mut Successors) {
        let Some(offset) = state.log(node).corrupt_at else {
            return;
        };
        let record = state.log(node).at(offset);
        if state
            .nodes
            .iter()
            .any(|other| other.process.is_running && other.log.has_intact(offset, record))
        {
            out.add(Step::RepairInPlace(node), |next| {
                next.log_mut(node).corrupt_at = None;
                next[node].discard = None;
            });
        }
        if !state.can_propose(node) || !state[node].view.isr.contains(node) {
            return;
        }
        let isr = state[node].view.isr.without(node);
        for other in isr.iter().filter(|other| state[*other].is_running) {
            let kind = if state.leads(node) {
                ChangeKind::Elect(other)
            } else {
                ChangeKind::Isr
            };
            out.add(Step::ProposeToLeave(node), |next| {
                next.node_mut(node).proposal = Some(Change {
                    kind,
                    isr,
                    judged: Set::of(other),
                })
            });
        }
    }
}
