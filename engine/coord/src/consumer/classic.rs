//! Handles JoinGroup, SyncGroup and Heartbeat for the members of a consumer group that use the classic protocol.
//!
//! Such a member's generation is its member epoch, and it receives the assignment of that epoch.

use super::group::{ConsumerGroup, ConsumerMember};
use super::heartbeat::AdmittedMember;
use super::plan::PlanInputs;
use super::records::ClassicMemberValue;
use super::types::{ConsumerConfig, GroupMetadataView, MigrationPolicy};
use crate::classic::consumer_protocol::{Subscription, encode_assignment};
use crate::classic::{
    CONSUMER_PROTOCOL_TYPE, JoinGroup, JoinGroupResult, LeavingMember, SyncGroup, SyncGroupResult,
    check_instance,
};
use crate::reconcile::MemberState;
use crate::step::{GroupConfig, GroupCtx};
use crate::types::{GroupError, GroupMemberIdentity};
use bytes::Bytes;
use millrace_types::TopicId;
use millrace_types::limits::GROUP_MEMBERS_MAX;
use std::collections::BTreeMap;

impl ConsumerMember {
    /// The member's partitions in the format of the classic protocol, in the version that the member speaks.
    pub fn classic_assignment(&self, topics: &dyn GroupMetadataView) -> Bytes {
        let protocols = self.value.classic.iter().flat_map(|c| &c.protocols);
        let metadata = protocols.map(|(_, metadata)| metadata).next();
        let subscription = metadata.and_then(|metadata| Subscription::decode(metadata).ok());
        let mut by_name: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for (topic, partitions) in &self.current.assigned {
            if let Some(name) = topics.name_of(*topic) {
                by_name.insert(name, partitions.keys().copied().collect());
            }
        }
        let version = subscription.map_or(0, |subscription| subscription.version);
        encode_assignment(version, &by_name)
    }
}

impl ConsumerGroup {
    /// A member that speaks the classic protocol, and has the instance id if one is given.
    fn classic_member(
        &self,
        id: &str,
        instance: Option<&str>,
    ) -> Result<&ConsumerMember, GroupError> {
        let member = self.member(id, instance)?;
        let member = Some(member).filter(|member| member.is_classic());
        member.ok_or(GroupError::UnknownMemberId)
    }

    /// A member, which has the instance id if one is given.
    pub fn member(&self, id: &str, instance: Option<&str>) -> Result<&ConsumerMember, GroupError> {
        check_instance(&self.instances, id, instance)?;
        self.members.get(id).ok_or(GroupError::UnknownMemberId)
    }

    /// Whether the protocols of a classic member are compatible with those of the others.
    fn supports_classic_protocols(&self, request: &JoinGroup) -> bool {
        let others = self.members.iter().filter(|(id, _)| **id != request.member);
        let others: Vec<&ClassicMemberValue> = others
            .filter_map(|(_, m)| m.value.classic.as_ref())
            .collect();
        let all_have = |name: &str| {
            let has = |c: &&ClassicMemberValue| c.protocols.iter().any(|(known, _)| known == name);
            others.iter().all(has)
        };
        request.protocol_type == CONSUMER_PROTOCOL_TYPE
            && request.protocols.iter().any(|(name, _)| all_have(name))
    }

    /// Whether a classic member has to join again to get its next assignment.
    fn must_rejoin(&self, member: &ConsumerMember) -> bool {
        let current = &member.current;
        let target_is_free = || {
            let target = member.target.iter();
            let target = target.flat_map(|(t, p)| p.iter().map(move |i| (t, i)));
            let mut missing = target.filter(|(topic, index)| !current.is_assigned(topic, **index));
            let is_free = |(t, i): (&TopicId, &i32)| !self.is_held_by_others(current, *t, *i);
            missing.all(is_free)
        };
        current.epoch < self.epoch
            || match current.state {
                MemberState::Unrevoked => true,
                MemberState::Unreleased => target_is_free(),
                MemberState::Stable | MemberState::Unknown => false,
            }
    }

    /// A classic member was told to join again: gives it time for that.
    fn expect_rejoin(&mut self, id: &str, now_ms: u64) {
        if let Some(member) = self.members.get_mut(id) {
            let until_ms = now_ms + member.rebalance_ms();
            member.deadlines.join_ms.get_or_insert(until_ms);
        }
    }

    /// JoinGroup.
    ///
    /// # Errors
    /// The member may not join, or the log rejects the write.
    pub fn join_classic(
        &mut self,
        request: &JoinGroup,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Result<JoinGroupResult, GroupError> {
        if config.consumer.migration == MigrationPolicy::Disabled {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        let has_no_id = request.member.is_empty();
        let max = config.consumer.members_max.min(GROUP_MEMBERS_MAX);
        if self.members.len() >= max && !self.members.contains_key(&request.member) {
            return Err(GroupError::GroupMaxSizeReached);
        }
        if !self.supports_classic_protocols(request) {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        let subscription = request.protocols.first();
        let subscription =
            subscription.and_then(|(_, metadata)| Subscription::decode(metadata).ok());
        let subscription = subscription.ok_or(GroupError::InconsistentGroupProtocol)?;
        let id = if has_no_id {
            request.new_member_id(ctx)
        } else {
            request.member.clone()
        };
        if has_no_id && request.instance.is_none() && request.require_known_member {
            return Ok(JoinGroupResult::refused(&id, GroupError::MemberIdRequired));
        }
        let of_instance = request.instance.as_ref().map(|i| self.instances.get(i));
        let admitted = match (of_instance, self.members.get(&id)) {
            (Some(Some(other)), _) if *other != id => {
                if has_no_id {
                    AdmittedMember::replacing(other, &self.members[other])
                } else {
                    return Err(GroupError::FencedInstanceId);
                }
            }
            (Some(None), _) if !has_no_id => return Err(GroupError::UnknownMemberId),
            (_, Some(member)) => AdmittedMember::known(member),
            (_, None) => AdmittedMember::new_member(),
        };
        let mut value = admitted.value.clone();
        if request.instance.is_some() {
            value.instance.clone_from(&request.instance);
        }
        value.rack = subscription.rack;
        value.rebalance_timeout_ms = request.rebalance_timeout_ms;
        value.topics = subscription.topics;
        value.regex = None;
        value.assignor = None;
        value.client_id.clone_from(&request.client_id);
        value.client_host.clone_from(&request.client_host);
        value.classic = Some(ClassicMemberValue {
            session_timeout_ms: request.session_timeout_ms,
            protocols: request.protocols.clone(),
        });
        let owned = subscription.owned.into_iter();
        let owned = owned.filter_map(|(name, p)| Some((ctx.topics.by_name(&name)?.id, p)));
        let owned: Vec<(TopicId, Vec<i32>)> = owned.collect();
        let inputs = PlanInputs::new(ctx, config, None);
        let step = self.plan_step(&id, admitted, value, Some(&owned), &inputs)?;
        self.write(&step.records, ctx)?;
        self.finish_step(&id, &step, ctx, config);
        let member = self.members.get_mut(&id).expect("it has just joined");
        member.deadlines.join_ms = None;
        member.deadlines.sync_ms = Some(ctx.now_ms + member.rebalance_ms());
        Ok(JoinGroupResult {
            error: None,
            generation: step.current.epoch,
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.to_string()),
            protocol: request.protocols.first().map(|(name, _)| name.clone()),
            leader: String::new(),
            skip_assignment: false,
            member: id,
            members: Vec::new(),
        })
    }

    /// SyncGroup.
    ///
    /// # Errors
    /// The member is not in this generation, or has to join again.
    pub fn sync_classic(
        &mut self,
        request: &SyncGroup,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Result<SyncGroupResult, GroupError> {
        let member = self.classic_member(&request.member, request.instance.as_deref())?;
        if request.generation != member.current.epoch {
            return Err(GroupError::IllegalGeneration);
        }
        let classic = member.value.classic.iter().flat_map(|c| &c.protocols);
        let protocol = classic.map(|(name, _)| name.clone()).next();
        let other_type = request.protocol_type.as_ref();
        let other_type = other_type.is_some_and(|name| name != CONSUMER_PROTOCOL_TYPE);
        if other_type || (request.protocol.is_some() && request.protocol != protocol) {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        let unrevoked = member.current.state == MemberState::Unrevoked;
        if self.epoch > member.current.epoch && !unrevoked {
            self.expect_rejoin(&request.member, ctx.now_ms);
            return Err(GroupError::RebalanceInProgress);
        }
        let assignment = member.classic_assignment(ctx.topics);
        self.restart_session(&request.member, false, ctx.now_ms, &config.consumer);
        if let Some(member) = self.members.get_mut(&request.member) {
            member.deadlines.sync_ms = None;
        }
        Ok(SyncGroupResult {
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.to_string()),
            protocol,
            assignment,
        })
    }

    /// Heartbeat of the classic protocol.
    ///
    /// # Errors
    /// The member is not in this generation, or has to join again.
    pub fn heartbeat_classic(
        &mut self,
        by: &GroupMemberIdentity,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Result<(), GroupError> {
        let member = self.classic_member(&by.member, by.instance.as_deref())?;
        if by.generation != member.current.epoch {
            return Err(GroupError::IllegalGeneration);
        }
        let must_rejoin = self.must_rejoin(member);
        self.restart_session(&by.member, false, ctx.now_ms, &config.consumer);
        if must_rejoin {
            self.expect_rejoin(&by.member, ctx.now_ms);
            Err(GroupError::RebalanceInProgress)
        } else {
            Ok(())
        }
    }

    /// The id of a member that LeaveGroup names, which may speak either protocol.
    ///
    /// # Errors
    /// There is no such member.
    pub fn find_leaving_member(&self, leaver: &LeavingMember) -> Result<String, GroupError> {
        let by_instance = leaver
            .instance
            .as_ref()
            .filter(|_| leaver.member.is_empty());
        let id = match by_instance {
            Some(instance) => self.instances.get(instance).cloned().unwrap_or_default(),
            None => leaver.member.clone(),
        };
        self.member(&id, leaver.instance.as_deref())?;
        Ok(id)
    }

    /// Starts the sessions of members that came with a classic group: their records do not say anything about them.
    pub fn start_classic_sessions(&mut self, now_ms: u64, config: &ConsumerConfig) {
        let classic = self.members.iter().filter(|(_, m)| m.is_classic());
        let ids: Vec<String> = classic.map(|(id, _)| id.clone()).collect();
        ids.iter()
            .for_each(|id| self.restart_session(id, true, now_ms, config));
    }

    /// Whether the group becomes a classic one without these members: all others speak the classic protocol, and the
    /// migration policy allows it.
    pub fn downgrades_without(&self, ids: &[String], config: &ConsumerConfig) -> bool {
        let mut rest = self.members.iter().filter(|(id, _)| !ids.contains(id));
        config.migration.downgrades()
            && rest.clone().next().is_some()
            && rest.all(|(_, member)| member.is_classic())
    }
}
