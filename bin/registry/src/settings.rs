//! The config and the mode. A subject inherits them from its context, and a context from `:.__GLOBAL:`.

use super::error::no_subject;
use super::records::{Key, Scope};
use super::request::{Call, respond, write};
use super::state::Settings;
use super::subject::{self, GLOBAL, context_of};
use super::{Code, Outcome, Result, State};
use millrace_records::key_values::KeyValue;
use serde_json::{Value, json};

pub const LEVEL: &str = "compatibilityLevel";
const LEVELS: &[&str] = &[
    "NONE",
    "BACKWARD",
    "FORWARD",
    "FULL",
    "BACKWARD_TRANSITIVE",
    "FORWARD_TRANSITIVE",
    "FULL_TRANSITIVE",
];
pub const READWRITE: &str = "READWRITE";
pub const IMPORT: &str = "IMPORT";
/// Set on a context, it wins over the modes of the subjects.
const OVERRIDE: &str = "READONLY_OVERRIDE";

/// The most specific last.
fn layers<'a>(state: &'a State, scope: &str, key: fn(Scope) -> Key) -> Vec<&'a Settings> {
    [GLOBAL, &subject::join(context_of(scope), ""), scope]
        .into_iter()
        .filter_map(|scope| state.settings(&key(scope.into())))
        .collect()
}

/// The effective config, as a JSON object.
pub fn config(state: &State, scope: &str) -> Value {
    let layers = layers(state, scope, Key::Config)
        .into_iter()
        .flat_map(Settings::clone);
    Value::from_iter(
        [(LEVEL.to_owned(), json!("BACKWARD"))]
            .into_iter()
            .chain(layers),
    )
}

pub fn compatibility_level(state: &State, subject: &str) -> Value {
    config(state, subject)[LEVEL].take()
}

pub fn mode<'a>(state: &'a State, scope: &str) -> &'a str {
    let modes = layers(state, scope, Key::Mode)
        .into_iter()
        .filter_map(|layer| layer.get("mode")?.as_str());
    modes.fold(
        READWRITE,
        |outer, inner| if outer == OVERRIDE { outer } else { inner },
    )
}

pub fn follow_alias(state: &State, subject: String) -> String {
    match state
        .settings(&Key::Config(subject.as_str().into()))
        .and_then(|config| config.get("alias")?.as_str())
    {
        None | Some("") => subject,
        Some(alias) => subject::qualify(context_of(&subject), alias),
    }
}

pub fn check_writable(state: &State, scope: &str) -> Result<()> {
    if mode(state, scope).starts_with("READONLY") {
        let what = if scope.is_empty() {
            "The registry".to_owned()
        } else {
            format!("Subject {scope}")
        };
        return Err(Code::NotPermitted.with(format!(
            "{what} is in read-only mode; set the mode to READWRITE"
        )));
    }
    Ok(())
}

fn choice(name: &str, value: &Value, choices: &[&str], code: Code) -> Result<Value> {
    let found = choices.iter().find(|choice| {
        value
            .as_str()
            .is_some_and(|text| text.trim().eq_ignore_ascii_case(choice))
    });
    found.map(|choice| json!(choice)).ok_or_else(|| {
        code.with(format!(
            "Invalid {name}. Valid values are {}",
            choices.join(", ")
        ))
    })
}

fn record(key: fn(Scope) -> Key, scope: &str, mut value: Value) -> Vec<KeyValue> {
    if !scope.is_empty() {
        value["subject"] = scope.into();
    }
    vec![key(scope.into()).with(&value)]
}

pub fn get_config(call: &Call<'_>, scope: &str) -> Result<Outcome> {
    if scope.is_empty() || call.flag("defaultToGlobal") {
        return respond(config(call.state, scope));
    }
    let own = call.state.settings(&Key::Config(scope.into()));
    respond(own.ok_or_else(|| {
        Code::NoConfig.with(format!(
            "Subject '{scope}' does not have subject-level compatibility configured"
        ))
    })?)
}

pub fn put_config(call: &Call<'_>, scope: &str) -> Result<Outcome> {
    const EXAMPLE: &str = r#"{"compatibility": "FULL"}"#;
    let mut given: Settings = call.body(Code::InvalidConfig, EXAMPLE)?;
    given.retain(|_, value| !value.is_null());
    if given.is_empty() {
        return Err(
            Code::InvalidConfig.with(format!("The request changes no setting. Send {EXAMPLE}"))
        );
    }
    let mut own = call
        .state
        .settings(&Key::Config(scope.into()))
        .cloned()
        .unwrap_or_default();
    // In reverse, so that `compatibility` wins in a response of GET that a client has edited.
    for (name, value) in given.iter_mut().rev() {
        match (name.as_str(), &*value) {
            ("compatibility" | LEVEL, _) => *value = choice("compatibility level", value, LEVELS, Code::InvalidConfig)?,
            ("compatibilityPolicy", _) => *value = choice(name, value, &["STRICT", "LENIENT"], Code::InvalidConfig)?,
            ("alias" | "compatibilityGroup", Value::String(text)) => subject::check_scope(text)?,
            ("normalize" | "validateNewSchemas", Value::Bool(_)) | ("validateFields" | "validateRules", Value::Bool(false)) => {}
            _ => {
                return Err(Code::InvalidConfig.with(format!(
                    "The setting '{name}' is unsupported or has the wrong type. The strings compatibility, compatibilityPolicy, compatibilityGroup \
                     and alias are supported, and the booleans normalize and validateNewSchemas"
                )))
            }
        }
        own.insert(
            if name == "compatibility" { LEVEL } else { name }.to_owned(),
            value.clone(),
        );
    }
    check_writable(call.state, scope)?;
    write(record(Key::Config, scope, own.into()), given)
}

pub fn delete_config(call: &Call<'_>, scope: &str) -> Result<Outcome> {
    check_writable(call.state, scope)?;
    let key = Key::Config(scope.into());
    match call.state.settings(&key) {
        Some(own) => write(call.state.tombstones(key), own),
        None if scope.is_empty() => respond(config(call.state, scope)),
        None => Err(no_subject(scope)),
    }
}

pub fn get_mode(call: &Call<'_>, scope: &str) -> Result<Outcome> {
    if !scope.is_empty()
        && !call.flag("defaultToGlobal")
        && call.state.settings(&Key::Mode(scope.into())).is_none()
    {
        return Err(Code::NoMode.with(format!(
            "Subject '{scope}' does not have subject-level mode configured"
        )));
    }
    respond(json!({"mode": mode(call.state, scope)}))
}

pub fn put_mode(call: &Call<'_>, scope: &str) -> Result<Outcome> {
    let given: Value = call.body(Code::InvalidMode, r#"{"mode": "READONLY"}"#)?;
    let new = choice(
        "mode",
        &given["mode"],
        &[READWRITE, "READONLY", OVERRIDE, IMPORT, "FORWARD"],
        Code::InvalidMode,
    )?;
    let has_subjects = || {
        call.state
            .all()
            .any(|version| !version.is_deleted && subject::is_within(&version.subject, scope))
    };
    if new == IMPORT && mode(call.state, scope) != IMPORT && !call.flag("force") && has_subjects() {
        return Err(Code::NotPermitted
            .with("Cannot import while subjects exist; add ?force=true to import beside them"));
    }
    write(
        record(Key::Mode, scope, json!({"mode": new})),
        json!({"mode": new}),
    )
}

pub fn delete_mode(call: &Call<'_>, scope: &str) -> Result<Outcome> {
    let key = Key::Mode(scope.into());
    match call.state.settings(&key) {
        Some(own) => write(call.state.tombstones(key), own),
        None if scope.is_empty() => get_mode(call, scope),
        None => Err(no_subject(scope)),
    }
}
