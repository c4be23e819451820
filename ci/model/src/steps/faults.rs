//! Crashes and disk faults, and which of them a topic is meant to survive (`engine/docs/durability.md`).

use super::{Model, Step, Successors};
use crate::log::{Log, Offset};
use crate::properties::Property;
use crate::scenarios::Fault;
use crate::set::Set;
use crate::state::{NodeId, Process, State};
use std::ops::Range;

impl Model {
    pub(super) fn fault_steps(&self, state: &State, out: &mut Successors) {
        if state.budget.faults == 0 {
            return;
        }
        let running: Set = (0..self.scenario.nodes)
            .filter(|node| state[*node].is_running)
            .collect();
        for node in 0..self.scenario.nodes {
            if running.contains(node) {
                self.running_node_faults(state, node, out);
            } else {
                self.stopped_node_faults(state, node, out);
            }
        }
        if running.len() > 1 {
            out.add_fault(Fault::Crash, Step::PowerCut, |next| {
                for node in running.iter() {
                    self.crash(
                        next,
                        node,
                        state.log(node).durable_end,
                        state.log(node).start,
                    );
                }
            });
        }
    }

    fn running_node_faults(&self, state: &State, node: NodeId, out: &mut Successors) {
        let log = state.log(node);
        for end in log.durable_end..=log.end {
            // The last checkpoint may have an older high watermark.
            for high_watermark in Set::from_iter([log.start, log.high_watermark]).iter() {
                out.add_fault(Fault::Crash, Step::Crash(node), |next| {
                    self.crash(next, node, end, high_watermark)
                });
            }
        }
        for offset in (log.start..log.durable_end).filter(|_| log.corrupt_at.is_none()) {
            out.add_fault(Fault::Corruption, Step::Corrupt(node), |next| {
                self.on_disk_fault(next, node, offset..offset + 1);
                next.log_mut(node).corrupt_at = Some(offset);
                (next[node].is_subscribed, next[node].discard) = (false, None);
                // The follower ends its subscription.
                if let Some(leader) = state.leader_of(node) {
                    next[leader].leadership.reported =
                        state[leader].leadership.reported.without(node);
                }
            });
        }
    }

    fn stopped_node_faults(&self, state: &State, node: NodeId, out: &mut Successors) {
        let log = state.log(node);
        if !state.node(node).has_new_disk {
            out.add_fault(Fault::DiskLoss, Step::ReplaceDisk(node), |next| {
                self.on_disk_fault(next, node, 0..log.end);
                *next.log_mut(node) = Log::default();
                next.node_mut(node).has_new_disk = true;
            });
        }
        if log.start < log.end {
            out.add_fault(Fault::DiskLoss, Step::LoseLastRecord(node), |next| {
                self.on_disk_fault(next, node, log.end - 1..log.end);
                next.log_mut(node).truncate(log.end - 1);
                next.history.has_undetected_loss = true;
            });
        }
    }

    pub(super) fn mark_failed(&self, state: &mut State, node: NodeId) {
        if self.checks(Property::FailsOver) || self.checks(Property::AcksOneRecordsStay) {
            state.history.failed_nodes.insert(node);
        }
    }

    fn crash(&self, state: &mut State, node: NodeId, end: Offset, high_watermark: Offset) {
        self.mark_failed(state, node);
        let crashed = state.node_mut(node);
        crashed.log.truncate(end);
        (crashed.log.durable_end, crashed.log.high_watermark) = (end, high_watermark);
        (crashed.process, crashed.stall_report) = (Process::default(), None);
        for other in &mut state.nodes {
            other.process.is_subscribed &= other.process.view.leader != Some(node);
        }
    }

    /// A topic survives the faults of one disk. With `min.insync.replicas=1`, the ISR must have another member at that time.
    fn on_disk_fault(&self, state: &mut State, node: NodeId, destroyed: Range<Offset>) {
        let proposals = state
            .nodes
            .iter()
            .filter_map(|other| other.proposal)
            .chain(state.controller_proposal);
        let is_only_member = proposals
            .map(|change| change.isr)
            .chain([state.partition.isr])
            .any(|isr| isr == Set::of(node));
        // No protocol can protect a copy between its verification and the discard that relies on it.
        for discard in state
            .nodes
            .map(|other| other.process.discard)
            .into_iter()
            .flatten()
            .filter(|discard| !discard.verifiers.is_empty())
        {
            for offset in
                (discard.from..discard.proven_end).filter(|offset| destroyed.contains(offset))
            {
                state.history.released.insert(state.log(node).at(offset).id);
            }
        }
        let history = &mut state.history;
        history.failed_disks.insert(node);
        if history.is_loss_accepted
            || history.failed_disks.len() > 1
            || is_only_member && self.scenario.min_isr == 1
        {
            history.accept_loss();
        }
    }
}
