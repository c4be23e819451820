//! Stores the offsets that a mirror copies, and expires those of groups that its source no longer has.

use super::{GroupCoordinator, fits_in_record};
use crate::group::mirrored::ImportOutcome;
use crate::records::OffsetValue;
use crate::step::GroupCtx;
use crate::types::{GroupError, OffsetToCommit};
use millrace_types::TopicId;

impl GroupCoordinator {
    /// # Errors
    /// A text is too long, or the log rejects a write. Some of the offsets may have been stored.
    pub fn import(
        &mut self,
        id: &str,
        offsets: &[OffsetToCommit],
        ctx: &mut GroupCtx,
    ) -> Result<ImportOutcome, GroupError> {
        if !fits_in_record(id) {
            return Err(GroupError::InvalidGroupId);
        }
        if !offsets
            .iter()
            .all(|offset| fits_in_record(&offset.metadata))
        {
            return Err(GroupError::OffsetMetadataTooLarge);
        }
        let group = self.groups.get(id);
        let only_replaces = group.is_some_and(|group| {
            offsets
                .iter()
                .all(|offset| group.offsets.has_room_for(offset))
        });
        if !only_replaces && !self.memory.admits(group.is_some()) {
            return Ok(ImportOutcome::OutOfMemory);
        }
        let refresh_ms = self.config.offsets_retention_ms / 2;
        let outcome = self.group_or_new(id).import(offsets, refresh_ms, ctx);
        self.finish_step(id);
        outcome
    }

    /// Removes the copied offsets of these groups and topics that no import has refreshed for `offsets.retention.minutes`. One listing
    /// cannot prove that a group is gone: it may have been between two coordinators.
    ///
    /// # Errors
    /// The log rejects a write.
    pub fn expire_imported(
        &mut self,
        ids: &[String],
        is_selected: impl Fn(TopicId) -> bool,
        ctx: &mut GroupCtx,
    ) -> Result<(), GroupError> {
        let oldest_ms = ctx.wall_ms.saturating_sub(self.config.offsets_retention_ms);
        for id in ids {
            if let Some(group) = self.groups.get_mut(id) {
                let is_stale = |value: &OffsetValue| {
                    value.commit_ms <= oldest_ms && is_selected(value.topic_id)
                };
                let removed = group.remove_imported(is_stale, ctx);
                self.finish_step(id);
                removed?;
            }
        }
        Ok(())
    }
}
