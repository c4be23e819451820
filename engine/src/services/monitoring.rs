//! Read-only views of a shard's replicas and groups, and a relay that carries admin requests to other nodes.
//!
//! The views never wait for replication, so they respond while the cluster is unhealthy.

use crate::replica::Traffic;
use crate::services::coordinators::CoordinatorMachine;
use crate::services::partitions::{self, RecordVisitor, ScanProgress};
use crate::services::remote::{Rpc, RpcError};
use crate::services::replication::cannot_serve;
use crate::shard::Shard;
use millrace_base::error::PartitionError;
use millrace_coord::{GroupCoordinator, GroupOverview};
use millrace_meta::delta::ImageDelta;
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use millrace_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;

/// Handles a relayed request, whose format is the caller's own. Resolves to `None` if there is no response.
pub type RelayHandler = Box<dyn Fn(String) -> Pin<Box<dyn Future<Output = Option<String>>>>>;

#[derive(Default)]
pub struct MonitoringState {
    relay_handler: RefCell<Option<RelayHandler>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub log_start: Offset,
    pub high_watermark: Offset,
    pub last_stable: Offset,
    pub bytes: u64,
    /// Whether the replica is the leader and can serve clients.
    pub is_serving: bool,
    /// False while the high watermark of a new leader may be below acknowledged records.
    pub is_high_watermark_current: bool,
    pub is_corrupt: bool,
}

#[derive(Serialize, Deserialize)]
struct Relay(String);

impl Rpc for Relay {
    const NAME: &'static str = "admin-relay";
    type Response = Option<String>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> Option<String> {
        let state: &MonitoringState = shard.states.get();
        let response = state.relay_handler.borrow().as_ref()?(self.0);
        response.await
    }
}

/// A shard's handle for monitoring.
#[derive(Clone)]
pub struct Monitoring {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn monitoring(self: &Rc<Self>) -> Monitoring {
        Monitoring {
            shard: self.clone(),
        }
    }
}

impl Monitoring {
    pub(crate) fn start(&self) {
        self.shard.remote().register::<Relay>();
    }

    /// Sets the handler of relayed requests, which arrive on shard 0.
    pub fn set_relay_handler(&self, handler: Option<RelayHandler>) {
        let state: &MonitoringState = self.shard.states.get();
        state.relay_handler.replace(handler);
    }

    /// Sends a request to a node's relay handler. `None` if the node has no handler, or the handler no response.
    ///
    /// # Errors
    /// The request failed, for example because the node did not respond within ten seconds.
    pub async fn relay(&self, node: NodeId, request: String) -> Result<Option<String>, RpcError> {
        self.shard.remote().call_node(node, Relay(request)).await
    }

    /// Visits the records in `range` that are below the high watermark, without transaction markers. Stops after the batch that
    /// reaches `bytes_max`, or after the record at which `visit` breaks. A shard runs one scan at a time.
    ///
    /// # Panics
    /// This shard does not own the partition.
    pub async fn scan(
        &self,
        id: PartitionId,
        range: Range<Offset>,
        bytes_max: u64,
        visit: &mut RecordVisitor<'_>,
    ) -> Result<ScanProgress, PartitionError> {
        partitions::scan(&self.shard.partitions(), id, range, bytes_max, visit).await
    }

    /// The traffic of this shard's replicas since the previous call.
    pub fn take_traffic(&self) -> Vec<(PartitionId, Traffic)> {
        partitions::take_traffic(&self.shard.partitions())
    }

    /// `None` unless this shard has a replica of the partition.
    pub fn replica_status(&self, id: PartitionId) -> Option<ReplicaStatus> {
        let image = self.shard.borrow_image();
        let meta = image
            .partition(id)
            .filter(|meta| self.shard.owns(id) && meta.replicas.contains(&image.node_id))?;
        let Some(replica) = self.shard.partitions().find(id) else {
            return Some(ReplicaStatus {
                log_start: Offset::ZERO,
                high_watermark: Offset::ZERO,
                last_stable: Offset::ZERO,
                bytes: 0,
                is_serving: meta.leader == image.node_id
                    && !self.shard.partitions().disk_failure().is_offline(id),
                is_high_watermark_current: true,
                is_corrupt: false,
            });
        };
        let (bounds, _) = replica.log.reader().bounds(false);
        Some(ReplicaStatus {
            log_start: bounds.log_start,
            high_watermark: bounds.high_watermark,
            last_stable: bounds.last_stable,
            bytes: replica.log.segments().bytes(),
            is_serving: replica.check_leader().is_ok() && !cannot_serve(&replica),
            is_high_watermark_current: replica.is_high_watermark_current(),
            is_corrupt: replica.log.has_known_corruption(),
        })
    }

    /// The groups that this shard coordinates, or only the named one, and whether all of the shard's coordinators are loaded.
    pub async fn groups(&self, only: Option<&str>) -> (Vec<GroupOverview>, bool) {
        let (groups, mut found, mut is_complete) = (self.shard.groups(), Vec::new(), true);
        for id in groups.owned_partitions() {
            if only.is_some_and(|name| groups.partition_of(name) != Ok(id)) {
                continue;
            }
            let Some(host) = GroupCoordinator::hosts(&self.shard).get(id) else {
                let replica = self.shard.partitions().find(id);
                is_complete &=
                    replica.is_none_or(|replica| replica.log.log_start() == replica.log.log_end());
                continue;
            };
            let names = host.inspect(|coordinator| {
                only.map_or_else(|| coordinator.group_ids(), |name| vec![name.to_owned()])
            });
            is_complete &= names.is_some();
            for name in names.iter().flatten() {
                found.extend(
                    host.inspect(|coordinator| coordinator.overview(name))
                        .flatten(),
                );
                rt::yield_if_needed().await;
            }
        }
        (found, is_complete)
    }

    /// Whether this shard coordinates the group, and a member subscribes to the topic.
    pub fn is_subscribed(&self, group: &str, topic: &str) -> bool {
        self.shard.groups().partition_of(group).is_ok_and(|id| {
            let host = GroupCoordinator::hosts(&self.shard).get(id);
            host.and_then(|host| {
                host.inspect(|coordinator| coordinator.is_subscribed(group, topic))
            }) == Some(true)
        })
    }

    /// Counts the elections that this node has won, so that the sum over all nodes counts each election once.
    pub(crate) fn count_elections(&self, delta: &ImageDelta<'_>) {
        let node = self.shard.node_id();
        let mut counters = self.shard.counters.borrow_mut();
        for change in &delta.changed {
            let before = change.before.iter().flat_map(|topic| &topic.partitions);
            for (old, new) in before
                .zip(&change.after.partitions)
                .filter(|(_, new)| new.is_led_by(node))
            {
                counters.leader_elections += u64::from(!old.is_led_by(node));
                counters.unclean_leader_elections += u64::from(old.unclean != new.unclean);
            }
        }
    }
}
