//! The periodic check of a shard: publishes its claims, measures the data directories, and renews or withholds the grants.
//!
//! Directories on one file system share its free space, so each of them is measured against the claims on all of them.

use super::board::Claim;
use super::probe::Need;
use super::{Access, DiskRoom, DiskSpace};
use crate::services::partitions::Partitions;
use millrace_meta::limits::DISK_RESERVE_BYTES;
use millrace_rt as rt;
use millrace_rt::fs::Space;
use millrace_storage::data_dirs::DataDirIndex;
use millrace_storage::manifest::Manifest;
use millrace_types::limits::{BLOCK_BYTES, DISK_CHECK_BYTES_MAX, DISK_CHECK_BYTES_MIN};
use std::io;
use std::sync::atomic::Ordering::SeqCst;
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
/// By default, the segment pools on a file system together take at most its size divided by this.
const POOL_DIVISOR: u64 = 10;
/// Uploaded segments are evicted to keep the size of the file system divided by this spare, up to the maximum.
const HEADROOM_DIVISOR: u64 = 20;
const HEADROOM_BYTES_MAX: u64 = 64 << 30;

/// The grant that a check tries to obtain in one directory, in bytes.
struct GrantRequest {
    dir: DataDirIndex,
    /// What was left of the grant when the check began.
    before: u64,
    wanted: u64,
    /// 0 if the shard does not append to the directory.
    target: u64,
}

/// The space of one file system, in bytes.
#[derive(Default)]
struct Measurement {
    /// The data directories that share the space.
    dirs: Vec<DataDirIndex>,
    /// Does not include `pooled`.
    free: u64,
    kept: u64,
    pooled: u64,
    /// Whether this is the separate file system of the journals.
    is_journal: bool,
}

impl Measurement {
    /// `None` if the claims and the reserve exceed the free space.
    fn spare(&self) -> Option<u64> {
        self.free.checked_sub(self.kept)
    }
}

impl DiskSpace<'_> {
    /// Checks the disks periodically and on request. Runs until the shard stops.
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
            self.publish_unwritable();
            let _wanted_or_late = rt::timeout(CHECK_INTERVAL, check_requested).await;
        }
    }

    /// A failed disk does not count: its replicas leave their ISRs by themselves, and the other disks keep their leaders.
    fn publish_unwritable(&self) {
        let journal = &self.shard.journal;
        let is_stuck = journal.ring().is_blocked()
            || (self.state.writeback_error.borrow().is_some() && journal.is_full())
            || (self.partitions.disk_stalls().is_out_of_room() && journal.is_full());
        let is_unwritable = (is_stuck || self.state.is_read_only.get())
            && !self.partitions.disk_failure().has_home_failed();
        self.state.board.unwritable[self.shard.index].store(is_unwritable, SeqCst);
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

    /// Compares the free space of each data directory with the claims of all shards, and decides whether to accept appends to it.
    pub(crate) async fn check(&self) {
        let (state, config) = (self.state, &self.shard.config);
        assert!(!state.is_checking.get(), "two disk space checks overlap");
        state.is_checking.set(true);
        self.count_unfinished().await;
        // The claims are published before the free space is read, so that of two shards checking concurrently, one sees the other's claim.
        // Whenever the free space is read, the claimed bytes are either still in the journal or already deducted from it.
        let requests = self.publish_claims();
        let measured = self.measure_directories(&requests).await;
        state.is_checking.set(false);
        let mut has_progressed = false;
        for (request, found) in requests.iter().zip(measured) {
            if config.data_dirs.failure(request.dir).is_some() {
                self.suspend(request.dir, Access::Failed);
                has_progressed = true;
            } else if let Some(found) = found {
                has_progressed |= self.decide(request, found);
            } else if request.wanted > 0 {
                // Appends to all other directories are parked behind the one that wants this grant.
                if state.directory(request.dir).access.get() != Access::Stalled {
                    self.partitions.disk_stalls().log_stalled_dir(request.dir);
                }
                self.suspend(request.dir, Access::Stalled);
                has_progressed = true;
            }
        }
        if has_progressed {
            // Wakes the appends that wait for a grant.
            self.shard.journal.progressed.notify_all();
        }
    }

    /// Publishes this shard's claim on every directory.
    fn publish_claims(&self) -> Vec<GrantRequest> {
        let config = &self.shard.config;
        let mut away_partitions = vec![0; config.data_dirs.count()];
        self.partitions
            .placement()
            .for_each_away(|dir| away_partitions[dir.0] += 1);
        let publish = |dir: DataDirIndex| {
            let (directory, away) = (self.state.directory(dir), away_partitions[dir.0]);
            let wanted = directory.wanted_bytes.take();
            let is_used = dir == config.home_dir || away > 0 || wanted > 0;
            directory.is_used.set(is_used);
            if !is_used {
                directory.grant_left.set(0);
            }
            let share = directory.spare_bytes.get() / (GRANT_DIVISOR * self.shard.shards as u64);
            let grant = share.clamp(DISK_CHECK_BYTES_MIN, DISK_CHECK_BYTES_MAX);
            let before = directory.grant_left.get();
            let target = if is_used {
                before.max(grant + wanted)
            } else {
                0
            };
            let board = self.state.board.of(dir);
            board.publish(self.shard.index, self.claim(dir, away, target));
            GrantRequest {
                dir,
                before,
                wanted,
                target,
            }
        };
        config.data_dirs.indexes().map(publish).collect()
    }

    /// The space that this shard needs in `dir` if `more` bytes are appended to it. `away` is the number of the shard's partitions there,
    /// unless `dir` is the home directory.
    fn claim(&self, dir: DataDirIndex, away: usize, more: u64) -> Claim {
        let (config, journal) = (&self.shard.config, &self.shard.journal);
        let (directory, is_home) = (self.state.directory(dir), dir == config.home_dir);
        let mut data = 0;
        if directory.is_used.get() {
            // The journal does not count its bytes by directory, so every directory in use must have room for all of them.
            let in_memory = journal.backlog_bytes() + journal.pinned_bytes();
            let journal_bytes = journal.ring().used_bytes() + in_memory as u64 + more;
            let dirty = self.partitions.state.writeback.dirty_partitions()
                + self.state.writeback_partitions.get();
            let partitions = if is_home { dirty } else { dirty.min(away) };
            let indexes = (journal_bytes + directory.unfinished_bytes.get()) / INDEX_DIVISOR;
            data += journal_bytes + partitions as u64 * PARTITION_OVERHEAD_BYTES + indexes;
        }
        if is_home {
            // A replay writes these records back again, even if retention has deleted them since.
            data += journal.ring().retained_bytes();
        }
        if is_home || dir == DataDirIndex::FIRST {
            data += self.state.checkpoint_bytes.get() * CHECKPOINTS;
        }
        if dir == DataDirIndex::FIRST && self.shard.index == 0 {
            data += DISK_RESERVE_BYTES;
        }
        let journal = if is_home {
            config.journal_reserve_bytes()
        } else {
            0
        };
        Claim { data, journal }
    }

    /// Measures every directory. `None` stands for a directory that has failed, or that does not respond.
    async fn measure_directories(
        &self,
        requests: &[GrantRequest],
    ) -> Vec<Option<io::Result<Measurement>>> {
        let (config, board) = (&self.shard.config, &self.state.board);
        let dirs = &config.data_dirs;
        // Counted before the free space is read, so that a file that is unlinked meanwhile is not missed.
        let own_pool = self.partitions.segment_pool().bytes();
        board
            .of(config.home_dir)
            .publish_pooled(self.shard.index, own_pool);
        let claimed: Vec<Claim> = dirs.indexes().map(|dir| board.of(dir).total()).collect();
        let pooled: Vec<u64> = dirs
            .indexes()
            .map(|dir| board.of(dir).pooled_bytes())
            .collect();
        let mut spaces: Vec<Option<io::Result<Space>>> = Vec::with_capacity(dirs.count());
        let mut devices = Vec::with_capacity(dirs.count());
        for &GrantRequest { dir, wanted, .. } in requests {
            let directory = self.state.directory(dir);
            let is_rejecting = !directory.needs_grant();
            let is_first_check = directory.probe.device.get().is_none() && self.is_recovering();
            let need = if dir == config.home_dir || is_first_check {
                Need::Required
            } else if wanted > 0 || (is_rejecting && directory.probe.is_idle()) {
                Need::Wanted
            } else {
                Need::Optional
            };
            spaces.push(match dirs.failure(dir) {
                Some(_) => None,
                None => directory.probe.read(dirs.path(dir), need).await,
            });
            devices.push(
                directory
                    .probe
                    .device
                    .get()
                    .filter(|_| dirs.failure(dir).is_none()),
            );
        }
        let mut measured = Vec::with_capacity(dirs.count());
        for (dir, space) in dirs.indexes().zip(spaces) {
            let Some(Ok(space)) = space else {
                measured.push(space.and_then(Result::err).map(Err));
                continue;
            };
            let shares_space = |other: &DataDirIndex| devices[other.0] == Some(space.device);
            let sharing: Vec<DataDirIndex> = dirs.indexes().filter(shares_space).collect();
            let claims = || sharing.iter().map(|other| claimed[other.0]);
            let data_claim: u64 = claims().map(|claim| claim.data).sum();
            let journal_claim: u64 = claims().map(|claim| claim.journal).sum();
            let on_data = Measurement {
                free: space.free,
                kept: data_claim.saturating_add(config.disk_reserve_bytes),
                pooled: sharing.iter().map(|other| pooled[other.0]).sum(),
                dirs: sharing,
                is_journal: false,
            };
            measured.push(Some(
                self.add_journals(dir, space, on_data, journal_claim).await,
            ));
        }
        measured
    }

    /// Adds the claim of the journals to the measurement of `dir`. If the journals have their own file system, returns the one of the two
    /// with the least spare space. Also limits the segment pool.
    async fn add_journals(
        &self,
        dir: DataDirIndex,
        space: Space,
        mut on_data: Measurement,
        claim: u64,
    ) -> io::Result<Measurement> {
        let on_journal = self.measure_separate_journal(space.device, claim).await?;
        if on_journal.is_none() {
            on_data.kept = on_data.kept.saturating_add(claim);
        }
        let headroom = (space.total / HEADROOM_DIVISOR).min(HEADROOM_BYTES_MAX);
        let wanted = on_data
            .kept
            .saturating_add(headroom.max(self.resume_bytes(&on_data)));
        let shortfall = wanted.saturating_sub(on_data.free.saturating_add(on_data.pooled));
        self.state.directory(dir).shortfall_bytes.set(shortfall);
        if dir == self.shard.config.home_dir {
            self.limit_pool(space.total, &on_data);
        }
        let tighter = on_journal.filter(|journal| journal.spare() < on_data.spare());
        Ok(tighter.unwrap_or(on_data))
    }

    /// Returns `None` if the journals are on `data_device`. With several data directories they always are.
    async fn measure_separate_journal(
        &self,
        data_device: u64,
        claim: u64,
    ) -> io::Result<Option<Measurement>> {
        let config = &self.shard.config;
        if config.data_dirs.count() > 1 || self.state.is_journal_separate.get() == Some(false) {
            return Ok(None);
        }
        let journal = rt::fs::space(&config.journal_root).await?;
        if journal.device == data_device {
            self.state.is_journal_separate.set(Some(false));
            return Ok(None);
        }
        Ok(Some(Measurement {
            dirs: vec![DataDirIndex::FIRST],
            free: journal.free,
            kept: claim,
            pooled: 0,
            is_journal: true,
        }))
    }

    /// Sets the capacity of the segment pool, given the size and the measurement of the home directory's file system. The pool is emptied
    /// before space gets so low that the journal rings stop growing.
    fn limit_pool(&self, total: u64, found: &Measurement) {
        let boards = found.dirs.iter().map(|dir| self.state.board.of(*dir));
        let shortages: u64 = boards.map(|board| board.shortages.load(SeqCst)).sum();
        let had_shortage = self.state.shortages_seen.replace(shortages) != shortages;
        let is_low = had_shortage
            || found
                .spare()
                .is_none_or(|spare| spare < 2 * self.growth_bytes(found));
        let share = match self.shard.config.segment_pool_bytes {
            Some(of_node) => of_node / self.shard.shards as u64,
            None => total / POOL_DIVISOR / self.resident_shards(found),
        };
        let capacity = if is_low { 0 } else { share };
        self.partitions.segment_pool().set_capacity(capacity);
    }

    /// Grants or denies a request. Returns false if the appends have to wait for a further check.
    fn decide(&self, request: &GrantRequest, found: io::Result<Measurement>) -> bool {
        let &GrantRequest {
            dir,
            before,
            wanted,
            target,
        } = request;
        let (directory, is_home) = (self.state.directory(dir), dir == self.shard.config.home_dir);
        let (spare, found) = match found {
            Ok(found) => (found.spare(), found),
            Err(error) => {
                if directory.is_measured() {
                    let path = self.shard.config.data_dirs.path(dir);
                    tracing::error!(dir = %path.display(), %error, "cannot determine the free disk space");
                }
                if dir != DataDirIndex::FIRST {
                    self.suspend(dir, Access::Unmeasurable);
                    return true;
                }
                let dirs = vec![dir];
                (
                    None,
                    Measurement {
                        dirs,
                        ..Measurement::default()
                    },
                )
            }
        };
        if directory.access.replace(Access::Measured) == Access::Stalled {
            self.partitions.disk_stalls().log_recovery();
        }
        let (grant_left, wanted_bytes) = (&directory.grant_left, &directory.wanted_bytes);
        assert!(
            grant_left.get() <= before,
            "the grant grew from {before} to {} bytes during the check",
            grant_left.get()
        );
        directory.spare_bytes.set(spare.unwrap_or(0));
        if spare.is_none() && target > DISK_CHECK_BYTES_MIN + wanted {
            // Retry with the minimum grant before declaring the disk full.
            grant_left.set(grant_left.get().min(DISK_CHECK_BYTES_MIN));
            wanted_bytes.set(wanted.max(wanted_bytes.get()));
            self.state.request_check();
            return false;
        }
        if spare.is_none() && target > 0 && found.free + found.pooled > found.kept {
            // The pools are being emptied: appends wait for that space instead of being rejected.
            grant_left.set(0);
            wanted_bytes.set(wanted.max(wanted_bytes.get()));
            if is_home {
                self.shard.journal.ring().allow_growth(false);
            }
            return false;
        }
        // The shards share the disk: while any finds it full, all wait for the resume threshold.
        let has_full_shard =
            |dir: &DataDirIndex| self.state.board.of(*dir).full_shards.load(SeqCst) > 0;
        let resume_bytes = self.resume_bytes(&found);
        let is_resuming = found.dirs.iter().any(has_full_shard);
        let full = target > 0 && spare.is_none_or(|spare| is_resuming && spare < resume_bytes);
        let kept = found
            .kept
            .saturating_add(if full { resume_bytes } else { 0 });
        let free = found.free + if full { 0 } else { found.pooled };
        if self.set_room(dir, DiskRoom { free, kept, full }) {
            self.log_transition(dir, &found);
        }
        if full {
            grant_left.set(0);
        } else {
            grant_left.set(grant_left.get() + (target - before));
            directory.grant_low_watermark.set(target / 2);
        }
        if is_home {
            let may_grow = spare.unwrap_or(0) >= self.growth_bytes(&found);
            self.shard.journal.ring().allow_growth(may_grow);
        }
        true
    }

    /// Withdraws the grant in a directory whose free space is unknown.
    fn suspend(&self, dir: DataDirIndex, access: Access) {
        let directory = self.state.directory(dir);
        directory.access.set(access);
        directory.spare_bytes.set(0);
        directory.shortfall_bytes.set(0);
        directory.grant_left.set(0);
        self.set_room(dir, DiskRoom::default());
        if dir == self.shard.config.home_dir {
            self.shard.journal.ring().allow_growth(false);
            if access == Access::Failed {
                self.partitions.segment_pool().abandon();
            }
        }
    }

    /// The number of shards whose home directory is on a file system; at least 1.
    fn resident_shards(&self, found: &Measurement) -> u64 {
        let homes = (0..self.shard.shards).map(|shard| self.shard.config.data_dirs.home_of(shard));
        homes
            .filter(|home| found.dirs.contains(home))
            .count()
            .max(1) as u64
    }

    /// The spare bytes required before a full disk accepts appends again. The hysteresis prevents flapping.
    fn resume_bytes(&self, found: &Measurement) -> u64 {
        let least = 2 * DISK_CHECK_BYTES_MIN * self.resident_shards(found);
        (self.shard.config.disk_reserve_bytes / 4).max(least)
    }

    /// The spare bytes required for journal rings to grow. Every ring on the file system must be able to reach its maximum size before the
    /// next check, and appends must be able to resume once all records are deleted, except for those in each ring's last file.
    fn growth_bytes(&self, found: &Measurement) -> u64 {
        let config = &self.shard.config;
        let files = config.journal_files_max as u64 + 1;
        let all = self.resident_shards(found) * files * config.journal_file_bytes;
        let all = if self.state.recovering.get() {
            2 * all
        } else {
            all
        };
        all + self.resume_bytes(found)
    }

    /// Records the result for a directory, and updates the count of its full shards. Returns true if this shard is the first to find the
    /// directory full, or the last to find space again.
    fn set_room(&self, dir: DataDirIndex, room: DiskRoom) -> bool {
        let was_full = self.state.directory(dir).room.replace(room).full;
        let all = &self.state.board.of(dir).full_shards;
        let (full_shards, shards) = (all.load(SeqCst), self.shard.shards);
        assert!(
            if was_full {
                full_shards > 0
            } else {
                full_shards < shards
            },
            "{full_shards} of {shards} shards count as full; this one: {was_full}"
        );
        if room.full == was_full {
            false
        } else if room.full {
            all.fetch_add(1, SeqCst) == 0
        } else {
            all.fetch_sub(1, SeqCst) == 1
        }
    }

    fn log_transition(&self, dir: DataDirIndex, found: &Measurement) {
        let (config, directory) = (&self.shard.config, self.state.directory(dir));
        let DiskRoom { free, kept, full } = directory.room.get();
        let path = if found.is_journal {
            config.journal_root.display()
        } else {
            config.data_dirs.path(dir).display()
        };
        if full {
            tracing::warn!(
                dir = %path,
                free,
                kept,
                "the disk is full: rejecting produce requests (KAFKA_STORAGE_ERROR) for its partitions until space is freed; \
                 fetches continue. Delete records or topics, lower their retention, or add space or quota"
            );
        } else if directory.is_used.get() {
            tracing::info!(
                dir = %path,
                free,
                kept,
                "the disk has free space again: accepting produce requests"
            );
        } else {
            tracing::info!(dir = %path, "the last partition has left the full disk");
        }
    }

    async fn count_unfinished(&self) {
        let now = rt::now();
        let counted = self.state.counted_at.get();
        if counted.is_some_and(|at| now - at < COUNT_INTERVAL) {
            return;
        }
        let replicas: Vec<_> = self.partitions.replicas();
        let mut bytes = vec![0; self.state.directories.len()];
        for replica in replicas {
            bytes[replica.log.dir.data_dir().0] += replica.log.segments().unfinalized_bytes();
            rt::yield_if_needed().await;
        }
        for (directory, bytes) in self.state.directories.iter().zip(bytes) {
            directory.unfinished_bytes.set(bytes);
        }
        self.state.counted_at.set(Some(now));
    }
}
