//! The protocol, as the steps that a state allows. Each submodule names the code that it models.

mod controller;
mod discard;
mod faults;
mod handover;
mod isr;
mod metadata;
mod reassignment;
mod replication;
mod stall;
mod verification;

use crate::properties::Property;
use crate::rules::Rule;
use crate::scenarios::{Fault, Scenario};
use crate::set::Set;
use crate::state::{Change, ChangeKind, NodeId, State};

/// The first node is the one that acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    ProduceAcksAll(NodeId),
    ProduceAcksOne(NodeId),
    DeleteRecords(NodeId),
    ForgetEpochs(NodeId),
    Flush(NodeId),
    Commit(NodeId),
    Subscribe(NodeId, NodeId),
    Replicate(NodeId, NodeId),
    SendOffsets(NodeId, NodeId),
    DelayFrame(NodeId, NodeId),
    DeliverFrame(NodeId),
    RepairInPlace(NodeId),

    Start(NodeId),
    UpdateView(NodeId),
    ApplyProposal(NodeId),
    ApplyControllerProposal,
    ProposeElection(NodeId),
    ProposeUncleanElection(NodeId),
    ProposeShrink(NodeId),
    CompareLogs(NodeId, NodeId),
    Activate(NodeId),
    ProposeTransfer(NodeId, NodeId),

    ProposeAddition(NodeId, NodeId),
    ProposeRemoval(NodeId, NodeId, isr::Evidence),
    ProposeToLeave(NodeId),
    BeginHandover(NodeId),
    ProposeSuccessor(NodeId, NodeId),
    AbandonHandover(NodeId),
    ProposeToLiftFence(NodeId),
    Reassign,
    ProposeCompletion(NodeId),

    RequestDiscard(NodeId),
    Prove(NodeId, discard::Proof),
    RestartProofs(NodeId),
    Discard(NodeId),

    Crash(NodeId),
    PowerCut,
    ReplaceDisk(NodeId),
    LoseLastRecord(NodeId),
    Corrupt(NodeId),
    Pause(NodeId),
    Hang(NodeId),
    Resume(NodeId),
    Heartbeat(NodeId),
}

pub struct Model {
    pub scenario: Scenario,
    pub without: Option<Rule>,
}

impl Model {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    pub fn checks(&self, property: Property) -> bool {
        self.scenario.properties.contains(&property)
    }

    /// Replaces the content of `all`. Steps that make progress come first, which shortens the liveness checks.
    pub fn successors(&self, state: &State, all: &mut Vec<(Step, State)>) {
        all.clear();
        let out = &mut Successors {
            scenario: &self.scenario,
            state,
            all,
        };
        let running = || (0..self.scenario.nodes).filter(|node| state[*node].is_running);
        self.metadata_steps(state, out);
        for node in running() {
            self.stall_steps(state, node, out);
            self.replication_steps(state, node, out);
            self.discard_steps(state, node, out);
        }
        for node in running() {
            if state.is_active_leader(node) {
                self.completion_steps(state, node, out);
                self.isr_steps(state, node, out);
                self.handover_steps(state, node, out);
                self.client_steps(state, node, out);
            } else if state.leads(node) {
                self.verification_steps(state, node, out);
            }
            self.corrupt_replica_steps(state, node, out);
        }
        self.controller_steps(state, out);
        self.reassign_steps(state, out);
        self.fault_steps(state, out);
    }
}

struct Successors<'a> {
    scenario: &'a Scenario,
    state: &'a State,
    all: &'a mut Vec<(Step, State)>,
}

impl Successors<'_> {
    fn add(&mut self, step: Step, apply: impl FnOnce(&mut State)) {
        let mut next = *self.state;
        apply(&mut next);
        let accepts_loss = next.history.is_loss_accepted && !self.state.history.is_loss_accepted;
        if !accepts_loss || self.scenario.faults.contains(&Fault::UncleanElection) {
            self.all.push((step, next));
        }
    }

    /// Adds a step that takes a fault, if the scenario has one left.
    fn add_fault(&mut self, fault: Fault, step: Step, apply: impl FnOnce(&mut State)) {
        if self.state.budget.faults > 0 && self.scenario.faults.contains(&fault) {
            self.add(step, |next| {
                next.budget.faults -= 1;
                apply(next);
            });
        }
    }
}

impl Change {
    fn new(kind: ChangeKind, isr: Set) -> Change {
        let judged = match kind {
            ChangeKind::Elect(leader) => Set::of(leader),
            ChangeKind::Isr | ChangeKind::CompleteReassignment | ChangeKind::LiftFence => {
                Set::EMPTY
            }
        };
        Change { kind, isr, judged }
    }
}
