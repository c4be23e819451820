//! Describes a cluster: its brokers, features and metadata quorum.

use super::cluster::Cluster;
use super::connection::Connection;
use super::error::ClientError;
use super::requests;
use millrace_wire::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use millrace_wire::describe_cluster::DescribeClusterRequest;
use millrace_wire::describe_quorum::ReplicaState;
use std::collections::{BTreeMap, BTreeSet};

/// A broker of the cluster.
#[derive(Debug, PartialEq)]
pub struct BrokerDescription {
    pub id: i32,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
}

/// The state of the metadata quorum.
#[derive(Debug, PartialEq)]
pub struct QuorumInfo {
    pub leader: i32,
    pub epoch: i32,
    /// The high watermark of the metadata log.
    pub committed: i64,
    pub voters: Vec<i32>,
    /// Nodes that replicate the metadata log without voting.
    pub observers: Vec<i32>,
}

#[derive(Debug)]
pub struct ClusterDescription {
    pub cluster_id: String,
    pub controller: i32,
    pub brokers: Vec<BrokerDescription>,
    /// The finalized feature levels.
    pub features: BTreeMap<String, i16>,
    /// `None` if the broker does not support DescribeQuorum.
    pub quorum: Option<QuorumInfo>,
}

pub fn describe(cluster: &mut Cluster) -> Result<ClusterDescription, ClientError> {
    let request = DescribeClusterRequest::default();
    let response = cluster.retry(|cluster| cluster.call_any(&request))?;
    let message = response.error_message.as_deref();
    ClientError::check(|| "the cluster".to_string(), response.error_code, message)?;
    let brokers = response
        .brokers
        .into_iter()
        .map(|broker| BrokerDescription {
            id: broker.broker_id,
            host: broker.host.to_string(),
            port: broker.port,
            rack: broker.rack.map(|rack| rack.to_string()),
        });
    let mut brokers: Vec<BrokerDescription> = brokers.collect();
    brokers.sort_by_key(|broker| broker.id);
    Ok(ClusterDescription {
        cluster_id: response.cluster_id.to_string(),
        controller: response.controller_id,
        brokers,
        features: features(cluster)?,
        quorum: quorum(cluster)?,
    })
}

/// The IDs that a replica assignment may name: those of all brokers, fenced or not, and of the members of the metadata quorum.
pub fn registered_ids(cluster: &mut Cluster) -> Result<BTreeSet<i32>, ClientError> {
    let response = cluster.retry(|cluster| {
        cluster.with_any(|conn| {
            conn.call(&DescribeClusterRequest {
                include_fenced_brokers: conn.version::<DescribeClusterRequest>()? >= 2,
                ..Default::default()
            })
        })
    })?;
    ClientError::check(
        || "the cluster".to_string(),
        response.error_code,
        response.error_message.as_deref(),
    )?;
    let members = quorum(cluster)?
        .into_iter()
        .flat_map(|quorum| [quorum.voters, quorum.observers])
        .flatten();
    Ok(response
        .brokers
        .iter()
        .map(|broker| broker.broker_id)
        .chain(members)
        .collect())
}

/// Requests a broker's supported and finalized features.
pub(super) fn api_versions(conn: &mut Connection) -> Result<ApiVersionsResponse, ClientError> {
    let request = conn.api_versions_request();
    // Version 5 only adds the optional cluster ID and node ID.
    let version = conn.version_up_to::<ApiVersionsRequest>(4)?;
    let response = conn.call_at(&request, version)?;
    ClientError::check(|| "the features".to_string(), response.error_code, None)?;
    Ok(response)
}

fn features(cluster: &mut Cluster) -> Result<BTreeMap<String, i16>, ClientError> {
    let response = cluster.retry(|cluster| cluster.with_any(api_versions))?;
    let levels = response.finalized_features.into_iter();
    let levels = levels.map(|feature| (feature.name.to_string(), feature.max_version_level));
    Ok(levels.collect())
}

fn quorum(cluster: &mut Cluster) -> Result<Option<QuorumInfo>, ClientError> {
    let request = requests::describe_metadata_quorum();
    let response = match cluster.retry(|cluster| cluster.call_any(&request)) {
        Err(ClientError::UnsupportedApi { .. }) => return Ok(None),
        response => response?,
    };
    let what = || "the quorum".to_string();
    ClientError::check(what, response.error_code, response.error_message.as_deref())?;
    let mut partitions = response
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions);
    let Some(partition) = partitions.next() else {
        return Ok(None);
    };
    let message = partition.error_message.as_deref();
    ClientError::check(what, partition.error_code, message)?;
    let ids =
        |replicas: &[ReplicaState]| replicas.iter().map(|replica| replica.replica_id).collect();
    Ok(Some(QuorumInfo {
        leader: partition.leader_id,
        epoch: partition.leader_epoch,
        committed: partition.high_watermark,
        voters: ids(&partition.current_voters),
        observers: ids(&partition.observers),
    }))
}
