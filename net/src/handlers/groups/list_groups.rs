//! ListGroups: lists the groups of all coordinators. An unknown value in a filter matches no group.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::types::GroupError;
use millrace_meta::access::{Operation, Resource};
use millrace_wire::Str;
use millrace_wire::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup};

impl_has_error!(ListGroupsResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: ListGroupsRequest,
    client: &ClientContext,
) -> ListGroupsResponse {
    let mut groups = service.engine.groups.list().await;
    let authorizer = client.authorizer(service);
    // A client that may describe the cluster sees all groups.
    let describe = Operation::Describe;
    if let Ok(groups) = &mut groups
        && !authorizer.allows_cluster(describe)
    {
        groups.retain(|group| authorizer.allows(describe, (Resource::Group, &group.group)));
    }
    respond(&request, groups)
}

fn respond(
    request: &ListGroupsRequest,
    groups: Result<Vec<millrace_coord::types::ListedGroup>, GroupError>,
) -> ListGroupsResponse {
    let groups = match groups {
        Ok(groups) => groups,
        Err(error) => {
            return ListGroupsResponse {
                error_code: errors::group(error).code(),
                ..Default::default()
            };
        }
    };
    let lets_through = |filter: &[Str], value: &str| {
        filter.is_empty()
            || filter
                .iter()
                .any(|wanted| wanted.eq_ignore_ascii_case(value))
    };
    let is_wanted = |group: &millrace_coord::types::ListedGroup| {
        lets_through(&request.states_filter, group.state)
            && lets_through(&request.types_filter, group.kind)
    };
    let listed = |group: millrace_coord::types::ListedGroup| ListedGroup {
        group_id: group.group.into(),
        protocol_type: group.protocol_type.into(),
        group_state: Str::from_static(group.state),
        group_type: Str::from_static(group.kind),
    };
    ListGroupsResponse {
        groups: groups.into_iter().filter(is_wanted).map(listed).collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::send_buffer::SendBuffer;
    use millrace_coord::classic::GroupState;
    use millrace_coord::consumer::ConsumerState;

    fn groups() -> Vec<millrace_coord::types::ListedGroup> {
        let group = |name: &str, kind, state| millrace_coord::types::ListedGroup {
            group: name.into(),
            protocol_type: "consumer".into(),
            kind,
            state,
        };
        vec![
            group("a", "classic", GroupState::Stable.name()),
            group("b", "classic", GroupState::Empty.name()),
            group("c", "classic", GroupState::PreparingRebalance.name()),
            group("d", "consumer", ConsumerState::Reconciling.name()),
        ]
    }

    fn listed(states: &[&'static str], types: &[&'static str]) -> String {
        let filter = |names: &[&'static str]| names.iter().map(|name| Str::from(*name)).collect();
        let request = ListGroupsRequest {
            states_filter: filter(states),
            types_filter: filter(types),
        };
        let response = respond(&request, Ok(groups()));
        response.groups.iter().map(|g| &*g.group_id).collect()
    }

    #[test]
    fn filters_ignore_case_and_unknown_values_match_nothing() {
        assert_eq!(listed(&[], &[]), "abcd");
        assert_eq!(listed(&["STABLE", "preparingrebalance"], &[]), "ac");
        assert_eq!(listed(&["Empty", "no such state"], &[]), "b");
        assert_eq!(listed(&["no such state"], &[]), "");
        assert_eq!(listed(&[], &["Classic"]), "abc");
        assert_eq!(listed(&["stable"], &["consumer", "classic"]), "a");
        assert_eq!(listed(&[], &["consumer"]), "d");
        assert_eq!(listed(&["stable"], &["share"]), "");
    }

    #[test]
    fn every_version_can_carry_its_answer() {
        for version in 0..=5 {
            for (groups, error) in [(Ok(groups()), 0), (Err(GroupError::NotAvailable), 15)] {
                let response = respond(&ListGroupsRequest::default(), groups);
                assert_eq!(response.error_code, error);
                assert_eq!(response.groups.is_empty(), error != 0);
                let mut out = SendBuffer::default();
                out.respond::<ListGroupsRequest>(1, version, &response)
                    .unwrap();
            }
        }
    }
}
