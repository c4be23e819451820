//! Decides from the metadata whether a node can stop without making a partition or the metadata quorum unavailable, and whether a node
//! that has restarted is back in sync.

use super::image::{Image, PartitionMeta, QuorumRole, Topic};
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};

/// The most topics or partitions that a message names.
const NAMED_MAX: usize = 3;

/// Whether a node may stop.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StopVerdict {
    /// Empty if the node may stop.
    pub reasons: Vec<String>,
    /// What no waiting can make safe, and therefore does not count.
    pub warnings: Vec<String>,
}

impl StopVerdict {
    pub fn rejected(reason: impl Into<String>) -> StopVerdict {
        StopVerdict {
            reasons: vec![reason.into()],
            warnings: Vec::new(),
        }
    }

    pub fn may_stop(&self) -> bool {
        self.reasons.is_empty()
    }
}

/// Collects the first few names of a list.
#[derive(Default)]
pub struct Names {
    first: Vec<String>,
    pub count: usize,
}

impl Names {
    pub fn add(&mut self, name: impl FnOnce() -> String) {
        self.count += 1;
        if self.first.len() < NAMED_MAX {
            self.first.push(name());
        }
    }

    /// `None` if the list is empty.
    pub fn text(&self) -> Option<String> {
        let named = self.first.join(", ");
        match self.count - self.first.len() {
            _ if self.count == 0 => None,
            0 => Some(named),
            more => Some(format!("{named} and {more} more")),
        }
    }
}

/// Whether a partition rejects `acks=all` while any one of its replicas is offline.
fn is_never_safe(topic: &Topic, partition: &PartitionMeta) -> bool {
    partition.original().len() <= topic.min_isr(partition)
}

/// `is_live` tells which nodes are running.
pub fn check(image: &Image, node: NodeId, is_live: impl Fn(NodeId) -> bool) -> StopVerdict {
    let mut verdict = StopVerdict::default();
    if !is_live(node) {
        return verdict;
    }
    if let Some(permit) = image.operations.stop_permit.filter(|p| p.node != node) {
        let state = if !is_live(permit.node) {
            "is restarting".to_string()
        } else if image.incarnation(permit.node) == Some(permit.incarnation) {
            "has the permit to stop, which expires unless the node stops within a minute"
                .to_string()
        } else {
            let behind = replicas_out_of_sync(image, permit.node);
            format!("has restarted and is still catching up ({behind} partitions)")
        };
        verdict
            .reasons
            .push(format!("node {} {state}", permit.node));
    }
    check_partitions(image, node, &is_live, &mut verdict);
    check_quorum(image, node, &is_live, &mut verdict);
    verdict
}

fn check_partitions(
    image: &Image,
    node: NodeId,
    is_live: &impl Fn(NodeId) -> bool,
    verdict: &mut StopVerdict,
) {
    let [
        mut offline,
        mut below_minimum,
        mut never_safe,
        mut unreplicated,
    ] = <[Names; 4]>::default();
    for topic in image.topics() {
        let mut is_unsafe = false;
        let partitions = topic.partitions.iter().enumerate();
        for (index, partition) in partitions.filter(|(_, p)| p.isr.contains(&node)) {
            let name = || format!("{}-{index}", topic.name);
            let others = partition.isr.iter().filter(|n| **n != node && is_live(**n));
            let others = others.count();
            if others == 0 && partition.original().len() > 1 {
                offline.add(name);
            } else if is_never_safe(topic, partition) {
                is_unsafe = true;
            } else if others < topic.min_isr(partition) {
                below_minimum.add(name);
            }
        }
        if is_unsafe && topic.partitions.iter().all(|p| p.original().len() == 1) {
            unreplicated.add(|| topic.name.clone());
        } else if is_unsafe {
            never_safe.add(|| topic.name.clone());
        }
    }
    let offline = offline
        .text()
        .map(|names| format!("node {node} has the only in-sync replica of {names}"));
    let below_minimum = below_minimum
        .text()
        .map(|names| format!("without node {node}, {names} would reject acks=all"));
    verdict
        .reasons
        .extend(offline.into_iter().chain(below_minimum));
    let unreplicated = unreplicated.text();
    verdict.warnings.extend(unreplicated.map(|names| {
        format!(
            "topics with replication factor 1 are unavailable while node {node} is offline: {names}"
        )
    }));
    verdict.warnings.extend(never_safe.text().map(|names| {
        format!("topics with no more replicas than their min.insync.replicas reject acks=all while node {node} is offline: {names}")
    }));
}

fn check_quorum(
    image: &Image,
    node: NodeId,
    is_live: &impl Fn(NodeId) -> bool,
    verdict: &mut StopVerdict,
) {
    let voters = image.members.iter().filter(|m| m.seat == QuorumRole::Voter);
    let voters: Vec<NodeId> = voters.map(|member| member.node).collect();
    let (running, offline): (Vec<NodeId>, Vec<NodeId>) = voters.iter().partition(|n| is_live(**n));
    if !running.contains(&node)
        || 2 * (running.len() - 1) > voters.len()
        || image.members.len() == 1
    {
        return;
    }
    if voters.len() < 3 {
        let warning = format!(
            "the metadata quorum has fewer than three voters, and stops while node {node} is offline"
        );
        verdict.warnings.push(warning);
    } else {
        let offline: Vec<String> = offline.iter().map(|node| format!("node {node}")).collect();
        verdict.reasons.push(format!(
            "the metadata quorum would lose its majority (offline or unable to write: {})",
            offline.join(", ")
        ));
    }
}

/// The replicas of a node that are outside the ISR. Partitions without a leader and replicas that a reassignment is adding do not count.
pub fn replicas_out_of_sync(image: &Image, node: NodeId) -> usize {
    let is_behind = |p: &&PartitionMeta| {
        p.leader != NodeId::NONE && p.original().contains(&node) && !p.isr.contains(&node)
    };
    let topics = image.summary().unsettled_topics();
    topics
        .flat_map(|topic| &topic.partitions)
        .filter(is_behind)
        .count()
}
