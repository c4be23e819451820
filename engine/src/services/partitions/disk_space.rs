//! Keeps a reserve of free disk space, and rejects appends that would use it.
//!
//! Every accepted batch must fit into its segment, and a startup after a crash must find room for its journals. To that end, each shard
//! publishes a *claim* on the disk before it checks the free space. The claim includes a *grant*: the most that the shard may append until
//! its next check.
//!
//! The segment pools count as free space, but claims are only granted from space that is really free: the pools are emptied well before
//! it runs out.

use super::Partitions;
use crate::error::PartitionError;
use crate::manifest::Manifest;
use crate::meta::limits::DISK_RESERVE_BYTES;
use crate::rt::{self, Notify, ResourceShortage};
use crate::shard::Shard;
use crate::types::limits::{BLOCK_BYTES, DISK_CHECK_BYTES_MAX, DISK_CHECK_BYTES_MIN};
use std::cell::{Cell, RefCell};
use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::Arc;
use std::time::Duration;

/// Interval between checks on an idle shard. Other programs may use the disk too.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between counts of the unfinalized segments. The space that their indexes need changes slowly.
const COUNT_INTERVAL: Duration = Duration::from_secs(10);
/// A check grants the shards together the spare space divided by this.
const GRANT_DIVISOR: u64 = 16;
/// Checksums and indexes take less than the segment size divided by this: 4 and 20 bytes per block of 4096, with the indexes counted twice
/// while they are replaced.
const INDEX_DIVISOR: u64 = 64;
/// Upper bound for a partition's overhead on disk: its directory, identity file, checksums, indexes and padded last block.
const PARTITION_OVERHEAD_BYTES: u64 = 8 * BLOCK_BYTES as u64;
/// Checkpoints to reserve space for: startup writes one next to the old one, and each is written through a temporary file.
const CHECKPOINTS: u64 = 3;
/// By default, the segment pools together take at most the size of the file system divided by this.
const POOL_DIVISOR: u64 = 10;

/// The disk space claims of a node's shards, shared between them.
pub struct DiskSpaceBoard {
    claims: Vec<(AtomicU64, AtomicU64)>,
    /// The number of shards that reject appends.
    full_shards: AtomicUsize,
    /// The size of each shard's segment pool.
    pooled: Vec<AtomicU64>,
    /// Counts the operations that failed for lack of space. Every shard empties its pool when the count changes.
    shortages: AtomicU64,
}

impl DiskSpaceBoard {
    pub fn new(shards: usize) -> Arc<DiskSpaceBoard> {
        Arc::new(DiskSpaceBoard {
            claims: (0..shards).map(|_| Default::default()).collect(),
            full_shards: AtomicUsize::new(0),
            pooled: (0..shards).map(|_| AtomicU64::new(0)).collect(),
            shortages: AtomicU64::new(0),
        })
    }

    /// Whether any shard rejects appends because the disk is full.
    pub fn is_full(&self) -> bool {
        self.full_shards.load(SeqCst) > 0
    }

    fn publish(&self, shard: usize, claim: Claim) {
        self.claims[shard].0.store(claim.data, SeqCst);
        self.claims[shard].1.store(claim.journal, SeqCst);
    }

    fn total(&self) -> Claim {
        let sum = |of: fn(&(AtomicU64, AtomicU64)) -> &AtomicU64| {
            self.claims.iter().map(|c| of(c).load(SeqCst)).sum()
        };
        Claim {
            data: sum(|c| &c.0),
            journal: sum(|c| &c.1),
        }
    }
}

/// Bytes needed on the data file system and on the journal file system.
#[derive(Clone, Copy, Debug)]
struct Claim {
    data: u64,
    journal: u64,
}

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

/// The space of one file system, in bytes.
#[derive(Default)]
struct Measurement {
    /// Does not include `pooled`.
    free: u64,
    kept: u64,
    pooled: u64,
}

impl Measurement {
    /// `None` if the claims and the reserve exceed the free space.
    fn spare(&self) -> Option<u64> {
        self.free.checked_sub(self.kept)
    }
}

pub(super) struct DiskSpaceState {
    board: Arc<DiskSpaceBoard>,
    room: Cell<DiskRoom>,
    /// Free bytes beyond the claims and the reserve at the last check.
    spare_bytes: Cell<u64>,
    /// Bytes that may still be appended until the next check completes.
    grant_left: Cell<u64>,
    /// The size of the largest append that did not fit into the grant.
    wanted_bytes: Cell<u64>,
    /// A check starts once the grant falls below this.
    grant_low_watermark: Cell<u64>,
    is_checking: Cell<bool>,
    check_requested: Notify,
    /// Whether the journals are on a separate file system. Only `Some(false)` is cached; it saves a system call per check.
    is_journal_separate: Cell<Option<bool>>,
    /// The total size of the unfinalized segments, and when it was counted.
    unfinished_bytes: Cell<u64>,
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
    /// The board's count of shortages at the last check.
    shortages_seen: Cell<u64>,
}

impl DiskSpaceState {
    pub fn new(board: Arc<DiskSpaceBoard>) -> DiskSpaceState {
        DiskSpaceState {
            board,
            room: Cell::default(),
            spare_bytes: Cell::new(0),
            grant_left: Cell::new(0),
            wanted_bytes: Cell::new(0),
            grant_low_watermark: Cell::new(0),
            is_checking: Cell::new(false),
            check_requested: Notify::new(),
            is_journal_separate: Cell::new(None),
            unfinished_bytes: Cell::new(0),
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

    /// Records the result of a writeback. Returns whether it differs from the previous one.
    pub fn record_writeback(&self, result: &io::Result<()>) -> bool {
        let error = result.as_ref().err();
        self.shortage.set(error.and_then(ResourceShortage::of));
        if self.shortage.get() == Some(ResourceShortage::Space) {
            self.report_shortage();
        }
        let message = error.map(|error| error.to_string());
        self.writeback_error.replace(message.clone()) != message
    }

    /// Reports that an operation found no space, so that all shards empty their segment pools.
    pub fn report_shortage(&self) {
        self.board.shortages.fetch_add(1, SeqCst);
        self.request_check();
    }

    pub fn request_check(&self) {
        self.check_requested.notify_all();
    }

    /// The size of all shards' segment pools, as of their last checks.
    pub fn pooled_bytes(&self) -> u64 {
        self.board
            .pooled
            .iter()
            .map(|bytes| bytes.load(SeqCst))
            .sum()
    }

    /// Takes `bytes` from the grant. If the grant is too small, starts a check and returns false; the journal's `progressed` is notified
    /// when the check completes. Always succeeds while the disk is full, so that the append goes on to be rejected.
    pub fn take_grant(&self, bytes: u64) -> bool {
        if self.room.get().full {
            return true;
        }
        let Some(left) = self.grant_left.get().checked_sub(bytes) else {
            self.wanted_bytes.set(self.wanted_bytes.get().max(bytes));
            self.check_requested.notify_all();
            return false;
        };
        self.grant_left.set(left);
        if left < self.grant_low_watermark.get() && !self.is_checking.get() {
            self.check_requested.notify_all();
        }
        true
    }

    /// Records that `partitions` partitions are being written back. Returns the bytes that each segment file may preallocate, so that all
    /// shards together use at most a quarter of the spare space.
    pub fn begin_writeback(&self, partitions: usize) -> u64 {
        self.writeback_partitions.set(partitions);
        let shards = self.board.claims.len() as u64;
        let share = self.spare_bytes.get() / (4 * shards * partitions.max(1) as u64);
        share / BLOCK_BYTES as u64 * BLOCK_BYTES as u64
    }

    pub fn end_writeback(&self) {
        self.writeback_partitions.set(0);
    }

    pub fn set_checkpoint_bytes(&self, bytes: u64) {
        self.checkpoint_bytes.set(bytes);
    }

    /// Free bytes beyond the claims and the reserve.
    pub fn spare(&self) -> u64 {
        self.spare_bytes.get()
    }

    /// The bytes that a shard may append until its next check.
    fn grant_bytes(&self) -> u64 {
        let share = self.spare_bytes.get() / (GRANT_DIVISOR * self.board.claims.len() as u64);
        share.clamp(DISK_CHECK_BYTES_MIN, DISK_CHECK_BYTES_MAX)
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
    /// The error with which appends are currently rejected: the disk is full, or the journal has no room and writeback is failing.
    pub(crate) fn rejection(&self) -> Option<PartitionError> {
        let DiskRoom { free, kept, full } = self.state.room.get();
        if full {
            return Some(PartitionError::DiskFull { free, kept });
        }
        let message = self.state.writeback_error.borrow();
        let why = message.as_ref().filter(|_| !self.journal_has_room())?;
        Some(PartitionError::Storage(why.clone()))
    }

    /// Reserves room for `bytes` in the journal and on disk. Returns false if the append has to wait.
    pub(crate) fn take_room(&self, bytes: u64) -> bool {
        self.journal_has_room() && self.state.take_grant(bytes)
    }

    /// Waits until there is room for `bytes` that the broker itself appends, and reserves it.
    ///
    /// # Errors
    /// Fails if the disk is full or failing, or if the shard is stopping.
    pub(crate) async fn wait_for_room(&self, bytes: usize) -> Result<(), PartitionError> {
        loop {
            if self.shard.stopping.get() || self.shard.journal.failed() {
                return Err(PartitionError::Stopping);
            }
            if let Some(rejection) = self.rejection() {
                return Err(rejection);
            }
            let progressed = self.shard.journal.progressed.notified();
            if self.take_room(bytes as u64) {
                return Ok(());
            }
            progressed.await;
        }
    }

    pub(crate) fn room(&self) -> DiskRoom {
        self.state.room.get()
    }

    /// `WriteAccess` if a disk is read-only; otherwise the resource shortage that failed the last writeback.
    pub(crate) fn shortage(&self) -> Option<ResourceShortage> {
        if self.state.is_read_only.get() {
            Some(ResourceShortage::WriteAccess)
        } else {
            self.state.shortage.get()
        }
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

    /// Checks the disk periodically and on request. Runs until the shard stops.
    pub(crate) async fn run(partitions: Partitions) {
        partitions.disk_space().run_loop().await
    }

    async fn run_loop(&self) {
        let mut access_checked = rt::now();
        while !self.shard.stopping.get() {
            let check_requested = self.state.check_requested.notified();
            self.check().await;
            if self.shard.index == 0 && rt::now() - access_checked >= CHECK_INTERVAL {
                access_checked = rt::now();
                self.check_write_access().await;
            }
            let _wanted_or_late = rt::timeout(CHECK_INTERVAL, check_requested).await;
        }
    }

    /// Detects a disk that the kernel has made read-only, which would otherwise show only at the next write.
    async fn check_write_access(&self) {
        let manifest = Manifest::path(&self.shard.config.data_dir);
        let journal = self.shard.journal.ring().any_path();
        let is_read_only = &self.state.is_read_only;
        for file in [manifest].into_iter().chain(journal) {
            if rt::fs::is_read_only(&file).await {
                if !is_read_only.replace(true) {
                    tracing::error!(
                        file = %file.display(),
                        "the file system has become read-only: fetches continue, but writes fail; see `dmesg` for the \
                         cause, then stop the broker, repair the file system and remount it"
                    );
                }
                return;
            }
        }
        if is_read_only.replace(false) {
            tracing::info!("the file system is writable again");
        }
    }

    /// Compares the free space with the claims of all shards, and decides whether to accept appends.
    pub(crate) async fn check(&self) {
        let space = self.state;
        assert!(!space.is_checking.get(), "two disk space checks overlap");
        space.is_checking.set(true);
        self.count_unfinished().await;
        // The claim is published before the free space is read, so that of two shards checking concurrently, one sees the other's claim.
        // Whenever the free space is read, the claimed bytes are either still in the journal or already deducted from it.
        let (grant_before, grant, wanted) = (
            space.grant_left.get(),
            space.grant_bytes(),
            space.wanted_bytes.take(),
        );
        let target = grant_before.max(grant + wanted);
        space.board.publish(self.shard.index, self.claim(target));
        let claimed = space.board.total();
        let (spare, found) = match self.measure_space(claimed).await {
            Ok(found) => (found.spare(), found),
            Err(error) => {
                tracing::error!(%error, "cannot determine the free disk space");
                (None, Measurement::default())
            }
        };
        space.is_checking.set(false);
        assert!(
            space.grant_left.get() <= grant_before,
            "the grant grew from {grant_before} to {} bytes during the check",
            space.grant_left.get()
        );
        let was_full = space.room.get().full;
        if spare.is_none() && target > DISK_CHECK_BYTES_MIN + wanted {
            // Retry with the minimum grant before declaring the disk full.
            space.spare_bytes.set(0);
            space
                .grant_left
                .set(space.grant_left.get().min(DISK_CHECK_BYTES_MIN));
            space.wanted_bytes.set(wanted.max(space.wanted_bytes.get()));
            space.check_requested.notify_all();
            return;
        }
        if spare.is_none() && found.free + found.pooled > found.kept {
            // The pools are being emptied: appends wait for that space instead of being rejected.
            space.spare_bytes.set(0);
            space.grant_left.set(0);
            space.wanted_bytes.set(wanted.max(space.wanted_bytes.get()));
            self.shard.journal.ring().allow_growth(false);
            return;
        }
        let full = match spare {
            None => true,
            // The shards share the disk: while any finds it full, all wait for the resume threshold.
            Some(spare) => space.board.full_shards.load(SeqCst) > 0 && spare < self.resume_bytes(),
        };
        let more = if full { self.resume_bytes() } else { 0 };
        let kept = found.kept.saturating_add(more);
        let free = found.free + if full { 0 } else { found.pooled };
        space.room.set(DiskRoom { free, kept, full });
        if full {
            space.grant_left.set(0);
        } else {
            space
                .grant_left
                .set(space.grant_left.get() + (target - grant_before));
            space.grant_low_watermark.set(target / 2);
        }
        self.update_full_shards(was_full);
        let spare = spare.unwrap_or(0);
        space.spare_bytes.set(spare);
        self.shard
            .journal
            .ring()
            .allow_growth(spare >= self.growth_bytes());
        // Wakes the appends that wait for a grant.
        self.shard.journal.progressed.notify_all();
    }

    /// The space that this shard needs if `more` bytes are appended.
    fn claim(&self, more: u64) -> Claim {
        let ring = self.shard.journal.ring();
        let journal_bytes = ring.used_bytes() + self.shard.journal.backlog_bytes() as u64 + more;
        let partitions = self.partitions.state.writeback.dirty_partitions()
            + self.state.writeback_partitions.get();
        let indexes = (journal_bytes + self.state.unfinished_bytes.get()) / INDEX_DIVISOR;
        let checkpoints = self.state.checkpoint_bytes.get() * CHECKPOINTS;
        let metadata = if self.shard.index == 0 {
            DISK_RESERVE_BYTES
        } else {
            0
        };
        Claim {
            data: journal_bytes
                + partitions as u64 * PARTITION_OVERHEAD_BYTES
                + indexes
                + checkpoints
                + metadata,
            journal: self.shard.config.journal_reserve_bytes(),
        }
    }

    /// Measures the data and the journal file system, and returns the one with the least spare space.
    async fn measure_space(&self, claimed: Claim) -> io::Result<Measurement> {
        let config = &self.shard.config;
        // Counted before the free space is read, so that a file that is unlinked meanwhile is not missed.
        let own_pool = self.partitions.segment_pool().bytes();
        self.state.board.pooled[self.shard.index].store(own_pool, SeqCst);
        let pooled = self.state.pooled_bytes();
        let data = rt::fs::space(&config.data_dir).await?;
        let mut on_data = Measurement {
            free: data.free,
            kept: claimed.data.saturating_add(config.disk_reserve_bytes),
            pooled,
        };
        let on_journal = self.measure_separate_journal(data.device, claimed).await?;
        if on_journal.is_none() {
            on_data.kept = on_data.kept.saturating_add(claimed.journal);
        }
        self.limit_pool(data.total, on_data.spare());
        let tighter = on_journal.filter(|journal| journal.spare() < on_data.spare());
        Ok(tighter.unwrap_or(on_data))
    }

    /// Returns `None` if the journals are on `data_device`.
    async fn measure_separate_journal(
        &self,
        data_device: u64,
        claimed: Claim,
    ) -> io::Result<Option<Measurement>> {
        if self.state.is_journal_separate.get() == Some(false) {
            return Ok(None);
        }
        let journal = rt::fs::space(&self.shard.config.journal_root).await?;
        if journal.device == data_device {
            self.state.is_journal_separate.set(Some(false));
            return Ok(None);
        }
        Ok(Some(Measurement {
            free: journal.free,
            kept: claimed.journal,
            pooled: 0,
        }))
    }

    /// Sets the capacity of the segment pool, given the size and the spare bytes of the data file system. The pool is emptied before
    /// space gets so low that the journal rings stop growing.
    fn limit_pool(&self, total: u64, spare: Option<u64>) {
        let shortages = self.state.board.shortages.load(SeqCst);
        let had_shortage = self.state.shortages_seen.replace(shortages) != shortages;
        let is_low = had_shortage || spare.is_none_or(|spare| spare < 2 * self.growth_bytes());
        let configured = self.shard.config.segment_pool_bytes;
        let share = configured.unwrap_or(total / POOL_DIVISOR) / self.shard.shards as u64;
        let capacity = if is_low { 0 } else { share };
        self.partitions.segment_pool().set_capacity(capacity);
    }

    /// The spare bytes required before a full disk accepts appends again. The hysteresis prevents flapping.
    fn resume_bytes(&self) -> u64 {
        let least = 2 * DISK_CHECK_BYTES_MIN * self.shard.shards as u64;
        (self.shard.config.disk_reserve_bytes / 4).max(least)
    }

    /// The spare bytes required for journal rings to grow. Every shard's ring must be able to reach its maximum size before the next check,
    /// and appends must be able to resume once all records are deleted, except for those in each ring's last file.
    fn growth_bytes(&self) -> u64 {
        let config = &self.shard.config;
        let files = config.journal_files_max as u64 + 1;
        let all = self.shard.shards as u64 * files * config.journal_file_bytes;
        let all = if self.state.recovering.get() {
            2 * all
        } else {
            all
        };
        all + self.resume_bytes()
    }

    /// Updates the count of full shards. Logs when the first shard finds the disk full, and when the last one finds space again.
    fn update_full_shards(&self, was_full: bool) {
        let DiskRoom { free, kept, full } = self.state.room.get();
        let all = &self.state.board.full_shards;
        let (full_shards, shards) = (all.load(SeqCst), self.shard.shards);
        assert!(
            if was_full {
                full_shards > 0
            } else {
                full_shards < shards
            },
            "{full_shards} of {shards} shards count as full; this one: {was_full}"
        );
        if full && !was_full && all.fetch_add(1, SeqCst) == 0 {
            tracing::warn!(
                free,
                kept,
                "the disk is full: rejecting produce requests (KAFKA_STORAGE_ERROR) until space is freed; fetches \
                 continue. Delete records or topics, lower their retention, or add space or quota"
            );
        }
        if was_full && !full && all.fetch_sub(1, SeqCst) == 1 {
            tracing::info!(
                free,
                kept,
                "the disk has free space again: accepting produce requests"
            );
        }
    }

    async fn count_unfinished(&self) {
        let now = rt::now();
        let counted = self.state.counted_at.get();
        if counted.is_some_and(|at| now - at < COUNT_INTERVAL) {
            return;
        }
        let replicas: Vec<_> = self.partitions.replicas();
        let mut bytes = 0;
        for replica in replicas {
            {
                let state = replica.log.state.borrow();
                let open = state.segments.iter().rev().take_while(|s| !s.finalized);
                bytes += open.map(|s| s.bytes).sum::<u64>();
            }
            rt::yield_if_needed().await;
        }
        self.state.unfinished_bytes.set(bytes);
        self.state.counted_at.set(Some(now));
    }
}
