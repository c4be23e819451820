//! The partitions that a shard serves: produce, fetch, offset lookups, and the background jobs on their logs.
//!
//! Each partition is owned by exactly one shard, and only that shard's thread accesses it.
//!
//! [`Partitions`] holds the replicas and serves the requests. [`Appender`], [`Writeback`], [`Cleaner`], [`DiskSpace`] and the other parts
//! borrow it, and each keeps its own state in [`PartitionsState`].

mod aborted_files;
mod append;
mod batch_limits;
mod cache_memory;
mod cleaner;
mod disk_failure;
mod disk_permits;
mod disk_space;
mod disk_stalls;
mod eraser;
mod fetch;
mod group_checkpoint;
mod indexer;
mod log_dirs;
mod lookup;
mod mirror;
mod mover;
mod pacer;
mod partition_memory;
mod placement;
mod prepare;
mod producer_memory;
mod reclaim;
mod removal;
mod retention;
mod roles;
mod scan;
mod scrub_cursor;
mod scrubber;
mod segment_pool;
mod tier;
mod traffic;
mod write_through;
mod writeback;

pub use append::clock_now;
pub use disk_failure::DataDirStatus;
pub use disk_space::{DiskRoom, DiskSpaceBoard};
pub use fetch::FetchWatch;
pub use prepare::{Prepared, needs_preparing};
pub use producer_memory::ProducerAdmission;
pub use scan::{RecordTransaction, RecordVisitor, ScanProgress, ScannedRecord};
pub use writeback::StopOutcome;

pub(crate) use aborted_files::run_aborted_files;
pub(crate) use append::Appender;
pub(crate) use batch_limits::warn_of_batch_limits;
pub(crate) use cleaner::Cleaner;
pub(crate) use disk_space::DiskSpace;
pub(crate) use eraser::run_eraser;
pub(crate) use fetch::THROTTLED_READ_BYTES;
pub(crate) use indexer::run_indexer;
pub(crate) use partition_memory::PartitionMemory;
pub(crate) use removal::remove_gradually;
pub(crate) use retention::{run_retention, uptime_ms};
pub(crate) use scan::scan;
pub(crate) use scrubber::Scrubber;
pub(crate) use traffic::take_traffic;
pub(crate) use writeback::Writeback;

use crate::replica::Replica;
use crate::shard::config::ShardConfig;
use crate::shard::{FixedMap, Shard};
use append::ParkedAppends;
use batch_limits::ReplicaLimits;
use cleaner::CleanerState;
use disk_failure::DiskFailureState;
use disk_permits::DiskPermits;
use disk_space::DiskSpaceState;
use disk_stalls::DiskStallsState;
use fetch::Fetches;
use millrace_base::error::PartitionError;
use millrace_meta::Topic;
use millrace_meta::delta::ImageDelta;
use millrace_rt::{self as rt, Class, Semaphore};
use millrace_storage::checkpoint::PartitionState;
use millrace_storage::log::PartitionLog;
use millrace_storage::log::deletion::SegmentDeletions;
use millrace_storage::log::io_progress::SegmentIo;
use millrace_storage::log::location::LogLocation;
use millrace_storage::log::watchlist::Watchlist;
use millrace_storage::log::write_through::UnpreparedLogs;
use millrace_types::limits::{PARTITIONS_MAX, SEARCHES_PER_SHARD_MAX};
use millrace_types::{Offset, PartitionId};
use mover::MoverState;
use partition_memory::PartitionMemoryState;
use placement::AwayFromHome;
use producer_memory::ProducerMemoryState;
use roles::RolesState;
use std::cell::{OnceCell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use writeback::WritebackState;

pub struct PartitionsState {
    replicas: RefCell<FixedMap<PartitionId, Rc<Replica>>>,
    away_from_home: AwayFromHome,
    parked_appends: ParkedAppends,
    fetches: Fetches,
    disk_failure: DiskFailureState,
    disk_stalls: DiskStallsState,
    writeback: WritebackState,
    group_checkpoints: group_checkpoint::GroupCheckpoints,
    cleaner: CleanerState,
    mover: MoverState,
    disk_space: DiskSpaceState,
    partition_memory: PartitionMemoryState,
    producer_memory: ProducerMemoryState,
    replica_limits: ReplicaLimits,
    /// Limits concurrent offset searches by timestamp, which are expensive in memory and CPU.
    search_permits: DiskPermits,
    /// Held during a scan, which may keep a decompressed record in memory.
    scan_lock: DiskPermits,
    active: traffic::ActivePartitions,
    /// Memory for decompressing and recompressing produced batches.
    prepare_memory: Semaphore,
    roles: RolesState,
    deletions: Rc<SegmentDeletions>,
    /// Held while a file of a deleted partition is truncated in steps.
    removal_lock: Semaphore,
    unprepared: Rc<UnpreparedLogs>,
    /// Set once replication runs.
    watchlist: OnceCell<Rc<Watchlist>>,
}

impl PartitionsState {
    pub fn new(config: &ShardConfig, board: Arc<DiskSpaceBoard>) -> PartitionsState {
        PartitionsState {
            replicas: RefCell::default(),
            away_from_home: AwayFromHome::default(),
            parked_appends: ParkedAppends::default(),
            fetches: Fetches::new(),
            disk_failure: DiskFailureState::new(),
            disk_stalls: DiskStallsState::default(),
            writeback: WritebackState::new(config.data_dirs.count()),
            group_checkpoints: Default::default(),
            cleaner: CleanerState::default(),
            mover: MoverState::default(),
            disk_space: DiskSpaceState::new(config, board),
            partition_memory: PartitionMemoryState::default(),
            producer_memory: ProducerMemoryState::default(),
            replica_limits: ReplicaLimits::default(),
            search_permits: DiskPermits::new(SEARCHES_PER_SHARD_MAX),
            prepare_memory: Semaphore::new(config.decompression_bytes_max),
            scan_lock: DiskPermits::new(1),
            active: Default::default(),
            roles: RolesState::default(),
            deletions: Rc::new(SegmentDeletions::new(config.home_dir)),
            removal_lock: Semaphore::new(1),
            unprepared: Rc::default(),
            watchlist: OnceCell::new(),
        }
    }
}

/// The partition service of a shard.
#[derive(Clone)]
pub struct Partitions {
    shard: Rc<Shard>,
    /// Cached, because every produce and fetch needs it.
    state: Rc<PartitionsState>,
}

impl Shard {
    pub fn partitions(self: &Rc<Self>) -> Partitions {
        let state: &Rc<PartitionsState> = self.states.get();
        Partitions {
            shard: self.clone(),
            state: state.clone(),
        }
    }
}

impl Partitions {
    /// Returns this shard's replica of a partition. Replicas are created on first use, so an unused partition costs nothing.
    pub(crate) fn get_or_create(&self, id: PartitionId) -> Result<Rc<Replica>, PartitionError> {
        self.open(id, false)
    }

    /// Like [`Partitions::get_or_create`], for recovery: the journal may have records of a replica that a reassignment has since removed.
    pub(crate) fn get_or_recover(&self, id: PartitionId) -> Result<Rc<Replica>, PartitionError> {
        self.open(id, true)
    }

    #[inline]
    fn open(&self, id: PartitionId, may_be_spare: bool) -> Result<Rc<Replica>, PartitionError> {
        if let Some(replica) = self.state.replicas.borrow().get(&id) {
            return Ok(replica.clone());
        }
        let topic = {
            let image = self.shard.borrow_image();
            let topic = image.topic_by_id(id.topic).ok_or(PartitionError::Unknown)?;
            if id.index < 0 || id.index as usize >= topic.partitions.len() {
                return Err(PartitionError::Unknown);
            }
            let node = self.shard.node_id();
            if !topic.partitions[id.index as usize].has_replica(node) && !may_be_spare {
                return Err(PartitionError::NotLeader);
            }
            topic.clone()
        };
        assert!(
            self.shard.owns(id),
            "request for {id} was routed to the wrong shard"
        );
        let mut replicas = self.state.replicas.borrow_mut();
        if replicas.len() >= PARTITIONS_MAX {
            return Err(PartitionError::Busy);
        }
        let replica = self.new_replica(self.new_log(id, &topic), topic);
        if self.roles().are_logs_complete() {
            // The partition is new, or this replica has to catch up before it joins the ISR.
            replica.completeness.mark_complete();
        }
        self.roles().begin(&replica);
        replicas.insert(id, replica.clone());
        Ok(replica)
    }

    /// Returns the replica if it is already in memory, because it has records or was requested before.
    pub(crate) fn find(&self, id: PartitionId) -> Option<Rc<Replica>> {
        self.state.replicas.borrow().get(&id).cloned()
    }

    /// The durable end offset of this shard's replica. `None` if the replica is offline or not in memory, or its log is corrupt or
    /// incomplete.
    pub fn durable_end(&self, id: PartitionId) -> Option<Offset> {
        let is_intact = |replica: &Rc<Replica>| {
            replica.log.corrupt_from().is_none()
                && replica.completeness.is_complete()
                && !replica.log.status.has_disk_failed()
        };
        let replica = self.find(id).filter(is_intact)?;
        let end = replica.log.durable_end();
        Some(end)
    }

    /// The replicas in memory.
    pub(crate) fn replicas(&self) -> Vec<Rc<Replica>> {
        self.state.replicas.borrow().values().cloned().collect()
    }

    pub(crate) fn segment_io(&self) -> &SegmentIo {
        &self.state.deletions.open_files().io
    }

    /// The logs of the replicas in memory.
    pub(crate) fn logs(&self) -> Vec<Rc<PartitionLog>> {
        let replicas = self.state.replicas.borrow();
        replicas
            .values()
            .map(|replica| replica.log.clone())
            .collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.state.replicas.borrow().len()
    }

    /// Restores a replica from its checkpointed state.
    pub(crate) fn restore(&self, state: &PartitionState) -> io::Result<()> {
        let id = state.id;
        let image = self.shard.image();
        let topic = image.topic_by_id(id.topic);
        let topic = topic.expect("recovery skips deleted topics").clone();
        let log = self.new_log(id, &topic).restore(state, rt::now())?;
        let replica = self.new_replica(log, topic);
        self.roles().begin(&replica);
        match self.state.replicas.borrow_mut().insert(id, replica) {
            None => Ok(()),
            Some(_) => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("partition {id} is in two checkpoints"),
            )),
        }
    }

    fn new_log(&self, id: PartitionId, topic: &Topic) -> PartitionLog {
        let data_dir = self.placement().data_dir_of(id);
        let root = self.shard.config.data_dirs.path(data_dir);
        let dir = LogLocation::new(partition_dir(root, topic, id.index), data_dir);
        let (journal, deletions) = (self.shard.journal.clone(), self.state.deletions.clone());
        let (config, unprepared) = (topic.config.clone(), self.state.unprepared.clone());
        PartitionLog::new(id, config, dir, journal, deletions, unprepared)
    }

    fn new_replica(&self, log: PartitionLog, topic: Arc<Topic>) -> Rc<Replica> {
        if self.disk_failure().affects(log.dir.data_dir()) {
            log.status.mark_disk_failed();
        }
        if let Some(watchlist) = self.state.watchlist.get() {
            log.watch_entry.attach(watchlist, log.id);
        }
        self.link_tier(&log);
        let replica = Replica::new(self.shard.node_id(), topic, log);
        replica.set_origin(self.shard.borrow_image().mirrors.origin(replica.id));
        if self.roles().is_draining() {
            replica.handover_fence.raise();
        }
        replica
    }

    /// The watchlist of this shard's logs. The first call lists all of them.
    pub(crate) fn watchlist(&self) -> &Watchlist {
        self.state.watchlist.get_or_init(|| {
            let watchlist = Rc::default();
            self.logs()
                .iter()
                .for_each(|log| log.watch_entry.attach(&watchlist, log.id));
            watchlist
        })
    }

    /// Applies new topic configs and leader epochs, and removes the partitions of deleted topics.
    pub(crate) fn apply_image(&self, delta: &ImageDelta<'_>) {
        for change in delta
            .changed
            .iter()
            .filter(|change| change.before.is_some())
        {
            // Unchanged partitions get the new topic too, or they would keep every version of it in memory.
            let owned = self.shard.filter_owned(change.after, |_| true);
            for replica in owned.filter_map(|id| self.find(id)) {
                replica.set_origin(self.shard.borrow_image().mirrors.origin(replica.id));
                replica.set_topic(change.after.clone());
            }
        }
        if delta.deleted.is_empty() {
            return;
        }
        for id in delta.deleted_partitions() {
            self.state.active.remove(id);
            self.placement().forget(id);
            let Some(replica) = self.state.replicas.borrow_mut().remove(&id) else {
                continue;
            };
            replica.log.status.mark_deleted();
            self.state.deletions.erasure.add();
            replica.watchers.wake();
            rt::spawn(
                Class::Background,
                reclaim::remove_partition(self.clone(), replica),
            );
        }
        self.state.writeback.remove_deleted();
    }

    /// Wakes all waiting fetches, so that they return when the shard stops.
    pub(crate) fn wake(&self) {
        let replicas = self.state.replicas.borrow();
        replicas
            .values()
            .for_each(|replica| replica.watchers.wake());
        self.state.fetches.wake();
    }
}

/// `topics/<name>-<partition>` below the data directory.
pub fn partition_dir(data_dir: &Path, topic: &Topic, index: i32) -> PathBuf {
    data_dir
        .join("topics")
        .join(format!("{}-{index}", topic.name))
}
