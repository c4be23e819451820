//! Audit entries for the console's changes and exports. Passwords and the content of records never reach the log.

use super::caller::Caller;
use millrace_http_server::audit::{self, Request};
use millrace_http_server::error::{ApiResult, json_text};
use millrace_net::audit::{Field, Outcome};
use serde_json::Value;

/// Logged before the first byte, so that an aborted download leaves an entry too. Search conditions may be personal data, and are left out.
pub fn log_export(caller: &Caller, topic: &str, format: &str, offsets: i64) {
    audit::entry(Outcome::ExportStarted, &caller.access())
        .resource("Topic", topic)
        .with(Field::Change, format!("{offsets} offsets as {format}"))
        .log();
}

pub fn log_change(request: &Request<'_>, body: &[u8], outcome: &ApiResult<Value>) {
    let change = match (request.method, request.path) {
        // The body has a password.
        (_, ["users", ..]) => String::new(),
        ("POST", ["topics", _, "records"]) => outcome
            .as_ref()
            .map_or_else(|_| "one record".to_owned(), json_text),
        // A schema is too long for the log, and its ID is in the response.
        ("POST", ["schemas", _]) => outcome.as_ref().map(json_text).unwrap_or_default(),
        _ => String::from_utf8_lossy(body).into_owned(),
    };
    let mut entry = request.change(&change, outcome.as_ref().err());
    if request.path == ["topics"]
        && let Ok(Value::Object(topic)) = serde_json::from_slice(body)
        && let Some(Value::String(name)) = topic.get("topic")
    {
        entry = entry.resource("Topic", name.clone());
    }
    entry.log();
}
