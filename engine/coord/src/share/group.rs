//! One share group: handles heartbeats and admin requests, and expires member sessions.
//!
//! Persistent state changes only by applying records that the log has accepted, in the same way live and on replay.

use super::config::ShareGroupConfig;
use super::membership::ShareMembership;
use super::records::{ShareGroupRecord, StatePartitionsValue};
use super::types::{
    DescribedShareGroup, NamedTopicPartitions, ShareError, ShareHeartbeat, ShareHeartbeatResponse,
};
use crate::step::GroupCtx;
use crate::timers::Timers;
use millrace_records::key_values::KeyValue;
use millrace_types::TopicId;
use std::collections::BTreeSet;

/// The epoch that a member sends to join.
pub const JOINING_EPOCH: i32 = 0;

/// The epoch that a member sends to leave.
const LEAVING_EPOCH: i32 = -1;

/// Backoff before removing timed-out members again after the log rejected the write.
const RETRY_BACKOFF_MS: u64 = 1_000;

#[derive(Debug)]
pub struct ShareGroup {
    id: String,
    membership: ShareMembership,
    /// When the session of each member ends. Not in the log.
    sessions: Timers<String>,
}

impl ShareGroup {
    pub fn new(id: &str) -> ShareGroup {
        ShareGroup {
            id: id.to_string(),
            membership: ShareMembership::default(),
            sessions: Timers::default(),
        }
    }

    pub fn is_unused(&self) -> bool {
        self.membership.is_unused()
    }

    pub fn has_members(&self) -> bool {
        !self.membership.members.is_empty()
    }

    pub fn member_count(&self) -> usize {
        self.membership.members.len()
    }

    pub fn has_member(&self, member: &str) -> bool {
        self.membership.members.contains_key(member)
    }

    /// Approximate memory, in bytes.
    pub fn bytes(&self) -> usize {
        self.membership.bytes()
    }

    // Records --------------------------------------------------------------------------------------------------------

    /// Applies a record, live and on recovery.
    pub fn apply(&mut self, record: &ShareGroupRecord, now_ms: u64, config: &ShareGroupConfig) {
        if let ShareGroupRecord::Member(member, value) = record {
            let deadline_ms = value.as_ref().map(|_| now_ms + config.session_timeout_ms);
            self.sessions.set(member, deadline_ms);
        }
        self.membership.apply(record);
    }

    /// Writes records to the log, and applies them.
    fn write(
        &mut self,
        records: &[ShareGroupRecord],
        ctx: &mut GroupCtx,
        config: &ShareGroupConfig,
    ) -> Result<(), ShareError> {
        if records.is_empty() {
            return Ok(());
        }
        let encoded = records.iter().map(|record| record.encode(&self.id));
        ctx.log.append(&encoded.collect::<Vec<_>>())?;
        for record in records {
            self.apply(record, ctx.now_ms, config);
        }
        Ok(())
    }

    /// The records that describe the whole group.
    pub fn records(&self) -> Vec<KeyValue> {
        self.membership.records(&self.id)
    }

    /// The records that delete a group without members.
    pub fn tombstones(&self) -> Vec<KeyValue> {
        let records = [
            ShareGroupRecord::States(None),
            ShareGroupRecord::Target(None),
            ShareGroupRecord::Group(None),
        ];
        records.map(|record| record.encode(&self.id)).into()
    }

    // Members --------------------------------------------------------------------------------------------------------

    /// Checks that a member may send this heartbeat.
    fn admit(&self, request: &ShareHeartbeat, config: &ShareGroupConfig) -> Result<(), ShareError> {
        let members = &self.membership.members;
        match (request.epoch, members.get(&request.member)) {
            (JOINING_EPOCH, None) if members.len() >= config.members_max => {
                Err(ShareError::GroupMaxSizeReached)
            }
            (JOINING_EPOCH, _) => Ok(()),
            (_, None) => Err(ShareError::UnknownMemberId),
            (LEAVING_EPOCH, Some(_)) => Ok(()),
            (epoch, Some(member)) => {
                let current = &member.current;
                (epoch == current.epoch || epoch == current.previous_epoch)
                    .ok_or(ShareError::FencedMemberEpoch)
            }
        }
    }

    /// ShareGroupHeartbeat.
    pub fn heartbeat(
        &mut self,
        request: &ShareHeartbeat,
        ctx: &mut GroupCtx,
        config: &ShareGroupConfig,
    ) -> Result<ShareHeartbeatResponse, ShareError> {
        self.admit(request, config)?;
        let heartbeat_interval_ms = config.heartbeat_interval_ms;
        if request.epoch == LEAVING_EPOCH {
            let leaving = BTreeSet::from([request.member.clone()]);
            self.remove(&leaving, ctx, config)?;
            return Ok(ShareHeartbeatResponse {
                epoch: LEAVING_EPOCH,
                heartbeat_interval_ms,
                assignment: None,
            });
        }
        let mut next = self.membership.clone();
        let records = next.update_member(request, ctx);
        self.write(&records, ctx, config)?;
        self.delay_next_assignment(&records, ctx, config);
        let deadline_ms = ctx.now_ms + config.session_timeout_ms;
        self.sessions.set(&request.member, Some(deadline_ms));
        // A member that waits for its assignment is told to send the next heartbeat as soon as there can be one.
        let epoch = next.assignment_epoch;
        let waits_ms = next.paused_until_ms.saturating_sub(ctx.now_ms);
        let heartbeat_interval_ms = if epoch == next.epoch {
            heartbeat_interval_ms
        } else {
            heartbeat_interval_ms.min(i32::try_from(waits_ms).unwrap_or(i32::MAX))
        };
        let is_told =
            request.epoch == JOINING_EPOCH || request.topics.is_some() || request.epoch != epoch;
        let member = next.members.remove(&request.member);
        Ok(ShareHeartbeatResponse {
            epoch,
            heartbeat_interval_ms,
            assignment: member.filter(|_| is_told).map(|member| member.target),
        })
    }

    /// Delays the next assignment if these records contain one.
    fn delay_next_assignment(
        &mut self,
        records: &[ShareGroupRecord],
        ctx: &GroupCtx,
        config: &ShareGroupConfig,
    ) {
        let is_assigned =
            |record: &ShareGroupRecord| matches!(record, ShareGroupRecord::Target(Some(_)));
        if records.iter().any(is_assigned) {
            self.membership.paused_until_ms = ctx.now_ms + config.assignment_interval_ms;
        }
    }

    fn remove(
        &mut self,
        members: &BTreeSet<String>,
        ctx: &mut GroupCtx,
        config: &ShareGroupConfig,
    ) -> Result<(), ShareError> {
        let records = self.membership.clone().remove_members(members, ctx);
        self.write(&records, ctx, config)?;
        self.delay_next_assignment(&records, ctx, config);
        Ok(())
    }

    // Offsets --------------------------------------------------------------------------------------------------------

    /// The partitions that have share state.
    pub fn initialized_partitions(&self) -> &[NamedTopicPartitions] {
        &self.membership.states.initialized
    }

    /// Notes that these partitions have a state, too.
    pub fn add_states(
        &mut self,
        added: &[(TopicId, String, i32)],
        ctx: &mut GroupCtx,
        config: &ShareGroupConfig,
    ) -> Result<(), ShareError> {
        let mut records = Vec::new();
        if self.is_unused() {
            records.push(ShareGroupRecord::Group(Some((0, 0))));
        }
        let mut states = self.membership.states.clone();
        for (_, _, partitions) in &mut states.initialized {
            partitions.sort_unstable();
        }
        for (topic, name, index) in added {
            let found = states.initialized.iter_mut().find(|(id, _, _)| id == topic);
            match found {
                Some((_, _, partitions)) => {
                    if let Err(at) = partitions.binary_search(index) {
                        partitions.insert(at, *index);
                    }
                }
                None => states
                    .initialized
                    .push((*topic, name.clone(), vec![*index])),
            }
        }
        if states == self.membership.states {
            return Ok(());
        }
        records.push(ShareGroupRecord::States(Some(states)));
        self.write(&records, ctx, config)
    }

    /// Notes that the partitions of a topic have no state any more.
    pub fn drop_states(
        &mut self,
        topic: TopicId,
        ctx: &mut GroupCtx,
        config: &ShareGroupConfig,
    ) -> Result<(), ShareError> {
        let left = self
            .initialized_partitions()
            .iter()
            .filter(|(id, _, _)| *id != topic);
        let initialized = left.cloned().collect();
        let states = ShareGroupRecord::States(Some(StatePartitionsValue { initialized }));
        self.write(&[states], ctx, config)
    }

    // Admin ----------------------------------------------------------------------------------------------------------

    /// The state by Kafka's name.
    pub fn state(&self) -> &'static str {
        self.membership.state()
    }

    pub fn described(&self) -> DescribedShareGroup {
        self.membership.described()
    }

    // Time -----------------------------------------------------------------------------------------------------------

    /// When [`ShareGroup::tick`] has something to do next, in monotonic milliseconds.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.sessions.next_ms()
    }

    /// Removes members whose sessions have ended.
    pub fn tick(&mut self, ctx: &mut GroupCtx, config: &ShareGroupConfig) {
        let silent: BTreeSet<String> = self.sessions.due(ctx.now_ms).cloned().collect();
        if silent.is_empty() {
            return;
        }
        if let Err(error) = self.remove(&silent, ctx, config) {
            tracing::warn!(group = self.id, %error, "failed to remove timed-out share group members; will retry");
            for member in &silent {
                self.sessions
                    .set(member, Some(ctx.now_ms + RETRY_BACKOFF_MS));
            }
        }
    }
}
