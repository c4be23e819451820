//! The engine's interface for `net` and `bin`: a [`Broker`] for each shard, and its services.
//!
//! Requests for one partition take effect in the order of their calls. Kafka's request schemas and error codes belong to `net`.

use crate::boxed::await_boxed;
use crate::node::{self, ShardShutdown};
use crate::services::fitness::FitnessState;
use crate::shard::Shard;
use millrace_meta::Image;
use millrace_rt as rt;
use millrace_storage::response_memory::ResponseBytes;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use std::rc::Rc;
use std::sync::Arc;

pub use crate::node::metrics::ShardMetrics;
pub use crate::node::{
    DataDirsReport, EngineHandle, Mailboxes, PEER_PORT, PeerOptions, Placement, StartError,
    check_data_dirs, locate,
};
pub use crate::peers::access::{IGNORED_ACLS, NodeAccess};
pub use crate::peers::identity::{IdentityError, NODE_NAME, PeerIdentity};
pub use crate::replica::Traffic;
pub use crate::services::access::{Access, FirstUserTime};
pub use crate::services::elections::Elections;
pub use crate::services::forwarding::{
    ConditionalAppend, ForwardError, ForwardFuture, ForwardedRequest, Forwarding, OwnedRecord,
    ReadRecords, RecordPage,
};
pub use crate::services::groups::Groups;
pub use crate::services::metadata::Metadata;
pub use crate::services::mirroring::Mirroring;
pub use crate::services::monitoring::{Monitoring, RelayHandler, ReplicaStatus};
pub use crate::services::operations::{
    ClusterProgress, ClusterRequest, ClusterResponse, DataLoss, DataLossRequest, DepartureProgress,
    KeptSpare, Operations, Readiness, ReassignmentProgress, Stalled,
};
pub use crate::services::partitions::{
    DataDirStatus, DiskRoom, FetchWatch, Partitions, Prepared, RecordTransaction, RecordVisitor,
    ScanProgress, ScannedRecord, needs_preparing,
};
pub use crate::services::remote::Blob;
pub use crate::services::replication::{NodeReport, ReplicationHealth};
pub use crate::services::shares::{ShareFetchResult, ShareOffsets, ShareWatch, Shares};
pub use crate::services::tiering::Tiering;
pub use crate::services::transactions::Transactions;
pub use crate::services::upgrades::{Blocker, UpgradeError, Upgrades};
pub use crate::shard::config::{ClusterConfig, EngineConfig, OnFatal, SmallParts};
pub use crate::shard::fitness_board::{NodeFault, Redirect};
pub use crate::shard::limit_hits::{LimitStatus, LimitUsage};
pub use crate::shard::limits::{Limit, LimitInfo, LimitScope};
pub use crate::shard::metrics::Counters;
pub use crate::shard::overhead::{Charge, OverheadKind};

/// One shard's handle to the engine's services. Cheap to clone; not `Send`.
#[derive(Clone)]
pub struct Broker {
    pub partitions: Partitions,
    pub groups: Groups,
    pub shares: Shares,
    pub transactions: Transactions,
    pub metadata: Metadata,
    pub elections: Elections,
    pub upgrades: Upgrades,
    pub operations: Operations,
    pub monitoring: Monitoring,
    pub forwarding: Forwarding,
    shard: Rc<Shard>,
    stop: Rc<ShardShutdown>,
}

impl Broker {
    /// Starts shard `index` of the node on its own thread: recovers its partitions, and resolves when all shards may
    /// serve.
    ///
    /// # Errors
    /// The data directory cannot be used. No acknowledged data was changed.
    pub async fn start(
        config: EngineConfig,
        index: usize,
        boxes: Arc<Mailboxes>,
    ) -> Result<Broker, StartError> {
        let dirs = [&config.data_dir]
            .into_iter()
            .chain(&config.more_data_dirs)
            .chain(&config.journal_dir);
        millrace_rt::fs::isolate_disks(&Vec::from_iter(dirs.map(|dir| dir.as_path())));
        let (shard, stop) = await_boxed!(node::start, (config: EngineConfig, index: usize, boxes: Arc<Mailboxes>) -> Result<(Rc<Shard>, ShardShutdown), StartError>)?;
        Ok(Broker {
            partitions: shard.partitions(),
            groups: shard.groups(),
            shares: shard.shares(),
            transactions: shard.transactions(),
            metadata: shard.metadata(),
            elections: shard.elections(),
            upgrades: shard.upgrades(),
            operations: shard.operations(),
            monitoring: shard.monitoring(),
            forwarding: shard.forwarding(),
            shard,
            stop: Rc::new(stop),
        })
    }

    /// Shuts this shard down cleanly. Call it on every shard, once no request is in flight.
    pub async fn close(&self) -> std::io::Result<()> {
        let (stop, shard) = (&*self.stop, &self.shard);
        await_boxed!(ShardShutdown::close, (stop: &'a ShardShutdown, shard: &'a Rc<Shard>) -> std::io::Result<()>)
    }

    pub fn access(&self) -> Access {
        self.shard.access()
    }

    pub fn tiering(&self) -> Tiering {
        self.shard.tiering()
    }

    pub fn mirroring(&self) -> Mirroring {
        self.shard.mirroring()
    }

    /// This shard's index, from 0.
    pub fn shard(&self) -> usize {
        self.shard.index
    }

    pub fn shards(&self) -> usize {
        self.shard.shards
    }

    /// The latest metadata this shard has applied.
    pub fn image(&self) -> Arc<Image> {
        self.shard.image()
    }

    /// Whether any client has a quota. Called for each request, so it avoids the reference count of [`Broker::image`].
    pub fn has_quotas(&self) -> bool {
        !self.shard.borrow_image().quotas.is_empty()
    }

    /// Whether the cluster has other nodes.
    pub fn has_peers(&self) -> bool {
        self.shard.borrow_image().members.len() > 1
    }

    /// Which shard serves the partition.
    pub fn owner(&self, partition: PartitionId) -> usize {
        self.shard.owner_of(partition)
    }

    /// Whether a failed data directory has taken this node's replica offline. A replica that was moved out of its shard's home
    /// directory is known only to that shard.
    pub fn is_replica_offline(&self, partition: PartitionId) -> bool {
        self.partitions.disk_failure().is_offline(partition)
    }

    /// Whether the broker is stopping: listeners stop accepting, connections finish and close.
    pub fn stopping(&self) -> bool {
        self.shard.stopping.get()
    }

    /// Resolves when the broker begins to stop.
    pub async fn stopped(&self) {
        self.shard.stopped().await;
    }

    /// Nodes whose connections broke a moment ago. A client that is sent to one of them fails, and retries only after a backoff.
    pub fn broken_links(&self) -> Vec<NodeId> {
        self.shard.replication().disconnected_nodes()
    }

    /// Whether this node has lost contact with the controller, so that its metadata may be stale.
    pub fn is_isolated(&self) -> bool {
        self.shard.replication().is_isolated() || self.metadata.is_isolated_observer()
    }

    /// The faulty disks and links of this node.
    pub fn faults(&self) -> Vec<NodeFault> {
        self.shard
            .peer_board()
            .fitness
            .assessment()
            .reported_faults()
    }

    /// Which clients have to look for their leaders on other nodes.
    pub fn redirect(&self) -> Redirect {
        self.shard
            .states
            .get::<FitnessState>()
            .redirect
            .borrow()
            .clone()
    }

    /// Resolves when [`Broker::redirect`] changes, and twice a second while it applies.
    pub fn redirecting(&self) -> rt::Notified {
        self.shard
            .states
            .get::<FitnessState>()
            .redirecting
            .notified()
    }

    /// A permit for request bytes from this shard's memory budget; waits while the budget is exhausted. A request that is larger than the
    /// budget takes all of it.
    pub async fn request_memory(&self, bytes: usize) -> rt::Permit {
        let memory = &self.shard.request_memory;
        memory.acquire((bytes as u64).min(memory.capacity())).await
    }

    /// Counts a response's bytes against this shard's memory budget until the result is dropped. Never waits: the bytes are already in
    /// memory. Callers that read more limit the read to [`Broker::response_bytes_left`].
    pub fn hold_response(&self, bytes: usize) -> ResponseBytes {
        self.shard.responses.hold(bytes)
    }

    /// The unused bytes of the budget for responses.
    pub fn response_bytes_left(&self) -> usize {
        self.shard.responses.available()
    }

    /// Resolves while a fetch waits for response memory, which slow consumers then have to release.
    pub async fn responses_short(&self) {
        self.shard.responses.shortage().await;
    }

    /// Counts memory against this shard's budget until the result is dropped. The record cache shrinks by as much.
    pub fn charge(&self, kind: OverheadKind, bytes: usize) -> Charge {
        self.shard.overhead.charge(kind, bytes)
    }

    /// The bytes of the record cache that connections and partitions can take over.
    pub fn overhead_bytes_max(&self) -> usize {
        self.shard.config.overhead_bytes_max
    }

    /// Records that a request hit a limit, and warns the operator.
    pub fn report_limit(&self, limit: Limit) {
        self.shard.limit_hits.record(limit, 1);
    }

    /// Records how much of a limit is in use, and warns the operator if the limit is near.
    pub fn report_usage(&self, limit: Limit, used: usize, max: usize) {
        self.shard.limit_hits.set_usage(limit, used, max);
    }

    pub fn metrics(&self) -> ShardMetrics {
        node::metrics::collect(&self.shard)
    }

    /// Like [`Broker::metrics`], with zeros for what takes a visit to every partition: `replication` and the producer state.
    pub fn local_metrics(&self) -> ShardMetrics {
        node::metrics::collect_local(&self.shard)
    }
}
