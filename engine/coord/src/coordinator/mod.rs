//! The group coordinator of one `__consumer_offsets` partition: creates, finds and removes groups, and replays their records.
//!
//! Persistent state changes only after the log ([`super::CoordinatorLog`]) has accepted the record.

mod mirrored;
mod offsets;
mod open_txns;
mod share;
mod streams;

use super::classic::records::GroupValue;
use super::classic::{DescribedGroup, JoinGroup, LeavingMember, SyncGroup};
use super::codec::RecordError;
use super::consumer::{
    Assignor, ConsumerGroupRecord, ConsumerHeartbeat, ConsumerHeartbeatResponse,
    DescribedConsumerGroup, JOINING_EPOCH,
};
use super::group::{Group, GroupKind};
use super::memory::{CoordinatorBudget, GroupSize};
use super::records::{OffsetValue, RecordKey};
use super::share::records::ShareGroupRecord;
use super::step::{GroupConfig, GroupCtx, ReplyToken};
use super::streams::StreamsGroupRecord;
use super::timers::Timers;
use super::types::{GroupError, GroupMemberIdentity, GroupOverview, ListedGroup};
use millrace_types::limits::GROUP_TEXT_BYTES_MAX;
use open_txns::OpenTxns;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The groups of one partition.
pub struct GroupCoordinator {
    pub(super) config: GroupConfig,
    pub(super) memory: Rc<CoordinatorBudget>,
    /// The memory and the members that each group is charged for.
    accounted: BTreeMap<String, (usize, Option<GroupSize>)>,
    pub(super) groups: BTreeMap<String, Group>,
    open_txns: OpenTxns,
    /// When each group has something to do.
    timers: Timers<String>,
}

impl GroupCoordinator {
    pub fn new(config: GroupConfig, memory: Rc<CoordinatorBudget>) -> GroupCoordinator {
        GroupCoordinator {
            config,
            memory,
            accounted: BTreeMap::new(),
            groups: BTreeMap::new(),
            open_txns: OpenTxns::default(),
            timers: Timers::default(),
        }
    }

    pub fn configure(&mut self, config: GroupConfig) {
        self.config = config;
    }

    // Recovery -------------------------------------------------------------------------------------------------------

    /// Applies a record of the log. Ignores records of unknown types.
    ///
    /// # Errors
    /// The record is malformed; nothing changed.
    pub fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        now_ms: u64,
    ) -> Result<(), RecordError> {
        match RecordKey::decode(key)? {
            None => {
                if let Some((group, record)) = ConsumerGroupRecord::decode(key, value)? {
                    let config = self.config.consumer;
                    let group = self.group_or_new(&group);
                    group.replay_consumer(&record, value.is_none(), now_ms, &config);
                } else if let Some((group, record)) = ShareGroupRecord::decode(key, value)? {
                    let config = self.config.share;
                    let group = self.group_or_new(&group);
                    group.replay_share(&record, value.is_none(), now_ms, &config);
                } else if let Some((group, record)) = StreamsGroupRecord::decode(key, value)? {
                    let group = self.group_or_new(&group);
                    group.replay_streams(record, value.is_none());
                }
            }
            Some(RecordKey::Offset {
                group,
                topic,
                partition,
            }) => {
                let value = value.map(OffsetValue::decode).transpose()?;
                let group = self.group_or_new(&group);
                group.offsets.apply(&topic, partition, value);
            }
            Some(RecordKey::Group { group }) => {
                let value = value.map(GroupValue::decode).transpose()?;
                self.group_or_new(&group).replay_classic(value, now_ms);
            }
        }
        Ok(())
    }

    /// The whole log is replayed: starts the sessions of the members.
    pub fn loaded(&mut self) {
        self.groups.retain(|_, group| !group.is_unused());
        let ids: Vec<String> = self.groups.keys().cloned().collect();
        ids.iter().for_each(|id| self.finish_step(id));
    }

    // Classic protocol -----------------------------------------------------------------------------------------------

    /// Replies to the token, immediately or in a later step.
    pub fn join(&mut self, request: JoinGroup, token: ReplyToken, ctx: &mut GroupCtx) {
        if let Err(why) = self.validate_join(&request) {
            return ctx.reject_join(token, &request.member, why);
        }
        let (id, member) = (request.group.clone(), request.member.clone());
        let config = self.config;
        if let Err(why) = self.group_or_new(&id).join(request, token, ctx, &config) {
            ctx.reject_join(token, &member, why);
        }
        self.finish_step(&id);
    }

    fn validate_join(&self, request: &JoinGroup) -> Result<(), GroupError> {
        if request.group.is_empty() || !fits_in_record(&request.group) {
            return Err(GroupError::InvalidGroupId);
        }
        let instance = request.instance.as_deref().unwrap_or_default();
        if ![instance, &request.client_id]
            .into_iter()
            .all(fits_in_record)
        {
            return Err(GroupError::UnknownMemberId);
        }
        let allowed = self.config.session_timeout_min_ms..=self.config.session_timeout_max_ms;
        if !allowed.contains(&request.session_timeout_ms) {
            return Err(GroupError::InvalidSessionTimeout);
        }
        let is_known = self.groups.contains_key(&request.group);
        if !is_known && !request.member.is_empty() {
            return Err(GroupError::UnknownMemberId);
        }
        self.memory.admits(is_known).ok_or(GroupError::NotAvailable)
    }

    /// Replies to the token, immediately or in a later step.
    pub fn sync(&mut self, request: SyncGroup, token: ReplyToken, ctx: &mut GroupCtx) {
        let id = request.group.clone();
        let config = self.config;
        match self.groups.get_mut(&id) {
            Some(group) => {
                group.sync(request, token, ctx, &config);
                self.finish_step(&id);
            }
            None => {
                ctx.reply_synced(token, Err(GroupError::UnknownMemberId));
            }
        }
    }

    pub fn heartbeat(
        &mut self,
        by: &GroupMemberIdentity,
        ctx: &mut GroupCtx,
    ) -> Result<(), GroupError> {
        let config = self.config;
        let group = self.groups.get_mut(&by.group);
        let group = group.ok_or(GroupError::UnknownMemberId)?;
        let beat = group.heartbeat(by, ctx, &config);
        // In a classic group a heartbeat only postpones a deadline, which the timer notices when it fires.
        if matches!(group.kind, GroupKind::Consumer(_)) {
            self.finish_step(&by.group);
        }
        beat
    }

    /// Results are in the order of the leavers.
    pub fn leave(
        &mut self,
        id: &str,
        leavers: &[LeavingMember],
        ctx: &mut GroupCtx,
    ) -> Vec<Result<(), GroupError>> {
        let config = self.config;
        let Some(group) = self.groups.get_mut(id) else {
            return vec![Err(GroupError::UnknownMemberId); leavers.len()];
        };
        let results = group.leave(leavers, ctx, &config);
        self.finish_step(id);
        results
    }

    // Consumer protocol ----------------------------------------------------------------------------------------------

    /// ConsumerGroupHeartbeat.
    ///
    /// # Errors
    /// The member is rejected; nothing changed.
    pub fn consumer_heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        ctx: &mut GroupCtx,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        let id = &request.group;
        if id.is_empty() || !fits_in_record(id) {
            return Err(GroupError::InvalidGroupId);
        }
        let topics = request.topics.iter().flatten();
        let texts = [
            &request.instance,
            &request.rack,
            &request.regex,
            &request.assignor,
        ];
        let texts = texts.into_iter().flatten().chain(topics);
        let mut texts = texts.chain([&request.member, &request.client_id]);
        if !texts.all(|text| fits_in_record(text)) {
            return Err(GroupError::UnknownMemberId);
        }
        let config = GroupConfig {
            consumer: self.config.consumer.with(ctx.topics.consumer_timeouts(id)),
            ..self.config
        };
        if let Some(name) = &request.assignor {
            Assignor::of_name(name)
                .filter(|assignor| config.consumer.offers(*assignor))
                .ok_or(GroupError::UnsupportedAssignor)?;
        }
        if request.epoch < JOINING_EPOCH {
            let group = self.groups.get_mut(id).ok_or(GroupError::GroupIdNotFound)?;
            let left = group.consumer_leave(request, ctx, &config);
            self.finish_step(id);
            return left;
        }
        let joins = request.epoch == JOINING_EPOCH;
        let is_known = self.groups.contains_key(id);
        if !is_known && !joins {
            return Err(GroupError::GroupIdNotFound);
        }
        if joins && !self.memory.admits(is_known) {
            return Err(GroupError::NotAvailable);
        }
        let group = self.group_or_new(id);
        let beat = group.consumer_heartbeat(request, ctx, &config);
        // Without a change the heartbeat only postpones a deadline, which the timer notices when it fires.
        if !matches!(beat, Ok((_, false))) {
            self.finish_step(id);
        }
        beat.map(|(beat, _)| beat)
    }

    /// ConsumerGroupDescribe.
    ///
    /// # Errors
    /// There is no such consumer group.
    pub fn describe_consumer(
        &self,
        id: &str,
        ctx: &GroupCtx,
    ) -> Result<DescribedConsumerGroup, GroupError> {
        match self.groups.get(id).map(|group| &group.kind) {
            Some(GroupKind::Consumer(group)) => {
                Ok(group.described(ctx.topics, &self.config.consumer))
            }
            Some(
                GroupKind::Empty
                | GroupKind::Classic(_)
                | GroupKind::Share(_)
                | GroupKind::Streams(_),
            )
            | None => Err(GroupError::GroupIdNotFound),
        }
    }

    // Admin ----------------------------------------------------------------------------------------------------------

    pub fn list(&self) -> Vec<ListedGroup> {
        self.groups.values().map(Group::listed).collect()
    }

    /// False for a group that does not use the consumer protocol.
    pub fn is_subscribed(&self, id: &str, topic: &str) -> bool {
        match self.groups.get(id).map(|group| &group.kind) {
            Some(GroupKind::Classic(group)) => group
                .subscribed()
                .is_some_and(|topics| topics.contains(topic)),
            Some(GroupKind::Consumer(group)) => group.subscribed().contains(topic),
            Some(GroupKind::Streams(group)) => group.subscribed().contains(topic),
            Some(GroupKind::Share(group)) => group
                .described()
                .members
                .iter()
                .flat_map(|member| &member.topics)
                .any(|name| name == topic),
            Some(GroupKind::Empty) | None => false,
        }
    }

    pub fn overview(&self, id: &str) -> Option<GroupOverview> {
        let group = self.groups.get(id)?;
        Some(GroupOverview {
            listed: group.listed(),
            members: group.member_count(),
            offsets: group.offsets.timed(),
        })
    }

    /// DescribeGroups.
    ///
    /// # Errors
    /// There is no such classic group.
    pub fn describe(&self, id: &str) -> Result<DescribedGroup, GroupError> {
        let described = self.groups.get(id).and_then(Group::described);
        described.ok_or(GroupError::GroupIdNotFound)
    }

    pub fn delete(&mut self, id: &str, ctx: &mut GroupCtx) -> Result<(), GroupError> {
        let group = self.groups.get_mut(id).ok_or(GroupError::GroupIdNotFound)?;
        let deleted = group.delete(ctx);
        self.finish_step(id);
        deleted
    }

    pub fn group_ids(&self) -> Vec<String> {
        self.groups.keys().cloned().collect()
    }

    // Rewriting ------------------------------------------------------------------------------------------------------

    /// Memory of all groups, in bytes. Their live state takes about as much in the log.
    pub fn bytes(&self) -> usize {
        self.accounted.values().map(|(bytes, _)| bytes).sum()
    }

    /// Appends the state of these groups to the log again. Once that is done for all groups and durable, the records from
    /// before it began are no longer needed.
    ///
    /// # Errors
    /// The log rejects a write. The records before it do no harm.
    pub fn rewrite(&mut self, ids: &[String], ctx: &mut GroupCtx) -> Result<(), GroupError> {
        ids.iter()
            .filter_map(|id| self.groups.get(id))
            .try_for_each(|group| group.rewrite(ctx))
    }

    // Time -----------------------------------------------------------------------------------------------------------

    /// When [`GroupCoordinator::tick`] has something to do next, in monotonic milliseconds.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.timers.next_ms()
    }

    /// Does what is due.
    pub fn tick(&mut self, ctx: &mut GroupCtx) {
        while let Some(id) = self.timers.first_due(ctx.now_ms) {
            self.timers.set(&id[..], None);
            let config = self.config;
            if let Some(group) = self.groups.get_mut(&id) {
                group.tick(ctx, &config);
            }
            self.finish_step(&id);
            // A group that is due again immediately waits for the next call.
            let again_ms = self.timers.get(&id[..]);
            if again_ms.is_some_and(|again_ms| again_ms <= ctx.now_ms) {
                return;
            }
        }
    }

    // ----------------------------------------------------------------------------------------------------------------

    fn group_or_new(&mut self, id: &str) -> &mut Group {
        let new = || Group::new(id.to_string());
        self.groups.entry(id.to_string()).or_insert_with(new)
    }

    /// After a step that may have changed a group: removes it if it is unused, and updates its memory and timer.
    fn finish_step(&mut self, id: &str) {
        if self.groups.get(id).is_some_and(Group::is_unused) {
            self.groups.remove(id);
        }
        let group = self.groups.get(id);
        let now = group.map_or(0, Group::bytes);
        self.timers
            .set(id, group.and_then(|group| group.next_deadline_ms()));
        let size = group.and_then(|group| group.size(&self.config));
        let (before, size_before) = self.accounted.remove(id).unwrap_or_default();
        self.memory.replace(before, now);
        self.memory.resize_group(size_before, size);
        if group.is_some() {
            self.accounted.insert(id.to_string(), (now, size));
        }
    }
}

/// Whether a client's string can be stored, even as part of a member ID.
fn fits_in_record(text: &str) -> bool {
    text.len() <= GROUP_TEXT_BYTES_MAX
}

impl Drop for GroupCoordinator {
    fn drop(&mut self) {
        for (bytes, size) in self.accounted.values() {
            self.memory.replace(*bytes, 0);
            self.memory.resize_group(*size, None);
        }
    }
}
