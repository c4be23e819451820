//! DeleteGroups: deletes each group independently. A group that is listed twice gets one result.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::items::{deduplicate, for_each};
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::types::GroupError;
use millrace_meta::access::Operation;
use millrace_wire::Str;
use millrace_wire::delete_groups::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
};

impl_has_error!(DeleteGroupsResponse: results.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DeleteGroupsRequest,
    client: &ClientContext,
) -> DeleteGroupsResponse {
    let authorizer = &client.authorizer(service);
    let one = |group: Str| async move {
        if !authorizer.group(Operation::Delete, &group) {
            let rejection = Rejection::group_denied();
            return DeletableGroupResult {
                group_id: group,
                error_code: rejection.code.code(),
                error_message: Some(rejection.message.into()),
            };
        }
        let deleted = service.engine.shares.delete_group(group.to_string()).await;
        respond(group, deleted)
    };
    DeleteGroupsResponse {
        results: for_each(deduplicate(request.groups_names, Str::clone), one).await,
        ..Default::default()
    }
}

fn respond(group: Str, deleted: Result<(), GroupError>) -> DeletableGroupResult {
    DeletableGroupResult {
        group_id: group,
        error_code: errors::result(deleted).code(),
        error_message: deleted.err().map(|error| error.to_string().into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::common::response::HasError;
    use crate::send_buffer::SendBuffer;

    #[test]
    fn every_version_can_carry_its_answer() {
        for version in 0..=3 {
            let response = DeleteGroupsResponse {
                results: vec![
                    respond("a".into(), Ok(())),
                    respond("b".into(), Err(GroupError::NonEmptyGroup)),
                ],
                ..Default::default()
            };
            let codes: Vec<i16> = response.results.iter().map(|g| g.error_code).collect();
            assert_eq!(codes, [0, 68]);
            assert!(response.has_error());
            let texts: Vec<bool> = response
                .results
                .iter()
                .map(|g| g.error_message.is_some())
                .collect();
            assert_eq!(texts, [false, true]);
            let mut out = SendBuffer::default();
            out.respond::<DeleteGroupsRequest>(1, version, &response)
                .unwrap();
        }
    }
}
