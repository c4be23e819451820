//! Registers schemas, and looks them up by their text.

use super::records::{Content, Key, Metadata, Reference, SchemaValue, TENANT, or_default};
use super::request::{Call, respond, write};
use super::resolve::{Closure, referenced};
use super::settings::{self, READWRITE, config};
use super::state::{Digests, LATEST};
use super::subject::{self, context_of};
use super::{Code, Outcome, RegistryError, Result, State, Version, compatibility, query};
use aws_lc_rs::digest::{SHA256, digest};
use millrace_meta::access::Operation;
use millrace_records::schema_tags::SchemaTag;
use millrace_schema::types::{REFERENCES_MAX, SchemaError, TEXT_BYTES_MAX};
use millrace_schema::{Format, Schema};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

const EXAMPLE: &str = r#"the schema as a string, as in {"schemaType": "AVRO", "schema": "{\"type\": \"string\"}"}; `jq -Rs '{schema: .}' FILE` wraps a file"#;
/// The references, metadata and rules of a schema.
const ATTACHMENT_BYTES_MAX: usize = 128 << 10;
/// The tombstones of a subject must fit one batch.
pub(super) const VERSIONS_MAX: usize = 10_000;
/// Makes a schema distinct from earlier versions with the same text.
const VERSION_PROPERTY: &str = "confluent:version";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body {
    schema: Option<String>,
    #[serde(alias = "schematype", alias = "SchemaType", alias = "schema_type")]
    schema_type: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    references: Vec<Reference>,
    metadata: Option<Metadata>,
    rule_set: Option<serde_json::Map<String, Value>>,
    id: Option<i32>,
    version: Option<i32>,
}

/// The schema of a request, with its canonical text.
pub struct Candidate {
    pub content: Content,
    pub schema: Schema,
    id: Option<i32>,
    /// 0 if any version will do, and -1 if the schema has to be the latest one.
    version: i32,
    is_normalized: bool,
}

fn invalid(format: Format, error: SchemaError) -> RegistryError {
    Code::InvalidSchema.with(format!("Invalid {} schema: {error}", format.name()))
}

fn check_size(content: &Content) -> Result<()> {
    for (what, size, max) in [
        ("bytes", content.schema.len(), TEXT_BYTES_MAX),
        ("references", content.references.len(), REFERENCES_MAX),
        (
            "bytes of references, metadata and rules",
            content.attachment_bytes(),
            ATTACHMENT_BYTES_MAX,
        ),
    ] {
        if size > max {
            return Err(Code::TooLarge.with(format!(
                "The schema has {size} {what}, and the limit is {max}"
            )));
        }
    }
    Ok(())
}

/// Some serializers list Protobuf's built-in files as references, and others do not.
fn compared_references(content: &Content, is_loose: bool) -> BTreeSet<&Reference> {
    let is_built_in = |name: &str| {
        ["google/protobuf/", "google/type/", "confluent/"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    content
        .references
        .iter()
        .filter(|to| {
            !(is_loose && content.schema_type == Format::Protobuf && is_built_in(&to.name))
        })
        .collect()
}

fn sha256(text: &str) -> [u8; 32] {
    digest(&SHA256, text.as_bytes())
        .as_ref()
        .try_into()
        .expect("SHA-256 has 32 bytes")
}

impl Version {
    /// `None` for an imported schema that cannot be parsed, and so equals no valid one.
    fn digests(&self, state: &State) -> Option<&Digests> {
        let compute = || {
            let schema = self
                .parse(state)
                .inspect_err(|error| {
                    tracing::warn!(
                        subject = &*self.subject,
                        reason = error.message,
                        "a stored schema is invalid"
                    )
                })
                .ok()?;
            let resolved = (!self.content.references.is_empty())
                .then(|| schema.formatted("resolved"))
                .flatten();
            Some(Digests {
                canonical: sha256(&schema.canonical()),
                normalized: sha256(&schema.normalized()),
                resolved: resolved.as_deref().map(sha256),
            })
        };
        self.digests.get_or_init(compute).as_ref()
    }
}

impl Body {
    fn into_content(self, latest: Option<&Arc<Version>>) -> Result<Content> {
        let name = self
            .schema_type
            .as_deref()
            .map(str::trim)
            .filter(|name| !name.is_empty())
            .unwrap_or("AVRO");
        let format = Format::ALL
            .into_iter()
            .find(|format| format.name().eq_ignore_ascii_case(name));
        let schema_type = format.ok_or_else(|| {
            Code::InvalidSchema.with(format!(
                "The schemaType '{name}' is none of AVRO, JSON and PROTOBUF"
            ))
        })?;
        let (metadata, rule_set) = (self.metadata, self.rule_set.map(Value::Object));
        match (self.schema.filter(|text| !text.trim().is_empty()), latest) {
            (Some(schema), _) => Ok(Content {
                schema_type,
                references: self.references,
                metadata,
                rule_set,
                schema,
            }),
            (None, Some(latest)) if metadata.is_some() || rule_set.is_some() => Ok(Content {
                metadata,
                rule_set,
                ..(*latest.content).clone()
            }),
            (None, _) => Err(Code::InvalidSchema.with(format!("Empty schema. Send {EXAMPLE}"))),
        }
    }
}

impl Candidate {
    pub fn of(call: &Call<'_>, subject: &str) -> Result<Candidate> {
        let (state, context, body) = (
            call.state,
            context_of(subject),
            call.body::<Body>(Code::InvalidSchema, EXAMPLE)?,
        );
        let (id, version, has_type) = (
            body.id.filter(|id| *id >= 0),
            body.version.unwrap_or(0),
            body.schema_type.is_some(),
        );
        let mut content = body.into_content(state.versions(subject, false).next_back())?;
        check_size(&content)?;
        for reference in &mut content.references {
            call.request.access.require_on_subject(
                Operation::Describe,
                &subject::qualify(context, &reference.subject),
            )?;
            reference.version =
                referenced(state, context, reference, reference.version != LATEST)?.number;
        }
        let dependencies = Closure::of(state, context, &content)?.dependencies;
        let schema = content
            .schema_type
            .parse(&content.schema, &dependencies)
            .map_err(|error| {
                let hint = if has_type {
                    ""
                } else {
                    " (for another format, set schemaType to JSON or PROTOBUF)"
                };
                invalid(content.schema_type, SchemaError(error.0 + hint))
            })?;
        let is_normalized = call.flag("normalize") || config(state, subject)["normalize"] == true;
        content.schema = if is_normalized {
            schema.normalized()
        } else {
            schema.canonical()
        };
        // The order of Avro references matters: a type must be defined before its use.
        if is_normalized && !content.schema_type.is_avro() {
            content
                .references
                .sort_by(|a, b| (&a.subject, a.version).cmp(&(&b.subject, b.version)));
            content.references.dedup();
        }
        check_size(&content)?;
        Ok(Candidate {
            content,
            schema,
            id,
            version,
            is_normalized,
        })
    }

    /// Takes the metadata and the rules of the latest version, unless the request has its own.
    pub fn inherit(&mut self, call: &Call<'_>, subject: &str) {
        if let Some(latest) = call.state.versions(subject, false).next_back() {
            self.content.metadata = self
                .content
                .metadata
                .take()
                .or_else(|| latest.content.metadata.clone());
            self.content.rule_set = self
                .content
                .rule_set
                .take()
                .or_else(|| latest.content.rule_set.clone());
        }
    }

    pub fn validate(&self, call: &Call<'_>, subject: &str) -> Result<()> {
        for reference in &self.content.references {
            referenced(call.state, context_of(subject), reference, false)?;
        }
        if config(call.state, subject)["validateNewSchemas"] == false {
            return Ok(());
        }
        self.schema.validate().map_err(|error| {
            invalid(
                self.content.schema_type,
                SchemaError(error.0 + " (the config validateNewSchemas=false skips this check)"),
            )
        })
    }

    fn has_attachments_of(&self, stored: &Content) -> bool {
        // Absent metadata equals empty metadata.
        let mut metadata = stored.metadata.clone().unwrap_or_default();
        if self.content.property(VERSION_PROPERTY).is_none() {
            metadata.properties.remove(VERSION_PROPERTY);
        }
        self.content.metadata.clone().unwrap_or_default() == metadata
            && self.content.rule_set == stored.rule_set
    }

    /// The newest of `versions` with this schema. `is_loose` compares the normalized texts.
    fn find<'a>(
        &self,
        call: &Call<'_>,
        versions: &[&'a Arc<Version>],
        is_loose: bool,
    ) -> Result<Option<&'a Arc<Version>>> {
        if let Some(version) = versions
            .iter()
            .rfind(|version| *version.content == self.content)
        {
            return Ok(Some(version));
        }
        // In Java, Avro schemas are equal whatever the order of their properties.
        let (is_loose, exact) = (
            is_loose || self.content.schema_type.is_avro(),
            sha256(&self.content.schema),
        );
        let own = if is_loose {
            sha256(&self.schema.normalized())
        } else {
            exact
        };
        let references = compared_references(&self.content, is_loose);
        for version in versions.iter().rev() {
            call.check_deadline()?;
            let stored = &version.content;
            let has_text = |digests: &Digests| {
                if references == compared_references(stored, is_loose) {
                    own == if is_loose {
                        digests.normalized
                    } else {
                        digests.canonical
                    }
                } else {
                    // Java's Avro serializer inlines the referenced types.
                    references.is_empty() && digests.resolved == Some(exact)
                }
            };
            if stored.schema_type == self.content.schema_type
                && self.has_attachments_of(stored)
                && version.digests(call.state).is_some_and(has_text)
            {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    /// A descriptor counts map entries among nested messages, and source text does not.
    fn check_message_indexes(&self, call: &Call<'_>, version: &Version) -> Result<()> {
        if self
            .schema
            .has_message_indexes_of(&version.parse(call.state)?)
        {
            return Ok(());
        }
        Err(Code::NoSchema.with(format!(
            "Schema not found: version {} numbers its nested messages differently, so consumers would decode the wrong message. \
             Let the serializer register its schema, or declare nested messages before map fields",
            version.number
        )))
    }

    fn find_or_inherit<'a>(
        &mut self,
        call: &Call<'_>,
        subject: &str,
        versions: &[&'a Arc<Version>],
    ) -> Result<Option<&'a Arc<Version>>> {
        match self.find(call, versions, false)? {
            None if self.id.is_none() => {
                self.inherit(call, subject);
                self.find(call, versions, false)
            }
            found => Ok(found),
        }
    }

    /// Checks a schema that brings its own ID. Imports never replace anything, because records may refer to it.
    fn check_import(&mut self, call: &Call<'_>, subject: &str, id: i32, number: i32) -> Result<()> {
        // IDs are shared by all subjects.
        call.request
            .access
            .require_on_subject(Operation::AlterConfigs, "")?;
        if let Some(known) = call
            .state
            .tagged(SchemaTag::Id(id))
            .find(|version| version.context() == context_of(subject))
        {
            let taken = || {
                Code::NotPermitted.with(format!(
                    "The ID {id} belongs to another schema; import into a new context"
                ))
            };
            self.content = (*self.find(call, &[known], false)?.ok_or_else(taken)?.content).clone();
        }
        if call
            .state
            .version(subject, number, true)
            .is_ok_and(|known| known.id != id)
        {
            return Err(Code::NotPermitted.with(format!("Version {number} of subject '{subject}' has another ID; delete that version permanently first")));
        }
        Ok(())
    }

    /// Checks a schema that is to become version `number`, and returns its ID.
    fn assign_id(&mut self, call: &Call<'_>, subject: &str, number: i32) -> Result<i32> {
        if ![0, LATEST, number].contains(&self.version) {
            return Err(Code::InvalidSchema.with(format!(
                "The next version of subject '{subject}' is {number}, not {}",
                self.version
            )));
        }
        self.validate(call, subject)?;
        let differences = compatibility::compare(call, subject, self, None)?.join("; ");
        if !differences.is_empty() {
            return Err(Code::Incompatible.with(format!("Schema being registered is incompatible with an earlier schema for subject \"{subject}\". {differences}")));
        }
        if self.version != 0 || self.content.property(VERSION_PROPERTY).is_some() {
            self.content
                .metadata
                .get_or_insert_default()
                .properties
                .insert(VERSION_PROPERTY.to_owned(), number.to_string());
        }
        let context = context_of(subject);
        let known = call
            .state
            .tagged(SchemaTag::Guid(self.content.guid()))
            .find(|version| version.context() == context && *version.content == self.content);
        let id = known
            .map(|version| version.id)
            .or(call.state.next_id(context));
        id.ok_or_else(|| {
            Code::NotPermitted
                .with("This context has used the highest possible ID; use another context")
        })
    }
}

pub fn look_up(call: &Call<'_>, subject: &str) -> Result<Outcome> {
    call.state.version(subject, LATEST, call.flag("deleted"))?;
    let (mut wanted, versions) = (
        Candidate::of(call, subject)?,
        Vec::from_iter(call.state.versions(subject, call.flag("deleted"))),
    );
    let found = match wanted.find_or_inherit(call, subject, &versions)? {
        None if wanted.is_normalized => wanted.find(call, &versions, true)?,
        // A Protobuf serializer sends a descriptor, whose text differs from the registered source.
        None if wanted.content.schema_type == Format::Protobuf => {
            let found = wanted.find(call, &versions, true)?;
            if let Some(version) = found {
                wanted.check_message_indexes(call, version)?;
            }
            found
        }
        found => found,
    };
    respond(query::describe(
        call,
        found.ok_or_else(|| Code::NoSchema.with("Schema not found"))?,
    )?)
}

fn registered(call: &Call<'_>, version: &Version) -> Result<Value> {
    if call.request.accepts_new_fields {
        query::describe(call, version)
    } else {
        Ok(json!({"id": version.id}))
    }
}

pub fn register(call: &Call<'_>, subject: &str) -> Result<Outcome> {
    subject::check_new(subject)?;
    let (state, context, mut new) = (
        call.state,
        context_of(subject),
        Candidate::of(call, subject)?,
    );
    let mut versions = Vec::from_iter(state.versions(subject, false));
    let wanted = if new.version == LATEST {
        versions.last().map_or(0, |latest| latest.number)
    } else {
        new.version
    };
    versions.retain(|version| {
        [0, version.number].contains(&wanted) && new.id.is_none_or(|id| id == version.id)
    });
    if let Some(known) = new.find_or_inherit(call, subject, &versions)? {
        return respond(registered(call, known)?);
    }
    call.request
        .access
        .require_on_subject(Operation::Write, subject)?;
    settings::check_writable(state, subject)?;
    let all = Vec::from_iter(state.versions(subject, true));
    let next = all
        .last()
        .map_or(Some(1), |last| last.number.checked_add(1))
        .filter(|_| all.len() < VERSIONS_MAX);
    let next = next.ok_or_else(|| Code::NotPermitted.with(format!("Subject '{subject}' is at its limit of {VERSIONS_MAX} versions; delete some permanently")))?;
    let (id, number) =
        match (new.id, settings::mode(state, subject)) {
            (None, READWRITE) => (new.assign_id(call, subject, next)?, next),
            (Some(_), READWRITE) => return Err(Code::NotPermitted.with(format!(
                "Subject {subject} is not in import mode; omit the id, or set the mode to IMPORT"
            ))),
            (None, mode) => {
                return Err(Code::NotPermitted.with(format!(
                    "Subject {subject} is in {mode} mode; give an id, or set the mode to READWRITE"
                )));
            }
            (Some(id), _) => {
                let number = if new.version > 0 { new.version } else { next };
                new.check_import(call, subject, id, number)
                    .map(|()| (id, number))?
            }
        };
    let mut records = Vec::new();
    if !context.is_empty() && state.settings(&Key::of_context(context)).is_none() {
        records.push(
            Key::of_context(context)
                .with(&json!({"tenant": TENANT, "context": format!(".{context}")})),
        );
    }
    // The new version supersedes soft-deleted ones of the same schema.
    let is_superseded = |old: &&Arc<Version>| {
        old.is_deleted
            && old.id == id
            && old.number < number
            && state.referrers(subject).all(|(_, to)| to != old.number)
    };
    records.extend(
        all.into_iter()
            .filter(is_superseded)
            .flat_map(|old| state.tombstones(old.key())),
    );
    let value = SchemaValue {
        subject: subject.to_owned(),
        version: number,
        id,
        md5: None,
        content: new.content,
        deleted: false,
    };
    records.push(value.record());
    let (guid, content) = (value.content.guid(), Arc::new(value.content));
    let version = Version {
        subject: subject.into(),
        number,
        id,
        guid,
        content,
        is_deleted: false,
        digests: OnceLock::new(),
        record_names: OnceLock::new(),
    };
    write(records, registered(call, &version)?)
}
