//! Deletes the segments below the log start offset.
//!
//! The new log start offset is durable in the journal before a file is unlinked.

use super::directory::read_topic_id;
use super::index::base_of_log;
use super::segment::remove_files;
use super::{LogState, PartitionLog, Segment};
use crate::rt::{self, Class, Notify, Semaphore};
use crate::types::{JournalSequence, Offset, PartitionId};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// Throttles file deletion. A file system may send the device a discard (TRIM) for every freed block, which stalls flushes meanwhile.
const DELETED_BYTES_PER_SECOND: f64 = (2u64 << 30) as f64;

fn pause_after(bytes: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / DELETED_BYTES_PER_SECOND)
}

/// The state that the logs of a shard share to delete their segments.
pub struct SegmentDeletions {
    /// Held while a segment's files are unlinked, so that the shard deletes one segment at a time.
    unlink_lock: Semaphore,
    /// Partitions with a [`LogState::deletion_blocker`].
    blocked: RefCell<BTreeSet<PartitionId>>,
    blocked_added: Notify,
}

impl Default for SegmentDeletions {
    fn default() -> SegmentDeletions {
        SegmentDeletions {
            unlink_lock: Semaphore::new(1),
            blocked: RefCell::default(),
            blocked_added: Notify::new(),
        }
    }
}

impl SegmentDeletions {
    /// Waits for a partition that needs a writeback before it can drop a deleted segment.
    pub async fn next_blocked(&self) -> PartitionId {
        loop {
            let added = self.blocked_added.notified();
            if let Some(id) = self.blocked.borrow_mut().pop_first() {
                return id;
            }
            added.await;
        }
    }
}

impl PartitionLog {
    /// Removes the segments that are entirely below the log start offset. A background task deletes their files after
    /// `file.delete.delay.ms`.
    pub async fn drop_segments(self: &Rc<Self>) {
        let _files_guard = self.files_lock.acquire(1).await;
        if self.has_failed_swap() {
            // The file names may belong to a swap that failed halfway, which the next startup finishes.
            return;
        }
        let segments: Vec<(Offset, u64)> = {
            let mut state = self.state.borrow_mut();
            state.roll_if_emptied(rt::now());
            let mut segments = Vec::new();
            while state.segments.len() > 1 && state.segments[0].next_offset <= state.log_start {
                // Journal-only bytes must be written back first, or their journal file could never be recycled.
                if state.segments[0].disk_bytes < state.segments[0].bytes {
                    break;
                }
                segments.extend(state.segments.pop_front().map(|s| (s.base, s.bytes)));
            }
            if state.deletion_blocker().is_some() {
                self.deletions.blocked.borrow_mut().insert(self.id);
                self.deletions.blocked_added.notify_all();
            }
            segments
        };
        if segments.is_empty() {
            return;
        }
        let bases = segments.iter().map(|(base, _)| *base);
        self.dropped_segments.borrow_mut().extend(bases);
        let delay = Duration::from_millis(self.config().file_delete_delay_ms);
        let log = self.clone();
        rt::spawn(Class::Background, async move {
            rt::sleep(delay).await;
            for (base, bytes) in segments {
                let _unlink_guard = log.deletions.unlink_lock.acquire(1).await;
                log.unlink(&[base]).await;
                rt::sleep(pause_after(bytes)).await;
            }
        });
    }

    /// Deletes the files of dropped segments at shutdown, without `file.delete.delay.ms`: no read is in progress, and a startup after
    /// a clean shutdown does not look for orphaned files.
    pub async fn unlink_dropped(&self) {
        let bases: Vec<Offset> = self.dropped_segments.borrow().iter().copied().collect();
        if !bases.is_empty() {
            self.unlink(&bases).await;
        }
    }

    /// Deletes the files of segments that are no longer part of the log.
    async fn unlink(&self, bases: &[Offset]) {
        let _files_guard = self.files_lock.acquire(1).await;
        if let Err(error) = self.try_unlink(bases).await {
            tracing::warn!(dir = %self.dir.display(), %error, "cannot remove deleted segments");
        }
    }

    /// Does nothing if the partition was deleted meanwhile: a new topic of the same name reuses the directory and the file names.
    async fn try_unlink(&self, bases: &[Offset]) -> io::Result<()> {
        let is_other_topic = read_topic_id(&self.dir)
            .await?
            .is_some_and(|id| id != self.id.topic);
        if is_other_topic || self.deleted.get() {
            return Ok(());
        }
        for base in bases {
            if self.dropped_segments.borrow().contains(base) {
                remove_files(&self.dir, *base).await?;
                self.dropped_segments.borrow_mut().remove(base);
            }
        }
        Ok(())
    }

    /// Deletes the files of segments that were dropped, but not deleted, before the last restart.
    pub async fn remove_orphaned_segments(&self) -> io::Result<()> {
        let _files_guard = self.files_lock.acquire(1).await;
        if self.deleted.get() || self.has_failed_swap() {
            return Ok(());
        }
        let entries = match rt::fs::list_dir(&self.dir).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        let orphaned: Vec<Offset> = {
            let (state, dropped) = (self.state.borrow(), self.dropped_segments.borrow());
            let is_known = |base: &Offset| state.segment(*base).is_some() || dropped.contains(base);
            // Corrupt logs keep all files, and retention only drops segments below the log start offset.
            let is_deletable =
                |base: &Offset| state.offline_from.is_none() && *base < state.log_start;
            let bases = entries.iter().filter_map(|entry| base_of_log(&entry.name));
            bases.filter(|b| is_deletable(b) && !is_known(b)).collect()
        };
        if orphaned.is_empty() {
            return Ok(());
        }
        self.dropped_segments.borrow_mut().extend(&orphaned);
        self.try_unlink(&orphaned).await
    }
}

impl LogState {
    /// The journal sequence through which to write back, if the first segment is deleted and takes disk space, but cannot be dropped
    /// because its end is journal-only.
    pub fn deletion_blocker(&self) -> Option<JournalSequence> {
        let first = self.segments.front().filter(|_| self.segments.len() > 1)?;
        if first.next_offset > self.log_start || first.disk_bytes == 0 {
            return None;
        }
        let journal_only = self.tail.iter().skip(self.tail_written_back);
        let of_first = journal_only.take_while(|entry| entry.base_offset < first.next_offset);
        of_first.last().map(|entry| entry.sequence)
    }

    /// Rolls the active segment once all of its records are deleted, so that it can be dropped too.
    fn roll_if_emptied(&mut self, now: rt::Mono) {
        let end = self.next_offset;
        let emptied = |s: &&mut Segment| s.bytes > 0 && s.next_offset <= self.log_start;
        if let Some(last) = self.segments.back_mut().filter(emptied) {
            last.closed = true;
            self.segments.push_back(Segment::new(end, now));
        }
    }
}
