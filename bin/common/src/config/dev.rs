//! The defaults of `--dev`: a small broker for tests. Durability is unchanged.

use super::{MEMORY_PER_SHARD_BYTES_MIN, Settings};
use crate::units::NameValues;
use millrace_engine::api::{EngineConfig, SmallParts};
use millrace_plumbing::byte_size::ByteSize;

const MEMORY_BYTES: u64 = 256 << 20;
/// Holds a batch of Kafka's default `message.max.bytes`.
const JOURNAL_FILE_BYTES: u64 = 2 << 20;

/// Fills in the settings that are not given. Returns whether to use [`small_journal`].
pub(super) fn apply(settings: &mut Settings) -> bool {
    // A batch has to fit into a journal file.
    let mut set = settings.set.iter().flat_map(|pairs| &pairs.0);
    let has_small_journal =
        settings.memory.is_none() && !set.any(|(name, _)| name == "message.max.bytes");
    let cpus = settings.cpus.as_ref().map_or(1, |cpus| cpus.0.len());
    let shards = *settings.shards.get_or_insert(cpus) as u64;
    let memory = MEMORY_BYTES.max(shards.saturating_mul(MEMORY_PER_SHARD_BYTES_MIN));
    settings.memory.get_or_insert(ByteSize(memory));
    settings.disk_reserve.get_or_insert(ByteSize(0));
    settings.segment_pool_bytes.get_or_insert(ByteSize(0));
    let no_delay = ("group.initial.rebalance.delay.ms".into(), "0".into());
    settings.set.insert(0, NameValues(vec![no_delay]));
    has_small_journal
}

/// Journal files otherwise grow with the memory budget, and account for most of the disk space that an empty broker needs.
pub fn small_journal(engine: &EngineConfig, shards: usize) -> SmallParts {
    let shard = engine.for_shard(shards);
    SmallParts {
        journal_file_bytes: JOURNAL_FILE_BYTES,
        journal_files_max: shard.journal_files_max,
        // The disk must have room for the whole backlog.
        backlog_bytes_max: JOURNAL_FILE_BYTES as usize,
        cache_bytes: shard.cache_bytes,
        file_syncs_max: shard.file_syncs_max,
    }
}
