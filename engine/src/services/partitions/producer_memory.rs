//! Keeps the state of idempotent producers within the shard's budget, across all partitions. As it grows:
//!
//! 1. The producers that wrote least recently are packed into a compact, lossless form.
//! 2. Idle producers are evicted. Producers that may still retry a batch are not, since that could store the batch twice.
//! 3. The node hands out no new producer IDs. A quarter of the budget is then left for the producers that have one.
//!
//! Each trim frees a fixed share of the budget, so the cost per new producer is constant.

use super::Partitions;
use super::append::clock_now;
use crate::replica::Replica;
use crate::shard::Shard;
use crate::shard::limits::Limit;
use millrace_base::error::PartitionError;
use millrace_meta::FeatureLevel;
use millrace_storage::log::producers::{
    EvictionCandidate, EvictionRank, LogProducers, eviction_threshold,
};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// An eviction frees the budget divided by this.
const EVICTION_DIVISOR: usize = 8;
/// Unpacked producers may always use the budget divided by this.
const UNPACKED_DIVISOR: usize = 16;

/// Counts the shards of a node that have no memory for new producers.
#[derive(Default)]
pub struct ProducerAdmission(AtomicUsize);

#[derive(Default)]
pub(super) struct ProducerMemoryState {
    /// The unpacked bytes at the last count, plus all growth since.
    unpacked_bytes: Cell<usize>,
    /// The next trim is due when `unpacked_bytes` exceeds this.
    trim_at: Cell<usize>,
    /// The last trim could not free enough, so it is retried periodically.
    is_over_budget: Cell<bool>,
    /// Whether this shard is counted in [`ProducerAdmission`].
    is_full: Cell<bool>,
    /// Idempotency keys are rejected once eviction falls short, so that they do not lock out producers.
    rejects_keys: Cell<bool>,
}

/// The memory of the producer state of a shard.
#[derive(Clone, Copy, Default)]
pub(crate) struct ProducerBytes {
    pub unpacked: usize,
    pub packed: usize,
}

/// Accounts for the memory of a shard's producer state.
pub(crate) struct ProducerMemory<'a> {
    partitions: &'a Partitions,
    shard: &'a Shard,
    state: &'a ProducerMemoryState,
}

impl Partitions {
    #[inline]
    pub(crate) fn producer_memory(&self) -> ProducerMemory<'_> {
        ProducerMemory {
            partitions: self,
            shard: &self.shard,
            state: &self.state.producer_memory,
        }
    }

    /// Whether every shard of this node has memory for another idempotent producer. Records a limit hit if not.
    pub fn admits_new_producer(&self) -> bool {
        let admits = self.producer_memory().admission().0.load(Relaxed) == 0;
        if !admits {
            self.shard.limit_hits.record(Limit::ProducerState, 1);
        }
        admits
    }
}

impl ProducerMemory<'_> {
    /// Charges the growth of a replica's producer state, and trims if a trim is due.
    #[inline]
    pub(crate) fn charge(&self, replica: &Replica) {
        let grown = replica
            .log
            .with_producers(|producers| producers.take_growth());
        if grown == 0 {
            return;
        }
        let memory = self.state;
        memory.unpacked_bytes.update(|bytes| bytes + grown);
        if memory.unpacked_bytes.get() > memory.trim_at.get() {
            self.trim();
        }
    }

    /// Rejects a new idempotency key if it could not be remembered for its lifetime.
    #[cold]
    pub(super) fn admit_key(&self, replica: &Replica, id: i64) -> Result<(), PartitionError> {
        if replica
            .log
            .with_producers(|producers| producers.contains(id))
        {
            return Ok(());
        }
        if self.state.rejects_keys.get() {
            // Nothing grows meanwhile, so only the periodic retry would trim.
            self.state.is_over_budget.set(true);
            self.shard.limit_hits.record(Limit::ProducerState, 1);
            return Err(PartitionError::Policy(
                "the memory for idempotency keys is exhausted; raise the broker's --memory",
            ));
        }
        let now_ms = clock_now().mono_ms();
        if !replica
            .log
            .with_producers(|producers| producers.has_room_for_key(now_ms))
        {
            return Err(PartitionError::Policy(
                "the partition has received 100,000 idempotency keys within ten minutes; batch records, or add partitions",
            ));
        }
        Ok(())
    }

    /// New producers wait while more than this cannot be evicted.
    pub(crate) fn full_at_bytes(&self) -> usize {
        self.shard.config.producer_bytes_max / 4 * 3
    }

    fn admission(&self) -> &ProducerAdmission {
        self.shard.states.get::<Arc<ProducerAdmission>>()
    }

    pub(crate) fn bytes(&self) -> ProducerBytes {
        let mut bytes = ProducerBytes::default();
        for replica in self.partitions.state.replicas.borrow().values() {
            let (unpacked, packed) = replica
                .log
                .with_producers(|producers| producers.memory_bytes());
            bytes.unpacked += unpacked;
            bytes.packed += packed;
        }
        bytes
    }

    /// Retries a trim that fell short. Batches may since have become durable, and producers idle.
    pub(super) fn retry_trim(&self) {
        if self.state.is_over_budget.get() {
            self.trim();
        }
    }

    pub(super) fn trim(&self) {
        let (config, memory) = (&self.shard.config, self.state);
        let limit = config.producer_bytes_max;
        let (full_at, step) = (self.full_at_bytes(), limit / EVICTION_DIVISOR);
        // Earlier releases cannot read a checkpoint with packed producers.
        let may_pack = self.shard.borrow_image().feature_level >= FeatureLevel::V1;
        let mut bytes = self.bytes();
        let mut unpacked_max = full_at;
        if may_pack {
            let left = limit.saturating_sub(bytes.packed + step);
            unpacked_max = left
                .max(limit / UNPACKED_DIVISOR)
                .min(config.unpacked_producer_bytes_max);
            if bytes.unpacked > unpacked_max / 4 * 3 {
                self.pack(bytes.unpacked - unpacked_max / 2);
                bytes = self.bytes();
            }
        }
        // The bytes that packing cannot reduce.
        let retained = |bytes: ProducerBytes| {
            if may_pack {
                bytes.packed + bytes.unpacked.saturating_sub(unpacked_max)
            } else {
                bytes.packed + bytes.unpacked
            }
        };
        if retained(bytes) > full_at - step / 2 {
            self.evict(retained(bytes) - (full_at - step));
            bytes = self.bytes();
        }
        // The producers of old records that a follower copies can be evicted as soon as their batches are durable.
        let mut needed = bytes;
        if bytes.packed + bytes.unpacked > full_at - step / 2 {
            needed.unpacked -= self.idle_unpacked_bytes();
        }
        let is_full = retained(needed) > full_at;
        memory
            .rejects_keys
            .set(retained(needed) > full_at - step / 2);
        memory.unpacked_bytes.set(bytes.unpacked);
        let trim_at = bytes.unpacked + bytes.unpacked / UNPACKED_DIVISOR;
        memory.trim_at.set(trim_at.max(unpacked_max));
        memory
            .is_over_budget
            .set(is_full || bytes.unpacked > unpacked_max);
        // Without packing, the budget holds too few producers to justify rejecting new ones.
        self.set_full(is_full && may_pack);
        if needed.packed + needed.unpacked > limit {
            self.shard.limit_hits.record(Limit::ProducerState, 1);
        }
    }

    fn idle_unpacked_bytes(&self) -> usize {
        let now_ms = clock_now().mono_ms();
        let replicas = self.partitions.state.replicas.borrow();
        let idle = |replica: &Rc<Replica>| {
            replica
                .log
                .with_producers(|producers| producers.idle_unpacked_bytes(now_ms))
        };
        replicas.values().map(idle).sum()
    }

    fn set_full(&self, is_full: bool) {
        let full_shards = &self.admission().0;
        let (count, shards) = (full_shards.load(Relaxed), self.shard.shards);
        let was_full = self.state.is_full.get();
        assert!(
            if was_full { count > 0 } else { count < shards },
            "{count} of {shards} shards count as full; this one: {was_full}"
        );
        match (self.state.is_full.replace(is_full), is_full) {
            (false, true) => drop(full_shards.fetch_add(1, Relaxed)),
            (true, false) => drop(full_shards.fetch_sub(1, Relaxed)),
            _ => {}
        }
    }

    fn pack(&self, bytes: usize) {
        self.free_lowest_ranks(
            bytes,
            |producers, out| producers.list_packable(out),
            |producers, threshold| producers.pack(threshold),
        );
    }

    fn evict(&self, bytes: usize) {
        let now_ms = clock_now().mono_ms();
        self.free_lowest_ranks(
            bytes,
            |producers, out| producers.list_evictable(now_ms, out),
            |producers, threshold| producers.evict(now_ms, threshold),
        );
    }

    /// Ranks the `candidates` of all logs, and calls `free` on each log with the rank threshold that frees about `bytes` in total.
    fn free_lowest_ranks(
        &self,
        bytes: usize,
        candidates: impl Fn(&LogProducers<'_>, &mut Vec<EvictionCandidate>),
        free: impl Fn(&mut LogProducers<'_>, EvictionRank),
    ) {
        let (replicas, mut all) = (self.partitions.replicas(), Vec::new());
        for replica in &replicas {
            replica
                .log
                .with_producers(|producers| candidates(producers, &mut all));
        }
        let Some(threshold) = eviction_threshold(&mut all, bytes) else {
            return;
        };
        for replica in &replicas {
            replica
                .log
                .with_producers(|producers| free(producers, threshold));
        }
    }
}
