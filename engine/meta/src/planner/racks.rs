//! The racks of a cluster. A node without a rack shares it with no other node.

use crate::image::Image;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Racks {
    /// A number for the rack of each node that has one.
    by_node: BTreeMap<NodeId, usize>,
    /// The number of racks with a node that is not departing.
    usable: usize,
    /// Whether every node that is not departing has a rack. Repairs wait for that, so that setting the racks node by node reassigns no
    /// replica twice.
    pub are_complete: bool,
}

impl Racks {
    pub fn of(image: &Image) -> Racks {
        let named = image.brokers.iter().filter_map(|broker| {
            let rack = broker.rack.as_deref().filter(|rack| !rack.is_empty());
            Some((broker.id, rack?))
        });
        let mut numbers = BTreeMap::new();
        let (mut by_node, mut usable) = (BTreeMap::new(), BTreeSet::new());
        for (node, name) in named {
            let next = numbers.len();
            let rack = *numbers.entry(name).or_insert(next);
            by_node.insert(node, rack);
            if !image.operations.is_departing(node) {
                usable.insert(rack);
            }
        }
        let mut nodes = image.brokers.iter().map(|broker| broker.id);
        Racks {
            are_complete: nodes
                .all(|node| by_node.contains_key(&node) || image.operations.is_departing(node)),
            by_node,
            usable: usable.len(),
        }
    }

    fn is_same(&self, a: NodeId, b: NodeId) -> bool {
        let rack = self.by_node.get(&a);
        rack.is_some() && rack == self.by_node.get(&b)
    }

    /// How many of `others`, not counting `node` itself, are in the rack of `node`.
    pub fn sharing(&self, node: NodeId, others: &[NodeId]) -> usize {
        let shares = |other: &&NodeId| **other != node && self.is_same(node, **other);
        others.iter().filter(shares).count()
    }

    /// Whether the replicas could be in more racks than they are.
    pub fn is_violated(&self, replicas: &[NodeId]) -> bool {
        let is_first = |at: &usize| self.sharing(replicas[*at], &replicas[..*at]) == 0;
        let used = (0..replicas.len()).filter(is_first).count();
        used < replicas.len().min(self.usable)
    }

    /// Whether the racks are complete, and every node in the rack of `node` is fenced.
    pub fn is_offline(&self, image: &Image, node: NodeId) -> bool {
        let mut rack = self.by_node.keys().filter(|n| self.is_same(node, **n));
        self.are_complete
            && self.by_node.contains_key(&node)
            && rack.all(|node| !image.is_alive(*node))
    }
}

/// The partitions whose target replicas could be in more racks than they are.
pub fn rack_violations(image: &Image) -> impl Iterator<Item = PartitionId> + '_ {
    let racks = Racks::of(image);
    let topics = (racks.usable > 1)
        .then(|| image.topics())
        .into_iter()
        .flatten();
    let partitions = topics.flat_map(|topic| super::partitions_of(topic));
    partitions
        .filter(move |(_, partition)| racks.is_violated(partition.target()))
        .map(|(id, _)| id)
}
