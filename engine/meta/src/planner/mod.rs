//! The planner: chooses the nodes of new partitions, and the reassignments that drain, rebuild, relieve and balance nodes.
//!
//! It does no I/O, and runs on the proposer: its results are written into commands, so they may change between releases. It acts only on a
//! cause, and otherwise leaves alone what an operator has placed by hand.

mod balance;
mod capacity;
mod evacuate;
mod new_partitions;
mod racks;
mod redirect;
mod replication_factor;

use super::image::{Image, PartitionMeta, Topic};
use super::reassignment::ReassignmentRequest;
pub use capacity::{DiskSpace, DiskUsage};
use millrace_types::node_id::NodeId;
use millrace_types::{PartitionId, TopicId};
pub use new_partitions::{Loads, assign};
use racks::Racks;
pub use racks::rack_violations;
pub use replication_factor::with_replication_factor;
use std::collections::{BTreeMap, BTreeSet};

/// The most replicas that the planner has a node receive at a time.
pub const INCOMING_MAX: usize = 32;
/// The most requests in one plan.
const REQUESTS_MAX: usize = 5_000;

/// What the planner knows besides the metadata.
#[derive(Debug, Clone, Default)]
pub struct PlanInputs {
    pub disks: BTreeMap<NodeId, DiskUsage>,
    /// Unfenced nodes that are unfit or did not report their disks. They receive no replicas.
    pub unresponsive: BTreeSet<NodeId>,
    /// Nodes that reject writes because a disk is full.
    pub full: BTreeSet<NodeId>,
    /// Those of `full` that may be relieved now.
    pub relieves: BTreeSet<NodeId>,
    /// Nodes that have been full or unresponsive for so long that the replicas which they are receiving go elsewhere.
    pub stalled: BTreeSet<NodeId>,
    /// The replicas, by node and partition, that have reported a stall during the current operation.
    pub failed: BTreeSet<(NodeId, PartitionId)>,
    /// The targets of the reassignments in progress that this controller has planned.
    pub planned: BTreeMap<PartitionId, Vec<NodeId>>,
}

/// Why a replica cannot leave its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// Every other node has a replica already or is departing.
    TooFewNodes,
    /// The nodes that could take the replica are offline, unfit or lack disk space.
    NoRoom,
}

#[derive(Debug, Default)]
pub struct Plan {
    pub requests: Vec<ReassignmentRequest>,
    /// Replicas, by partition and node, that have to leave and cannot.
    pub obstacles: Vec<(PartitionId, NodeId, Obstacle)>,
    /// The rebalance that is due has nothing left to do.
    pub is_balanced: bool,
    /// A request puts two replicas into one rack, which a rebalance has to repair once the other racks can take replicas.
    pub violates_racks: bool,
}

/// Whether [`plan`] may have anything to do. From three nodes on, takes time in proportion to the number of nodes.
pub fn has_cause(image: &Image, inputs: &PlanInputs) -> bool {
    let operations = &image.operations;
    let must_evacuate = |node: NodeId| {
        let is_rebuilt = operations.balancer.is_automatic && operations.is_lost(node);
        (operations.is_departing(node) || is_rebuilt) && image.summary().load(node).replicas > 0
    };
    operations.rebalance.is_some()
        || !inputs.planned.is_empty()
        || image.brokers.iter().any(|broker| must_evacuate(broker.id))
        || (operations.balancer.is_automatic && !inputs.relieves.is_empty())
        || image.topics_to_grow().next().is_some()
}

/// The reassignments to start now. The caller plans again when some have completed.
pub fn plan(image: &Image, inputs: &PlanInputs) -> Plan {
    let mut planner = Planner::new(image, inputs);
    planner.evacuate();
    planner.redirect_stalled();
    planner.grow_topics();
    if image.operations.balancer.is_automatic {
        planner.relieve_full_nodes();
    }
    if image.operations.rebalance.is_some() {
        planner.plan.is_balanced = planner.rebalance();
    }
    let mut plan = planner.plan;
    plan.requests = planner.requests.into_values().collect();
    plan
}

/// The nodes that have less than their share of the replicas, and no room for any replica of a fuller node.
pub fn nodes_without_room(image: &Image, inputs: &PlanInputs) -> Vec<NodeId> {
    let load = |node: NodeId| image.summary().load(node).replicas;
    let lacks_room = |(node, disk): &(&NodeId, &DiskUsage)| {
        let fuller = inputs
            .disks
            .iter()
            .filter(|(other, _)| load(**other) >= load(**node) + 2);
        let is_new = |id| {
            image
                .partition(id)
                .is_some_and(|p| !p.replicas.contains(node))
        };
        let mut offered = fuller
            .flat_map(|(_, other)| &other.replicas)
            .filter(|(id, _)| is_new(*id))
            .peekable();
        !image.operations.is_departing(**node)
            && offered.peek().is_some()
            && offered.all(|(id, bytes)| disk.room_for(*id) < Some(*bytes))
    };
    inputs
        .disks
        .iter()
        .filter(lacks_room)
        .map(|(node, _)| *node)
        .collect()
}

fn partitions_of(topic: &Topic) -> impl Iterator<Item = (PartitionId, &PartitionMeta)> + '_ {
    topic.partition_ids().zip(&topic.partitions)
}

/// A node as it will be once all reassignments, in progress or planned, have completed.
#[derive(Default)]
struct Node {
    /// Online, responsive, not departing, and not full.
    can_receive: bool,
    replicas: usize,
    /// Partitions whose preferred leader is this node.
    leaders: usize,
    /// Replicas that the node is receiving or about to receive.
    incoming: usize,
    /// Replicas that reassignments in progress remove.
    outgoing: usize,
    /// The size of the incoming replicas, by disk.
    reserved: BTreeMap<usize, u64>,
    by_topic: BTreeMap<TopicId, usize>,
    leaders_by_topic: BTreeMap<TopicId, usize>,
}

impl Node {
    fn leaders_of(&self, topic: TopicId) -> usize {
        self.leaders_by_topic.get(&topic).copied().unwrap_or(0)
    }

    fn replicas_of(&self, topic: TopicId) -> usize {
        self.by_topic.get(&topic).copied().unwrap_or(0)
    }
}

struct Planner<'a> {
    image: &'a Image,
    inputs: &'a PlanInputs,
    racks: Racks,
    nodes: BTreeMap<NodeId, Node>,
    /// Partitions without an entry are small.
    sizes: BTreeMap<PartitionId, u64>,
    requests: BTreeMap<PartitionId, ReassignmentRequest>,
    plan: Plan,
}

impl<'a> Planner<'a> {
    fn new(image: &'a Image, inputs: &'a PlanInputs) -> Planner<'a> {
        let node = |id: NodeId| Node {
            can_receive: image.is_alive(id)
                && !image.operations.is_departing(id)
                && !inputs.full.contains(&id)
                && !inputs.unresponsive.contains(&id),
            ..Node::default()
        };
        let mut sizes = BTreeMap::new();
        for (id, bytes) in inputs.disks.values().flat_map(|disk| &disk.replicas) {
            let size: &mut u64 = sizes.entry(*id).or_default();
            *size = (*size).max(*bytes);
        }
        let mut planner = Planner {
            image,
            inputs,
            racks: Racks::of(image),
            nodes: image.brokers.iter().map(|b| (b.id, node(b.id))).collect(),
            sizes,
            requests: BTreeMap::new(),
            plan: Plan::default(),
        };
        for (id, partition) in image.topics().flat_map(|topic| partitions_of(topic)) {
            planner.count(id, partition.target(), 1);
            let Some(reassignment) = &partition.reassignment else {
                continue;
            };
            let is_copying = |node: &NodeId| !partition.isr.contains(node);
            for node in reassignment.adding().filter(is_copying) {
                planner.reserve(id, partition, node);
            }
            for node in &partition.replicas[reassignment.to.len()..] {
                planner.node_mut(*node).outgoing += 1;
            }
        }
        planner
    }

    fn node_mut(&mut self, node: NodeId) -> &mut Node {
        self.nodes.entry(node).or_default()
    }

    fn size(&self, id: PartitionId) -> u64 {
        self.sizes.get(&id).copied().unwrap_or(0)
    }

    fn count(&mut self, id: PartitionId, replicas: &[NodeId], step: isize) {
        for (position, node) in replicas.iter().enumerate() {
            let node = self.node_mut(*node);
            node.replicas = node.replicas.wrapping_add_signed(step);
            let of_topic = node.by_topic.entry(id.topic).or_default();
            *of_topic = of_topic.wrapping_add_signed(step);
            if position == 0 {
                node.leaders = node.leaders.wrapping_add_signed(step);
                let of_topic = node.leaders_by_topic.entry(id.topic).or_default();
                *of_topic = of_topic.wrapping_add_signed(step);
            }
        }
    }

    fn reserve(&mut self, id: PartitionId, partition: &PartitionMeta, node: NodeId) {
        let size = self.size(id);
        let disk = self
            .inputs
            .disks
            .get(&node)
            .map_or(0, |usage| usage.disk_of(id));
        let node = self.node_mut(node);
        // A partition without a leader is not replicated, and must not hold up the others.
        node.incoming += usize::from(partition.leader != NodeId::NONE);
        *node.reserved.entry(disk).or_default() += size;
    }

    /// The replicas of a partition after the requests planned so far.
    fn target(&self, id: PartitionId, partition: &PartitionMeta) -> Vec<NodeId> {
        let planned = self.requests.get(&id).and_then(|r| r.replicas.clone());
        planned.unwrap_or_else(|| partition.target().to_vec())
    }

    fn has_slot(&self, node: NodeId) -> bool {
        self.nodes[&node].incoming < INCOMING_MAX && self.requests.len() < REQUESTS_MAX
    }

    /// The bytes that the disk of a new replica can receive after all planned reassignments; `None` if that disk has failed.
    fn room(&self, node: NodeId, id: PartitionId) -> Option<u64> {
        let Some(usage) = self.inputs.disks.get(&node) else {
            return Some(u64::MAX);
        };
        let reserved = self.nodes[&node].reserved.get(&usage.disk_of(id));
        Some(
            usage
                .room_for(id)?
                .saturating_sub(reserved.copied().unwrap_or(0)),
        )
    }

    fn has_room(&self, node: NodeId, id: PartitionId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.can_receive)
            && self.room(node, id) >= Some(self.size(id))
    }

    /// Whether a node accepts every batch that the partition accepts now.
    fn takes_batches(&self, node: NodeId, id: PartitionId) -> bool {
        let limit_of = |node: &NodeId| self.inputs.disks.get(node)?.batch_bytes_max;
        let (Some(limit), Some(topic)) = (limit_of(&node), self.image.topic_by_id(id.topic)) else {
            return true;
        };
        let others = topic.partitions[id.index as usize]
            .original()
            .iter()
            .filter_map(limit_of);
        u64::from(topic.config.max_message_bytes) <= limit
            || others.min().is_none_or(|lowest| lowest <= limit)
    }

    fn can_take(&self, node: NodeId, id: PartitionId) -> bool {
        self.has_room(node, id)
            && self.takes_batches(node, id)
            && !self.inputs.failed.contains(&(node, id))
    }

    /// The best node for one more replica of a partition that keeps the replicas `kept`, whether or not it has a free slot. A node with
    /// a lower batch limit is the last resort within its rack: the partition may have no batch above that limit.
    fn destination(
        &self,
        id: PartitionId,
        kept: &[NodeId],
        replaced: Option<NodeId>,
    ) -> Option<NodeId> {
        let is_candidate = |(node, _): &(&NodeId, &Node)| {
            !kept.contains(node) && Some(**node) != replaced && self.has_room(**node, id)
        };
        let rank = |(node, state): &(&NodeId, &Node)| {
            let shared = self.racks.sharing(**node, kept);
            (
                shared,
                !self.can_take(**node, id),
                state.replicas_of(id.topic),
                state.replicas,
            )
        };
        let best = self.nodes.iter().filter(is_candidate).min_by_key(rank);
        best.map(|(node, _)| *node)
    }

    fn request(&mut self, id: PartitionId, partition: &PartitionMeta, to: Vec<NodeId>) {
        let before = self.target(id, partition);
        self.count(id, &before, -1);
        self.count(id, &to, 1);
        for node in to.iter().filter(|node| !before.contains(node)) {
            self.reserve(id, partition, *node);
        }
        let request = ReassignmentRequest {
            topic: id.topic,
            index: id.index,
            replicas: Some(to),
            version: Some(partition.version),
        };
        self.requests.insert(id, request);
    }
}

fn without(replicas: &[NodeId], node: NodeId) -> Vec<NodeId> {
    replicas.iter().copied().filter(|n| *n != node).collect()
}

/// The new node takes the position of the old one, and with it a preferred leadership.
fn replaced(replicas: &[NodeId], old: NodeId, new: NodeId) -> Vec<NodeId> {
    let replace = |node: &NodeId| if *node == old { new } else { *node };
    replicas.iter().map(replace).collect()
}
