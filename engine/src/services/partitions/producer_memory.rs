//! Evicts the state of idle idempotent producers beyond the shard's budget, across all partitions.
//!
//! Producers that may still retry a batch are kept even above the budget, since evicting one could store its batch twice.
//! An eviction visits every producer and frees a fixed share of the budget, so the cost per new producer is constant.

use super::append::clock_now;
use super::Partitions;
use crate::log::producers::{eviction_threshold, Evictable, Eviction};
use crate::log::transactions::Transactions;
use crate::log::Partition;
use crate::plant::{self, Plant};
use crate::shard::limit_hits::Limit;
use crate::types::Offset;
use std::cell::Cell;

/// An eviction frees this fraction of the budget.
const EVICTED_SHARE: usize = 8;

#[derive(Default)]
pub(super) struct ProducerMemory {
    /// The bytes at the last count, plus all growth since.
    bytes: Cell<usize>,
    /// No eviction is tried below this size. Above the budget while too little can be evicted.
    retry_at: Cell<usize>,
}

impl Partitions {
    /// Charges what the producer state of a partition has grown by, and evicts if the budget is exceeded.
    #[inline]
    pub(crate) fn charge_producers(&self, partition: &Partition) {
        let grown = partition.log.borrow_mut().producers.take_growth();
        if grown == 0 {
            return;
        }
        let memory = &self.state.producer_memory;
        memory.bytes.set(memory.bytes.get() + grown);
        let limit = self.shard.config.producer_bytes_max;
        if memory.bytes.get() > limit.max(memory.retry_at.get()) {
            self.evict_producers();
        }
    }

    /// The memory of all producer state on this shard.
    pub(crate) fn producer_bytes(&self) -> usize {
        let partitions = self.state.map.borrow();
        let each = partitions
            .values()
            .map(|p| p.log.borrow().producers.bytes());
        each.sum()
    }

    /// Evicts producers until the state is well within the budget, and counts it again.
    pub(crate) fn evict_producers(&self) {
        let limit = self.shard.config.producer_bytes_max;
        let step = limit / EVICTED_SHARE;
        let mut bytes = self.producer_bytes();
        if bytes > limit - step / 2 && !plant::active(Plant::ProducerStateUnbounded) {
            self.evict(bytes - (limit - step));
            bytes = self.producer_bytes();
        }
        let memory = &self.state.producer_memory;
        memory.bytes.set(bytes);
        memory.retry_at.set(bytes + bytes / EVICTED_SHARE / 2);
        if bytes > limit {
            self.shard.limit_hits.record(Limit::ProducerState, 1);
        }
    }

    fn evict(&self, bytes: usize) {
        let (partitions, now_ms) = (self.all(), clock_now().mono_ms());
        let mut evictable: Vec<Evictable> = Vec::new();
        for partition in &partitions {
            let log = partition.log.borrow();
            let eviction = eviction(now_ms, log.high_watermark(), &log.transactions);
            evictable.extend(log.producers.evictable(&eviction));
        }
        let Some(threshold) = eviction_threshold(&mut evictable, bytes) else {
            return;
        };
        for partition in &partitions {
            let log = &mut *partition.log.borrow_mut();
            let eviction = eviction(now_ms, log.high_watermark(), &log.transactions);
            log.producers.evict(&eviction, threshold);
        }
    }
}

fn eviction(
    now_ms: i64,
    high_watermark: Offset,
    transactions: &Transactions,
) -> Eviction<impl Fn(i64) -> bool + '_> {
    Eviction {
        now_ms,
        high_watermark,
        has_open_transaction: move |id| transactions.has_open(id),
    }
}
