//! Users, ACLs and quotas, and the explanation of an authorization decision.

use super::caller::{CLUSTER, Caller};
use super::listing::Column::Text;
use super::listing::{Columns, Listing};
use millrace_common::model::{AclBinding, QuotaSummary};
use millrace_common::validation::acl::{
    NewAcl, Spelling, check_pattern, principal as principal_of,
};
use millrace_http_server::error::{ApiError, ApiResult, check_code, json_text, respond};
use millrace_http_server::input::Params;
use millrace_meta::access::codes::{operation_code, pattern_code, permission_code, resource_code};
use millrace_meta::access::{Acl, Operation, Pattern, QuotaEntity, Requester, Resource};
use millrace_wire::create_acls::{AclCreation, CreateAclsRequest};
use millrace_wire::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const WARNINGS_MAX: usize = 10;

#[derive(Serialize)]
struct UserRow {
    user: String,
    mechanisms: Vec<&'static str>,
    superuser: bool,
}

pub fn users(caller: &Caller, params: Params) -> ApiResult {
    const COLUMNS: Columns<UserRow> = &[("user", Text(|row| &row.user))];
    caller.require(Operation::Describe, CLUSTER)?;
    let rows = caller.image.users.iter().map(|(name, user)| UserRow {
        user: name.clone(),
        mechanisms: user.keys.keys().map(|hash| hash.mechanism()).collect(),
        superuser: caller.image.is_superuser(&format!("User:{name}")),
    });
    Ok(Listing::parse(params, COLUMNS)?.respond("users", rows.collect(), Vec::new()))
}

#[derive(Serialize)]
struct QuotaRow {
    #[serde(flatten)]
    summary: QuotaSummary,
    #[serde(skip)]
    names: String,
}

pub fn quotas(caller: &Caller, params: Params) -> ApiResult {
    const COLUMNS: Columns<QuotaRow> = &[("entity", Text(|row| &row.names))];
    caller.require(Operation::DescribeConfigs, CLUSTER)?;
    let rows = caller.image.quotas.iter().map(|(entity, limits)| {
        let parts = match entity {
            QuotaEntity::User(name) => vec![("user", name)],
            QuotaEntity::ClientId(name) => vec![("client-id", name)],
            QuotaEntity::UserClient { user, client_id } => {
                vec![("user", user), ("client-id", client_id)]
            }
            QuotaEntity::Address(name) => vec![("ip", name)],
        };
        let summary = QuotaSummary {
            entity: parts
                .iter()
                .map(|(kind, name)| (kind.to_string(), (*name).clone()))
                .collect(),
            quotas: limits
                .iter()
                .map(|(quota, limit)| (quota.name().to_owned(), limit.get()))
                .collect(),
        };
        QuotaRow {
            summary,
            names: Vec::from_iter(parts.iter().filter_map(|(_, name)| name.as_deref())).join(" "),
        }
    });
    Ok(Listing::parse(params, COLUMNS)?.respond("quotas", rows.collect(), Vec::new()))
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Permission {
    Allow,
    Deny,
}

fn name_of(variant: impl Serialize) -> String {
    json_text(&variant).trim_matches('"').to_owned()
}

/// Also accepts the spellings of Kafka's tools, such as `DescribeConfigs` and `DESCRIBE_CONFIGS`.
fn variant<T: DeserializeOwned>(field: &str, name: &str) -> ApiResult<T> {
    let (mut snake_case, mut previous) = (String::new(), '_');
    for letter in name.trim().replace('-', "_").chars() {
        snake_case.extend((previous.is_lowercase() && letter.is_uppercase()).then_some('_'));
        snake_case.push(letter.to_ascii_lowercase());
        previous = letter;
    }
    serde_json::from_value(snake_case.into())
        .map_err(|error| ApiError::invalid(format!("{field}: {error}")))
}

fn binding(acl: &Acl) -> AclBinding {
    AclBinding {
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        permission: name_of(if acl.allows {
            Permission::Allow
        } else {
            Permission::Deny
        }),
        operation: name_of(acl.operation),
        resource_type: name_of(acl.resource),
        pattern_type: name_of(acl.pattern),
        resource_name: acl.name.clone(),
    }
}

const NO_AUTHORIZER: &str = "authorization is disabled, so every client may do everything; creating the first user enables it, as does a restart with \
    --first-user if users exist. Both need a finished upgrade, and no empty authorizer.class.name";

pub fn acls(caller: &Caller, params: Params) -> ApiResult {
    const COLUMNS: Columns<AclBinding> = &[
        ("principal", Text(|row| &row.principal)),
        ("resource_name", Text(|row| &row.resource_name)),
    ];
    caller.require(Operation::Describe, CLUSTER)?;
    let mut warnings =
        Vec::from_iter((!caller.image.has_authorizer()).then(|| NO_AUTHORIZER.to_owned()));
    warnings.extend(
        caller
            .image
            .acls
            .iter()
            .filter_map(without_effect)
            .take(WARNINGS_MAX),
    );
    Ok(Listing::parse(params, COLUMNS)?.respond(
        "acls",
        caller.image.acls.iter().map(binding).collect(),
        warnings,
    ))
}

/// Other tools, and earlier releases, add such ACLs without a word.
fn without_effect(acl: &Acl) -> Option<String> {
    let is_prefix = acl.pattern == Pattern::Prefixed;
    let problem = check_pattern(acl.resource, &acl.name, is_prefix, Spelling::Fields).err()?;
    Some(format!("an ACL has no effect: {problem}"))
}

pub fn explain(caller: &Caller, mut params: Params) -> ApiResult {
    caller.require(Operation::Describe, CLUSTER)?;
    let principal = principal_of(&params.required("principal")?);
    let operation = variant("operation", &params.required("operation")?)?;
    let kind = variant("resource_type", &params.required("resource_type")?)?;
    let name = params.required("resource_name");
    let name = if kind == Resource::Cluster {
        CLUSTER.1.to_owned()
    } else {
        name?
    };
    let address = params
        .parsed("host", "an IP address", |text| text.parse().ok())?
        .unwrap_or(caller.address);
    params.finish()?;
    let (image, requester) = (
        &caller.image,
        Requester {
            principal: &principal,
            address,
        },
    );
    let allowed = image.allows(requester, operation, (kind, &name));
    let (reason, acl) = match image.acls.deciding(requester, operation, (kind, &name)) {
        _ if !image.has_authorizer() => (NO_AUTHORIZER, None),
        _ if !image.judges(&principal) => (
            "ACLs apply to anonymous clients only after `millrace cluster upgrade`",
            None,
        ),
        _ if image.is_superuser(&principal) => ("the principal is a superuser", None),
        Some(acl) if acl.allows => ("an ACL allows the operation", Some(acl)),
        Some(acl) => (
            "an ACL denies the operation, which overrides any ACL that allows it",
            Some(acl),
        ),
        None if allowed => (
            "the resource has no ACLs, and allow.everyone.if.no.acl.found is set",
            None,
        ),
        None => ("no ACL allows the operation", None),
    };
    Ok(respond(
        json!({"principal": principal, "host": address, "allowed": allowed, "reason": reason, "acl": acl.map(binding)}),
    ))
}

fn creation(acl: &AclBinding) -> ApiResult<AclCreation> {
    Ok(AclCreation {
        resource_type: resource_code(variant("resource_type", &acl.resource_type)?),
        resource_name: acl.resource_name.clone().into(),
        resource_pattern_type: pattern_code(variant("pattern_type", &acl.pattern_type)?),
        principal: principal_of(&acl.principal).into(),
        host: acl.host.clone().into(),
        operation: operation_code(variant("operation", &acl.operation)?),
        permission_type: permission_code(
            variant::<Permission>("permission", &acl.permission)? == Permission::Allow,
        ),
    })
}

/// Returns the warnings that `millrace acl add` prints.
fn validate(caller: &Caller, acl: &AclBinding) -> ApiResult<Vec<String>> {
    caller.require(Operation::Alter, CLUSTER)?;
    let new = NewAcl {
        principal: &principal_of(&acl.principal),
        host: &acl.host,
        resource: variant("resource_type", &acl.resource_type)?,
        name: &acl.resource_name,
        is_prefix: variant::<Pattern>("pattern_type", &acl.pattern_type)? == Pattern::Prefixed,
        operations: &[variant("operation", &acl.operation)?],
        allows: variant::<Permission>("permission", &acl.permission)? == Permission::Allow,
    };
    new.check(Spelling::Fields)
        .map_err(|failure| ApiError::invalid(failure.to_string()))
}

pub fn preview_acl(caller: &Caller, acl: &AclBinding) -> ApiResult<Value> {
    Ok(json!({"warnings": validate(caller, acl)?}))
}

pub async fn create_acl(caller: Caller, acl: AclBinding) -> ApiResult<Value> {
    let (warnings, new) = (validate(&caller, &acl)?, creation(&acl)?);
    for result in caller
        .kafka(
            caller.monitor.node,
            CreateAclsRequest {
                creations: vec![new],
            },
            3,
        )
        .await?
        .results
    {
        check_code(result.error_code, result.error_message.as_ref())?;
    }
    let mut created = json!(acl);
    // Without the field, the response is also the body that deletes the ACL.
    if !warnings.is_empty() {
        created["warnings"] = warnings.into();
    }
    Ok(created)
}

pub async fn delete_acl(caller: Caller, acl: AclBinding) -> ApiResult<Value> {
    let exact = creation(&acl)?;
    let filter = DeleteAclsFilter {
        resource_type_filter: exact.resource_type,
        resource_name_filter: Some(exact.resource_name),
        pattern_type_filter: exact.resource_pattern_type,
        principal_filter: Some(exact.principal),
        host_filter: Some(exact.host),
        operation: exact.operation,
        permission_type: exact.permission_type,
    };
    for result in caller
        .kafka(
            caller.monitor.node,
            DeleteAclsRequest {
                filters: vec![filter],
            },
            3,
        )
        .await?
        .filter_results
    {
        check_code(result.error_code, result.error_message.as_ref())?;
        let deleted = result
            .matching_acls
            .first()
            .ok_or_else(|| ApiError::not_found("there is no such ACL"))?;
        check_code(deleted.error_code, deleted.error_message.as_ref())?;
    }
    Ok(json!(acl))
}
