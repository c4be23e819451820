//! Handles the group coordinator's requests for share groups: membership, and the partitions that have share state.
//!
//! A group ID belongs to one group of one type.

use super::{GroupCoordinator, fits_in_record};
use crate::group::GroupKind;
use crate::group::mirrored::ImportOutcome;
use crate::share::{
    DescribedShareGroup, JOINING_EPOCH, NamedTopicPartitions, ShareError, ShareGroup,
    ShareGroupConfig, ShareHeartbeat, ShareHeartbeatResponse,
};
use crate::step::GroupCtx;
use millrace_types::TopicId;
use millrace_types::limits::SHARE_TOPICS_MAX;

impl GroupCoordinator {
    fn share_group(&self, id: &str) -> Result<&ShareGroup, ShareError> {
        match self.groups.get(id).map(|group| &group.kind) {
            Some(GroupKind::Share(group)) => Ok(group),
            Some(
                GroupKind::Empty
                | GroupKind::Classic(_)
                | GroupKind::Consumer(_)
                | GroupKind::Streams(_),
            )
            | None => Err(ShareError::GroupIdNotFound),
        }
    }

    fn share_config(&self, id: &str, ctx: &GroupCtx) -> ShareGroupConfig {
        self.config.share.with(ctx.topics.share_timeouts(id))
    }

    /// Runs a step on a share group, which is created if there is no group of this name.
    fn with_share_group<R>(
        &mut self,
        id: &str,
        ctx: &mut GroupCtx,
        f: impl FnOnce(&mut ShareGroup, &mut GroupCtx, &ShareGroupConfig) -> Result<R, ShareError>,
    ) -> Result<R, ShareError> {
        if !self.groups.contains_key(id) && !self.memory.admits(false) {
            return Err(ShareError::NotAvailable);
        }
        let config = self.share_config(id, ctx);
        let group = self.group_or_new(id).share_or_new()?;
        let result = f(group, ctx, &config);
        self.finish_step(id);
        result
    }

    /// ShareGroupHeartbeat.
    pub fn share_heartbeat(
        &mut self,
        request: &ShareHeartbeat,
        ctx: &mut GroupCtx,
    ) -> Result<ShareHeartbeatResponse, ShareError> {
        check(request)?;
        let id = &request.group;
        let joins = request.epoch == JOINING_EPOCH;
        let is_member = match self.share_group(id) {
            Ok(group) => group.has_member(&request.member),
            // The first member creates the group.
            Err(_) if joins => false,
            Err(why) => return Err(why),
        };
        if joins && !is_member && !self.memory.admits(self.groups.contains_key(id)) {
            return Err(ShareError::NotAvailable);
        }
        self.with_share_group(id, ctx, |group, ctx, config| {
            group.heartbeat(request, ctx, config)
        })
    }

    pub fn describe_share(&self, id: &str) -> Result<DescribedShareGroup, ShareError> {
        self.share_group(id).map(ShareGroup::described)
    }

    /// The partitions that have a state.
    pub fn share_states(&self, id: &str) -> Result<Vec<NamedTopicPartitions>, ShareError> {
        self.share_group(id)
            .map(|group| group.initialized_partitions().to_vec())
    }

    /// Checks that a share group has no members, which allows its offsets to be changed.
    ///
    /// # Errors
    /// It has members, or does not exist.
    pub fn check_share_group_empty(&self, id: &str) -> Result<(), ShareError> {
        if self.share_group(id)?.has_members() {
            Err(ShareError::NonEmptyGroup)
        } else {
            Ok(())
        }
    }

    /// Notes that these partitions have a state, too. Creates the group if it does not exist, so that offsets can be set
    /// before the first member joins.
    ///
    /// # Errors
    /// The group has members, or a group of another kind has its name.
    pub fn add_share_states(
        &mut self,
        id: &str,
        added: &[(TopicId, String, i32)],
        ctx: &mut GroupCtx,
    ) -> Result<(), ShareError> {
        check_id(id)?;
        self.with_share_group(id, ctx, |group, ctx, config| {
            if group.has_members() {
                Err(ShareError::NonEmptyGroup)
            } else {
                group.add_states(added, ctx, config)
            }
        })
    }

    /// Records that partitions which were added to a topic have got their state.
    ///
    /// # Errors
    /// The group does not exist, or the log rejects the record.
    pub fn mark_share_initialized(
        &mut self,
        id: &str,
        added: &[(TopicId, String, i32)],
        ctx: &mut GroupCtx,
    ) -> Result<(), ShareError> {
        self.share_group(id)?;
        self.with_share_group(id, ctx, |group, ctx, config| {
            group.add_states(added, ctx, config)
        })
    }

    /// Creates the share group that a mirror has found at its source, and notes the partitions whose start offsets it copies.
    ///
    /// # Errors
    /// The ID is invalid, or the log rejects the record.
    pub fn import_share_group(
        &mut self,
        id: &str,
        added: &[(TopicId, String, i32)],
        ctx: &mut GroupCtx,
    ) -> Result<ImportOutcome, ShareError> {
        check_id(id)?;
        if !self.groups.contains_key(id) && !self.memory.admits(false) {
            return Ok(ImportOutcome::OutOfMemory);
        }
        let imported = self.with_share_group(id, ctx, |group, ctx, config| {
            group.add_states(added, ctx, config)?;
            Ok(group.has_members())
        });
        match imported {
            Ok(false) => Ok(ImportOutcome::Copied),
            Ok(true) => Ok(ImportOutcome::Moved),
            // A group of another kind has the name.
            Err(ShareError::GroupIdNotFound) => Ok(ImportOutcome::MovedAndBehind),
            Err(error) => Err(error),
        }
    }

    /// Notes that the partitions of a topic have no state any more.
    ///
    /// # Errors
    /// The group has members, or does not exist.
    pub fn drop_share_states(
        &mut self,
        id: &str,
        topic: TopicId,
        ctx: &mut GroupCtx,
    ) -> Result<(), ShareError> {
        self.check_share_group_empty(id)?;
        self.with_share_group(id, ctx, |group, ctx, config| {
            group.drop_states(topic, ctx, config)
        })
    }
}

fn check_id(group: &str) -> Result<(), ShareError> {
    if group.is_empty() || !fits_in_record(group) {
        let why = "GroupId can't be empty or exceed the maximum length.";
        return Err(ShareError::InvalidRequest(why));
    }
    Ok(())
}

fn check(request: &ShareHeartbeat) -> Result<(), ShareError> {
    let refuse = |why| Err(ShareError::InvalidRequest(why));
    check_id(&request.group)?;
    if request.member.is_empty() || !fits_in_record(&request.member) {
        return refuse("MemberId can't be empty.");
    }
    if request.epoch < -1 {
        return refuse("MemberEpoch is invalid.");
    }
    let topics = request.topics.as_deref().unwrap_or_default();
    if request.epoch == JOINING_EPOCH && topics.is_empty() {
        return refuse("SubscribedTopicNames must be set in first request.");
    }
    let texts = topics
        .iter()
        .chain([&request.client_id, &request.client_host]);
    let mut texts = texts.chain(&request.rack);
    if topics.len() > SHARE_TOPICS_MAX || !texts.all(|text| fits_in_record(text)) {
        return refuse(
            "The member subscribes to too many topics, or one of its fields is too long.",
        );
    }
    Ok(())
}
