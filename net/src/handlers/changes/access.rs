//! Audit entries for changes to ACLs, users and quotas.

use super::{Audited, CLUSTER, Changes, Codes};
use crate::acl_codes;
use crate::client_context::ClientContext;
use crate::handlers::access::scram_codes;
use millrace_meta::access::{Resource, codes};
use millrace_types::credentials::ScramHash;
use millrace_wire::alter_client_quotas::AlterClientQuotasRequest;
use millrace_wire::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
use millrace_wire::create_acls::{AclCreation, CreateAclsRequest};
use millrace_wire::delete_acls::DeleteAclsRequest;
use millrace_wire::describe_client_quotas::EntityData;
use std::fmt::Debug;

fn code_name(value: Option<impl Debug>) -> String {
    value.map_or_else(|| "Unknown".to_owned(), |value| format!("{value:?}"))
}

/// The entry names the resource that the ACL protects.
fn add_acl(changes: &mut Changes<'_>, acl: &AclCreation, code: i16) {
    let kind = codes::resource(acl.resource_type).map_or("Unknown", acl_codes::resource_name);
    let permission = match codes::permission(acl.permission_type) {
        Some(true) => "allow",
        Some(false) => "deny",
        None => "unknown",
    };
    let change = format_args!(
        "{} ACL: {permission} {} to {} from {}",
        code_name(codes::pattern(acl.resource_pattern_type)),
        code_name(codes::operation(acl.operation)),
        acl.principal.as_str(),
        acl.host.as_str(),
    );
    changes.add((kind, &acl.resource_name), code, change);
}

impl Audited for CreateAclsRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        for (acl, result) in self.creations.iter().zip(&response.results) {
            add_acl(changes, acl, result.error_code);
        }
    }
}

impl Audited for DeleteAclsRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        for (filter, result) in self.filters.iter().zip(&response.filter_results) {
            if result.error_code != 0 {
                changes.add(CLUSTER, result.error_code, format_args!("{filter:?}"));
            }
            for deleted in &result.matching_acls {
                let acl = AclCreation {
                    resource_type: deleted.resource_type,
                    resource_name: deleted.resource_name.clone(),
                    resource_pattern_type: deleted.pattern_type,
                    principal: deleted.principal.clone(),
                    host: deleted.host.clone(),
                    operation: deleted.operation,
                    permission_type: deleted.permission_type,
                };
                add_acl(changes, &acl, deleted.error_code);
            }
        }
    }
}

impl Audited for AlterUserScramCredentialsRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let results = response.results.iter();
        let codes = Codes::new(0, results.map(|result| (&result.user, result.error_code)));
        let deletions = self.deletions.iter();
        let deletions = deletions.map(|one| ("delete", &one.name, one.mechanism));
        let upsertions = self.upsertions.iter();
        let upsertions = upsertions.map(|one| ("set", &one.name, one.mechanism));
        for (verb, user, mechanism) in deletions.chain(upsertions) {
            let mechanism = scram_codes::hash(mechanism).map_or("unknown", ScramHash::mechanism);
            let resource = (acl_codes::resource_name(Resource::User), user.as_str());
            changes.add(
                resource,
                codes.get(user),
                format_args!("{verb} {mechanism}"),
            );
        }
    }
}

fn entity_name(entity: &[EntityData]) -> String {
    let mut parts = Vec::from_iter(entity.iter().map(|part| {
        let name = part.entity_name.as_deref().unwrap_or("<default>");
        format!("{}={name}", part.entity_type.as_str())
    }));
    parts.sort();
    super::short(&parts.join(",")).to_owned()
}

impl Audited for AlterClientQuotasRequest {
    fn is_change(&self, _client: &ClientContext) -> bool {
        !self.validate_only
    }

    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let results = response.entries.iter();
        let codes = Codes::new(
            0,
            results.map(|one| (entity_name(&one.entity), one.error_code)),
        );
        for entry in &self.entries {
            let name = entity_name(&entry.entity);
            let code = codes.get(name.clone());
            for op in &entry.ops {
                let change = if op.remove {
                    format!("delete {}", op.key.as_str())
                } else {
                    format!("{}={}", op.key.as_str(), op.value.0)
                };
                changes.add(("Quota", &name), code, change);
            }
        }
    }
}
