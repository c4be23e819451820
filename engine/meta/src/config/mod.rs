//! Topic, broker and group settings, with Kafka's names, types, defaults, bounds and error messages.
//!
//! Each kind has a table of definitions. Every stored value was parsed by its definition, so it is valid and canonical.

mod address_limits;
pub(crate) mod applied;
mod broker;
pub mod dead_letters;
mod describe;
mod edit;
mod effective;
mod group;
mod inert;
mod notes;
mod retention;
mod schema_validation;
mod security;
mod share_bounds;
pub(crate) mod streams;
mod table;
pub mod tiering;
mod topic;
mod unavailable;
mod value;
mod warnings;

#[cfg(test)]
mod tests;

pub use broker::{BrokerConfigDef, Scope};
pub use describe::{
    ConfigEntry, ConfigSynonym, UnknownEntry, describe_broker, describe_cluster_default,
    describe_topic, describe_unknown,
};
pub use edit::{ConfigEdit, ConfigOp, Overrides};
pub use effective::BrokerConfig;
pub use group::{GroupSettings, check_group, describe_group, group_config_def};
pub use notes::{Note, notes};
pub use retention::{RETENTION_SETTINGS, inherited_retention};
pub use schema_validation::{SchemaValidation, SubjectNameStrategy};
pub use security::{REPLACE_SECURITY_PLUGIN, is_security_plugin};
pub use table::{broker_config_def, broker_config_defs};
pub use topic::{
    CleanupPolicy, CompressionType, TimestampType, TopicConfig, TopicConfigDef, topic_config_def,
    topic_config_defs,
};
pub use value::{AutoOffsetReset, ConfigDef, ConfigSource, ConfigType, Rule, Value};
pub use warnings::{check_dynamic_protection, dynamic_warning, is_reloadable, startup_warnings};

use crate::limits;

/// Why a setting was rejected, with Kafka's text for the same case.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// No topic setting has this name.
    #[error("Unknown topic config name: {0}")]
    UnknownTopicConfig(String),
    /// The name is empty, too long, or contains illegal characters.
    #[error("'{0}' is not a valid setting name: use 1 to {max} characters without spaces or quotes", max = limits::CONFIG_NAME_LEN_MAX)]
    InvalidName(String),
    /// No group setting has this name.
    #[error("Unknown group config name: {0}")]
    UnknownGroupConfig(String),
    /// The value is not of the setting's type, or out of its bounds.
    #[error("Invalid value {value} for configuration {name}: {reason}")]
    Invalid {
        name: String,
        value: String,
        reason: String,
    },
    /// Values that are valid alone and contradict each other.
    #[error("{0}")]
    Conflict(String),
    /// A static broker setting cannot be updated dynamically.
    #[error("Cannot update these configs dynamically: [{0}]")]
    ReadOnly(String),
    /// A broker setting that may only be set for one broker at a time.
    #[error(
        "Cannot update these configs at default cluster level, broker id must be specified: [{0}]"
    )]
    PerBrokerOnly(String),
    /// A broker setting that may only be set for one listener at a time.
    #[error(
        "These security configs can be dynamically updated only per-listener using the listener prefix: [{0}]"
    )]
    PerListenerOnly(String),
    /// A value that requires a feature this release does not have.
    #[error("{name}={value} {why}. {todo}")]
    Unavailable {
        name: String,
        value: String,
        why: &'static str,
        todo: &'static str,
    },
    /// APPEND or SUBTRACT on a setting that is not a list.
    #[error("Can't {op} to key {name} because its type is not LIST.")]
    NotAList { op: &'static str, name: String },
    /// One edit names the same setting twice.
    #[error("Error due to duplicate config keys: {0}")]
    DuplicateName(String),
    /// One of the [`crate::limits`] would be exceeded.
    #[error("{what} exceeds the limit of {max}")]
    Limit { what: &'static str, max: usize },
}

impl ConfigError {
    /// Restores the name that the caller used: a listener's setting shares the definition of another name, and an unknown one has none.
    fn with_name(self, setting: &str) -> ConfigError {
        match self {
            ConfigError::Invalid { value, reason, .. } => ConfigError::Invalid {
                name: value::shortened(setting),
                value,
                reason,
            },
            other => other,
        }
    }
}

/// The sources of a node's broker settings, in order of precedence.
#[derive(Debug, Clone, Copy)]
pub struct Layers<'a> {
    /// Dynamic settings of this node.
    pub node: &'a Overrides,
    /// Dynamic cluster-wide defaults.
    pub cluster: &'a Overrides,
    /// Static settings, from flags, the configuration file and the environment.
    pub fixed: &'a Overrides,
}

impl<'a> Layers<'a> {
    /// Only the static settings, for what a node reads before it has metadata.
    pub fn of_fixed(fixed: &'a Overrides) -> Layers<'a> {
        static NONE: Overrides = Overrides::new();
        Layers {
            node: &NONE,
            cluster: &NONE,
            fixed,
        }
    }

    /// Each layer with its config source, in order of precedence.
    fn sources(self) -> [(&'a Overrides, ConfigSource); 3] {
        [
            (self.node, ConfigSource::DynamicBroker),
            (self.cluster, ConfigSource::DynamicDefaultBroker),
            (self.fixed, ConfigSource::StaticBroker),
        ]
    }

    pub(crate) fn get(&self, name: &str) -> Option<(&'a str, ConfigSource)> {
        let found = |(layer, source): (&'a Overrides, ConfigSource)| {
            layer.get(name).map(|value| (value.as_str(), source))
        };
        self.sources().into_iter().find_map(found)
    }
}

/// Validates and canonicalizes a node's static settings. Unknown settings are kept, as in Kafka.
///
/// # Errors
/// The first setting whose value is invalid or requires a feature that Millrace does not have.
pub fn check_fixed(settings: &Overrides) -> Result<Overrides, ConfigError> {
    let mut checked = Overrides::new();
    for (name, raw) in settings {
        let value = match table::SettingName::of(name)? {
            table::SettingName::Known(row) => row.parse(raw)?,
            other => other
                .def()
                .parse(raw)
                .map_err(|error| error.with_name(name))?,
        };
        checked.insert(name.clone(), value.to_string());
    }
    check_unknown(&checked)?;
    unavailable::check(&checked)?;
    Ok(checked)
}

/// Bounds the number of unknown settings.
fn check_unknown(settings: &Overrides) -> Result<(), ConfigError> {
    let unknown = settings
        .keys()
        .filter(|name| broker_config_def(name).is_none());
    if unknown.count() > limits::UNKNOWN_CONFIGS_MAX {
        return Err(ConfigError::Limit {
            what: "The number of unknown settings",
            max: limits::UNKNOWN_CONFIGS_MAX,
        });
    }
    Ok(())
}
