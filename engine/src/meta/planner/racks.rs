//! The racks of a cluster. They count only once every node has one, so that setting them node by node reassigns nothing until the end.

use crate::meta::image::Image;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Racks {
    /// A number for the rack of each node; empty while racks do not count.
    by_node: BTreeMap<i32, usize>,
    /// The number of racks with a node that is not departing.
    usable: usize,
}

impl Racks {
    pub fn of(image: &Image) -> Racks {
        let named = image.brokers.iter().map(|broker| {
            let rack = broker.rack.as_deref().filter(|rack| !rack.is_empty());
            Some((broker.id, rack?))
        });
        let named: Vec<(i32, &str)> = named.collect::<Option<_>>().unwrap_or_default();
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
        Racks {
            by_node,
            usable: usable.len(),
        }
    }

    fn is_same(&self, a: i32, b: i32) -> bool {
        let rack = self.by_node.get(&a);
        rack.is_some() && rack == self.by_node.get(&b)
    }

    /// How many of `others`, not counting `node` itself, are in the rack of `node`.
    pub fn sharing(&self, node: i32, others: &[i32]) -> usize {
        let shares = |other: &&i32| **other != node && self.is_same(node, **other);
        others.iter().filter(shares).count()
    }

    /// Whether the replicas could be in more racks than they are.
    pub fn is_violated(&self, replicas: &[i32]) -> bool {
        let is_first = |at: &usize| self.sharing(replicas[*at], &replicas[..*at]) == 0;
        let used = (0..replicas.len()).filter(is_first).count();
        used < replicas.len().min(self.usable)
    }

    /// Whether racks count and every node in the rack of `node` is fenced.
    pub fn is_offline(&self, image: &Image, node: i32) -> bool {
        let mut rack = self.by_node.keys().filter(|n| self.is_same(node, **n));
        !self.by_node.is_empty() && rack.all(|node| !image.is_alive(*node))
    }
}
