//! The engine's configuration, and the division of the memory budget among the parts of a shard.
//!
//! The parts never add up to more than the budget.

use crate::peers::access::NodeAccess;
use crate::peers::identity::PeerIdentity;
use millrace_coord::RESERVE_SHARE;
use millrace_meta::config::Layers;
use millrace_meta::limits::DISK_RESERVE_BYTES;
use millrace_meta::{BrokerConfig, FeatureLevel, MetaError, Overrides};
use millrace_storage::data_dirs::{DataDirIndex, DataDirs};
use millrace_types::limits::{
    COMMIT_BYTES, DISK_CHECK_BYTES_MIN, DISK_RESERVE_BYTES_DEFAULT, FILE_SYNCS_MAX,
    JOURNAL_FILE_BYTES, JOURNAL_FIRST_FILE_BYTES, OPEN_SEGMENTS_PER_SHARD_MAX,
    SMALL_REQUESTS_SHARE, WIDE_WINDOW_INFLATED_BYTES_MAX,
};
use millrace_types::node_id::NodeId;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const MIB: u64 = 1 << 20;
/// A smaller share of [`EngineConfig::memory_bytes`] is rounded up to this, so that no part of the budget is too small.
/// Only embedders and tests reach it: the broker rejects a `--memory` below its own, higher minimum.
const BUDGET_FLOOR_BYTES: u64 = 32 * MIB;

/// Responses and the backlog are limited by the network and the disk, so they get no share of a shard's memory beyond this.
const FLOW_MEMORY_BYTES_MAX: u64 = 2 << 30;

/// Regular journal files that a ring may have to add at startup, or in order to recycle others.
const JOURNAL_FILES_RESERVED: u64 = 2;

/// Called with the cause when no more writes can be acknowledged. The broker then exits, and recovers at the next startup.
#[derive(Clone)]
pub struct OnFatal(Arc<dyn Fn(&str) + Send + Sync>);

impl OnFatal {
    pub fn new(f: impl Fn(&str) + Send + Sync + 'static) -> OnFatal {
        OnFatal(Arc::new(f))
    }

    pub fn call(&self, reason: &str) {
        (self.0)(reason);
    }
}

impl std::fmt::Debug for OnFatal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OnFatal")
    }
}

/// How a node finds the other nodes of its cluster.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// `host:port` of some nodes of the cluster, or of all its founders including this node. Empty for a node that bootstraps alone.
    pub seeds: Vec<String>,
    /// The address of the inter-node listener.
    pub listen: SocketAddr,
    /// The `host:port` advertised to other nodes.
    pub address: String,
    /// The addresses advertised to clients, by listener name.
    pub listeners: BTreeMap<String, (String, u16)>,
    /// Lets an empty data directory replace a lost one, even if records that only the lost one had are discarded.
    pub replaces_lost_disk: bool,
}

#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// The first data directory, which holds the metadata.
    pub data_dir: PathBuf,
    /// Data directories on further disks. Needs [`FeatureLevel::V2`], and excludes a `journal_dir`.
    pub more_data_dirs: Vec<PathBuf>,
    /// Starts without a lost data directory, even if records that only this node had are discarded.
    pub accepts_lost_data_dirs: bool,
    /// Whether an empty node with a peer listener and no seeds bootstraps a cluster, instead of waiting for a member to connect. Such a
    /// node may have been the first of a cluster, so this is safe only if the caller knows that the node is new.
    pub bootstraps_without_seeds: bool,
    /// Whether replicas are moved between data directories. Only an offline tool, which serves no requests, may turn this off.
    pub moves_replicas: bool,
    /// Directory of the journals; `<data_dir>/journal` unless set.
    pub journal_dir: Option<PathBuf>,
    pub node_id: NodeId,
    /// The address advertised to clients.
    pub advertised_host: String,
    pub advertised_port: u16,
    /// Bytes that the node may use for records, caches and requests, on all shards together.
    pub memory_bytes: u64,
    /// Disk space to keep free beyond the space that accepted records need. Produce requests that would use it are rejected.
    pub disk_reserve_bytes: u64,
    /// Whether large batches go straight to their segments. Has no effect with a `journal_dir`, or below [`FeatureLevel::V2`].
    pub write_through: bool,
    /// Disk space for deleted segment files that new segments reuse, on all shards together; `None` for a tenth of the file system.
    pub segment_pool_bytes: Option<u64>,
    /// Segments that each shard keeps open; each takes two file descriptors.
    pub open_segments_max: usize,
    /// Static broker settings, by their Kafka names.
    pub broker_settings: Overrides,
    /// Interval between retention checks; `None` for the setting `log.retention.check.interval.ms`.
    pub retention_check: Option<Duration>,
    /// Bytes per second that all scrubbers of the node read together, unless a pass would exceed `log.scrub.period.ms`;
    /// 0 for no scrubbing.
    pub scrub_bytes_per_second: u64,
    /// Pause before each pass of the scrubber.
    pub scrub_pause: Duration,
    pub on_fatal: OnFatal,
    /// Called instead of `on_fatal` when a cluster rejects the running node. Its storage is intact, and a restart alone does not help.
    pub on_rejected: Option<OnFatal>,
    /// Called when the running node learns that it was removed from its cluster. Its shards then stop.
    pub on_removed: Option<OnFatal>,
    /// With `--advertise-cores`, the advertised port of each shard, by listener name.
    pub core_ports: BTreeMap<String, Vec<u16>>,
    /// `None` for a single-node cluster.
    pub cluster: Option<ClusterConfig>,
    /// Addresses to listen on for other nodes besides [`ClusterConfig::listen`], such as the IPv6 address of the same name.
    pub more_peer_listeners: Vec<SocketAddr>,
    /// The operator's name for the cluster. A node neither joins nor bootstraps a cluster with seeds that have another.
    pub cluster_label: Option<String>,
    /// The certificate for inter-node TLS. Without one, connections are plaintext.
    pub peer_identity: Option<PeerIdentity>,
    /// Keeps an optional `peer_identity` optional after every member has a certificate.
    pub allows_plaintext_peers: bool,
    /// See [`NodeAccess::exposes_peer_port`].
    pub exposes_peer_port: bool,
    /// See [`NodeAccess::requires_authentication`].
    pub requires_authentication: bool,
    /// The principals that can authenticate besides the cluster's users; `User:*` if their names are unknown.
    pub other_principals: Vec<String>,
    /// Whether the node was started with `--first-user`.
    pub has_first_user: bool,
    /// The highest feature level that this node supports, at most [`FeatureLevel::LATEST`]. Tests lower it to stand in for
    /// an earlier release.
    pub feature_level_max: FeatureLevel,
    /// The highest level at which this node bootstraps a cluster. Tests lower it for a cluster that was never finalized.
    pub bootstrap_level_max: FeatureLevel,
    /// Overrides sizes derived from the memory budget, so that the journal wraps around early in a simulation run.
    pub small: Option<SmallParts>,
    /// Producer state above this size is packed. An override, so that a simulation run needs only a few producers.
    pub unpacked_producer_bytes_max: Option<usize>,
}

/// Overrides for sizes that are otherwise derived from the memory budget.
#[derive(Clone, Copy, Debug)]
pub struct SmallParts {
    pub journal_file_bytes: u64,
    pub journal_files_max: usize,
    pub backlog_bytes_max: usize,
    pub cache_bytes: u64,
    pub file_syncs_max: usize,
}

impl EngineConfig {
    /// The broker settings without dynamic ones, for use before the metadata is open.
    pub(crate) fn static_settings(&self) -> Result<BrokerConfig, MetaError> {
        Ok(BrokerConfig::resolve(Layers::of_fixed(
            &self.broker_settings,
        ))?)
    }

    pub fn new(data_dir: PathBuf) -> EngineConfig {
        EngineConfig {
            data_dir,
            more_data_dirs: Vec::new(),
            accepts_lost_data_dirs: false,
            bootstraps_without_seeds: true,
            moves_replicas: true,
            journal_dir: None,
            node_id: NodeId(1),
            advertised_host: "127.0.0.1".into(),
            advertised_port: 9092,
            memory_bytes: 1 << 30,
            disk_reserve_bytes: DISK_RESERVE_BYTES_DEFAULT,
            write_through: true,
            segment_pool_bytes: None,
            open_segments_max: OPEN_SEGMENTS_PER_SHARD_MAX,
            broker_settings: Overrides::new(),
            retention_check: None,
            // A terabyte in a day and a half: a small part of one disk's throughput.
            scrub_bytes_per_second: 8 * MIB,
            scrub_pause: Duration::from_secs(600),
            on_fatal: OnFatal::new(|reason| {
                tracing::error!(reason, "fatal error: no more writes can be acknowledged")
            }),
            on_rejected: None,
            on_removed: None,
            core_ports: BTreeMap::new(),
            cluster: None,
            more_peer_listeners: Vec::new(),
            cluster_label: None,
            peer_identity: None,
            allows_plaintext_peers: false,
            exposes_peer_port: false,
            requires_authentication: false,
            other_principals: Vec::new(),
            has_first_user: false,
            feature_level_max: FeatureLevel::LATEST,
            bootstrap_level_max: FeatureLevel::LATEST,
            small: None,
            unpacked_producer_bytes_max: None,
        }
    }

    pub(crate) fn node_access(&self) -> NodeAccess {
        let authorizer = self.broker_settings.get("authorizer.class.name");
        NodeAccess {
            requires_authentication: self.requires_authentication,
            authorizer: authorizer.map(|class| !class.trim().is_empty()),
            has_certificate: self.peer_identity.is_some(),
            exposes_peer_port: self.exposes_peer_port,
        }
    }

    pub fn journal_root(&self) -> PathBuf {
        self.journal_dir
            .clone()
            .unwrap_or_else(|| self.data_dir.join("journal"))
    }

    /// Free bytes that a new node of `shards` shards needs to accept its first produce, its journals included.
    pub fn disk_bytes_min(&self, shards: usize) -> u64 {
        let appends = 2 * DISK_CHECK_BYTES_MIN * shards as u64;
        let needed = DISK_RESERVE_BYTES + appends + self.journal_bytes_min(shards);
        self.disk_reserve_bytes.saturating_add(needed)
    }

    /// The journals' part of [`EngineConfig::disk_bytes_min`].
    pub fn journal_bytes_min(&self, shards: usize) -> u64 {
        let shard = self.for_shard(shards);
        let ring = JOURNAL_FIRST_FILE_BYTES + shard.journal_file_bytes;
        shards as u64 * (ring + shard.journal_reserve_bytes())
    }

    /// The settings of one of `shards` shards.
    pub fn for_shard(&self, shards: usize) -> ShardConfig {
        let memory = (self.memory_bytes / shards as u64).max(BUDGET_FLOOR_BYTES);
        let journal_file_bytes =
            (memory / 8 / MIB * MIB).clamp(JOURNAL_FIRST_FILE_BYTES, JOURNAL_FILE_BYTES);
        let journal_files_max = 3;
        // Records stay in memory until they are written back.
        let journal_bytes =
            journal_files_max as u64 * journal_file_bytes + JOURNAL_FIRST_FILE_BYTES;
        let cache_bytes = journal_bytes.max(memory / 16 * 7);
        assert!(cache_bytes <= memory / 2);
        let producer_bytes_max = (memory / 2 - cache_bytes + memory / 128) as usize;
        let flow_memory = memory.min(FLOW_MEMORY_BYTES_MAX);
        let config = ShardConfig {
            data_dir: self.data_dir.clone(),
            data_dirs: Arc::new(DataDirs::new(self.data_dir.clone(), [])),
            home_dir: DataDirIndex::FIRST,
            journal_root: self.journal_root(),
            journal_file_bytes,
            journal_files_max,
            cache_bytes: cache_bytes + (memory - flow_memory) / 16 * 3,
            // Writeback empties one journal file while the next one fills.
            overhead_bytes_max: (cache_bytes - 2 * journal_file_bytes) as usize,
            wide_window_bytes_max: WIDE_WINDOW_INFLATED_BYTES_MAX.max((memory / 16 * 7) as usize),
            producer_bytes_max,
            unpacked_producer_bytes_max: self
                .unpacked_producer_bytes_max
                .unwrap_or(producer_bytes_max / 2),
            watch_bytes_max: (memory / 128) as usize,
            backlog_bytes_max: (flow_memory / 16) as usize,
            request_bytes_max: memory / 8,
            response_bytes_max: flow_memory / 8,
            coordinator_bytes_max: (memory / 16) as usize,
            compaction_bytes_max: memory / 16,
            decompression_bytes_max: memory / 32,
            // A journal on its own device is meant to keep the data device out of acknowledgements.
            write_through: self.write_through && self.journal_dir.is_none(),
            open_segments_max: self.open_segments_max,
            file_syncs_max: FILE_SYNCS_MAX,
            disk_reserve_bytes: self.disk_reserve_bytes,
            segment_pool_bytes: self.segment_pool_bytes,
            retention_check: self.retention_check,
            scrub_bytes_per_second: self.scrub_bytes_per_second.div_ceil(shards as u64),
            scrub_pause: self.scrub_pause,
            feature_level_max: self.feature_level_max,
            access: self.node_access(),
            other_principals: self.other_principals.clone(),
        };
        assert!(config.backlog_bytes_max >= COMMIT_BYTES);
        assert!(config.memory_bytes() <= memory);
        match self.small {
            None => config,
            Some(small) => config.with_overrides(small),
        }
    }
}

/// The resource limits of one shard.
#[derive(Clone, Debug)]
pub struct ShardConfig {
    /// The first data directory.
    pub data_dir: PathBuf,
    /// The data directories that were online at startup. Startup sets this, `home_dir` and `journal_root` for each shard.
    pub data_dirs: Arc<DataDirs>,
    /// See [`DataDirs::home_of`].
    pub home_dir: DataDirIndex,
    pub journal_root: PathBuf,
    pub journal_file_bytes: u64,
    pub journal_files_max: usize,
    /// Records in memory: journal-only ones, the tail cache and the read cache.
    pub cache_bytes: u64,
    /// The part of the cache that connections and partitions can take over: see [`super::overhead`].
    pub overhead_bytes_max: usize,
    /// The largest decompressed size of a zstd batch whose window is larger than this. The window is charged to the cache too.
    pub wide_window_bytes_max: usize,
    /// Appended bytes that are not durable yet; beyond it appends wait.
    pub backlog_bytes_max: usize,
    /// Bodies of requests in flight.
    pub request_bytes_max: u64,
    /// Responses that clients have not read yet; beyond it fetches return less.
    pub response_bytes_max: u64,
    /// State of idempotent producers, and the size beyond which it is packed.
    pub producer_bytes_max: usize,
    pub unpacked_producer_bytes_max: usize,
    /// Watches that are kept between fetches; a watch that does not fit is dropped, and the next fetch queries each owner again.
    pub watch_bytes_max: usize,
    /// State of coordinators; beyond it there are no new groups or transactional IDs. Existing ones have a reserve on top.
    pub coordinator_bytes_max: usize,
    /// Keys of one compaction pass; beyond it a log is compacted in several passes.
    pub compaction_bytes_max: u64,
    /// For decompressing produced batches and compressing them again; beyond it producers wait.
    pub decompression_bytes_max: u64,
    pub write_through: bool,
    pub open_segments_max: usize,
    /// Files that are synced one by one; beyond it the whole file system is synced.
    pub file_syncs_max: usize,
    /// For the whole node.
    pub disk_reserve_bytes: u64,
    /// For the whole node.
    pub segment_pool_bytes: Option<u64>,
    pub retention_check: Option<Duration>,
    pub scrub_bytes_per_second: u64,
    pub scrub_pause: Duration,
    pub feature_level_max: FeatureLevel,
    pub access: NodeAccess,
    /// See [`EngineConfig::other_principals`].
    pub other_principals: Vec<String>,
}

impl ShardConfig {
    /// All parts of the budget.
    fn memory_bytes(&self) -> u64 {
        self.cache_bytes
            + self.backlog_bytes_max as u64
            + self.request_bytes_max
            + self.response_bytes_max
            + (self.producer_bytes_max + self.watch_bytes_max) as u64
            + (self.coordinator_bytes_max + self.coordinator_bytes_max / RESERVE_SHARE) as u64
            + self.compaction_bytes_max
            + self.decompression_bytes_max
    }
}

impl ShardConfig {
    /// The largest request that fits.
    pub fn request_frame_bytes_max(&self) -> u64 {
        self.request_bytes_max - self.request_bytes_max / SMALL_REQUESTS_SHARE
    }

    /// Disk space that has to be free for journals: startup creates new ones before it removes the old ones.
    pub fn journal_reserve_bytes(&self) -> u64 {
        let first = JOURNAL_FIRST_FILE_BYTES.min(self.journal_file_bytes);
        first + JOURNAL_FILES_RESERVED * self.journal_file_bytes
    }

    fn with_overrides(self, small: SmallParts) -> ShardConfig {
        assert!(small.journal_file_bytes <= self.journal_file_bytes);
        assert!(small.cache_bytes <= self.cache_bytes);
        ShardConfig {
            journal_file_bytes: small.journal_file_bytes,
            journal_files_max: small.journal_files_max,
            backlog_bytes_max: small.backlog_bytes_max,
            cache_bytes: small.cache_bytes,
            file_syncs_max: small.file_syncs_max,
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_of_a_large_budget_serves_reads() {
        let mut config = EngineConfig::new("x".into());
        config.memory_bytes = 384 << 30;
        let shard = config.for_shard(64);
        assert_eq!(shard.memory_bytes(), 6 << 30);
        assert!(shard.cache_bytes > 3 << 30);
    }

    #[test]
    fn parts_fit_every_memory_budget() {
        for memory in [1, 64 * MIB, 512 * MIB, 64 << 30] {
            for shards in [1, 2, 7, 64] {
                let mut config = EngineConfig::new("x".into());
                config.memory_bytes = memory;
                let shard = config.for_shard(shards);
                let budget = BUDGET_FLOOR_BYTES.max(memory / shards as u64);
                assert!(shard.memory_bytes() <= budget, "{memory} over {shards}");
                // The sum includes every part, and no part is too small.
                for part in [
                    shard.cache_bytes,
                    shard.backlog_bytes_max as u64,
                    shard.request_bytes_max,
                    shard.response_bytes_max,
                    shard.coordinator_bytes_max as u64,
                    shard.compaction_bytes_max,
                ] {
                    assert!(part >= budget.min(FLOW_MEMORY_BYTES_MAX) / 16);
                    assert!(part <= shard.memory_bytes() - budget / 4);
                }
            }
        }
    }
}
