//! Reports the progress of reassignments and departures, and what holds each of them up.

use super::Operations;
use super::balancer::plan;
use super::forced_removal::Forecast;
use super::messages::{
    ClusterProgress, DepartureProgress, KeptSpare, ReassignmentProgress, Stalled,
};
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_meta::fitness::ClusterFitness;
use millrace_meta::operations::Departure;
use millrace_meta::planner::{Obstacle, PlanInputs, nodes_without_room};
use millrace_meta::unclean_election::awaited_by_recovery;
use millrace_meta::{Image, PartitionMeta, QuorumRole, Topic};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const REASSIGNMENTS_MAX: usize = 10_000;
const STALLED_MAX: usize = 1_000;
const SPARES_MAX: usize = 1_000;

/// Lists the spares that a node keeps because their leader lacks records of them.
#[derive(Serialize, Deserialize)]
pub(super) struct SparesRequest {
    deletes: bool,
}

impl Rpc for SparesRequest {
    const NAME: &'static str = "kept-spares";
    type Response = Vec<PartitionId>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> Vec<PartitionId> {
        let (mut kept, deletes) = (Vec::new(), self.deletes);
        for index in 0..shard.shards {
            let of_shard = shard.invoke_on(index, move |shard| async move {
                if deletes {
                    shard.spares().discard_needed();
                }
                shard.spares().needed()
            });
            kept.extend(of_shard.await.unwrap_or_default());
        }
        kept.truncate(SPARES_MAX);
        kept
    }
}

/// What is known about the nodes beyond the metadata.
struct Survey<'a> {
    image: &'a Image,
    sizes: BTreeMap<(NodeId, PartitionId), u64>,
    stalls: BTreeMap<(NodeId, PartitionId), &'a String>,
    inputs: &'a PlanInputs,
    fitness: &'a ClusterFitness,
    recovery_awaits: Vec<NodeId>,
}

impl<'a> Survey<'a> {
    fn new(image: &'a Image, inputs: &'a PlanInputs, fitness: &'a ClusterFitness) -> Survey<'a> {
        let stalls = inputs
            .disks
            .iter()
            .flat_map(|(node, disk)| disk.stalls.iter().map(|(id, why)| ((*node, *id), why)));
        let sizes = inputs.disks.iter().flat_map(|(node, disk)| {
            disk.replicas
                .iter()
                .map(|(id, bytes)| ((*node, *id), *bytes))
        });
        Survey {
            image,
            sizes: sizes.collect(),
            stalls: stalls.collect(),
            inputs,
            fitness,
            recovery_awaits: awaited_by_recovery(image),
        }
    }

    fn size(&self, node: NodeId, id: PartitionId) -> u64 {
        self.sizes.get(&(node, id)).copied().unwrap_or(0)
    }

    /// The bytes that the new replicas of a partition still lack.
    fn bytes_left(&self, id: PartitionId, partition: &PartitionMeta) -> u64 {
        let new = partition.reassignment.iter().flat_map(|r| r.adding());
        let behind = new.filter(|node| !partition.isr.contains(node));
        behind
            .map(|node| {
                self.size(partition.leader, id)
                    .saturating_sub(self.size(node, id))
            })
            .sum()
    }

    /// Why a partition's reassignment cannot go on.
    fn waiting(&self, topic: &Topic, id: PartitionId, partition: &PartitionMeta) -> Option<String> {
        let is_offline = |node: &NodeId| !self.image.is_alive(*node);
        let awaited = partition
            .replicas
            .iter()
            .find(|node| self.recovery_awaits.contains(node));
        if let Some(node) = awaited.filter(|_| partition.leader == NodeId::NONE) {
            return Some(format!(
                "the quorum recovery waits for node {node}: start that node, or run `millrace cluster recover --stop-waiting`"
            ));
        }
        if partition.leader == NodeId::NONE || is_offline(&partition.leader) {
            return Some(match partition.isr[..] {
                [only] => format!(
                    "its only in-sync replica is on node {only}, which is offline: start that node. If it is gone for good, `cluster remove {only} --accept-data-loss` discards the records"
                ),
                _ => "it has no leader".to_string(),
            });
        }
        let reassignment = partition.reassignment.as_ref()?;
        for node in std::iter::once(partition.leader).chain(reassignment.adding()) {
            if let Some(why) = self.stalls.get(&(node, id)) {
                return Some(why.to_string());
            }
            if self.inputs.unresponsive.contains(&node) {
                return Some(format!(
                    "node {node} is unfit or does not respond: see `millrace cluster status`"
                ));
            }
        }
        if let Some(node) = reassignment.adding().find(is_offline) {
            return Some(format!(
                "its new replica is on node {node}, which is offline"
            ));
        }
        if let Some(node) = reassignment
            .to
            .iter()
            .find(|node| self.inputs.full.contains(node) && partition.is_new_replica(**node))
        {
            return Some(format!(
                "its new replica is on node {node}, whose disk is full"
            ));
        }
        let (required, offline) = (
            reassignment.required_in_sync(topic, &partition.isr),
            reassignment.to.iter().copied().filter(is_offline),
        );
        let offline: Vec<String> = offline.map(|node| format!("node {node}")).collect();
        if reassignment.to.len() - offline.len() < required {
            return Some(format!(
                "it needs {required} target replicas in sync (offline: {})",
                offline.join(", ")
            ));
        }
        self.awaited_suspect(id, partition, required)
    }

    /// Names a suspect without which the reassignment cannot complete, and which the ISR policy does not admit or elect.
    fn awaited_suspect(
        &self,
        id: PartitionId,
        partition: &PartitionMeta,
        required: usize,
    ) -> Option<String> {
        let (targets, leader) = (partition.target(), partition.leader);
        let fault = |node: NodeId| {
            let own = self.fitness.fault(node, id);
            own.max(self.fitness.link_fault(node, leader))
        };
        let is_excluded = |node: &NodeId| fault(*node).is_some() && !partition.isr.contains(node);
        let is_available = |node: &&NodeId| self.image.is_alive(**node) && !is_excluded(node);
        let is_short = targets.iter().filter(is_available).count() < required;
        let lacks_leader =
            !targets.contains(&leader) && targets.iter().all(|node| fault(*node).is_some());
        let node = targets.iter().find(|node| {
            lacks_leader || (is_excluded(node) && (is_short || partition.is_new_replica(**node)))
        })?;
        Some(format!(
            "node {node} is unfit, as {}: see `millrace cluster status`",
            fault(*node)?
        ))
    }

    fn departure(
        &self,
        node: NodeId,
        departure: Departure,
        obstacles: &BTreeMap<(PartitionId, NodeId), Obstacle>,
        forecast: &Forecast,
    ) -> DepartureProgress {
        let image = self.image;
        let mut progress = DepartureProgress {
            node,
            departure,
            replicas_left: image.summary().load(node).replicas,
            bytes_left: 0,
            is_voter: image
                .members
                .iter()
                .any(|m| m.node == node && m.seat == QuorumRole::Voter),
            stalled: Vec::new(),
            stalled_count: 0,
        };
        for topic in image.topics() {
            let partitions = topic.partition_ids().zip(&topic.partitions);
            for (id, partition) in partitions.filter(|(_, p)| p.replicas.contains(&node)) {
                progress.bytes_left += if partition.target().contains(&node) {
                    self.size(partition.leader, id)
                } else {
                    self.bytes_left(id, partition)
                };
                let reason = obstacles.get(&(id, node)).map(|obstacle| match obstacle {
                    Obstacle::TooFewNodes => {
                        "every other node has a replica of it: add a node, or use --fewer-replicas"
                            .to_string()
                    }
                    Obstacle::NoRoom => {
                        "the nodes that could take it are unfit, offline or lack disk space"
                            .to_string()
                    }
                });
                let reason = reason.or_else(|| forecast.get(&id).map(|loss| match loss {
                    Ok(loss) => format!("node {node} is offline: start that node. If it is gone for good, `cluster remove {node} --accept-data-loss` discards {loss}"),
                    Err(awaited) => awaited.to_string(),
                }));
                if let Some(reason) = reason.or_else(|| self.waiting(topic, id, partition)) {
                    progress.stall(image.partition_name(id), reason);
                }
            }
        }
        let is_offline = |id: &NodeId| *id != node && !image.is_alive(*id);
        let offline = image
            .members
            .iter()
            .map(|member| member.node)
            .find(is_offline);
        if let Some(offline) = offline
            .filter(|_| departure.removes && progress.is_voter && progress.replicas_left == 0)
        {
            progress.stall(
                "its vote".to_string(),
                format!("node {offline} is offline: start or remove that node"),
            );
        }
        progress
    }
}

impl DepartureProgress {
    fn stall(&mut self, subject: String, reason: String) {
        self.stalled_count += 1;
        if self.stalled.len() < STALLED_MAX {
            self.stalled.push(Stalled { subject, reason });
        }
    }
}

impl Operations {
    /// Also returns the nodes that did not respond.
    pub(super) async fn collect_spares(&self, deletes: bool) -> (Vec<KeptSpare>, BTreeSet<NodeId>) {
        let kept = self.call_all(|| SparesRequest { deletes }).await;
        let image = self.shard.image();
        let of_node = |(node, ids): (NodeId, Vec<PartitionId>)| {
            let names = ids.into_iter().map(|id| image.partition_name(id));
            names.map(move |partition| KeptSpare { node, partition })
        };
        (
            kept.by_node.into_iter().flat_map(of_node).collect(),
            kept.unresponsive,
        )
    }

    pub(super) async fn progress(&self) -> ClusterProgress {
        let mut inputs = PlanInputs {
            full: self.shard.peer_board().disk_full_nodes(),
            ..PlanInputs::default()
        };
        self.refresh_disk_usage(&mut inputs).await;
        let (kept_spares, unresponsive) = self.collect_spares(false).await;
        let image = self.shard.image();
        let operations = &image.operations;
        let mut obstacles = BTreeMap::new();
        if !operations.departures.is_empty() {
            let planned = plan(image.clone(), inputs.clone()).await;
            obstacles.extend(
                planned
                    .obstacles
                    .into_iter()
                    .map(|(id, node, why)| ((id, node), why)),
            );
        }
        let assessment = self.shard.peer_board().fitness.assessment();
        let survey = Survey::new(&image, &inputs, &assessment.cluster);
        let nodes = || image.brokers.iter().map(|broker| broker.id);
        let holds_up = |node: &NodeId| {
            !image.is_alive(*node) && !operations.is_lost(*node) && !operations.is_departing(*node)
        };
        let mut departures = Vec::new();
        for (node, departure) in &operations.departures {
            let forecast = self.forecast(*node).await;
            departures.push(survey.departure(*node, *departure, &obstacles, &forecast));
        }
        let mut progress = ClusterProgress {
            departures,
            removed_nodes: operations.removed.iter().copied().collect(),
            is_rebalancing: operations.rebalance.is_some(),
            rebalance_awaits: nodes()
                .filter(|node| operations.rebalance.is_some() && holds_up(node))
                .collect(),
            recovery_awaits: survey.recovery_awaits.clone(),
            balancer: operations.balancer,
            kept_spares,
            without_room: nodes_without_room(&image, &inputs),
            unresponsive: unresponsive.union(&inputs.unresponsive).copied().collect(),
            ..ClusterProgress::default()
        };
        for topic in image.summary().unsettled_topics() {
            let partitions = topic.partition_ids().zip(&topic.partitions);
            for (id, partition) in partitions.filter(|(_, p)| p.reassignment.is_some()) {
                progress.reassignment_count += 1;
                if progress.reassignments.len() < REASSIGNMENTS_MAX {
                    progress.reassignments.push(ReassignmentProgress {
                        topic: topic.name.clone(),
                        partition: id.index,
                        from: partition.original().to_vec(),
                        to: partition.target().to_vec(),
                        bytes_left: survey.bytes_left(id, partition),
                        waiting: survey.waiting(topic, id, partition),
                    });
                }
            }
        }
        progress
            .reassignments
            .sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        progress
    }
}
