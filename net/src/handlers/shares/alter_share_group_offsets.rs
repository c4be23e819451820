//! AlterShareGroupOffsets: sets the start offsets of an empty share group. Creates the share state topic if necessary.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::coordinator_topics::ensure_topic;
use crate::handlers::common::partitions::has_partition;
use crate::handlers::common::rejection::{GROUP_DENIED, TOPIC_DENIED, UNKNOWN_TOPIC};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::share::SHARE_TOPIC;
use millrace_coord::types::GroupError;
use millrace_meta::access::Operation;
use millrace_types::{Offset, PartitionId};
use millrace_wire::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlteredShareOffset,
    AlteredShareOffsetsTopic,
};
use millrace_wire::{ErrorCode, Str};
use uuid::Uuid;

impl_has_error!(AlterShareGroupOffsetsResponse: error_code, responses.partitions.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: AlterShareGroupOffsetsRequest,
    client: &ClientContext,
) -> AlterShareGroupOffsetsResponse {
    let authorizer = client.authorizer(service);
    if !authorizer.group(Operation::Read, &request.group_id) {
        let code = ErrorCode::GroupAuthorizationFailed;
        return error_response(code, GROUP_DENIED.to_owned());
    }
    if request.group_id.is_empty() {
        let why = GroupError::InvalidGroupId;
        return error_response(errors::group(why), why.to_string());
    }
    // The client has looked up the coordinator of the group, but not that of its states, which would have created the
    // topic.
    if let Err(rejection) = ensure_topic(service, SHARE_TOPIC).await {
        return error_response(rejection.code, rejection.message);
    }
    let image = service.engine.image();
    let mut offsets = Vec::new();
    let mut responses = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let may_read = authorizer.topic(Operation::Read, &topic.topic_name);
        let known = image.topic(&topic.topic_name).filter(|_| may_read);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            let index = partition.partition_index;
            let id = known.filter(|known| has_partition(known, index));
            let (error, why) = match id {
                None if !may_read => (ErrorCode::TopicAuthorizationFailed, Some(TOPIC_DENIED)),
                None => (ErrorCode::UnknownTopicOrPartition, Some(UNKNOWN_TOPIC)),
                Some(_) if partition.start_offset < 0 => (
                    ErrorCode::InvalidRequest,
                    Some("The start offset is negative."),
                ),
                Some(known) => {
                    let id = PartitionId::new(known.id, index);
                    offsets.push((id, known.name.clone(), Offset(partition.start_offset)));
                    (ErrorCode::None, None)
                }
            };
            partitions.push(AlteredShareOffset {
                partition_index: index,
                error_code: error.code(),
                error_message: why.map(Str::from_static),
            });
        }
        responses.push(AlteredShareOffsetsTopic {
            topic_id: known.map_or(Uuid::nil(), |known| Uuid::from_bytes(known.id.0)),
            topic_name: topic.topic_name,
            partitions,
        });
    }
    let altered = service
        .engine
        .shares
        .alter_offsets(&request.group_id, offsets)
        .await;
    let results = match altered {
        Ok(results) => results,
        Err(error) => return error_response(errors::share(&error), error.to_string()),
    };
    let answers = responses.iter_mut().flat_map(|topic| &mut topic.partitions);
    let answers = answers.filter(|answer| answer.error_code == 0);
    for (answer, result) in answers.zip(results) {
        if let Err(error) = result {
            answer.error_code = errors::share(&error).code();
            answer.error_message = Some(error.to_string().into());
        }
    }
    AlterShareGroupOffsetsResponse {
        responses,
        ..Default::default()
    }
}

fn error_response(code: ErrorCode, message: String) -> AlterShareGroupOffsetsResponse {
    AlterShareGroupOffsetsResponse {
        error_code: code.code(),
        error_message: Some(Str::from(message)),
        ..Default::default()
    }
}
