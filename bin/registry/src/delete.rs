//! Deletes versions, subjects and contexts. A soft-deleted schema can still be read by its ID.

use super::records::{ID_FLOOR, Key, SchemaValue};
use super::request::{Call, write};
use super::settings::check_writable;
use super::state::LATEST;
use super::subject::{context_of, is_within, join};
use super::{Code, Outcome, Result, State, Version};
use millrace_engine::api::Blob;
use millrace_records::key_values::KeyValue;
use serde_json::json;
use std::sync::Arc;

/// Without a number, the entire subject is deleted, so references within it do not count.
fn check_unreferenced(call: &Call<'_>, subject: &str, number: Option<i32>) -> Result<()> {
    let mut referrers = call
        .state
        .referrers(subject)
        .filter(|(referrer, _)| !referrer.is_deleted || call.flag("permanent"));
    match referrers.find(|(referrer, to)| number.map_or(*referrer.subject != *subject, |number| number == *to)) {
        Some((referrer, to)) => Err(Code::Referenced.with(format!(
            "Version {to} of subject '{subject}' is referenced by the schema with ID {}; delete that {}first",
            referrer.id,
            if referrer.is_deleted { "permanently " } else { "" }
        ))),
        None => Ok(()),
    }
}

fn hard_delete(state: &State, subject: &str, versions: &[&Arc<Version>]) -> Vec<KeyValue> {
    let context = context_of(subject);
    let mut records = vec![
        Key::Noop(join(context, ID_FLOOR).as_str().into())
            .with(&json!({"id": state.highest_id(context)})),
    ];
    records.extend(
        versions
            .iter()
            .rev()
            .flat_map(|version| state.tombstones(version.key())),
    );
    if versions.len() == state.versions(subject, true).count() {
        let settings = [Key::Mode(subject.into()), Key::Config(subject.into())];
        records.extend(
            settings
                .into_iter()
                .filter(|key| state.settings(key).is_some())
                .flat_map(|key| state.tombstones(key)),
        );
    }
    records
}

pub fn subject(call: &Call<'_>, subject: &str) -> Result<Outcome> {
    let (state, is_permanent) = (call.state, call.flag("permanent"));
    let last = state.version(subject, LATEST, true)?;
    match (is_permanent, state.versions(subject, false).next()) {
        (false, None) => {
            return Err(Code::SubjectSoftDeleted.with(format!(
                "Subject '{subject}' was soft deleted.Set permanent=true to delete permanently"
            )));
        }
        (true, Some(_)) => {
            return Err(Code::SubjectNotSoftDeleted.with(format!(
                "Subject '{subject}' was not deleted first before being permanently deleted"
            )));
        }
        _ => check_writable(state, subject)?,
    }
    check_unreferenced(call, subject, None)?;
    let versions = Vec::from_iter(state.versions(subject, is_permanent));
    let records = if is_permanent {
        hard_delete(state, subject, &versions)
    } else {
        vec![
            Key::DeleteSubject(subject.into())
                .with(&json!({"subject": subject, "version": last.number})),
        ]
    };
    write(
        records,
        Vec::from_iter(versions.iter().map(|version| version.number)),
    )
}

pub fn version(call: &Call<'_>, subject: &str, number: i32) -> Result<Outcome> {
    let (state, is_permanent) = (call.state, call.flag("permanent"));
    let version = state.version(subject, number, is_permanent || number != LATEST)?;
    let (number, name) = (
        version.number,
        format!("Subject '{subject}' Version {}", version.number),
    );
    match (is_permanent, version.is_deleted) {
        (false, true) => {
            return Err(Code::VersionSoftDeleted.with(format!(
                "{name} was soft deleted.Set permanent=true to delete permanently"
            )));
        }
        (true, false) => {
            return Err(Code::VersionNotSoftDeleted.with(format!(
                "{name} was not deleted first before being permanently deleted"
            )));
        }
        _ => check_writable(state, subject)?,
    }
    check_unreferenced(call, subject, Some(number))?;
    if is_permanent {
        return write(hard_delete(state, subject, &[version]), number);
    }
    let md5 = (version.guid != version.content.guid()).then(|| Blob(version.guid.to_vec().into()));
    let value = SchemaValue {
        subject: subject.to_owned(),
        version: number,
        id: version.id,
        md5,
        content: (*version.content).clone(),
        deleted: true,
    };
    write(vec![value.record()], number)
}

pub fn context(call: &Call<'_>, scope: &str) -> Result<Outcome> {
    if scope.is_empty() {
        return Err(Code::NotPermitted.with("The default context cannot be deleted"));
    }
    if call
        .state
        .all()
        .any(|version| is_within(&version.subject, scope))
    {
        return Err(Code::ContextNotEmpty.with(format!(
            "The context {scope} is not empty; delete its subjects permanently first"
        )));
    }
    Ok(Outcome {
        body: String::new(),
        records: call.state.tombstones(Key::of_context(context_of(scope))),
    })
}
