//! LeaveGroup: members leave a classic group, or an administrator removes them.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::classic::LeavingMember;
use millrace_coord::types::GroupError;
use millrace_meta::access::Operation;
use millrace_wire::ErrorCode;
use millrace_wire::leave_group::{
    LeaveGroupRequest, LeaveGroupResponse, MemberIdentity, MemberResponse,
};

/// First version in which several members may leave.
const BATCH_VERSION_MIN: i16 = 3;

impl_has_error!(LeaveGroupResponse: error_code, members.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: LeaveGroupRequest,
    version: i16,
    client: &ClientContext,
) -> LeaveGroupResponse {
    let authorizer = client.authorizer(service);
    if !authorizer.group(Operation::Read, &request.group_id) {
        return LeaveGroupResponse {
            error_code: ErrorCode::GroupAuthorizationFailed.code(),
            ..Default::default()
        };
    }
    let members = members(&request, version);
    let results = if request.group_id.is_empty() {
        Err(GroupError::InvalidGroupId)
    } else {
        let leaver = |member: &MemberIdentity| LeavingMember {
            member: member.member_id.to_string(),
            instance: member.group_instance_id.as_ref().map(|id| id.to_string()),
        };
        let leavers = members.iter().map(leaver).collect();
        let group = request.group_id.to_string();
        service.engine.groups.leave(group, leavers).await
    };
    respond(members, results, version)
}

/// The members that leave, in the form of any version.
fn members(request: &LeaveGroupRequest, version: i16) -> Vec<MemberIdentity> {
    if version >= BATCH_VERSION_MIN {
        return request.members.clone();
    }
    vec![MemberIdentity {
        member_id: request.member_id.clone(),
        ..Default::default()
    }]
}

fn respond(
    members: Vec<MemberIdentity>,
    results: Result<Vec<Result<(), GroupError>>, GroupError>,
    version: i16,
) -> LeaveGroupResponse {
    let of_group = |error: GroupError| LeaveGroupResponse {
        error_code: errors::group(error).code(),
        ..Default::default()
    };
    let results = match results {
        Ok(results) => results,
        Err(error) => return of_group(error),
    };
    assert_eq!(results.len(), members.len(), "one result per member");
    if version < BATCH_VERSION_MIN {
        // These versions have one member, and its error is the error of the response.
        let failed = results.into_iter().find_map(Result::err);
        return failed.map_or_else(LeaveGroupResponse::default, of_group);
    }
    let one = |(member, result): (MemberIdentity, Result<(), GroupError>)| MemberResponse {
        member_id: member.member_id,
        group_instance_id: member.group_instance_id,
        error_code: errors::result(result).code(),
    };
    LeaveGroupResponse {
        members: members.into_iter().zip(results).map(one).collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::common::response::HasError;
    use crate::send_buffer::SendBuffer;

    fn encodes(response: &LeaveGroupResponse, version: i16) {
        let mut out = SendBuffer::default();
        out.respond::<LeaveGroupRequest>(1, version, response)
            .unwrap();
    }

    #[test]
    fn every_version_can_carry_its_answer() {
        for version in 0..=5 {
            let batch = version >= 3;
            let one = |id: &'static str| MemberIdentity {
                member_id: id.into(),
                group_instance_id: Some("i".into()),
                reason: None,
            };
            let request = LeaveGroupRequest {
                group_id: "g".into(),
                member_id: "a".into(),
                members: vec![one("a"), one("b")],
            };
            let members = members(&request, version);
            assert_eq!(members.len(), if batch { 2 } else { 1 });
            assert_eq!(members[0].group_instance_id.is_some(), batch);
            let mut results = vec![Err(GroupError::UnknownMemberId)];
            results.resize(members.len(), Ok(()));
            let response = respond(members.clone(), Ok(results), version);
            assert!(response.has_error());
            assert_eq!(response.error_code, if batch { 0 } else { 25 });
            let codes: Vec<i16> = response.members.iter().map(|m| m.error_code).collect();
            assert_eq!(codes, if batch { vec![25, 0] } else { vec![] });
            encodes(&response, version);
            let left = respond(members.clone(), Ok(vec![Ok(()); members.len()]), version);
            assert!(!left.has_error());
            encodes(&left, version);
            let response = respond(members, Err(GroupError::InvalidGroupId), version);
            assert_eq!((response.error_code, response.members.len()), (24, 0));
            encodes(&response, version);
        }
    }
}
