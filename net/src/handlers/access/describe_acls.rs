//! DescribeAcls: lists the ACLs that match a filter. With authorization disabled, it responds as Kafka does without an authorizer.

use super::acl_filter::AclFilter;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::access::Acl;
use millrace_meta::access::codes::{operation_code, pattern_code, permission_code, resource_code};
use millrace_wire::describe_acls::{
    AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
};
use millrace_wire::{ErrorCode, Str};

impl_has_error!(DescribeAclsResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let image = service.engine.image();
    if !image.has_authorizer() {
        return DescribeAclsResponse {
            error_code: ErrorCode::SecurityDisabled.code(),
            error_message: Some("No Authorizer is configured on the broker".into()),
            ..Default::default()
        };
    }
    let filter = match AclFilter::new(request) {
        Ok(filter) => filter,
        Err(rejection) => {
            return DescribeAclsResponse {
                error_code: rejection.code.code(),
                error_message: Some(rejection.message.into()),
                ..Default::default()
            };
        }
    };
    let selected = image.acls.iter().filter(|acl| filter.matches(acl));
    let selected: Vec<&Acl> = selected.collect();
    // The rules are in the order of their resources.
    let resources = selected.chunk_by(|a, b| resource(a) == resource(b));
    DescribeAclsResponse {
        resources: resources.map(describe).collect(),
        ..Default::default()
    }
}

fn resource(acl: &Acl) -> (i8, i8, &str) {
    let (resource, pattern) = (resource_code(acl.resource), pattern_code(acl.pattern));
    (resource, pattern, &acl.name)
}

/// A resource with its ACLs, of which there is at least one.
fn describe(rules: &[&Acl]) -> DescribeAclsResource {
    let (resource_type, pattern_type, name) = resource(rules[0]);
    let rule = |acl: &&Acl| AclDescription {
        principal: Str::from(acl.principal.clone()),
        host: Str::from(acl.host.clone()),
        operation: operation_code(acl.operation),
        permission_type: permission_code(acl.allows),
    };
    DescribeAclsResource {
        resource_type,
        resource_name: Str::from(name.to_owned()),
        pattern_type,
        acls: rules.iter().map(rule).collect(),
    }
}
