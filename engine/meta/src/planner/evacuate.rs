//! Plans the reassignments that cannot wait for a rebalance: off departing, lost and full nodes, and the growth of internal topics.

use super::{Obstacle, Planner, partitions_of, replaced, without};
use crate::image::PartitionMeta;
use crate::internal_topics::InternalTopic;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use std::collections::BTreeSet;

impl Planner<'_> {
    /// Whether other nodes take over the replicas of a node that has stayed offline. Those of an entire rack would overfill the others.
    fn is_rebuilt(&self, node: NodeId) -> bool {
        let operations = &self.image.operations;
        operations.balancer.is_automatic
            && operations.is_lost(node)
            && !self.image.is_alive(node)
            && !self.racks.is_offline(self.image, node)
    }

    pub(super) fn must_evacuate(&self, node: NodeId) -> bool {
        self.image.operations.is_departing(node) || self.is_rebuilt(node)
    }

    pub(super) fn evacuate(&mut self) {
        let image = self.image;
        let nodes = self.nodes.keys().copied();
        let leaving = nodes.filter(|n| self.must_evacuate(*n));
        let leaving: BTreeSet<NodeId> = leaving.collect();
        if leaving.is_empty() {
            return;
        }
        for (id, partition) in image.topics().flat_map(|topic| partitions_of(topic)) {
            for node in partition.target().iter().filter(|n| leaving.contains(n)) {
                // An offline partition cannot be replicated, so only an operator's removal adds a replica to it. A sole replica remains
                // the leader while it is offline.
                if image.is_alive(partition.leader) || image.operations.is_leaving(*node) {
                    self.evacuate_replica(id, partition, *node);
                }
            }
        }
    }

    fn evacuate_replica(&mut self, id: PartitionId, partition: &PartitionMeta, node: NodeId) {
        let operations = &self.image.operations;
        let departure = operations.departures.get(&node);
        let target = self.target(id, partition);
        let kept = without(&target, node);
        let is_free = |other: &NodeId| {
            self.nodes.contains_key(other)
                && !kept.contains(other)
                && !operations.is_departing(*other)
        };
        let destination = match departure.and_then(|d| d.successor).filter(is_free) {
            Some(successor) => self.has_room(successor, id).then_some(successor),
            None => self.destination(id, &kept, Some(node)),
        };
        if let Some(destination) = destination {
            if self.has_slot(destination) {
                let to = replaced(&target, node, destination);
                let staying: Vec<NodeId> = to
                    .iter()
                    .copied()
                    .filter(|n| !operations.is_departing(*n))
                    .collect();
                self.plan.violates_racks |= self.racks.is_violated(&staying);
                self.request(id, partition, to);
            }
        } else if self
            .nodes
            .keys()
            .any(|other| *other != node && is_free(other))
        {
            self.plan.obstacles.push((id, node, Obstacle::NoRoom));
        } else if departure.is_some_and(|d| d.allows_fewer_replicas) && !kept.is_empty() {
            if self.requests.len() < super::REQUESTS_MAX {
                self.request(id, partition, kept);
            }
        } else {
            self.plan.obstacles.push((id, node, Obstacle::TooFewNodes));
        }
    }

    /// Adds replicas to the topics whose replication factor follows the cluster's size.
    pub(super) fn grow_topics(&mut self) {
        let image = self.image;
        let mut topics = Vec::from_iter(image.topics_to_grow());
        // Every group and transaction depends on the coordinators' topics, which must not wait behind large ones.
        topics.sort_by_key(|(topic, _)| InternalTopic::named(&topic.name).is_none());
        for (topic, factor) in topics {
            for (id, partition) in partitions_of(topic) {
                self.grow_partition(id, partition, factor);
            }
        }
    }

    fn grow_partition(&mut self, id: PartitionId, partition: &PartitionMeta, factor: usize) {
        let image = self.image;
        let mut to = self.target(id, partition);
        while to.len() < factor && image.is_alive(partition.leader) {
            let destination = self.destination(id, &to, None);
            let Some(node) = destination.filter(|node| self.has_slot(*node)) else {
                break;
            };
            to.push(node);
            self.request(id, partition, to.clone());
        }
    }

    /// Takes the largest replicas off each full node, until they add up to a tenth of its disks.
    pub(super) fn relieve_full_nodes(&mut self) {
        let (image, inputs) = (self.image, self.inputs);
        for node in &inputs.relieves {
            let is_idle = self
                .nodes
                .get(node)
                .is_some_and(|state| state.outgoing == 0);
            let Some(disk) = inputs.disks.get(node).filter(|_| is_idle) else {
                continue;
            };
            let mut freed = 0;
            for (id, bytes) in disk.replicas.iter().filter(|(_, bytes)| *bytes > 0) {
                let partition = image.partition(*id);
                let partition =
                    partition.filter(|p| self.is_movable(*id, p) && p.replicas.contains(node));
                let Some(partition) = partition.filter(|_| freed < disk.total / 10) else {
                    continue;
                };
                let kept = without(&partition.replicas, *node);
                let is_suitable = |to: &NodeId| {
                    // The destination must not be the next to fill up.
                    self.room(*to, *id) >= Some(2 * bytes)
                        && self.can_take(*to, *id)
                        && self.has_slot(*to)
                        && self.racks.sharing(*to, &kept) <= self.racks.sharing(*node, &kept)
                };
                if let Some(to) = self
                    .destination(*id, &kept, Some(*node))
                    .filter(is_suitable)
                {
                    self.request(*id, partition, replaced(&partition.replicas, *node, to));
                    freed += bytes;
                }
            }
        }
    }
}
