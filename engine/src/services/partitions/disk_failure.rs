//! Detects the failure of a data directory other than the first, and takes the replicas that depend on it offline until a restart.
//!
//! A directory has failed if a journal in it has, if it disappears or becomes read-only, or if a small file cannot be written to it after
//! a read or a writeback has failed. A bad segment and a full disk do not count.
//!
//! Nothing about the failure is stored, so a restart with a working disk recovers as after a crash:
//!
//! - A shard whose home directory has failed writes no further checkpoint, and its last one stays valid.
//! - Any other shard saves the [stranded] entries of its offline logs before a checkpoint skips them.

use super::Partitions;
use crate::shard::Shard;
use millrace_base::injected_bug::InjectedBug;
use millrace_rt::fs::Space;
use millrace_rt::{self as rt, Class, Notified, Notify, ResourceShortage, Semaphore};
use millrace_storage::data_dirs::{DataDirIndex, DataDirs};
use millrace_storage::log::PartitionLog;
use millrace_storage::log::stranded::{self, StrandedFiles};
use millrace_storage::manifest::DIRECTORY_FILE;
use millrace_types::{JournalSequence, Offset, PartitionId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

/// How often shard 0 checks each directory, and the shortest interval between two probes after read errors.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A failure lasts until a restart, so a probe has to fail this many times in a row.
const PROBE_ATTEMPTS: u32 = 3;
const PROBE_BACKOFF: Duration = Duration::from_millis(100);
/// The holder of a log's `files_lock` may itself wait for a checkpoint. The checkpoint fails after this time, and is retried.
const FILES_LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of one of several data directories.
#[derive(Clone, Debug)]
pub struct DataDirStatus {
    pub path: PathBuf,
    /// Why the directory has failed; `None` while it is online.
    pub failure: Option<String>,
    /// The size of its file system at the last check; `None` before the first, and after a failure.
    pub space: Option<Space>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Probe {
    /// The directory is still mounted, and not read-only.
    Presence,
    /// In addition, a file can be written and flushed.
    Write,
}

pub(super) struct DiskFailureState {
    /// Set after recovery, and only with several directories. Until then, every failure is fatal.
    is_started: Cell<bool>,
    /// Notified when replicas have gone offline.
    changed: Notify,
    /// Serializes the use of this shard's probe file.
    probe_lock: Semaphore,
    /// Offline logs whose stranded entries are not saved yet, each with the offset at which saving continues.
    unsaved: RefCell<VecDeque<(Rc<PartitionLog>, Offset)>>,
    /// The number of files with stranded entries.
    stranded_files: Cell<u64>,
    /// Only on shard 0.
    spaces: RefCell<BTreeMap<DataDirIndex, Space>>,
}

impl DiskFailureState {
    pub(super) fn new() -> DiskFailureState {
        DiskFailureState {
            is_started: Cell::new(false),
            changed: Notify::new(),
            probe_lock: Semaphore::new(1),
            unsaved: RefCell::default(),
            stranded_files: Cell::new(0),
            spaces: RefCell::default(),
        }
    }
}

/// Handles the failure of data directories for one shard.
pub(crate) struct DiskFailure<'a> {
    partitions: &'a Partitions,
    shard: &'a Shard,
    dirs: &'a DataDirs,
    state: &'a DiskFailureState,
}

impl Partitions {
    pub(crate) fn disk_failure(&self) -> DiskFailure<'_> {
        DiskFailure {
            partitions: self,
            shard: &self.shard,
            dirs: &self.shard.config.data_dirs,
            state: &self.state.disk_failure,
        }
    }
}

impl DiskFailure<'_> {
    /// Begins to watch the directories of a node that has several. Called after recovery.
    pub(crate) fn start(&self) {
        assert!(self.dirs.count() > 1, "the only directory cannot fail");
        self.state.is_started.set(true);
        let home = self.shard.config.home_dir;
        if home != DataDirIndex::FIRST {
            let shard = Rc::downgrade(&self.partitions.shard);
            // Runs in the step in which the journal fails, so that `write.caching` cannot acknowledge another batch.
            let on_failure = move |reason: &str| {
                if let Some(shard) = shard.upgrade() {
                    shard.partitions().disk_failure().fail(home, reason);
                }
            };
            self.shard.journal.set_on_failure(Box::new(on_failure));
        }
        rt::spawn(
            Class::Background,
            probe_after_read_errors(self.partitions.clone()),
        );
        if self.shard.index == 0 {
            // A task for each, so that a disk that hangs does not delay the checks of the others.
            for dir in self.dirs.indexes() {
                rt::spawn(Class::Background, watch(self.partitions.clone(), dir));
            }
        }
        self.apply();
    }

    /// Resolves when further replicas of this shard have gone offline.
    pub(crate) fn changed(&self) -> Notified {
        self.state.changed.notified()
    }

    fn has_failed(&self, dir: DataDirIndex) -> bool {
        self.dirs.failure(dir).is_some()
    }

    /// Whether any directory of the node has failed.
    pub(crate) fn has_any_failed(&self) -> bool {
        self.dirs.indexes().any(|dir| self.has_failed(dir))
    }

    /// Whether the directory of this shard's journal has failed, so that all replicas of the shard are offline.
    pub(crate) fn has_home_failed(&self) -> bool {
        self.has_failed(self.shard.config.home_dir)
    }

    /// Whether a log of this shard with its segments in `dir` has to be offline.
    pub(super) fn affects(&self, dir: DataDirIndex) -> bool {
        self.state.is_started.get() && (self.has_home_failed() || self.has_failed(dir))
    }

    /// Whether this node's replica is offline. For a partition of another shard, only that shard's home directory is considered.
    pub(crate) fn is_offline(&self, id: PartitionId) -> bool {
        if !self.has_any_failed() {
            return false;
        }
        if !self.shard.owns(id) {
            return self.has_failed(self.dirs.home_of(self.shard.owner_of(id)));
        }
        match self.partitions.find(id) {
            Some(replica) => replica.log.status.has_disk_failed(),
            None => self.affects(self.partitions.placement().data_dir_of(id)),
        }
    }

    /// The partitions whose replica on this shard is offline, whether it is in memory or not.
    pub(crate) fn offline_partitions(&self) -> Vec<PartitionId> {
        if !self.has_any_failed() {
            return Vec::new();
        }
        let mut owned = self.shard.owned_partitions();
        owned.retain(|id| self.is_offline(*id));
        owned
    }

    /// The state of every directory; the unused ones come last, as failed. Empty except on shard 0 of a node with several directories.
    pub(crate) fn statuses(&self) -> Vec<DataDirStatus> {
        if self.shard.index != 0 || self.dirs.count() + self.dirs.unused.len() == 1 {
            return Vec::new();
        }
        let spaces = self.state.spaces.borrow();
        let status = |dir: DataDirIndex| DataDirStatus {
            path: self.dirs.path(dir).to_path_buf(),
            failure: self.dirs.failure(dir).map(str::to_string),
            space: spaces.get(&dir).copied().filter(|_| !self.has_failed(dir)),
        };
        let unused = self.dirs.unused.iter().map(|(path, why)| DataDirStatus {
            path: path.clone(),
            failure: Some(why.clone()),
            space: None,
        });
        self.dirs.indexes().map(status).chain(unused).collect()
    }

    /// Marks a directory as failed, and tells every shard.
    fn fail(&self, dir: DataDirIndex, reason: &str) {
        assert_ne!(dir, DataDirIndex::FIRST, "its failure is fatal: {reason}");
        if self.dirs.mark_failed(dir, reason.to_string()) {
            tracing::error!(
                data_dir = %self.dirs.path(dir).display(), reason,
                "a data directory has failed: its replicas are offline (KAFKA_STORAGE_ERROR), and all others continue. Check the disk \
                 and `dmesg`, repair or replace the disk, then restart the broker"
            );
            for other in (0..self.shard.shards).filter(|other| *other != self.shard.index) {
                let apply = |shard: &Rc<Shard>| shard.partitions().disk_failure().apply();
                self.shard.calls.notify(other, apply);
            }
        }
        self.apply();
    }

    /// Takes the replicas offline that depend on a failed directory, and ends the journal if it is in one.
    fn apply(&self) {
        if !self.has_any_failed() {
            return;
        }
        let home_failure = self.dirs.failure(self.shard.config.home_dir);
        for replica in self.partitions.replicas() {
            if replica.log.status.has_disk_failed() || !self.affects(replica.log.dir.data_dir()) {
                continue;
            }
            replica.take_offline();
            if home_failure.is_none() && !InjectedBug::StrandedEntriesDropped.is_active() {
                let mut unsaved = self.state.unsaved.borrow_mut();
                unsaved.push_back((replica.log.clone(), Offset::NONE));
            }
        }
        if let Some(reason) = home_failure {
            self.shard.journal.abort(reason);
        }
        self.state.changed.notify_all();
    }

    /// The directories that hold this shard's journal or segments, and whose failure the node survives.
    fn dirs_in_use(&self) -> BTreeSet<DataDirIndex> {
        if !self.state.is_started.get() {
            return BTreeSet::new();
        }
        let mut dirs = BTreeSet::from([self.shard.config.home_dir]);
        self.partitions.placement().for_each_away(|dir| {
            dirs.insert(dir);
        });
        dirs.remove(&DataDirIndex::FIRST);
        dirs
    }

    /// Finds out whether an I/O error of this shard concerns an entire directory, and fails that directory.
    pub(super) async fn diagnose(&self) {
        for dir in self.dirs_in_use() {
            self.probe(dir, Probe::Write).await;
        }
        // A log may have moved to a directory just as that failed.
        self.apply();
    }

    async fn probe(&self, dir: DataDirIndex, probe: Probe) {
        for attempt in 1..=PROBE_ATTEMPTS {
            if self.has_failed(dir) {
                return;
            }
            match self.probe_once(dir, probe).await {
                Ok(()) => return,
                // The operation that needs the resource reports the shortage, and is retried.
                Err(error) if ResourceShortage::of(&error).is_some() => return,
                Err(error) if attempt == PROBE_ATTEMPTS => {
                    self.fail(dir, &format!("cannot access the directory: {error}"));
                }
                Err(_) => rt::sleep(PROBE_BACKOFF).await,
            }
        }
    }

    async fn probe_once(&self, dir: DataDirIndex, probe: Probe) -> io::Result<()> {
        let root = self.dirs.path(dir);
        // The mount point of an unmounted disk is an empty, writable directory.
        let identity = root.join(DIRECTORY_FILE);
        rt::fs::stat(&identity).await?;
        if rt::fs::is_read_only(&identity).await {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        if probe == Probe::Write {
            let _one_at_a_time = self.state.probe_lock.acquire(1).await;
            let file = root.join(format!("write-probe-{}", self.shard.index));
            rt::fs::write_atomic(&file, b"probe\n").await?;
            rt::fs::remove_file(&file).await?;
        }
        Ok(())
    }

    /// Makes it safe for a checkpoint, taken before the next await, to ignore the journal-only batches of offline logs.
    ///
    /// # Errors
    /// The home directory has failed, or stranded entries cannot be saved. No checkpoint may be written.
    pub(super) async fn prepare_checkpoint(&self) -> io::Result<()> {
        // Writeback takes the missing files of an unmounted disk for corruption, and must not get that into a checkpoint.
        for dir in self.dirs_in_use() {
            self.probe(dir, Probe::Presence).await;
        }
        while !self.state.unsaved.borrow().is_empty() {
            self.save_stranded().await?;
        }
        if self.has_home_failed() && !InjectedBug::CheckpointAfterDiskFailure.is_active() {
            return Err(io::Error::other("the journal's data directory has failed"));
        }
        Ok(())
    }

    /// Writes one file of stranded entries. The caller holds the lock for checkpoints.
    async fn save_stranded(&self) -> io::Result<()> {
        let unsaved = self.state.unsaved.borrow().clone();
        let mut last = JournalSequence::NONE;
        for (log, _) in &unsaved {
            // A writeback pass or a truncation may be in progress. Later ones find the log offline.
            let idle = rt::timeout(FILES_LOCK_TIMEOUT, log.files_lock.acquire(1)).await;
            drop(idle.ok_or_else(|| {
                io::Error::other("the files of an offline replica are still in use")
            })?);
            last = last.max(log.last_sequence().unwrap_or(JournalSequence::NONE));
        }
        let journal = &self.shard.journal;
        {
            // No journal file becomes free before this checkpoint.
            let _urgent = journal.ring().growth_permit(journal.backlog_bytes() as u64);
            journal.wait_durable(last).await.map_err(io::Error::other)?;
        }
        let (mut entries, mut completed, mut resume) = (Vec::new(), 0, None);
        for (log, from) in &unsaved {
            if !log.status.is_deleted() {
                resume = stranded::encode(log, *from, &mut entries);
            }
            if resume.is_some() {
                break;
            }
            completed += 1;
        }
        if !entries.is_empty() {
            let files = StrandedFiles {
                data_dir: &self.shard.config.data_dir,
                generation: self.shard.generation,
                journal: self.shard.journal_id,
            };
            let number = self.state.stranded_files.get();
            files.write(number, entries).await?;
            self.state.stranded_files.set(number + 1);
        }
        let mut left = self.state.unsaved.borrow_mut();
        left.drain(..completed);
        if let Some(offset) = resume {
            left[0].1 = offset;
        }
        Ok(())
    }
}

/// Notices the failure of an idle directory, and measures its space. The timer shares its instants with the shard's other periodic tasks.
async fn watch(partitions: Partitions, dir: DataDirIndex) {
    let this = partitions.disk_failure();
    while !this.shard.stopping.get() && !this.has_failed(dir) {
        match rt::fs::space(this.dirs.path(dir)).await {
            Ok(space) => {
                this.state.spaces.borrow_mut().insert(dir, space);
            }
            Err(error) => {
                let data_dir = this.dirs.path(dir).display();
                tracing::debug!(%data_dir, %error, "cannot measure a data directory");
            }
        }
        if dir != DataDirIndex::FIRST {
            this.probe(dir, Probe::Presence).await;
        }
        rt::sleep_until(rt::aligned_deadline(CHECK_INTERVAL)).await;
    }
}

/// Notices the failure of a directory that is only read, whose file system may still answer the periodic check from its cache.
async fn probe_after_read_errors(partitions: Partitions) {
    loop {
        partitions.shard.read_failed.notified().await;
        if partitions.shard.stopping.get() {
            return;
        }
        partitions.disk_failure().diagnose().await;
        rt::sleep(CHECK_INTERVAL).await;
    }
}
