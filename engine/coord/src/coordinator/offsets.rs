//! Handles requests to commit, fetch and delete offsets, including transactional commits and their markers.
//!
//! A marker has the same effect live and on replay.

use super::{GroupCoordinator, fits_in_record};
use crate::codec::RecordError;
use crate::consumer::GroupMetadataView;
use crate::group::{Group, GroupKind};
use crate::offsets::GroupOffsets;
use crate::records::{OffsetValue, RecordKey};
use crate::step::GroupCtx;
use crate::types::{CommitOffsets, FetchOffsets, FetchedOffsets, GroupError};
use millrace_types::{Offset, Producer, TopicId};
use std::collections::BTreeSet;

impl GroupCoordinator {
    /// OffsetCommit. Results are in the order of the offsets.
    pub fn commit(
        &mut self,
        request: &CommitOffsets,
        ctx: &mut GroupCtx,
    ) -> Vec<Result<(), GroupError>> {
        let by = &request.by;
        let refuse = |why: GroupError| vec![Err(why); request.offsets.len()];
        if !fits_in_record(&by.group) {
            return refuse(GroupError::InvalidGroupId);
        }
        let is_known = self.groups.contains_key(&by.group);
        if !is_known && by.generation >= 0 {
            return refuse(GroupError::GroupIdNotFound);
        }
        if !self.admits_commit(request) {
            return refuse(GroupError::NotAvailable);
        }
        let config = self.config;
        let group = self.group_or_new(&by.group);
        let (results, _) = group.commit(None, request, ctx, &config);
        self.finish_step(&by.group);
        results
    }

    /// A commit that only replaces offsets is admitted however full the memory is.
    fn admits_commit(&self, request: &CommitOffsets) -> bool {
        let group = self.groups.get(&request.by.group);
        let only_replaces = |group: &Group| {
            let mut offsets = request.offsets.iter();
            offsets.all(|offset| group.offsets.has_room_for(offset))
        };
        (self.memory.is_full() && group.is_some_and(only_replaces))
            || self.memory.admits(group.is_some())
    }

    /// OffsetFetch.
    ///
    /// # Errors
    /// The sender names a member that does not exist, or another epoch.
    pub fn fetch(
        &self,
        request: &FetchOffsets,
        topics: &dyn GroupMetadataView,
    ) -> Result<FetchedOffsets, GroupError> {
        // A consumer would keep an offset that is missing, or clamped to the records that are copied so far.
        if request
            .topics
            .iter()
            .flatten()
            .any(|(topic, _)| topics.is_in_first_copy(topic))
        {
            return Err(GroupError::UnstableOffsetCommit);
        }
        let Some(group) = self.groups.get(&request.group) else {
            return Ok(GroupOffsets::default().fetch(request, topics));
        };
        let (member, epoch) = (request.member.as_deref(), request.member_epoch);
        match &group.kind {
            GroupKind::Consumer(group) => group.validate_fetch(member, epoch)?,
            GroupKind::Streams(group) => group.validate_fetch(member, epoch)?,
            GroupKind::Empty | GroupKind::Classic(_) | GroupKind::Share(_) => {}
        }
        Ok(group.offsets.fetch(request, topics))
    }

    /// OffsetDelete. Results are in the order of the request.
    pub fn delete_offsets(
        &mut self,
        id: &str,
        partitions: &[(String, Vec<i32>)],
        ctx: &mut GroupCtx,
    ) -> Result<Vec<Vec<Result<(), GroupError>>>, GroupError> {
        let group = self.groups.get_mut(id).ok_or(GroupError::GroupIdNotFound)?;
        let results = group.delete_offsets(partitions, ctx);
        self.finish_step(id);
        results
    }

    // Transactions ---------------------------------------------------------------------------------------------------

    /// TxnOffsetCommit of a producer whose transaction includes this partition. Results are in the order of the offsets.
    pub fn commit_in_transaction(
        &mut self,
        producer: Producer,
        request: &CommitOffsets,
        ctx: &mut GroupCtx,
    ) -> Vec<Result<(), GroupError>> {
        let by = &request.by;
        let refuse = |why: GroupError| vec![Err(why); request.offsets.len()];
        if by.group.is_empty() || !fits_in_record(&by.group) {
            return refuse(GroupError::InvalidGroupId);
        }
        let is_known = self.groups.contains_key(&by.group);
        if !is_known && by.generation >= 0 {
            return refuse(if request.knows_epochs {
                GroupError::GroupIdNotFound
            } else {
                GroupError::IllegalGeneration
            });
        }
        if !self.memory.admits(is_known) {
            return refuse(GroupError::NotAvailable);
        }
        let config = self.config;
        let group = self.group_or_new(&by.group);
        let (results, begin) = group.commit(Some(producer), request, ctx, &config);
        if let Some(begin) = begin {
            self.open_txns.add(producer.id, begin, &by.group);
        }
        self.finish_step(&by.group);
        results
    }

    /// Applies a record of a transaction on recovery. Ignores records that are not committed offsets.
    ///
    /// # Errors
    /// The record is malformed; nothing changed.
    pub fn replay_in_transaction(
        &mut self,
        producer_id: i64,
        offset: Offset,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), RecordError> {
        let key = RecordKey::decode(key)?;
        let value = value.map(OffsetValue::decode).transpose()?;
        if let (
            Some(RecordKey::Offset {
                group,
                topic,
                partition,
            }),
            Some(value),
        ) = (key, value)
        {
            self.open_txns.add(producer_id, offset, &group);
            let offsets = &mut self.group_or_new(&group).offsets;
            offsets.apply_pending(producer_id, &topic, partition, value);
        }
        Ok(())
    }

    /// The log has a marker: the offsets that its producer committed since the last one take effect, or are dropped.
    pub fn end_transaction(&mut self, producer_id: i64, commit: bool) {
        for id in self.open_txns.end(producer_id) {
            if let Some(group) = self.groups.get_mut(&id) {
                group.offsets.end_transaction(producer_id, commit);
            }
            self.finish_step(&id);
        }
    }

    /// The first record of any open transaction. The log must not be deleted from there on.
    pub fn first_open_txn_offset(&self) -> Option<Offset> {
        self.open_txns.first()
    }

    // Removal --------------------------------------------------------------------------------------------------------

    /// Removes expired offsets and those of deleted topics from these groups, and groups that are then empty.
    ///
    /// # Errors
    /// The log rejects a write; the next round retries.
    pub fn expire(&mut self, ids: &[String], ctx: &mut GroupCtx) -> Result<(), GroupError> {
        let retention_ms = self.config.offsets_retention_ms;
        for id in ids {
            if let Some(group) = self.groups.get_mut(id) {
                let expired = group.expire(ctx, retention_ms);
                self.finish_step(id);
                expired?;
            }
        }
        Ok(())
    }

    /// Removes the offsets of deleted topics from these groups, but not those of topics recreated with the same names:
    /// `current_id` returns the current id of a name.
    ///
    /// # Errors
    /// The log rejects a write; [`GroupCoordinator::expire`] removes the rest later.
    pub fn remove_deleted_topics(
        &mut self,
        ids: &[String],
        deleted: &BTreeSet<String>,
        current_id: impl Fn(&str) -> Option<TopicId>,
        ctx: &mut GroupCtx,
    ) -> Result<(), GroupError> {
        let is_deleted = |topic: &str, value: &OffsetValue| {
            deleted.contains(topic)
                && (value.topic_id.is_nil() || current_id(topic) != Some(value.topic_id))
        };
        for id in ids {
            if let Some(group) = self.groups.get_mut(id) {
                let which = group.offsets.any_where(is_deleted);
                let removed = group.remove_offsets_in_chunks(&which, ctx);
                self.finish_step(id);
                removed?;
            }
        }
        Ok(())
    }
}
