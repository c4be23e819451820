//! Resets a follower's log: discards every record and restarts the log, empty, at a given offset.
//!
//! A reset has no journal entry. The next checkpoint makes it durable, so a crash leaves either the old log or the empty one. Between
//! [`PartitionLog::reset`] and [`PartitionLog::remove_discarded_segments`] the caller writes that checkpoint and keeps the replica
//! suspended.

use super::aborted::AbortedFiles;
use super::directory::{anonymous_deleted_dir, parent, read_topic_id};
use super::epochs::EpochHistory;
use super::restore::remove_unlisted_segments;
use super::state::PartitionState;
use super::truncate::truncate_producer_state;
use super::{LogState, PartitionLog};
use millrace_base::error::PartitionError;
use millrace_rt as rt;
use millrace_types::{LeaderEpoch, Offset};
use std::io;
use std::path::PathBuf;

/// Why a log with a failed segment swap can be neither reset nor truncated.
pub(super) const FAILED_SWAP: &str =
    "a compaction of this replica failed halfway; restart the broker";

/// Where a log restarts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ResetPoint {
    /// A batch boundary of the leader's log.
    pub offset: Offset,
    /// The epoch of the record before `offset`, so that the empty log can still be compared with others; -1 if unknown.
    pub last_epoch: LeaderEpoch,
    /// The leader's [`purged_below`](super::summary::LogSummary::purged_below).
    pub purged_below: Offset,
}

impl ResetPoint {
    /// The state of a replica on a new disk.
    pub const EMPTY: ResetPoint = ResetPoint {
        offset: Offset::ZERO,
        last_epoch: LeaderEpoch::NONE,
        purged_below: Offset::ZERO,
    };
}

impl PartitionLog {
    /// Replaces the log in memory with an empty one in a new truncation generation.
    ///
    /// # Errors
    /// The journal or the disk has failed, or a failed segment swap has to be finished by a restart first. The log is unchanged.
    pub async fn reset(&self, to: ResetPoint) -> Result<(), PartitionError> {
        let durable = self.journal.wait_all_durable().await;
        durable.map_err(PartitionError::Storage)?;
        let _no_writeback = self.files_lock.acquire(1).await;
        if self.status.has_disk_failed() {
            return Err(PartitionError::DiskFailed);
        }
        if self.swaps.has_failed() {
            return Err(PartitionError::Storage(FAILED_SWAP.into()));
        }
        let released = self.release_references(Offset::MAX).await;
        released.map_err(|error| PartitionError::Storage(error.to_string()))?;
        let mut new = LogState::at(to.offset);
        new.truncation_generation = self.state.borrow().truncation_generation + 1;
        // Checkpoints store `gaps_below`, so a restart does not make the leader reset this log again.
        new.compaction.gaps_below = to.purged_below;
        new.purged_below = to.purged_below;
        if to.last_epoch != LeaderEpoch::NONE && to.offset > Offset::ZERO {
            new.epochs.observe(to.last_epoch, to.offset - 1);
        }
        *self.state.borrow_mut() = new;
        self.deletions.erasure.add();
        self.corruption().forget_all();
        self.swaps.invalidate_reads();
        Ok(())
    }

    /// The epochs and producers of the records below `offset`, for a replica that is reset there.
    pub fn history_below(&self, offset: Offset) -> PartitionState {
        let mut history = self.checkpoint_state();
        truncate_producer_state(&mut history, offset);
        history.aborted_files = AbortedFiles::default();
        history.epochs.retain(|(_, start)| *start < offset);
        PartitionState {
            segments: Vec::new(),
            transactions: Vec::new(),
            ..history
        }
    }

    /// Gives a log that was just reset the epochs of the records before its start.
    pub fn inherit_epochs(&self, epochs: &[(LeaderEpoch, Offset)]) {
        let mut state = self.state.borrow_mut();
        assert_eq!(
            state.log_start, state.next_offset,
            "{}: only an empty log inherits",
            self.id
        );
        state.epochs = EpochHistory::default();
        for (epoch, start) in epochs {
            state.epochs.observe(*epoch, *start);
        }
    }

    /// Gives a log that was just reset the epochs and producers of its records in tiered storage.
    pub fn inherit(&self, history: &PartitionState) {
        self.inherit_epochs(&history.epochs);
        let (state, now_ms) = (
            &mut *self.state.borrow_mut(),
            (rt::now().as_nanos() / 1_000_000) as i64,
        );
        for (id, batches) in &history.producers {
            state.producers.restore(*id, batches.clone(), now_ms);
        }
        state
            .producers
            .restore_packed(&history.packed_producers, now_ms);
    }

    /// Deletes the segments that a reset has discarded.
    pub async fn remove_discarded_segments(&self) -> io::Result<()> {
        let _no_writeback = self.files_lock.acquire(1).await;
        let owner = read_topic_id(&self.dir.path()).await?;
        if self.status.is_deleted() || owner.is_some_and(|topic| topic != self.id.topic) {
            return Ok(());
        }
        if owner.is_none() {
            // The directory was removed from under the log, so the next segment has to create it again.
            self.dir.set_claimed(false);
        }
        remove_unlisted_segments(&self.dir.path(), &self.checkpoint_state()).await?;
        // A delayed deletion would otherwise hit a new segment with the same base offset.
        self.dropped_segments.clear();
        Ok(())
    }
}

/// Renames the directory of a log that is durably empty, and returns the new path for the caller to remove. The next segment creates the
/// directory again.
pub async fn detach_directory(log: &PartitionLog) -> io::Result<Option<PathBuf>> {
    let _no_writeback = log.files_lock.acquire(1).await;
    let dir = log.dir.path();
    if log.status.is_deleted() || read_topic_id(&dir).await? != Some(log.id.topic) {
        return Ok(None);
    }
    log.dir.set_claimed(false);
    let renamed = anonymous_deleted_dir(&dir);
    let detached = match rt::fs::rename(&dir, &renamed).await {
        Ok(()) => Some(renamed),
        Err(error) => {
            // A full disk may have no room for the new name.
            tracing::debug!(dir = %dir.display(), %error, "cannot rename a reassigned replica; removing it in place");
            rt::fs::remove_dir_all(&dir).await?;
            None
        }
    };
    rt::fs::sync_dir(parent(&dir)).await?;
    Ok(detached)
}
