//! What the metadata remembers about replicas beyond a partition's assignment and ISR. Recorded from feature level 5 on.

use super::feature_level::FeatureLevel;
use super::image::{Image, PartitionMeta, Topic};
use super::operations::Operations;
use millrace_types::node_id::NodeId;
use millrace_types::{PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct PartitionHistory {
    /// The nodes that have lost the replica's disk, and have not been in the ISR since.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub emptied: BTreeSet<NodeId>,
    /// The lost nodes whose replicas were rebuilt elsewhere, by their positions among the target replicas.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub displaced: BTreeMap<usize, NodeId>,
}

impl PartitionHistory {
    /// Drops what no longer applies to the partition. Returns whether anything is left.
    fn prune(&mut self, partition: &PartitionMeta) -> bool {
        self.emptied
            .retain(|node| partition.replicas.contains(node) && !partition.isr.contains(node));
        let target = partition.target();
        self.displaced
            .retain(|position, node| *position < target.len() && !target.contains(node));
        *self != PartitionHistory::default()
    }
}

/// By partition index.
pub(super) type TopicHistory = BTreeMap<i32, PartitionHistory>;

/// Empty while the cluster is healthy. Clones share unchanged topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ReplicaHistory {
    topics: Arc<BTreeMap<TopicId, Arc<TopicHistory>>>,
    /// The cause of the latest rebalance that only returns displaced replicas.
    pub returning_rebalance: Option<u64>,
}

impl ReplicaHistory {
    pub fn of_topic(&self, id: TopicId) -> Option<&TopicHistory> {
        self.topics.get(&id).map(Arc::as_ref)
    }

    pub fn get(&self, id: PartitionId) -> Option<&PartitionHistory> {
        self.of_topic(id.topic)?.get(&id.index)
    }

    pub fn entry(&mut self, id: PartitionId) -> &mut PartitionHistory {
        let topic = Arc::make_mut(&mut self.topics).entry(id.topic).or_default();
        Arc::make_mut(topic).entry(id.index).or_default()
    }

    /// Drops what a change to the topic has made obsolete.
    pub fn prune(&mut self, topic: &Topic) {
        let Some(mut history) = self.of_topic(topic.id).cloned() else {
            return;
        };
        history.retain(|index, entry| {
            let partition = topic.partitions.get(*index as usize);
            partition.is_some_and(|partition| entry.prune(partition))
        });
        if history.is_empty() {
            self.remove(topic.id);
        } else if self.of_topic(topic.id) != Some(&history) {
            Arc::make_mut(&mut self.topics).insert(topic.id, Arc::new(history));
        }
    }

    /// The displaced replicas, each as its partition, position and node.
    pub fn displaced(&self) -> impl Iterator<Item = (PartitionId, usize, NodeId)> + '_ {
        self.topics.iter().flat_map(|(topic, history)| {
            history.iter().flat_map(|(index, entry)| {
                let id = PartitionId::new(*topic, *index);
                entry
                    .displaced
                    .iter()
                    .map(move |(position, node)| (id, *position, *node))
            })
        })
    }

    pub fn remove(&mut self, id: TopicId) {
        if self.topics.contains_key(&id) {
            Arc::make_mut(&mut self.topics).remove(&id);
        }
    }
}

/// Records that a node starts these replicas empty. It must have left their ISRs.
pub(super) fn record_emptied(
    image: &mut Image,
    node: NodeId,
    is_lost: impl Fn(PartitionId) -> bool,
) {
    if image.feature_level < FeatureLevel::V5 {
        return;
    }
    let mut history = std::mem::take(&mut image.replica_history);
    for topic in image.topics() {
        for (id, partition) in topic.partition_ids().zip(&topic.partitions) {
            if is_lost(id) && partition.replicas.contains(&node) && !partition.isr.contains(&node) {
                history.entry(id).emptied.insert(node);
            }
        }
    }
    image.replica_history = history;
}

/// Records the lost nodes that a planned reassignment replaces. An operator's reassignment is final. The caller then stores the topic.
pub(super) fn record_reassignment(
    image: &mut Image,
    id: PartitionId,
    from: &[NodeId],
    to: &[NodeId],
    is_planned: bool,
) {
    let (operations, history) = (&image.operations, &mut image.replica_history);
    if is_planned && image.feature_level >= FeatureLevel::V5 {
        for (position, node) in from.iter().enumerate() {
            if operations.is_lost(*node) && !operations.is_departing(*node) && !to.contains(node) {
                history.entry(id).displaced.entry(position).or_insert(*node);
            }
        }
    } else if history.get(id).is_some() {
        history.entry(id).displaced.clear();
    }
}

/// Limits the rebalance for a lost node's return to giving back its replicas, unless a full one is due anyway. Otherwise an outage
/// would move unrelated replicas, and backups that are taken in turn could all miss one.
pub(super) fn on_lost_node_return(image: &mut Image, node: NodeId) {
    let had_share = image.summary().load(node).replicas > 0
        || image
            .replica_history
            .displaced()
            .any(|(_, _, displaced)| displaced == node);
    let is_full_due = image.operations.rebalance.is_some() && !only_returns_replicas(image);
    if image.feature_level >= FeatureLevel::V5 && had_share && !is_full_due {
        image.replica_history.returning_rebalance = Some(image.version);
    }
}

/// Whether the rebalance that is due only returns displaced replicas.
pub(super) fn only_returns_replicas(image: &Image) -> bool {
    let cause = image.operations.rebalance;
    cause.is_some() && cause == image.replica_history.returning_rebalance
}

/// Forgets the displaced replicas of nodes that are no longer lost, unless a rebalance is due to return them.
pub(super) fn forget_displaced(image: &mut Image, operations: &Operations) {
    if operations.rebalance.is_some() {
        return;
    }
    let before = image.replica_history.clone();
    let mut topics = BTreeSet::new();
    for (id, position, _) in before
        .displaced()
        .filter(|(_, _, node)| !operations.is_lost(*node))
    {
        image.replica_history.entry(id).displaced.remove(&position);
        topics.insert(id.topic);
    }
    for id in topics {
        let topic = image
            .topic_by_id(id)
            .expect("a deleted topic has no history")
            .clone();
        image.replica_history.prune(&topic);
    }
    image.replica_history.returning_rebalance = None;
}
