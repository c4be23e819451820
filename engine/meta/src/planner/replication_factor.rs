//! Chooses the replicas to add or remove when a topic's replication factor changes.

use super::racks::Racks;
use crate::image::{Image, Topic};
use millrace_types::node_id::NodeId;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The new replicas of each partition. `None` if `factor` is 0, or too few nodes are online and not departing.
pub fn with_replication_factor(
    image: &Image,
    topic: &Topic,
    factor: usize,
) -> Option<Vec<Vec<NodeId>>> {
    let racks = Racks::of(image);
    let is_usable = |node: &NodeId| image.is_alive(*node) && !image.operations.is_departing(*node);
    let mut counts = BTreeMap::<NodeId, usize>::new();
    for node in topic.partitions.iter().flat_map(|meta| meta.target()) {
        *counts.entry(*node).or_default() += 1;
    }
    let partitions = topic.partitions.iter().map(|meta| {
        let mut replicas = meta.target().to_vec();
        while replicas.len() < factor {
            let candidates = image
                .brokers
                .iter()
                .map(|broker| broker.id)
                .filter(|node| is_usable(node) && !replicas.contains(node));
            let node = candidates.min_by_key(|node| {
                (
                    racks.sharing(*node, &replicas),
                    counts.get(node),
                    image.summary().load(*node).replicas,
                )
            })?;
            *counts.entry(node).or_default() += 1;
            replicas.push(node);
        }
        while replicas.len() > factor {
            // An in-sync preferred leader stays.
            let worth = |node: &NodeId| {
                (
                    meta.isr.contains(node),
                    is_usable(node),
                    *node == replicas[0],
                    Reverse((racks.sharing(*node, &replicas), counts.get(node))),
                )
            };
            let node = replicas.iter().copied().min_by_key(worth)?;
            *counts.get_mut(&node)? -= 1;
            replicas.retain(|other| *other != node);
        }
        (!replicas.is_empty()).then_some(replicas)
    });
    partitions.collect()
}
