//! Collects the figures of this node, and requests those of the others, for `/metrics` and the HTTP API.
//!
//! Aggregation and JSON run on the monitor thread. Shards only copy numbers and filter records. Nothing here checks ACLs.

pub mod certificates;
pub mod connections;
mod deleted_unread;
pub mod filter;
pub mod groups;
pub mod history;
pub mod kafka;
mod lookup_order;
pub mod mirror;
mod next_records;
mod outages;
pub mod peers;
pub mod registries;
pub mod replicas;
mod sampler;
pub mod scan;
pub mod shards;
pub mod status;
pub mod tier;
mod window;

pub use window::Rates;

use history::History;
use millrace_engine::api::Limit;
use millrace_meta::Image;
use millrace_net::{Gateway, NetShared};
use millrace_plumbing::time::wall_ms;
use millrace_rt::Class;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use shards::ShardPool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// After this, a shard counts as stalled.
const SHARD_TIMEOUT: Duration = Duration::from_millis(800);

/// A node or shard gave no result. The text is for users.
#[derive(Clone, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct Unavailable(pub String);

pub struct Monitor {
    pub node: NodeId,
    pub started_ms: i64,
    started: Instant,
    memory_bytes: u64,
    pub shards: ShardPool,
    net: Arc<NetShared>,
    runtime: tokio::runtime::Handle,
    last_image: Mutex<Option<Arc<Image>>>,
    /// Filled by the shards, so that the traffic of a shard that responds late is not lost.
    collected: Mutex<Vec<window::PartitionTraffic>>,
    window: Mutex<window::Window>,
    history: Mutex<History>,
    /// Limits the concurrent copies of all groups, each weighted by its size.
    group_copies: tokio::sync::Semaphore,
    next_records: Mutex<next_records::Cache>,
    series_hasher: std::hash::RandomState,
    losses: Mutex<deleted_unread::RecentLosses>,
    connection_counts: Mutex<connections::PreviousCounts>,
    outages: Mutex<outages::Outages>,
    /// `None` until the first sample.
    replica_totals: Mutex<Option<sampler::ReplicaTotals>>,
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Monitor {
    pub fn new(
        node: NodeId,
        shards: usize,
        memory_bytes: u64,
        net: Arc<NetShared>,
        runtime: tokio::runtime::Handle,
    ) -> Arc<Monitor> {
        Arc::new(Monitor {
            node,
            started_ms: wall_ms(),
            started: Instant::now(),
            memory_bytes,
            shards: ShardPool::new(shards),
            net,
            runtime,
            last_image: Mutex::default(),
            collected: Mutex::default(),
            window: Mutex::new(window::Window::new(shards)),
            history: Mutex::new(History::new(history::budget(memory_bytes))),
            group_copies: tokio::sync::Semaphore::new(groups::COPIES_MAX),
            next_records: Mutex::default(),
            series_hasher: Default::default(),
            losses: Mutex::default(),
            connection_counts: Mutex::default(),
            outages: Mutex::default(),
            replica_totals: Mutex::default(),
        })
    }

    /// Serves the monitor's jobs on the calling shard, until the broker stops.
    pub async fn serve_shard(self: Arc<Self>, gateway: Gateway) {
        let engine = gateway.engine().clone();
        engine
            .monitoring
            .set_relay_handler(Some(peers::relay_handler(self.clone(), engine.clone())));
        self.shards.serve(gateway).await;
        // The handler refers to the shard that holds it.
        engine.monitoring.set_relay_handler(None);
    }

    /// Call this once all shards serve.
    pub fn start_sampling(self: &Arc<Self>) {
        self.runtime.spawn(sampler::sample_traffic(self.clone()));
        self.runtime
            .spawn(sampler::sample_sizes_and_lag(self.clone()));
        self.runtime.spawn(outages::watch(self.clone()));
    }

    /// The current metadata, or the last known while shard 0 is stalled.
    pub async fn image(&self) -> Result<Arc<Image>, Unavailable> {
        let current = self.shards.run(0, Class::Network, |gateway| async move {
            gateway.engine().image()
        });
        let current = tokio::time::timeout(SHARD_TIMEOUT, current).await;
        let mut last = lock(&self.last_image);
        if let Ok(image) = current {
            *last = Some(image?);
        }
        last.clone()
            .ok_or_else(|| Unavailable("the broker is starting".into()))
    }

    /// Waits until this node has the metadata changes that other nodes have acknowledged.
    pub async fn catch_up(&self) -> Result<Arc<Image>, Unavailable> {
        let wait = |gateway: Gateway| async move {
            gateway.engine().metadata.catch_up(SHARD_TIMEOUT).await
        };
        if let Err(error) = self.shards.run(0, Class::Network, wait).await? {
            tracing::debug!(%error, "serving an API request with metadata that may be stale");
        }
        self.image().await
    }

    /// Reports a limit of the node to shard 0, unless that shard is stalled.
    pub async fn report_usage(&self, limit: Limit, used: usize, max: usize, is_hit: bool) {
        let report = self
            .shards
            .run(0, Class::Network, move |gateway| async move {
                if is_hit {
                    gateway.engine().report_limit(limit);
                }
                gateway.engine().report_usage(limit, used, max);
            });
        if !matches!(
            tokio::time::timeout(SHARD_TIMEOUT, report).await,
            Ok(Ok(()))
        ) {
            tracing::debug!(limit = limit.name(), "shard 0 has missed a measurement");
        }
    }

    /// The memory of the history, and the unit of the monitor's other limits.
    pub fn budget_bytes(&self) -> usize {
        history::budget(self.memory_bytes)
    }

    /// The clock of the history.
    fn second(&self) -> u32 {
        self.started.elapsed().as_secs() as u32
    }
}
