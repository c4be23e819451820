//! Reports to the operator when clients hit a broker limit: in the log, in metrics and in `/health`.

use crate::rt::{self, Mono};
use std::cell::Cell;
use std::time::Duration;

/// The minimum interval between a shard's warnings about one limit, and how long a hit counts as recent.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A limit of the broker, as opposed to one that a topic or a quota sets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Limit {
    /// The state of groups and transactions.
    CoordinatorMemory,
    /// The sequence numbers of idempotent producers.
    ProducerState,
    /// The size of one request.
    RequestSize,
    /// The size of a batch that every replica can store.
    ReplicaBatchSize,
    /// The memory of connections and partitions.
    Overhead,
    /// The window of a zstd batch.
    ZstdWindow,
    /// The size of a batch that fits one commit of the journal.
    BatchSize,
}

const LIMITS: [Limit; 7] = [
    Limit::CoordinatorMemory,
    Limit::ProducerState,
    Limit::RequestSize,
    Limit::ReplicaBatchSize,
    Limit::Overhead,
    Limit::ZstdWindow,
    Limit::BatchSize,
];

impl Limit {
    /// The name in metrics and in `/health`.
    pub fn name(self) -> &'static str {
        match self {
            Limit::CoordinatorMemory => "coordinator_memory",
            Limit::ProducerState => "producer_state",
            Limit::RequestSize => "request_size",
            Limit::ReplicaBatchSize => "replica_batch_size",
            Limit::Overhead => "overhead",
            Limit::ZstdWindow => "zstd_window",
            Limit::BatchSize => "batch_size",
        }
    }

    fn warning(self) -> &'static str {
        match self {
            Limit::CoordinatorMemory => "rejecting new groups and transactional IDs: the memory for coordinators is full. \
                Delete unused groups with `millrace group delete`, lower offsets.retention.minutes, or raise --memory",
            Limit::ProducerState => "the memory for idempotent producers is full: new producers wait until others have been idle for five \
                minutes. Reuse producers instead of creating one per job, or raise --memory",
            Limit::RequestSize => "rejecting a request that is larger than a shard's memory allows. \
                Lower the client's max.request.size, or for batches of up to 48 MiB raise --memory or use fewer --shards",
            Limit::ReplicaBatchSize => "rejecting a batch that a replica with less memory could not store. \
                Give all nodes the same --memory per shard",
            Limit::Overhead => "connections and partitions need more memory than a shard has for them, so the broker may exceed \
                --memory. millrace_overhead_memory_bytes shows which. Raise --memory, lower max.connections, or use fewer partitions or segments",
            Limit::ZstdWindow => "rejecting a zstd batch whose window needs more memory than a shard has. \
                Use a compression level of 19 or less or smaller batches, raise --memory, or use fewer --shards",
            Limit::BatchSize => "rejecting a batch above 48 MiB, or above an eighth of a shard's memory. \
                No setting raises the 48 MiB: send smaller batches, or compress them. \
                With --dev, the limit is 2 MiB unless --memory or message.max.bytes is set",
        }
    }
}

/// How often a shard has hit a limit.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct LimitStatus {
    pub limit: Limit,
    pub hits: u64,
    /// The last hit was within the last minute.
    pub is_recent: bool,
}

#[derive(Default)]
struct Hits {
    count: Cell<u64>,
    last: Cell<Option<Mono>>,
    warned_at: Cell<Option<Mono>>,
}

#[derive(Default)]
pub struct LimitHits([Hits; LIMITS.len()]);

fn is_recent(at: Option<Mono>) -> bool {
    at.is_some_and(|at| rt::now() - at < WARNING_INTERVAL)
}

impl LimitHits {
    pub fn record(&self, limit: Limit, count: u64) {
        let hits = &self.0[limit as usize];
        hits.count.set(hits.count.get() + count);
        hits.last.set(Some(rt::now()));
        if !is_recent(hits.warned_at.get()) {
            hits.warned_at.set(Some(rt::now()));
            tracing::warn!(
                limit = limit.name(),
                hits = hits.count.get(),
                "{}",
                limit.warning()
            );
        }
    }

    pub fn status(&self) -> Vec<LimitStatus> {
        let status = |limit: Limit| {
            let hits = &self.0[limit as usize];
            LimitStatus {
                limit,
                hits: hits.count.get(),
                is_recent: is_recent(hits.last.get()),
            }
        };
        LIMITS.map(status).into()
    }
}
