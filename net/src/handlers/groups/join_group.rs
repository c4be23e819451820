//! JoinGroup: joins the next generation of a classic group.
//! The coordinator gets a copy of the request's data, so that the frame can be freed while the client waits.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::caller::Caller;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use bytes::Bytes;
use millrace_coord::classic::{JoinGroup, JoinGroupResult, JoinedMember};
use millrace_coord::types::GroupError;
use millrace_meta::access::Operation;
use millrace_wire::join_group::{JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember};
use millrace_wire::{ErrorCode, Str};

/// First version with a rebalance timeout of its own.
const REBALANCE_TIMEOUT_VERSION_MIN: i16 = 1;
/// First version in which a member without an id gets one, and joins again with it.
const KNOWN_MEMBER_VERSION_MIN: i16 = 4;
/// First version in which the protocol may be null.
const NULL_PROTOCOL_VERSION_MIN: i16 = 7;
/// First version that can tell the leader to keep the assignment.
const SKIP_ASSIGNMENT_VERSION_MIN: i16 = 9;

impl_has_error!(JoinGroupResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: JoinGroupRequest,
    version: i16,
    client: &ClientContext,
    caller: Caller,
) -> JoinGroupResponse {
    // Dropped at once: this may wait for long, and rights keep the metadata that they were judged by.
    let may_join = client
        .authorizer(service)
        .group(Operation::Read, &request.group_id);
    if !may_join {
        return JoinGroupResponse {
            error_code: ErrorCode::GroupAuthorizationFailed.code(),
            protocol_name: (version < NULL_PROTOCOL_VERSION_MIN).then(Str::default),
            ..Default::default()
        };
    }
    let joined = if request.group_id.is_empty() {
        JoinGroupResult::refused(&request.member_id, GroupError::InvalidGroupId)
    } else {
        service
            .engine
            .groups
            .join(translate(request, version, caller))
            .await
    };
    respond(joined, version)
}

fn translate(request: JoinGroupRequest, version: i16, caller: Caller) -> JoinGroup {
    let rebalance_timeout_ms = if version < REBALANCE_TIMEOUT_VERSION_MIN {
        request.session_timeout_ms
    } else {
        request.rebalance_timeout_ms
    };
    let protocols = request.protocols.iter();
    let instance = request.group_instance_id.map(|id| id.to_string());
    JoinGroup {
        group: request.group_id.to_string(),
        member: request.member_id.to_string(),
        require_known_member: version >= KNOWN_MEMBER_VERSION_MIN && instance.is_none(),
        instance,
        client_host: caller.host(),
        client_id: caller.client_id,
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms,
        protocol_type: request.protocol_type.to_string(),
        protocols: protocols
            .map(|known| {
                let metadata = Bytes::copy_from_slice(&known.metadata);
                (known.name.to_string(), metadata)
            })
            .collect(),
        supports_skipping_assignment: version >= SKIP_ASSIGNMENT_VERSION_MIN,
    }
}

fn respond(joined: JoinGroupResult, version: i16) -> JoinGroupResponse {
    let mut protocol_name = joined.protocol.map(Str::from);
    if version < NULL_PROTOCOL_VERSION_MIN {
        protocol_name = Some(protocol_name.unwrap_or_default());
    }
    let member = |member: JoinedMember| JoinGroupResponseMember {
        member_id: member.member.into(),
        group_instance_id: member.instance.map(Str::from),
        metadata: member.metadata,
    };
    JoinGroupResponse {
        error_code: joined.error.map_or(ErrorCode::None, errors::group).code(),
        generation_id: joined.generation,
        protocol_type: joined.protocol_type.map(Str::from),
        protocol_name,
        leader: joined.leader.into(),
        // Set only for versions that have it.
        skip_assignment: joined.skip_assignment,
        member_id: joined.member.into(),
        members: joined.members.into_iter().map(member).collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::common::response::HasError;
    use crate::send_buffer::SendBuffer;
    use millrace_wire::join_group::JoinGroupRequestProtocol;
    use std::net::IpAddr;

    fn caller() -> Caller {
        Caller {
            client_id: "consumer-1".into(),
            address: IpAddr::from([10, 0, 0, 7]),
        }
    }

    fn request(instance: Option<&'static str>) -> JoinGroupRequest {
        JoinGroupRequest {
            group_id: "g".into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 300_000,
            member_id: "m".into(),
            group_instance_id: instance.map(Str::from),
            protocol_type: "consumer".into(),
            protocols: vec![
                JoinGroupRequestProtocol {
                    name: "range".into(),
                    metadata: Bytes::from_static(&[1]),
                },
                JoinGroupRequestProtocol {
                    name: "roundrobin".into(),
                    metadata: Bytes::from_static(&[2, 3]),
                },
            ],
            reason: Some("because".into()),
        }
    }

    fn joined() -> JoinGroupResult {
        let member = |name: &str| JoinedMember {
            member: name.into(),
            instance: Some(format!("i-{name}")),
            metadata: Bytes::from_static(&[1]),
        };
        JoinGroupResult {
            error: None,
            generation: 3,
            protocol_type: Some("consumer".into()),
            protocol: Some("range".into()),
            leader: "a".into(),
            skip_assignment: false,
            member: "a".into(),
            members: vec![member("a"), member("b")],
        }
    }

    #[test]
    fn each_version_asks_for_what_it_knows() {
        for version in 0..=9 {
            let translated = translate(request(None), version, caller());
            let timeout = if version == 0 { 10_000 } else { 300_000 };
            assert_eq!(
                translated.rebalance_timeout_ms, timeout,
                "version {version}"
            );
            assert_eq!(translated.require_known_member, version >= 4);
            assert_eq!(translated.supports_skipping_assignment, version == 9);
            let names: Vec<&str> = translated
                .protocols
                .iter()
                .map(|(n, _)| n.as_str())
                .collect();
            assert_eq!(names, ["range", "roundrobin"]);
            assert_eq!(translated.protocols[1].1, [2, 3][..]);
            assert_eq!(
                (&*translated.client_id, &*translated.client_host),
                ("consumer-1", "/10.0.0.7")
            );
        }
        let of_static = translate(request(Some("i")), 9, caller());
        assert!(!of_static.require_known_member);
        assert_eq!(of_static.instance.as_deref(), Some("i"));
    }

    #[test]
    fn every_version_can_carry_its_answer() {
        let required = JoinGroupResult::refused("m-1", GroupError::MemberIdRequired);
        for version in 0..=9 {
            for (joined, error) in [(joined(), 0), (required.clone(), 79)] {
                let response = respond(joined.clone(), version);
                assert_eq!(response.error_code, error);
                assert_eq!(response.has_error(), error != 0);
                assert_eq!(&*response.member_id, joined.member);
                let name = response.protocol_name.as_deref();
                match (error, version) {
                    (0, _) => assert_eq!(name, Some("range")),
                    (_, ..7) => assert_eq!(name, Some("")),
                    (_, 7..) => assert_eq!(name, None),
                }
                let mut out = SendBuffer::default();
                out.respond::<JoinGroupRequest>(1, version, &response)
                    .unwrap();
            }
        }
        let skips = JoinGroupResult {
            skip_assignment: true,
            ..joined()
        };
        let mut out = SendBuffer::default();
        out.respond::<JoinGroupRequest>(1, 9, &respond(skips, 9))
            .unwrap();
    }
}
