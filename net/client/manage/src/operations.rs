//! Cluster operations: reassignments and leader elections with Kafka's requests, and everything else with ManageCluster.

use millrace_client::cluster::Cluster;
use millrace_client::error::ClientError;
use millrace_client::{BROKER_TIMEOUT_MS, feature_level};
use millrace_engine::api::{ClusterRequest, ClusterResponse, DataLoss, DataLossRequest};
use millrace_meta::FeatureLevel;
use millrace_types::node_id::NodeId;
use millrace_wire::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millrace_wire::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use millrace_wire::list_partition_reassignments::ListPartitionReassignmentsRequest;
use millrace_wire::manage_cluster::ManageClusterRequest;
use millrace_wire::{ErrorCode, Str};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

/// A topic name and a partition index.
pub type TopicPartition = (String, i32);

/// The result for each partition of a request.
pub type PartitionResults = Vec<(TopicPartition, Result<(), ClientError>)>;

/// Sends a request to any broker, and retries while the cluster has no controller. `what` names the operation in errors.
pub fn manage(
    cluster: &mut Cluster,
    what: &str,
    request: &ClusterRequest,
) -> Result<ClusterResponse, ClientError> {
    exchange(cluster, what, request)
}

/// What [`ClusterRequest::AcceptDataLoss`] would discard now.
pub fn list_data_loss(
    cluster: &mut Cluster,
    what: &str,
    node: NodeId,
) -> Result<Vec<DataLoss>, ClientError> {
    exchange(cluster, what, DataLossRequest { node })
}

pub(super) fn exchange<T: DeserializeOwned>(
    cluster: &mut Cluster,
    what: &str,
    request: impl Serialize,
) -> Result<T, ClientError> {
    let json = serde_json::to_string(&request).expect("plain data serialises");
    let request = ManageClusterRequest {
        request: json.into(),
    };
    cluster.retry(|cluster| {
        cluster.with_any(|conn| {
            // Any other broker would close the connection without a response.
            let levels = feature_level::levels(conn)?;
            if levels
                .is_none_or(|levels| i32::from(levels.supported) < i32::from(FeatureLevel::V3.0))
            {
                let (at, api) = (
                    conn.address().clone(),
                    "cluster operations, which need this release of Millrace on the broker",
                );
                return Err(ClientError::UnsupportedApi { at, api });
            }
            let response = conn.call_at(&request, 0)?;
            ClientError::check(
                || what.to_string(),
                response.error_code,
                response.error_message.as_deref(),
            )?;
            serde_json::from_slice(&response.response)
                .map_err(|error| ClientError::Batch(format!("{what}: invalid response: {error}")))
        })
    })
}

/// Reassigns partitions, or with `None` cancels their reassignments.
pub fn reassign(
    cluster: &mut Cluster,
    plan: &BTreeMap<TopicPartition, Option<Vec<i32>>>,
) -> Result<PartitionResults, ClientError> {
    let mut by_topic: BTreeMap<&str, Vec<ReassignablePartition>> = BTreeMap::new();
    for ((topic, index), replicas) in plan {
        by_topic
            .entry(topic)
            .or_default()
            .push(ReassignablePartition {
                partition_index: *index,
                replicas: replicas.clone(),
            });
    }
    let topic = |(name, partitions): (&str, _)| ReassignableTopic {
        name: name.to_string().into(),
        partitions,
    };
    let request = AlterPartitionReassignmentsRequest {
        timeout_ms: BROKER_TIMEOUT_MS,
        topics: by_topic.into_iter().map(topic).collect(),
        ..Default::default()
    };
    cluster.retry(|cluster| {
        let response = cluster.call_controller(&request)?;
        let what = || "cannot reassign partitions".to_string();
        ClientError::check(what, response.error_code, response.error_message.as_deref())?;
        partition_results(response.responses.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|p| {
                (
                    &topic.name,
                    p.partition_index,
                    p.error_code,
                    &p.error_message,
                )
            })
        }))
    })
}

/// The partitions that are being reassigned.
pub fn reassigning(cluster: &mut Cluster) -> Result<BTreeSet<TopicPartition>, ClientError> {
    let request = ListPartitionReassignmentsRequest {
        timeout_ms: BROKER_TIMEOUT_MS,
        topics: None,
    };
    cluster.retry(|cluster| {
        let response = cluster.call_controller(&request)?;
        let what = || "cannot list the reassignments".to_string();
        ClientError::check(what, response.error_code, response.error_message.as_deref())?;
        let topics = response.topics.iter();
        Ok(topics
            .flat_map(|t| {
                t.partitions
                    .iter()
                    .map(|p| (t.name.to_string(), p.partition_index))
            })
            .collect())
    })
}

/// Elects the preferred leaders or, with `is_unclean`, any live replica. `None` stands for all partitions that need an election.
pub fn elect(
    cluster: &mut Cluster,
    partitions: Option<(&str, &[i32])>,
    is_unclean: bool,
) -> Result<PartitionResults, ClientError> {
    let topic = |(topic, partitions): (&str, &[i32])| TopicPartitions {
        topic: topic.to_string().into(),
        partitions: partitions.to_vec(),
    };
    let request = ElectLeadersRequest {
        election_type: i8::from(is_unclean),
        topic_partitions: partitions.map(|partitions| vec![topic(partitions)]),
        timeout_ms: BROKER_TIMEOUT_MS,
    };
    cluster.retry(|cluster| {
        let response = cluster.call_controller(&request)?;
        ClientError::check(
            || "cannot elect leaders".to_string(),
            response.error_code,
            None,
        )?;
        partition_results(response.replica_election_results.iter().flat_map(|topic| {
            let partitions = topic.partition_result.iter();
            partitions.map(|p| (&topic.topic, p.partition_id, p.error_code, &p.error_message))
        }))
    })
}

/// Converts each topic, partition, error code and message. NOT_CONTROLLER for any partition fails the request, so that it is retried.
fn partition_results<'a>(
    responses: impl Iterator<Item = (&'a Str, i32, i16, &'a Option<Str>)>,
) -> Result<PartitionResults, ClientError> {
    let mut results = PartitionResults::new();
    for (topic, index, code, message) in responses {
        match ClientError::check(|| format!("{topic}-{index}"), code, message.as_deref()) {
            Err(error) if error.code() == Some(ErrorCode::NotController) => return Err(error),
            result => results.push(((topic.to_string(), index), result)),
        }
    }
    Ok(results)
}
