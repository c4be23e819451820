//! Owns removing records from the start of a log: retention by time and size, and DeleteRecords.
//! Does not know when it is called. Deletes whole segments.
//! Invariant: the new log start is durable in the journal before a file is unlinked.

use super::folder::owner;
use super::index::base_of_log;
use super::removal::{Reason, Removal};
use super::segment::remove_files;
use super::{Log, Partition, Segment};
use crate::error::PartitionError;
use crate::journal::entry::{EntryHeader, EntryKind};
use crate::meta::TopicConfig;
use crate::plant::{self, Plant};
use crate::replica::Role;
use crate::rt::{self, Class, Mono, Notify, Semaphore};
use crate::types::{JournalSequence, LeaderEpoch, Offset, PartitionId};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// Rate of deleting files. A file system may report every freed block to the device, which does not flush meanwhile.
const REMOVED_BYTES_PER_SECOND: f64 = (2u64 << 30) as f64;

fn pause_after(bytes: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / REMOVED_BYTES_PER_SECOND)
}

/// What the partitions of a shard share to remove their deleted segments.
pub struct Removals {
    /// Held while a segment's files are unlinked: one at a time.
    turn: Semaphore,
    /// Partitions with a [`Log::removal_blocker`].
    blocked: RefCell<BTreeSet<PartitionId>>,
    added: Notify,
}

impl Default for Removals {
    fn default() -> Removals {
        Removals {
            turn: Semaphore::new(1),
            blocked: RefCell::default(),
            added: Notify::new(),
        }
    }
}

impl Removals {
    /// Waits for a partition that needs a flush before it can drop a deleted segment.
    pub async fn next_blocked(&self) -> PartitionId {
        loop {
            let added = self.added.notified();
            if let Some(id) = self.blocked.borrow_mut().pop_first() {
                return id;
            }
            added.await;
        }
    }
}

/// Unparks a waiter when its future ends or is dropped.
struct Parked<'a>(&'a Partition, &'a Rc<Notify>);

impl Drop for Parked<'_> {
    fn drop(&mut self) {
        self.0.unpark(&**self.1);
    }
}

impl Partition {
    /// Moves a coordinator's log start up to an offset below the high watermark. The coordinator has rewritten
    /// everything below it that still matters.
    pub async fn release_before(self: &Rc<Self>, target: Offset) -> Result<(), PartitionError> {
        if target > self.log.borrow().log_start {
            self.move_log_start(target).await?;
            self.drop_segments().await;
            tracing::debug!(partition = %self.dir.display(), %target, "released");
        }
        Ok(())
    }

    /// Moves the log start to `before` (-1: the high watermark), durably. Returns the log start, and the commit that has
    /// to be awaited before anybody is told.
    pub async fn delete_records(
        self: &Rc<Self>,
        before: Offset,
    ) -> Result<(Offset, Option<JournalSequence>), PartitionError> {
        self.check_accepts()?;
        let policy = self.config().cleanup_policy;
        if policy.compact && !policy.delete {
            return Err(PartitionError::Policy(
                "records of a compacted topic cannot be deleted",
            ));
        }
        let removal = {
            let log = self.log.borrow();
            let end = log.high_watermark();
            let target = if before == Offset::NONE { end } else { before };
            if (before == Offset::NONE || target > end) && !self.knows_committed() {
                // The high watermark of a new leader is still catching up; clients retry on this error.
                return Err(PartitionError::NotLeader);
            }
            if target < Offset::ZERO || target > end {
                return Err(PartitionError::OffsetOutOfRange {
                    wanted: before,
                    log_start: log.log_start,
                    end,
                });
            }
            if target <= log.log_start {
                return Ok((log.log_start, None));
            }
            self.removal(target, Reason::Requested, rt::wall_ms())
        };
        let moved = self.move_log_start(removal.to).await?;
        tracing::info!("{removal}");
        self.drop_segments().await;
        Ok((self.log.borrow().log_start, moved))
    }

    /// Waits until every member of the maximal ISR has durably moved its log start offset to `start`.
    ///
    /// # Errors
    /// The leader epoch has ended, or `deadline` has passed.
    pub async fn log_start_replicated(
        &self,
        start: Offset,
        epoch: LeaderEpoch,
        deadline: Mono,
    ) -> Result<(), PartitionError> {
        let changed = Rc::new(Notify::new());
        self.park(&changed);
        let _parked = Parked(self, &changed);
        loop {
            let woken = changed.notified();
            if self.deleted.get() || !self.leads_in(epoch) {
                return Err(PartitionError::NotLeader);
            }
            let is_replicated = self.log.borrow().progress.followers_start_at(start);
            if is_replicated
                || plant::active(Plant::DeleteRecordsWithoutFollowers)
                || plant::active(Plant::LogStartWaitsForRecords)
            {
                return Ok(());
            }
            let woken = rt::timeout(deadline.since(rt::now()), woken).await;
            woken.ok_or(PartitionError::NotReplicated)?;
        }
    }

    /// Takes over a higher log start offset of another ISR member, which an earlier leader has set. Takes effect immediately, since
    /// that member has it durably.
    pub fn adopt_log_start(&self, start: Offset) {
        let mut log = self.log.borrow_mut();
        let start = start.min(log.progress.durable());
        if start <= log.log_start || plant::active(Plant::LeaderKeepsStaleLogStart) {
            return;
        }
        self.journal_log_start(&mut log, start);
        log.log_start = start;
        log.progress.starts_at(start);
        log.check_order();
        drop(log);
        self.note_committed();
        self.tell_subscribers();
    }

    /// Deletes the oldest segments beyond the retention settings. `wall_ms` is compared with record timestamps.
    /// Only the leader decides: followers take over its log start.
    pub async fn retain(self: &Rc<Self>, wall_ms: i64) -> Result<(), PartitionError> {
        let excess = match self.role() {
            Role::Leader => {
                self.warn_of_future_timestamp();
                self.excess(wall_ms).await?
            }
            Role::VerifyingLeader | Role::CutOff | Role::Follower { .. } | Role::Idle => None,
        };
        // `excess` may have read from disk, and the role may have ended meanwhile.
        if let Some(removal) = excess.filter(|_| self.role() == Role::Leader) {
            self.move_log_start(removal.to).await?;
            tracing::info!("{removal}");
        }
        self.drop_segments().await;
        Ok(())
    }

    /// What retention has to remove, if anything.
    async fn excess(&self, wall_ms: i64) -> Result<Option<Removal>, PartitionError> {
        let config = self.config();
        if !config.cleanup_policy.delete {
            return Ok(None);
        }
        loop {
            let excess = self.log.borrow().excess(&config, wall_ms);
            let ageless = match excess {
                Ok(None) => return Ok(None),
                Ok(Some((to, reason))) => return Ok(Some(self.removal(to, reason, wall_ms))),
                Err(ageless) => ageless,
            };
            let learnt = self.learn_written(ageless).await;
            learnt.map_err(|e| PartitionError::Storage(e.to_string()))?;
        }
    }

    /// Describes the removal of the records up to `to`.
    pub fn removal(&self, to: Offset, reason: Reason, now_ms: i64) -> Removal {
        let (topic, log) = (self.topic.borrow(), self.log.borrow());
        let touched = log.segments.iter().take_while(|s| s.base < to);
        let left = touched.filter(|s| s.next_offset > log.log_start);
        Removal {
            partition: format!("{}-{}", topic.name, self.id.index),
            from: log.log_start,
            to,
            reason,
            max_timestamp_ms: left.map(|s| s.max_timestamp_ms).max().unwrap_or(-1),
            now_ms,
        }
    }

    /// Returns the journal's sequence of the change, unless the log starts there already.
    async fn move_log_start(
        &self,
        target: Offset,
    ) -> Result<Option<JournalSequence>, PartitionError> {
        let sequence = {
            let mut log = self.log.borrow_mut();
            if target <= log.log_start {
                return Ok(None);
            }
            self.journal_log_start(&mut log, target)
        };
        if !plant::active(Plant::LogStartNotAwaited) {
            let durable = self.journal.wait_durable(sequence).await;
            durable.map_err(PartitionError::Storage)?;
        }
        {
            let mut log = self.log.borrow_mut();
            // A reset in the meantime has withdrawn the request.
            log.log_start = log.log_start.max(target.min(log.requested_log_start));
            log.check_order();
        }
        self.check_caught_up();
        self.wake_parked();
        if !plant::active(Plant::LogStartWaitsForRecords) {
            self.tell_subscribers();
        }
        Ok(Some(sequence))
    }

    fn journal_log_start(&self, log: &mut Log, target: Offset) -> JournalSequence {
        log.requested_log_start = log.requested_log_start.max(target);
        let entry = EntryHeader {
            kind: EntryKind::LogStart,
            partition: self.id,
            leader_epoch: LeaderEpoch::NONE,
            truncation_generation: log.truncation_generation,
            base_offset: target,
            skipped: 0,
            payload_bytes: 0,
        };
        self.journal.append(&entry, &[], |_| {}, |_| None).sequence
    }

    /// Removes segments wholly below the log start from the log. A background task deletes their files after the
    /// topic's delay.
    pub async fn drop_segments(self: &Rc<Self>) {
        let _one_at_a_time = self.files_lock.acquire(1).await;
        if self.has_failed_swap() {
            // Its file names may belong to a swap that failed halfway; the next start finishes that.
            return;
        }
        let segments: Vec<(Offset, u64)> = {
            let mut log = self.log.borrow_mut();
            log.close_if_emptied(rt::now());
            let mut segments = Vec::new();
            while log.segments.len() > 1 && log.segments[0].next_offset <= log.log_start {
                // Bytes that are only in the journal still have to reach their segment, or their journal file could
                // never be recycled.
                if log.segments[0].disk_bytes < log.segments[0].bytes {
                    break;
                }
                segments.extend(log.segments.pop_front().map(|s| (s.base, s.bytes)));
            }
            if log.removal_blocker().is_some() {
                self.removals.blocked.borrow_mut().insert(self.id);
                self.removals.added.notify_all();
            }
            segments
        };
        if segments.is_empty() {
            return;
        }
        let bases = segments.iter().map(|(base, _)| *base);
        self.dropped.borrow_mut().extend(bases);
        let delay = Duration::from_millis(self.config().file_delete_delay_ms);
        let partition = self.clone();
        rt::spawn(Class::Background, async move {
            rt::sleep(delay).await;
            for (base, bytes) in segments {
                let _turn = partition.removals.turn.acquire(1).await;
                partition.unlink(&[base]).await;
                rt::sleep(pause_after(bytes)).await;
            }
        });
    }

    /// Deletes the files at once instead of after the delay: there are no readers left, and the next start would not
    /// know of them.
    pub async fn unlink_dropped(&self) {
        let bases: Vec<Offset> = self.dropped.borrow().iter().copied().collect();
        if !bases.is_empty() {
            self.unlink(&bases).await;
        }
    }

    /// Deletes the files of segments that are no longer part of the log.
    async fn unlink(&self, bases: &[Offset]) {
        let _not_set_aside_meanwhile = self.files_lock.acquire(1).await;
        if let Err(error) = self.try_unlink(bases).await {
            tracing::warn!(dir = %self.dir.display(), %error, "cannot remove deleted segments");
        }
    }

    /// Does nothing if the whole folder has gone meanwhile: a new topic of the same name has files of the same names
    /// there.
    async fn try_unlink(&self, bases: &[Offset]) -> io::Result<()> {
        let other = owner(&self.dir)
            .await?
            .is_some_and(|id| id != self.id.topic);
        if other || self.deleted.get() {
            return Ok(());
        }
        for base in bases {
            if self.dropped.borrow().contains(base) {
                remove_files(&self.dir, *base).await?;
                self.dropped.borrow_mut().remove(base);
            }
        }
        Ok(())
    }

    /// Deletes segment files that an earlier run of the broker had dropped but not deleted.
    pub async fn remove_forgotten(&self) -> io::Result<()> {
        let _one_at_a_time = self.files_lock.acquire(1).await;
        if self.deleted.get() || self.has_failed_swap() {
            return Ok(());
        }
        let entries = match rt::fs::list_dir(&self.dir).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        let forgotten: Vec<Offset> = {
            let (log, dropped) = (self.log.borrow(), self.dropped.borrow());
            let is_known = |base: &Offset| log.segment(*base).is_some() || dropped.contains(base);
            // Damaged logs keep all files, and retention only drops segments below the log start.
            let may_be = |base: &Offset| log.offline_from.is_none() && *base < log.log_start;
            let bases = entries.iter().filter_map(|entry| base_of_log(&entry.name));
            bases.filter(|b| may_be(b) && !is_known(b)).collect()
        };
        if forgotten.is_empty() {
            return Ok(());
        }
        self.dropped.borrow_mut().extend(&forgotten);
        self.try_unlink(&forgotten).await
    }
}

impl Log {
    /// The journal sequence through which to flush, if the first segment is deleted and takes disk space, but cannot be
    /// dropped because its end is only in the journal.
    pub fn removal_blocker(&self) -> Option<JournalSequence> {
        let first = self.segments.front().filter(|_| self.segments.len() > 1)?;
        if first.next_offset > self.log_start || first.disk_bytes == 0 {
            return None;
        }
        let unflushed = self.tail.iter().skip(self.tail_flushed);
        let of_first = unflushed.take_while(|entry| entry.base_offset < first.next_offset);
        of_first.last().map(|entry| entry.sequence)
    }

    /// Once every record of the last segment is deleted, appends continue in a new one, so that the old one can go too.
    fn close_if_emptied(&mut self, now: rt::Mono) {
        let end = self.next_offset;
        let emptied = |s: &&mut Segment| s.bytes > 0 && s.next_offset <= self.log_start;
        if let Some(last) = self.segments.back_mut().filter(emptied) {
            last.closed = true;
            self.segments.push_back(Segment::new(end, now));
        }
    }

    /// The new log start according to the retention settings, and why; None if there is nothing to remove.
    ///
    /// # Errors
    /// The base offset of a segment without timestamps whose last write is not known yet.
    fn excess(
        &self,
        config: &TopicConfig,
        wall_ms: i64,
    ) -> Result<Option<(Offset, Reason)>, Offset> {
        let mut target = None;
        let (mut by_age, mut by_size) = (None, None);
        let mut total: u64 = self.segments.iter().map(|s| s.bytes).sum();
        let one_more = plant::active(Plant::RetentionTakesOneMore);
        for segment in &self.segments {
            if segment.bytes == 0 || segment.next_offset > self.high_watermark() {
                break;
            }
            let rest = total - if one_more { 0 } else { segment.bytes };
            let oversize = config.retention_bytes.filter(|keep| rest >= *keep);
            let expired = match (oversize, config.retention_ms) {
                (None, Some(keep)) => {
                    let age = wall_ms.saturating_sub(segment.ages_from().ok_or(segment.base)?);
                    Some(keep).filter(|keep| u64::try_from(age).is_ok_and(|age| age > *keep))
                }
                (Some(_), _) | (None, None) => None,
            };
            if oversize.or(expired).is_none() {
                break;
            }
            (by_age, by_size) = (by_age.or(expired), by_size.or(oversize));
            target = Some(segment.next_offset);
            total -= segment.bytes;
        }
        let reason = match (by_age, by_size) {
            (Some(ms), Some(bytes)) => Reason::AgeAndSize(ms, bytes),
            (Some(ms), None) => Reason::Age(ms),
            (None, Some(bytes)) => Reason::Size(bytes),
            (None, None) => return Ok(None),
        };
        let target = target.filter(|target| *target > self.log_start);
        Ok(target.map(|target| (target, reason)))
    }
}
