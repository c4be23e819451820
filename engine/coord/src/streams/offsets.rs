//! Validates offset commits and fetches by the members of a streams group, and lists its input topics.
//!
//! A member with a stale epoch may commit for the tasks that it has held since then. Otherwise every rebalance would abort transactions.

use super::group::StreamsGroup;
use super::types::{Role, TaskKey};
use crate::types::{GroupError, GroupMemberIdentity, OffsetToCommit};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

impl StreamsGroup {
    /// `knows_epochs` says whether the version of the request supports this protocol.
    pub fn validate_commit(
        &self,
        by: &GroupMemberIdentity,
        offsets: &[OffsetToCommit],
        knows_epochs: bool,
    ) -> Result<(), GroupError> {
        if by.generation < 0 && self.members.is_empty() {
            // A tool resets the offsets.
            return Ok(());
        }
        let current = &self
            .members
            .get(&*by.member)
            .ok_or(GroupError::UnknownMemberId)?
            .current;
        if !knows_epochs {
            return Err(GroupError::UnsupportedVersion);
        }
        let readers =
            LazyCell::new(|| {
                let subtopologies = self.topology.subtopologies.iter();
                BTreeMap::from_iter(subtopologies.flat_map(|(id, subtopology)| {
                    subtopology.inputs().map(move |topic| (topic, id))
                }))
            });
        let assigned_at = |offset: &OffsetToCommit| {
            current.assignment_epoch(
                &TaskKey::new(Role::Active, readers.get(&offset.topic)?),
                offset.partition,
            )
        };
        current
            .accepts_commit(by.generation, offsets.iter().map(assigned_at))
            .ok_or(GroupError::StaleMemberEpoch)
    }

    pub fn validate_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), GroupError> {
        if member.is_none() && epoch < 0 {
            return Ok(());
        }
        match self.members.get(member.unwrap_or_default()) {
            None => Err(GroupError::UnknownMemberId),
            Some(member) if member.current.epoch == epoch => Ok(()),
            Some(_) => Err(GroupError::StaleMemberEpoch),
        }
    }

    /// A group without members subscribes to nothing, so that its offsets can be deleted and expire.
    pub fn subscribed(&self) -> BTreeSet<String> {
        let subtopologies = self
            .topology
            .subtopologies
            .values()
            .filter(|_| !self.members.is_empty());
        subtopologies
            .flat_map(|subtopology| subtopology.inputs())
            .cloned()
            .collect()
    }
}
