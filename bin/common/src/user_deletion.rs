//! The requests that remove a deleted user's Allow ACLs and quotas, which a later user of that name would otherwise inherit.
//!
//! Deny ACLs stay. Everything stays where the removal could widen access, or affect other clients of the same principal.

use millrace_meta::access::ANONYMOUS;
use millrace_meta::access::codes::permission_code;
use millrace_net::acl_codes;
use millrace_wire::alter_client_quotas::{AlterClientQuotasRequest, AlterEntryData, OpData};
use millrace_wire::config_codes::{resource, source};
use millrace_wire::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use millrace_wire::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, EntryData, match_type,
};
use millrace_wire::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
};

/// The reason to keep everything if the caller is denied one of the requests.
pub const NOT_PERMITTED: &str =
    "removing them needs DescribeConfigs and AlterConfigs on the cluster";

/// Requests the configs for [`reason_to_keep`].
pub fn describe_node(node: i32) -> DescribeConfigsRequest {
    DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: resource::BROKER,
            resource_name: node.to_string().into(),
            configuration_keys: None,
        }],
        ..DescribeConfigsRequest::default()
    }
}

/// Why the user's ACLs and quotas must stay in a cluster whose nodes have these configs.
pub fn reason_to_keep(
    user: &str,
    configs: &[DescribeConfigsResourceResult],
) -> Option<&'static str> {
    if user == "*" || format!("User:{user}") == ANONYMOUS {
        return Some("they also apply to other clients");
    }
    let mut chosen = configs
        .iter()
        .filter(|config| config.config_source != source::DEFAULT);
    chosen.find_map(|config| reason_of_config(&config.name, config.value.as_deref()))
}

/// A value that the broker hides counts as enabled. A name may have the prefix of a listener or a mechanism.
fn reason_of_config(name: &str, value: Option<&str>) -> Option<&'static str> {
    let value = value.map(str::to_ascii_lowercase);
    if matches!(value.as_deref(), Some("" | "none" | "false")) {
        return None;
    }
    if name == "allow.everyone.if.no.acl.found" {
        return Some(
            "with allow.everyone.if.no.acl.found, a resource that loses its last ACL is open to everyone",
        );
    }
    let has_tokens =
        value.is_none_or(|list| list.contains("gssapi") || list.contains("oauthbearer"));
    let has_other_logins = name.ends_with("ssl.client.auth")
        || (name.ends_with("sasl.jaas.config") && !name.contains(".scram-sha-"))
        || (name.ends_with("sasl.enabled.mechanisms") && has_tokens);
    has_other_logins.then_some(
        "a client may have the same name by a JAAS password, a certificate, a token or a ticket",
    )
}

/// The warning for a user that is deleted without its ACLs and quotas.
pub fn kept_warning(user: &str, reason: &str) -> String {
    format!(
        "any ACLs and quotas of {user} stay, and a later user of that name gets them: {reason}. `millrace acl list` and \
         `millrace quota list` show them"
    )
}

pub fn delete_acls(user: &str) -> DeleteAclsRequest {
    DeleteAclsRequest {
        filters: vec![DeleteAclsFilter {
            resource_type_filter: acl_codes::ANY,
            resource_name_filter: None,
            pattern_type_filter: acl_codes::ANY,
            principal_filter: Some(format!("User:{user}").into()),
            host_filter: None,
            operation: acl_codes::ANY,
            permission_type: permission_code(true),
        }],
    }
}

/// Requests the user's quotas, including those for single client IDs.
pub fn describe_quotas(user: &str) -> DescribeClientQuotasRequest {
    DescribeClientQuotasRequest {
        components: vec![ComponentData {
            entity_type: "user".into(),
            match_type: match_type::EXACT,
            match_name: Some(user.to_owned().into()),
        }],
        strict: false,
    }
}

/// Removes the quotas that [`describe_quotas`] has found.
pub fn remove_quotas(found: Vec<EntryData>) -> AlterClientQuotasRequest {
    let removal = |entry: EntryData| {
        let ops = entry.values.into_iter().map(|quota| OpData {
            key: quota.key,
            value: quota.value,
            remove: true,
        });
        AlterEntryData {
            entity: entry.entity,
            ops: ops.collect(),
        }
    };
    AlterClientQuotasRequest {
        entries: found.into_iter().map(removal).collect(),
        validate_only: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acls_stay_beside_other_logins_and_open_resources() {
        for (name, value, stays) in [
            ("allow.everyone.if.no.acl.found", Some("true"), true),
            ("allow.everyone.if.no.acl.found", None, true),
            ("allow.everyone.if.no.acl.found", Some("False"), false),
            ("listener.name.a.ssl.client.auth", Some("requested"), true),
            ("ssl.client.auth", Some("none"), false),
            ("listener.name.a.plain.sasl.jaas.config", None, true),
            (
                "listener.name.a.scram-sha-512.sasl.jaas.config",
                None,
                false,
            ),
            ("sasl.enabled.mechanisms", Some("PLAIN,OAUTHBEARER"), true),
            (
                "sasl.enabled.mechanisms",
                Some("PLAIN,SCRAM-SHA-512"),
                false,
            ),
        ] {
            assert_eq!(
                reason_of_config(name, value).is_some(),
                stays,
                "{name}={value:?}"
            );
        }
        let stays = ["*", "ANONYMOUS", "ann"].map(|user| reason_to_keep(user, &[]).is_some());
        assert_eq!(stays, [true, true, false]);
    }
}
