//! Converts keys and values between JSON and Confluent's wire format. Needs a stack of [`STACK_BYTES`](millrace_schema::types::STACK_BYTES).

use super::records::{Guid, json_text};
use super::request::version_number;
use super::resolve::Closure;
use super::state::LATEST;
use super::validation::tag_text;
use super::{Access, Code, RegistryError, Result, State, Version, settings, subject};
use bytes::Bytes;
use millrace_meta::access::Operation;
use millrace_records::schema_tags::{RecordPart, SchemaTag};
use millrace_schema::Schema;
use millrace_schema::localized::ambiguity;
use millrace_schema::types::{CLOSURE_BYTES_MAX, FieldKind, FieldType, SchemaError};
use millrace_wire::record::Record;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// The weight of a small schema in the cache.
const CACHED_BYTES_MIN: usize = 16 << 10;

/// The subject of a topic's keys or values, with the default naming strategy.
pub fn subject_of(context: &str, topic: &str, part: RecordPart) -> String {
    subject::join(context, &format!("{topic}-{}", part.name()))
}

/// The schema tag of a key or value, and the bytes to decode. `None` if the key or value is null.
pub fn split_tag(record: &Record, part: RecordPart) -> Option<(SchemaTag, Bytes)> {
    let bytes = [&record.key, &record.value][part as usize].as_ref()?;
    let Some(header) = record
        .headers
        .iter()
        .rfind(|header| header.key == part.header())
    else {
        let (tag, payload) = SchemaTag::split(bytes);
        return Some((tag, bytes.slice_ref(payload)));
    };
    // Protobuf's message indexes are in the header too.
    let (tag, indexes) = SchemaTag::split(header.value.as_deref().unwrap_or_default());
    Some((tag, [indexes, bytes].concat().into()))
}

/// Looks up schemas for the keys or values of one topic.
pub struct Lookup<'a> {
    pub state: &'a State,
    pub subject: String,
    /// `None` in a client that has read `_schemas` itself.
    pub access: Option<&'a Access>,
}

impl<'a> Lookup<'a> {
    pub fn by_tag(&self, tag: SchemaTag) -> Result<&'a Arc<Version>> {
        let found = self.state.resolve_tag(tag, &self.subject);
        match found.iter().find(|version| {
            self.access
                .is_none_or(|access| access.sees(&version.subject))
        }) {
            Some(version) => Ok(version),
            None if found.is_empty() => {
                Err(Code::NoSchema.with(format!("{} is not in the registry", tag_text(tag))))
            }
            None => Err(Code::Forbidden.with(format!(
                "{} needs an ACL that allows Describe on the topic of its subject",
                tag_text(tag)
            ))),
        }
    }

    /// `selector` is `latest`, an ID, `SUBJECT` or `SUBJECT:VERSION`.
    pub fn select(&self, selector: &str) -> Result<&'a Arc<Version>> {
        if let Ok(id) = selector.parse() {
            return self.by_tag(SchemaTag::Id(id));
        }
        let (name, number) = match selector
            .rsplit_once(':')
            .map(|(name, number)| (name, version_number(number)))
        {
            _ if selector.eq_ignore_ascii_case("latest") => (self.subject.as_str(), LATEST),
            Some((name, Ok(number))) => (name, number),
            _ => (selector, LATEST),
        };
        let name = settings::follow_alias(
            self.state,
            subject::qualify(subject::context_of(&self.subject), name),
        );
        self.access.map_or(Ok(()), |access| {
            access.require_on_subject(Operation::Describe, &name)
        })?;
        self.state.version(&name, number, false)
    }

    /// The newest version of the subject whose schema is `text`, however that is laid out.
    pub fn by_text(&self, text: &str) -> Option<&'a Arc<Version>> {
        let has_text = |version: &Version| -> Result<bool> {
            let closure = Closure::of(self.state, version.context(), &version.content)?;
            Ok(version
                .content
                .schema_type
                .parse(text, &closure.dependencies)?
                .normalized()
                == version.parse(self.state)?.normalized())
        };
        self.state
            .versions(&self.subject, false)
            .rfind(|version| has_text(version) == Ok(true))
    }
}

/// How the input wrote a key or value.
#[derive(Clone, Copy, PartialEq)]
pub enum Notation {
    Json,
    /// JSON, or else a string without its quotes, as in flags, queries and exports.
    Untyped,
    /// The content of a JSON string or of a CSV cell. Such text is parsed only if the schema needs that.
    Text,
}

impl Notation {
    /// The notation of a field that has lost its quotes, if it had any.
    pub fn of_field(json: &str) -> Notation {
        if json.starts_with('"') {
            Notation::Text
        } else {
            Notation::Untyped
        }
    }
}

/// A parsed schema with its ID.
#[derive(Clone)]
pub struct Codec {
    pub id: i32,
    /// Off by default, because any text would pass as the bytes of a decimal.
    pub takes_avro_json: bool,
    schema: Arc<Schema>,
}

impl Codec {
    pub fn decode(&self, payload: &[u8]) -> Result<String> {
        self.schema
            .decode(payload)
            .map_err(|error| self.mismatch(error))
    }

    pub fn field_type(&self, name: &str, message: Option<&str>) -> Result<FieldType> {
        self.schema
            .field_type(name, message)
            .map_err(|error| self.mismatch(error))
    }

    pub fn root_kind(&self) -> Result<Option<FieldKind>> {
        self.schema
            .root_kind()
            .map_err(|error| self.mismatch(error))
    }

    fn mismatch(&self, error: SchemaError) -> RegistryError {
        Code::InvalidSchema.with(format!("does not match schema ID {}: {error}", self.id))
    }

    /// `message` selects a Protobuf message other than the first.
    pub fn encode(&self, input: &[u8], notation: Notation, message: Option<&str>) -> Result<Bytes> {
        let text =
            std::str::from_utf8(input).map_err(|_| Code::InvalidSchema.with("is not UTF-8"))?;
        let as_json = || self.encode_json(text, message);
        let as_string = || self.encode_json(&json_text(&text), message);
        if notation != Notation::Json
            && let Some(values) = ambiguity(text.trim())
        {
            // Untyped input is JSON where that is plausible, so that an exported double can be produced again.
            let is_implausible = self
                .root_kind()?
                .is_some_and(|kind| kind.takes_numbers() && !kind.holds_thousandths());
            if is_implausible
                || notation == Notation::Text && as_string().is_err() && as_json().is_ok()
            {
                return Err(Code::InvalidSchema.with(format!(
                    "is the text {}, which could be {values}; give the number as JSON, without separators of thousands",
                    text.trim()
                )));
            }
        }
        let is_document = notation != Notation::Json
            && text.trim_start().starts_with(['{', '['])
            && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
        match notation {
            Notation::Json => as_json(),
            // A JSON Schema without a type would accept an invalid document as a string.
            _ if is_document && self.root_kind()? != Some(FieldKind::Text) => as_json(),
            Notation::Text if !is_document => as_string().or_else(|error| as_json().or(Err(error))),
            Notation::Text | Notation::Untyped => {
                as_json().or_else(|error| as_string().or(Err(error)))
            }
        }
    }

    fn encode_json(&self, json: &str, message: Option<&str>) -> Result<Bytes> {
        let json = json.trim_start_matches('\u{feff}');
        let payload = if self.takes_avro_json {
            self.schema.encode_avro_json(json, message)
        } else {
            self.schema.encode(json, message)
        };
        let payload = payload.map_err(|error| self.mismatch(error))?;
        Ok([&[0][..], &self.id.to_be_bytes(), &payload].concat().into())
    }
}

#[derive(Default)]
struct Cached {
    /// By context, ID and GUID: an ID alone is ambiguous once the topic was replaced.
    schemas: BTreeMap<(String, i32, Guid), Result<Arc<Schema>>>,
    bytes: usize,
}

/// A bounded cache of parsed schemas.
#[derive(Default)]
pub struct Codecs(Mutex<Cached>);

impl Codecs {
    pub fn get(&self, state: &State, version: &Version) -> Result<Codec> {
        let (mut cached, key) = (
            self.0.lock().unwrap_or_else(PoisonError::into_inner),
            (version.context().to_owned(), version.id, version.guid),
        );
        if !cached.schemas.contains_key(&key) {
            let bytes = Closure::of(state, version.context(), &version.content)?
                .bytes
                .max(CACHED_BYTES_MIN);
            if cached.bytes + bytes > CLOSURE_BYTES_MAX / 2 {
                *cached = Cached::default();
            }
            cached.bytes += bytes;
        }
        let schema = cached
            .schemas
            .entry(key)
            .or_insert_with(|| version.parse(state).map(Arc::new))
            .clone()?;
        Ok(Codec {
            id: version.id,
            takes_avro_json: false,
            schema,
        })
    }
}
