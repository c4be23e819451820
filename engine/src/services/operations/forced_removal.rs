//! `--accept-data-loss`: lists the records that are lost with a dead node, and elects leaders without them.

use super::Operations;
use crate::services::elections::{BATCH_PARTITIONS_MAX, LogEnds};
use millrace_meta::unclean_election::{
    AwaitedReplicas, UncleanElection, UncleanElectionTrigger, is_gone,
};
use millrace_meta::{ApplyError, Image, MetaError, PartitionMeta};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The most partitions in one response.
const PARTITIONS_MAX: usize = 10_000;

/// Requests what [`super::ClusterRequest::AcceptDataLoss`] would discard, as a list of [`DataLoss`]. Changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DataLossRequest {
    #[serde(rename = "list_data_loss")]
    pub node: NodeId,
}

/// The records that a partition loses with the removal of dead nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataLoss {
    /// As `topic-index`.
    pub partition: String,
    /// The nodes whose replicas are discarded.
    pub nodes: Vec<NodeId>,
    /// The log end offset of the replica that leads instead.
    pub from_offset: i64,
}

impl fmt::Display for DataLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<String> = self.nodes.iter().map(NodeId::to_string).collect();
        match &nodes[..] {
            [node] => write!(f, "the records that only node {node} has: ")?,
            nodes => write!(f, "the records that only nodes {} have: ", nodes.join(","))?,
        }
        match self.from_offset {
            0 => write!(f, "all of them"),
            offset => write!(f, "any from offset {offset} on"),
        }
    }
}

/// What accepting the loss of a node would do to each partition that depends on it.
pub(super) type Forecast = BTreeMap<PartitionId, Result<DataLoss, AwaitedReplicas>>;

fn elections_without(image: &Image, node: NodeId) -> Vec<UncleanElection> {
    if !is_gone(image, node) {
        return Vec::new();
    }
    let depends_on_node = |p: &PartitionMeta| {
        p.isr.contains(&node) || (p.isr.is_empty() && p.replicas.contains(&node))
    };
    let topics = image.summary().unsettled_topics();
    let partitions = topics.flat_map(|topic| topic.partition_ids().zip(&topic.partitions));
    partitions
        .filter(|(_, partition)| depends_on_node(partition))
        .filter_map(|(id, _)| UncleanElection::begin(image, id, UncleanElectionTrigger::Removal))
        .collect()
}

impl Operations {
    /// Omits the partitions that have no live replica yet, or one that does not respond.
    pub(super) async fn forecast(&self, node: NodeId) -> Forecast {
        let image = self.shard.image();
        let mut forecast = Forecast::new();
        for elections in elections_without(&image, node).chunks(BATCH_PARTITIONS_MAX) {
            let reported = LogEnds::collect(&self.shard, elections).await;
            for election in elections {
                let id = election.partition;
                let (Some(ends), Some(partition)) = (reported.of(election), image.partition(id))
                else {
                    continue;
                };
                let loss = election.decide(&ends).map(|change| {
                    let winner = election
                        .candidates
                        .iter()
                        .position(|(node, _)| *node == change.leader);
                    DataLoss {
                        partition: image.partition_name(id),
                        nodes: partition
                            .replicas
                            .iter()
                            .copied()
                            .filter(|node| is_gone(&image, *node))
                            .collect(),
                        from_offset: winner.map_or(0, |at| ends[at].end.0),
                    }
                });
                forecast.insert(id, loss);
            }
        }
        forecast
    }

    /// Lists at most 10,000 partitions, and none unless the node is offline and being removed.
    pub async fn list_data_loss(&self, request: &DataLossRequest) -> Vec<DataLoss> {
        let forecast = self.forecast(request.node).await;
        forecast
            .into_values()
            .flatten()
            .take(PARTITIONS_MAX)
            .collect()
    }

    /// Returns the partitions that have had an unclean election.
    pub(super) async fn accept_data_loss(&self, node: NodeId) -> Result<Vec<String>, MetaError> {
        let before = self.shard.image();
        if !before.operations.is_leaving(node) {
            return Err(ApplyError::Operation(format!("Node {node} is not being removed.")).into());
        }
        let mut forecast = self.forecast(node).await;
        forecast.retain(|_, loss| loss.is_ok());
        let mut ids: Vec<PartitionId> = forecast.into_keys().take(PARTITIONS_MAX).collect();
        self.shard
            .elections()
            .elect(&ids, UncleanElectionTrigger::Removal)
            .await?;
        let after = self.shard.image();
        let unclean_epoch = |image: &Image, id| image.partition(id).map(|p| p.unclean);
        ids.retain(|id| unclean_epoch(&after, *id) > unclean_epoch(&before, *id));
        Ok(ids.into_iter().map(|id| after.partition_name(id)).collect())
    }
}
