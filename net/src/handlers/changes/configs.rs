//! Audit entries for changes to configs. Secrets are left out.

use super::{Audited, Changes, Codes, outcome};
use crate::audit::Outcome;
use crate::client_context::ClientContext;
use millrace_meta::config::{ConfigType, broker_config_def, group_config_def, topic_config_def};
use millrace_wire::alter_configs::AlterConfigsRequest;
use millrace_wire::config_codes::{operation, resource};
use millrace_wire::incremental_alter_configs::IncrementalAlterConfigsRequest;

fn kind_name(kind: i8) -> &'static str {
    match kind {
        resource::TOPIC => "Topic",
        resource::BROKER => "Broker",
        resource::BROKER_LOGGER => "BrokerLogger",
        resource::CLIENT_METRICS => "ClientMetrics",
        resource::GROUP => "Group",
        _ => "Unknown",
    }
}

/// The value of an unknown setting may be a secret, and a rejected value may have been meant for another setting.
fn is_public(kind: i8, name: &str, code: i16) -> bool {
    outcome(code) != Outcome::Rejected
        && match kind {
            resource::TOPIC => topic_config_def(name).is_some(),
            resource::GROUP => group_config_def(name).is_some(),
            resource::BROKER => {
                broker_config_def(name).is_some_and(|row| row.def.kind != ConfigType::Password)
            }
            _ => kind == resource::BROKER_LOGGER,
        }
}

pub(super) fn setting(kind: i8, name: &str, sign: &str, value: Option<&str>, code: i16) -> String {
    match value {
        Some(value) if is_public(kind, name, code) => format!("{name}{sign}{value}"),
        Some(_) => format!("{name}{sign}[hidden]"),
        None => format!("delete {name}"),
    }
}

impl Audited for AlterConfigsRequest {
    fn is_change(&self, _client: &ClientContext) -> bool {
        !self.validate_only
    }

    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let results = response.responses.iter();
        let results = results.map(|one| ((one.resource_type, &one.resource_name), one.error_code));
        let codes = Codes::new(0, results);
        for requested in &self.resources {
            let (kind, name) = (requested.resource_type, &requested.resource_name);
            let (resource, code) = ((kind_name(kind), name.as_str()), codes.get((kind, name)));
            changes.add(resource, code, "delete all");
            for config in &requested.configs {
                let value = config.value.as_deref();
                changes.add(
                    resource,
                    code,
                    setting(kind, &config.name, "=", value, code),
                );
            }
        }
    }
}

impl Audited for IncrementalAlterConfigsRequest {
    fn is_change(&self, _client: &ClientContext) -> bool {
        !self.validate_only
    }

    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let results = response.responses.iter();
        let results = results.map(|one| ((one.resource_type, &one.resource_name), one.error_code));
        let codes = Codes::new(0, results);
        for requested in &self.resources {
            let (kind, name) = (requested.resource_type, &requested.resource_name);
            let (resource, code) = ((kind_name(kind), name.as_str()), codes.get((kind, name)));
            for config in &requested.configs {
                let (sign, value) = match (config.config_operation, config.value.as_deref()) {
                    (operation::DELETE, _) => ("", None),
                    (operation::APPEND, value) => ("+=", value),
                    (operation::SUBTRACT, value) => ("-=", value),
                    (_, value) => ("=", value),
                };
                changes.add(
                    resource,
                    code,
                    setting(kind, &config.name, sign, value, code),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_wire::ErrorCode;

    #[test]
    fn only_public_values_are_shown() {
        let rejected = ErrorCode::InvalidConfig.code();
        for (kind, name, code, is_shown) in [
            (resource::TOPIC, "retention.ms", 0, true),
            (resource::TOPIC, "retention.ms", rejected, false),
            (resource::TOPIC, "sasl.password", 0, false),
            (resource::BROKER, "log.retention.ms", 0, true),
            (resource::BROKER, "ssl.keystore.password", 0, false),
            (
                resource::BROKER,
                "listener.name.a.plain.sasl.jaas.config",
                0,
                false,
            ),
            (resource::CLIENT_METRICS, "match", 0, false),
        ] {
            let text = setting(kind, name, "=", Some("42"), code);
            assert_eq!(text.contains("42"), is_shown, "{text}");
        }
    }
}
