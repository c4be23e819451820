//! Writeback of a shard: copies durable batches from the journal to segments, and writes checkpoints.
//!
//! A journal file is reused only after its records have been flushed in their segments, and the log state derived from them is in a durable
//! checkpoint. Logs on a failed disk are the exception: see [`super::disk_failure`]. For a disk that hangs, see [`super::disk_stalls`].

use super::Partitions;
use super::disk_stalls::Step;
use super::pacer::{FillRate, Pacer};
use crate::shard::Shard;
use futures_lite::future::or;
use millrace_base::error::PartitionError;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::FeatureLevel;
use millrace_rt::{self as rt, Class, Mono, Notify, Semaphore, join_all};
use millrace_storage::checkpoint::{Checkpoint, CheckpointWriter, PartPaths, PartitionState};
use millrace_storage::data_dirs::DataDirIndex;
use millrace_storage::log::PartitionLog;
use millrace_storage::log::directory::claim_directories;
use millrace_storage::log::finalize::{
    RestoredSegments, finalize_active, finalize_closed, preload_restored,
};
use millrace_storage::log::segment::SegmentFiles;
use millrace_storage::log::writeback::{WritebackPass, has_journal_only_segment, is_skipped};
use millrace_storage::log_bounds::LogBoundsFile;
use millrace_types::JournalSequence;
use millrace_types::limits::{SEGMENT_WRITE_BYTES_IN_FLIGHT_MAX, WRITEBACK_PARTITIONS_AT_ONCE};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Partitions written back concurrently: enough to keep the device busy while some wait for a thread to extend a file. With 1,000
/// partitions, eight fall behind the journal, which doubles the p99 of producers.
const WRITEBACK_WORKERS: usize = 32;
/// How long a shutdown keeps starting writeback passes. With the steps before it, this fits the minute that our systemd unit and
/// manifests allow. An earlier kill costs no more than giving up would: a replay of the journal.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(40);
/// Partitions per writeback step at shutdown: about a second's work if each needs a new directory and files.
const SHUTDOWN_STEP_PARTITIONS: usize = 64;
/// How long a new log start offset may be only in the journal. Deletions within this time share a checkpoint.
const LOG_START_CHECKPOINT_DELAY: Duration = Duration::from_secs(5);

/// Where a shutdown left the records that were journal-only.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum StopOutcome {
    WrittenBack,
    /// Writeback ran out of time, or a data directory has failed. The next startup replays the remaining records.
    InJournal,
}

#[derive(Debug, thiserror::Error)]
#[error("the broker is stopping; the remaining records stay in the journal")]
struct ShutdownTimeout;

fn is_shutdown_timeout(result: &io::Result<()>) -> bool {
    let cause = result.as_ref().err().and_then(io::Error::get_ref);
    cause.is_some_and(|cause| cause.is::<ShutdownTimeout>())
}

/// Bounds the writeback of a shard to one data directory.
struct DirectoryWrites {
    /// Serializes writeback passes.
    pass_lock: Semaphore,
    /// Bounds the segment bytes in flight, so that journal flushes stay fast.
    in_flight: Semaphore,
}

pub(super) struct WritebackState {
    /// Logs with journal-only batches.
    dirty: RefCell<Vec<Rc<PartitionLog>>>,
    /// By [`DataDirIndex`].
    directories: Vec<DirectoryWrites>,
    pacer: Pacer,
    /// Serializes checkpoint writes.
    checkpoint_lock: Semaphore,
    checkpoints: CheckpointWriter,
    log_bounds: LogBoundsFile,
    /// Set at shutdown: after this time, writeback stops before its next group of logs or its next pass over rolled segments.
    deadline: Cell<Option<Mono>>,
    /// Set at shutdown: counts the steps that the node has completed.
    shutdown_progress: RefCell<Option<Arc<AtomicU64>>>,
    /// Notified when a journal file has been written back.
    pub(super) written_back: Notify,
}

impl WritebackState {
    pub(super) fn new(directories: usize) -> WritebackState {
        let writes = |_| DirectoryWrites {
            pass_lock: Semaphore::new(1),
            in_flight: Semaphore::new(SEGMENT_WRITE_BYTES_IN_FLIGHT_MAX as u64),
        };
        WritebackState {
            dirty: RefCell::default(),
            directories: (0..directories).map(writes).collect(),
            pacer: Pacer::new(),
            checkpoint_lock: Semaphore::new(1),
            checkpoints: CheckpointWriter::default(),
            log_bounds: LogBoundsFile::default(),
            deadline: Cell::new(None),
            shutdown_progress: RefCell::default(),
            written_back: Notify::new(),
        }
    }

    /// Fails once the shutdown deadline has passed. The error keeps the journal file from being reused.
    fn check_deadline(&self) -> io::Result<()> {
        if self.deadline.get().is_some_and(|at| rt::now() >= at) {
            Err(io::Error::other(ShutdownTimeout))
        } else {
            Ok(())
        }
    }

    pub(super) fn remove_deleted(&self) {
        self.dirty.borrow_mut().retain(|p| !p.status.is_deleted());
    }

    pub(super) fn dirty_partitions(&self) -> usize {
        self.dirty.borrow().len()
    }

    /// Waits for the passes in a directory that have begun or are queued.
    pub(super) async fn wait_for_passes(&self, dir: DataDirIndex) {
        drop(self.directories[dir.0].pass_lock.acquire(1).await);
    }

    pub(super) fn segment_writes(&self, dir: DataDirIndex) -> &Semaphore {
        &self.directories[dir.0].in_flight
    }
}

/// Writes back the logs of a shard, and writes its checkpoints.
pub(crate) struct Writeback<'a> {
    partitions: &'a Partitions,
    shard: &'a Shard,
    state: &'a WritebackState,
}

impl Partitions {
    #[inline]
    pub(crate) fn writeback(&self) -> Writeback<'_> {
        Writeback {
            partitions: self,
            shard: &self.shard,
            state: &self.state.writeback,
        }
    }
}

impl Writeback<'_> {
    /// Queues a log with journal-only batches for writeback.
    #[inline]
    pub(crate) fn mark_dirty(&self, log: &Rc<PartitionLog>) {
        if log.status.mark_dirty() {
            self.state.dirty.borrow_mut().push(log.clone());
        }
    }

    /// Writes back and recycles full journal files, oldest first: one pass over all of them is no faster. Runs until the shard stops.
    pub(crate) async fn run(partitions: Partitions) {
        partitions.writeback().run_loop().await
    }

    /// Writes a checkpoint soon after a log start offset has changed, so that a corrupt commit brings no deleted record back.
    pub(crate) async fn checkpoint_log_starts(partitions: Partitions) {
        let shard = &partitions.shard;
        loop {
            shard.journal.wait_for_log_start().await;
            rt::sleep_until(rt::aligned_deadline(LOG_START_CHECKPOINT_DELAY)).await;
            if shard.stopping.get() || shard.journal.failed() {
                return;
            }
            if let Err(error) = partitions.writeback().write_checkpoint_now(Ok(())).await {
                tracing::warn!(%error, "cannot checkpoint the log start offsets; only the journal has them until the next checkpoint");
            }
        }
    }

    /// `log` is one of those for which an operation has completed.
    fn on_progress(&self, log: Option<&PartitionLog>) {
        if let Some(log) = log {
            self.partitions.disk_stalls().on_progress(log);
        }
        if let Some(progress) = &*self.state.shutdown_progress.borrow() {
            progress.fetch_add(1, Ordering::Relaxed);
        }
    }

    async fn run_loop(&self) {
        let (ring, stalls) = (self.shard.journal.ring(), self.partitions.disk_stalls());
        loop {
            stalls.wait_for_room().await;
            let released = || ring.last_retained().filter(|_| !stalls.has_any());
            let Some(target) = ring.oldest_full().or_else(released) else {
                or(ring.file_filled.notified(), stalls.finished()).await;
                continue;
            };
            let result = self.write_back_through(target).await;
            if is_shutdown_timeout(&result) {
                return;
            }
            let is_new_error = self.partitions.state.disk_space.record_writeback(&result);
            if let Err(error) = result {
                self.diagnose().await;
                if self.shard.journal.failed() {
                    return;
                }
                if is_new_error {
                    tracing::error!(%error, "cannot write back the journal to segments; retrying every second");
                }
                // Wakes parked appends, which are rejected if the journal has no room left.
                self.shard.journal.progressed.notify_all();
                rt::sleep(Duration::from_secs(1)).await;
            }
        }
    }

    async fn write_back_through(&self, target: JournalSequence) -> io::Result<()> {
        self.shard
            .journal
            .wait_durable(target)
            .await
            .map_err(io::Error::other)?;
        if InjectedBug::ReuseJournalFileEarly.is_active() {
            self.shard.journal.ring().recycle(target)
        }
        self.queue_all_due(target);
        let stalls = self.partitions.disk_stalls();
        // The logs of a stalled step are off the queue. This round misses them even if the step ends meanwhile.
        let was_stalled = stalls.has_any();
        let is_complete = self.write_back_queued(target).await?;
        let recycled = if is_complete && !was_stalled {
            let partitions = self.partitions.clone();
            let work = async move { partitions.writeback().recycle_through(target).await };
            stalls.run(Step::Checkpoint, BTreeSet::new(), work).await
        } else {
            None
        };
        match recycled {
            Some(result) => result.map(|()| self.shard.journal.unpin())?,
            None => stalls.retain(target).await?,
        }
        self.state.written_back.notify_all();
        // Wakes the appends that wait for a free journal file.
        self.shard.journal.progressed.notify_all();
        Ok(())
    }

    /// Queues every log with a journal-only entry through `target`. No record may depend on its log having stayed in the queue: a
    /// truncation, for example, gets its entry only after a wait, during which a round may find the log clean.
    fn queue_all_due(&self, target: JournalSequence) {
        for replica in self.partitions.state.replicas.borrow().values() {
            let first = replica.log.first_journal_only();
            if first.is_some_and(|first| first <= target) && !is_skipped(&replica.log) {
                self.mark_dirty(&replica.log);
            }
        }
    }

    /// Writes back the queued logs through `target`, one directory after the other. Returns false if one of them has stalled.
    async fn write_back_queued(&self, target: JournalSequence) -> io::Result<bool> {
        let (home, stalls) = (self.shard.config.home_dir, self.partitions.disk_stalls());
        let mut by_dir: BTreeMap<DataDirIndex, Vec<Rc<PartitionLog>>> = BTreeMap::new();
        for log in self.state.dirty.take() {
            by_dir.entry(stalls.dir_of(&log)).or_default().push(log);
        }
        let at_home = by_dir.remove(&home).unwrap_or_default();
        let mut result = self.write_back_in(home, at_home, target).await;
        let mut is_complete = true;
        for (dir, logs) in by_dir {
            let step = Step::Segments(dir);
            if stalls.defer(step, &logs) {
                self.state.dirty.borrow_mut().extend(logs);
                is_complete = false;
                continue;
            }
            let held = logs.iter().map(|log| log.id).collect();
            let partitions = self.partitions.clone();
            let work = async move {
                partitions
                    .writeback()
                    .write_back_in(dir, logs, target)
                    .await
            };
            match stalls.run(step, held, work).await {
                Some(done) => result = done.and(result),
                None => is_complete = false,
            }
        }
        result.map(|()| is_complete)
    }

    /// Finds out whether a writeback error concerns an entire directory.
    async fn diagnose(&self) {
        let (stalls, partitions) = (self.partitions.disk_stalls(), self.partitions.clone());
        let work = async move {
            partitions.disk_failure().diagnose().await;
            Ok(())
        };
        if !stalls.defer(Step::Diagnosis, &[]) {
            let _ok_or_stalled = stalls.run(Step::Diagnosis, BTreeSet::new(), work).await;
        }
    }

    async fn write_back_in(
        &self,
        dir: DataDirIndex,
        logs: Vec<Rc<PartitionLog>>,
        target: JournalSequence,
    ) -> io::Result<()> {
        let _one_at_a_time = self.state.directories[dir.0].pass_lock.acquire(1).await;
        self.write_back_all(logs, Some(target)).await
    }

    /// Writes a checkpoint and recycles the journal through `target`, to which all online logs must be written back.
    async fn recycle_through(&self, target: JournalSequence) -> io::Result<()> {
        self.write_checkpoint(Some(target + 1), Ok(())).await?;
        self.shard.journal.recycle(target).await;
        self.shard.journal.set_written_back(target);
        // After a stall, no round of writeback waits for this call.
        self.shard.journal.progressed.notify_all();
        Ok(())
    }

    /// Queues a log again if it has journal-only batches left. The caller has taken the log off the queue: a log that is queued twice
    /// would wait for its own `files_lock`.
    fn requeue(&self, log: &Rc<PartitionLog>) {
        log.status.clear_dirty();
        let is_dirty = log.first_journal_only().is_some();
        if is_dirty && !log.status.is_deleted() && !log.status.has_disk_failed() {
            self.mark_dirty(log);
        }
    }

    /// Writes back `logs`, which the caller has taken off the queue, through the journal sequence `through`. A shutdown passes `None`,
    /// which writes back everything and leaves the queue unchanged.
    ///
    /// A pass locks the files of many logs, so passes with common logs could deadlock. The caller holds the `pass_lock` of their directories.
    async fn write_back_all(
        &self,
        logs: Vec<Rc<PartitionLog>>,
        through: Option<JournalSequence>,
    ) -> io::Result<()> {
        let mut result = Ok(());
        let preallocate_bytes = self.partitions.state.disk_space.begin_writeback(logs.len());
        let group_size = WRITEBACK_PARTITIONS_AT_ONCE.min(self.shard.config.open_segments_max);
        // Producers may be waiting for a journal file, so scans are left to the indexer.
        let restored = match through {
            Some(_) => RestoredSegments::Defer,
            None => RestoredSegments::Finalize,
        };
        for group in logs.chunks(group_size) {
            if let Err(error) = self
                .write_back_group(group, through, preallocate_bytes, restored)
                .await
            {
                result = Err(error);
            }
            for log in group {
                log.trim_evicted();
                if through.is_some() {
                    self.requeue(log);
                }
                self.partitions.partition_memory().limit_open_files(log);
            }
            rt::yield_if_needed().await;
        }
        self.partitions.state.disk_space.end_writeback(logs.len());
        result
    }

    /// Writes back a group of logs together, so that they share one wait for the journal and one for their flushes.
    async fn write_back_group(
        &self,
        group: &[Rc<PartitionLog>],
        through: Option<JournalSequence>,
        preallocate_bytes: u64,
        restored: RestoredSegments,
    ) -> io::Result<()> {
        let mut result = Ok(());
        assert!(
            group.len() <= WRITEBACK_PARTITIONS_AT_ONCE,
            "writing back {} partitions at once",
            group.len()
        );
        self.state.check_deadline()?;
        let mut todo = group.to_vec();
        todo.retain(|log| !log.status.has_disk_failed());
        claim_directories(&todo, self.shard.config.file_syncs_max).await?;
        let any = group.first().map(Rc::as_ref);
        self.on_progress(any);
        while !todo.is_empty() {
            let begun = map_concurrently(todo, move |log| async move {
                let begun = WritebackPass::begin(&log, through).await;
                begun.map_err(|error| log_writeback_error(&log, error))
            });
            let passes = collect_ok(begun.await, &mut result).into_iter().flatten();
            let passes: Vec<WritebackPass> = passes.collect();
            passes
                .iter()
                .for_each(|p| p.files().set_preallocation_limit(preallocate_bytes));
            self.wait_carried_durable(&passes).await?;
            let partitions = self.partitions.clone();
            let written = map_concurrently(passes, move |mut pass| {
                let partitions = partitions.clone();
                async move {
                    let writeback = partitions.writeback();
                    let log = pass.log().clone();
                    let pace = |bytes| writeback.pace(&log, bytes, through);
                    let writes = writeback.state.segment_writes(pass.log().dir.data_dir());
                    let written = pass.write(writes, pace).await;
                    written.map_err(|error| log_writeback_error(pass.log(), error))?;
                    Ok(pass)
                }
            });
            let written = collect_ok(written.await, &mut result);
            self.on_progress(any);
            sync_files(&written, self.shard.config.file_syncs_max).await?;
            self.on_progress(any);
            written.iter().try_for_each(WritebackPass::check_flushes)?;
            todo = written.into_iter().map(WritebackPass::finish).collect();
            // A log may have thousands of small segments, each with its own pass. Finalizing them as we go bounds the open files, and
            // leaves little work at the shutdown deadline.
            let rolled: Vec<_> = todo
                .iter()
                .filter(|p| has_journal_only_segment(p))
                .cloned()
                .collect();
            if !rolled.is_empty() {
                let finished = map_concurrently(rolled, move |log| async move {
                    let finished = finalize_closed(&log, restored).await;
                    finished.map_err(|error| log_writeback_error(&log, error))
                });
                collect_ok(finished.await, &mut result);
                todo.iter()
                    .for_each(|p| self.partitions.partition_memory().limit_open_files(p));
                if let Err(timeout) = self.state.check_deadline() {
                    return result.and(Err(timeout));
                }
            }
        }
        let partitions = self.partitions.clone();
        let finished = map_concurrently(group.to_vec(), move |log| {
            let partitions = partitions.clone();
            async move {
                let mut finished = finalize_closed(&log, restored).await;
                if finished.is_ok() && through.is_none() {
                    finished = finalize_active(&log).await;
                }
                partitions.writeback().on_progress(Some(&log));
                finished.map_err(|error| log_writeback_error(&log, error))
            }
        });
        collect_ok(finished.await, &mut result);
        result
    }

    /// The rate by which writes are paced. There is no pacing at shutdown, or while the journal is short of files or memory.
    fn fill_rate(&self, through: Option<JournalSequence>) -> Option<FillRate> {
        let is_urgent = through.is_none()
            || self.shard.stopping.get()
            || self.shard.journal.is_short_of_memory();
        let fill_time = self.shard.journal.ring().fill_time();
        fill_time.filter(|_| !is_urgent).map(|fill_time| FillRate {
            file_bytes: self.shard.config.journal_file_bytes,
            fill_time,
        })
    }

    /// Waits for the turn of a write of up to `bytes`, and returns how many bytes it may have.
    async fn pace(
        &self,
        log: &PartitionLog,
        bytes: usize,
        through: Option<JournalSequence>,
    ) -> usize {
        self.on_progress(Some(log));
        let Some(rate) = self.fill_rate(through) else {
            return bytes;
        };
        let (bytes, now) = (bytes.min(rate.step_bytes()), rt::now());
        let turn = self.state.pacer.reserve(bytes, rate, now);
        if turn > now {
            rt::sleep_until(turn).await;
        }
        bytes
    }

    /// Waits until the partial blocks that `passes` copied to the journal are durable. Journal files may only become free through these
    /// passes, so meanwhile the ring may grow by the backlog that precedes the blocks.
    async fn wait_carried_durable(&self, passes: &[WritebackPass]) -> io::Result<()> {
        let Some(last) = passes
            .iter()
            .filter_map(WritebackPass::carry_over_sequence)
            .max()
        else {
            return Ok(());
        };
        let bytes = self.shard.journal.backlog_bytes() as u64;
        let _urgent = self.shard.journal.ring().growth_permit(bytes);
        self.shard
            .journal
            .wait_durable(last)
            .await
            .map_err(io::Error::other)
    }

    /// Writes a checkpoint, unless the preceding writeback failed (`written_back`). Replay starts at `replay_from`, by default at the first
    /// journal-only entry.
    async fn write_checkpoint(
        &self,
        replay_from: Option<JournalSequence>,
        written_back: io::Result<()>,
    ) -> io::Result<()> {
        written_back?;
        // Shutdown, compaction and writeback may checkpoint concurrently, and they share one temporary file.
        let _one_at_a_time = self.state.checkpoint_lock.acquire(1).await;
        self.partitions.disk_failure().prepare_checkpoint().await?;
        let first_needed = self.first_journal_only();
        let replay_from = replay_from.unwrap_or(first_needed);
        assert!(
            replay_from <= first_needed,
            "a checkpoint with a replay from {replay_from:?} would skip the journal-only entry at {first_needed:?}"
        );
        let swaps = self.partitions.cleaner().swap_files();
        let mut logs: Vec<Rc<PartitionLog>> = self.partitions.logs();
        logs.sort_by_key(|log| log.id);
        let states: Vec<PartitionState> = logs.iter().map(|p| p.checkpoint_state()).collect();
        let checkpoint = Checkpoint {
            journal: self.shard.journal_id,
            generation: self.shard.generation,
            replay_from,
            partitions: states,
        };
        let journal_dir = self.shard.journal.ring().dir();
        self.state
            .log_bounds
            .update(journal_dir, &checkpoint)
            .await?;
        let bytes = self.store(&checkpoint).await?;
        self.on_progress(None);
        self.partitions.state.disk_space.set_checkpoint_bytes(bytes);
        for (log, state) in logs.iter().zip(checkpoint.partitions) {
            log.on_checkpoint(&state);
        }
        self.partitions.cleaner().retire_swaps(&swaps).await
    }

    /// Returns the size of the checkpoint. The first and the last of a generation have no parts: a cleanly stopped node can then tell which
    /// replicas a lost home directory had.
    async fn store(&self, checkpoint: &Checkpoint) -> io::Result<u64> {
        let (shard, config) = (self.shard, &self.shard.config);
        let may_split = shard.borrow_image().feature_level >= FeatureLevel::V6
            && !self.partitions.disk_space().is_recovering()
            && !shard.stopping.get()
            && !shard.journal.failed();
        let path = Checkpoint::path(&config.data_dir, shard.generation, shard.index);
        let home_dir = config.data_dirs.path(config.home_dir);
        let parts = PartPaths::new(home_dir, shard.generation, shard.index);
        let writer = &self.state.checkpoints;
        writer.write(checkpoint, &path, &parts, may_split).await
    }

    /// The sequence of the first journal-only entry of an online log, or the next sequence if there is none.
    fn first_journal_only(&self) -> JournalSequence {
        let replicas = self.partitions.state.replicas.borrow();
        let journal_only = replicas
            .values()
            .filter(|replica| !is_skipped(&replica.log))
            .filter_map(|replica| replica.log.first_journal_only());
        journal_only
            .min()
            .unwrap_or(self.shard.journal.next_sequence())
    }

    /// Writes a checkpoint whose replay starts at the first journal-only entry.
    pub(crate) async fn write_checkpoint_now(
        &self,
        written_back: io::Result<()>,
    ) -> io::Result<()> {
        self.write_checkpoint(None, written_back).await
    }

    /// Writes back one log through the journal sequence `through`, and finalizes its closed segments.
    pub(super) async fn write_back_one(
        &self,
        log: &Rc<PartitionLog>,
        through: JournalSequence,
    ) -> io::Result<()> {
        let _files = preload_restored(log).await;
        let directory = &self.state.directories[self.partitions.disk_stalls().dir_of(log).0];
        let _one_at_a_time = directory.pass_lock.acquire(1).await;
        let preallocate_bytes = self.partitions.state.disk_space.begin_writeback(1);
        let group = [log.clone()];
        let done = self
            .write_back_group(
                &group,
                Some(through),
                preallocate_bytes,
                RestoredSegments::Finalize,
            )
            .await;
        self.partitions.state.disk_space.end_writeback(1);
        self.partitions.partition_memory().limit_open_files(log);
        if log.status.has_disk_failed() {
            return Err(io::Error::other(PartitionError::DiskFailed));
        }
        done
    }

    /// Writes back as much as the shutdown deadline allows, writes the final checkpoint and stops the journal. The shard must already be
    /// rejecting appends.
    pub(crate) async fn close(&self, progress: Arc<AtomicU64>) -> io::Result<StopOutcome> {
        self.state.shutdown_progress.replace(Some(progress));
        assert!(
            self.shard.stopping.get(),
            "shard {} is closed while it accepts appends",
            self.shard.index
        );
        let disk_failure = self.partitions.disk_failure();
        let mut closed = self.write_back_and_stop().await;
        if closed.is_err() {
            disk_failure.diagnose().await;
            if disk_failure.has_home_failed() {
                return Ok(StopOutcome::InJournal);
            }
            if disk_failure.has_any_failed() {
                // The logs that caused the error may have gone offline since.
                closed = self.write_back_and_stop().await;
            }
        }
        if disk_failure.has_any_failed() && !InjectedBug::CleanStopAfterDiskFailure.is_active() {
            return closed.and(Ok(StopOutcome::InJournal));
        }
        closed
    }

    async fn write_back_and_stop(&self) -> io::Result<StopOutcome> {
        self.shard
            .journal
            .wait_all_durable()
            .await
            .map_err(io::Error::other)?;
        let all: Vec<Rc<PartitionLog>> = self.partitions.logs();
        self.state.deadline.set(Some(rt::now() + SHUTDOWN_TIMEOUT));
        let (mut written_back, mut left) = (Ok(()), all.len());
        for group in all.chunks(SHUTDOWN_STEP_PARTITIONS) {
            let mut pass_locks = Vec::new();
            for directory in &self.state.directories {
                pass_locks.push(directory.pass_lock.acquire(1).await);
            }
            let done = self.write_back_all(group.to_vec(), None).await;
            if is_shutdown_timeout(&done) {
                break;
            }
            written_back = written_back.and(done);
            left -= group.len();
        }
        self.write_checkpoint_now(written_back).await?;
        self.shard.journal.stop();
        if left == 0 {
            return Ok(StopOutcome::WrittenBack);
        }
        tracing::info!(
            shard = self.shard.index,
            partitions = left,
            "shutdown ran out of time to write back all partitions; the next startup replays the journal"
        );
        Ok(StopOutcome::InJournal)
    }
}

/// Runs `step` on every item, on up to [`WRITEBACK_WORKERS`] tasks. Returns the results in no particular order.
async fn map_concurrently<T: 'static, R: 'static, F: Future<Output = R> + 'static>(
    items: Vec<T>,
    step: impl Fn(T) -> F + Clone + 'static,
) -> Vec<R> {
    let workers = WRITEBACK_WORKERS.min(items.len());
    let work = Rc::new(RefCell::new(items));
    let workers: Vec<_> = (0..workers)
        .map(|_| {
            let (work, step) = (work.clone(), step.clone());
            // With the share of background work, a busy core would fill the journal, and then stall all appends.
            rt::spawn_joined(Class::Storage, async move {
                let mut results = Vec::new();
                loop {
                    let next = work.borrow_mut().pop();
                    let Some(item) = next else { return results };
                    results.push(step(item).await);
                    rt::yield_if_needed().await;
                }
            })
        })
        .collect();
    let mut results = Vec::new();
    for worker in workers {
        results.append(&mut worker.await);
    }
    results
}

/// Returns the `Ok` values, and stores the last error in `result`.
fn collect_ok<T>(results: Vec<io::Result<T>>, result: &mut io::Result<()>) -> Vec<T> {
    let mut kept = Vec::with_capacity(results.len());
    for one in results {
        match one {
            Ok(value) => kept.push(value),
            Err(error) => *result = Err(error),
        }
    }
    kept
}

fn log_writeback_error(log: &PartitionLog, error: io::Error) -> io::Error {
    let dir = log.dir.display();
    match rt::ResourceShortage::of(&error) {
        // A resource shortage affects every partition, so the writeback loop logs it once.
        Some(_) => tracing::debug!(partition = %dir, %error, "cannot write back the partition"),
        None => tracing::error!(partition = %dir, %error, "cannot write back the partition"),
    }
    error
}

/// Flushes the files that `passes` wrote. A file system with more than `each_max` of these segments is synced as a whole instead.
async fn sync_files(passes: &[WritebackPass], each_max: usize) -> io::Result<()> {
    let mut devices: BTreeMap<u64, Vec<&SegmentFiles>> = BTreeMap::new();
    for files in passes
        .iter()
        .map(WritebackPass::files)
        .filter(|f| f.needs_sync())
    {
        devices.entry(files.device()).or_default().push(files);
    }
    for files in devices.into_values() {
        if files.len() > each_max {
            rt::fs::sync_file_system(files[0].dir()).await?;
            // Not every file system flushes the device cache on `syncfs`.
            files[0].flush_log().await?;
            files.iter().for_each(|f| f.mark_synced());
        } else {
            // Concurrently, so that one device flush covers all files.
            let synced = join_all(files.into_iter().map(|f| f.sync())).await;
            synced.into_iter().collect::<io::Result<()>>()?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
