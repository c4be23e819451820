//! Handles JoinGroup, SyncGroup, Heartbeat and LeaveGroup for a classic group, and validates its offset commits.
//!
//! A rejected request changes nothing.

use super::group::{ClassicGroup, ClassicMember};
use super::types::{GroupState, JoinGroup, LeavingMember, SyncGroup, SyncGroupResult};
use crate::step::{GroupConfig, GroupCtx, ReplyToken};
use crate::types::{GroupError, GroupMemberIdentity};
use bytes::Bytes;
use millrace_types::limits::GROUP_MEMBERS_MAX;
use std::collections::BTreeMap;

/// How long a new member may wait for its first generation. Its client cannot send heartbeats before that.
const NEW_MEMBER_WAIT_MS: u64 = 300_000;

impl JoinGroup {
    /// An id for a member that has none, in Kafka's form.
    pub fn new_member_id(&self, ctx: &mut GroupCtx) -> String {
        let random = (ctx.random)().to_be_bytes();
        let random = uuid::Builder::from_random_bytes(random).into_uuid();
        let prefix = self.instance.as_ref().unwrap_or(&self.client_id);
        format!("{prefix}-{random}")
    }
}

impl ClassicGroup {
    // JoinGroup ------------------------------------------------------------------------------------------------------

    /// Replies to the token, immediately or once the other members have joined; not if the request is rejected.
    pub fn join(
        &mut self,
        request: JoinGroup,
        token: ReplyToken,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Result<(), GroupError> {
        let is_static = |i| self.instances.contains_key(i);
        let known = self.members.contains_key(&request.member)
            || request.instance.as_ref().is_some_and(is_static);
        let invited = self.pending_members.contains_key(&request.member);
        let full = self.members.len() >= config.members_max
            || !invited && self.members.len() + self.pending_members.len() >= GROUP_MEMBERS_MAX;
        if full && !known {
            return Err(GroupError::GroupMaxSizeReached);
        }
        if !self.supports_protocols(&request.protocol_type, &request.protocols) {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        if request.member.is_empty() {
            self.join_without_id(request, token, ctx, config);
            Ok(())
        } else {
            self.join_with_id(request, token, ctx, config)
        }
    }

    fn join_without_id(
        &mut self,
        request: JoinGroup,
        token: ReplyToken,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) {
        let id = request.new_member_id(ctx);
        if let Some(instance) = &request.instance {
            match self.instances.get(instance).cloned() {
                Some(old) => self.rejoin_static(&old, &id, request, token, ctx, config),
                None => self.join_new(id, request, token, ctx, config),
            }
        } else if request.require_known_member {
            let deadline_ms = ctx.now_ms + request.session_timeout_ms.max(0) as u64;
            self.pending_members.insert(id.clone(), deadline_ms);
            ctx.reject_join(token, &id, GroupError::MemberIdRequired);
        } else {
            self.join_new(id, request, token, ctx, config);
        }
    }

    fn join_with_id(
        &mut self,
        request: JoinGroup,
        token: ReplyToken,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Result<(), GroupError> {
        let id = request.member.clone();
        if request.instance.is_none() && self.pending_members.remove(&id).is_some() {
            self.join_new(id, request, token, ctx, config);
            return Ok(());
        }
        self.check_member(&id, request.instance.as_deref())?;
        let same = self.members[&id].protocols == request.protocols;
        match self.state {
            GroupState::PreparingRebalance => {
                self.update(&id, request, token, ctx);
                self.complete_join_if_all_joined(ctx);
            }
            // The response to its last join was lost.
            GroupState::CompletingRebalance if same => self.reply_joined(&id, token, ctx),
            // A leader joins again because it wants a new assignment. For others nothing changes if their protocols are the
            // same.
            GroupState::Stable if same && !self.is_leader(&id) => {
                self.reply_joined(&id, token, ctx)
            }
            GroupState::Stable | GroupState::CompletingRebalance => {
                self.update(&id, request, token, ctx);
                self.rebalance(ctx, config);
            }
            GroupState::Empty | GroupState::Dead => return Err(GroupError::UnknownMemberId),
        }
        Ok(())
    }

    /// Replies with the current generation, without a rebalance.
    fn reply_joined(&mut self, member: &str, token: ReplyToken, ctx: &mut GroupCtx) {
        self.restart_session(member, ctx.now_ms);
        let joined = self.join_response(member);
        ctx.reply_joined(token, joined);
    }

    /// Adds a new member.
    fn join_new(
        &mut self,
        id: String,
        request: JoinGroup,
        token: ReplyToken,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) {
        let member = ClassicMember {
            instance: request.instance,
            client_id: request.client_id,
            client_host: request.client_host,
            session_ms: request.session_timeout_ms.max(0) as u64,
            rebalance_ms: request.rebalance_timeout_ms.max(0) as u64,
            protocols: request.protocols,
            assignment: Bytes::new(),
            is_new: true,
            deadline_ms: ctx.now_ms + NEW_MEMBER_WAIT_MS,
            pending_join: Some(token),
            pending_sync: None,
        };
        self.add_member(id, member, &request.protocol_type);
        if let Some(delay) = &mut self.initial_delay {
            delay.has_new_member = true;
        }
        self.rebalance(ctx, config);
    }

    /// A member joins again, perhaps with other protocols.
    fn update(&mut self, id: &str, request: JoinGroup, token: ReplyToken, ctx: &mut GroupCtx) {
        let member = self.members.get_mut(id).expect("the member was checked");
        member.protocols = request.protocols;
        member.session_ms = request.session_timeout_ms.max(0) as u64;
        member.rebalance_ms = request.rebalance_timeout_ms.max(0) as u64;
        member.client_id = request.client_id;
        member.client_host = request.client_host;
        if !member.is_new {
            // A new member has until its first generation.
            member.deadline_ms = ctx.now_ms + member.session_ms;
        }
        if let Some(before) = member.pending_join.replace(token) {
            // The client repeated its request on another connection. The old request still needs a reply.
            ctx.reject_join(before, id, GroupError::UnknownMemberId);
        }
    }

    /// A static member was restarted and has lost its member id: it gets a new one.
    fn rejoin_static(
        &mut self,
        old: &str,
        new: &str,
        request: JoinGroup,
        token: ReplyToken,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) {
        let leader_before = self.leader.clone().unwrap_or_default();
        let skips = request.supports_skipping_assignment;
        let before = ClassicMember {
            pending_join: None,
            pending_sync: None,
            ..self.members[old].clone()
        };
        self.replace_member(old, new, ctx);
        self.update(new, request, token, ctx);
        // As in Kafka, a member that comes back has only its session timeout, even if it is new.
        self.restart_session(new, ctx.now_ms);
        match self.state {
            GroupState::PreparingRebalance => self.complete_join_if_all_joined(ctx),
            GroupState::Stable if self.protocol == self.choose_protocol() => {
                let member = self.members.get_mut(new).expect("it has just come back");
                member.pending_join = None;
                let assignments = self.assignments();
                let value = self.value(&assignments);
                if let Err(why) = ctx.log.append(&[self.record(&value)]) {
                    self.restore_member(old, new, before);
                    ctx.reject_join(token, "", why);
                    return;
                }
                self.apply(value, ctx.now_ms);
                let mut joined = self.join_response(new);
                if skips {
                    joined.skip_assignment = self.is_leader(new);
                } else {
                    // If the member knew that it leads, it would send a new assignment.
                    joined.leader = leader_before;
                    joined.members.clear();
                }
                ctx.reply_joined(token, joined);
            }
            GroupState::Stable | GroupState::CompletingRebalance => self.rebalance(ctx, config),
            GroupState::Empty | GroupState::Dead => {
                unreachable!("a group with a static member is neither empty nor dead")
            }
        }
    }

    fn assignments(&self) -> BTreeMap<String, Bytes> {
        let all = self.members.iter();
        all.map(|(id, m)| (id.clone(), m.assignment.clone()))
            .collect()
    }

    // SyncGroup ------------------------------------------------------------------------------------------------------

    /// Returns `None` if the token gets its reply once the leader has sent the assignment. Otherwise the caller replies.
    pub fn sync(
        &mut self,
        request: SyncGroup,
        token: ReplyToken,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Result<Option<SyncGroupResult>, GroupError> {
        let id = &request.member;
        self.check_member(id, request.instance.as_deref())?;
        if request.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        let differs = |said: &Option<String>, is: &Option<String>| said.is_some() && said != is;
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol, &self.protocol)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        match self.state {
            GroupState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            GroupState::CompletingRebalance => {
                self.unsynced.remove(id);
                let member = self.members.get_mut(id).expect("the member was checked");
                if let Some(before) = member.pending_sync.replace(token) {
                    ctx.reply_synced(before, Err(GroupError::UnknownMemberId));
                }
                if self.is_leader(id) {
                    self.assign(&request.assignments.into_iter().collect(), ctx, config);
                }
                Ok(None)
            }
            GroupState::Stable => {
                self.unsynced.remove(id);
                self.restart_session(id, ctx.now_ms);
                Ok(Some(self.sync_response(id)))
            }
            GroupState::Empty | GroupState::Dead => Err(GroupError::UnknownMemberId),
        }
    }

    // Heartbeat ------------------------------------------------------------------------------------------------------

    pub fn heartbeat(
        &mut self,
        by: &GroupMemberIdentity,
        ctx: &mut GroupCtx,
    ) -> Result<(), GroupError> {
        self.check_member(&by.member, by.instance.as_deref())?;
        if by.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        self.restart_session(&by.member, ctx.now_ms);
        match self.state {
            GroupState::Stable | GroupState::CompletingRebalance => Ok(()),
            GroupState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            GroupState::Empty | GroupState::Dead => Err(GroupError::UnknownMemberId),
        }
    }

    // LeaveGroup -----------------------------------------------------------------------------------------------------

    /// Results are in the order of the leavers.
    pub fn leave(
        &mut self,
        leavers: &[LeavingMember],
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Vec<Result<(), GroupError>> {
        let results: Vec<_> = leavers.iter().map(|one| self.leave_one(one, ctx)).collect();
        let left = results.iter().any(|result| matches!(result, Ok(true)));
        match self.state {
            GroupState::Stable | GroupState::CompletingRebalance if left => {
                self.rebalance(ctx, config);
            }
            // The group may have waited for the leaver, even if that had not joined yet.
            GroupState::PreparingRebalance => self.complete_join_if_all_joined(ctx),
            GroupState::Stable
            | GroupState::CompletingRebalance
            | GroupState::Empty
            | GroupState::Dead => {}
        }
        results
            .into_iter()
            .map(|result| result.map(|_| ()))
            .collect()
    }

    /// Returns true if a member left, and false if it had an id but had not joined yet.
    fn leave_one(
        &mut self,
        leaver: &LeavingMember,
        ctx: &mut GroupCtx,
    ) -> Result<bool, GroupError> {
        let by_instance = leaver
            .instance
            .as_ref()
            .filter(|_| leaver.member.is_empty());
        let id = match by_instance {
            Some(instance) => {
                let known = self.instances.get(instance);
                known.cloned().ok_or(GroupError::UnknownMemberId)?
            }
            None => leaver.member.clone(),
        };
        if leaver.instance.is_none() && self.pending_members.remove(&id).is_some() {
            return Ok(false);
        }
        self.check_member(&id, leaver.instance.as_deref())?;
        self.remove_member(&id, ctx);
        Ok(true)
    }

    // Commits --------------------------------------------------------------------------------------------------------

    /// # Errors
    /// The sender is not a member of the current generation, or the generation has no assignment yet.
    pub fn validate_commit(&self, by: &GroupMemberIdentity) -> Result<(), GroupError> {
        self.validate_transactional_commit(by)?;
        match self.state {
            GroupState::CompletingRebalance => Err(GroupError::RebalanceInProgress),
            GroupState::Empty
            | GroupState::PreparingRebalance
            | GroupState::Stable
            | GroupState::Dead => Ok(()),
        }
    }

    /// # Errors
    /// The sender is not a member of the current generation.
    pub fn validate_transactional_commit(
        &self,
        by: &GroupMemberIdentity,
    ) -> Result<(), GroupError> {
        if by.generation < 0 && self.state == GroupState::Empty {
            // A simple consumer uses only the offsets of the group.
            return Ok(());
        }
        self.check_member(&by.member, by.instance.as_deref())?;
        (by.generation == self.generation).ok_or(GroupError::IllegalGeneration)
    }
}
