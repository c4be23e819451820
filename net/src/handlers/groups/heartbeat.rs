//! Heartbeat: keeps the session of a classic group member alive.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::types::{GroupError, GroupMemberIdentity};
use millrace_meta::access::Operation;
use millrace_wire::ErrorCode;
use millrace_wire::heartbeat::{HeartbeatRequest, HeartbeatResponse};

impl_has_error!(HeartbeatResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: HeartbeatRequest,
    client: &ClientContext,
) -> HeartbeatResponse {
    let authorizer = client.authorizer(service);
    if !authorizer.group(Operation::Read, &request.group_id) {
        return HeartbeatResponse {
            error_code: ErrorCode::GroupAuthorizationFailed.code(),
            ..Default::default()
        };
    }
    respond(match translate(request) {
        Ok(by) => service.engine.groups.heartbeat(by).await,
        Err(error) => Err(error),
    })
}

fn translate(request: HeartbeatRequest) -> Result<GroupMemberIdentity, GroupError> {
    if request.group_id.is_empty() {
        return Err(GroupError::InvalidGroupId);
    }
    Ok(GroupMemberIdentity {
        group: request.group_id.to_string(),
        generation: request.generation_id,
        member: request.member_id.to_string(),
        instance: request.group_instance_id.map(|id| id.to_string()),
    })
}

fn respond(result: Result<(), GroupError>) -> HeartbeatResponse {
    HeartbeatResponse {
        error_code: errors::result(result).code(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::send_buffer::SendBuffer;

    #[test]
    fn the_coordinator_gets_the_member_as_the_request_names_it() {
        let request = HeartbeatRequest {
            group_id: "g".into(),
            generation_id: 4,
            member_id: "m".into(),
            group_instance_id: Some("i".into()),
        };
        let by = translate(request.clone()).unwrap();
        assert_eq!((&*by.group, by.generation, &*by.member), ("g", 4, "m"));
        assert_eq!(by.instance.as_deref(), Some("i"));
        let nameless = HeartbeatRequest {
            group_id: "".into(),
            ..request
        };
        assert_eq!(translate(nameless).unwrap_err(), GroupError::InvalidGroupId);
    }

    #[test]
    fn every_version_can_carry_its_answer() {
        for version in 0..=4 {
            for (result, error) in [(Ok(()), 0), (Err(GroupError::FencedInstanceId), 82)] {
                let response = respond(result);
                assert_eq!(response.error_code, error);
                let mut out = SendBuffer::default();
                out.respond::<HeartbeatRequest>(1, version, &response)
                    .unwrap();
            }
        }
    }
}
