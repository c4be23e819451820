//! The routes that read subjects and schemas. Lists leave out the subjects that the caller may not describe.

use super::error::no_subject;
use super::request::{Call, respond};
use super::state::LATEST;
use super::subject::{ANY_CONTEXT, has_prefix};
use super::{Code, Outcome, Result, Version};
use millrace_records::schema_tags::SchemaTag;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

/// The schemas of one response.
const LISTED_BYTES_MAX: usize = 32 << 20;

fn formatted(call: &Call<'_>, version: &Version) -> Result<Option<String>> {
    let Some(format) = call.param("format") else {
        return Ok(None);
    };
    call.check_deadline()?;
    Ok(version
        .parse(call.state)?
        .formatted(&format.to_ascii_lowercase()))
}

fn describe_content(call: &Call<'_>, version: &Version) -> Result<Value> {
    let mut object = json!(*version.content);
    if let Some(text) = formatted(call, version)? {
        object["schema"] = text.into();
    }
    if call.request.accepts_new_fields {
        object["guid"] = Uuid::from_bytes(version.guid).to_string().into();
        object["schemaType"] = version.content.schema_type.name().into();
    }
    Ok(object)
}

pub fn describe(call: &Call<'_>, version: &Version) -> Result<Value> {
    let mut object = describe_content(call, version)?;
    (object["subject"], object["version"], object["id"]) = (
        json!(*version.subject),
        version.number.into(),
        version.id.into(),
    );
    if call.request.accepts_new_fields {
        object["deleted"] = version.is_deleted.into();
    }
    Ok(object)
}

pub fn text(call: &Call<'_>, version: &Version) -> Result<Outcome> {
    Ok(Outcome {
        body: formatted(call, version)?.unwrap_or_else(|| version.content.schema.clone()),
        records: Vec::new(),
    })
}

fn is_listed(call: &Call<'_>, is_deleted: bool) -> bool {
    if call.flag("deletedOnly") {
        is_deleted
    } else {
        !is_deleted || call.flag("deleted")
    }
}

fn with_prefix<'a>(
    call: &'a Call<'_>,
    default: &str,
) -> impl Iterator<Item = &'a Arc<Version>> + use<'a> {
    let prefix = call.params("subjectPrefix").next().unwrap_or(default);
    let prefix = if call.context.is_empty() {
        prefix.to_owned()
    } else {
        call.qualify(prefix.trim_start_matches(ANY_CONTEXT))
    };
    call.state.all().filter(move |version| {
        has_prefix(&version.subject, &prefix) && call.request.access.sees(&version.subject)
    })
}

pub fn subjects(call: &Call<'_>) -> Result<Outcome> {
    let subjects =
        BTreeSet::from_iter(with_prefix(call, ANY_CONTEXT).map(|version| &*version.subject));
    respond(call.page(
        subjects.into_iter().filter(|subject| {
            is_listed(call, call.state.versions(subject, false).next().is_none())
        }),
    )?)
}

pub fn versions(call: &Call<'_>, subject: &str) -> Result<Outcome> {
    call.state.version(
        subject,
        LATEST,
        call.flag("deleted") || call.flag("deletedOnly"),
    )?;
    let listed = call
        .state
        .versions(subject, true)
        .filter(|version| is_listed(call, version.is_deleted));
    respond(call.page(listed.map(|version| {
        if version.is_deleted && call.flag("deletedAsNegative") {
            version.number.saturating_neg()
        } else {
            version.number
        }
    }))?)
}

pub fn schemas(call: &Call<'_>) -> Result<Outcome> {
    let is_latest = |version: &Version| {
        call.state
            .version(&version.subject, LATEST, call.flag("deleted"))
            .is_ok_and(|latest| latest.number == version.number)
    };
    let listed = call.page(with_prefix(call, "").filter(|version| {
        is_listed(call, version.is_deleted) && (!call.flag("latestOnly") || is_latest(version))
    }))?;
    let mut body = String::from("[");
    for (index, version) in listed.iter().enumerate() {
        body += if index == 0 { "" } else { "," };
        body += &describe(call, version)?.to_string();
        if body.len() > LISTED_BYTES_MAX {
            return Err(Code::TooLarge.with(format!("The response exceeds {LISTED_BYTES_MAX} bytes; read it in pages, with offset and limit={index}")));
        }
    }
    Ok(Outcome {
        body: body + "]",
        records: Vec::new(),
    })
}

pub fn by_tag(call: &Call<'_>, tag: &str, is_guid: bool, view: &[&str]) -> Result<Outcome> {
    let parsed = if is_guid {
        Uuid::parse_str(tag).map_or(SchemaTag::Missing, |guid| {
            SchemaTag::Guid(guid.into_bytes())
        })
    } else {
        tag.parse().map_or(SchemaTag::Missing, SchemaTag::Id)
    };
    let (access, mut found) = (
        &call.request.access,
        call.state
            .resolve_tag(parsed, &call.qualify(call.param("subject").unwrap_or(""))),
    );
    if found.is_empty() {
        return Err(Code::NoSchema.with(format!("Schema {tag} not found")));
    }
    found.retain(|version| access.sees(&version.subject));
    let denied = || {
        Code::Forbidden.with(format!(
            "{} needs an ACL that allows Describe on the topic of a subject with schema {tag}",
            access.principal
        ))
    };
    let (first, listed) = (
        found.first().ok_or_else(denied)?,
        found
            .iter()
            .filter(|version| is_listed(call, version.is_deleted)),
    );
    match view {
        ["schema"] => text(call, first),
        ["subjects"] => {
            respond(call.page(BTreeSet::from_iter(listed.map(|version| &*version.subject)))?)
        }
        ["versions"] => respond(call.page(
            listed.map(|version| json!({"subject": *version.subject, "version": version.number})),
        )?),
        ["ids"] => {
            let ids =
                BTreeSet::from_iter(found.iter().map(|version| (version.context(), version.id)));
            respond(Vec::from_iter(ids.iter().map(
                |(context, id)| json!({"context": format!(".{context}"), "id": id}),
            )))
        }
        _ => {
            let mut object = describe_content(call, first)?;
            if call.flag("fetchMaxId") {
                object["maxId"] = call.state.highest_id(first.context()).into();
            }
            respond(object)
        }
    }
}

pub fn referenced_by(call: &Call<'_>, target: &Version) -> Result<Outcome> {
    let referrers = call
        .state
        .referrers(&target.subject)
        .filter(|(version, number)| *number == target.number && !version.is_deleted);
    respond(call.page(BTreeSet::from_iter(
        referrers.map(|(version, _)| version.id),
    ))?)
}

/// The latest version that has all the given metadata properties.
pub fn by_metadata(call: &Call<'_>, subject: &str) -> Result<Outcome> {
    let mut versions = call
        .state
        .versions(subject, call.flag("deleted"))
        .rev()
        .peekable();
    versions.peek().ok_or_else(|| no_subject(subject))?;
    let found = versions.find(|version| {
        call.params("key")
            .zip(call.params("value"))
            .all(|(key, value)| {
                version
                    .content
                    .property(key)
                    .is_some_and(|own| own == value)
            })
    });
    respond(describe(
        call,
        found.ok_or_else(|| Code::NoSchema.with("Schema not found"))?,
    )?)
}

pub fn contexts(call: &Call<'_>) -> Result<Outcome> {
    let (access, prefix) = (
        &call.request.access,
        call.param("contextPrefix").unwrap_or(""),
    );
    let mut contexts = BTreeSet::from_iter(
        call.state
            .all()
            .filter(|version| access.sees(&version.subject))
            .map(|version| format!(".{}", version.context())),
    );
    contexts.extend(
        call.state
            .contexts()
            .filter(|_| access.sees(""))
            .chain(["."])
            .map(str::to_owned),
    );
    respond(
        call.page(
            contexts
                .iter()
                .filter(|context| context.starts_with(prefix)),
        )?,
    )
}
