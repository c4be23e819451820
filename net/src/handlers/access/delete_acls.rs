//! DeleteAcls: deletes the ACLs that match the filters, and returns them for each filter.

use super::acl_filter::AclFilter;
use super::create_acls::{ACLS_PER_CHANGE_MAX, NO_AUTHORIZER};
use crate::handlers::common::change::{catch_up, change_metadata};
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::access::Acl;
use millrace_meta::access::codes::{operation_code, pattern_code, permission_code, resource_code};
use millrace_meta::{Command, Image};
use millrace_rt as rt;
use millrace_wire::delete_acls::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
    DeleteAclsResponse,
};
use millrace_wire::{ErrorCode, Str};
use std::collections::BTreeSet;

/// The most ACLs that one request may delete. The same one may be in the results of several filters.
const DELETED_MAX: usize = 10_000;

impl_has_error!(DeleteAclsResponse: filter_results.error_code);

pub(crate) async fn handle(service: &Service, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let count = request.filters.len();
    let results = match delete(service, request.filters).await {
        Ok(results) => results,
        Err(rejection) => vec![Err(rejection); count],
    };
    DeleteAclsResponse {
        filter_results: results.into_iter().map(result).collect(),
        ..Default::default()
    }
}

/// Deletes the matching ACLs, and returns them for each filter.
async fn delete(
    service: &Service,
    filters: Vec<DeleteAclsFilter>,
) -> Result<Vec<Result<Vec<Acl>, Rejection>>, Rejection> {
    if !service.engine.image().has_authorizer() {
        return Err(Rejection::new(ErrorCode::SecurityDisabled, NO_AUTHORIZER));
    }
    catch_up(service).await?;
    let image = service.engine.image();
    let selected = select(&image, filters).await?;
    let deleted: BTreeSet<&Acl> = selected.iter().flatten().flatten().collect();
    let deleted: Vec<Acl> = deleted.into_iter().cloned().collect();
    for remove in deleted.chunks(ACLS_PER_CHANGE_MAX) {
        let command = Command::ChangeAcls {
            add: Vec::new(),
            remove: remove.to_vec(),
        };
        change_metadata(service, command, false).await?;
    }
    Ok(selected)
}

async fn select(
    image: &Image,
    filters: Vec<DeleteAclsFilter>,
) -> Result<Vec<Result<Vec<Acl>, Rejection>>, Rejection> {
    let mut left = DELETED_MAX;
    let mut selected = Vec::with_capacity(filters.len());
    for asked in filters {
        let filter = match AclFilter::new(asked) {
            Ok(filter) => filter,
            Err(rejection) => {
                selected.push(Err(rejection));
                continue;
            }
        };
        let rules = image.acls.iter().filter(|acl| filter.matches(acl));
        let rules: Vec<Acl> = rules.take(left + 1).cloned().collect();
        left = left.checked_sub(rules.len()).ok_or_else(|| {
            let why = format!("The filters match more than {DELETED_MAX} ACLs.");
            Rejection::new(ErrorCode::InvalidRequest, why)
        })?;
        selected.push(Ok(rules));
        rt::yield_if_needed().await;
    }
    Ok(selected)
}

fn result(deleted: Result<Vec<Acl>, Rejection>) -> DeleteAclsFilterResult {
    let one = |acl: Acl| DeleteAclsMatchingAcl {
        resource_type: resource_code(acl.resource),
        resource_name: Str::from(acl.name),
        pattern_type: pattern_code(acl.pattern),
        principal: Str::from(acl.principal),
        host: Str::from(acl.host),
        operation: operation_code(acl.operation),
        permission_type: permission_code(acl.allows),
        ..Default::default()
    };
    match deleted {
        Ok(deleted) => DeleteAclsFilterResult {
            matching_acls: deleted.into_iter().map(one).collect(),
            ..Default::default()
        },
        Err(rejection) => DeleteAclsFilterResult {
            error_code: rejection.code.code(),
            error_message: Some(rejection.message.into()),
            ..Default::default()
        },
    }
}
