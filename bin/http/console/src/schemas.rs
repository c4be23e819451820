//! Subjects and their versions. Changes are registry requests in the user's name.

use super::caller::Caller;
use super::listing::Column::{Number, Text};
use super::listing::{Columns, Listing};
use bytes::Bytes;
use millrace_http_server::error::{ApiError, ApiResult, respond};
use millrace_http_server::input::{Params, parse_body};
use millrace_meta::Topic;
use millrace_meta::access::Operation::{AlterConfigs, Delete, Describe, Write};
use millrace_records::schema_tags::{RecordPart, SchemaTag};
use millrace_registry::codec::{Lookup, split_tag, subject_of};
use millrace_registry::{
    Code, Request, State, Version, compatibility_level, display, follow_alias,
};
use millrace_wire::record::Record;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Serialize)]
struct VersionRow {
    subject: String,
    version: i32,
    id: i32,
    #[serde(rename = "type")]
    format: &'static str,
    compatibility: Value,
}

impl VersionRow {
    fn of(state: &State, version: &Version) -> VersionRow {
        VersionRow {
            subject: version.subject.to_string(),
            version: version.number,
            id: version.id,
            format: version.content.schema_type.name(),
            compatibility: compatibility_level(state, &version.subject),
        }
    }
}

const COLUMNS: Columns<VersionRow> = &[
    ("subject", Text(|row| &row.subject)),
    ("type", Text(|row| row.format)),
    ("version", Number(|row| Some(row.version.into()))),
    ("id", Number(|row| Some(row.id.into()))),
];

/// While `_schemas` is unavailable, this is the last known state, with a warning.
async fn state(caller: &Caller) -> ApiResult<(Arc<State>, Vec<String>)> {
    let schemas = &caller.api.schemas;
    match (schemas.sync().await, schemas.store.cached()) {
        (Ok(state), _) => Ok((state, Vec::new())),
        (Err(error), Some(state)) => Ok((
            state,
            vec![format!("Recent changes may be missing. {error}")],
        )),
        (Err(error), None) => Err(error.into()),
    }
}

pub async fn list(caller: Caller, params: Params) -> ApiResult {
    let (listing, access, (state, warnings)) = (
        Listing::parse(params, COLUMNS)?,
        caller.access(),
        state(&caller).await?,
    );
    let mut latest = BTreeMap::new();
    latest.extend(
        state
            .all()
            .filter(|version| !version.is_deleted)
            .map(|version| (&version.subject, version)),
    );
    let rows = latest
        .values()
        .filter(|version| access.sees(&version.subject))
        .map(|version| VersionRow::of(&state, version));
    Ok(listing.respond("schemas", rows.collect(), warnings))
}

pub async fn describe(caller: Caller, subject: &str, mut params: Params) -> ApiResult {
    let access = caller.access();
    access.require_on_subject(Describe, subject)?;
    let mut number = |name| params.number(name, 1..=i32::MAX as usize);
    let (selected, compared) = (number("version")?, number("compare")?);
    params.finish()?;
    let (state, warnings) = state(&caller).await?;
    let version = state
        .version(subject, selected.map_or(-1, |number| number as i32), false)?
        .clone();
    let other = compared
        .map(|number| state.version(subject, number as i32, false).cloned())
        .transpose()?;
    let mut detail = json!(VersionRow::of(&state, &version));
    detail["versions"] = state
        .versions(subject, false)
        .map(|version| version.number)
        .collect();
    detail["references"] = json!(version.content.references);
    detail["warnings"] = warnings.into();
    let allowed = [Write, Delete, AlterConfigs]
        .into_iter()
        .filter(|operation| access.require_on_subject(*operation, subject).is_ok());
    detail["operations"] = json!(Vec::from_iter(allowed));
    let lay_out = move || {
        detail["schema"] = display::indented(&version.content.schema).into();
        detail["diff"] = other
            .map(|other| display::diff(&other.content.schema, &version.content.schema))
            .into();
        respond(detail)
    };
    Ok(caller.api.schemas.compute(lay_out).await?)
}

/// The latest schema of a topic's keys or values, by the default naming strategy.
fn latest(
    caller: &Caller,
    state: &State,
    topic: &Topic,
    part: RecordPart,
) -> ApiResult<Option<VersionRow>> {
    let access = caller.access();
    let lookup = Lookup {
        state,
        subject: subject_of(&topic.config.schema_validation.context, &topic.name, part),
        access: Some(&access),
    };
    match lookup.select("latest") {
        Ok(version) => Ok(Some(VersionRow::of(state, version))),
        Err(error) if error.code == Code::NoSubject => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub async fn of_topic(mut caller: Caller, name: &str) -> ApiResult {
    let topic = caller.topic(name, Describe).await?;
    let (state, warnings) = state(&caller).await?;
    let [key, value] = RecordPart::ALL.map(|part| latest(&caller, &state, &topic, part));
    Ok(respond(
        json!({"key": key?, "value": value?, "warnings": warnings}),
    ))
}

/// Warns of a key or value without a schema ID in a topic that has a schema for it.
pub async fn check_record(
    caller: &Caller,
    topic: &Topic,
    record: &Record,
) -> ApiResult<Vec<String>> {
    let ((state, _), mut warnings) = (state(caller).await?, Vec::new());
    for part in RecordPart::ALL {
        if split_tag(record, part).is_some_and(|(tag, _)| tag == SchemaTag::Missing)
            && let Some(VersionRow { subject, .. }) = latest(caller, &state, topic, part)?
        {
            warnings.push(format!(
                "The {} is not encoded with the topic's schema {subject}, so consumers may fail to read it.",
                part.name()
            ));
        }
    }
    Ok(warnings)
}

pub async fn change(caller: Caller, method: &str, path: &[&str], body: &[u8]) -> ApiResult<Value> {
    // The registry would take an empty subject for the global config.
    if path.contains(&"") {
        return Err(ApiError::invalid("the subject is empty"));
    }
    if let ["subjects", subject, ..] = *path {
        // The registry would change the alias's target, which the screen does not show.
        if caller.access().sees(subject)
            && follow_alias(&*caller.api.schemas.sync().await?, subject.to_owned()) != subject
        {
            return Err(ApiError::conflict(format!(
                "{subject} is an alias; change its target, or remove the alias"
            )));
        }
    }
    let request = Request {
        method: method.to_owned(),
        path: path.iter().map(|segment| (*segment).to_owned()).collect(),
        query: Vec::new(),
        body: Bytes::copy_from_slice(body),
        access: caller.access(),
        accepts_new_fields: true,
    };
    parse_body(
        caller
            .api
            .schemas
            .execute_unaudited(request)
            .await?
            .0
            .as_bytes(),
    )
}
