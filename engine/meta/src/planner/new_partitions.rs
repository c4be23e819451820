//! Chooses the replicas of new partitions: healthy nodes first, then distinct racks, then even counts within the topic and overall.

use super::racks::Racks;
use super::without;
use crate::command::Command;
use crate::feature_level::FeatureLevel;
use crate::image::{Image, PartitionMeta};
use crate::limits;
use crate::summary::NodeLoad;
use millrace_types::node_id::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// Replicas by node ID.
pub type Loads = BTreeMap<NodeId, NodeLoad>;

/// The outcome of [`assign`].
#[derive(Debug, Default)]
pub struct Assigned {
    pub loads: Loads,
    /// Unhealthy nodes have forced two replicas into one rack.
    pub violates_racks: bool,
}

/// The best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Fit,
    /// Unfit, or has a full disk.
    Impaired,
    Fenced,
}

struct Candidate {
    node: NodeId,
    health: Health,
    total: NodeLoad,
    of_topic: NodeLoad,
}

/// Fills in the assignment of a command that creates partitions without one. `pending` has the replicas of commands that `image` does not
/// reflect yet. Leaves the command unchanged below feature level 3, on a single node, and if it is going to be rejected.
pub fn assign(
    image: &Image,
    pending: &Loads,
    impaired: &BTreeSet<NodeId>,
    command: &mut Command,
) -> Assigned {
    let (existing, total, factor, assignment): (&[PartitionMeta], _, _, _) = match command {
        Command::CreateTopic {
            partitions,
            replication_factor,
            assignment,
            ..
        } => {
            let factor = usize::try_from(*replication_factor).unwrap_or(0);
            (&[], *partitions, factor, assignment)
        }
        Command::AddPartitions {
            id,
            new_total,
            assignment,
        } => {
            let existing = image.topic_by_id(*id).map_or(&[][..], |t| &t.partitions);
            let factor = existing.first().map_or(0, |first| first.target().len());
            (existing, *new_total, factor, assignment)
        }
        _ => return Assigned::default(),
    };
    let total = usize::try_from(total).unwrap_or(0);
    let mut candidates = candidates(image, pending, impaired, existing);
    let applies = image.feature_level >= FeatureLevel::V3
        && image.brokers.len() > 1
        && assignment.is_empty()
        && total <= limits::PARTITIONS_PER_TOPIC_MAX
        && (1..=candidates.len().min(limits::REPLICAS_MAX)).contains(&factor);
    let mut assigned = Assigned::default();
    if !applies {
        return assigned;
    }
    let racks = Racks::of(image);
    assignment.extend((existing.len()..total).map(|_| choose(&mut candidates, &racks, factor)));
    for replicas in assignment {
        even_out_followers(&mut candidates, &racks, replicas);
        assigned.violates_racks |= racks.is_violated(replicas);
        for (position, node) in replicas.iter().enumerate() {
            add(assigned.loads.entry(*node).or_default(), position);
        }
    }
    assigned
}

fn add(load: &mut NodeLoad, position: usize) {
    load.replicas += 1;
    load.preferred += usize::from(position == 0);
}

fn candidates(
    image: &Image,
    pending: &Loads,
    impaired: &BTreeSet<NodeId>,
    existing: &[PartitionMeta],
) -> Vec<Candidate> {
    let mut of_topic = Loads::new();
    for (position, node) in existing.iter().flat_map(|p| p.target().iter().enumerate()) {
        add(of_topic.entry(*node).or_default(), position);
    }
    let candidate = |node: NodeId| {
        let applied = image.summary().load(node);
        let pending = pending.get(&node).copied().unwrap_or_default();
        Candidate {
            node,
            health: if !image.is_alive(node) {
                Health::Fenced
            } else if impaired.contains(&node) {
                Health::Impaired
            } else {
                Health::Fit
            },
            total: NodeLoad {
                replicas: applied.replicas + pending.replicas,
                preferred: applied.preferred + pending.preferred,
            },
            of_topic: of_topic.get(&node).copied().unwrap_or_default(),
        }
    };
    let nodes = image.brokers.iter().map(|broker| broker.id);
    let nodes = nodes.filter(|node| !image.operations.is_departing(*node));
    nodes.map(candidate).collect()
}

/// The choice of leaders comes first, and can leave a node with two replicas of the topic more than another.
fn even_out_followers(candidates: &mut [Candidate], racks: &Racks, replicas: &mut [NodeId]) {
    for position in 1..replicas.len() {
        let from = candidates
            .iter()
            .position(|c| c.node == replicas[position])
            .expect("a chosen candidate");
        let (held, kept) = (
            candidates[from].of_topic.replicas,
            without(replicas, replicas[position]),
        );
        let is_better = |to: &Candidate| {
            to.of_topic.replicas + 2 <= held
                && to.health == Health::Fit
                && !kept.contains(&to.node)
                && racks.sharing(to.node, &kept) <= racks.sharing(replicas[position], &kept)
        };
        if let Some(to) = candidates.iter().position(is_better) {
            candidates[from].of_topic.replicas -= 1;
            candidates[to].of_topic.replicas += 1;
            replicas[position] = candidates[to].node;
        }
    }
}

fn choose(candidates: &mut [Candidate], racks: &Racks, factor: usize) -> Vec<NodeId> {
    let count = candidates.len();
    let as_leader = |at: &usize| {
        let Candidate {
            health,
            total,
            of_topic,
            ..
        } = candidates[*at];
        (
            health,
            of_topic.preferred,
            total.preferred,
            of_topic.replicas,
            total.replicas,
        )
    };
    let leader = (0..count).min_by_key(as_leader).expect("a candidate");
    // Varies the followers among equals, so that a failed leader's partitions go to all other nodes.
    let shift = candidates[leader].total.preferred % (count - 1).max(1);
    let mut replicas = Vec::with_capacity(factor);
    for position in 0..factor {
        let others = (0..count - 1).map(|step| (leader + 1 + (shift + step) % (count - 1)) % count);
        let free = others.filter(|at| !replicas.contains(&candidates[*at].node));
        let as_follower = |at: &usize| {
            let Candidate {
                node,
                health,
                total,
                of_topic,
            } = candidates[*at];
            (
                health,
                racks.sharing(node, &replicas),
                of_topic.replicas,
                total.replicas,
            )
        };
        let chosen = match position {
            0 => leader,
            _ => free.min_by_key(as_follower).expect("enough candidates"),
        };
        let chosen = &mut candidates[chosen];
        add(&mut chosen.total, position);
        add(&mut chosen.of_topic, position);
        replicas.push(chosen.node);
    }
    replicas
}
