//! The disk space claims that the shards of a node publish to each other, by data directory.

use millrace_storage::data_dirs::DataDirIndex;
use millrace_types::limits::DATA_DIRS_MAX;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};

/// Bytes needed in a data directory, and on the file system of its journals.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub data: u64,
    pub journal: u64,
}

/// The part of one shard in one data directory, in bytes.
#[derive(Default)]
struct ShardSlot {
    data: AtomicU64,
    journal: AtomicU64,
    pooled: AtomicU64,
}

pub(super) struct DirectoryBoard {
    shards: Vec<ShardSlot>,
    /// The number of shards that reject appends because this directory is full.
    pub full_shards: AtomicUsize,
    /// Counts the operations that failed for lack of space. The segment pools on the file system are emptied when the count changes.
    pub shortages: AtomicU64,
}

impl DirectoryBoard {
    pub fn publish(&self, shard: usize, claim: Claim) {
        self.shards[shard].data.store(claim.data, SeqCst);
        self.shards[shard].journal.store(claim.journal, SeqCst);
    }

    pub fn publish_pooled(&self, shard: usize, bytes: u64) {
        self.shards[shard].pooled.store(bytes, SeqCst);
    }

    /// The claims of all shards.
    pub fn total(&self) -> Claim {
        Claim {
            data: self.sum(|slot| &slot.data),
            journal: self.sum(|slot| &slot.journal),
        }
    }

    /// The size of the segment pools in this directory, as of the last checks of their shards.
    pub fn pooled_bytes(&self) -> u64 {
        self.sum(|slot| &slot.pooled)
    }

    fn sum(&self, field: fn(&ShardSlot) -> &AtomicU64) -> u64 {
        let values = self.shards.iter().map(|slot| field(slot).load(SeqCst));
        values.sum()
    }
}

/// The disk space claims of a node's shards, shared between them.
pub struct DiskSpaceBoard {
    /// Has an entry for every possible directory: the board is created before startup has found the directories.
    directories: Vec<DirectoryBoard>,
    pub(super) shards: usize,
    /// By shard: writes fail although space may be free, as without inodes or on a read-only file system.
    pub(super) unwritable: Vec<AtomicBool>,
}

impl DiskSpaceBoard {
    pub fn new(shards: usize) -> Arc<DiskSpaceBoard> {
        let directories = (0..DATA_DIRS_MAX).map(|_| DirectoryBoard {
            shards: (0..shards).map(|_| ShardSlot::default()).collect(),
            full_shards: AtomicUsize::new(0),
            shortages: AtomicU64::new(0),
        });
        Arc::new(DiskSpaceBoard {
            directories: directories.collect(),
            shards,
            unwritable: (0..shards).map(|_| AtomicBool::new(false)).collect(),
        })
    }

    /// Whether any shard rejects appends because a disk is full or not writable. One full disk among several counts: the controller cannot tell which
    /// partitions are on it, and moves leadership only to in-sync replicas on nodes without a full disk.
    pub fn is_full(&self) -> bool {
        let is_full = |directory: &DirectoryBoard| directory.full_shards.load(SeqCst) > 0;
        self.directories.iter().any(is_full)
            || self.unwritable.iter().any(|shard| shard.load(SeqCst))
    }

    pub(super) fn of(&self, dir: DataDirIndex) -> &DirectoryBoard {
        &self.directories[dir.0]
    }
}
