//! Advances a replica's log start offset, for retention, DeleteRecords and replication.
//!
//! Only the leader decides on a new log start offset. Followers adopt the leader's.

use super::{PendingAck, Replica, Role};
use millrace_base::error::PartitionError;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::config::tiering::RetentionLimits;
use millrace_rt as rt;
use millrace_storage::log::removal::RemovalReason;
use millrace_types::{JournalSequence, Offset};
use std::rc::Rc;

impl Replica {
    /// Deletes the records below `target`, which is at most the high watermark. For a follower, and for a coordinator that has
    /// rewritten its live state.
    pub async fn delete_before(&self, target: Offset) -> Result<(), PartitionError> {
        if target > self.log.log_start() {
            self.advance_log_start(target).await?;
            self.log.deleter().drop_segments().await;
            tracing::debug!(partition = %self.log.dir.display(), %target, "advanced the log start offset");
        }
        Ok(())
    }

    /// Validates DeleteRecords, and returns the offset that `before` stands for (-1: the high watermark).
    pub fn deletion_target(&self, before: Offset) -> Result<Offset, PartitionError> {
        self.check_writable()?;
        if self.origin().is_read_only() {
            return Err(PartitionError::Policy(
                "the topic is a mirror until `millrace mirror promote`; delete the records at the source",
            ));
        }
        let policy = self.log.config().cleanup_policy;
        if policy.compact && !policy.delete {
            return Err(PartitionError::Policy(
                "records of a compacted topic cannot be deleted",
            ));
        }
        let log_start = self.log.client_start();
        let end = self.log.high_watermark();
        let target = if before == Offset::NONE { end } else { before };
        if (before == Offset::NONE || target > end) && !self.is_high_watermark_current() {
            // Clients retry on this error.
            return Err(PartitionError::NotLeader);
        }
        if target < Offset::ZERO || target > end {
            return Err(PartitionError::OffsetOutOfRange {
                wanted: before,
                log_start,
                end,
            });
        }
        Ok(target)
    }

    /// Handles DeleteRecords on the local log. Returns the new log start offset.
    pub async fn delete_records(
        self: &Rc<Self>,
        before: Offset,
    ) -> Result<(Offset, PendingAck), PartitionError> {
        let (epoch, target) = (self.leader_epoch(), self.deletion_target(before)?);
        let mut sequence = None;
        if target > self.log.log_start() {
            let removal =
                self.log
                    .describe_removal(target, RemovalReason::Requested, rt::wall_ms());
            sequence = self.advance_log_start(target).await?;
            tracing::info!("{removal}");
            self.log.deleter().drop_segments().await;
        }
        let log_start = self.log.log_start();
        let ack = PendingAck::for_log_start(self, log_start, sequence, epoch);
        Ok((self.log.client_start(), ack))
    }

    /// Adopts a higher log start offset of another ISR member, which an earlier leader has set.
    pub fn adopt_log_start(&self, start: Offset) {
        if !InjectedBug::LeaderKeepsStaleLogStart.is_active() && self.log.adopt_log_start(start) {
            self.on_high_watermark_advanced();
            self.subscribers.notify();
        }
    }

    /// Deletes the oldest segments beyond the retention settings. `wall_ms` is compared with record timestamps.
    pub async fn apply_retention(
        &self,
        limits: RetentionLimits,
        wall_ms: i64,
    ) -> Result<(), PartitionError> {
        // The tiering service applies the retention of tiered topics. A mirror topic follows the deletions of its source instead, because
        // the copied settings may be stale.
        let applies = || {
            self.role() == Role::Leader
                && self.log.tier.get().is_none()
                && !self.origin().is_read_only()
        };
        if applies() {
            self.log.warn_of_future_timestamp();
            let excess = self.log.retention_excess(limits, wall_ms).await?;
            // The check may have read from disk, and the leadership may have ended meanwhile.
            if let Some(removal) = excess.filter(|_| applies()) {
                self.advance_log_start(removal.to).await?;
                tracing::info!("{removal}");
            }
        }
        self.log.deleter().drop_segments().await;
        Ok(())
    }

    /// Returns the journal sequence of the change; `None` if the log already starts there.
    async fn advance_log_start(
        &self,
        target: Offset,
    ) -> Result<Option<JournalSequence>, PartitionError> {
        let sequence = self.log.advance_log_start(target).await?;
        if sequence.is_some() {
            self.completeness.check_caught_up(&self.log);
            self.watchers.wake();
            if !InjectedBug::LogStartWaitsForRecords.is_active() {
                self.subscribers.notify();
            }
        }
        Ok(sequence)
    }
}
