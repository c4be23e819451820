//! Builds DescribeConfigs entries: each setting's effective value, its source and its synonyms.

use super::table::SettingName;
use super::topic::SCHEMA_VALIDATION;
use super::{BrokerConfigDef, ConfigSource, ConfigType, Layers, Overrides, Scope, TopicConfigDef};
use super::{broker_config_def, broker_config_defs, topic_config_def, topic_config_defs};
use std::collections::BTreeMap;

/// One source of a value, and the setting's name in that source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigSynonym {
    pub name: &'static str,
    /// `None` is null.
    pub value: Option<String>,
    pub source: ConfigSource,
}

/// A setting as DescribeConfigs shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: &'static str,
    /// The effective value; `None` is null.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub kind: ConfigType,
    pub read_only: bool,
    pub sensitive: bool,
    /// Sources that have a value, in order of precedence.
    pub synonyms: Vec<ConfigSynonym>,
    pub doc: &'static str,
}

impl ConfigEntry {
    /// Whether the setting is unset at every level, so that Kafka's default applies.
    pub fn is_default(&self) -> bool {
        self.source == ConfigSource::Default
    }

    /// Reports `value` as the effective one. The synonyms keep showing what was configured.
    pub fn set_applied(&mut self, value: impl ToString) {
        self.value = Some(value.to_string());
        if self.is_default() {
            self.synonyms = vec![ConfigSynonym {
                name: self.synonyms.first().map_or(self.name, |first| first.name),
                value: self.value.clone(),
                source: ConfigSource::Default,
            }];
        }
    }

    /// Whether the value was set at run time. Tools that reconcile such a value set it again until they read it back.
    pub fn is_dynamic(&self) -> bool {
        !self.is_default() && self.source != ConfigSource::StaticBroker
    }
}

/// The values of one name in the layers, the most specific first.
pub(super) fn layer_values(name: &'static str, layers: Layers<'_>) -> Vec<ConfigSynonym> {
    let found = |(map, source): (&Overrides, ConfigSource)| {
        map.get(name).map(|value| ConfigSynonym {
            name,
            value: Some(value.clone()),
            source,
        })
    };
    layers.sources().into_iter().filter_map(found).collect()
}

/// The configured values of synonymous broker settings, followed by their defaults.
fn values_by_name(
    names: impl Iterator<Item = &'static str> + Clone,
    layers: Layers<'_>,
) -> Vec<ConfigSynonym> {
    let mut found = Vec::new();
    for name in names.clone() {
        found.extend(layer_values(name, layers));
    }
    for name in names {
        let default = broker_config_def(name).and_then(|row| row.def.default);
        found.extend(default.map(|value| ConfigSynonym {
            name,
            value: Some(value.to_string()),
            source: ConfigSource::Default,
        }));
    }
    found
}

/// The broker's values that a topic inherits, and the source of the effective one. As in Kafka, the list begins with
/// the setting of the finest unit, and is empty if that one has no value.
fn inherited_values(
    row: &TopicConfigDef,
    layers: Layers<'_>,
) -> (Vec<ConfigSynonym>, ConfigSource) {
    let names = row.synonyms.iter().map(|synonym| synonym.name);
    let first = names.clone().next();
    let found = values_by_name(names, layers);
    let source = found.first().map_or(ConfigSource::Default, |s| s.source);
    let listed = found.into_iter().skip_while(|s| Some(s.name) != first);
    (listed.collect(), source)
}

/// The values of a broker setting, then those of the settings in coarser units that it falls back to.
fn broker_values(row: &BrokerConfigDef, layers: Layers<'_>) -> Vec<ConfigSynonym> {
    let name = row.def.name;
    let topic = row.topic.and_then(|(topic, _)| topic_config_def(topic));
    let found = match topic {
        Some(topic) => values_by_name(topic.synonyms.iter().map(|synonym| synonym.name), layers),
        None => values_by_name(std::iter::once(name), layers),
    };
    found.into_iter().skip_while(|s| s.name != name).collect()
}

/// All public settings of a topic with these overrides.
pub fn describe_topic(overrides: &Overrides, layers: Layers<'_>) -> Vec<ConfigEntry> {
    let mut entries = Vec::with_capacity(topic_config_defs().len());
    let validation = SCHEMA_VALIDATION
        .iter()
        .filter(|row| overrides.contains_key(row.def.name));
    for row in topic_config_defs().iter().chain(validation) {
        let name = row.def.name;
        let mut synonyms = Vec::new();
        let own = overrides.get(name);
        if let Some(value) = own {
            let source = ConfigSource::DynamicTopic;
            synonyms.push(ConfigSynonym {
                name,
                value: Some(value.clone()),
                source,
            });
        }
        let (broker_values, source) = inherited_values(row, layers);
        let source = synonyms.first().map_or(source, |own| own.source);
        synonyms.extend(broker_values);
        // The broker's value may be in another unit. The topic's is in milliseconds.
        let layered = row
            .inherited_value(layers)
            .expect("stored settings are valid");
        let value = own
            .cloned()
            .or_else(|| layered.map(|(v, _)| v.to_string()))
            .or(row.def.default.map(str::to_string));
        entries.push(ConfigEntry {
            name,
            value,
            source,
            kind: row.def.kind,
            read_only: false,
            sensitive: false,
            synonyms,
            doc: row.def.doc,
        });
    }
    entries
}

/// All known settings of this broker.
pub fn describe_broker(layers: Layers<'_>) -> Vec<ConfigEntry> {
    let mut entries = Vec::with_capacity(broker_config_defs().len());
    for row in broker_config_defs() {
        let name = row.def.name;
        if row.hidden && layer_values(name, layers).is_empty() {
            continue;
        }
        let mut synonyms = broker_values(row, layers);
        let sensitive = row.def.kind == ConfigType::Password;
        if sensitive {
            synonyms.iter_mut().for_each(|synonym| synonym.value = None);
        }
        entries.push(ConfigEntry {
            name,
            value: synonyms.first().and_then(|s| s.value.clone()),
            source: synonyms.first().map_or(ConfigSource::Default, |s| s.source),
            kind: row.def.kind,
            read_only: row.scope == Scope::ReadOnly,
            sensitive,
            synonyms,
            doc: row.def.doc,
        });
    }
    entries
}

/// A setting without a row of its own: one for a single listener, or an unknown one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownEntry {
    pub name: String,
    pub source: ConfigSource,
    /// Type and value of a listener's setting. `None` for a password, and for an unknown setting, which may be a secret.
    pub visible: Option<(ConfigType, String)>,
}

/// The unknown settings in these layers, each with the source of its effective value.
pub fn describe_unknown(layers: Layers<'_>) -> Vec<UnknownEntry> {
    let mut found = BTreeMap::new();
    for (settings, source) in layers.sources() {
        let unknown = settings
            .iter()
            .filter(|(name, _)| broker_config_def(name).is_none());
        for (name, value) in unknown {
            found.entry(name).or_insert((source, value));
        }
    }
    let entry = |(name, (source, value)): (&String, (ConfigSource, &String))| {
        let kind = SettingName::of(name).map_or(ConfigType::Password, |named| named.def().kind);
        UnknownEntry {
            name: name.clone(),
            source,
            visible: (kind != ConfigType::Password).then(|| (kind, value.clone())),
        }
    };
    found.into_iter().map(entry).collect()
}

/// The dynamic cluster-wide defaults. As in Kafka, settings that are not set are omitted.
pub fn describe_cluster_default(cluster: &Overrides) -> Vec<ConfigEntry> {
    let mut entries = Vec::with_capacity(cluster.len());
    for row in broker_config_defs() {
        let Some(value) = cluster.get(row.def.name) else {
            continue;
        };
        let source = ConfigSource::DynamicDefaultBroker;
        let sensitive = row.def.kind == ConfigType::Password;
        let value = (!sensitive).then(|| value.clone());
        entries.push(ConfigEntry {
            name: row.def.name,
            value: value.clone(),
            source,
            kind: row.def.kind,
            read_only: false,
            sensitive,
            synonyms: vec![ConfigSynonym {
                name: row.def.name,
                value,
                source,
            }],
            doc: row.def.doc,
        });
    }
    entries
}
