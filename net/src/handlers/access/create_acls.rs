//! CreateAcls: adds ACLs. Adding an existing ACL succeeds and, as in Kafka, any operation is accepted for any resource type.

use crate::handlers::common::change::change_metadata;
use crate::handlers::common::rejection::{Rejection, error_fields};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::access::acls::CLUSTER_NAME;
use millrace_meta::access::codes;
use millrace_meta::access::{Acl, Resource};
use millrace_meta::{Command, limits};
use millrace_wire::ErrorCode;
use millrace_wire::create_acls::{
    AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};

/// Kafka's text for ACL changes without an authorizer.
pub(super) const NO_AUTHORIZER: &str = "No Authorizer is configured.";
/// The most ACLs in one metadata change, since a change delays all others.
pub(super) const ACLS_PER_CHANGE_MAX: usize = 1_000;

impl_has_error!(CreateAclsResponse: results.error_code);

pub(crate) async fn handle(service: &Service, request: CreateAclsRequest) -> CreateAclsResponse {
    let has_authorizer = service.engine.image().has_authorizer();
    let rules = request.creations.into_iter().map(|asked| {
        if !has_authorizer {
            let code = ErrorCode::SecurityDisabled;
            return Err(Rejection::new(code, NO_AUTHORIZER));
        }
        parse_acl(asked)
    });
    let mut rules: Vec<Result<Acl, Rejection>> = rules.collect();
    for some in rules.chunks_mut(ACLS_PER_CHANGE_MAX) {
        let add: Vec<Acl> = some.iter().flatten().cloned().collect();
        if add.is_empty() {
            continue;
        }
        let remove = Vec::new();
        let added = change_metadata(service, Command::ChangeAcls { add, remove }, false).await;
        if let Err(rejection) = added {
            let valid = some.iter_mut().filter(|rule| rule.is_ok());
            valid.for_each(|rule| *rule = Err(rejection.clone()));
        }
    }
    let result = |rule: Result<Acl, Rejection>| {
        let (error_code, error_message) = error_fields(rule.err());
        AclCreationResult {
            error_code,
            error_message,
        }
    };
    CreateAclsResponse {
        results: rules.into_iter().map(result).collect(),
        ..Default::default()
    }
}

/// Parses one ACL of the request.
fn parse_acl(asked: AclCreation) -> Result<Acl, Rejection> {
    let rejected = |why: String| Rejection::new(ErrorCode::InvalidRequest, why);
    let unknown = |what: &str, code: i8| rejected(format!("Invalid {what} {code}"));
    let resource = codes::resource(asked.resource_type);
    let resource = resource.ok_or_else(|| unknown("resource type", asked.resource_type))?;
    let pattern = codes::pattern(asked.resource_pattern_type);
    let pattern = pattern.ok_or_else(|| unknown("pattern type", asked.resource_pattern_type))?;
    let operation = codes::operation(asked.operation);
    let operation = operation.ok_or_else(|| unknown("operation", asked.operation))?;
    let allows = codes::permission(asked.permission_type);
    let allows = allows.ok_or_else(|| unknown("permission type", asked.permission_type))?;
    if asked.resource_name.is_empty() {
        return Err(rejected("Invalid empty resource name".to_owned()));
    }
    if resource == Resource::Cluster && *asked.resource_name != *CLUSTER_NAME {
        let why = format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}");
        return Err(rejected(why));
    }
    if !asked.principal.contains(':') {
        return Err(rejected(format!(
            "Could not parse principal from `{}` (no colon is present separating the principal type from the principal name)",
            asked.principal.escape_debug()
        )));
    }
    if asked.host.is_empty() {
        return Err(rejected(
            "The host must not be empty. Use * to match any host.".to_owned(),
        ));
    }
    let texts = [&asked.resource_name, &asked.principal, &asked.host];
    let max = limits::ACL_TEXT_LEN_MAX;
    if texts.iter().any(|text| text.len() > max) {
        let why = format!("A name in the ACL is longer than {max} bytes.");
        return Err(rejected(why));
    }
    Ok(Acl {
        resource,
        pattern,
        name: asked.resource_name.to_string(),
        principal: asked.principal.to_string(),
        host: asked.host.to_string(),
        operation,
        allows,
    })
}
