//! Appends, the handshake, the streams and the high watermark (`engine/src/services/replication`, `engine/src/replica/progress.rs`).

use super::isr::Evidence;
use super::{Model, Step, Successors};
use crate::log::{Offset, Record};
use crate::rules::Rule;
use crate::scenarios::Fault;
use crate::state::{Fence, Frame, NodeId, State};

impl Model {
    pub(super) fn client_steps(&self, state: &State, leader: NodeId, out: &mut Successors) {
        let (process, log) = (&state[leader], state.log(leader));
        let leadership = &process.leadership;
        if state.budget.records > 0 {
            let record = Record {
                id: self.scenario.budget.records - state.budget.records,
                epoch: process.view.epoch,
            };
            let append = |next: &mut State| {
                next.budget.records -= 1;
                next.log_mut(leader).append(record);
            };
            let is_draining = leadership.is_handing_over && self.has(Rule::HandoverStopsAppends);
            if !is_draining && process.view.isr.len() >= self.scenario.min_isr {
                out.add(Step::ProduceAcksAll(leader), append);
            }
            if self.scenario.has_acks_one
                && !leadership.is_handing_over
                && leadership.fence == Fence::Lowered
            {
                out.add(Step::ProduceAcksOne(leader), |next| {
                    append(next);
                    next[leader].leadership.acknowledged_end = log.end + 1;
                    next.history.acks_one.insert(record.id);
                });
            }
        }
        // As after compaction, or if the leader had been reset.
        if log.history_start < log.start {
            out.add(Step::ForgetEpochs(leader), |next| {
                next.log_mut(leader).history_start = log.start
            });
        }
        if state.budget.deletions > 0 && log.start < log.high_watermark {
            out.add(Step::DeleteRecords(leader), |next| {
                next.budget.deletions -= 1;
                advance_log_start(next, leader, log.high_watermark);
                for offset in log.start..log.high_watermark {
                    next.history.released.insert(log.at(offset).id);
                }
            });
        }
    }

    pub(super) fn replication_steps(&self, state: &State, node: NodeId, out: &mut Successors) {
        let log = state.log(node);
        if state.is_active_leader(node) {
            let end = self.committed_end(state, node);
            if end > log.high_watermark {
                out.add(Step::Commit(node), |next| {
                    next.advance_high_watermark(node, end)
                });
            }
        }
        if state.is_stalled(node) {
            return;
        }
        if log.durable_end < log.end {
            out.add(Step::Flush(node), |next| {
                next.log_mut(node).durable_end = log.end;
                let flushed = (log.durable_end..log.end)
                    .map(|offset| log.at(offset).id)
                    .collect();
                let history = &mut next.history;
                history.promised = history
                    .promised
                    .union(history.acks_one.intersection(flushed));
                history.acks_one = history.acks_one.difference(flushed);
            });
            return;
        }
        if let Some(frame) = state.delayed_frame.filter(|frame| frame.follower == node) {
            out.add(Step::DeliverFrame(node), |next| {
                next.delayed_frame = None;
                self.receive(next, frame);
            });
        }
        let Some(leader) = state
            .leader_of(node)
            .filter(|leader| state[*leader].is_complete)
        else {
            return;
        };
        let is_assigned = state[node]
            .view
            .replicas
            .intersection(state[leader].view.replicas)
            .contains(node);
        if is_assigned && state[node].is_subscribed {
            self.stream_steps(state, leader, node, out);
        } else if is_assigned && !self.is_discarding(state, node) {
            self.handshake(state, leader, node, out);
        }
    }

    fn committed_end(&self, state: &State, leader: NodeId) -> Offset {
        let mut awaited = if self.has(Rule::WaitForJoining) {
            state.maximal_isr(leader)
        } else {
            state[leader].view.isr
        };
        if let Some(change) = state
            .node(leader)
            .proposal
            .filter(|_| !self.has(Rule::WaitForLeaving))
        {
            awaited = awaited.intersection(change.isr);
        }
        let ends = awaited
            .without(leader)
            .iter()
            .map(|node| state[leader].leadership.end_of(node));
        ends.fold(state.log(leader).durable_end, Offset::min)
    }

    fn handshake(&self, state: &State, leader: NodeId, follower: NodeId, out: &mut Successors) {
        let (ours, theirs) = (state.log(follower), state.log(leader));
        let is_member = state.maximal_isr(leader).contains(follower);
        let common_end = ours.common_end(theirs);
        let is_detached = common_end < ours.start.max(theirs.start);
        let has_lost_records =
            is_detached || common_end == ours.end && ours.end < theirs.high_watermark;
        let truncate = |to, out: &mut Successors| {
            let mut result = *ours;
            result.truncate(to);
            self.request_discard(follower, to, result, out);
        };
        if let Some(offset) = ours.corrupt_at {
            if !is_member && theirs.corrupt_at.is_none() {
                truncate(offset, out);
            }
        } else if has_lost_records && is_member {
            self.removal_step(state, leader, follower, Evidence::Incomplete, None, out);
        } else if is_detached {
            self.request_discard(follower, ours.start, theirs.reset_point(), out);
        } else if common_end == ours.end {
            out.add(Step::Subscribe(follower, leader), |next| {
                let process = &mut next[follower];
                process.is_subscribed = true;
                process.discard.take_if(|discard| discard.result.is_none());
                process.complete_at = if self.has(Rule::CompleteOnceCaughtUp) {
                    theirs.end
                } else {
                    0
                };
                report(next, follower);
            });
        } else if common_end >= ours.high_watermark
            || ours.last_epoch() < state[follower].view.unclean_epoch
        {
            truncate(common_end, out);
        }
    }

    fn stream_steps(&self, state: &State, leader: NodeId, follower: NodeId, out: &mut Successors) {
        let (ours, theirs) = (state.log(follower), state.log(leader));
        if ours.end < theirs.start {
            return self.handshake(state, leader, follower, out);
        }
        // The leader does not wait for its own flush.
        if ours.end < theirs.end && theirs.corrupt_at != Some(ours.end) {
            let frame = Frame {
                follower,
                epoch: state[leader].view.epoch,
                offset: ours.end,
                record: theirs.at(ours.end),
            };
            out.add(Step::Replicate(leader, follower), |next| {
                self.receive(next, frame)
            });
            if state.delayed_frame.is_none() {
                out.add_fault(
                    Fault::DelayedFrame,
                    Step::DelayFrame(leader, follower),
                    |next| next.delayed_frame = Some(frame),
                );
            }
        }
        let high_watermark = if self.scenario.sends_high_watermark {
            theirs.high_watermark.min(ours.durable_end)
        } else {
            theirs.start
        };
        let leadership = &state[leader].leadership;
        let has_reported = leadership
            .reported
            .difference(leadership.restarted)
            .contains(follower);
        if high_watermark > ours.high_watermark || theirs.start > ours.start || !has_reported {
            out.add(Step::SendOffsets(leader, follower), |next| {
                next.advance_high_watermark(follower, high_watermark);
                advance_log_start(next, follower, theirs.start);
                report(next, follower);
            });
        }
    }

    /// A follower appends, flushes and reports in one step: a record that it loses earlier was never reported.
    fn receive(&self, state: &mut State, frame: Frame) {
        let process = &state[frame.follower];
        let is_expected = process.is_subscribed
            && (process.view.epoch == frame.epoch || !self.has(Rule::FrameEpoch));
        let log = state.log_mut(frame.follower);
        if is_expected && frame.offset == log.end {
            log.append(frame.record);
            if self.has(Rule::ReportDurable) {
                log.durable_end = log.end;
            }
            report(state, frame.follower);
        }
    }
}

fn advance_log_start(state: &mut State, node: NodeId, to: Offset) {
    let log = state.log_mut(node);
    log.start = log.start.max(to);
    log.corrupt_at.take_if(|offset| *offset < to);
}

fn report(state: &mut State, follower: NodeId) {
    let end = state.log(follower).end;
    let process = &mut state[follower];
    if process.is_complete || end >= process.complete_at {
        (process.is_complete, process.complete_at) = (true, 0);
    }
    process.unacknowledged = None;
    if let Some(leader) = state.leader_of(follower) {
        let leadership = &mut state[leader].leadership;
        leadership.reported.insert(follower);
        leadership.restarted = leadership.restarted.without(follower);
        leadership.ends[usize::from(follower)] = end;
    }
}
