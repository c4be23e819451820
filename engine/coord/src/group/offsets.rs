//! Validates and writes a group's offset commits, and deletes and expires its offsets.
//!
//! An offset becomes visible only after its record has been appended.

use super::{Group, GroupKind};
use crate::classic::{CONSUMER_PROTOCOL_TYPE, GroupState};
use crate::records::{OffsetValue, offset_record};
use crate::step::{GroupConfig, GroupCtx};
use crate::types::{CommitOffsets, GroupError, OffsetToCommit};
use millrace_records::key_values::{KeyValue, parts};
use millrace_types::{LeaderEpoch, Offset, Producer, TopicId};
use std::collections::BTreeSet;

/// After this time every shard knows the topic of a commit; milliseconds.
const TOPIC_SETTLED_MS: i64 = 60_000;

/// A result for each partition of a request, in its order.
pub type PartitionResults = Vec<Result<(), GroupError>>;

impl Group {
    // Commits --------------------------------------------------------------------------------------------------------

    fn validate_commit(
        &self,
        producer: Option<Producer>,
        request: &CommitOffsets,
    ) -> Result<(), GroupError> {
        let by = &request.by;
        let is_anonymous = by.generation < 0 && by.member.is_empty() && by.instance.is_none();
        let knows_epochs = request.knows_epochs || producer.is_some();
        // Before version 6, clients of TxnOffsetCommit know only the error of the classic protocol.
        let for_version = |error| match error {
            GroupError::StaleMemberEpoch if !request.knows_epochs => GroupError::IllegalGeneration,
            other => other,
        };
        match (&self.kind, producer) {
            (GroupKind::Share(_), _) => Err(GroupError::GroupIdNotFound),
            // Producers of older clients do not say which member they are.
            (_, Some(_)) if is_anonymous => Ok(()),
            // A simple consumer uses only the offsets of the group.
            (GroupKind::Empty, _) if by.generation < 0 => Ok(()),
            (GroupKind::Empty, _) => Err(GroupError::UnknownMemberId),
            (GroupKind::Classic(group), None) => group.validate_commit(by),
            (GroupKind::Classic(group), Some(_)) => group.validate_transactional_commit(by),
            (GroupKind::Consumer(group), _) => group
                .validate_commit(by, &request.offsets, knows_epochs)
                .map_err(for_version),
            (GroupKind::Streams(group), _) => group
                .validate_commit(by, &request.offsets, knows_epochs)
                .map_err(for_version),
        }
    }

    /// OffsetCommit; with a producer, TxnOffsetCommit. Returns also the position in the log of the first record written in
    /// the transaction.
    pub fn commit(
        &mut self,
        producer: Option<Producer>,
        request: &CommitOffsets,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> (PartitionResults, Option<Offset>) {
        let refuse = |why: GroupError| (vec![Err(why); request.offsets.len()], None);
        if let Err(why) = self.validate_commit(producer, request) {
            return refuse(why);
        }
        if let (None, GroupKind::Classic(group)) = (producer, &mut self.kind) {
            group.restart_session(&request.by.member, ctx.now_ms);
        }
        let fits = |o: &OffsetToCommit| config.allows_metadata(&o.metadata);
        let fitting = request.offsets.iter().filter(|o| fits(o));
        let values: Vec<(&OffsetToCommit, OffsetValue)> = fitting
            .map(|o| (o, self.value(producer, request, o, ctx.wall_ms)))
            .collect();
        let record = |(o, value): &(&OffsetToCommit, OffsetValue)| {
            offset_record(&self.id, &o.topic, o.partition, Some(value))
        };
        let records: Vec<KeyValue> = values.iter().map(record).collect();
        let appended = match producer {
            _ if records.is_empty() => Ok(None),
            Some(producer) => ctx.log.append_in_transaction(producer, &records).map(Some),
            None => ctx.log.append(&records).map(|()| None),
        };
        let begin = match appended {
            Ok(begin) => begin,
            Err(GroupError::RecordTooLarge) => return refuse(GroupError::InvalidCommitOffsetSize),
            Err(why) => return refuse(why),
        };
        for (o, value) in values {
            match producer {
                Some(producer) => {
                    let offsets = &mut self.offsets;
                    offsets.apply_pending(producer.id, &o.topic, o.partition, value);
                }
                None => self.offsets.apply(&o.topic, o.partition, Some(value)),
            }
        }
        let result = |o: &OffsetToCommit| fits(o).ok_or(GroupError::OffsetMetadataTooLarge);
        (request.offsets.iter().map(result).collect(), begin)
    }

    fn value(
        &self,
        producer: Option<Producer>,
        request: &CommitOffsets,
        o: &OffsetToCommit,
        wall_ms: i64,
    ) -> OffsetValue {
        let offsets = &self.offsets;
        let value = OffsetValue {
            offset: o.offset,
            leader_epoch: o.leader_epoch,
            metadata: o.metadata.clone(),
            commit_ms: match producer {
                Some(_) => offsets.transactional_commit_ms(&o.topic, o.partition, wall_ms),
                None => offsets.plain_commit_ms(&o.topic, o.partition, wall_ms),
            },
            expire_ms: -1,
            topic_id: o.topic_id,
            is_mirrored: false,
        };
        match (producer, request.retention_ms) {
            // The format with an expiry time has neither epoch nor topic id.
            (None, retention_ms @ 0..) => OffsetValue {
                leader_epoch: LeaderEpoch::NONE,
                expire_ms: wall_ms.saturating_add(retention_ms),
                topic_id: TopicId::NIL,
                ..value
            },
            (Some(_) | None, _) => value,
        }
    }

    // Removal --------------------------------------------------------------------------------------------------------

    /// Removes these offsets, in several writes if there are many. If the log rejects one write, the earlier ones stay in effect.
    pub fn remove_offsets_in_chunks(
        &mut self,
        which: &[(String, i32)],
        ctx: &mut GroupCtx,
    ) -> Result<(), GroupError> {
        let known = self.known_offsets(which);
        let mut left = &known[..];
        for part in parts(&self.offset_tombstones(&known)) {
            ctx.log.append(part)?;
            let (gone, more) = left.split_at(part.len());
            left = more;
            for (topic, partition) in gone {
                self.offsets.apply(topic, *partition, None);
            }
        }
        Ok(())
    }

    /// Removes all of these offsets or none.
    fn remove_offsets(
        &mut self,
        which: &[(String, i32)],
        ctx: &mut GroupCtx,
    ) -> Result<(), GroupError> {
        let known = self.known_offsets(which);
        if known.is_empty() {
            return Ok(());
        }
        ctx.log.append(&self.offset_tombstones(&known))?;
        for (topic, partition) in known {
            self.offsets.apply(&topic, partition, None);
        }
        Ok(())
    }

    fn known_offsets(&self, which: &[(String, i32)]) -> Vec<(String, i32)> {
        let known = which.iter();
        let known = known.filter(|(topic, partition)| self.offsets.has(topic, *partition));
        known.cloned().collect()
    }

    fn offset_tombstones(&self, which: &[(String, i32)]) -> Vec<KeyValue> {
        let which = which.iter();
        which
            .map(|(topic, partition)| offset_record(&self.id, topic, *partition, None))
            .collect()
    }

    /// OffsetDelete. Results are in the order of the request.
    ///
    /// # Errors
    /// The group has members that are not consumers, or the log rejects the write.
    pub fn delete_offsets(
        &mut self,
        partitions: &[(String, Vec<i32>)],
        ctx: &mut GroupCtx,
    ) -> Result<Vec<PartitionResults>, GroupError> {
        let subscribed = match &self.kind {
            GroupKind::Empty => BTreeSet::new(),
            GroupKind::Classic(group) if group.state == GroupState::Empty => BTreeSet::new(),
            GroupKind::Classic(group)
                if group.protocol_type.as_deref() != Some(CONSUMER_PROTOCOL_TYPE) =>
            {
                return Err(GroupError::NonEmptyGroup);
            }
            // As in Kafka, an unknown subscription counts as one to every topic.
            GroupKind::Classic(group) => group
                .subscribed()
                .unwrap_or_else(|| partitions.iter().map(|(topic, _)| topic.clone()).collect()),
            GroupKind::Consumer(group) => group.subscribed(),
            GroupKind::Streams(group) => group.subscribed(),
            GroupKind::Share(_) => return Err(GroupError::GroupIdNotFound),
        };
        let flat: Vec<(String, i32)> = partitions
            .iter()
            .filter(|(topic, _)| !subscribed.contains(topic))
            .flat_map(|(topic, partitions)| partitions.iter().map(|p| (topic.clone(), *p)))
            .collect();
        self.remove_offsets(&flat, ctx)?;
        let result = |(topic, partitions): &(String, Vec<i32>)| {
            let one = if subscribed.contains(topic) {
                Err(GroupError::GroupSubscribedToTopic)
            } else {
                Ok(())
            };
            vec![one; partitions.len()]
        };
        Ok(partitions.iter().map(result).collect())
    }

    /// Removes expired offsets and those of deleted topics, and the group itself if nothing is left.
    ///
    /// # Errors
    /// The log rejects a write; the next round retries.
    pub fn expire(&mut self, ctx: &mut GroupCtx, retention_ms: i64) -> Result<(), GroupError> {
        let mut old = self.expired(ctx, retention_ms);
        old.extend(self.offsets_of_deleted_topics(ctx));
        self.remove_offsets_in_chunks(&old, ctx)?;
        // A share group keeps its place in partitions until somebody deletes it.
        let is_share = matches!(self.kind, GroupKind::Share(_));
        if !is_share && self.has_no_members() && self.offsets.is_empty() {
            self.delete(ctx)
        } else {
            Ok(())
        }
    }

    /// Offsets whose retention has passed. It begins with the commit, and in a classic group that has lost all members not
    /// before that. Offsets of subscribed topics do not expire, and copied offsets count from the promotion of their topic.
    fn expired(&self, ctx: &GroupCtx, retention_ms: i64) -> Vec<(String, i32)> {
        let wall_ms = ctx.wall_ms;
        let (subscribed, deserted_ms) = match &self.kind {
            GroupKind::Empty => (Some(BTreeSet::new()), i64::MIN),
            GroupKind::Classic(group) => match group.state {
                GroupState::Empty | GroupState::Dead => {
                    let had_members = group.protocol_type.is_some();
                    let deserted_ms = if had_members {
                        group.state_ms
                    } else {
                        i64::MIN
                    };
                    (Some(BTreeSet::new()), deserted_ms)
                }
                GroupState::Stable => (group.subscribed(), i64::MIN),
                GroupState::PreparingRebalance | GroupState::CompletingRebalance => {
                    (None, i64::MIN)
                }
            },
            GroupKind::Consumer(group) => (Some(group.subscribed()), i64::MIN),
            GroupKind::Streams(group) => (Some(group.subscribed()), i64::MIN),
            GroupKind::Share(_) => (None, i64::MIN),
        };
        let Some(subscribed) = subscribed else {
            return Vec::new();
        };
        let is_over = |value: &OffsetValue| match value.expire_ms {
            // The retention that an old client requested.
            0.. => value.expire_ms <= wall_ms,
            ..0 => wall_ms.saturating_sub(value.commit_ms.max(deserted_ms)) >= retention_ms,
        };
        let is_kept_by_mirror = |value: &OffsetValue| {
            value.is_mirrored
                && wall_ms.saturating_sub(ctx.topics.mirrored_until_ms(value.topic_id))
                    < retention_ms
        };
        self.offsets.committed_where(|topic, partition, value| {
            is_over(value)
                && !is_kept_by_mirror(value)
                && !subscribed.contains(topic)
                && !self.offsets.is_unstable(topic, partition)
        })
    }

    /// The offsets of topics that were deleted, and perhaps recreated, without the group being notified.
    fn offsets_of_deleted_topics(&self, ctx: &GroupCtx) -> Vec<(String, i32)> {
        self.offsets.committed_where(|topic, _, value| {
            let is_settled = ctx.wall_ms.saturating_sub(value.commit_ms) > TOPIC_SETTLED_MS;
            let current = || ctx.topics.by_name(topic).map(|topic| topic.id);
            is_settled && !value.topic_id.is_nil() && current() != Some(value.topic_id)
        })
    }
}
