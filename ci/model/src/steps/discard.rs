//! The discard gate and the removal of spares (`engine/src/services/copies`, `engine/src/services/spares.rs`).
//!
//! A discard is requested, proven record by record, and run. Any other step can come between these.

use super::{Model, Step, Successors};
use crate::log::{Log, Offset, Record};
use crate::properties::Property;
use crate::rules::Rule;
use crate::set::Set;
use crate::state::{Discard, NodeId, State};

/// Why a replica may discard a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    Unreadable,
    NeverAcknowledged,
    VerifiedBy(NodeId),
    Deleted,
    SetAside,
    /// Only with a rule switched off.
    Missing,
}

/// Whether the leader's log has, or once had, a given record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lineage {
    Shared,
    Diverged,
    Unknown,
}

fn lineage(leader: &Log, offset: Offset, record: Record) -> Lineage {
    if offset < leader.history_start {
        Lineage::Unknown
    } else if offset < leader.end && leader.at(offset).epoch == record.epoch {
        Lineage::Shared
    } else {
        Lineage::Diverged
    }
}

impl Model {
    /// A replica does not subscribe meanwhile.
    pub(super) fn is_discarding(&self, state: &State, node: NodeId) -> bool {
        state[node]
            .discard
            .is_some_and(|discard| discard.result.is_some())
            && self.has(Rule::CancelDiscard)
    }

    pub(super) fn request_discard(
        &self,
        node: NodeId,
        from: Offset,
        result: Log,
        out: &mut Successors,
    ) {
        out.add(Step::RequestDiscard(node), |next| {
            let resumed = next[node].discard.filter(|discard| discard.from == from);
            let (proven_end, verifiers) = resumed.map_or((from, Set::EMPTY), |discard| {
                (discard.proven_end, discard.verifiers)
            });
            next[node].discard = Some(Discard {
                from,
                proven_end,
                verifiers,
                result: Some(result),
            });
            next[node].is_subscribed = false;
            if self.checks(Property::NoTruncation) {
                next.history.violation = Some(Property::NoTruncation);
            }
        });
    }

    /// Called before the node's view changes. Proofs outlast a leader change, unless it is unclean or elects this node.
    pub(super) fn on_role_end(&self, state: &mut State, node: NodeId) {
        let (old, new, log) = (state[node].view, state.partition, state.log(node));
        if state.leads(node) && self.has(Rule::DropUnacknowledged) {
            let acknowledged = if self.has(Rule::KeepAcknowledged) {
                self.acknowledged_end(state, node)
            } else {
                0
            };
            let from = acknowledged.max(log.high_watermark);
            state[node].unacknowledged = (from < log.end).then_some((old.epoch, from));
        }
        let slot = &mut state[node].discard;
        if new.leader == Some(node) || new.unclean_epoch != old.unclean_epoch {
            *slot = None;
        } else if let Some(discard) = slot.as_mut().filter(|_| self.has(Rule::CancelDiscard)) {
            discard.result = None;
        }
    }

    pub(super) fn discard_steps(&self, state: &State, node: NodeId, out: &mut Successors) {
        let log = state.log(node);
        if state.is_stalled(node) || log.durable_end < log.end {
            return;
        }
        let Some(
            discard @ Discard {
                result: Some(result),
                ..
            },
        ) = state[node].discard
        else {
            if is_spare_released(state, node) {
                self.request_discard(node, log.start, Log::default(), out);
            }
            return;
        };
        if discard.proven_end < log.end {
            if let Some(proof) = self.proof(state, node, discard.proven_end) {
                out.add(Step::Prove(node, proof), |next| {
                    self.record_proof(next, node, discard, proof)
                });
            }
        } else if discard.verifiers.is_subset(state[node].view.isr) {
            out.add(Step::Discard(node), |next| {
                run(next, node, discard.from, result)
            });
        } else {
            out.add(Step::RestartProofs(node), |next| next[node].discard = None);
        }
    }

    /// `None` while the leader cannot tell. A failure to set a record aside is a step that changes nothing.
    fn proof(&self, state: &State, node: NodeId, offset: Offset) -> Option<Proof> {
        let (ours, view) = (state.log(node), &state[node].view);
        let (record, is_spare) = (ours.at(offset), !view.replicas.contains(node));
        let predates_loss = ours.last_epoch() < view.unclean_epoch;
        let is_unacknowledged = state[node].unacknowledged.is_some_and(|(epoch, from)| {
            epoch == ours.last_epoch()
                && offset >= from
                && (view.epoch == epoch + 1 || !self.has(Rule::UnacknowledgedInNextEpoch))
        });
        if ours.corrupt_at == Some(offset) {
            return Some(Proof::Unreadable);
        }
        if is_spare && !self.has(Rule::SpareNeedsProof) {
            return Some(Proof::Missing);
        }
        let leader = state
            .leader_of(node)
            .filter(|leader| state[*leader].is_complete)?;
        let theirs = state.log(leader);
        let shares_later_record = (offset + 1..ours.end)
            .any(|later| lineage(theirs, later, ours.at(later)) == Lineage::Shared);
        let lineage = lineage(theirs, offset, record);
        let has_same_history = match lineage {
            Lineage::Shared => true,
            Lineage::Diverged => !self.has(Rule::DeletedByEpoch),
            Lineage::Unknown if shares_later_record => true,
            Lineage::Unknown => {
                (!predates_loss || !self.has(Rule::DeletedWithoutUncleanElection))
                    && (offset < ours.high_watermark || !self.has(Rule::DeletedOnlyIfCommitted))
            }
        };
        if is_unacknowledged && lineage == Lineage::Diverged && !predates_loss && !is_spare {
            Some(Proof::NeverAcknowledged)
        } else if theirs.has_intact(offset, record)
            || lineage == Lineage::Shared && !self.has(Rule::VerifyByReading)
        {
            Some(Proof::VerifiedBy(leader))
        } else if offset < theirs.start && has_same_history {
            Some(Proof::Deleted)
        } else if lineage == Lineage::Shared && theirs.corrupt_at == Some(offset) {
            // The leader needs this copy for its repair.
            None
        } else if self.has(Rule::ErrorIsNoProof) {
            Some(Proof::SetAside)
        } else {
            Some(Proof::Missing)
        }
    }

    fn record_proof(&self, state: &mut State, node: NodeId, mut discard: Discard, proof: Proof) {
        let id = state.log(node).at(discard.proven_end).id;
        match proof {
            Proof::VerifiedBy(leader) => discard.verifiers.insert(leader),
            Proof::SetAside => {
                state.history.released.insert(id);
                if self.checks(Property::NoNeedlessSetAside) && !state.history.promised.contains(id)
                {
                    state.history.violation = Some(Property::NoNeedlessSetAside);
                }
            }
            Proof::Unreadable | Proof::NeverAcknowledged | Proof::Deleted | Proof::Missing => {}
        }
        discard.proven_end += 1;
        state[node].discard = Some(discard);
    }
}

/// Whether the leader lets a node that is no longer a replica begin to discard its log.
fn is_spare_released(state: &State, node: NodeId) -> bool {
    let ours = state.log(node);
    let is_spare = ours.end > 0 && !state[node].view.replicas.contains(node);
    is_spare
        && state.leader_of(node).is_some_and(|leader| {
            let (process, theirs) = (&state[leader], state.log(leader));
            let last_committed = ours.high_watermark.checked_sub(1);
            process.is_complete
                && !process.view.replicas.contains(node)
                && theirs.high_watermark >= process.leadership.epoch_start
                && theirs.corrupt_at.is_none()
                && last_committed.is_none_or(|offset| {
                    lineage(theirs, offset, ours.at(offset)) != Lineage::Diverged
                })
        })
}

fn run(state: &mut State, node: NodeId, from: Offset, result: Log) {
    let old = std::mem::replace(state.log_mut(node), result);
    let process = &mut state[node];
    let is_uncommitted_tail = process.view.replicas.contains(node)
        && old.corrupt_at.is_none()
        && old.start == result.start
        && old.last_epoch() >= process.view.unclean_epoch;
    process.is_complete &= is_uncommitted_tail;
    (process.discard, process.unacknowledged) = (None, None);
    for offset in (from..old.end).filter(|offset| old.corrupt_at != Some(*offset)) {
        state.check_copy_remains(offset, old.at(offset));
    }
}
