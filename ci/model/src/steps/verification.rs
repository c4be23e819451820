//! A leader that has restarted compares logs with the ISR before it serves (`engine/src/replica/completeness.rs`).

use super::{Model, Step, Successors};
use crate::rules::Rule;
use crate::scenarios::Fault;
use crate::set::Set;
use crate::state::{Change, ChangeKind, NodeId, State};

impl Model {
    pub(super) fn verification_steps(&self, state: &State, leader: NodeId, out: &mut Successors) {
        let (isr, leadership) = (state[leader].view.isr, &state[leader].leadership);
        let missing = isr.without(leader).difference(leadership.compared);
        let ahead = leadership.ahead.intersection(isr);
        if missing.is_empty() {
            return out.add(Step::Activate(leader), |next| activate(next, leader));
        }
        for member in missing.iter().filter(|node| {
            state.leader_of(*node) == Some(leader) && state.log(*node).corrupt_at.is_none()
        }) {
            if !state.log(member).is_ahead_of(state.log(leader)) {
                out.add(Step::CompareLogs(leader, member), |next| {
                    next[leader].leadership.compared.insert(member);
                    next[leader].leadership.ahead = ahead.without(member);
                    if state[member].is_complete {
                        activate(next, leader);
                    }
                });
            } else if state.can_propose(leader) {
                out.add(Step::ProposeTransfer(leader, member), |next| {
                    next[leader].leadership.ahead.insert(member);
                    next.node_mut(leader).proposal =
                        Some(Change::new(ChangeKind::Elect(member), isr));
                });
            }
        }
        let has_enough = isr.difference(missing).len() >= self.scenario.min_isr
            || !self.has(Rule::VerifyWithMinIsr);
        if has_enough && ahead.is_empty() {
            out.add_fault(Fault::Timeout, Step::Activate(leader), |next| {
                activate(next, leader);
                if self.scenario.min_isr == 1
                    && state.history.has_undetected_loss
                    && state.history.failed_disks.contains(leader)
                {
                    next.history.accept_loss();
                }
            });
        }
    }
}

fn activate(state: &mut State, leader: NodeId) {
    let process = &mut state[leader];
    process.is_complete = true;
    (process.leadership.compared, process.leadership.ahead) = (Set::EMPTY, Set::EMPTY);
}
