//! Dispatches member requests to the group's protocol, and converts the group between protocols when needed.
//!
//! The protocol changes only together with the records of the conversion.

use super::{Group, GroupKind};
use crate::classic::{ClassicGroup, JoinGroup, LeavingMember, SyncGroup};
use crate::consumer::{
    ConsumerHeartbeat, ConsumerHeartbeatResponse, JOINING_EPOCH, LEAVING_STATIC_EPOCH,
};
use crate::migration::{downgrade, upgrade};
use crate::step::{GroupConfig, GroupCtx, ReplyToken};
use crate::streams::{StreamsError, StreamsGroup, StreamsHeartbeat, StreamsHeartbeatResponse};
use crate::types::{GroupError, GroupMemberIdentity};
use std::collections::BTreeSet;

/// Backoff before removing members again after the log rejected the write.
const RETRY_BACKOFF_MS: u64 = 1_000;

impl Group {
    // Classic protocol -----------------------------------------------------------------------------------------------

    /// Replies to the token, immediately or in a later step. The caller replies with an error.
    pub fn join(
        &mut self,
        request: JoinGroup,
        token: ReplyToken,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Result<(), GroupError> {
        match &mut self.kind {
            GroupKind::Classic(group) => group.join(request, token, ctx, config),
            GroupKind::Consumer(group) if !group.members.is_empty() => {
                let joined = group.join_classic(&request, ctx, config)?;
                if joined.error.is_none() {
                    // The member may have replaced the last one that speaks the consumer protocol.
                    self.remove_members(&[], ctx, config)?;
                }
                ctx.reply_joined(token, joined);
                Ok(())
            }
            GroupKind::Streams(group) if group.member_count() > 0 => {
                Err(GroupError::InconsistentGroupProtocol)
            }
            GroupKind::Empty | GroupKind::Consumer(_) | GroupKind::Streams(_) => {
                let tombstones = self.tombstones();
                if !tombstones.is_empty() {
                    // These groups do not know the ids that they hand out to classic members.
                    if !request.member.is_empty() && request.instance.is_none() {
                        return Err(GroupError::UnknownMemberId);
                    }
                    ctx.log.append(&tombstones)?;
                }
                let mut group = ClassicGroup::new(&self.id, ctx.wall_ms);
                // Also if the member is rejected: the previous group has its tombstones.
                let joined = group.join(request, token, ctx, config);
                self.kind = GroupKind::Classic(Box::new(group));
                joined
            }
            GroupKind::Share(_) => Err(GroupError::InconsistentGroupProtocol),
        }
    }

    /// Replies to the token, immediately or in a later step.
    pub fn sync(
        &mut self,
        request: SyncGroup,
        token: ReplyToken,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) {
        let synced = match &mut self.kind {
            GroupKind::Empty | GroupKind::Share(_) | GroupKind::Streams(_) => {
                Err(GroupError::UnknownMemberId)
            }
            GroupKind::Classic(group) => group.sync(request, token, ctx, config),
            GroupKind::Consumer(group) => group.sync_classic(&request, ctx, config).map(Some),
        };
        if let Some(synced) = synced.transpose() {
            ctx.reply_synced(token, synced);
        }
    }

    pub fn heartbeat(
        &mut self,
        by: &GroupMemberIdentity,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Result<(), GroupError> {
        match &mut self.kind {
            GroupKind::Empty | GroupKind::Share(_) | GroupKind::Streams(_) => {
                Err(GroupError::UnknownMemberId)
            }
            GroupKind::Classic(group) => group.heartbeat(by, ctx),
            GroupKind::Consumer(group) => group.heartbeat_classic(by, ctx, config),
        }
    }

    /// LeaveGroup. Results are in the order of the leavers. Members of the consumer protocol do not send it, but an
    /// administrator may remove them this way.
    pub fn leave(
        &mut self,
        leavers: &[LeavingMember],
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Vec<Result<(), GroupError>> {
        let found: Vec<Result<String, GroupError>> = match &mut self.kind {
            GroupKind::Empty | GroupKind::Share(_) | GroupKind::Streams(_) => {
                return vec![Err(GroupError::UnknownMemberId); leavers.len()];
            }
            GroupKind::Classic(group) => return group.leave(leavers, ctx, config),
            GroupKind::Consumer(group) => {
                let find = |leaver: &LeavingMember| group.find_leaving_member(leaver);
                leavers.iter().map(find).collect()
            }
        };
        let ids: BTreeSet<String> = found.iter().flatten().cloned().collect();
        let ids: Vec<String> = ids.into_iter().collect();
        let removed = if ids.is_empty() {
            Ok(())
        } else {
            self.remove_members(&ids, ctx, config)
        };
        let result = |found: Result<String, GroupError>| found.and(removed);
        found.into_iter().map(result).collect()
    }

    // Consumer protocol ----------------------------------------------------------------------------------------------

    /// A heartbeat that does not leave. Returns the response, and whether the group changed.
    pub fn consumer_heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Result<(ConsumerHeartbeatResponse, bool), GroupError> {
        if request.epoch != JOINING_EPOCH && self.is_mirrored() {
            // The member comes from the source. It rejoins after this error, and fails after GROUP_ID_NOT_FOUND.
            return Err(GroupError::UnknownMemberId);
        }
        let classic = match &mut self.kind {
            GroupKind::Consumer(group) => return group.heartbeat(request, ctx, config),
            GroupKind::Empty | GroupKind::Classic(_) if request.epoch != JOINING_EPOCH => {
                return Err(GroupError::GroupIdNotFound);
            }
            GroupKind::Share(_) | GroupKind::Streams(_) => return Err(GroupError::GroupIdNotFound),
            GroupKind::Empty => None,
            GroupKind::Classic(group) => Some(&mut **group),
        };
        let (group, beat) = upgrade(&self.id, classic, request, ctx, config)?;
        self.kind = GroupKind::Consumer(Box::new(group));
        Ok((beat, true))
    }

    /// A heartbeat with which a member leaves.
    pub fn consumer_leave(
        &mut self,
        request: &ConsumerHeartbeat,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        let GroupKind::Consumer(group) = &mut self.kind else {
            return Err(GroupError::GroupIdNotFound);
        };
        let id = request.member.clone();
        group.member(&id, request.instance.as_deref())?;
        if request.epoch == LEAVING_STATIC_EPOCH {
            group.leave_temporarily(&id, ctx)?
        } else {
            self.remove_members(&[id], ctx, config)?
        }
        Ok(ConsumerHeartbeatResponse {
            member: request.member.clone(),
            epoch: request.epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
        })
    }

    /// Removes members of a consumer group. If only members of the classic protocol remain, it becomes a classic group.
    fn remove_members(
        &mut self,
        ids: &[String],
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Result<(), GroupError> {
        let GroupKind::Consumer(group) = &mut self.kind else {
            return Ok(());
        };
        if group.downgrades_without(ids, &config.consumer) {
            let classic = downgrade(&self.id, group, ids, ctx, config)?;
            self.kind = GroupKind::Classic(Box::new(classic));
            return Ok(());
        }
        if ids.is_empty() {
            Ok(())
        } else {
            group.remove_members(ids, ctx)
        }
    }

    // Streams protocol -----------------------------------------------------------------------------------------------

    /// The first member converts a classic group without members, which keeps its offsets.
    pub fn streams_heartbeat(
        &mut self,
        request: StreamsHeartbeat,
        ctx: &mut GroupCtx,
    ) -> Result<StreamsHeartbeatResponse, StreamsError> {
        let joins = request.epoch == JOINING_EPOCH;
        if request.epoch > JOINING_EPOCH && self.is_mirrored() {
            // As in `consumer_heartbeat`.
            return Err(GroupError::UnknownMemberId.into());
        }
        match &mut self.kind {
            GroupKind::Streams(group) => return group.heartbeat(request, ctx),
            GroupKind::Empty if joins => {}
            GroupKind::Classic(group) if joins && group.has_no_members() => {
                if let Some(tombstone) = group.tombstone() {
                    ctx.log.append(&[tombstone])?;
                }
                self.kind = GroupKind::Empty;
            }
            GroupKind::Empty => return Err(GroupError::GroupIdNotFound.into()),
            GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Share(_) => {
                return Err(StreamsError::OtherGroupType(self.listed().kind));
            }
        }
        let mut group = StreamsGroup::new(&self.id);
        let response = group.heartbeat(request, ctx);
        // A later write of the heartbeat may have failed.
        if group.member_count() > 0 {
            self.kind = GroupKind::Streams(Box::new(group));
        }
        response
    }

    // Time -----------------------------------------------------------------------------------------------------------

    /// When [`Group::tick`] has something to do next, in monotonic milliseconds.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        match &self.kind {
            GroupKind::Empty => None,
            GroupKind::Classic(group) => group.next_deadline_ms(),
            GroupKind::Consumer(group) => group.next_deadline_ms(),
            GroupKind::Share(group) => group.next_deadline_ms(),
            GroupKind::Streams(group) => group.next_deadline_ms(),
        }
    }

    /// Does what is due.
    pub fn tick(&mut self, ctx: &mut GroupCtx, config: &GroupConfig) {
        let overdue = match &mut self.kind {
            GroupKind::Empty => return,
            GroupKind::Classic(group) => return group.tick(ctx, config),
            GroupKind::Consumer(group) => group.overdue(ctx.now_ms),
            GroupKind::Streams(group) => return group.tick(ctx, RETRY_BACKOFF_MS),
            GroupKind::Share(group) => {
                let times = ctx.topics.share_timeouts(&self.id);
                return group.tick(ctx, &config.share.with(times));
            }
        };
        // If the log rejects the write, which its owner has logged, they stay for now.
        if !overdue.is_empty() && self.remove_members(&overdue, ctx, config).is_ok() {
            tracing::info!(group = self.id, members = ?overdue, "removed group members: session or rebalance timed out");
        }
        if let GroupKind::Consumer(group) = &mut self.kind {
            group.postpone_due(ctx.now_ms, RETRY_BACKOFF_MS);
        }
    }
}
