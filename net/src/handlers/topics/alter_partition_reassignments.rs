//! AlterPartitionReassignments: starts, redirects and cancels reassignments. Each partition has its own result.
//!
//! The response does not wait for records to be replicated. It waits briefly for the reassignments that add no replica, cancellations
//! among them, because Kafka completes those at once.

use crate::advertised::AdvertisedBrokers;
use crate::handlers::common::change::{change_metadata, wait_for_image};
use crate::handlers::common::rejection::{Rejection, error_fields};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::reassignment::{self, ReassignmentRequest};
use millrace_meta::{Command, FeatureLevel, Image, MetaError};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;
use millrace_wire::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use std::time::Duration;

/// The most partitions in one metadata command.
const REQUESTS_MAX: usize = 10_000;
const COMPLETION_WAIT_MAX: Duration = Duration::from_secs(2);

impl_has_error!(AlterPartitionReassignmentsResponse: error_code, responses.partitions.error_code);

/// A partition with its new replicas.
type Planned = (PartitionId, Vec<NodeId>);

pub(crate) async fn handle(
    service: &Service,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let image = service.engine.image();
    let may_resize = request.allow_replication_factor_change;
    let plans: Vec<Vec<Result<Planned, Rejection>>> = {
        let advertised = service.advertised(&image);
        let topics = request.topics.iter();
        topics
            .map(|t| {
                t.partitions
                    .iter()
                    .map(|p| plan(&advertised, &t.name, p, may_resize))
                    .collect()
            })
            .collect()
    };
    let is_change = |(id, to): &&Planned| {
        image
            .partition(*id)
            .is_some_and(|meta| meta.target() != *to)
    };
    let changes: Vec<&Planned> = plans.iter().flatten().flatten().filter(is_change).collect();
    let proposed = propose(service, &changes).await;
    let now = service.engine.image();
    if proposed.is_ok() {
        let timeout = Duration::from_millis(u64::try_from(request.timeout_ms / 2).unwrap_or(0));
        let is_done = |image: &Image| {
            changes
                .iter()
                .all(|(id, _)| !is_about_to_complete(image, *id))
        };
        wait_for_image(service, timeout.min(COMPLETION_WAIT_MAX), is_done).await;
    }
    let respond = |(requested, plan): (&ReassignablePartition, &Result<Planned, Rejection>)| {
        let rejection = match plan {
            Ok(planned) if is_change(&planned) => proposed
                .clone()
                .and_then(|()| check_applied(&now, planned))
                .err(),
            Ok(_) => None,
            Err(rejection) => Some(rejection.clone()),
        };
        let (error_code, error_message) = error_fields(rejection);
        ReassignablePartitionResponse {
            partition_index: requested.partition_index,
            error_code,
            error_message,
        }
    };
    let responses =
        request
            .topics
            .iter()
            .zip(&plans)
            .map(|(topic, plans)| ReassignableTopicResponse {
                name: topic.name.clone(),
                partitions: topic.partitions.iter().zip(plans).map(respond).collect(),
            });
    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: may_resize,
        responses: responses.collect(),
        ..Default::default()
    }
}

/// Validates the request for one partition. The error texts are Kafka's.
fn plan(
    advertised: &AdvertisedBrokers<'_>,
    name: &str,
    requested: &ReassignablePartition,
    may_resize: bool,
) -> Result<Planned, Rejection> {
    let (image, index) = (advertised.image, requested.partition_index);
    let unknown = |message: String| Rejection::new(ErrorCode::UnknownTopicOrPartition, message);
    let topic = image
        .topic(name)
        .ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
    let id = PartitionId::new(topic.id, index);
    let meta = image
        .partition(id)
        .ok_or_else(|| unknown(format!("Unable to find partition {name}:{index}.")))?;
    let Some(brokers) = &requested.replicas else {
        let not_reassigning = || {
            Rejection::new(
                ErrorCode::NoReassignmentInProgress,
                "No partition reassignment is in progress.",
            )
        };
        return Ok((
            id,
            meta.reassignment
                .as_ref()
                .ok_or_else(not_reassigning)?
                .from
                .clone(),
        ));
    };
    let to: Vec<NodeId> = brokers
        .iter()
        .map(|broker| advertised.node(*broker))
        .collect();
    reassignment::check(image, meta, &to).map_err(MetaError::from)?;
    let (old, new) = (meta.target().len(), to.len());
    if old != new && !may_resize {
        let message = format!("The replication factor is changed from {old} to {new}");
        return Err(Rejection::new(ErrorCode::InvalidReplicationFactor, message));
    }
    if meta.target() != to {
        image
            .require_level(FeatureLevel::V3)
            .map_err(MetaError::from)?;
        return Ok((id, to));
    }
    let held: Vec<i32> = to
        .iter()
        .map(|node| advertised.broker_id(*node, id))
        .collect();
    if !brokers
        .iter()
        .all(|broker| held.contains(broker) || to.contains(&NodeId(*broker)))
    {
        let message = format!(
            "The partition stays on {held:?}: it cannot be reassigned to another core of the same node."
        );
        return Err(Rejection::new(ErrorCode::InvalidReplicaAssignment, message));
    }
    Ok((id, to))
}

async fn propose(service: &Service, changes: &[&Planned]) -> Result<(), Rejection> {
    for batch in changes.chunks(REQUESTS_MAX) {
        let request = |(id, to): &&Planned| ReassignmentRequest {
            topic: id.topic,
            index: id.index,
            replicas: Some(to.clone()),
            version: None,
        };
        let partitions = batch.iter().map(request).collect();
        change_metadata(service, Command::Reassign { partitions }, false).await?;
    }
    Ok(())
}

/// The state machine ignores a request that a concurrent change has made invalid.
fn check_applied(image: &Image, (id, to): &Planned) -> Result<(), Rejection> {
    let meta = image.partition(*id).ok_or_else(Rejection::unknown_topic)?;
    if meta.target() != *to {
        reassignment::check(image, meta, to).map_err(MetaError::from)?;
    }
    Ok(())
}

/// Whether a partition's reassignment has nothing to replicate, and only waits for its leader.
fn is_about_to_complete(image: &Image, id: PartitionId) -> bool {
    let (Some(topic), Some(meta)) = (image.topic_by_id(id.topic), image.partition(id)) else {
        return false;
    };
    let is_in_sync = |node: &NodeId| meta.isr.contains(node) && image.is_alive(*node);
    let in_sync: Vec<NodeId> = meta.target().iter().copied().filter(is_in_sync).collect();
    let reassignment = meta.reassignment.as_ref();
    reassignment
        .is_some_and(|r| r.adding().next().is_none() && r.is_satisfied(topic, &meta.isr, &in_sync))
}
