//! The placement that runs when a command is applied: validates an assignment, or chooses one for a command without.
//!
//! Nodes of different releases apply the same log, so these results must never change. From feature level 3 on, the proposer chooses the
//! assignment: see [`super::planner`].

use super::apply_error::ApplyError;
use super::image::Image;
use super::limits;
use millrace_types::node_id::NodeId;
use std::collections::BTreeSet;

/// Assigns `factor` replicas to each of `count` new partitions, the lowest of which has the index `first`.
///
/// Goes round-robin over all nodes that are not departing, fenced or not, and ignores racks. The starting node depends on the
/// cluster's partition count, so that single-partition topics are spread too.
pub(super) fn place(
    image: &Image,
    first: usize,
    count: usize,
    factor: usize,
) -> Result<Vec<Vec<NodeId>>, ApplyError> {
    let departures = &image.operations.departures;
    let nodes = image.brokers.iter();
    let nodes: Vec<_> = nodes.filter(|b| !departures.contains_key(&b.id)).collect();
    if factor > nodes.len() || factor > limits::REPLICAS_MAX {
        return Err(ApplyError::InvalidReplicationFactor(format!(
            "Unable to replicate the partition {factor} time(s): The target replication factor of {factor} cannot be reached \
             because only {} broker(s) are registered{}.",
            nodes.len(),
            if departures.is_empty() {
                ""
            } else {
                " and not being drained"
            }
        )));
    }
    let start = image.partition_count() + first;
    let replicas = |partition: usize| {
        (0..factor)
            .map(|replica| nodes[(start + partition + replica) % nodes.len()].id)
            .collect()
    };
    Ok((0..count).map(replicas).collect())
}

/// Extends the `replicas` of partition `index` to `factor` nodes, or as far as `candidates` allow.
///
/// Existing replicas keep their order, and with it the preferred leader. Each partition starts at a different candidate.
pub(super) fn add_replicas(
    replicas: &[NodeId],
    index: usize,
    factor: usize,
    candidates: &[NodeId],
) -> Vec<NodeId> {
    let rotated = candidates.iter().cycle().skip(index).take(candidates.len());
    let added = rotated.filter(|node| !replicas.contains(node));
    let missing = factor.saturating_sub(replicas.len());
    replicas
        .iter()
        .chain(added.take(missing))
        .copied()
        .collect()
}

/// Checks that none of the nodes that would get a new replica is departing.
pub(super) fn check_not_departing(image: &Image, nodes: &[NodeId]) -> Result<(), ApplyError> {
    match nodes
        .iter()
        .find(|node| image.operations.is_departing(**node))
    {
        None => Ok(()),
        Some(node) => Err(ApplyError::InvalidAssignment(format!(
            "The manual partition assignment includes broker {node}, which is being drained. Choose another broker, or run \
             `millrace cluster drain {node} --cancel`."
        ))),
    }
}

/// Checks that each partition of a manual assignment has `factor` distinct, registered nodes.
pub(super) fn check_assignment(
    image: &Image,
    assignment: &[Vec<NodeId>],
    factor: usize,
) -> Result<(), ApplyError> {
    let reject = |why: String| Err(ApplyError::InvalidAssignment(why));
    if factor > limits::REPLICAS_MAX {
        return reject(format!(
            "A partition has at most {} replicas.",
            limits::REPLICAS_MAX
        ));
    }
    for replicas in assignment {
        if replicas.is_empty() {
            return reject(
                "The manual partition assignment includes an empty replica list.".to_string(),
            );
        }
        if let Some(unknown) = replicas.iter().find(|id| image.broker(**id).is_none()) {
            return reject(format!(
                "The manual partition assignment includes broker {unknown}, but no such broker is registered."
            ));
        }
        let mut seen = BTreeSet::new();
        if let Some(twice) = replicas.iter().find(|id| !seen.insert(**id)) {
            return reject(format!(
                "The manual partition assignment includes the broker {twice} more than once."
            ));
        }
        if replicas.len() != factor {
            return reject(format!(
                "The manual partition assignment includes a partition with {} replica(s), but this is not consistent with \
                 previous partitions, which have {factor} replica(s).",
                replicas.len()
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::apply;
    use crate::tests::{empty_image, register, topic_id};
    use crate::tests::{nodes, numbers};
    use crate::{Command, Overrides, PeerInfo};
    use std::sync::Arc;

    fn cluster(nodes: &[i32]) -> Image {
        let mut image = empty_image();
        for node in nodes {
            apply(&mut image, &register(*node)).unwrap();
        }
        image
    }

    fn create(topic: u64, partitions: i32, replication_factor: i16) -> Command {
        Command::CreateTopic {
            id: topic_id(topic),
            name: format!("topic-{topic}"),
            internal: false,
            partitions,
            replication_factor,
            has_automatic_replicas: false,
            assignment: Vec::new(),
            overrides: Overrides::new(),
        }
    }

    fn grow(topic: u64, new_total: i32) -> Command {
        Command::AddPartitions {
            id: topic_id(topic),
            new_total,
            assignment: Vec::new(),
        }
    }

    /// The expected values are those of the first release. Changing one makes the metadata of a mixed cluster diverge.
    #[test]
    fn commands_without_an_assignment_keep_their_placement() {
        let mut image = cluster(&[7, 2, 9, 5]);
        for broker in Arc::make_mut(&mut image.brokers) {
            broker.rack = Some(if broker.id < NodeId(7) { "a" } else { "b" }.to_string());
            broker.peer = Some(PeerInfo {
                address: format!("host{}:9191", broker.id),
                shards: 1,
                incarnation: 1,
                listeners: Default::default(),
                away: broker.id == NodeId(5),
                metadata_version: None,
                has_seeds: None,
                core_ports: Vec::new(),
            });
        }
        let mut check = |command: Command, topic: u64, expected: &[&[i32]]| {
            apply(&mut image, &command).unwrap();
            let partitions = &image.topic_by_id(topic_id(topic)).unwrap().partitions;
            let replicas = Vec::from_iter(partitions.iter().map(|p| numbers(&p.replicas)));
            assert_eq!(replicas, expected, "{command:?}");
        };
        check(create(1, 3, 2), 1, &[&[2, 5], &[5, 7], &[7, 9]]);
        check(create(2, 2, 3), 2, &[&[9, 2, 5], &[2, 5, 7]]);
        let grown: &[&[i32]] = &[&[2, 5], &[5, 7], &[7, 9], &[2, 5], &[5, 7]];
        check(grow(1, 5), 1, grown);
        check(Command::DeleteTopic { id: topic_id(2) }, 1, grown);
        check(create(3, 1, 4), 3, &[&[5, 7, 9, 2]]);
        check(grow(3, 2), 3, &[&[5, 7, 9, 2], &[9, 2, 5, 7]]);
    }

    #[test]
    fn replication_factor_cannot_exceed_the_node_count() {
        for (nodes, factor) in [(&[][..], 1), (&[1, 2][..], 3)] {
            let placed = place(&cluster(nodes), 0, 1, factor);
            assert!(
                matches!(placed, Err(ApplyError::InvalidReplicationFactor(_))),
                "{placed:?}"
            );
        }
    }

    #[test]
    fn widening_keeps_existing_replicas_and_spreads_new_ones() {
        let widened = |index| add_replicas(&[NodeId(2)], index, 3, &nodes(&[1, 2, 3, 4]));
        let expected = [[2, 1, 3], [2, 3, 4], [2, 3, 4], [2, 4, 1], [2, 1, 3]];
        assert_eq!(
            [0, 1, 2, 3, 4].map(|index| numbers(&widened(index))),
            expected
        );
    }

    #[test]
    fn widening_stops_at_the_factor_or_the_last_candidate() {
        assert_eq!(
            add_replicas(&[NodeId(2)], 5, 3, &nodes(&[1, 2])),
            [NodeId(2), NodeId(1)]
        );
        assert_eq!(add_replicas(&[NodeId(2)], 5, 3, &[]), [NodeId(2)]);
        assert_eq!(
            add_replicas(&nodes(&[3, 2]), 0, 1, &nodes(&[1, 2, 3])),
            [NodeId(3), NodeId(2)]
        );
    }

    #[test]
    fn manual_assignment_needs_distinct_registered_nodes() {
        let image = cluster(&[1, 2, 3]);
        let check = |second: &[i32]| {
            check_assignment(&image, &[vec![NodeId(1), NodeId(2)], nodes(second)], 2)
        };
        check(&[3, 1]).unwrap();
        for (replicas, reason) in [
            (&[][..], "empty replica list"),
            (&[1, 4][..], "no such broker is registered"),
            (&[3, 3][..], "more than once"),
            (&[3][..], "not consistent"),
        ] {
            let error = check(replicas).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
