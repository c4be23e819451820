//! Membership of the metadata quorum: Raft IDs, admission of observers, their promotion to voters, and the transfer of votes.
//!
//! The number of voters is odd, except while a lost voter is being replaced or the only voter hands over.

use super::image::QuorumRole;
use millrace_types::node_id::NodeId;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState};

/// The target number of voters, unless more nodes bootstrapped the cluster.
const VOTERS_DEFAULT: usize = 3;

/// The Raft ID of the node that bootstraps a cluster. Raft reserves 0 for "none".
pub fn raft_id(node: NodeId) -> u64 {
    u64::try_from(node.0).expect("node IDs are not negative") + 1
}

/// A fresh Raft ID for a node that starts from a snapshot. The node may have voted under an earlier ID and lost that vote.
pub fn new_raft_id(node: NodeId, random: u64) -> u64 {
    ((random >> 33) | 1) << 32 | raft_id(node)
}

/// The node ID within a Raft ID.
pub fn node_of(raft: u64) -> NodeId {
    NodeId((raft as u32).wrapping_sub(1) as i32)
}

fn all(members: &ConfState) -> impl Iterator<Item = u64> + '_ {
    let learners = members.learners.iter().chain(&members.learners_next);
    let voters = members.voters.iter().chain(&members.voters_outgoing);
    voters.chain(learners).copied()
}

/// The Raft ID of `node` in this configuration.
pub fn own_id(members: &ConfState, node: NodeId) -> u64 {
    let mut found = all(members).filter(|id| node_of(*id) == node);
    found.next().unwrap_or_else(|| raft_id(node))
}

/// Whether the quorum is in a joint configuration.
pub fn is_joint(members: &ConfState) -> bool {
    !members.voters_outgoing.is_empty()
}

/// Whether the quorum has a single member.
pub fn is_alone(members: &ConfState) -> bool {
    all(members).count() == 1
}

pub fn quorum_role(members: &ConfState, raft: u64) -> QuorumRole {
    if members.voters.contains(&raft) {
        QuorumRole::Voter
    } else if contains(members, raft) {
        QuorumRole::Observer
    } else {
        QuorumRole::Invited
    }
}

/// Whether a Raft ID is a voter or an observer.
pub fn contains(members: &ConfState, raft: u64) -> bool {
    all(members).any(|id| id == raft)
}

fn change(kind: ConfChangeType, raft: u64) -> ConfChangeSingle {
    ConfChangeSingle {
        change_type: kind,
        node_id: raft,
        ..ConfChangeSingle::default()
    }
}

/// The change that adds an observer and removes any earlier Raft ID of its node. `None` if it is already a member, during a joint
/// configuration, or if it would replace the only voter.
pub fn admission(members: &ConfState, raft: u64) -> Option<ConfChangeV2> {
    if is_joint(members) || contains(members, raft) {
        return None;
    }
    let is_old = |id: &u64| node_of(*id) == node_of(raft);
    if members.voters.iter().all(is_old) {
        return None;
    }
    let old = all(members).filter(is_old);
    let mut changes: Vec<_> = old
        .map(|id| change(ConfChangeType::RemoveNode, id))
        .collect();
    changes.push(change(ConfChangeType::AddLearnerNode, raft));
    let mut all = ConfChangeV2::default();
    all.set_changes(changes.into());
    Some(all)
}

/// The number of voters among `count` members. `founders` is the number of nodes that bootstrapped the cluster.
pub(super) fn voter_count(count: usize, founders: usize) -> usize {
    let count = count.min(founders.max(VOTERS_DEFAULT));
    count.saturating_sub(1) | 1
}

/// Whether a node votes in the current or the outgoing configuration.
pub fn has_vote(members: &ConfState, node: NodeId) -> bool {
    let mut voters = members.voters.iter().chain(&members.voters_outgoing);
    voters.any(|id| node_of(*id) == node)
}

/// One change, joint if need be, that promotes, demotes and removes members.
pub(super) fn joint_change(promoted: &[u64], demoted: &[u64], removed: &[u64]) -> ConfChangeV2 {
    let kinds = [
        (ConfChangeType::AddNode, promoted),
        (ConfChangeType::AddLearnerNode, demoted),
        (ConfChangeType::RemoveNode, removed),
    ];
    let changes = kinds
        .into_iter()
        .flat_map(|(kind, ids)| ids.iter().map(move |id| change(kind, *id)));
    let mut all = ConfChangeV2::default();
    all.set_changes(changes.collect());
    all
}

/// The change that promotes observers if there are too few voters. `ready` lists the observers that have caught up.
pub fn promotion(members: &ConfState, founders: usize, ready: &[u64]) -> Option<ConfChangeV2> {
    let count = members.voters.len() + members.learners.len();
    let missing = voter_count(count, founders).saturating_sub(members.voters.len());
    if is_joint(members) || missing == 0 || ready.len() < missing {
        return None;
    }
    Some(joint_change(&ready[..missing], &[], &[]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(voters: &[u64], learners: &[u64]) -> ConfState {
        ConfState {
            voters: voters.to_vec(),
            learners: learners.to_vec(),
            ..ConfState::default()
        }
    }

    fn changed(change: Option<ConfChangeV2>) -> Vec<u64> {
        let change = change.unwrap_or_default();
        change.get_changes().iter().map(|one| one.node_id).collect()
    }

    #[test]
    fn new_raft_id_keeps_the_node_id_and_differs_from_the_initial_one() {
        for node in [0, 1, 7, i32::MAX - 1].map(NodeId) {
            assert_eq!(node_of(raft_id(node)), node);
            for random in [0, 1 << 40, u64::MAX] {
                let new = new_raft_id(node, random);
                assert_eq!(node_of(new), node);
                assert_ne!(new, raft_id(node));
            }
        }
    }

    #[test]
    fn the_number_of_voters_stays_odd() {
        let promoted = |voters: &[u64], learners: &[u64], founders| {
            changed(promotion(&members(voters, learners), founders, learners)).len()
        };
        assert_eq!(promoted(&[1], &[], 1), 0);
        assert_eq!(promoted(&[1], &[2], 1), 0);
        assert_eq!(promoted(&[1], &[2, 3], 1), 2);
        assert_eq!(promoted(&[1, 2, 3], &[4, 5], 3), 0);
        assert_eq!(promoted(&[1, 2, 3], &[4], 5), 0);
        assert_eq!(promoted(&[1, 2, 3], &[4, 5], 5), 2);
        assert_eq!(promoted(&[1, 2], &[3], 3), 1);
        assert_eq!(
            promotion(&members(&[1], &[2, 3]), 1, &[2]),
            None,
            "one observer lags"
        );
    }

    #[test]
    fn admission_replaces_the_previous_raft_id() {
        let old = raft_id(NodeId(2));
        let new = new_raft_id(NodeId(2), 5);
        let now = members(&[raft_id(NodeId(1)), old, raft_id(NodeId(3))], &[]);
        assert_eq!(changed(admission(&now, new)), [old, new]);
        assert_eq!(
            changed(admission(&now, new_raft_id(NodeId(9), 1))),
            [new_raft_id(NodeId(9), 1)]
        );
        assert_eq!(
            admission(&members(&[raft_id(NodeId(1))], &[new]), new),
            None
        );
        let alone = members(&[old], &[]);
        assert_eq!(
            admission(&alone, new),
            None,
            "the only voter cannot be replaced"
        );
        assert_eq!(
            own_id(&members(&[raft_id(NodeId(1))], &[new]), NodeId(2)),
            new
        );
    }
}
