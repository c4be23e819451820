//! Validates and starts the departure of a node, and cancels departures and reassignments.

use super::{ClusterResponse, Operations};
use millrace_meta::operations::{Departure, Operation};
use millrace_meta::reassignment::ReassignmentRequest;
use millrace_meta::stop_check::Names;
use millrace_meta::{ApplyError, Command, Image, MetaError, PartitionMeta, machine};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;

/// The most partitions in one metadata command.
const REQUESTS_MAX: usize = 10_000;

fn rejected<T>(why: String) -> Result<T, ApplyError> {
    Err(ApplyError::Operation(why))
}

/// Checks that a departure can complete, before anything is reassigned.
fn check(image: &Image, node: NodeId, departure: Departure) -> Result<ClusterResponse, ApplyError> {
    let operations = &image.operations;
    if let Some(removal) = operations
        .departures
        .get(&node)
        .filter(|other| other.removes && !departure.removes)
    {
        return rejected(format!(
            "Node {node} is {}. Run {} first.",
            removal.state(1),
            removal.cancel_command(node)
        ));
    }
    let mut others = operations.departures.iter();
    if let Some((replaced, other)) = others.find(|(_, other)| other.successor == Some(node)) {
        return rejected(format!(
            "Node {node} is replacing node {replaced}. Wait for that to end, or run {} first.",
            other.cancel_command(*replaced)
        ));
    }
    match departure.successor {
        Some(successor) if successor == node => {
            return rejected(format!("Node {node} cannot replace itself."));
        }
        Some(successor) if image.broker(successor).is_none() => {
            return rejected(format!(
                "Node {successor} is not in the cluster. Start it with --cluster-seeds first; `millrace cluster describe` shows its ID."
            ));
        }
        Some(successor) if operations.is_departing(successor) => {
            return rejected(format!(
                "Node {successor} is being drained itself. Choose another node."
            ));
        }
        Some(_) | None => {}
    }
    let stays = |id: &NodeId| *id != node && !operations.is_departing(*id);
    let left = image
        .brokers
        .iter()
        .map(|broker| broker.id)
        .filter(stays)
        .count();
    let mut topics = Names::default();
    for topic in image.topics() {
        let affected = topic
            .partitions
            .iter()
            .map(PartitionMeta::target)
            .filter(|to| to.contains(&node));
        if let Some(factor) = affected
            .map(<[NodeId]>::len)
            .max()
            .filter(|factor| *factor > left)
        {
            topics.add(|| format!("{} ({factor} replicas)", topic.name));
        }
    }
    match topics.text() {
        Some(topics) if departure.allows_fewer_replicas => {
            Ok(ClusterResponse::FewerReplicas(topics))
        }
        Some(topics) => rejected(format!(
            "Without node {node}, {left} nodes are left, too few for {topics}. Add a node first, or accept a lower replication factor \
             with --fewer-replicas."
        )),
        None => Ok(ClusterResponse::Done),
    }
}

fn reassigning(image: &Image) -> impl Iterator<Item = (PartitionId, &PartitionMeta)> + '_ {
    let topics = image.summary().unsettled_topics();
    let partitions = topics.flat_map(|topic| topic.partition_ids().zip(&topic.partitions));
    partitions.filter(|(_, partition)| partition.reassignment.is_some())
}

impl Operations {
    pub(super) async fn depart(
        &self,
        node: NodeId,
        departure: Departure,
    ) -> Result<ClusterResponse, MetaError> {
        let image = self.shard.image();
        if departure.removes && image.operations.removed.contains(&node) {
            return Ok(ClusterResponse::Done);
        }
        if image.broker(node).is_none()
            && !image.members.iter().any(|member| member.node == node)
            && !image.operations.removed.contains(&node)
        {
            let known: Vec<String> = image
                .brokers
                .iter()
                .map(|broker| broker.id.to_string())
                .collect();
            rejected(format!(
                "Node {node} is not in the cluster, which has the nodes {}.",
                known.join(",")
            ))?;
        }
        let command = Command::Operate(Operation::SetDeparture {
            node,
            departure: Some(departure),
        });
        machine::check(&image, &command)?;
        let response = check(&image, node, departure)?;
        self.propose(command).await?;
        Ok(response)
    }

    pub(super) async fn cancel_departure(&self, node: NodeId) -> Result<(), MetaError> {
        let was_departing = self.shard.image().operations.is_departing(node);
        self.operate(Operation::SetDeparture {
            node,
            departure: None,
        })
        .await?;
        let leaves =
            |p: &PartitionMeta| p.original().contains(&node) && !p.target().contains(&node);
        self.cancel_where(|partition| was_departing && leaves(partition))
            .await
    }

    pub(super) async fn cancel_reassignments(&self) -> Result<(), MetaError> {
        if let Some(cause) = self.shard.image().operations.rebalance {
            self.operate(Operation::EndRebalance { cause }).await?;
        }
        self.cancel_where(|_| true).await
    }

    async fn cancel_where(
        &self,
        is_cancelled: impl Fn(&PartitionMeta) -> bool,
    ) -> Result<(), MetaError> {
        let image = self.shard.image();
        let cancelled = reassigning(&image).filter(|(_, partition)| is_cancelled(partition));
        let cancel = |(id, _): (PartitionId, _)| ReassignmentRequest {
            topic: id.topic,
            index: id.index,
            replicas: None,
            version: None,
        };
        let requests: Vec<ReassignmentRequest> = cancelled.map(cancel).collect();
        for partitions in requests.chunks(REQUESTS_MAX).map(<[_]>::to_vec) {
            self.propose(Command::Reassign { partitions }).await?;
        }
        Ok(())
    }
}
