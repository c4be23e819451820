//! Decides the next change to the metadata quorum's membership: votes leave departing and lost nodes, removed nodes leave the quorum,
//! observers are promoted while there are too few voters, and votes spread over racks.
//!
//! A vote moves in one joint change, and only to a member that has the log.

use super::feature_level::FeatureLevel;
use super::image::Image;
use super::voters::{self, joint_change, node_of};
use raft::eraftpb::{ConfChangeV2, ConfState};

#[derive(Debug, PartialEq)]
pub(super) enum QuorumStep {
    Change(ConfChangeV2),
    /// The leader is about to lose its vote. raft-rs would keep it in office.
    HandOverTo(u64),
}

/// `ready` lists the members, voters included, that are responsive and have caught up with `leader`.
pub(super) fn next_step(
    image: &Image,
    members: &ConfState,
    leader: u64,
    ready: &[u64],
) -> Option<QuorumStep> {
    if voters::is_joint(members) {
        return None;
    }
    let operations = &image.operations;
    let select = |ids: &[u64], is_wanted: &dyn Fn(&u64) -> bool| -> Vec<u64> {
        ids.iter().copied().filter(is_wanted).collect()
    };
    let removed = select(&members.learners, &|id| image.is_removed(node_of(*id)));
    if !removed.is_empty() {
        return Some(QuorumStep::Change(joint_change(&[], &[], &removed)));
    }
    let stays = |id: &u64| !operations.is_leaving(node_of(*id));
    let staying = ConfState {
        voters: select(&members.voters, &stays),
        learners: select(&members.learners, &stays),
        ..ConfState::default()
    };
    let mut candidates = select(&staying.learners, &|id| ready.contains(id));
    // The quorum survives the loss of a rack only if its voters are spread over racks.
    let rack = |id: &u64| image.broker(node_of(*id))?.rack.as_deref();
    let running = select(&staying.voters, &|id| !operations.is_lost(node_of(*id)));
    candidates.sort_by_key(|id| {
        rack(id).is_some() && running.iter().any(|voter| rack(voter) == rack(id))
    });
    if staying.voters.len() < members.voters.len() {
        return replace_leaving(image, members, &staying, leader, (ready, &candidates));
    }
    let is_lost = |id: &&u64| operations.is_lost(node_of(**id)) && !ready.contains(id);
    if let (Some(lost), Some(new)) = (members.voters.iter().find(is_lost), candidates.first()) {
        return Some(QuorumStep::Change(joint_change(&[*new], &[*lost], &[])));
    }
    voters::promotion(&staying, image.founders, &candidates)
        .or_else(|| spread_over_racks(image, &members.voters, leader, (ready, &candidates)))
        .map(QuorumStep::Change)
}

/// Moves the vote of a follower that shares its rack with another voter to a rack without a voter.
fn spread_over_racks(
    image: &Image,
    voters: &[u64],
    leader: u64,
    (ready, candidates): (&[u64], &[u64]),
) -> Option<ConfChangeV2> {
    if image.feature_level < FeatureLevel::V3 || !voters.iter().all(|id| ready.contains(id)) {
        return None;
    }
    let rack = |id: &u64| image.broker(node_of(*id))?.rack.as_deref();
    let racks: Vec<&str> = voters.iter().map(rack).collect::<Option<_>>()?;
    let voters_with =
        |id: &u64| rack(id).map(|own| racks.iter().filter(|rack| **rack == own).count());
    let new = candidates.iter().find(|id| voters_with(id) == Some(0))?;
    let followers = voters
        .iter()
        .filter(|id| **id != leader && voters_with(id) > Some(1));
    let old = followers.max_by_key(|id| voters_with(id))?;
    Some(joint_change(&[*new], &[*old], &[]))
}

fn replace_leaving(
    image: &Image,
    members: &ConfState,
    staying: &ConfState,
    leader: u64,
    (ready, candidates): (&[u64], &[u64]),
) -> Option<QuorumStep> {
    let count = voters::voter_count(
        staying.voters.len() + staying.learners.len(),
        image.founders,
    );
    let has_replicas =
        |id: &u64| !staying.voters.contains(id) && image.summary().load(node_of(*id)).replicas > 0;
    // A quorum that has to shrink keeps its fault tolerance for as long as the drain takes.
    if count < members.voters.len() && members.voters.iter().any(has_replicas) {
        return None;
    }
    let mut kept = staying.voters.clone();
    kept.sort_by_key(|id| (*id != leader, !ready.contains(id)));
    if !kept.contains(&leader) {
        return match kept.first() {
            Some(next) => ready
                .contains(next)
                .then_some(QuorumStep::HandOverTo(*next)),
            None => Some(QuorumStep::Change(joint_change(
                candidates.get(..1)?,
                &[],
                &[],
            ))),
        };
    }
    kept.truncate(count);
    let promoted = candidates.get(..count - kept.len())?;
    let responsive = kept.iter().filter(|id| ready.contains(id)).count() + promoted.len();
    let demoted = members.voters.iter().filter(|id| !kept.contains(id));
    let demoted: Vec<u64> = demoted.copied().collect();
    (2 * responsive > count).then(|| QuorumStep::Change(joint_change(promoted, &demoted, &[])))
}
