//! Keeps a reserve of free space in each data directory, and rejects appends that would use it.
//!
//! Every accepted batch must fit into its segment, and a startup after a crash must find room for its journals. To that end, each shard
//! publishes a *claim* on a directory before it checks the free space. The claim includes a *grant*: the most that the shard may append
//! until its next check.
//!
//! An append needs a grant in the shard's home directory, which holds the journal, and in the directory of its partition if that is another
//! one. Metadata and checkpoints have claims on the first directory, so appends to the other directories go on while the first is full.
//!
//! The segment pools count as free space, but claims are only granted from space that is really free: the pools are emptied well before
//! it runs out.

mod board;
mod check;
mod probe;

pub use board::DiskSpaceBoard;

use super::Partitions;
use crate::shard::Shard;
use crate::shard::config::ShardConfig;
use millrace_base::error::PartitionError;
use millrace_rt::{self as rt, Notify, ResourceShortage};
use millrace_storage::data_dirs::DataDirIndex;
use millrace_types::PartitionId;
use millrace_types::limits::BLOCK_BYTES;
use std::cell::{Cell, RefCell};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

/// The result of the last disk space check, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskRoom {
    /// Includes the segment pools, unless the disk is full.
    pub free: u64,
    /// The space that must stay free.
    pub kept: u64,
    /// Whether appends are rejected because the disk is full.
    pub full: bool,
}

/// Whether the last check could read the free space of a directory. The first directory counts as full if it could not.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Access {
    #[default]
    Measured,
    /// The disk is probably about to fail. It must not count as full, which would cost the node the leadership of all partitions.
    Unmeasurable,
    /// The disk did not answer while an append waited for a grant.
    Stalled,
    /// Its replicas are offline, and reject appends by themselves.
    Failed,
}

/// A shard's view of one data directory.
#[derive(Default)]
struct DirectoryState {
    /// Never full unless the directory is used.
    room: Cell<DiskRoom>,
    /// Whether the directory holds the shard's journal or any of its partitions.
    is_used: Cell<bool>,
    access: Cell<Access>,
    probe: probe::SpaceProbe,
    /// Free bytes beyond the claims and the reserve at the last check.
    spare_bytes: Cell<u64>,
    /// See [`DiskSpace::shortfall_of`].
    shortfall_bytes: Cell<u64>,
    /// Bytes that may still be appended until the next check completes.
    grant_left: Cell<u64>,
    /// The size of the largest append that did not fit into the grant.
    wanted_bytes: Cell<u64>,
    /// A check starts once the grant falls below this.
    grant_low_watermark: Cell<u64>,
    /// The total size of the shard's unfinalized segments in the directory.
    unfinished_bytes: Cell<u64>,
}

impl DirectoryState {
    fn is_measured(&self) -> bool {
        self.access.get() == Access::Measured
    }

    /// Appends to a directory that is full or inaccessible need no grant: they go on to be rejected.
    fn needs_grant(&self) -> bool {
        !self.room.get().full && self.is_measured()
    }

    #[inline]
    fn rejection(&self) -> Option<PartitionError> {
        let DiskRoom { free, kept, full } = self.room.get();
        if full {
            return Some(PartitionError::DiskFull { free, kept });
        }
        match self.access.get() {
            Access::Measured | Access::Failed => None,
            Access::Unmeasurable => Some(PartitionError::Storage(
                "cannot determine the free disk space".into(),
            )),
            Access::Stalled => Some(PartitionError::DiskStalled),
        }
    }
}

pub(super) struct DiskSpaceState {
    board: Arc<DiskSpaceBoard>,
    /// By [`DataDirIndex`].
    directories: Vec<DirectoryState>,
    home_dir: DataDirIndex,
    is_checking: Cell<bool>,
    check_requested: Notify,
    /// Whether the journals are on a separate file system. Only `Some(false)` is cached; it saves a system call per check.
    is_journal_separate: Cell<Option<bool>>,
    /// When the unfinalized segments were counted.
    counted_at: Cell<Option<rt::Mono>>,
    checkpoint_bytes: Cell<u64>,
    /// The number of partitions being written back.
    writeback_partitions: Cell<usize>,
    /// The error of the last writeback, if it failed.
    writeback_error: RefCell<Option<String>>,
    /// The resource shortage that caused that error, if any.
    shortage: Cell<Option<ResourceShortage>>,
    /// Whether the data or journal file system is read-only. Only shard 0 checks.
    is_read_only: Cell<bool>,
    /// While recovering, the previous generation's journals take space in addition to the new ones.
    recovering: Cell<bool>,
    /// The count of shortages on the home directory's file system at the last check.
    shortages_seen: Cell<u64>,
}

impl DiskSpaceState {
    pub fn new(config: &ShardConfig, board: Arc<DiskSpaceBoard>) -> DiskSpaceState {
        let directories = config
            .data_dirs
            .indexes()
            .map(|_| DirectoryState::default());
        DiskSpaceState {
            board,
            directories: directories.collect(),
            home_dir: config.home_dir,
            is_checking: Cell::new(false),
            check_requested: Notify::new(),
            is_journal_separate: Cell::new(None),
            counted_at: Cell::new(None),
            checkpoint_bytes: Cell::new(0),
            writeback_partitions: Cell::new(0),
            writeback_error: RefCell::new(None),
            shortage: Cell::new(None),
            is_read_only: Cell::new(false),
            recovering: Cell::new(true),
            shortages_seen: Cell::new(0),
        }
    }

    fn directory(&self, dir: DataDirIndex) -> &DirectoryState {
        &self.directories[dir.0]
    }

    /// The directories that the shard writes records to.
    fn used_directories(&self) -> impl Iterator<Item = (DataDirIndex, &DirectoryState)> {
        let all = (0..).map(DataDirIndex).zip(&self.directories);
        all.filter(|(_, directory)| directory.is_used.get() && directory.is_measured())
    }

    /// Records that a partition of the shard is in `dir`, away from its home.
    pub fn mark_used(&self, dir: DataDirIndex) {
        if !self.directory(dir).is_used.replace(true) {
            self.request_check();
        }
    }

    /// Records the result of a writeback. Returns whether it differs from the previous one.
    pub fn record_writeback(&self, result: &io::Result<()>) -> bool {
        let error = result.as_ref().err();
        self.shortage.set(error.and_then(ResourceShortage::of));
        if self.shortage.get() == Some(ResourceShortage::Space) {
            // The error does not name its directory, and may come from the checkpoint.
            let used = self.used_directories().map(|(dir, _)| dir);
            for dir in used.filter(|dir| *dir != DataDirIndex::FIRST) {
                self.report_shortage(dir);
            }
            self.report_shortage(DataDirIndex::FIRST);
        }
        let message = error.map(|error| error.to_string());
        self.writeback_error.replace(message.clone()) != message
    }

    /// Reports that an operation found no space in `dir`, so that the segment pools on that file system are emptied.
    pub fn report_shortage(&self, dir: DataDirIndex) {
        self.board.of(dir).shortages.fetch_add(1, SeqCst);
        self.request_check();
    }

    pub fn request_check(&self) {
        self.check_requested.notify_all();
    }

    /// Takes `bytes` from the grants in the home directory and in each of `away`. If any grant is too small, takes nothing, starts a check
    /// and returns false; the journal's `progressed` is notified when the check completes.
    pub fn take_grant(&self, bytes: u64, away: &[DataDirIndex]) -> bool {
        let dirs = std::iter::once(&self.home_dir).chain(away);
        let directories = dirs.map(|dir| self.directory(*dir));
        let mut fits = true;
        for directory in directories.clone() {
            fits &= self.check_grant(directory, bytes);
        }
        if fits {
            directories.for_each(|directory| self.charge(directory, bytes));
        }
        fits
    }

    /// Whether `bytes` fit into the grant in `directory`. If not, requests a larger one.
    #[inline]
    fn check_grant(&self, directory: &DirectoryState, bytes: u64) -> bool {
        if directory.grant_left.get() >= bytes || !directory.needs_grant() {
            return true;
        }
        let wanted = &directory.wanted_bytes;
        wanted.set(wanted.get().max(bytes));
        self.request_check();
        false
    }

    /// Takes `bytes` from a grant that [`DiskSpaceState::check_grant`] has accepted.
    #[inline]
    fn charge(&self, directory: &DirectoryState, bytes: u64) {
        if !directory.needs_grant() {
            return;
        }
        let left = directory.grant_left.get() - bytes;
        directory.grant_left.set(left);
        if left < directory.grant_low_watermark.get() && !self.is_checking.get() {
            self.request_check();
        }
    }

    /// Records that `partitions` partitions are being written back. Returns the bytes that each segment file may preallocate, so that all
    /// shards together use at most a quarter of the spare space of any directory.
    pub fn begin_writeback(&self, partitions: usize) -> u64 {
        self.writeback_partitions.update(|all| all + partitions);
        let spare = self.used_directories().map(|(_, d)| d.spare_bytes.get());
        let shards = self.board.shards as u64;
        let share = spare.min().unwrap_or(0) / (4 * shards * partitions.max(1) as u64);
        share / BLOCK_BYTES as u64 * BLOCK_BYTES as u64
    }

    pub fn end_writeback(&self, partitions: usize) {
        self.writeback_partitions.update(|all| all - partitions);
    }

    pub fn set_checkpoint_bytes(&self, bytes: u64) {
        self.checkpoint_bytes.set(bytes);
    }
}

/// Checks the free disk space, and admits or rejects a shard's appends.
pub(crate) struct DiskSpace<'a> {
    partitions: &'a Partitions,
    shard: &'a Shard,
    state: &'a DiskSpaceState,
}

impl Partitions {
    #[inline]
    pub(crate) fn disk_space(&self) -> DiskSpace<'_> {
        DiskSpace {
            partitions: self,
            shard: &self.shard,
            state: &self.state.disk_space,
        }
    }
}

impl DiskSpace<'_> {
    /// The error with which all appends of the shard are currently rejected: the home directory is full, the journal is blocked by a
    /// stalled disk, or it has no room and writeback is failing.
    pub(crate) fn rejection(&self) -> Option<PartitionError> {
        if let Some(full) = self.state.directory(self.state.home_dir).rejection() {
            return Some(full);
        }
        if self.partitions.is_journal_blocked() {
            return Some(PartitionError::DiskStalled);
        }
        let message = self.state.writeback_error.borrow();
        let why = message.as_ref().filter(|_| !self.journal_has_room())?;
        Some(PartitionError::Storage(why.clone()))
    }

    /// The error with which appends to a partition are currently rejected: that of the shard, or the partition's directory is full or
    /// stalled.
    #[inline]
    pub(crate) fn rejection_of(&self, id: PartitionId) -> Option<PartitionError> {
        let rejection = self.rejection();
        if rejection.is_some() || self.state.directories.len() == 1 {
            return rejection;
        }
        if self.is_stalled(id) {
            return Some(PartitionError::DiskStalled);
        }
        self.state.directory(self.away_dir_of(id)?).rejection()
    }

    /// Whether appends to a partition are rejected because a disk has stalled.
    pub(crate) fn is_stalled(&self, id: PartitionId) -> bool {
        let is_stalled = |dir| self.is_unresponsive(dir);
        self.partitions.is_journal_blocked()
            || self.partitions.disk_stalls().affects(id)
            || self.away_dir_of(id).is_some_and(is_stalled)
    }

    /// Whether appends to a directory are rejected because its free space cannot be read in time.
    pub(super) fn is_unresponsive(&self, dir: DataDirIndex) -> bool {
        let directory = self.state.directory(dir);
        directory.is_used.get() && directory.access.get() == Access::Stalled
    }

    /// Whether any shard of this node rejects appends because a disk is full or not writable.
    pub(crate) fn is_node_full(&self) -> bool {
        self.state.board.is_full()
    }

    /// The directory of a partition, unless it is the home directory.
    #[inline]
    fn away_dir_of(&self, id: PartitionId) -> Option<DataDirIndex> {
        if self.state.directories.len() == 1 {
            return None;
        }
        Some(self.partitions.placement().data_dir_of(id)).filter(|dir| *dir != self.state.home_dir)
    }

    /// Reserves room for `bytes` in the journal and on the disks of the partitions `ids`. Returns false if the append has to wait.
    pub(crate) fn take_room(&self, bytes: u64, ids: impl Iterator<Item = PartitionId>) -> bool {
        self.journal_has_room() && self.take_disk_room(bytes, ids)
    }

    /// Like [`DiskSpace::take_room`], without regard to the journal's room. Each directory is charged all of `bytes`.
    pub(super) fn take_disk_room(
        &self,
        bytes: u64,
        ids: impl Iterator<Item = PartitionId>,
    ) -> bool {
        // Runs for every produce request.
        if let [only] = self.state.directories.as_slice() {
            let fits = self.state.check_grant(only, bytes);
            if fits {
                self.state.charge(only, bytes);
            }
            return fits;
        }
        let mut away = Vec::new();
        let accepted = ids.filter(|id| !self.partitions.disk_stalls().affects(*id));
        for dir in accepted.filter_map(|id| self.away_dir_of(id)) {
            if !away.contains(&dir) {
                away.push(dir);
            }
        }
        self.state.take_grant(bytes, &away)
    }

    /// Waits until there is room for `bytes` that the broker itself appends to a partition, and reserves it.
    ///
    /// # Errors
    /// Fails if the disk is full or failing, or if the shard is stopping.
    pub(crate) async fn wait_for_room(
        &self,
        id: PartitionId,
        bytes: usize,
    ) -> Result<(), PartitionError> {
        loop {
            if self.shard.stopping.get() || self.shard.journal.failed() {
                return Err(PartitionError::Stopping);
            }
            if let Some(rejection) = self.rejection_of(id) {
                return Err(rejection);
            }
            let progressed = self.shard.journal.progressed.notified();
            if self.take_room(bytes as u64, std::iter::once(id)) {
                return Ok(());
            }
            progressed.await;
        }
    }

    /// The room of the shard's directory that is closest to full. If none of them is accessible, the room of the first directory.
    pub(crate) fn room(&self) -> DiskRoom {
        let rooms = self.state.used_directories().map(|(_, d)| d.room.get());
        let tightest = rooms.min_by_key(|room| (!room.full, room.free.saturating_sub(room.kept)));
        tightest.unwrap_or(self.state.directory(DataDirIndex::FIRST).room.get())
    }

    /// The directories for whose lack of space this shard rejects appends. Empty on a node with one directory.
    pub(crate) fn full_dirs(&self) -> Vec<PathBuf> {
        let dirs = &self.shard.config.data_dirs;
        let is_full =
            |dir: &DataDirIndex| dirs.count() > 1 && self.state.directory(*dir).room.get().full;
        let full = dirs.indexes().filter(is_full);
        full.map(|dir| dirs.path(dir).to_path_buf()).collect()
    }

    /// The free bytes in `dir` beyond the claims and the reserve at the last check, without the segment pools. 0 if `dir` has failed.
    pub(crate) fn free_bytes_of(&self, dir: DataDirIndex) -> u64 {
        self.state.directory(dir).spare_bytes.get()
    }

    /// The bytes that the node has to free in `dir` to stay well clear of a full disk.
    pub(crate) fn shortfall_of(&self, dir: DataDirIndex) -> u64 {
        self.state.directory(dir).shortfall_bytes.get()
    }

    /// The size of the segment pools in `dir`, as of the last checks of their shards.
    pub(crate) fn pooled_bytes_of(&self, dir: DataDirIndex) -> u64 {
        self.state.board.of(dir).pooled_bytes()
    }

    /// `WriteAccess` if a disk is read-only; otherwise the resource shortage that failed the last writeback.
    pub(crate) fn shortage(&self) -> Option<ResourceShortage> {
        if self.state.is_read_only.get() {
            Some(ResourceShortage::WriteAccess)
        } else {
            self.state.shortage.get()
        }
    }

    /// Whether the previous generation's journals still exist.
    pub(super) fn is_recovering(&self) -> bool {
        self.state.recovering.get()
    }

    /// Records that the previous generation's journals have been removed.
    pub(crate) fn mark_recovered(&self) {
        assert!(self.state.recovering.get(), "recovery ended twice");
        self.state.recovering.set(false);
        self.state.check_requested.notify_all();
    }

    fn journal_has_room(&self) -> bool {
        !self.shard.journal.is_full()
            && self.shard.journal.backlog_bytes() <= self.shard.config.backlog_bytes_max
    }
}
