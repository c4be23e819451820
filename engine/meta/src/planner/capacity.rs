//! What a node reports to the planner: the space on each disk, its batch limit, and its replicas.

use millrace_types::PartitionId;
use millrace_types::owner::shard_of;
use serde::{Deserialize, Serialize};

/// Reassignments leave a tenth of a disk free, but no more than this.
const RESERVE_BYTES_MAX: u64 = 20 << 30;

/// Sizes are in bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUsage {
    /// Of all disks.
    pub total: u64,
    pub free: u64,
    /// The largest first.
    pub replicas: Vec<(PartitionId, u64)>,
    /// By data directory; `None` if the directory has failed.
    pub dirs: Vec<Option<DiskSpace>>,
    /// By shard, the index in `dirs` of the directory that gets its new replicas.
    pub home_dirs: Vec<usize>,
    pub batch_bytes_max: Option<u64>,
    /// Why replicas on this node hold up the reassignments of their partitions.
    pub stalls: Vec<(PartitionId, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    pub total: u64,
    pub free: u64,
}

impl DiskUsage {
    /// The index of the disk that would get a new replica.
    pub(super) fn disk_of(&self, id: PartitionId) -> usize {
        match self.home_dirs.len() {
            0 => 0,
            shards => self.home_dirs[shard_of(id, shards)],
        }
    }

    /// The bytes that the disk of a new replica can receive; `None` if that disk has failed.
    pub(super) fn room_for(&self, id: PartitionId) -> Option<u64> {
        let space = match self.dirs.get(self.disk_of(id)) {
            Some(dir) => (*dir)?,
            None => DiskSpace {
                total: self.total,
                free: self.free,
            },
        };
        Some(
            space
                .free
                .saturating_sub((space.total / 10).min(RESERVE_BYTES_MAX)),
        )
    }
}
