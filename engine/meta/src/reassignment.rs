//! Applies the commands that start, redirect and complete partition reassignments.
//!
//! Every replica stays assigned until the reassignment completes, including the targets of a request that a later one has replaced: they
//! may hold the only intact logs by then. Only the partition's leader proposes the completion.

use super::apply_error::ApplyError;
use super::command::Outcome;
use super::edit::PartitionEdits;
use super::feature_level::FeatureLevel;
use super::image::{Image, PartitionMeta, Topic};
use super::{limits, placement, replica_history};
use millrace_base::id_text;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

/// A reassignment in progress. The partition's `replicas` are `to`, followed by the replicas that are being removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reassignment {
    /// The replicas before the first request, to which a cancellation returns.
    pub from: Vec<NodeId>,
    pub to: Vec<NodeId>,
}

impl Reassignment {
    /// The replicas that are being added.
    pub fn adding(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.to.iter().copied().filter(|n| !self.from.contains(n))
    }

    /// The number of target replicas that have to be in sync: the completion must neither reduce the redundancy nor block `acks=all`.
    pub fn required_in_sync(&self, topic: &Topic, isr: &[NodeId]) -> usize {
        let min_isr = topic.config.min_isr(self.to.len());
        let in_sync_before = self.from.iter().filter(|n| isr.contains(n)).count();
        min_isr.max(in_sync_before).min(self.to.len())
    }

    /// Whether the reassignment may complete with these target replicas in sync.
    pub fn is_satisfied(&self, topic: &Topic, isr: &[NodeId], in_sync: &[NodeId]) -> bool {
        in_sync.len() >= self.required_in_sync(topic, isr)
            && self.adding().all(|node| in_sync.contains(&node))
    }
}

/// A request to change the replicas of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReassignmentRequest {
    #[serde(with = "id_text")]
    pub topic: TopicId,
    pub index: i32,
    /// The preferred leader first. `None` cancels the reassignment in progress.
    pub replicas: Option<Vec<NodeId>>,
    /// The partition epoch that a planned request is based on, so that it never overrides an operator's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
}

/// A leader's proposal to complete a reassignment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Completion {
    #[serde(with = "id_text")]
    pub topic: TopicId,
    pub index: i32,
    /// The partition epoch that the proposal is based on.
    pub version: u32,
    /// The target replicas that the leader has found in sync, with their incarnations. The proposal is ignored if one has restarted.
    pub in_sync: Vec<(NodeId, u64)>,
}

/// Checks that a partition can be reassigned to `to`.
///
/// # Errors
/// [`ApplyError::InvalidAssignment`], with Kafka's text where Kafka has one.
pub fn check(image: &Image, partition: &PartitionMeta, to: &[NodeId]) -> Result<(), ApplyError> {
    placement::check_assignment(image, &[to.to_vec()], to.len())?;
    let added: Vec<NodeId> = to
        .iter()
        .copied()
        .filter(|node| !partition.replicas.contains(node))
        .collect();
    placement::check_not_departing(image, &added)?;
    if partition.replicas.len() + added.len() > limits::REPLICAS_MAX {
        return Err(ApplyError::InvalidAssignment(format!(
            "A partition has at most {} replicas, counting the old and the new ones of a reassignment. Reassign it in several steps.",
            limits::REPLICAS_MAX
        )));
    }
    Ok(())
}

/// Applies `Reassign`. Requests that have become invalid or stale are ignored.
pub(super) fn start(
    image: &mut Image,
    requests: &[ReassignmentRequest],
) -> Result<Outcome, ApplyError> {
    image.require_level(FeatureLevel::V3)?;
    let mut edits = PartitionEdits::default();
    for request in requests {
        let id = PartitionId::new(request.topic, request.index);
        let Some(partition) = edits.get_mut(image, id) else {
            continue;
        };
        let original = partition.reassignment.as_ref().map(|r| &r.from);
        let Some(to) = request.replicas.as_ref().or(original).cloned() else {
            continue;
        };
        let is_current = request.version.is_none_or(|v| v == partition.version);
        if is_current && to != partition.target() && check(image, partition, &to).is_ok() {
            let is_planned = request.version.is_some();
            replica_history::record_reassignment(image, id, partition.target(), &to, is_planned);
            let is_chosen = !is_planned && to.len() != partition.target().len();
            retarget(partition, to);
            if is_chosen {
                edits.fix_replication_factor(id.topic);
            }
        }
    }
    edits.commit(image);
    Ok(Outcome::Done)
}

fn retarget(partition: &mut PartitionMeta, to: Vec<NodeId>) {
    let earlier = partition.reassignment.take();
    let from = earlier.map_or_else(|| partition.replicas.clone(), |earlier| earlier.from);
    let removed = partition.replicas.iter().filter(|node| !to.contains(node));
    partition.replicas = to.iter().chain(removed).copied().collect();
    partition.version = partition.version.wrapping_add(1);
    let is_reorder = partition.replicas.len() == to.len() && from.len() == to.len();
    if !is_reorder {
        partition.reassignment = Some(Box::new(Reassignment { from, to }));
    }
}

/// Applies `CompleteReassignments`. Proposals that are based on stale state are ignored.
pub(super) fn complete(
    image: &mut Image,
    completions: &[Completion],
) -> Result<Outcome, ApplyError> {
    image.require_level(FeatureLevel::V3)?;
    let mut edits = PartitionEdits::default();
    for completion in completions {
        let id = PartitionId::new(completion.topic, completion.index);
        let Some(partition) = edits.get_mut(image, id) else {
            continue;
        };
        let is_same_epoch = completion.version == partition.version;
        let is_same_incarnation =
            |(node, incarnation): &(NodeId, u64)| image.incarnation(*node) == Some(*incarnation);
        if is_same_epoch && completion.in_sync.iter().all(is_same_incarnation) {
            finish(partition);
        }
    }
    edits.commit(image);
    Ok(Outcome::Done)
}

fn finish(partition: &mut PartitionMeta) {
    let leader = partition.leader;
    let may_complete = |r: &mut Box<Reassignment>| r.to.contains(&leader);
    let Some(reassignment) = partition.reassignment.take_if(may_complete) else {
        return;
    };
    let to = reassignment.to;
    // What a removed replica has acknowledged must not count if the node is added again.
    if to.len() < partition.replicas.len() {
        partition.leader_epoch = LeaderEpoch(partition.leader_epoch.0.saturating_add(1));
    }
    partition.isr.retain(|node| to.contains(node));
    partition.replicas = to;
    partition.version = partition.version.wrapping_add(1);
}
