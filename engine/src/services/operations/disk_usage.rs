//! The RPC with which the planner and progress reports learn the free space and the replica sizes of the nodes.

use super::Operations;
use crate::meta::controller::SESSION_MS;
use crate::meta::planner::DiskUsage;
use crate::rt;
use crate::services::remote::Rpc;
use crate::shard::Shard;
use crate::types::PartitionId;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_millis(SESSION_MS);
/// The most replicas in a response. The smaller ones count as empty.
const REPLICAS_MAX: usize = 5_000;

#[derive(Serialize, Deserialize)]
pub(super) struct DiskUsageRequest {}

impl Rpc for DiskUsageRequest {
    const NAME: &'static str = "disk-usage";
    type Response = DiskUsage;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> DiskUsage {
        let mut disk = DiskUsage::default();
        for dir in shard.partitions().describe_log_dirs().await {
            // A failed directory has neither room nor readable replicas.
            let Ok(usage) = dir.usage else { continue };
            if !dir.is_cordoned {
                disk.total = disk.total.saturating_add(usage.total_bytes);
                disk.free = disk.free.saturating_add(usage.usable_bytes);
            }
            let replicas = usage
                .replicas
                .iter()
                .filter(|r| !r.is_future && r.bytes > 0);
            disk.replicas
                .extend(replicas.map(|r| (r.partition, r.bytes)));
        }
        disk.replicas
            .sort_unstable_by_key(|(id, bytes)| (Reverse(*bytes), *id));
        disk.replicas.truncate(REPLICAS_MAX);
        disk
    }
}

impl Operations {
    /// Sends a request to every unfenced node. Those that do not respond in time have no entry.
    pub(super) async fn call_all<Q: Rpc>(
        &self,
        request: impl Fn() -> Q,
    ) -> BTreeMap<i32, Q::Response> {
        let (image, remote) = (self.shard.image(), &self.shard.remote());
        let nodes = image.brokers.iter().map(|broker| broker.id);
        let calls = nodes.filter(|node| image.is_alive(*node)).map(|node| {
            let call = rt::timeout(REQUEST_TIMEOUT, remote.call_node(node, request()));
            async move { Some((node, call.await??)) }
        });
        let calls: Vec<_> = calls.collect();
        rt::join_all(calls.into_iter())
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    pub(super) async fn disk_usage(&self) -> BTreeMap<i32, DiskUsage> {
        self.call_all(|| DiskUsageRequest {}).await
    }
}
