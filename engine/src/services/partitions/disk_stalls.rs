//! Keeps a stalled disk from blocking the shards whose journal is on another one.
//!
//! Writeback depends on other disks for the segments of moved replicas, and for the checkpoint. Each such [`Step`] runs as a task. If
//! a step makes no progress while appends wait, writeback continues without it: the journal [retains](millrace_storage::journal::Journal::retain)
//! its files instead of recycling them. Nothing is stored about a stall, so a crash only replays a longer journal.
//!
//! If the journal itself is blocked, its shard rejects appends. A request that waited would hold up the later responses on its connection,
//! including those for partitions on other disks.

use super::Partitions;
use crate::shard::Shard;
use millrace_rt::{self as rt, Class, Notified, Notify};
use millrace_storage::data_dirs::DataDirIndex;
use millrace_storage::log::PartitionLog;
use millrace_storage::log::io_progress::SegmentActivity;
use millrace_types::{JournalSequence, PartitionId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// A step is stalled after this long without progress. A busy disk must not reach it, as the appends to its replicas are then rejected.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A part of the writeback of a journal file that may wait for a disk other than the journal's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Step {
    Segments(DataDirIndex),
    /// Writes to the first directory, and probes those with moved replicas.
    Checkpoint,
    /// Probes the directories after an error.
    Diagnosis,
}

#[derive(Default)]
pub(super) struct DiskStallsState {
    /// The steps that writeback no longer waits for, each with the logs that it holds up.
    stalled: RefCell<BTreeMap<Step, BTreeSet<PartitionId>>>,
    /// See [`DiskStalls::expose`].
    exposed: RefCell<BTreeMap<PartitionId, DataDirIndex>>,
    /// Counts the I/O operations of each step.
    progress: RefCell<BTreeMap<Step, u64>>,
    finished: Notify,
    is_journal_blocked: Cell<bool>,
}

/// See [`DiskStalls::expose`].
pub(super) struct Exposure<'a> {
    state: &'a DiskStallsState,
    id: PartitionId,
}

impl Drop for Exposure<'_> {
    fn drop(&mut self) {
        self.state.exposed.borrow_mut().remove(&self.id);
    }
}

/// Runs the writeback steps of a shard that depend on other disks.
pub(super) struct DiskStalls<'a> {
    partitions: &'a Partitions,
    shard: &'a Shard,
    state: &'a DiskStallsState,
}

impl Partitions {
    pub(super) fn disk_stalls(&self) -> DiskStalls<'_> {
        DiskStalls {
            partitions: self,
            shard: &self.shard,
            state: &self.state.disk_stalls,
        }
    }

    /// Whether the journal waits for its own disk, or for a stalled one because it cannot grow further.
    pub(crate) fn is_journal_waiting(&self) -> bool {
        let journal = &self.shard.journal;
        journal.flush_progress().is_waiting
            || (self.disk_stalls().is_out_of_room() && journal.is_full())
    }

    #[inline]
    pub(crate) fn is_journal_blocked(&self) -> bool {
        self.state.disk_stalls.is_journal_blocked.get()
    }

    /// Starts or stops rejecting all appends of the shard.
    pub(crate) fn set_journal_blocked(&self, is_blocked: bool) {
        let was_blocked = &self.state.disk_stalls.is_journal_blocked;
        if was_blocked.replace(is_blocked) == is_blocked {
            return;
        }
        let (shard, config) = (self.shard.index, &self.shard.config);
        if is_blocked {
            tracing::error!(
                shard, data_dir = %config.data_dirs.path(config.home_dir).display(),
                "the journal is blocked by a stalled disk: all replicas of the shard reject appends (KAFKA_STORAGE_ERROR) until the \
                 disk responds. Check the disks and `dmesg`"
            );
            // Wakes the parked appends, which are now rejected.
            self.shard.journal.progressed.notify_all();
        } else {
            tracing::info!(shard, "the journal accepts appends again");
        }
    }

    /// The shard's I/O on each disk. A stall counts as a write in flight, because the operation that hangs may be none on a segment.
    pub(crate) fn disk_activity(&self) -> SegmentActivity {
        let (dirs, stalled) = (
            &self.shard.config.data_dirs,
            self.state.disk_stalls.stalled.borrow(),
        );
        let mut activity = self.segment_io().activity();
        activity.resize(dirs.count(), Default::default());
        for (dir, [_, writes]) in dirs.indexes().zip(&mut activity) {
            let is_stalled = stalled.contains_key(&Step::Segments(dir))
                || self.disk_space().is_unresponsive(dir);
            writes.in_flight += u32::from(is_stalled);
        }
        activity
    }
}

impl<'a> DiskStalls<'a> {
    /// The directory for which the writeback of a log may have to wait.
    pub(super) fn dir_of(&self, log: &PartitionLog) -> DataDirIndex {
        let own = log.dir.data_dir();
        let exposed = self.state.exposed.borrow().get(&log.id).copied();
        let is_at_home = own == self.shard.config.home_dir;
        exposed.filter(|_| is_at_home).unwrap_or(own)
    }

    /// Lets the caller access `dir` under the `files_lock` of a log: until the guard is dropped, the log is written back with those in `dir`.
    pub(super) async fn expose(&self, log: &PartitionLog, dir: DataDirIndex) -> Exposure<'a> {
        let home = self.shard.config.home_dir;
        let guard = Exposure {
            state: self.state,
            id: log.id,
        };
        if dir != home && log.dir.data_dir() == home {
            self.state.exposed.borrow_mut().insert(log.id, dir);
            self.partitions.state.writeback.wait_for_passes(home).await;
        }
        guard
    }

    pub(super) fn on_progress(&self, log: &PartitionLog) {
        let mut progress = self.state.progress.borrow_mut();
        *progress
            .entry(Step::Segments(self.dir_of(log)))
            .or_default() += 1;
    }

    /// Whether the shard depends on a disk other than its journal's.
    fn has_other_disks(&self) -> bool {
        self.shard.config.home_dir != DataDirIndex::FIRST || self.partitions.placement().any_away()
    }

    pub(super) fn has_any(&self) -> bool {
        !self.state.stalled.borrow().is_empty()
    }

    /// Whether a partition must accept no appends, which would stay in memory until the stall ends.
    pub(super) fn affects(&self, id: PartitionId) -> bool {
        let affects = |(step, held): (&Step, &BTreeSet<PartitionId>)| {
            let dir = self.partitions.placement().data_dir_of(id);
            held.contains(&id) || *step == Step::Segments(dir)
        };
        self.state.stalled.borrow().iter().any(affects)
    }

    /// Resolves when a step ends.
    pub(super) fn finished(&self) -> Notified {
        self.state.finished.notified()
    }

    /// If `step` is stalled, records that `logs` wait for it and returns true.
    pub(super) fn defer(&self, step: Step, logs: &[Rc<PartitionLog>]) -> bool {
        let mut stalled = self.state.stalled.borrow_mut();
        let held = stalled.get_mut(&step);
        held.map(|held| held.extend(logs.iter().map(|log| log.id)))
            .is_some()
    }

    /// Whether a step is stalled and the journal can retain no further file.
    pub(super) fn is_out_of_room(&self) -> bool {
        self.has_any() && !self.shard.journal.ring().may_retain()
    }

    pub(super) async fn wait_for_room(&self) {
        let mut has_logged = false;
        while self.is_out_of_room() {
            if !std::mem::replace(&mut has_logged, true) {
                tracing::error!(
                    shard = self.shard.index,
                    "the journal cannot grow further: all partitions of the shard wait for the stalled disk"
                );
            }
            let _finished_or_due = rt::timeout(STALL_TIMEOUT, self.finished()).await;
        }
    }

    /// Runs a step on the partitions `held`. Returns `None` if it stalls, in which case it continues in the background.
    pub(super) async fn run(
        &self,
        step: Step,
        held: BTreeSet<PartitionId>,
        work: impl Future<Output = io::Result<()>> + 'static,
    ) -> Option<io::Result<()>> {
        if !matches!(step, Step::Segments(_)) && !self.has_other_disks() {
            return Some(work.await);
        }
        let outcome = Rc::new(Cell::new(None));
        let (partitions, task_outcome) = (self.partitions.clone(), outcome.clone());
        rt::spawn(Class::Storage, async move {
            let result = work.await;
            partitions.disk_stalls().on_finished(step, &result);
            task_outcome.set(Some(result));
        });
        let journal = &self.shard.journal;
        let count = || self.state.progress.borrow().get(&step).copied();
        let (mut progress, mut progressed_at) = (count(), rt::now());
        loop {
            let _finished_or_due = rt::timeout(CHECK_INTERVAL, self.finished()).await;
            if let Some(result) = outcome.take() {
                return Some(result);
            }
            if std::mem::replace(&mut progress, count()) != count() {
                progressed_at = rt::now();
            }
            // A step also waits for the journal, whose own disk may be the slow one.
            let blocks_appends = journal.is_full() && !journal.flush_progress().is_waiting;
            // A replay cannot be rejected, so its records would fill the memory.
            if blocks_appends
                && !self.partitions.disk_space().is_recovering()
                && rt::now() - progressed_at >= STALL_TIMEOUT
                && journal.ring().may_retain()
            {
                self.log_stall(step);
                self.state.stalled.borrow_mut().insert(step, held);
                return None;
            }
        }
    }

    pub(super) fn log_stalled_dir(&self, dir: DataDirIndex) {
        tracing::warn!(
            shard = self.shard.index, data_dir = %self.shard.config.data_dirs.path(dir).display(),
            "a data directory has stalled: the shard's replicas in it reject appends (KAFKA_STORAGE_ERROR), and the journal grows \
             until it responds. Check the disk and `dmesg`"
        );
    }

    pub(super) fn log_recovery(&self) {
        let shard = self.shard.index;
        tracing::info!(shard, "a stalled data directory responds again");
    }

    fn log_stall(&self, step: Step) {
        let shard = self.shard.index;
        match step {
            Step::Segments(dir) => self.log_stalled_dir(dir),
            Step::Checkpoint | Step::Diagnosis => tracing::warn!(
                shard,
                "writeback waits for the first data directory or for one with a moved replica: the journal grows until it responds. \
                 Check the disks and `dmesg`"
            ),
        }
    }

    fn on_finished(&self, step: Step, result: &io::Result<()>) {
        if self.state.stalled.borrow_mut().remove(&step).is_some() {
            let shard = self.shard.index;
            match result {
                Ok(()) => self.log_recovery(),
                Err(error) => {
                    tracing::warn!(shard, %error, "stalled writeback has failed; retrying")
                }
            }
        }
        self.state.finished.notify_all();
    }

    /// Lets appends continue although the journal through `target` cannot be recycled.
    pub(super) async fn retain(&self, target: JournalSequence) -> io::Result<()> {
        let logs = self.partitions.logs();
        let needed = || logs.iter().flat_map(|log| log.journal_only_sequences());
        self.shard.journal.retain(target, needed).await
    }
}
