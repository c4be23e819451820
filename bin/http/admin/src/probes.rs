//! The admin routes for rolling restarts: `/ready` and `/may-stop`.

use super::ControlState;
use super::auth::Principal;
use axum::Extension;
use axum::extract::State as Shared;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use millrace_engine::api::{EngineHandle, Readiness};
use millrace_http_server::auth::Client;
use millrace_http_server::error::json_text;
use millrace_meta::access::{Operation, Requester, Resource};
use millrace_meta::stop_check::StopVerdict;
use std::sync::Arc;
use std::time::Duration;

/// Longer than a node waits for the metadata quorum.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(5);

const REDACTED: &str = "reading this text needs Describe on all topics";

pub(super) fn respond(is_ok: bool, body: &impl serde::Serialize) -> Response {
    let code = if is_ok {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    let headers = [(header::CONTENT_TYPE, "application/json")];
    (code, headers, json_text(body)).into_response()
}

/// `None` while the node is starting or stopping, or if it does not respond.
async fn query<T>(
    state: &ControlState,
    query: impl AsyncFnOnce(EngineHandle) -> Option<T>,
) -> Option<T> {
    let engine = state.engine().filter(|_| !state.stopping())?;
    tokio::time::timeout(ENGINE_TIMEOUT, query(engine))
        .await
        .ok()?
}

pub(super) async fn ready(Shared(state): Shared<Arc<ControlState>>) -> Response {
    if state.is_removed() {
        return respond(false, &serde_json::json!({"ready": false, "removed": true}));
    }
    let readiness = query(&state, async |engine| engine.readiness().await).await;
    let readiness = readiness.unwrap_or(Readiness {
        ready: false,
        replicas_catching_up: 0,
    });
    respond(readiness.ready, &serde_json::json!(readiness))
}

/// Also true while the metadata is unavailable.
async fn has_hidden_topics(state: &ControlState, requester: Requester<'_>) -> bool {
    let Some(api) = state.api() else { return true };
    !api.monitor.image().await.is_ok_and(|image| {
        image.topics().all(|topic| {
            image.allows(
                requester,
                Operation::Describe,
                (Resource::Topic, &topic.name),
            )
        })
    })
}

/// The reasons name topics, so this route is protected like `/metrics`.
pub(super) async fn may_stop(
    Shared(state): Shared<Arc<ControlState>>,
    Extension(Client { address, .. }): Extension<Client>,
    Extension(Principal(principal)): Extension<Principal>,
) -> Response {
    let mut verdict = if state.is_removed() {
        Some(StopVerdict::default())
    } else {
        query(&state, async |engine| engine.may_stop().await).await
    };
    if let Some((verdict, principal)) = verdict.as_mut().zip(principal.as_deref())
        && has_hidden_topics(&state, Requester { principal, address }).await
    {
        verdict.reasons.fill(REDACTED.to_owned());
        verdict.warnings.fill(REDACTED.to_owned());
    }
    let verdict =
        verdict.unwrap_or_else(|| StopVerdict::rejected("this node is starting or stopping"));
    let body = serde_json::json!({"may_stop": verdict.may_stop(), "reasons": verdict.reasons, "warnings": verdict.warnings});
    respond(verdict.may_stop(), &body)
}
