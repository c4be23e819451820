//! The state of one classic group: its members, its generation and its stored record.
//!
//! A waiting member gets exactly one response, even if it is removed or replaced.

use super::consumer_protocol::subscribed_topics;
use super::records::{GroupValue, MemberValue};
use super::types::{DescribedGroup, DescribedMember, GroupState};
use crate::records::classic_group_record;
use crate::step::{GroupCtx, ReplyToken};
use crate::types::GroupError;
use bytes::Bytes;
use millrace_records::key_values::KeyValue;
use std::collections::{BTreeMap, BTreeSet};

/// The protocol type of consumers. Only their subscriptions can be read.
pub const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

#[derive(Clone, Debug, Default)]
pub struct ClassicMember {
    pub instance: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub session_ms: u64,
    pub rebalance_ms: u64,
    pub protocols: Vec<(String, Bytes)>,
    pub assignment: Bytes,
    /// Has not been part of a generation yet.
    pub is_new: bool,
    /// End of its session, in monotonic milliseconds.
    pub deadline_ms: u64,
    pub pending_join: Option<ReplyToken>,
    pub pending_sync: Option<ReplyToken>,
}

impl ClassicMember {
    pub fn supports(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|(name, _)| name == protocol)
    }

    pub fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| name == protocol);
        found.map(|(_, bytes)| bytes.clone()).unwrap_or_default()
    }

    /// Whether it waits for other members. Its session does not end meanwhile, because it cannot send heartbeats.
    pub fn is_waiting(&self) -> bool {
        !self.is_new && (self.pending_join.is_some() || self.pending_sync.is_some())
    }

    /// Rejects the member's pending JoinGroup and SyncGroup requests.
    fn reject_pending(&mut self, id: &str, why: GroupError, ctx: &mut GroupCtx) {
        if let Some(token) = self.pending_join.take() {
            ctx.reject_join(token, id, why);
        }
        if let Some(token) = self.pending_sync.take() {
            ctx.reply_synced(token, Err(why));
        }
    }

    fn bytes(&self) -> usize {
        let protocols: usize = self.protocols.iter().map(|(n, b)| n.len() + b.len()).sum();
        size_of::<ClassicMember>() + self.client_id.len() + protocols + self.assignment.len()
    }
}

/// The first rebalance of an empty group is delayed, so that more members than the first take part.
#[derive(Clone, Copy, Debug)]
pub struct InitialDelay {
    /// How much longer it may be delayed.
    pub left_ms: u64,
    /// Whether another member joined during the current delay.
    pub has_new_member: bool,
}

#[derive(Debug, Default)]
pub struct ClassicGroup {
    pub(super) id: String,
    pub state: GroupState,
    pub generation: i32,
    /// None until the first member joins.
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    pub(super) leader: Option<String>,
    pub members: BTreeMap<String, ClassicMember>,
    /// Static members: instance id to member id.
    pub(super) instances: BTreeMap<String, String>,
    /// Member ids that were handed out but have not joined yet, with the time at which they expire.
    pub(super) pending_members: BTreeMap<String, u64>,
    /// Members of this generation that have not sent SyncGroup yet.
    pub(super) unsynced: BTreeSet<String>,
    pub(super) join_deadline_ms: Option<u64>,
    pub(super) initial_delay: Option<InitialDelay>,
    pub(super) sync_deadline_ms: Option<u64>,
    /// Wall-clock milliseconds of the last change of state.
    pub state_ms: i64,
    /// The group's last record in the log. During a rebalance it describes the previous generation.
    stored: Option<GroupValue>,
}

impl ClassicGroup {
    pub fn new(id: &str, wall_ms: i64) -> ClassicGroup {
        ClassicGroup {
            id: id.to_string(),
            state_ms: wall_ms,
            ..ClassicGroup::default()
        }
    }

    /// Whether the group has neither members nor pending members.
    pub fn has_no_members(&self) -> bool {
        self.state == GroupState::Empty
            && self.members.is_empty()
            && self.pending_members.is_empty()
    }

    /// Whether the log has a record of the group.
    pub fn is_stored(&self) -> bool {
        self.stored.is_some()
    }

    /// Approximate memory, in bytes.
    pub fn bytes(&self) -> usize {
        let members: usize = self.members.values().map(ClassicMember::bytes).sum();
        let invited: usize = self.pending_members.keys().map(|id| id.len() + 32).sum();
        size_of::<ClassicGroup>() + members + invited
    }

    pub(super) fn set_state(&mut self, state: GroupState, wall_ms: i64) {
        self.state = state;
        self.state_ms = wall_ms;
    }

    // Protocols ------------------------------------------------------------------------------------------------------

    /// Whether a member with these protocols is compatible with the current members.
    pub(super) fn supports_protocols(
        &self,
        protocol_type: &str,
        protocols: &[(String, Bytes)],
    ) -> bool {
        if self.members.is_empty() {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|(name, _)| self.all_support(name))
    }

    fn all_support(&self, protocol: &str) -> bool {
        self.members.values().all(|m| m.supports(protocol))
    }

    /// The protocol that most members prefer among those that all support; None if there is none.
    pub fn choose_protocol(&self) -> Option<String> {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        let first = self.members.values().next()?;
        let common: BTreeSet<&str> = first
            .protocols
            .iter()
            .map(|(name, _)| name.as_str())
            .filter(|name| self.all_support(name))
            .collect();
        for member in self.members.values() {
            let mut preferred = member.protocols.iter().map(|(name, _)| name.as_str());
            if let Some(best) = preferred.find(|name| common.contains(name)) {
                *votes.entry(best).or_default() += 1;
            }
        }
        let most = votes.iter().max_by_key(|(_, count)| **count);
        most.map(|(name, _)| name.to_string())
    }

    /// The topics that the members subscribe to; None if unknown.
    pub fn subscribed(&self) -> Option<BTreeSet<String>> {
        if self.protocol_type.as_deref() != Some(CONSUMER_PROTOCOL_TYPE) {
            return None;
        }
        let protocol = self.protocol.as_deref()?;
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            topics.extend(subscribed_topics(&member.metadata(protocol))?);
        }
        Some(topics)
    }

    // Members --------------------------------------------------------------------------------------------------------

    pub(super) fn is_leader(&self, member: &str) -> bool {
        self.leader.as_deref() == Some(member)
    }

    /// Checks that the member exists, and has the instance id if one is given.
    pub(super) fn check_member(
        &self,
        member: &str,
        instance: Option<&str>,
    ) -> Result<(), GroupError> {
        check_instance(&self.instances, member, instance)?;
        self.members
            .contains_key(member)
            .ok_or(GroupError::UnknownMemberId)
    }

    pub fn add_member(&mut self, id: String, member: ClassicMember, protocol_type: &str) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.to_string());
        }
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), id.clone());
        }
        self.leader.get_or_insert_with(|| id.clone());
        self.members.insert(id, member);
    }

    /// Removes a member, and rejects the requests with which it waits.
    pub(super) fn remove_member(&mut self, id: &str, ctx: &mut GroupCtx) {
        let Some(mut member) = self.members.remove(id) else {
            return;
        };
        member.reject_pending(id, GroupError::UnknownMemberId, ctx);
        if let Some(instance) = &member.instance {
            self.instances.remove(instance);
        }
        self.unsynced.remove(id);
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// Gives a static member, which was restarted, a new member id.
    pub(super) fn replace_member(&mut self, old: &str, new: &str, ctx: &mut GroupCtx) {
        let mut member = self.members.remove(old).expect("a static member is known");
        member.reject_pending(old, GroupError::FencedInstanceId, ctx);
        self.rename(old, new, member);
    }

    /// Undoes [`ClassicGroup::replace_member`]: the member is again what it was before.
    pub(super) fn restore_member(&mut self, old: &str, new: &str, before: ClassicMember) {
        let replaced = self.members.remove(new);
        assert!(replaced.is_some(), "the member was just replaced");
        self.rename(new, old, before);
    }

    fn rename(&mut self, from: &str, to: &str, member: ClassicMember) {
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), to.to_string());
        }
        if self.unsynced.remove(from) {
            self.unsynced.insert(to.to_string());
        }
        if self.is_leader(from) {
            self.leader = Some(to.to_string());
        }
        self.members.insert(to.to_string(), member);
    }

    /// Rejects all pending requests, because the group is converted to another protocol.
    pub fn reject_all_pending(&mut self, why: GroupError, ctx: &mut GroupCtx) {
        for (id, member) in &mut self.members {
            member.reject_pending(id, why, ctx);
        }
    }

    pub fn restart_session(&mut self, member: &str, now_ms: u64) {
        if let Some(member) = self.members.get_mut(member) {
            member.deadline_ms = now_ms + member.session_ms;
        }
    }

    // Records --------------------------------------------------------------------------------------------------------

    pub fn record(&self, value: &GroupValue) -> KeyValue {
        classic_group_record(&self.id, Some(value.encode()))
    }

    /// The group's last record; None if the log has none.
    pub fn stored_record(&self) -> Option<KeyValue> {
        self.stored.as_ref().map(|value| self.record(value))
    }

    /// The tombstone of the group's record; None if the log has no record.
    pub fn tombstone(&self) -> Option<KeyValue> {
        self.is_stored()
            .then(|| classic_group_record(&self.id, None))
    }

    /// The state to store, with these assignments.
    pub fn value(&self, assignments: &BTreeMap<String, Bytes>) -> GroupValue {
        let protocol = self.protocol.clone().unwrap_or_default();
        let member = |(id, m): (&String, &ClassicMember)| MemberValue {
            member: id.clone(),
            instance: m.instance.clone(),
            client_id: m.client_id.clone(),
            client_host: m.client_host.clone(),
            rebalance_timeout_ms: i32::try_from(m.rebalance_ms).unwrap_or(i32::MAX),
            session_timeout_ms: i32::try_from(m.session_ms).unwrap_or(i32::MAX),
            subscription: m.metadata(&protocol),
            assignment: assignments.get(id).cloned().unwrap_or_default(),
        };
        GroupValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_ms: self.state_ms,
            members: self.members.iter().map(member).collect(),
        }
    }

    /// Applies a record on recovery: it is all that is known about the members.
    pub fn replay(&mut self, value: GroupValue, now_ms: u64) {
        self.members.clear();
        self.apply(value, now_ms);
    }

    /// Applies a record, which names all members. Those that are here already keep their sessions, their other protocols
    /// and the requests with which they wait.
    pub fn apply(&mut self, value: GroupValue, now_ms: u64) {
        self.stored = Some(value.clone());
        self.generation = value.generation;
        self.protocol_type = Some(value.protocol_type).filter(|name| !name.is_empty());
        self.leader = value.leader;
        self.state_ms = value.state_ms;
        self.state = if value.members.is_empty() {
            GroupState::Empty
        } else {
            GroupState::Stable
        };
        let mut known = std::mem::take(&mut self.members);
        self.instances.clear();
        for stored in value.members {
            let protocol = value.protocol.clone().unwrap_or_default();
            let session_ms = stored.session_timeout_ms.max(0) as u64;
            let mut member = known
                .remove(&stored.member)
                .unwrap_or_else(|| ClassicMember {
                    instance: stored.instance,
                    client_id: stored.client_id,
                    client_host: stored.client_host,
                    session_ms,
                    rebalance_ms: stored.rebalance_timeout_ms.max(0) as u64,
                    protocols: vec![(protocol, stored.subscription)],
                    deadline_ms: now_ms + session_ms,
                    ..ClassicMember::default()
                });
            member.assignment = stored.assignment;
            if let Some(instance) = &member.instance {
                self.instances
                    .insert(instance.clone(), stored.member.clone());
            }
            self.members.insert(stored.member, member);
        }
        assert!(known.is_empty(), "a record names all members");
        self.protocol = value.protocol;
    }

    pub fn described(&self) -> DescribedGroup {
        let stable = self.state == GroupState::Stable;
        let protocol = self.protocol.clone().filter(|_| stable).unwrap_or_default();
        let member = |(id, m): (&String, &ClassicMember)| DescribedMember {
            member: id.clone(),
            instance: m.instance.clone(),
            client_id: m.client_id.clone(),
            client_host: m.client_host.clone(),
            metadata: if stable {
                m.metadata(&protocol)
            } else {
                Bytes::new()
            },
            assignment: m.assignment.clone(),
        };
        DescribedGroup {
            state: self.state,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            members: self.members.iter().map(member).collect(),
            protocol,
        }
    }
}

/// Checks that a member has the instance id that it sent, if any. `instances` maps instance ids to member ids.
pub fn check_instance(
    instances: &BTreeMap<String, String>,
    member: &str,
    instance: Option<&str>,
) -> Result<(), GroupError> {
    match instance.map(|instance| instances.get(instance)) {
        Some(None) => Err(GroupError::UnknownMemberId),
        Some(Some(known)) if known != member => Err(GroupError::FencedInstanceId),
        Some(Some(_)) | None => Ok(()),
    }
}
