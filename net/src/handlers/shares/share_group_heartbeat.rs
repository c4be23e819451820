//! ShareGroupHeartbeat: a member of a share group joins, heartbeats or leaves. The share state topic is created before the first join.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::caller::Caller;
use crate::handlers::common::coordinator_topics::ensure_topic;
use crate::handlers::common::group_access::authorize_heartbeat;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::share::SHARE_TOPIC;
use millrace_coord::share::types::{
    Partitions, ShareError, ShareHeartbeat, ShareHeartbeatResponse,
};
use millrace_wire::share_group_heartbeat::{
    ShareAssignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, ShareTopicPartitions,
};
use millrace_wire::{ErrorCode, Str};
use uuid::Uuid;

impl_has_error!(ShareGroupHeartbeatResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: ShareGroupHeartbeatRequest,
    client: &ClientContext,
    caller: Caller,
) -> ShareGroupHeartbeatResponse {
    let authorizer = client.authorizer(service);
    let subscribed = request.subscribed_topic_names.as_deref();
    if let Err(rejection) = authorize_heartbeat(&authorizer, &request.group_id, subscribed) {
        return error_response(rejection.code, rejection.message);
    }
    if request.rack_id.as_deref() == Some("") {
        return error_response(ErrorCode::InvalidRequest, "RackId can't be empty.".into());
    }
    if let Err(rejection) = ensure_topic(service, SHARE_TOPIC).await {
        return error_response(rejection.code, rejection.message);
    }
    let member = request.member_id.clone();
    let heartbeat = ShareHeartbeat {
        group: request.group_id.to_string(),
        member: request.member_id.to_string(),
        epoch: request.member_epoch,
        rack: request.rack_id.map(|rack| rack.to_string()),
        topics: request
            .subscribed_topic_names
            .map(|names| names.iter().map(|name| name.to_string()).collect()),
        client_host: caller.host(),
        client_id: caller.client_id,
    };
    respond(member, service.engine.shares.heartbeat(heartbeat).await)
}

fn error_response(code: ErrorCode, message: String) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse {
        error_code: code.code(),
        error_message: Some(message.into()),
        ..Default::default()
    }
}

fn respond(
    member: Str,
    heard: Result<ShareHeartbeatResponse, ShareError>,
) -> ShareGroupHeartbeatResponse {
    let assignment = |assigned: Partitions| ShareAssignment {
        topic_partitions: assigned
            .into_iter()
            .map(|(topic, partitions)| ShareTopicPartitions {
                topic_id: Uuid::from_bytes(topic.0),
                partitions,
            })
            .collect(),
    };
    match heard {
        Ok(heard) => ShareGroupHeartbeatResponse {
            member_id: Some(member),
            member_epoch: heard.epoch,
            // A member that leaves sends no more heartbeats.
            heartbeat_interval_ms: match heard.epoch {
                0.. => heard.heartbeat_interval_ms,
                ..0 => 0,
            },
            assignment: heard.assignment.map(assignment),
            ..Default::default()
        },
        Err(error) => error_response(errors::share(&error), error.to_string()),
    }
}
