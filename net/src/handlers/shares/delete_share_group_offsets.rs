//! DeleteShareGroupOffsets: deletes the offsets of an empty share group, by topic.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::rejection::{GROUP_DENIED, TOPIC_DENIED};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::share::types::ShareError;
use millrace_coord::types::GroupError;
use millrace_meta::access::Operation;
use millrace_types::TopicId;
use millrace_wire::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeletedShareOffsetsTopic,
};
use millrace_wire::{ErrorCode, Str};
use uuid::Uuid;

impl_has_error!(DeleteShareGroupOffsetsResponse: error_code, responses.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DeleteShareGroupOffsetsRequest,
    client: &ClientContext,
) -> DeleteShareGroupOffsetsResponse {
    let authorizer = client.authorizer(service);
    if !authorizer.group(Operation::Delete, &request.group_id) {
        let code = ErrorCode::GroupAuthorizationFailed;
        return error_response(code, GROUP_DENIED.to_owned());
    }
    if request.group_id.is_empty() {
        let why = GroupError::InvalidGroupId;
        return error_response(errors::group(why), why.to_string());
    }
    let image = service.engine.image();
    let group = &request.group_id;
    // As in Kafka, an error of the group comes before those of topics, and also where there is none to ask about.
    let none = service.engine.shares.delete_offsets(group, TopicId::NIL);
    if let Err(error) = none.await
        && is_group_error(&error)
    {
        return error_response(errors::share(&error), error.to_string());
    }
    let mut responses = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        if !authorizer.topic(Operation::Read, &topic.topic_name) {
            responses.push(DeletedShareOffsetsTopic {
                topic_name: topic.topic_name,
                error_code: ErrorCode::TopicAuthorizationFailed.code(),
                error_message: Some(Str::from_static(TOPIC_DENIED)),
                ..Default::default()
            });
            continue;
        }
        let known = image.topic(&topic.topic_name);
        let deleted = match known {
            Some(known) => service.engine.shares.delete_offsets(group, known.id).await,
            None => Err(ShareError::UnknownTopicOrPartition),
        };
        let error = match deleted {
            Ok(()) => None,
            // Once a topic has a result, its deletion must still be reported.
            Err(error) if is_group_error(&error) && responses.is_empty() => {
                return error_response(errors::share(&error), error.to_string());
            }
            Err(error) => Some(error),
        };
        let code = error.as_ref().map_or(ErrorCode::None, errors::share);
        responses.push(DeletedShareOffsetsTopic {
            topic_id: known.map_or(Uuid::nil(), |known| Uuid::from_bytes(known.id.0)),
            topic_name: topic.topic_name,
            error_code: code.code(),
            error_message: error.map(|error| error.to_string().into()),
        });
    }
    DeleteShareGroupOffsetsResponse {
        responses,
        ..Default::default()
    }
}

/// Whether the error concerns the group, not a topic.
fn is_group_error(error: &ShareError) -> bool {
    matches!(
        error,
        ShareError::GroupIdNotFound
            | ShareError::NonEmptyGroup
            | ShareError::NotCoordinator
            | ShareError::UnwrittenDeadLetters
    )
}

fn error_response(code: ErrorCode, message: String) -> DeleteShareGroupOffsetsResponse {
    DeleteShareGroupOffsetsResponse {
        error_code: code.code(),
        error_message: Some(Str::from(message)),
        ..Default::default()
    }
}
