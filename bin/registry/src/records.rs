//! The keys and values of `_schemas`. Compaction compares keys as bytes, so their fields have Confluent's order.

use md5::{Digest, Md5};
use millrace_records::key_values::KeyValue;
use millrace_schema::Format;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub type Guid = [u8; 16];

/// The subject of the NOOP record that keeps a context's highest ID after its schema is compacted away. Other registries skip it.
pub const ID_FLOOR: &str = "millrace-highest-id";
pub const TENANT: &str = "default";

pub fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

pub fn json_text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain data serialises")
}

/// A subject, a context, or the default context if it is empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Scope {
    #[serde(
        default,
        deserialize_with = "or_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub subject: String,
}

impl From<&str> for Scope {
    fn from(subject: &str) -> Scope {
        Scope {
            subject: subject.to_owned(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "keytype", rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Key {
    Schema {
        subject: String,
        version: i32,
    },
    Config(Scope),
    Mode(Scope),
    DeleteSubject(Scope),
    ClearSubject(Scope),
    Context {
        tenant: String,
        context: String,
    },
    Noop(Scope),
    #[serde(other)]
    Unknown,
}

impl Key {
    pub fn of_context(context: &str) -> Key {
        Key::Context {
            tenant: TENANT.to_owned(),
            context: format!(".{context}"),
        }
    }

    pub fn encode(&self) -> String {
        #[derive(Serialize)]
        struct Versioned<'a> {
            #[serde(flatten)]
            key: &'a Key,
            magic: u8,
        }
        json_text(&Versioned {
            key: self,
            magic: matches!(self, Key::Schema { .. }).into(),
        })
    }

    pub fn with(&self, value: &impl Serialize) -> KeyValue {
        KeyValue {
            key: self.encode().into(),
            value: Some(json_text(value).into()),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    pub version: i32,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Metadata {
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub properties: BTreeMap<String, String>,
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "BTreeSet::is_empty"
    )]
    pub sensitive: BTreeSet<String>,
}

/// What a schema ID stands for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Content {
    #[serde(
        default,
        deserialize_with = "or_default",
        skip_serializing_if = "Format::is_avro"
    )]
    pub schema_type: Format,
    #[serde(
        default,
        deserialize_with = "or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata>,
    /// Clients execute the rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
    pub schema: String,
}

fn hash_strings(value: &Value, md5: &mut Md5) {
    match value {
        Value::String(text) => md5.update(text),
        Value::Bool(true) => md5.update([1]),
        Value::Array(items) => items.iter().for_each(|item| hash_strings(item, md5)),
        Value::Object(fields) => fields.iter().for_each(|(name, value)| {
            md5.update(name);
            hash_strings(value, md5);
        }),
        Value::Null | Value::Bool(false) | Value::Number(_) => {}
    }
}

impl Content {
    /// Records carry this in a header, so it has to equal Confluent's.
    pub fn guid(&self) -> Guid {
        let mut md5 = Md5::new_with_prefix(&self.schema);
        for reference in &self.references {
            md5.update(
                [
                    reference.name.as_bytes(),
                    reference.subject.as_bytes(),
                    &reference.version.to_be_bytes(),
                ]
                .concat(),
            );
        }
        if let Some(Metadata {
            tags,
            properties,
            sensitive,
        }) = &self.metadata
        {
            hash_strings(
                &serde_json::json!([true, tags, properties, sensitive]),
                &mut md5,
            );
        }
        if let Some(rule_set) = &self.rule_set {
            md5.update([1]);
            for rule in ["migrationRules", "domainRules", "encodingRules"]
                .iter()
                .filter_map(|kind| rule_set[kind].as_array())
                .flatten()
            {
                for field in [
                    "name",
                    "doc",
                    "kind",
                    "mode",
                    "type",
                    "tags",
                    "params",
                    "expr",
                    "onSuccess",
                    "onFailure",
                    "disabled",
                ] {
                    hash_strings(&rule[field], &mut md5);
                }
            }
            hash_strings(&rule_set["enableAt"], &mut md5);
        }
        md5.finalize().into()
    }

    pub fn property(&self, name: &str) -> Option<&String> {
        self.metadata.as_ref()?.properties.get(name)
    }

    /// The size of everything but the schema, as JSON.
    pub fn attachment_bytes(&self) -> usize {
        json_text(&(&self.references, &self.metadata, &self.rule_set)).len()
    }
}

#[derive(Serialize, Deserialize)]
pub struct SchemaValue {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    /// The GUID, if it differs from that of the stored content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub md5: Option<millrace_engine::api::Blob>,
    #[serde(flatten)]
    pub content: Content,
    #[serde(default)]
    pub deleted: bool,
}

impl SchemaValue {
    pub fn record(&self) -> KeyValue {
        Key::Schema {
            subject: self.subject.clone(),
            version: self.version,
        }
        .with(self)
    }
}
