//! Planned leader changes (`engine/src/services/replication/handover.rs`).

use super::{Model, Step, Successors};
use crate::log::Offset;
use crate::rules::Rule;
use crate::state::{Change, ChangeKind, Fence, NodeId, State};

impl Model {
    pub(super) fn handover_steps(&self, state: &State, leader: NodeId, out: &mut Successors) {
        let (view, leadership, log) = (
            &state[leader].view,
            &state[leader].leadership,
            state.log(leader),
        );
        let candidates = view
            .isr
            .intersection(view.target)
            .without(leader)
            .filter(|node| state[node].is_running);
        if !leadership.is_handing_over {
            let is_leaving = !view.target.contains(leader);
            if !candidates.is_empty() && (is_leaving || state.budget.handovers > 0) {
                out.add(Step::BeginHandover(leader), |next| {
                    next.budget.handovers -= u8::from(!is_leaving);
                    next[leader].leadership.is_handing_over = true;
                });
            }
            return;
        }
        let needed = if !self.scenario.has_handover_timeouts && self.has(Rule::HandoverDrains) {
            log.end
        } else if self.has(Rule::HandoverKeepsAcksOne) {
            self.acknowledged_end(state, leader)
        } else {
            0
        };
        for successor in candidates.iter() {
            if state.can_propose(leader)
                && leadership.end_of(successor).max(log.high_watermark) >= needed
            {
                out.add(Step::ProposeSuccessor(leader, successor), |next| {
                    next.node_mut(leader).proposal =
                        Some(Change::new(ChangeKind::Elect(successor), view.isr));
                    if self.has(Rule::HandoverFence) {
                        next[leader].leadership.fence =
                            leadership.fence.max(Fence::UntilNextChange);
                    }
                });
            }
        }
        if self.scenario.has_handover_timeouts || candidates.is_empty() {
            out.add(Step::AbandonHandover(leader), |next| {
                next[leader].leadership.is_handing_over = false
            });
        }
    }

    /// The end of the records that may be acknowledged with `acks=1`.
    pub(super) fn acknowledged_end(&self, state: &State, leader: NodeId) -> Offset {
        let leadership = &state[leader].leadership;
        let inherited = if self.has(Rule::EarlierEpochsCount) {
            leadership.epoch_start
        } else {
            0
        };
        leadership.acknowledged_end.max(inherited)
    }
}
