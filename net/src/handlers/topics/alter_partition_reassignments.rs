//! AlterPartitionReassignments. Partitions cannot move, so a reassignment succeeds only if it names the current replicas.

use crate::advertised::AdvertisedBrokers;
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use crate::wire::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use crate::wire::ErrorCode;
use millrace_engine::api::meta::Topic;
use std::sync::Arc;

impl_has_error!(AlterPartitionReassignmentsResponse: error_code, responses.partitions.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let image = service.engine.image();
    let advertised = service.advertised(&image);
    let mut responses = Vec::with_capacity(request.topics.len());
    for requested in request.topics {
        let known = image.topic(&requested.name);
        let mut partitions = Vec::with_capacity(requested.partitions.len());
        for partition in requested.partitions {
            let (error, error_message) = match check_unchanged(&advertised, known, &partition) {
                Ok(()) => (ErrorCode::None, None),
                Err(rejection) => (rejection.code, Some(rejection.message.into())),
            };
            partitions.push(ReassignablePartitionResponse {
                partition_index: partition.partition_index,
                error_code: error.code(),
                error_message,
            });
        }
        responses.push(ReassignableTopicResponse {
            name: requested.name,
            partitions,
        });
    }
    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        responses,
        ..Default::default()
    }
}

/// Checks that the partition already has the requested replicas.
fn check_unchanged(
    advertised: &AdvertisedBrokers<'_>,
    topic: Option<&Arc<Topic>>,
    requested: &ReassignablePartition,
) -> Result<(), Rejection> {
    let at = usize::try_from(requested.partition_index).ok();
    let found = topic.and_then(|topic| Some((topic, at?, topic.partitions.get(at?)?)));
    let (topic, at, meta) = found.ok_or_else(Rejection::unknown_topic)?;
    let Some(wanted) = &requested.replicas else {
        return Err(Rejection::new(
            ErrorCode::NoReassignmentInProgress,
            "There is no reassignment to cancel for this partition.",
        ));
    };
    let held = advertised.partition(topic, at, meta).replicas;
    // The node's own id will do, too, whichever core has the partition.
    if *wanted == held || *wanted == meta.replicas {
        return Ok(());
    }
    let why = match wanted
        .iter()
        .find(|id| advertised.image.broker(advertised.node(**id)).is_none())
    {
        _ if wanted.is_empty() => "the replica list is empty".to_owned(),
        Some(stranger) => format!("broker {stranger} is not registered"),
        None => "moving partitions between brokers is not supported".to_owned(),
    };
    Err(Rejection::new(
        ErrorCode::InvalidReplicaAssignment,
        format!("The partition stays on {held:?}: {why}."),
    ))
}
