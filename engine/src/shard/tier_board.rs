//! The state of tiered storage that several services or shards need.

use super::Shard;
use super::config::ShardConfig;
use millrace_tier::TierOptions;
use millrace_tier::bucket::Bucket;
use millrace_types::{Offset, PartitionId};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

const MEMORY_BYTES_MAX: u64 = 256 << 20;

/// Shared by the shards of a node.
#[derive(Default)]
pub struct TierBoard {
    pub options: OnceLock<Arc<TierOptions>>,
    local_starts: Mutex<BTreeMap<PartitionId, Offset>>,
}

impl TierBoard {
    /// The recent local start of each tiered partition that this node leads.
    pub fn local_starts(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Offset>> {
        self.local_starts.lock().expect("the lock is not poisoned")
    }
}

pub struct ShardTier {
    pub board: Arc<TierBoard>,
    pub bucket: Rc<Bucket>,
    /// Another cluster has owned the bucket since this node started, or the first check of that is under way.
    pub is_stale_copy: Cell<bool>,
}

impl ShardTier {
    pub fn new(config: &ShardConfig, board: Arc<TierBoard>) -> ShardTier {
        let memory_bytes = config.response_bytes_max.min(MEMORY_BYTES_MAX) as usize;
        ShardTier {
            bucket: Bucket::new(board.options.get().cloned(), memory_bytes),
            is_stale_copy: Cell::new(board.options.get().is_some()),
            board,
        }
    }
}

impl Shard {
    pub fn tier(&self) -> &ShardTier {
        self.states.get()
    }
}
