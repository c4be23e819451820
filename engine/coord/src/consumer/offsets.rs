//! Validates offset commits and fetches by the members of a consumer group, and lists its subscribed topics.
//!
//! A member with a stale epoch may commit only for partitions that it still owns.

use super::group::ConsumerGroup;
use super::subscription::names;
use crate::types::{GroupError, GroupMemberIdentity, OffsetToCommit};
use std::collections::BTreeSet;

impl ConsumerGroup {
    /// `knows_epochs` says whether the version of the request supports this protocol.
    ///
    /// # Errors
    /// The sender is not a member, or got one of the partitions only after the epoch it names.
    pub fn validate_commit(
        &self,
        by: &GroupMemberIdentity,
        offsets: &[OffsetToCommit],
        knows_epochs: bool,
    ) -> Result<(), GroupError> {
        if by.generation < 0 && self.members.is_empty() {
            // A simple consumer uses only the offsets of the group.
            return Ok(());
        }
        let member = self.members.get(&by.member);
        let member = member.ok_or(GroupError::UnknownMemberId)?;
        if !knows_epochs && !member.is_classic() {
            return Err(GroupError::UnsupportedVersion);
        }
        let current = &member.current;
        let assigned_at = |o: &OffsetToCommit| current.assignment_epoch(&o.topic_id, o.partition);
        if current.accepts_commit(by.generation, offsets.iter().map(assigned_at)) {
            Ok(())
        } else if member.is_classic() {
            Err(GroupError::IllegalGeneration)
        } else {
            Err(GroupError::StaleMemberEpoch)
        }
    }

    /// # Errors
    /// The sender names a member that does not exist, or another epoch.
    pub fn validate_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), GroupError> {
        if member.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = self.members.get(member.unwrap_or_default());
        let member = member.ok_or(GroupError::UnknownMemberId)?;
        if epoch == member.current.epoch {
            Ok(())
        } else if member.is_classic() {
            Err(GroupError::IllegalGeneration)
        } else {
            Err(GroupError::StaleMemberEpoch)
        }
    }

    /// The topics that the members subscribe to.
    pub fn subscribed(&self) -> BTreeSet<String> {
        let members = self.members.values();
        members
            .flat_map(|member| names(&member.value, |text| self.regexes.get(text)))
            .map(str::to_string)
            .collect()
    }
}
