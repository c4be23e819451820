//! The current load and resources of a node and its shards.

use super::history::SeriesKey;
use super::peers::{Handling, NodeRequest};
use super::window::{Load, Window};
use super::{Monitor, Rates, SHARD_TIMEOUT, Unavailable, certificates, lock};
use millrace_engine::api::{NodeFault, NodeReport};
use millrace_engine::mirror::status::MirroringSummary;
use millrace_meta::Image;
use millrace_rt::Class;
use millrace_system::process::resident_bytes;
use millrace_types::owner::shard_of;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// What new connections wait for, as `missing` names it.
pub const FOR_CONNECTIONS: &str = "file descriptors for connections";

const HOTTEST_MAX: usize = 3;
/// Spans two retention checks at their default interval.
const DISK_TREND_SECONDS: u32 = 600;
const DISK_TREND_SECONDS_MIN: u32 = 300;

#[derive(Serialize, Deserialize)]
pub struct HotPartition {
    pub topic: String,
    pub partition: i32,
    #[serde(flatten)]
    pub rates: Rates,
}

#[derive(Serialize, Deserialize)]
pub struct ShardStatus {
    pub shard: usize,
    /// The shard did not respond to the latest sample.
    pub stalled: bool,
    #[serde(flatten)]
    pub load: Load,
    pub connections: u64,
    pub hottest: Vec<HotPartition>,
}

#[derive(Serialize, Deserialize)]
pub struct NodeStatus {
    pub version: String,
    pub commit: String,
    pub started_ms: i64,
    pub controller: bool,
    pub isolated: bool,
    #[serde(flatten)]
    pub load: Load,
    pub connections: u64,
    pub memory_bytes: Option<u64>,
    pub memory_limit_bytes: u64,
    pub cache_bytes: u64,
    pub cache_limit_bytes: u64,
    /// Of the fullest data directory, like the next two.
    pub disk_free_bytes: Option<u64>,
    pub disk_reserved_bytes: Option<u64>,
    pub disk_full_in_seconds: Option<u64>,
    pub disk_full: bool,
    /// The size of the node's replicas. Like the next field, `None` if it is unknown.
    pub replica_bytes: Option<u64>,
    /// Partitions that the node leads and cannot serve.
    pub blocked_partitions: Option<usize>,
    pub unsupported_clients: usize,
    /// The reason, by path.
    pub failed_data_dirs: BTreeMap<String, String>,
    pub faults: Vec<NodeFault>,
    /// `None` while a shard is stalled.
    pub tier_problems: Option<usize>,
    /// Also `None` if the node has no work for a mirror.
    pub mirroring: Option<MirroringSummary>,
    pub corrupt_blocks: u64,
    pub missing: BTreeSet<String>,
    pub limits: BTreeSet<String>,
    /// Seconds since 1970, by listener.
    pub certificate_expiry: BTreeMap<String, i64>,
    pub shards: Vec<ShardStatus>,
}

fn shard_statuses(window: &Window, image: &Image) -> Vec<ShardStatus> {
    let statuses = window
        .shards
        .iter()
        .enumerate()
        .map(|(shard, reading)| ShardStatus {
            shard,
            stalled: reading.is_stalled,
            load: Load::of(
                window.ticks.iter().map(|tick| &tick.shards[shard]),
                window.seconds(),
            ),
            connections: reading.connections,
            hottest: Vec::new(),
        });
    let mut statuses: Vec<ShardStatus> = statuses.collect();
    let mut partitions = Vec::from_iter(window.rates_by(|id| id));
    let bytes = |rates: &Rates| rates.bytes_in_per_second + rates.bytes_out_per_second;
    partitions.sort_by(|a, b| bytes(&b.1).total_cmp(&bytes(&a.1)).then(a.0.cmp(&b.0)));
    for (id, rates) in partitions {
        let hottest = &mut statuses[shard_of(id, window.shards.len())].hottest;
        if let Some(topic) = image
            .topic_by_id(id.topic)
            .filter(|_| hottest.len() < HOTTEST_MAX)
        {
            hottest.push(HotPartition {
                topic: topic.name.clone(),
                partition: id.index,
                rates,
            });
        }
    }
    statuses
}

#[derive(Clone, Serialize, Deserialize)]
pub struct GetStatus {}

impl NodeRequest for GetStatus {
    const NAME: &'static str = "status";
    type Response = NodeStatus;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<NodeStatus> {
        Box::pin(async move {
            let quorum = monitor.shards.run(0, Class::Network, |gateway| async move {
                let (engine, node) = (gateway.engine(), gateway.engine().image().node_id);
                (
                    engine
                        .metadata
                        .progress()
                        .await
                        .is_ok_and(|quorum| quorum.leader == node),
                    engine.is_isolated(),
                )
            });
            // Separately, because the quorum does not respond while its disk is stalled.
            let faults = monitor.shards.run(0, Class::Network, |gateway| async move {
                gateway.engine().faults()
            });
            let (image, tier, mirrors, quorum, faults) = tokio::join!(
                monitor.image(),
                monitor.tier_status(),
                monitor.mirror_status(),
                tokio::time::timeout(SHARD_TIMEOUT, quorum),
                tokio::time::timeout(SHARD_TIMEOUT, faults)
            );
            // A stall of shard 0 is reported with the shards.
            let (image, (controller, isolated)) = (image?, quorum.unwrap_or(Ok((false, false)))?);
            let (window, history) = (lock(&monitor.window), lock(&monitor.history));
            let disk = window
                .metrics()
                .map(|metrics| &metrics.disk)
                .min_by_key(|disk| disk.free);
            let slope = |seconds| history.slope(&SeriesKey::Node, "disk_free_bytes", seconds);
            let filling = slope(DISK_TREND_SECONDS)
                .or_else(|| slope(DISK_TREND_SECONDS_MIN))
                .filter(|slope| *slope < 0.0);
            let dirs = window.metrics().flat_map(|metrics| &metrics.data_dirs);
            let shortages = window
                .metrics()
                .flat_map(|metrics| &metrics.lacks)
                .map(|shortage| shortage.name());
            let held_back = window
                .shards
                .iter()
                .any(|shard| shard.holds_connections_back)
                .then_some(FOR_CONNECTIONS);
            let limits = window
                .metrics()
                .flat_map(|metrics| &metrics.limits)
                .filter(|status| status.is_recent);
            let replicas = *lock(&monitor.replica_totals);
            let status = NodeStatus {
                replica_bytes: replicas.map(|totals| totals.bytes),
                blocked_partitions: replicas.map(|totals| totals.blocked),
                unsupported_clients: monitor.net.unsupported_clients().len(),
                version: millrace_common::version::RELEASE.to_owned(),
                commit: millrace_common::version::COMMIT.to_owned(),
                started_ms: monitor.started_ms,
                controller,
                isolated,
                tier_problems: tier.ok().map(|tier| tier.problems.len()),
                mirroring: mirrors.ok().and_then(|mirrors| mirrors.summary()),
                load: Load::of(
                    window.ticks.iter().flat_map(|tick| &tick.shards),
                    window.seconds(),
                ),
                connections: window.shards.iter().map(|shard| shard.connections).sum(),
                memory_bytes: resident_bytes(),
                memory_limit_bytes: monitor.memory_bytes,
                cache_bytes: window
                    .metrics()
                    .map(|metrics| metrics.cache_bytes as u64)
                    .sum(),
                cache_limit_bytes: window
                    .metrics()
                    .map(|metrics| metrics.cache_bytes_max)
                    .sum(),
                disk_free_bytes: disk.map(|disk| disk.free),
                disk_reserved_bytes: disk.map(|disk| disk.kept),
                disk_full_in_seconds: disk.zip(filling).map(|(disk, slope)| {
                    (disk.free.saturating_sub(disk.kept) as f64 / -slope) as u64
                }),
                disk_full: window.metrics().any(|metrics| metrics.disk.full),
                failed_data_dirs: dirs
                    .filter_map(|dir| Some((dir.path.display().to_string(), dir.failure.clone()?)))
                    .collect(),
                faults: faults.unwrap_or(Ok(Vec::new()))?,
                corrupt_blocks: window
                    .metrics()
                    .map(|metrics| metrics.counters.scrub_damaged_blocks)
                    .sum(),
                missing: shortages.chain(held_back).map(str::to_owned).collect(),
                limits: limits
                    .map(|status| status.limit.name().to_owned())
                    .collect(),
                certificate_expiry: certificates::expiry(),
                shards: shard_statuses(&window, &image),
            };
            Ok(status)
        })
    }
}

/// The report that `millrace cluster status` reads.
#[derive(Clone, Serialize, Deserialize)]
pub struct GetReport {}

impl NodeRequest for GetReport {
    const NAME: &'static str = "report";
    const TIMEOUT: Duration = Duration::from_secs(5);
    type Response = NodeReport;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<NodeReport> {
        Box::pin(async move {
            let report = monitor
                .shards
                .run(0, Class::Background, |gateway| async move {
                    NodeReport::collect(&gateway.engine().metadata).await
                });
            report
                .await?
                .map_err(|error| Unavailable(error.to_string()))
        })
    }
}
