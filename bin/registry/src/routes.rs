//! The registry's routes, each with the permission that it needs.

use super::request::{Call, respond, version_number};
use super::{
    Code, Outcome, Request, Result, State, compatibility, delete, query, register, settings,
    subject,
};
use millrace_meta::access::Operation::{self, AlterConfigs, Delete, Describe};
use millrace_schema::Format;
use serde_json::json;

/// What clients send with PUT and DELETE.
const CHANGE_PARAMETERS: [&str; 7] = [
    "permanent",
    "force",
    "forward",
    "deleted",
    "defaultToGlobal",
    "normalize",
    "verbose",
];

/// Handles a request without changing the state. Needs a stack of [`STACK_BYTES`](millrace_schema::types::STACK_BYTES).
pub fn handle(state: &State, request: &Request, is_overdue: &dyn Fn() -> bool) -> Result<Outcome> {
    // Ignoring `?version=1` or `?subject=a` would widen a change to the entire subject or registry.
    let unknown = request
        .query
        .iter()
        .find(|(name, _)| !CHANGE_PARAMETERS.contains(&name.as_str()));
    if let (Some((name, _)), "PUT" | "DELETE") = (unknown, request.method.as_str()) {
        return Err(Code::BadRequest.with(format!("Unknown parameter '{name}'. A change takes permanent or force, and names its subject and version in the path")));
    }
    let path = Vec::from_iter(request.path.iter().map(String::as_str));
    let (context, path) = match &path[..] {
        ["contexts", context, rest @ ..] if !rest.is_empty() => (context_name(context), rest),
        path => ("", path),
    };
    route(
        &Call {
            state,
            request,
            context,
            is_overdue,
        },
        path,
    )
}

fn context_name(text: &str) -> &str {
    text.trim_matches(':').trim_start_matches('.')
}

fn route(call: &Call<'_>, path: &[&str]) -> Result<Outcome> {
    let (access, method) = (&call.request.access, call.request.method.as_str());
    // Authorized before any lookup, so that an error does not reveal whether the subject exists.
    let subject = |name: &str, operation: Operation| {
        let subject = settings::follow_alias(call.state, call.qualify(name));
        access
            .require_on_subject(operation, &subject)
            .map(|()| subject)
    };
    let scope = |name: &[&str], operation: Operation| {
        let scope = call.qualify(name.first().unwrap_or(&""));
        // Clients read the defaults.
        if operation != Describe || !subject::split(&scope).1.is_empty() {
            access.require_on_subject(operation, &scope)?;
        }
        subject::check_scope(&scope).map(|()| scope)
    };
    let version = |name, number| {
        call.state.version(
            &subject(name, Describe)?,
            version_number(number)?,
            call.flag("deleted"),
        )
    };
    match (method, path) {
        ("GET" | "POST", []) => respond(json!({})),
        ("GET", ["subjects"]) => query::subjects(call),
        ("POST", ["subjects", name]) => register::look_up(call, &subject(name, Describe)?),
        ("DELETE", ["subjects", name]) => delete::subject(call, &subject(name, Delete)?),
        ("GET", ["subjects", name, "metadata"]) => query::by_metadata(call, &subject(name, Describe)?),
        ("GET", ["subjects", name, "versions"]) => query::versions(call, &subject(name, Describe)?),
        // A new version needs Write too.
        ("POST", ["subjects", name, "versions"]) => register::register(call, &subject(name, Describe).or_else(|_| subject(name, Operation::Write))?),
        ("GET", ["subjects", name, "versions", number]) => respond(query::describe(call, version(name, number)?)?),
        ("GET", ["subjects", name, "versions", number, "schema"]) => query::text(call, version(name, number)?),
        ("GET", ["subjects", name, "versions", number, "referencedby"]) => query::referenced_by(call, version(name, number)?),
        ("DELETE", ["subjects", name, "versions", number]) => delete::version(call, &subject(name, Delete)?, version_number(number)?),
        ("GET", ["schemas"]) => query::schemas(call),
        ("GET", ["schemas", "types"]) => respond(Format::ALL),
        ("GET", ["schemas", "ids", id, view @ ..]) if matches!(view, [] | ["schema" | "subjects" | "versions"]) => query::by_tag(call, id, false, view),
        ("GET", ["schemas", "guids", guid, view @ ..]) if matches!(view, [] | ["ids"]) => query::by_tag(call, guid, true, view),
        ("POST", ["compatibility", "subjects", name, "versions"]) => compatibility::test(call, &subject(name, Describe)?, None),
        ("POST", ["compatibility", "subjects", name, "versions", number]) => compatibility::test(call, &subject(name, Describe)?, Some(version_number(number)?)),
        ("GET", ["config"] | ["config", _]) => settings::get_config(call, &scope(&path[1..], Describe)?),
        ("PUT", ["config"] | ["config", _]) => settings::put_config(call, &scope(&path[1..], AlterConfigs)?),
        ("DELETE", ["config"] | ["config", _]) => settings::delete_config(call, &scope(&path[1..], AlterConfigs)?),
        ("GET", ["mode"] | ["mode", _]) => settings::get_mode(call, &scope(&path[1..], Describe)?),
        ("PUT", ["mode"] | ["mode", _]) => settings::put_mode(call, &scope(&path[1..], AlterConfigs)?),
        ("DELETE", ["mode"] | ["mode", _]) => settings::delete_mode(call, &scope(&path[1..], AlterConfigs)?),
        ("GET", ["contexts"]) => query::contexts(call),
        ("DELETE", ["contexts", name]) => delete::context(call, &scope(&[&format!(":.{}:", context_name(name))], AlterConfigs)?),
        ("GET", ["v1", "metadata", "id"]) => {
            let clusters = json!({"kafka-cluster": access.image.cluster_id, "schema-registry-cluster": "schema-registry"});
            respond(json!({"id": "", "scope": {"path": [], "clusters": clusters}}))
        }
        ("GET", ["v1", "metadata", "version"]) => respond(json!({"version": env!("CARGO_PKG_VERSION"), "commitId": "millrace"})),
        (_, ["config" | "mode"] | ["config" | "mode", _]) => Err(Code::WrongMethod.with("This route takes GET, PUT and DELETE")),
        (_, ["subjects"] | ["subjects", _] | ["subjects", _, "versions"] | ["subjects", _, "versions", _]) => {
            Err(Code::WrongMethod.with(format!("This route does not take {method}. Register with POST /subjects/SUBJECT/versions, and read with GET /subjects/SUBJECT/versions/latest")))
        }
        (_, ["topics", ..]) => Err(Code::NoRoute.with("This is the schema registry; records are served on the port of --http-listen")),
        _ => Err(Code::NoRoute.with(format!("There is no route {method} /{}; write a slash within a subject as %2F", path.join("/")))),
    }
}
