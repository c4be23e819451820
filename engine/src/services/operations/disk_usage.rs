//! The RPC with which the planner and progress reports learn the capacity of the nodes and the state of their replicas.

use super::Operations;
use crate::replica::Replica;
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_meta::controller::SESSION_MS;
use millrace_meta::planner::{DiskSpace, DiskUsage, PlanInputs};
use millrace_rt as rt;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_millis(SESSION_MS);
/// The most replicas in a response. The smaller ones count as empty.
const REPLICAS_MAX: usize = 5_000;
const STALLS_MAX: usize = 1_000;

#[derive(Serialize, Deserialize)]
pub(super) struct DiskUsageRequest {}

impl Rpc for DiskUsageRequest {
    const NAME: &'static str = "disk-usage";
    type Response = DiskUsage;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> DiskUsage {
        let home_dirs = (0..shard.shards).map(|index| shard.config.data_dirs.home_of(index).0);
        let mut disk = DiskUsage {
            home_dirs: home_dirs.collect(),
            batch_bytes_max: Some(
                shard
                    .config
                    .request_frame_bytes_max()
                    .min(shard.journal.payload_bytes_max() as u64),
            ),
            ..DiskUsage::default()
        };
        for index in 0..shard.shards {
            let of_shard = shard.invoke_on(index, |shard| async move { stalls(&shard) });
            disk.stalls.extend(of_shard.await.into_iter().flatten());
            disk.stalls.truncate(STALLS_MAX);
        }
        for dir in shard.partitions().describe_log_dirs().await {
            disk.dirs
                .push(dir.usage.as_ref().ok().map(|usage| DiskSpace {
                    total: usage.total_bytes,
                    free: usage.usable_bytes,
                }));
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

fn stalls(shard: &Rc<Shard>) -> Vec<(PartitionId, String)> {
    let (image, partitions) = (shard.image(), shard.partitions());
    let topics = image.summary().unsettled_topics();
    let reassigning =
        topics.flat_map(|topic| shard.filter_owned(topic, |meta| meta.reassignment.is_some()));
    let stalls = reassigning.filter_map(|id| Some((id, stall_of(partitions.find(id)?.as_ref())?)));
    stalls.take(STALLS_MAX).collect()
}

fn stall_of(replica: &Replica) -> Option<String> {
    let node = replica.node();
    Some(if replica.completeness.is_verification_blocked() {
        format!(
            "its leader, node {node}, has restarted and has to compare logs with min.insync.replicas ISR members: start the other \
             replicas, or lower the topic's min.insync.replicas and accept possible data loss"
        )
    } else if replica.log.status.has_disk_failed() {
        format!(
            "its replica on node {node} is on a failed disk: replace the disk and restart that node"
        )
    } else if replica.log.is_offline() {
        format!("its replica on node {node} is corrupt: see the log of that node")
    } else {
        let bytes = replica.oversized_batch()?;
        format!(
            "it has a batch of {bytes} bytes, which is too large for node {node}: restart that node with more --memory"
        )
    })
}

/// The outcome of a request to every unfenced node.
pub(super) struct Responses<T> {
    pub by_node: BTreeMap<NodeId, T>,
    /// The nodes that did not respond in time, or could not handle the request.
    pub unresponsive: BTreeSet<NodeId>,
}

impl Operations {
    pub(super) async fn call_all<Q: Rpc>(&self, request: impl Fn() -> Q) -> Responses<Q::Response> {
        let (image, remote) = (self.shard.image(), &self.shard.remote());
        let nodes = image.brokers.iter().map(|broker| broker.id);
        let calls = nodes.filter(|node| image.is_alive(*node)).map(|node| {
            let call = remote.call_node_within(node, request(), REQUEST_TIMEOUT);
            async move { (node, call.await) }
        });
        let calls: Vec<_> = calls.collect();
        let (mut by_node, mut unresponsive) = (BTreeMap::new(), BTreeSet::new());
        for (node, response) in rt::join_all(calls.into_iter()).await {
            if let Ok(response) = response {
                by_node.insert(node, response);
            } else {
                unresponsive.insert(node);
            }
        }
        Responses {
            by_node,
            unresponsive,
        }
    }

    pub(super) async fn refresh_disk_usage(&self, inputs: &mut PlanInputs) {
        let responses = self.call_all(|| DiskUsageRequest {}).await;
        (inputs.disks, inputs.unresponsive) = (responses.by_node, responses.unresponsive);
        for (node, disk) in &inputs.disks {
            inputs
                .failed
                .extend(disk.stalls.iter().map(|(id, _)| (*node, *id)));
        }
        let assessment = self.shard.peer_board().fitness.assessment();
        let unfit = inputs
            .disks
            .keys()
            .filter(|node| !assessment.cluster.is_node_fit(**node));
        inputs.unresponsive.extend(unfit);
    }
}
