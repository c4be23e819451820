//! DescribeGroups: describes classic groups and their members.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::items::{deduplicate, for_each};
use crate::handlers::common::operations;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::classic::GroupState;
use millrace_coord::types::GroupError;
use millrace_meta::access::Operation;
use millrace_wire::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};
use millrace_wire::{ErrorCode, Str};

/// First version in which an unknown group is an error; before, it is shown as dead.
const NOT_FOUND_VERSION_MIN: i16 = 6;

impl_has_error!(DescribeGroupsResponse: groups.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DescribeGroupsRequest,
    version: i16,
    client: &ClientContext,
) -> DescribeGroupsResponse {
    let authorizer = &client.authorizer(service);
    let wants_operations = request.include_authorized_operations;
    let one = |group: Str| async move {
        if !authorizer.group(Operation::Describe, &group) {
            return DescribedGroup {
                group_id: group,
                error_code: ErrorCode::GroupAuthorizationFailed.code(),
                ..Default::default()
            };
        }
        let described = service.engine.groups.describe(group.to_string()).await;
        let mut known = respond(group, described, version);
        if known.error_code == 0 {
            let with_group = || operations::with_group(authorizer, &known.group_id);
            known.authorized_operations = operations::if_requested(wants_operations, with_group);
        }
        known
    };
    DescribeGroupsResponse {
        groups: for_each(deduplicate(request.groups, Str::clone), one).await,
        ..Default::default()
    }
}

fn respond(
    group: Str,
    described: Result<millrace_coord::classic::DescribedGroup, GroupError>,
    version: i16,
) -> DescribedGroup {
    let dead = || DescribedGroup {
        group_state: Str::from_static(GroupState::Dead.name()),
        ..Default::default()
    };
    let member = |member: millrace_coord::classic::DescribedMember| DescribedGroupMember {
        member_id: member.member.into(),
        group_instance_id: member.instance.map(Str::from),
        client_id: member.client_id.into(),
        client_host: member.client_host.into(),
        member_metadata: member.metadata,
        member_assignment: member.assignment,
    };
    let described = match described {
        Ok(known) => DescribedGroup {
            group_state: Str::from_static(known.state.name()),
            protocol_type: known.protocol_type.into(),
            protocol_data: known.protocol.into(),
            members: known.members.into_iter().map(member).collect(),
            ..Default::default()
        },
        Err(GroupError::GroupIdNotFound) if version < NOT_FOUND_VERSION_MIN => dead(),
        Err(error @ GroupError::GroupIdNotFound) => DescribedGroup {
            error_code: errors::group(error).code(),
            error_message: Some(format!("Group {group} not found.").into()),
            ..dead()
        },
        Err(error) => DescribedGroup {
            error_code: errors::group(error).code(),
            error_message: Some(error.to_string().into()),
            ..Default::default()
        },
    };
    DescribedGroup {
        group_id: group,
        ..described
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::common::response::HasError;
    use crate::send_buffer::SendBuffer;
    use bytes::Bytes;

    fn known() -> millrace_coord::classic::DescribedGroup {
        millrace_coord::classic::DescribedGroup {
            state: GroupState::Stable,
            protocol_type: "consumer".into(),
            protocol: "range".into(),
            members: vec![millrace_coord::classic::DescribedMember {
                member: "m".into(),
                instance: Some("i".into()),
                client_id: "c".into(),
                client_host: "/10.0.0.1".into(),
                metadata: Bytes::from_static(&[1]),
                assignment: Bytes::from_static(&[2]),
            }],
        }
    }

    #[test]
    fn an_unknown_group_is_dead_and_in_later_versions_an_error() {
        let unknown = |version| respond("g".into(), Err(GroupError::GroupIdNotFound), version);
        for version in 0..=5 {
            let group = unknown(version);
            assert_eq!((group.error_code, &*group.group_state), (0, "Dead"));
        }
        let group = unknown(6);
        assert_eq!((group.error_code, &*group.group_state), (69, "Dead"));
        assert!(group.error_message.is_some_and(|text| text.contains('g')));
        let group = respond("g".into(), Err(GroupError::NotAvailable), 0);
        assert_eq!((group.error_code, &*group.group_state), (15, ""));
    }

    #[test]
    fn every_version_can_carry_its_answer() {
        for version in 0..=6 {
            let of = |described| respond("g".into(), described, version);
            let groups = vec![
                of(Ok(known())),
                of(Err(GroupError::GroupIdNotFound)),
                of(Err(GroupError::NotAvailable)),
            ];
            assert!(groups.iter().all(|group| group.group_id == "g"));
            assert_eq!(&*groups[0].members[0].client_host, "/10.0.0.1");
            assert_eq!(groups[0].authorized_operations, i32::MIN);
            let response = DescribeGroupsResponse {
                groups,
                ..Default::default()
            };
            assert!(response.has_error());
            let mut out = SendBuffer::default();
            out.respond::<DescribeGroupsRequest>(1, version, &response)
                .unwrap();
        }
    }
}
