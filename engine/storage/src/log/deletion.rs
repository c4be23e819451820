//! Deletes the segments below the log start offset.
//!
//! The new log start offset is durable in the journal before a file is unlinked or moved to the [`SegmentPool`].

use super::directory::read_topic_id;
use super::erasure::ErasureRequests;
use super::index::segment_stem;
use super::open_files::OpenFiles;
use super::pool::SegmentPool;
use super::segment::{base_of_file, remove_files};
use super::{LogState, PartitionLog};
use crate::data_dirs::DataDirIndex;
use millrace_rt::{self as rt, Class, Notify, Semaphore};
use millrace_types::{JournalSequence, Offset, PartitionId};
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
    /// Partitions with a [`SegmentDeleter::blocker`].
    blocked: RefCell<BTreeSet<PartitionId>>,
    blocked_added: Notify,
    /// Ends the `file.delete.delay.ms` of tiered partitions.
    pub space_wanted: Notify,
    /// The directory of the shard's journal and pool.
    home_dir: DataDirIndex,
    pool: SegmentPool,
    open_files: OpenFiles,
    pub erasure: ErasureRequests,
}

impl Default for SegmentDeletions {
    fn default() -> SegmentDeletions {
        SegmentDeletions::new(DataDirIndex::FIRST)
    }
}

impl SegmentDeletions {
    pub fn new(home_dir: DataDirIndex) -> SegmentDeletions {
        SegmentDeletions {
            unlink_lock: Semaphore::new(1),
            blocked: RefCell::default(),
            blocked_added: Notify::new(),
            space_wanted: Notify::new(),
            home_dir,
            pool: SegmentPool::default(),
            open_files: OpenFiles::default(),
            erasure: ErasureRequests::default(),
        }
    }

    pub(super) fn home_dir(&self) -> DataDirIndex {
        self.home_dir
    }

    pub fn pool(&self) -> &SegmentPool {
        &self.pool
    }

    pub fn open_files(&self) -> &OpenFiles {
        &self.open_files
    }

    /// Unlinks one file that `pool` has evicted, at the rate of other deletions.
    pub async fn unlink_evicted(&self, pool: &SegmentPool) {
        let _unlink_guard = self.unlink_lock.acquire(1).await;
        if let Some(bytes) = pool.unlink_evicted().await {
            rt::sleep(pause_after(bytes)).await;
        }
    }

    /// Deletes the files of a dropped segment, or moves its log file to the pool. Returns whether the log file was moved.
    async fn remove_or_recycle(
        &self,
        log: &PartitionLog,
        base: Offset,
        bytes: u64,
    ) -> io::Result<bool> {
        // The segment has left the log, so no further open can begin.
        let is_open = self.open_files.is_open(log.id, base);
        // The file of a corrupt log may have bad sectors.
        let is_corrupt = log.corruption().forget(base) || log.corrupt_from().is_some();
        let moved = if bytes <= log.recycled_bytes_max() && !is_open && !is_corrupt {
            let path = log.dir.join(segment_stem(base)).with_extension("log");
            self.pool.move_in(&path, bytes).await
        } else {
            None
        };
        let removed = remove_files(&log.dir.path(), base).await;
        let is_moved = moved.is_some();
        if let Some(file) = moved {
            self.pool.admit(file, &log.dir.path()).await;
        }
        removed.map(|()| is_moved)
    }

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

/// Base offsets of the segments that have left a log, and whose files are not deleted yet.
#[derive(Default)]
pub(super) struct DroppedSegments(RefCell<BTreeSet<Offset>>);

impl DroppedSegments {
    pub(super) fn contains(&self, base: Offset) -> bool {
        self.0.borrow().contains(&base)
    }

    /// Cancels the pending deletions, whose files are gone.
    pub(super) fn clear(&self) {
        self.0.borrow_mut().clear();
    }
}

/// Drops the deleted segments of a log, and deletes their files.
#[derive(Clone, Copy)]
pub struct SegmentDeleter<'a> {
    log: &'a Rc<PartitionLog>,
    dropped: &'a RefCell<BTreeSet<Offset>>,
}

impl PartitionLog {
    pub fn deleter(self: &Rc<Self>) -> SegmentDeleter<'_> {
        SegmentDeleter {
            log: self,
            dropped: &self.dropped_segments.0,
        }
    }
}

impl SegmentDeleter<'_> {
    /// The journal sequence through which to write back, if the first segment is deleted and takes disk space, but cannot be dropped
    /// because its end is journal-only.
    pub fn blocker(self) -> Option<JournalSequence> {
        self.log.state.borrow().deletion_blocker()
    }

    /// Removes the segments that are entirely below the log start offset. A background task deletes their files after
    /// `file.delete.delay.ms`.
    pub async fn drop_segments(self) {
        let _files_guard = self.log.files_lock.acquire(1).await;
        if self.log.swaps.has_failed() {
            // The file names may belong to a swap that failed halfway, which the next startup finishes.
            return;
        }
        let first_kept = {
            let state = &mut *self.log.state.borrow_mut();
            state
                .segments
                .roll_if_below(state.log_start, state.next_offset, rt::now());
            state.segments.first_kept(state.log_start)
        };
        if let Some(below) = first_kept
            && let Err(error) = self.log.release_references(below).await
        {
            tracing::warn!(dir = %self.log.dir.display(), %error, "cannot drop deleted segments: the journal has failed");
            return;
        }
        let segments: Vec<(Offset, u64)> = {
            let mut state = self.log.state.borrow_mut();
            // The log start may have advanced meanwhile, but the journal may still reference the later segments.
            let segments = first_kept.map_or(Vec::new(), |base| state.segments.drop_before(base));
            if state.deletion_blocker().is_some() {
                self.log.deletions.blocked.borrow_mut().insert(self.log.id);
                self.log.deletions.blocked_added.notify_all();
            }
            segments
        };
        if segments.is_empty() {
            return;
        }
        // The journal may have a carry-over of their last blocks.
        self.log.deletions.erasure.add();
        let bases = segments.iter().map(|(base, _)| *base);
        self.dropped.borrow_mut().extend(bases);
        let delay = Duration::from_millis(self.log.config().file_delete_delay_ms);
        let log = self.log.clone();
        rt::spawn(Class::Background, async move {
            if log.tier.get().is_some() {
                rt::timeout(delay, log.deletions.space_wanted.notified()).await;
            } else {
                rt::sleep(delay).await;
            }
            for (base, bytes) in segments {
                let _unlink_guard = log.deletions.unlink_lock.acquire(1).await;
                let is_pooled = log.deleter().unlink(&[base], Some(bytes)).await;
                if !is_pooled {
                    rt::sleep(pause_after(bytes)).await;
                }
            }
        });
    }

    /// Deletes the files of dropped segments at shutdown, without `file.delete.delay.ms`: no read is in progress, and a startup after
    /// a clean shutdown does not look for orphaned files.
    pub async fn unlink_dropped(self) {
        let bases: Vec<Offset> = self.dropped.borrow().iter().copied().collect();
        if !bases.is_empty() {
            self.unlink(&bases, None).await;
        }
    }

    /// Deletes the files of segments that are no longer part of the log. Given the segments' size in `recyclable_bytes`, offers their
    /// log files to the pool, and returns whether it took any.
    async fn unlink(self, bases: &[Offset], recyclable_bytes: Option<u64>) -> bool {
        let _files_guard = self.log.files_lock.acquire(1).await;
        let unlinked = self.try_unlink(bases, recyclable_bytes).await;
        unlinked.unwrap_or_else(|error| {
            tracing::warn!(dir = %self.log.dir.display(), %error, "cannot remove deleted segments");
            false
        })
    }

    /// Does nothing if the partition was deleted meanwhile: a new topic of the same name reuses the directory and the file names.
    async fn try_unlink(self, bases: &[Offset], recyclable_bytes: Option<u64>) -> io::Result<bool> {
        let is_other_topic = read_topic_id(&self.log.dir.path())
            .await?
            .is_some_and(|id| id != self.log.id.topic);
        if is_other_topic || self.log.status.is_deleted() {
            return Ok(false);
        }
        let mut is_pooled = false;
        for &base in bases {
            if !self.dropped.borrow().contains(&base) {
                continue;
            }
            match recyclable_bytes {
                Some(bytes) => {
                    is_pooled |= self
                        .log
                        .deletions
                        .remove_or_recycle(self.log, base, bytes)
                        .await?
                }
                None => remove_files(&self.log.dir.path(), base).await?,
            }
            self.dropped.borrow_mut().remove(&base);
        }
        Ok(is_pooled)
    }

    /// Deletes the files of segments that were dropped, but not deleted, before the last restart.
    pub async fn remove_orphaned_segments(self) -> io::Result<()> {
        let _files_guard = self.log.files_lock.acquire(1).await;
        if self.log.status.is_deleted() || self.log.swaps.has_failed() {
            return Ok(());
        }
        let entries = rt::fs::list_if_exists(&self.log.dir.path()).await?;
        let orphaned: Vec<Offset> = {
            let (state, dropped) = (self.log.state.borrow(), self.dropped.borrow());
            let is_known =
                |base: &Offset| state.segments.get(*base).is_some() || dropped.contains(base);
            // Corrupt logs keep all files, and retention only drops segments below the log start offset.
            let is_deletable =
                |base: &Offset| state.offline_from.is_none() && *base < state.log_start;
            // The log file goes first, so a crash may leave only the others.
            let bases = entries.iter().filter_map(|entry| base_of_file(&entry.name));
            let orphaned = bases.filter(|b| is_deletable(b) && !is_known(b));
            orphaned.collect::<BTreeSet<_>>().into_iter().collect()
        };
        if orphaned.is_empty() {
            return Ok(());
        }
        self.dropped.borrow_mut().extend(&orphaned);
        self.try_unlink(&orphaned, None).await?;
        Ok(())
    }
}

impl LogState {
    fn deletion_blocker(&self) -> Option<JournalSequence> {
        let first = self.segments.first().filter(|_| self.segments.len() > 1)?;
        if first.next_offset > self.log_start || !first.has_file() {
            return None;
        }
        let journal_only = self.tail.iter().skip(self.tail_written_back);
        let of_first = journal_only.take_while(|entry| entry.base_offset < first.next_offset);
        of_first.last().map(|entry| entry.sequence)
    }
}
