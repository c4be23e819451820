//! DescribeLogDirs and AlterReplicaLogDirs. Kafka's *log directories* are the data directories of this node.

use super::Partitions;
use millrace_base::error::PartitionError;
use millrace_rt as rt;
use millrace_storage::data_dirs::{DataDirIndex, DataDirs};
use millrace_storage::log::moves::{has_movable_name, write_placement};
use millrace_storage::requests::{AlterLogDirError, LogDirDescription, LogDirUsage, ReplicaUsage};
use millrace_types::PartitionId;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// After this long a directory is described as failed, so that a disk that hangs does not hide the others.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(5);

impl Partitions {
    /// Every data directory of this node, with the current and future replicas in it.
    pub async fn describe_log_dirs(&self) -> Vec<LogDirDescription> {
        let data_dirs = &self.shard.config.data_dirs;
        let described = data_dirs.indexes().map(|index| async move {
            LogDirDescription {
                path: log_dir_name(data_dirs.path(index)),
                is_cordoned: data_dirs.is_cordoned(index),
                usage: measure(self, index).await,
            }
        });
        let mut dirs = rt::join_all(described).await;
        for shard in 0..self.shard.shards {
            let listed =
                self.shard.invoke_on(
                    shard,
                    |shard| async move { list_replicas(&shard.partitions()) },
                );
            let Some(replicas) = listed.await else {
                dirs.iter_mut()
                    .for_each(|dir| dir.usage = Err(PartitionError::Stopping));
                break;
            };
            for (index, replica) in replicas {
                if let Ok(usage) = &mut dirs[index.0].usage {
                    usage.replicas.push(replica);
                }
            }
        }
        dirs
    }

    /// Starts to move this node's replica of a partition to the data directory `path`, and replaces any earlier move. The replica then
    /// stays in that directory until the next request. An accepted move survives a restart.
    pub async fn alter_log_dir(
        &self,
        topic: &str,
        index: i32,
        path: &str,
    ) -> Result<(), AlterLogDirError> {
        let data_dirs = &self.shard.config.data_dirs;
        let to = find_log_dir(data_dirs, path).ok_or(AlterLogDirError::LogDirNotFound)?;
        check_online(data_dirs, to)?;
        if data_dirs.is_cordoned(to) {
            return Err(AlterLogDirError::LogDirCordoned);
        }
        let (id, has_replica) = {
            let image = self.shard.borrow_image();
            let topic = image.topic(topic).ok_or(PartitionError::Unknown)?;
            let meta = usize::try_from(index)
                .ok()
                .and_then(|at| topic.partitions.get(at));
            let replicas = &meta.ok_or(PartitionError::Unknown)?.replicas;
            let has_replica = replicas.contains(&image.node_id);
            (PartitionId::new(topic.id, index), has_replica)
        };
        // Any present or future replica is in the only directory.
        if data_dirs.count() == 1 {
            return Ok(());
        }
        if !has_replica {
            return Err(AlterLogDirError::ReplicaNotAvailable);
        }
        let accepted = self.shard.invoke_on_owner(id, move |shard| async move {
            accept_move(&shard.partitions(), id, to).await
        });
        let accepted = accepted.await.ok_or(PartitionError::Stopping)?;
        accepted.inspect_err(|error| tracing::warn!(topic, partition = index, to = path, %error, "rejecting the move of a replica"))
    }
}

/// A data directory as Kafka's tools expect it: absolute, and without a trailing slash, because they compare paths as strings.
fn log_dir_name(dir: &Path) -> String {
    let absolute = std::path::absolute(dir);
    let normalized: PathBuf = absolute.as_deref().unwrap_or(dir).components().collect();
    normalized.display().to_string()
}

/// The data directory with this absolute path. Repeated and trailing slashes do not count.
pub(super) fn find_log_dir(data_dirs: &DataDirs, path: &str) -> Option<DataDirIndex> {
    let is_named =
        |index: &DataDirIndex| Path::new(&log_dir_name(data_dirs.path(*index))) == Path::new(path);
    data_dirs.indexes().find(is_named)
}

fn check_online(data_dirs: &DataDirs, index: DataDirIndex) -> Result<(), PartitionError> {
    match data_dirs.failure(index) {
        Some(failure) => Err(PartitionError::Storage(failure.to_string())),
        None => Ok(()),
    }
}

/// The space of a data directory, without its replicas.
async fn measure(
    partitions: &Partitions,
    index: DataDirIndex,
) -> Result<LogDirUsage, PartitionError> {
    let data_dirs = &partitions.shard.config.data_dirs;
    check_online(data_dirs, index)?;
    let space = rt::timeout(MEASURE_TIMEOUT, rt::fs::space(data_dirs.path(index))).await;
    let space =
        space.ok_or_else(|| PartitionError::Storage("the disk does not respond".to_string()))?;
    let space = space.map_err(|error| {
        tracing::error!(dir = %data_dirs.path(index).display(), %error, "cannot describe the data directory");
        PartitionError::Storage(error.to_string())
    })?;
    Ok(LogDirUsage {
        total_bytes: space.total,
        usable_bytes: space.free + partitions.disk_space().pooled_bytes_of(index),
        replicas: Vec::new(),
    })
}

/// The replicas of a shard, including those not in memory, and their future replicas.
fn list_replicas(partitions: &Partitions) -> Vec<(DataDirIndex, ReplicaUsage)> {
    let mover = partitions.mover();
    let mut replicas = Vec::new();
    for partition in partitions.shard.owned_partitions() {
        let log = partitions
            .find(partition)
            .map(|replica| replica.log.clone());
        let current = ReplicaUsage {
            partition,
            bytes: log.as_ref().map_or(0, |log| log.segments().bytes()),
            is_future: false,
            offset_lag: 0,
        };
        replicas.push((partitions.placement().data_dir_of(partition), current));
        if let Some(to) = mover.destination_of(partition) {
            let copied = mover.progress_of(partition, to);
            let lag = log.map_or(0, |log| {
                log.log_end() - copied.end.unwrap_or(log.log_start())
            });
            let future = ReplicaUsage {
                partition,
                bytes: copied.bytes,
                is_future: true,
                // The log may have been truncated since.
                offset_lag: lag.max(0),
            };
            replicas.push((to, future));
        }
    }
    replicas
}

/// Records and queues a move, on the shard that owns the partition.
async fn accept_move(
    partitions: &Partitions,
    id: PartitionId,
    to: DataDirIndex,
) -> Result<(), AlterLogDirError> {
    let (shard, mover) = (&partitions.shard, partitions.mover());
    mover.wait_until_planned().await;
    let log = match partitions.get_or_create(id) {
        Err(PartitionError::NotLeader) => return Err(AlterLogDirError::ReplicaNotAvailable),
        replica => replica?.log.clone(),
    };
    // A move commits under this lock, so the request comes either before the switch or after it.
    let _files_guard = log.files_lock.acquire(1).await;
    if shard.stopping.get() {
        return Err(PartitionError::Stopping.into());
    }
    if log.status.is_deleted() {
        return Err(PartitionError::Unknown.into());
    }
    if to != log.dir.data_dir() {
        if !has_movable_name(&log) {
            return Err(AlterLogDirError::TopicNameTooLong);
        }
        mover
            .check_movable(&log, to)
            .map_err(PartitionError::Storage)?;
        mover
            .check_space(&log, to)
            .map_err(PartitionError::Storage)?;
    }
    let written = write_placement(&log, &log_dir_name(shard.config.data_dirs.path(to))).await;
    written.map_err(|error| PartitionError::Storage(error.to_string()))?;
    mover.request(&log, to);
    Ok(())
}
