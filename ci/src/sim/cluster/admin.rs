//! An operator's client of a simulated cluster: reassigns partitions and requests cluster operations.

use super::client::Client;
use super::nodes::Cluster;
use millrace_engine::api::{ClusterProgress, ClusterRequest, ClusterResponse};
use millrace_meta::operations::Departure;
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use millrace_wire::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millrace_wire::manage_cluster::ManageClusterRequest;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const ATTEMPTS_MAX: usize = 100;

pub const fn departure(removes: bool, successor: Option<NodeId>) -> Departure {
    Departure {
        removes,
        successor,
        allows_fewer_replicas: false,
    }
}

/// Sends one request to `node`; `None` cancels the reassignment. Returns the partition's error code, or `None` without a response.
pub async fn reassign_via(
    node: NodeId,
    topic: &str,
    index: i32,
    replicas: Option<&[NodeId]>,
) -> Option<i16> {
    let request = AlterPartitionReassignmentsRequest {
        timeout_ms: 0,
        topics: vec![ReassignableTopic {
            name: topic.to_string().into(),
            partitions: vec![ReassignablePartition {
                partition_index: index,
                replicas: replicas.map(|nodes| nodes.iter().map(|node| node.0).collect()),
            }],
        }],
        ..Default::default()
    };
    let response = Client::default().call(node, &request, 0).await.ok()?;
    Some(response.responses.first()?.partitions.first()?.error_code)
}

/// Sends one request to `node`.
pub async fn manage_via(node: NodeId, request: &ClusterRequest) -> Result<ClusterResponse, String> {
    let request = ManageClusterRequest {
        request: serde_json::to_string(request)
            .expect("plain data serialises")
            .into(),
    };
    let response = Client::default().call(node, &request, 0).await;
    let response = response.map_err(|_| format!("node {node} does not respond"))?;
    match response.error_message {
        Some(message) => Err(message.to_string()),
        None => Ok(serde_json::from_slice(&response.response).expect("a valid response")),
    }
}

/// Retries a request on all nodes until one accepts it. Returns the last error otherwise.
pub async fn manage(
    cluster: &Cluster,
    request: &ClusterRequest,
) -> Result<ClusterResponse, String> {
    let mut result = Err("no node runs".to_string());
    for node in cluster.nodes().into_iter().cycle().take(ATTEMPTS_MAX) {
        result = manage_via(node, request).await;
        if result.is_ok() {
            break;
        }
        rt::sleep(RETRY_INTERVAL).await;
    }
    result
}

pub async fn progress(cluster: &Cluster) -> Result<ClusterProgress, String> {
    match manage(cluster, &ClusterRequest::Progress).await? {
        ClusterResponse::Progress(progress) => Ok(*progress),
        other => Err(format!("unexpected response {other:?}")),
    }
}
