//! Stalled disks, and the replacement of a leader that has one (`engine/src/services/fitness`).

use super::{Model, Step, Successors};
use crate::properties::Property;
use crate::rules::Rule;
use crate::scenarios::Fault;
use crate::set::Set;
use crate::state::{Change, ChangeKind, DiskState, Fence, NodeId, StallReport, State};

impl Model {
    pub(super) fn stall_steps(&self, state: &State, node: NodeId, out: &mut Successors) {
        if state.is_stalled(node) {
            out.add(Step::Resume(node), |next| {
                next[node].disk = DiskState::Working
            });
        } else {
            out.add_fault(Fault::Stall, Step::Pause(node), |next| {
                next[node].disk = DiskState::Paused
            });
        }
        if state[node].disk == DiskState::Paused && self.checks(Property::FailsOver) {
            out.add(Step::Hang(node), |next| {
                next[node].disk = DiskState::Hung;
                self.mark_failed(next, node);
            });
        }
        self.heartbeat_step(state, node, out);
        let leadership = &state[node].leadership;
        let is_reported =
            state.node(node).stall_report.is_some() && self.has(Rule::FenceOutlastsReport);
        let needs_fence = leadership.is_handing_over || state.is_stalled(node) || is_reported;
        if leadership.fence != Fence::Lowered && !needs_fence && state.can_propose(node) {
            let change = Change::new(ChangeKind::LiftFence, state[node].view.isr);
            out.add(Step::ProposeToLiftFence(node), |next| {
                next.node_mut(node).proposal = Some(change)
            });
        }
    }

    fn heartbeat_step(&self, state: &State, node: NodeId, out: &mut Successors) {
        // The report of a follower matters only if it can be taken for a leader's.
        let reports = state.is_stalled(node) && (state.leads(node) || !self.has(Rule::ReportEpoch));
        let report = reports.then(|| StallReport {
            epoch: state[node].view.epoch,
            lagging: self.lagging(state, node),
        });
        if report == state.node(node).stall_report {
            return;
        }
        out.add(Step::Heartbeat(node), |next| {
            next.node_mut(node).stall_report = report;
            if reports && state.leads(node) && self.has(Rule::StallFence) {
                next[node].leadership.fence = Fence::UntilLifted;
                // A proposal from before this stall must not lift the new fence.
                if let Some(Change {
                    kind: kind @ ChangeKind::LiftFence,
                    ..
                }) = &mut next.node_mut(node).proposal
                {
                    *kind = ChangeKind::Isr;
                }
            }
        });
    }

    fn lagging(&self, state: &State, leader: NodeId) -> Set {
        let followers = if self.has(Rule::ReportAllReplicas) {
            state[leader].view.replicas
        } else {
            state.maximal_isr(leader)
        };
        let (needed, committed) = (
            self.acknowledged_end(state, leader),
            state.log(leader).high_watermark,
        );
        followers
            .without(leader)
            .filter(|node| state[leader].leadership.end_of(node).max(committed) < needed)
    }

    pub(super) fn may_replace_stalled(
        &self,
        state: &State,
        leader: NodeId,
        successor: NodeId,
    ) -> bool {
        let has_all = state.node(leader).stall_report.is_some_and(|report| {
            (report.epoch == state.partition.epoch || !self.has(Rule::ReportEpoch))
                && (!report.lagging.contains(successor) || !self.has(Rule::SuccessorHasAcksOne))
        });
        let is_hung = state[leader].disk == DiskState::Hung && self.has(Rule::ReplaceHungLeader);
        state.can_write(successor) && state[successor].is_complete && (has_all || is_hung)
    }
}
