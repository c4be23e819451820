//! The JSON API under `/api/v1`, and the files of the web console.
//!
//! Every request passes [`Api::route`], which checks its host, origin and user, and for a change its CSRF token. Reads check ACLs here.
//! Changes are Kafka requests in the user's name, which the broker's handlers authorize.

mod access;
mod assets;
mod audit;
mod availability;
mod caller;
mod cluster;
mod config_deletions;
mod group_members;
mod group_offsets;
mod groups;
mod history;
mod listing;
mod mirror;
mod node_configs;
mod partition_changes;
mod position;
mod producers;
mod reassignments;
mod records;
mod risks;
mod schemas;
mod session;
mod tier;
mod topic_changes;
mod topics;
mod unsupported_clients;
mod user_changes;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use caller::Caller;
use millrace_common::config::{ConsoleMode, MetricsLabels};
use millrace_http_monitor::Monitor;
use millrace_http_records::Schemas;
use millrace_http_server::audit::{Request as Audited, log_refusal};
use millrace_http_server::error::{ApiError, ApiResult, respond};
use millrace_http_server::guard;
use millrace_http_server::input::{Params, parse_body, percent_decode};
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const BODY_BYTES_MAX: usize = 4 << 20;
const SIGN_IN_BYTES_MAX: usize = 16 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Further requests wait.
const REQUESTS_MAX: usize = 8;
/// Streams and record reads; further ones are rejected. Each holds one of the admin server's connections, which the probes need too.
const LONG_REQUESTS_MAX: usize = 24;

pub struct Settings {
    pub mode: ConsoleMode,
    pub metrics_labels: MetricsLabels,
    /// The accepted names in the `Host` header, in lower case.
    pub hosts: BTreeSet<String>,
    /// Whether some listener serves unauthenticated clients. Otherwise the console must not either.
    pub allows_anonymous: bool,
    /// Whether unauthenticated requests may also come from other machines.
    pub allows_remote_anonymous: bool,
}

pub struct Api {
    pub monitor: Arc<Monitor>,
    pub schemas: Arc<Schemas>,
    pub settings: Settings,
    sessions: session::Sessions,
    requests: Arc<Semaphore>,
    long_requests: Arc<Semaphore>,
}

/// Whether a request is for the API or the console. `/` is the console only for browsers.
pub fn serves(path: &str, headers: &HeaderMap) -> bool {
    path.starts_with("/api/")
        || path.starts_with(assets::PREFIX)
        || (path == "/" && accepts(headers, "text/html"))
}

fn accepts(headers: &HeaderMap, media_type: &str) -> bool {
    guard::header_text(headers, header::ACCEPT)
        .is_some_and(|accepted| accepted.contains(media_type))
}

pub fn not_running(state: &str) -> Response {
    ApiError::unavailable(format!("this broker is {state}")).into_response()
}

async fn read_body(body: Body, bytes_max: usize) -> ApiResult<Bytes> {
    let read = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, bytes_max)).await;
    let read = read.map_err(|_| {
        ApiError::new(
            StatusCode::REQUEST_TIMEOUT,
            "timed out reading the request body",
        )
    })?;
    read.map_err(|error| {
        ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("cannot read the request body of at most {bytes_max} bytes: {error}"),
        )
    })
}

fn unknown_route(method: &Method, path: &[&str]) -> ApiError {
    ApiError::not_found(format!(
        "there is no route {method} /api/v1/{}; start from session, cluster, live, history, risks, reassignments, topics, groups, schemas, \
         users, acls, quotas, authorization, connections or unsupported-clients",
        path.join("/")
    ))
}

impl Api {
    pub fn new(monitor: Arc<Monitor>, schemas: Arc<Schemas>, settings: Settings) -> Arc<Api> {
        Arc::new(Api {
            monitor,
            schemas,
            settings,
            sessions: session::Sessions::new(),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            long_requests: Arc::new(Semaphore::new(LONG_REQUESTS_MAX)),
        })
    }

    pub async fn handle(self: Arc<Self>, request: Request, peer: IpAddr) -> Response {
        let is_page = request.uri().path() == "/";
        let mut response = match self.route(request, peer).await {
            Ok(response) => response,
            // `/` has always responded with 200, and some health checks accept HTML.
            Err(error) if is_page => format!(
                "The console is not available: {error}.\n\n{}",
                millrace_http_server::INDEX
            )
            .into_response(),
            Err(error) => error.into_response(),
        };
        guard::add_security_headers(response.headers_mut());
        response
    }

    async fn route(self: Arc<Self>, request: Request, address: IpAddr) -> ApiResult {
        let (request, body) = request.into_parts();
        let headers = &request.headers;
        if self.settings.mode == ConsoleMode::Off {
            return Err(ApiError::not_found(
                "this broker was started with --console off",
            ));
        }
        let log_refusal = |error: &ApiError| log_refusal((address, "console"), error);
        guard::check_host(headers, &self.settings.hosts, guard::HostRule::Everyone)
            .inspect_err(log_refusal)?;
        let image = self.monitor.image().await?;
        if image.users.is_empty() {
            self.check_anonymous(headers, address)
                .inspect_err(log_refusal)?;
        }
        let Some(path) = request.uri.path().strip_prefix("/api/v1") else {
            return assets::serve(request.uri.path(), headers);
        };
        guard::check_origin(headers).inspect_err(log_refusal)?;
        let mut params = Params::parse(request.uri.query().unwrap_or(""))?;
        let mut path = path
            .trim_matches('/')
            .split('/')
            .map(percent_decode)
            .collect::<ApiResult<Vec<String>>>()?;
        // URL parsers drop the segments "", "." and "..", which are valid names.
        for (route, parameter) in [
            ("groups", "group"),
            ("schemas", "subject"),
            ("users", "user"),
        ] {
            if path.len() > 1 && path[..2] == [route, "-"] {
                path[1] = params.exact(parameter).unwrap_or_else(|| "-".to_owned());
            }
        }
        if request.method == Method::POST && path == ["session"] {
            return session::sign_in(
                &self,
                headers,
                address,
                &read_body(body, SIGN_IN_BYTES_MAX).await?,
            )
            .await;
        }
        let identity = self.sessions.identify(headers, &image, address).await?;
        let caller = Caller::new(self.clone(), image, identity, address)?;
        let is_read = [Method::GET, Method::HEAD].contains(&request.method);
        let segments = Vec::from_iter(path.iter().map(String::as_str));
        let access = caller.access();
        let method = request.method.as_str();
        let audited = Audited {
            access: &access,
            method: if is_read { "GET" } else { method },
            path: &segments,
        };
        if is_read {
            let outcome = read(caller, headers, &segments, params).await;
            return outcome.inspect_err(|error| audited.log_denial(error));
        }
        self.sessions
            .check_csrf(&caller.identity, headers)
            .inspect_err(|error| audited.log_denial(error))?;
        let is_dry_run = params.flag("dry_run")?;
        params.finish()?;
        if request.method == Method::DELETE && path == ["session"] && !is_dry_run {
            return Ok(session::sign_out(&caller));
        }
        let permit = self.admit().await;
        let body = read_body(body, BODY_BYTES_MAX).await?;
        if is_dry_run {
            let outcome = dry_run(caller, &request.method, &segments, &body).await;
            return outcome
                .map(respond)
                .inspect_err(|error| audited.log_denial(error));
        }
        // Detached, so that a client that disconnects neither interrupts the change nor escapes the log.
        let changing = tokio::spawn(async move {
            let _permit = permit;
            let path = &Vec::from_iter(path.iter().map(String::as_str));
            let outcome = change(caller, &request.method, path, &body).await;
            let audited = Audited {
                access: &access,
                method: request.method.as_str(),
                path,
            };
            audit::log_change(&audited, &body, &outcome);
            outcome.map(respond)
        });
        changing
            .await
            .map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?
    }

    fn check_anonymous(&self, headers: &HeaderMap, address: IpAddr) -> ApiResult<()> {
        let why = if !self.settings.allows_anonymous {
            "this broker requires authentication, and the console accepts only SCRAM users"
        } else if !self.settings.allows_remote_anonymous && !guard::is_local(headers, address) {
            "until a user exists, only requests from the broker's own machine (loopback) are served, unless it has --console-anonymous"
        } else {
            return Ok(());
        };
        Err(ApiError::forbidden(format!(
            "{why}; create a user with `millrace user add NAME`"
        )))
    }

    async fn admit(&self) -> OwnedSemaphorePermit {
        self.requests
            .clone()
            .acquire_owned()
            .await
            .expect("the semaphore is never closed")
    }

    fn admit_long(&self) -> ApiResult<OwnedSemaphorePermit> {
        self.long_requests.clone().try_acquire_owned().map_err(|_| {
            let message = format!("this node already serves {LONG_REQUESTS_MAX} live views, searches and exports; close one, or use another node");
            ApiError::new(StatusCode::TOO_MANY_REQUESTS, message)
        })
    }
}

async fn read(caller: Caller, headers: &HeaderMap, path: &[&str], params: Params) -> ApiResult {
    match path {
        ["session"] => return params.finish().map(|()| session::describe(&caller)),
        ["live"] => return cluster::live(caller, params),
        ["topics", topic, "records"] => {
            return records::browse(caller, topic, params, accepts(headers, "text/event-stream"))
                .await;
        }
        ["topics", topic, "tail"] => return records::tail(caller, topic, params).await,
        ["topics", topic, "export"] => return records::export(caller, topic, params).await,
        _ => {}
    }
    let _permit = caller.api.admit().await;
    match path {
        ["cluster"] => cluster::get(caller, params).await,
        ["history"] => history::of_cluster(caller, params).await,
        ["connections"] => cluster::connections(caller, params).await,
        ["unsupported-clients"] => unsupported_clients::list(caller, params).await,
        ["reassignments"] => reassignments::list(caller, params).await,
        ["topics"] => topics::list(caller, params).await,
        ["topics", topic, "history"] => history::of_topic(caller, topic, params).await,
        ["topics", topic, "producers"] => producers::list(caller, topic, params).await,
        ["topics", topic, "deletion-preview"] => {
            partition_changes::preview_deletion(caller, topic, params).await
        }
        ["groups"] => groups::list(caller, params).await,
        ["groups", group, "history"] => history::of_group(caller, group, params).await,
        ["groups", group, "reset-preview"] => group_offsets::preview(caller, group, params).await,
        ["topics", topic, "records", partition, offset] => {
            records::get(caller, topic, partition, offset, params).await
        }
        ["schemas"] => schemas::list(caller, params).await,
        ["schemas", subject] => schemas::describe(caller, subject, params).await,
        ["users"] => access::users(&caller, params),
        ["acls"] => access::acls(&caller, params),
        ["quotas"] => access::quotas(&caller, params),
        ["authorization"] => access::explain(&caller, params),
        _ => {
            params.finish()?;
            match path {
                ["nodes", node, "configs"] => node_configs::describe(caller, node).await,
                ["risks"] => risks::list(caller).await,
                ["topics", topic] => topics::describe(caller, topic).await,
                ["topics", topic, "configs"] => topics::configs(caller, topic).await,
                ["topics", topic, "schemas"] => schemas::of_topic(caller, topic).await,
                ["groups", group] => groups::describe(caller, group).await,
                _ => Err(unknown_route(&Method::GET, path)),
            }
        }
    }
}

fn check_writable(caller: &Caller) -> ApiResult<()> {
    if caller.api.settings.mode == ConsoleMode::ReadOnly {
        return Err(ApiError::forbidden(
            "this broker was started with --console read-only",
        ));
    }
    Ok(())
}

/// Validates a change as [`change`] does, and describes its effects.
async fn dry_run(caller: Caller, method: &Method, path: &[&str], body: &[u8]) -> ApiResult<Value> {
    check_writable(&caller)?;
    match (method.as_str(), path) {
        ("PATCH", ["topics", topic, "configs"]) => {
            topic_changes::preview_alter(caller, topic, parse_body(body)?).await
        }
        ("POST", ["topics", topic, "records"]) => {
            records::preview_produce(caller, topic, parse_body(body)?).await
        }
        ("PUT", ["groups", group, "offsets"]) => {
            group_offsets::preview_plan(caller, group, parse_body(body)?).await
        }
        ("POST", ["acls"]) => access::preview_acl(&caller, &parse_body(body)?),
        _ => Err(ApiError::invalid(format!(
            "{method} /api/v1/{} has no dry run; nothing was changed",
            path.join("/")
        ))),
    }
}

async fn change(caller: Caller, method: &Method, path: &[&str], body: &[u8]) -> ApiResult<Value> {
    check_writable(&caller)?;
    match (method.as_str(), path) {
        ("POST", ["topics"]) => topic_changes::create(caller, parse_body(body)?).await,
        ("DELETE", ["topics", topic]) => topic_changes::delete(caller, topic).await,
        ("PATCH", ["topics", topic, "configs"]) => {
            topic_changes::alter(caller, topic, parse_body(body)?).await
        }
        ("POST", ["topics", topic, "records"]) => {
            records::produce(caller, topic, parse_body(body)?).await
        }
        ("DELETE", ["topics", topic, "records"]) => {
            partition_changes::delete_records(caller, topic, parse_body(body)?).await
        }
        ("PUT", ["topics", topic, "partitions"]) => {
            partition_changes::grow(caller, topic, parse_body(body)?).await
        }
        ("PUT", ["topics", topic, "replication"]) => {
            partition_changes::replicate(caller, topic, parse_body(body)?).await
        }
        ("POST" | "PUT", ["users", user]) => {
            user_changes::set_password(caller, user, parse_body(body)?, method == Method::POST)
                .await
        }
        ("DELETE", ["users", user]) => user_changes::delete(caller, user).await,
        ("DELETE", ["groups", group, "offsets", topic]) => {
            groups::delete_offsets(caller, group, topic).await
        }
        ("PUT", ["groups", group, "offsets"]) => {
            group_offsets::apply(caller, group, parse_body(body)?).await
        }
        ("DELETE", ["groups", group]) => groups::delete(caller, group).await,
        ("POST", ["schemas", subject]) => {
            schemas::change(caller, "POST", &["subjects", subject, "versions"], body).await
        }
        ("PUT", ["schemas", subject, "config"]) => {
            schemas::change(caller, "PUT", &["config", subject], body).await
        }
        ("DELETE", ["schemas", subject]) => {
            schemas::change(caller, "DELETE", &["subjects", subject], body).await
        }
        ("POST", ["acls"]) => access::create_acl(caller, parse_body(body)?).await,
        ("DELETE", ["acls"]) => access::delete_acl(caller, parse_body(body)?).await,
        _ => Err(unknown_route(method, path)),
    }
}
