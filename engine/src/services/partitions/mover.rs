//! The mover: moves a shard's replicas between data directories, one at a time. `log::moves` does the copying.
//!
//! It serves AlterReplicaLogDirs first. Then it rebalances: it moves the other replicas that startup found outside the shard's home
//! directory back home. A move that fails is dropped until the next request or startup.

use super::log_dirs::find_log_dir;
use super::{Partitions, partition_dir};
use crate::shard::Shard;
use millrace_rt::{self as rt, Class, Mono, Notify, Permit};
use millrace_storage::data_dirs::DataDirIndex;
use millrace_storage::log::PartitionLog;
use millrace_storage::log::moves::{
    CopyProgress, FutureLog, MoveError, PLACEMENT_FILE, PLACEMENT_FILE_BYTES_MAX, has_movable_name,
    remove_moved,
};
use millrace_storage::manifest::DIRECTORY_FILE;
use millrace_types::limits::BLOCK_BYTES;
use millrace_types::{Offset, PartitionId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

/// The most that is copied under a log's `files_lock`, which delays the shard's writeback. Waiting for the lock alone can add a
/// writeback pass of 16 MiB.
const LOCKED_BYTES_MAX: u64 = 32 << 20;
/// A throttled move reads the bytes of this fraction of a second at once.
const THROTTLED_READS_PER_SECOND: u64 = 10;
/// How often a waiting move checks for a new rate limit, a cancellation and the end of a compaction.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The number of placement files that one blocking task reads at startup.
const PLACEMENTS_PER_TASK: usize = 64;

/// The destination of each partition that is being moved or waits for its turn.
type Destinations = RefCell<BTreeMap<PartitionId, DataDirIndex>>;

#[derive(Default)]
pub(super) struct MoverState {
    requested: Destinations,
    /// Disjoint from `requested`.
    rebalancing: Destinations,
    /// The moves that startup has found are queued.
    is_planned: Cell<bool>,
    changed: Notify,
    running: Cell<Option<(PartitionId, DataDirIndex)>>,
    progress: Cell<CopyProgress>,
    /// Only that of shard 0 is used, because the limit applies to the node.
    throttle: Cell<Throttle>,
}

/// Spaces reads so that they keep to a rate.
#[derive(Clone, Copy, Default)]
struct Throttle {
    bytes_per_second: u64,
    next_read: Mono,
}

impl Throttle {
    /// Returns when a read of `bytes` may begin. A new rate forgives the delay that earlier reads have caused.
    fn reserve(&mut self, bytes: usize, bytes_per_second: u64, now: Mono) -> Mono {
        let start = if self.bytes_per_second == bytes_per_second {
            self.next_read.max(now)
        } else {
            now
        };
        self.bytes_per_second = bytes_per_second;
        self.next_read = start + Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64);
        start
    }
}

/// The mover of a shard.
pub(crate) struct Mover<'a> {
    partitions: &'a Partitions,
    shard: &'a Rc<Shard>,
    state: &'a MoverState,
}

impl Partitions {
    pub(crate) fn mover(&self) -> Mover<'_> {
        Mover {
            partitions: self,
            shard: &self.shard,
            state: &self.state.mover,
        }
    }
}

impl Mover<'_> {
    /// Starts the mover's task, if the node has several data directories.
    pub(crate) fn start(&self) {
        if self.shard.config.data_dirs.count() > 1 {
            let partitions = self.partitions.clone();
            rt::spawn(
                Class::Background,
                async move { partitions.mover().run().await },
            );
        }
    }

    /// Waits until startup has queued its moves, which would otherwise overrule a request.
    pub(super) async fn wait_until_planned(&self) {
        while !self.state.is_planned.get() {
            self.state.changed.notified().await;
        }
    }

    /// Starts or redirects the move of a log, or cancels it if the log is in `to`. The caller holds the log's `files_lock`.
    pub(super) fn request(&self, log: &PartitionLog, to: DataDirIndex) {
        self.dequeue(log.id);
        if to != log.dir.data_dir() {
            self.state.requested.borrow_mut().insert(log.id, to);
            self.state.changed.notify_all();
        }
    }

    /// The directory to which a partition is being moved, or will be.
    pub(crate) fn destination_of(&self, id: PartitionId) -> Option<DataDirIndex> {
        let find = |queue: &Destinations| queue.borrow().get(&id).copied();
        find(&self.state.requested).or_else(|| find(&self.state.rebalancing))
    }

    pub(super) fn progress_of(&self, id: PartitionId, to: DataDirIndex) -> CopyProgress {
        if self.state.running.get() == Some((id, to)) {
            self.state.progress.get()
        } else {
            CopyProgress::default()
        }
    }

    /// Checks that both directories are online, and that the log is intact.
    pub(super) fn check_movable(&self, log: &PartitionLog, to: DataDirIndex) -> Result<(), String> {
        let config = &self.shard.config;
        for index in [to, log.dir.data_dir(), config.home_dir] {
            if let Some(failure) = config.data_dirs.failure(index) {
                let dir = config.data_dirs.path(index).display();
                return Err(format!("the data directory {dir} has failed: {failure}"));
            }
        }
        if let Some(from) = log.corrupt_from() {
            return Err(format!("the replica is corrupt from offset {from} on"));
        }
        if log.swaps.has_failed() {
            return Err("a compaction of this replica failed halfway; restart the broker".into());
        }
        Ok(())
    }

    /// Checks that the destination has room for the bytes that are not copied yet.
    pub(super) fn check_space(&self, log: &PartitionLog, to: DataDirIndex) -> Result<(), String> {
        let needed = log
            .segments()
            .bytes()
            .saturating_sub(self.progress_of(log.id, to).bytes);
        let free = self.partitions.disk_space().free_bytes_of(to);
        if needed > free {
            return Err(format!(
                "the move needs {needed} bytes, but only {free} are free in the destination"
            ));
        }
        Ok(())
    }

    fn dequeue(&self, id: PartitionId) {
        self.state.requested.borrow_mut().remove(&id);
        self.state.rebalancing.borrow_mut().remove(&id);
    }

    async fn run(&self) {
        self.plan().await;
        self.state.is_planned.set(true);
        self.state.changed.notify_all();
        let first =
            |queue: &Destinations| queue.borrow().first_key_value().map(|(id, to)| (*id, *to));
        while !self.shard.stopping.get() {
            match first(&self.state.requested).or_else(|| first(&self.state.rebalancing)) {
                Some((id, to)) => self.run_move(id, to).await,
                None => self.state.changed.notified().await,
            }
            rt::yield_if_needed().await;
        }
    }

    /// Queues the requested moves that a restart has interrupted, and the rebalancing.
    async fn plan(&self) {
        let (config, image) = (&self.shard.config, self.shard.image());
        let placement_file = |id: &PartitionId| {
            let topic = image
                .topic_by_id(id.topic)
                .expect("the partition is in this image");
            let root = config
                .data_dirs
                .path(self.partitions.placement().data_dir_of(*id));
            partition_dir(root, topic, id.index).join(PLACEMENT_FILE)
        };
        let owned = self.shard.owned_partitions();
        for group in owned.chunks(PLACEMENTS_PER_TASK) {
            let paths: Vec<PathBuf> = group.iter().map(placement_file).collect();
            let placements = rt::fs::read_beginnings(&paths, PLACEMENT_FILE_BYTES_MAX).await;
            for (id, placement) in group.iter().zip(placements) {
                let (queue, to) = match placement {
                    Ok(path) => {
                        let to = find_log_dir(&config.data_dirs, &String::from_utf8_lossy(&path));
                        let dir = to.unwrap_or(self.partitions.placement().data_dir_of(*id));
                        if config.data_dirs.is_cordoned(dir) {
                            (&self.state.rebalancing, Some(config.home_dir))
                        } else {
                            (&self.state.requested, to)
                        }
                    }
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {
                        (&self.state.rebalancing, Some(config.home_dir))
                    }
                    Err(error) => {
                        tracing::warn!(partition = %id, %error, "cannot read the placement of a replica; leaving the replica where it is");
                        continue;
                    }
                };
                if let Some(to) =
                    to.filter(|to| *to != self.partitions.placement().data_dir_of(*id))
                {
                    queue.borrow_mut().insert(*id, to);
                }
            }
        }
        let rebalancing = self.state.rebalancing.borrow();
        if !rebalancing.is_empty() {
            let replicas = rebalancing
                .keys()
                .filter_map(|id| self.partitions.find(*id));
            let bytes: u64 = replicas.map(|replica| replica.log.segments().bytes()).sum();
            tracing::info!(
                shard = self.shard.index, replicas = rebalancing.len(), bytes, to = %config.data_dirs.path(config.home_dir).display(),
                "moving replicas to the data directory of their shard in the background; \
                 replica.alter.log.dirs.io.max.bytes.per.second limits the rate"
            );
        }
    }

    async fn run_move(&self, id: PartitionId, to: DataDirIndex) {
        let log = match self.partitions.get_or_create(id) {
            Ok(replica) => replica.log.clone(),
            Err(error) => {
                tracing::info!(partition = %id, %error, "dropping the move of a replica that is not available");
                return self.dequeue(id);
            }
        };
        let source = log.dir.path();
        let root = self.shard.config.data_dirs.path(to);
        tracing::info!(from = %source.display(), to = %root.display(), bytes = log.segments().bytes(), "moving a replica");
        self.state.running.set(Some((id, to)));
        self.state.progress.take();
        self.partitions.cleaner().set_paused(Some(id));
        let mut future = FutureLog::new(&log, root, &self.state.progress);
        let result = self.move_log(&log, to, &mut future).await;
        self.partitions.cleaner().set_paused(None);
        self.state.running.set(None);
        let removed = match &result {
            Ok(()) => remove_moved(&source, id.topic).await,
            Err(error) => {
                self.report_failure(&log, to, error);
                if matches!(error, MoveError::InDoubt(_)) || self.shard.stopping.get() {
                    return;
                }
                future.remove().await
            }
        };
        if let Err(error) = removed {
            tracing::warn!(partition = %log.dir.display(), %error, "cannot remove the other copy of a replica; the next startup retries");
        }
        if result.is_ok() {
            tracing::info!(from = %source.display(), to = %root.display(), "moved a replica");
        }
    }

    fn report_failure(&self, log: &PartitionLog, to: DataDirIndex, error: &MoveError) {
        let root = self.shard.config.data_dirs.path(to).display();
        if matches!(error, MoveError::Cancelled) {
            // A partition that is still queued was requested again, or its topic is deleted and its next turn drops it.
            tracing::info!(partition = %log.dir.display(), to = %root, "cancelled the move of a replica");
            return;
        }
        tracing::error!(partition = %log.dir.display(), to = %root, %error, "cannot move a replica");
        if self.destination_of(log.id) == Some(to) {
            self.dequeue(log.id);
        }
        // Starts the repair of a corrupt replica, and the check for a failed disk.
        self.shard.read_failed.notify_all();
    }

    /// Takes the source of a move whose outcome is unknown out of service. The caller holds the log's `files_lock`.
    async fn fail_directory(&self, dir: DataDirIndex, error: &MoveError) {
        let data_dirs = &self.shard.config.data_dirs;
        let reason = format!("{}: {error}", data_dirs.path(dir).display());
        if dir == DataDirIndex::FIRST {
            // The journal of shard 0 is in the first directory, so its failure stops the node.
            let aborted = self
                .shard
                .invoke_on(0, move |shard| async move { shard.journal.abort(&reason) });
            let _none_if_stopped = aborted.await;
            return;
        }
        tracing::error!(
            reason,
            "a data directory has failed: its replicas are offline until a restart"
        );
        data_dirs.mark_failed(dir, reason);
        for shard in 0..self.shard.shards {
            let applied = self.shard.invoke_on(shard, |shard| async move {
                let partitions = shard.partitions();
                partitions.disk_failure().diagnose().await;
            });
            let _none_if_stopped = applied.await;
        }
    }

    async fn move_log(
        &self,
        log: &PartitionLog,
        to: DataDirIndex,
        future: &mut FutureLog<'_>,
    ) -> Result<(), MoveError> {
        while self.partitions.cleaner().is_compacting(log.id) {
            self.check_cancelled(log, to)?;
            rt::sleep(CHECK_INTERVAL).await;
        }
        if !has_movable_name(log) {
            return Err(MoveError::Impossible("the topic name is too long".into()));
        }
        self.check(log, to)?;
        self.check_mounted(to).await?;
        future.create().await?;
        let _exposure = self.partitions.disk_stalls().expose(log, to).await;
        let _files_guard = self.catch_up(log, to, future).await?;
        future.copy_rest().await?;
        self.check_mounted(to).await?;
        self.check(log, to)?;
        let switched = future.switch(to).await;
        if log.dir.data_dir() == to {
            self.partitions.placement().set_data_dir(log.id, to);
            self.dequeue(log.id);
        }
        if let Err(error @ MoveError::InDoubt(_)) = &switched {
            self.fail_directory(log.dir.data_dir(), error).await;
        }
        switched
    }

    /// Copies until little is left, and returns with the log's `files_lock`.
    async fn catch_up(
        &self,
        log: &PartitionLog,
        to: DataDirIndex,
        future: &mut FutureLog<'_>,
    ) -> Result<Permit, MoveError> {
        let pace = async |bytes: usize| self.pace(log, to, bytes).await;
        let mut checkpointed_version = None;
        loop {
            future.copy_settled(&pace).await?;
            self.check(log, to)?;
            if future.pending_bytes() > LOCKED_BYTES_MAX {
                continue;
            }
            // Leaves few references to release under the lock.
            let released = log.release_references(Offset::MAX).await;
            released.map_err(|error| MoveError::Impossible(error.to_string()))?;
            let files_guard = log.files_lock.acquire(1).await;
            self.check(log, to)?;
            if future.pending_bytes() > LOCKED_BYTES_MAX {
                continue;
            }
            let version = Some(log.swaps.version());
            if checkpointed_version == version || !future.omits_discarded_segments().await? {
                return Ok(files_guard);
            }
            self.check(log, to)?;
            // A checkpoint may wait for the locks of logs.
            drop(files_guard);
            let written = self
                .partitions
                .writeback()
                .write_checkpoint_now(Ok(()))
                .await;
            written.map_err(|error| {
                MoveError::Impossible(format!("cannot write a checkpoint: {error}"))
            })?;
            checkpointed_version = version;
        }
    }

    /// An idle disk can be unmounted, and a small replica is copied to the bare mount point before the periodic check notices.
    async fn check_mounted(&self, dir: DataDirIndex) -> Result<(), MoveError> {
        if dir != DataDirIndex::FIRST {
            let identity = self.shard.config.data_dirs.path(dir).join(DIRECTORY_FILE);
            rt::fs::stat(&identity)
                .await
                .map_err(MoveError::Destination)?;
        }
        Ok(())
    }

    fn check_cancelled(&self, log: &PartitionLog, to: DataDirIndex) -> Result<(), MoveError> {
        if self.shard.stopping.get()
            || log.status.is_deleted()
            || self.destination_of(log.id) != Some(to)
        {
            return Err(MoveError::Cancelled);
        }
        Ok(())
    }

    fn check(&self, log: &PartitionLog, to: DataDirIndex) -> Result<(), MoveError> {
        self.check_cancelled(log, to)?;
        self.check_movable(log, to).map_err(MoveError::Impossible)
    }

    /// Waits until the rate limit allows a read, and returns its size: at most `bytes`.
    async fn pace(
        &self,
        log: &PartitionLog,
        to: DataDirIndex,
        bytes: usize,
    ) -> Result<usize, MoveError> {
        loop {
            self.check(log, to)?;
            self.check_space(log, to).map_err(MoveError::Impossible)?;
            let Some(rate) = self.rate_limit() else {
                return Ok(bytes);
            };
            let step = (rate / THROTTLED_READS_PER_SECOND)
                .max(1)
                .next_multiple_of(BLOCK_BYTES as u64);
            let allowed = step.min(bytes as u64) as usize;
            let reserved = self.shard.invoke_on(0, move |shard| async move {
                let partitions = shard.partitions();
                let mut throttle = partitions.state.mover.throttle.get();
                let start = throttle.reserve(allowed, rate, rt::now());
                partitions.state.mover.throttle.set(throttle);
                start
            });
            let start = reserved.await.ok_or(MoveError::Cancelled)?;
            while self.rate_limit() == Some(rate) {
                self.check(log, to)?;
                if rt::now() >= start {
                    return Ok(allowed);
                }
                rt::sleep_until(start.min(rt::now() + CHECK_INTERVAL)).await;
            }
        }
    }

    /// Bytes per second, at least one; `None` without a limit.
    fn rate_limit(&self) -> Option<u64> {
        let rate = self
            .shard
            .borrow_image()
            .broker_config
            .replica_alter_log_dirs_io_max_bytes_per_second;
        (rate < i64::MAX).then_some(rate.max(1) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{EngineConfig, Mailboxes};
    use crate::node::{self, ShardShutdown};
    use crate::services::partitions::clock_now;
    use millrace_meta::{Command, ConfigEdit};
    use millrace_records::build;
    use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
    use millrace_storage::log::truncate::TruncationReason;
    use millrace_storage::requests::{Acks, AppendItem};
    use millrace_types::TopicId;
    use std::path::Path;

    const ID: PartitionId = PartitionId::new(TopicId([1; 16]), 0);

    async fn start() -> (Rc<Shard>, ShardShutdown) {
        let mut config = EngineConfig::new("/data".into());
        config.memory_bytes = 1;
        config.more_data_dirs = vec!["/disk2".into()];
        node::start(config, 0, Mailboxes::new(1)).await.unwrap()
    }

    /// Writes back 25 records in segments of ten, and limits moves to one record per second.
    async fn prepare_slow_move() {
        let (shard, shutdown) = start().await;
        let settings = [("segment.bytes", "1048576"), ("retention.ms", "-1")];
        let create = Command::CreateTopic {
            id: ID.topic,
            name: "t".into(),
            internal: false,
            partitions: 1,
            replication_factor: 1,
            has_automatic_replicas: false,
            assignment: Vec::new(),
            overrides: settings
                .iter()
                .map(|(name, value)| (name.to_string(), value.to_string()))
                .collect(),
        };
        let rate = "replica.alter.log.dirs.io.max.bytes.per.second".to_string();
        let edit = ConfigEdit::set([(rate, Some("100000".to_string()))]);
        for command in [create, Command::SetBrokerConfig { node: None, edit }] {
            shard.metadata().propose(command).await.unwrap();
        }
        let (value, mut body) = (vec![7; 100_000], Vec::new());
        build::put_record(&mut body, 0, 0, None, Some(&value[..]));
        for _ in 0..25 {
            let item = AppendItem {
                partition: ID,
                batch: build::batch(1, &body, 1_000, None).into(),
            };
            let results = shard.partitions().append(vec![item], Acks::All).await;
            assert!(results[0].is_ok());
        }
        shutdown.close(&shard).await.unwrap();
    }

    #[test]
    fn truncation_restarts_the_copy() {
        let sim = Sim::new(1, SimConfig::default());
        sim.disk().mount(Path::new("/disk2"), None);
        sim.block_on(prepare_slow_move());
        sim.crash(CrashPolicy::Process);
        let segment = |dir: &str, base: u64| {
            let path = format!("{dir}/topics/t-0/{base:020}.log");
            sim.disk().read_raw(Path::new(&path))
        };
        sim.block_on(async {
            let (shard, _shutdown) = start().await;
            let (partitions, to) = (shard.partitions(), DataDirIndex(1));
            partitions.alter_log_dir("t", 0, "/disk2").await.unwrap();
            rt::sleep(Duration::from_secs(15)).await;
            assert_eq!(partitions.mover().progress_of(ID, to).end, Some(Offset(10)));
            let replica = partitions.find(ID).unwrap();
            let truncated =
                replica.truncate_to(Offset(3), 1, TruncationReason::Discarded, clock_now());
            assert_eq!(truncated.await, Ok(()));
            let expected = segment("/data", 0);
            rt::sleep(Duration::from_secs(15)).await;
            assert_eq!(replica.log.dir.data_dir(), to);
            assert!(expected.is_some() && segment("/disk2", 0) == expected);
            assert!(segment("/disk2", 10).is_none());
        });
        sim.crash(CrashPolicy::POWER_LOST);
        sim.block_on(async {
            let (shard, _shutdown) = start().await;
            let replica = shard.partitions().find(ID).unwrap();
            assert_eq!(replica.log.corrupt_from(), None);
            assert_eq!(replica.log.log_end(), Offset(3));
        });
    }

    #[test]
    fn throttle_spaces_reads_until_the_rate_changes() {
        let at = |seconds: u64| Mono(0) + Duration::from_secs(seconds);
        let mut throttle = Throttle::default();
        assert_eq!(throttle.reserve(300, 100, at(1)), at(1));
        assert_eq!(throttle.reserve(100, 100, at(2)), at(4));
        // Idle time is no credit.
        assert_eq!(throttle.reserve(900, 100, at(20)), at(20));
        assert_eq!(throttle.reserve(100, 1_000, at(21)), at(21));
    }
}
