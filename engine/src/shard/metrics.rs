//! The monotonic counters of a shard.

use super::Shard;
use millrace_base::error::PartitionError;
use millrace_storage::log::read::ReadBatches;

#[derive(Clone, Copy, Default, Debug)]
pub struct Counters {
    pub reads_memory: u64,
    pub reads_disk: u64,
    pub read_bytes: u64,
    pub appends_refused: u64,
    pub stalls: u64,
    /// Elections that this node has won; only on shard 0.
    pub leader_elections: u64,
    pub unclean_leader_elections: u64,
    pub scrubbed_bytes: u64,
    /// Corrupt blocks that the scrubber found, each counted once.
    pub scrub_damaged_blocks: u64,
    pub compaction: CompactionCounters,
}

#[derive(Clone, Copy, Default, Debug)]
pub struct CompactionCounters {
    pub passes: u64,
    pub failures: u64,
    /// Bytes read and written.
    pub moved_bytes: u64,
    /// Bytes by which segments shrank.
    pub freed_bytes: u64,
    pub removed_records: u64,
    /// Batches that were kept because their records cannot be read, counted in every pass.
    pub unreadable_batches: u64,
}

impl Shard {
    pub fn count_rejected_append(&self, error: &PartitionError) {
        tracing::debug!(%error, "append rejected");
        self.counters.borrow_mut().appends_refused += 1;
    }

    pub fn count_read(&self, batches: &ReadBatches) {
        let mut counters = self.counters.borrow_mut();
        counters.read_bytes += batches.bytes as u64;
        if batches.cold {
            counters.reads_disk += 1;
        } else if batches.bytes > 0 {
            counters.reads_memory += 1;
        }
    }

    pub fn count_stall(&self) {
        self.counters.borrow_mut().stalls += 1;
    }

    pub fn count_scrubbed(&self, bytes: u64) {
        self.counters.borrow_mut().scrubbed_bytes += bytes;
    }

    pub fn count_scrub_corruption(&self) {
        self.counters.borrow_mut().scrub_damaged_blocks += 1;
    }
}
