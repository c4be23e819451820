//! CreatePartitions: adds partitions to topics. Topics succeed or fail independently, and a duplicate name fails.

use crate::client_context::ClientContext;
use crate::handlers::common::change::{change_metadata_as, too_many_partitions};
use crate::handlers::common::items::{deduplicate, for_each, occurrences};
use crate::handlers::common::rejection::{Rejection, error_fields};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::Command;
use millrace_meta::access::Operation;
use millrace_wire::ErrorCode;
use millrace_wire::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult,
};

impl_has_error!(CreatePartitionsResponse: results.error_code);

/// First version whose clients know that a quota can reject them.
const QUOTA_VERSION_MIN: i16 = 3;

pub(crate) async fn handle(
    service: &Service,
    request: CreatePartitionsRequest,
    version: i16,
    client: &ClientContext,
) -> CreatePartitionsResponse {
    let authorizer = &client.authorizer(service);
    let counts = occurrences(request.topics.iter().map(|topic| topic.name.clone()));
    let counts = &counts;
    let topics = deduplicate(request.topics, |topic| topic.name.clone());
    let image = service.engine.image();
    let may_alter = |name: &str| authorizer.topic(Operation::Alter, name);
    let allowed = topics.iter().filter(|topic| may_alter(&topic.name));
    let added = allowed.map(|topic| {
        let known = image.topic(&topic.name).map_or(0, |t| t.partitions.len());
        usize::try_from(topic.count)
            .unwrap_or(0)
            .saturating_sub(known)
    });
    let too_many = &too_many_partitions(added);
    let one = |topic: CreatePartitionsTopic| async move {
        let name = topic.name.clone();
        let result = if counts[&name] > 1 {
            Err(Rejection::new(
                ErrorCode::InvalidRequest,
                "Duplicate topic name.",
            ))
        } else if !may_alter(&name) {
            Err(Rejection::topic_denied())
        } else if let Some(rejection) = too_many {
            Err(rejection.clone())
        } else {
            let knows_quotas = version >= QUOTA_VERSION_MIN;
            add_partitions(service, client, topic, request.validate_only, knows_quotas).await
        };
        let (error_code, error_message) = error_fields(result.err());
        CreatePartitionsTopicResult {
            name,
            error_code,
            error_message,
        }
    };
    CreatePartitionsResponse {
        results: for_each(topics, one).await,
        ..Default::default()
    }
}

async fn add_partitions(
    service: &Service,
    client: &ClientContext,
    topic: CreatePartitionsTopic,
    validate_only: bool,
    knows_quotas: bool,
) -> Result<(), Rejection> {
    let image = service.engine.image();
    let known = image
        .topic(&topic.name)
        .ok_or_else(Rejection::unknown_topic)?;
    let old_total = known.partitions.len();
    let added = usize::try_from(topic.count)
        .unwrap_or(0)
        .saturating_sub(old_total);
    // Null leaves the choice to the broker, an empty list does not.
    if added > 0 && topic.assignments.as_ref().is_some_and(Vec::is_empty) {
        return Err(Rejection::new(
            ErrorCode::InvalidReplicaAssignment,
            format!(
                "Attempted to add {added} additional partition(s), but only 0 assignment(s) were specified."
            ),
        ));
    }
    let assignment: Vec<Vec<i32>> = topic
        .assignments
        .into_iter()
        .flatten()
        .map(|given| given.broker_ids)
        .collect();
    let assigned =
        service
            .advertised(&image)
            .resolve_assignment(Some(known.id), old_total, assignment)?;
    if !validate_only {
        client.quotas.record_mutations(added, knows_quotas)?;
    }
    let command = Command::AddPartitions {
        id: known.id,
        new_total: topic.count,
        assignment: assigned.nodes,
    };
    change_metadata_as(service, Some(client), command, validate_only)
        .await
        .map(|_| ())
}
