//! SyncGroup: delivers the group leader's assignment to each member.
//! The coordinator gets a copy of the request's data, so that the frame can be freed while the client waits.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use bytes::Bytes;
use millrace_coord::classic::{SyncGroup, SyncGroupResult};
use millrace_coord::types::GroupError;
use millrace_meta::access::Operation;
use millrace_wire::sync_group::{SyncGroupRequest, SyncGroupResponse};
use millrace_wire::{ErrorCode, Str};

/// First version in which a member names its protocol.
const PROTOCOL_VERSION_MIN: i16 = 5;

impl_has_error!(SyncGroupResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: SyncGroupRequest,
    version: i16,
    client: &ClientContext,
) -> SyncGroupResponse {
    // Dropped at once, as in `join_group`.
    let may_sync = client
        .authorizer(service)
        .group(Operation::Read, &request.group_id);
    if !may_sync {
        return SyncGroupResponse {
            error_code: ErrorCode::GroupAuthorizationFailed.code(),
            ..Default::default()
        };
    }
    respond(match translate(request, version) {
        Ok(translated) => service.engine.groups.sync(translated).await,
        Err(error) => Err(error),
    })
}

fn translate(request: SyncGroupRequest, version: i16) -> Result<SyncGroup, GroupError> {
    let silent = request.protocol_type.is_none() || request.protocol_name.is_none();
    if version >= PROTOCOL_VERSION_MIN && silent {
        return Err(GroupError::InconsistentGroupProtocol);
    }
    if request.group_id.is_empty() {
        return Err(GroupError::InvalidGroupId);
    }
    let text = |text: Option<Str>| text.map(|text| text.to_string());
    let parts = request.assignments.iter();
    Ok(SyncGroup {
        group: request.group_id.to_string(),
        generation: request.generation_id,
        member: request.member_id.to_string(),
        instance: text(request.group_instance_id),
        protocol_type: text(request.protocol_type),
        protocol: text(request.protocol_name),
        assignments: parts
            .map(|part| {
                let assignment = Bytes::copy_from_slice(&part.assignment);
                (part.member_id.to_string(), assignment)
            })
            .collect(),
    })
}

fn respond(synced: Result<SyncGroupResult, GroupError>) -> SyncGroupResponse {
    match synced {
        Ok(synced) => SyncGroupResponse {
            protocol_type: synced.protocol_type.map(Str::from),
            protocol_name: synced.protocol.map(Str::from),
            assignment: synced.assignment,
            ..Default::default()
        },
        Err(error) => SyncGroupResponse {
            error_code: errors::group(error).code(),
            ..Default::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::send_buffer::SendBuffer;
    use millrace_wire::sync_group::SyncGroupRequestAssignment;

    fn request() -> SyncGroupRequest {
        SyncGroupRequest {
            group_id: "g".into(),
            generation_id: 4,
            member_id: "m".into(),
            group_instance_id: Some("i".into()),
            assignments: vec![SyncGroupRequestAssignment {
                member_id: "m".into(),
                assignment: Bytes::from_static(&[7]),
            }],
            ..Default::default()
        }
    }

    #[test]
    fn the_protocol_is_named_from_version_5_on() {
        for version in 0..=4 {
            let translated = translate(request(), version).unwrap();
            assert_eq!(
                (translated.protocol_type, translated.protocol),
                (None, None)
            );
            assert_eq!(
                translated.assignments,
                [("m".into(), Bytes::from_static(&[7]))]
            );
        }
        let rejected = |request| translate(request, 5).unwrap_err();
        assert_eq!(rejected(request()), GroupError::InconsistentGroupProtocol);
        let half = SyncGroupRequest {
            protocol_name: Some("range".into()),
            ..request()
        };
        assert_eq!(
            rejected(half.clone()),
            GroupError::InconsistentGroupProtocol
        );
        let whole = SyncGroupRequest {
            protocol_type: Some("consumer".into()),
            ..half
        };
        let translated = translate(whole.clone(), 5).unwrap();
        assert_eq!(translated.protocol_type.as_deref(), Some("consumer"));
        assert_eq!(translated.protocol.as_deref(), Some("range"));
        assert_eq!(
            (translated.generation, translated.instance),
            (4, Some("i".into()))
        );
        let nameless = SyncGroupRequest {
            group_id: Str::default(),
            ..whole
        };
        assert_eq!(rejected(nameless), GroupError::InvalidGroupId);
    }

    #[test]
    fn every_version_can_carry_its_answer() {
        let synced = SyncGroupResult {
            protocol_type: Some("consumer".into()),
            protocol: Some("range".into()),
            assignment: Bytes::from_static(&[7]),
        };
        for version in 0..=5 {
            for (synced, error) in [
                (Ok(synced.clone()), 0),
                (Err(GroupError::RebalanceInProgress), 27),
            ] {
                let response = respond(synced);
                assert_eq!(response.error_code, error);
                assert_eq!(response.assignment.is_empty(), error != 0);
                let mut out = SendBuffer::default();
                out.respond::<SyncGroupRequest>(1, version, &response)
                    .unwrap();
            }
        }
    }
}
