//! Applies `AddMember`: records a quorum member in the image. The Raft configuration changes afterwards.
//!
//! A node that rejoins with a new data directory leaves the ISR of every partition that has another replica, because the records of its old
//! directory are gone.

use super::apply_error::ApplyError;
use super::command::Outcome;
use super::feature_level::FeatureLevel;
use super::image::{Image, PartitionMeta, QuorumMember, Topic};
use super::{limits, replica_history};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, PartitionId};
use std::sync::Arc;

/// Adds or updates a member. `accept_data_loss` allows replacing a data directory that held a partition's only ISR member.
pub fn add_member(
    image: &mut Image,
    new: &QuorumMember,
    accept_data_loss: bool,
) -> Result<Outcome, ApplyError> {
    let is_valid = new.node >= NodeId(0)
        && (1..=limits::PEER_ADDRESS_LEN_MAX).contains(&new.address.len())
        && (1..=limits::DIRECTORY_LEN_MAX).contains(&new.directory.len());
    if !is_valid {
        let why = "invalid node ID, address or directory ID".to_string();
        return Err(ApplyError::InvalidRegistration(why));
    }
    let at = image.members.binary_search_by_key(&new.node, |m| m.node);
    match at {
        Ok(at) if image.members[at].directory != new.directory => {
            let peer = image.broker(new.node).and_then(|b| b.peer.as_ref());
            if peer.is_some_and(|peer| !peer.away) {
                return Err(ApplyError::NodeRuns(new.node));
            }
            remove_from_isrs(image, new.node, accept_data_loss, |_| true)?;
        }
        Err(_) if image.members.len() >= limits::BROKERS_MAX => {
            return Err(ApplyError::Limit {
                what: "The number of nodes",
                max: limits::BROKERS_MAX,
            });
        }
        Ok(_) | Err(_) => {}
    }
    let members = Arc::make_mut(&mut image.members);
    match at {
        Ok(at) => members[at] = new.clone(),
        Err(at) => members.insert(at, new.clone()),
    }
    Ok(Outcome::Done)
}

/// Checks that an automatically assigned node ID is unused. Another node may have chosen it concurrently.
pub fn check_node_id_unused(image: &Image, new: &QuorumMember) -> Result<(), ApplyError> {
    let is_other = |m: &QuorumMember| m.node == new.node && m.directory != new.directory;
    if image.members.iter().any(is_other) {
        Err(ApplyError::NodeExists(new.node))
    } else {
        Ok(())
    }
}

/// Removes a node from the ISRs of the partitions whose replicas it has lost.
pub(super) fn remove_from_isrs(
    image: &mut Image,
    node: NodeId,
    accept_data_loss: bool,
    is_lost: impl Fn(PartitionId) -> bool,
) -> Result<(), ApplyError> {
    // The topics, each with the partitions whose ISR the node leaves.
    let mut affected: Vec<(Arc<Topic>, Vec<usize>)> = Vec::new();
    for topic in image.topics() {
        let leaves = |index: &usize| {
            topic.partitions[*index].isr.contains(&node)
                && is_lost(PartitionId::new(topic.id, *index as i32))
        };
        let indexes: Vec<usize> = (0..topic.partitions.len()).filter(leaves).collect();
        if !indexes.is_empty() {
            affected.push((topic.clone(), indexes));
        }
    }
    let sole_isr_partitions = affected.iter().flat_map(|(topic, indexes)| {
        let only = indexes
            .iter()
            .filter(move |index| topic.partitions[**index].isr == [node]);
        only.map(move |index| format!("{}-{index}", topic.name))
    });
    let mut sole_isr_partitions = sole_isr_partitions.peekable();
    if let Some(first) = sole_isr_partitions.peek().filter(|_| !accept_data_loss) {
        let first = first.clone();
        let partitions = sole_isr_partitions.count();
        return Err(ApplyError::OnlyCopy {
            node,
            partitions,
            first,
        });
    }
    for (topic, indexes) in affected {
        let mut topic = Topic::clone(&topic);
        for index in indexes {
            leave_isr(&mut topic.partitions[index], node, image.feature_level);
        }
        image.put_topic(Arc::new(topic));
    }
    replica_history::record_emptied(image, node, is_lost);
    Ok(())
}

fn leave_isr(partition: &mut PartitionMeta, node: NodeId, level: FeatureLevel) {
    partition.isr.retain(|other| *other != node);
    // Applying a command cannot compare logs. An empty ISR leaves that to an unclean election.
    let awaits_election = level >= FeatureLevel::V1 && partition.replicas.len() > 1;
    if partition.isr.is_empty() && !awaits_election {
        // Data loss is accepted: another replica continues with its log, or this node with an empty one.
        let others = partition.replicas.iter().copied();
        let other = others.clone().find(|other| *other != node);
        partition.isr.extend(other.or(Some(node)));
        partition.leader_epoch = LeaderEpoch(partition.leader_epoch.0.saturating_add(1));
        partition.unclean = partition.leader_epoch;
    }
    if partition.leader == node && !partition.isr.contains(&node) {
        partition.leader = NodeId::NONE;
        partition.leader_epoch = LeaderEpoch(partition.leader_epoch.0.saturating_add(1));
    }
    partition.version = partition.version.wrapping_add(1);
}
