//! Plans a rebalance: returns displaced replicas, repairs rack violations, then evens out the replicas, overall and within each topic,
//! and then the preferred leaders.
//!
//! Each replica goes from the fullest node that can give one to the emptiest that can take it, which keeps the copies few.

use super::{Planner, REQUESTS_MAX, partitions_of, replaced, without};
use crate::image::PartitionMeta;
use crate::replica_history::only_returns_replicas;
use millrace_types::node_id::NodeId;
use millrace_types::{PartitionId, TopicId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The partitions that may be reassigned, by the nodes of their replicas.
type Holdings<'a> = BTreeMap<NodeId, Vec<(PartitionId, &'a PartitionMeta)>>;

impl<'a> Planner<'a> {
    pub(super) fn is_movable(&self, id: PartitionId, partition: &PartitionMeta) -> bool {
        self.image.is_alive(partition.leader)
            && partition.reassignment.is_none()
            && !self.requests.contains_key(&id)
    }

    fn all_partitions(&self) -> impl Iterator<Item = (PartitionId, &'a PartitionMeta)> + use<'a> {
        self.image.topics().flat_map(|topic| partitions_of(topic))
    }

    /// Returns whether the rebalance is complete.
    pub(super) fn rebalance(&mut self) -> bool {
        let (image, operations) = (self.image, &self.image.operations);
        // The result would be uneven again once the node is back, or once its replicas have found their new nodes.
        let is_in_transition = |(id, node): (&NodeId, &super::Node)| {
            if operations.is_departing(*id) {
                node.replicas > 0
            } else {
                (!image.is_alive(*id) && !operations.is_lost(*id))
                    || self.inputs.unresponsive.contains(id)
            }
        };
        if self.nodes.iter().any(is_in_transition) {
            return false;
        }
        let evens_out = !only_returns_replicas(image);
        if self.return_displaced() && self.repair_racks() && evens_out {
            self.even_out_replicas();
        }
        let is_reassigning = self
            .all_partitions()
            .any(|(_, p)| p.reassignment.is_some() && p.leader != NodeId::NONE);
        if is_reassigning || !self.requests.is_empty() {
            return false;
        }
        if evens_out {
            self.even_out_topics();
        }
        if evens_out && self.requests.is_empty() {
            self.even_out_leaders();
        }
        self.requests.is_empty()
    }

    /// Gives the nodes that were lost their replicas back. Returns false if some wait for a free slot.
    fn return_displaced(&mut self) -> bool {
        let (image, mut is_complete) = (self.image, true);
        for (id, position, node) in image.replica_history.displaced() {
            let partition = image.partition(id).filter(|p| image.is_alive(p.leader));
            let Some(partition) = partition.filter(|_| self.can_take(node, id)) else {
                continue;
            };
            let mut to = self.target(id, partition);
            if !self.has_slot(node) {
                is_complete = false;
            } else if position < to.len() && !to.contains(&node) {
                to[position] = node;
                self.request(id, partition, to);
            }
        }
        is_complete
    }

    /// Returns false if some repairs wait for a free slot.
    fn repair_racks(&mut self) -> bool {
        if !self.racks.are_complete {
            return true;
        }
        let mut is_complete = true;
        for (id, partition) in self.all_partitions() {
            let replicas = &partition.replicas;
            if !self.racks.is_violated(replicas) || !self.is_movable(id, partition) {
                continue;
            }
            let rank = |node: &&NodeId| {
                (
                    self.racks.sharing(**node, replicas),
                    self.nodes[*node].replicas,
                )
            };
            let from = *replicas
                .iter()
                .max_by_key(rank)
                .expect("a partition has a replica");
            let kept = without(replicas, from);
            let to = self.destination(id, &kept, Some(from));
            match to.filter(|to| {
                self.racks.sharing(*to, &kept) == 0 && !self.inputs.failed.contains(&(*to, id))
            }) {
                Some(to) if self.has_slot(to) => {
                    self.request(id, partition, replaced(replicas, from, to))
                }
                Some(_) => is_complete = false,
                None => {}
            }
        }
        is_complete
    }

    fn even_out_replicas(&mut self) {
        let mut holdings = Holdings::new();
        for (id, partition) in self.all_partitions() {
            for node in &partition.replicas {
                holdings.entry(*node).or_default().push((id, partition));
            }
        }
        let mut exhausted = BTreeSet::new();
        while let Some((from, to)) = self.next_pair(&exhausted) {
            let held = holdings.get(&from).map_or(&[][..], Vec::as_slice);
            match self.best_replica(held, from, to) {
                Some((id, partition)) => {
                    self.request(id, partition, replaced(&partition.replicas, from, to))
                }
                None => drop(exhausted.insert((from, to))),
            }
        }
    }

    /// Equal totals may hide topics that are each on a few nodes.
    fn even_out_topics(&mut self) {
        for (id, partition) in self.all_partitions() {
            let held = |node: NodeId| self.nodes[&node].replicas_of(id.topic);
            let moves = partition
                .replicas
                .iter()
                .filter(|from| held(**from) >= 2)
                .filter_map(|from| {
                    let to =
                        self.destination(id, &without(&partition.replicas, *from), Some(*from))?;
                    let is_due = held(*from) >= held(to) + 2
                        && self.has_slot(to)
                        && self.may_move(id, partition, *from, to);
                    is_due.then_some((*from, to))
                });
            if let Some((from, to)) =
                moves.max_by_key(|(from, _)| (held(*from), self.nodes[from].replicas))
            {
                self.request(id, partition, replaced(&partition.replicas, from, to));
            }
        }
    }

    fn may_move(
        &self,
        id: PartitionId,
        partition: &PartitionMeta,
        from: NodeId,
        to: NodeId,
    ) -> bool {
        let replicas = &partition.replicas;
        let shared = self.racks.sharing(to, replicas) - self.racks.sharing(to, &[from]);
        !replicas.contains(&to)
            && shared <= self.racks.sharing(from, replicas)
            && self.nodes[&from].can_receive
            && self.is_movable(id, partition)
            && self.can_take(to, id)
    }

    /// The source and the destination of the next replica.
    fn next_pair(&self, exhausted: &BTreeSet<(NodeId, NodeId)>) -> Option<(NodeId, NodeId)> {
        let usable = self.nodes.iter().filter(|(_, node)| node.can_receive);
        let mut by_load: Vec<(usize, NodeId)> =
            usable.map(|(id, node)| (node.replicas, *id)).collect();
        by_load.sort_unstable();
        let total: usize = by_load.iter().map(|(load, _)| load).sum();
        let mut is_any_busy = false;
        for (load, to) in &by_load {
            if !self.has_slot(*to) {
                is_any_busy = true;
                continue;
            }
            // A node at the mean would have to pass the replica on to the emptier one that is busy now.
            if is_any_busy && (load + 1) * by_load.len() > total {
                return None;
            }
            let fuller = by_load
                .iter()
                .rev()
                .take_while(|(other, _)| *other >= load + 2);
            let mut pairs = fuller.map(|(_, from)| (*from, *to));
            if let Some(pair) = pairs.find(|pair| !exhausted.contains(pair)) {
                return Some(pair);
            }
        }
        None
    }

    /// The replica whose reassignment best evens out its topic, and then the leaders.
    fn best_replica(
        &self,
        held: &[(PartitionId, &'a PartitionMeta)],
        from: NodeId,
        to: NodeId,
    ) -> Option<(PartitionId, &'a PartitionMeta)> {
        let (source, destination) = (&self.nodes[&from], &self.nodes[&to]);
        let is_possible = |(id, partition): &&(PartitionId, &PartitionMeta)| {
            // `even_out_topics` would undo a reassignment that makes the topic less even.
            source.replicas_of(id.topic) > destination.replicas_of(id.topic)
                && self.may_move(*id, partition, from, to)
        };
        let rank = |(id, partition): &&(PartitionId, &PartitionMeta)| {
            let surplus =
                source.replicas_of(id.topic) as isize - destination.replicas_of(id.topic) as isize;
            (
                Reverse(surplus),
                (partition.replicas[0] == from) != self.evens_out_leaders(id.topic, from, to),
            )
        };
        held.iter().filter(is_possible).min_by_key(rank).copied()
    }

    /// Whether moving a leadership evens out its topic, or else the totals at no cost to the topic. The totals alone would let the idle
    /// partitions of internal topics stand in for busy ones.
    fn evens_out_leaders(&self, topic: TopicId, from: NodeId, to: NodeId) -> bool {
        let (from, to) = (&self.nodes[&from], &self.nodes[&to]);
        (to.leaders_of(topic) + 1, to.leaders + 1) < (from.leaders_of(topic), from.leaders)
    }

    /// Reorders replicas, which copies nothing.
    fn even_out_leaders(&mut self) {
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) && self.requests.len() < REQUESTS_MAX {
            for (id, partition) in self.all_partitions() {
                let mut to = self.target(id, partition);
                let leaders = |at: &usize| {
                    let node = &self.nodes[&to[*at]];
                    (node.leaders_of(id.topic), node.leaders)
                };
                let followers = (1..to.len()).filter(|at| self.nodes[&to[*at]].can_receive);
                let best = followers.min_by_key(leaders);
                let best = best.filter(|best| self.evens_out_leaders(id.topic, to[0], to[*best]));
                let has_room = self.requests.len() < REQUESTS_MAX;
                if let Some(best) = best.filter(|_| has_room && partition.reassignment.is_none()) {
                    to.swap(0, best);
                    self.request(id, partition, to);
                    has_changed = true;
                }
            }
        }
    }
}
