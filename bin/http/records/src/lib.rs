//! The HTTP listeners for clients: the schema registry, and records over HTTP.
//!
//! They have threads of their own for HTTP, TLS and JSON, and hand finished batches to the shards that lead the partitions.

mod auth;
mod body;
mod budget;
mod connection;
pub mod metrics;
mod records;
mod schemas;

pub use auth::Security;
pub use schemas::{Decoded, Schemas};

use axum::Extension;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use connection::Peer;
use millrace_common::config::{Config, HttpService};
use millrace_http_monitor::{Monitor, lock};
use millrace_http_server::error::{ApiError, ApiResult, respond};
use millrace_http_server::input::{percent_decode, query_pairs};
use millrace_http_server::{audit, guard, tls};
use millrace_meta::Image;
use millrace_registry::{self as registry, Access};
use millrace_schema::types::{STACK_BYTES, TEXT_BYTES_MAX};
use serde_json::json;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fmt, io};
use tokio::sync::Semaphore;

const EVENT_STREAM: &str = "text/event-stream";
const SHARDS_PER_THREAD: usize = 4;
/// Under load, requests share a metadata image instead of each waking shard 0.
const IMAGE_AGE_MAX: Duration = Duration::from_millis(2);
/// A connection's buffers take at most an eighth of this.
const MEMORY_PER_CONNECTION: u64 = 1 << 20;
/// Reads and appends each stay well below the RPCs that may be in flight to another node, which transactions need too.
const FORWARDS_MAX: usize = 256;
const MEMORY_PER_READ: u64 = 16 << 20;
/// Allows for the escapes of a schema within a JSON string.
const REGISTRY_BODY_BYTES_MAX: usize = 2 * TEXT_BYTES_MAX;

/// A bound listener.
pub struct Endpoint {
    pub service: HttpService,
    pub uses_tls: bool,
    pub address: SocketAddr,
    pub socket: TcpListener,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.service {
            HttpService::Schemas => "schema registry",
            HttpService::Records => "HTTP records",
        };
        write!(
            f,
            "{what} on {}://{}",
            if self.uses_tls { "https" } else { "http" },
            self.address
        )
    }
}

/// The connections of one listener, given the descriptors for all clients.
pub fn connections_max(descriptors: usize, memory_bytes: u64) -> usize {
    (descriptors / 8)
        .min((memory_bytes / MEMORY_PER_CONNECTION) as usize)
        .max(1)
}

struct Server {
    monitor: Arc<Monitor>,
    schemas: Arc<Schemas>,
    security: Security,
    memory: budget::Budget,
    quota_debts: records::QuotaDebts,
    appends: Semaphore,
    reads: Arc<Semaphore>,
    image: Mutex<Option<(Instant, Arc<Image>)>>,
}

/// An authenticated request, without its body.
struct Call {
    server: Arc<Server>,
    peer: Arc<Peer>,
    access: Access,
    method: Method,
    headers: HeaderMap,
    query: Vec<(String, String)>,
}

/// Serves the endpoints until the process ends. Starts no thread if there are none.
pub fn start(
    config: &Config,
    endpoints: &[Endpoint],
    security: Security,
    schemas: Arc<Schemas>,
    connections_max: usize,
) -> io::Result<()> {
    if endpoints.is_empty() {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(config.shards.div_ceil(SHARDS_PER_THREAD))
        .thread_name("millrace-http")
        .thread_stack_size(STACK_BYTES)
        .enable_all()
        .build()?;
    let _entered = Box::leak(Box::new(runtime)).enter();
    let server = Arc::new(Server {
        monitor: schemas.monitor.clone(),
        schemas,
        security,
        memory: budget::Budget::new(config.memory_bytes),
        quota_debts: records::QuotaDebts::default(),
        appends: Semaphore::new(FORWARDS_MAX),
        reads: Arc::new(Semaphore::new(
            ((config.memory_bytes / MEMORY_PER_READ) as usize).clamp(16, FORWARDS_MAX),
        )),
        image: Mutex::default(),
    });
    for endpoint in endpoints {
        connection::listen(server.clone(), endpoint, connections_max)?;
    }
    tokio::spawn(async move { server.memory.charge_shards(&server.monitor).await });
    Ok(())
}

/// A response carries its error as an extension, for the log.
fn error_response(error: ApiError) -> Response {
    let body = respond(json!({"error_code": error.code, "message": error.message}));
    (error.status, Extension(error), body).into_response()
}

/// The first of the service's JSON types that the client lists, or else the service's own.
fn media_type(service: HttpService, headers: &HeaderMap) -> &'static str {
    let offered: &[&str] = match service {
        HttpService::Schemas => &[
            "application/vnd.schemaregistry.v1+json",
            "application/vnd.schemaregistry+json",
            "application/json",
        ],
        HttpService::Records => &["application/json", "application/vnd.kafka.v2+json"],
    };
    let accepted = guard::header_text(headers, header::ACCEPT).unwrap_or("");
    offered
        .iter()
        .min_by_key(|name| accepted.find(**name).unwrap_or(usize::MAX))
        .expect("a service has a type")
}

impl Server {
    async fn image(&self) -> ApiResult<Arc<Image>> {
        let now = Instant::now();
        if let Some((_, image)) = lock(&self.image)
            .as_ref()
            .filter(|(at, _)| now - *at < IMAGE_AGE_MAX)
        {
            return Ok(image.clone());
        }
        let image = self.monitor.image().await?;
        *lock(&self.image) = Some((now, image.clone()));
        Ok(image)
    }

    async fn handle(self: Arc<Self>, peer: Arc<Peer>, request: Request) -> Response {
        let (media_type, (head, mut body)) = (
            media_type(peer.service, request.headers()),
            request.into_parts(),
        );
        let service = peer.service;
        let awaits_continue = head.headers.contains_key(header::EXPECT);
        let shipment = records::Shipment::of(&head, peer.client.address)
            .filter(|_| service == HttpService::Records);
        let mut response = self
            .route(peer, head, &mut body)
            .await
            .unwrap_or_else(error_response);
        if let Some((shipment, error)) = shipment.zip(response.extensions().get()) {
            shipment.report_failure(error);
        }
        if !awaits_continue {
            body::discard(body);
        }
        let (status, headers) = (response.status(), response.headers_mut());
        metrics::count(service, status);
        if headers
            .get(header::CONTENT_TYPE)
            .is_none_or(|given| given != EVENT_STREAM && given != records::PROTOBUF_TYPE)
        {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
        }
        headers.insert(
            header::X_CONTENT_TYPE_OPTIONS,
            HeaderValue::from_static("nosniff"),
        );
        let has_retry_after = headers.contains_key(header::RETRY_AFTER);
        headers.extend(match status {
            StatusCode::UNAUTHORIZED => Some((
                header::WWW_AUTHENTICATE,
                HeaderValue::from_static("Basic realm=\"millrace\""),
            )),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE if !has_retry_after => {
                Some((header::RETRY_AFTER, HeaderValue::from_static("1")))
            }
            _ => None,
        });
        response
    }

    async fn route(
        self: Arc<Self>,
        peer: Arc<Peer>,
        head: axum::http::request::Parts,
        body: &mut Body,
    ) -> ApiResult {
        if peer.client.lacks_tls {
            return Err(ApiError::invalid(tls::NEEDS_TLS));
        }
        self.check_host(&peer, &head.headers, guard::HostRule::Browsers)?;
        let path = head
            .uri
            .path()
            .split('/')
            .filter(|segment| !segment.is_empty())
            .map(percent_decode)
            .collect::<ApiResult<Vec<_>>>()?;
        let method = if head.method == Method::HEAD {
            Method::GET
        } else {
            head.method
        };
        // Health checks have no credentials.
        if path.is_empty() && method == Method::GET {
            return Ok(respond(json!({})));
        }
        let (access, query) = (
            self.authenticate(&peer, &head.headers).await?,
            query_pairs(head.uri.query().unwrap_or(""))?,
        );
        let call = Call {
            server: self,
            peer,
            access: access.clone(),
            method: method.clone(),
            headers: head.headers,
            query,
        };
        let segments = &Vec::from_iter(path.iter().map(String::as_str));
        let response = match call.peer.service {
            HttpService::Schemas => call.serve_registry(path.clone(), body).await,
            HttpService::Records => records::route(call, segments, body).await,
        };
        // OTLP wraps its errors in responses of its own.
        if let Some(error) = response
            .as_ref()
            .map_or_else(Some, |response| response.extensions().get())
        {
            audit::Request {
                access: &access,
                method: method.as_str(),
                path: segments,
            }
            .log_denial(error);
        }
        response
    }
}

impl Call {
    async fn serve_registry(self, path: Vec<String>, body: &mut Body) -> ApiResult {
        let (body, memory) = body::read(
            &self.server.memory,
            &self.headers,
            body,
            REGISTRY_BODY_BYTES_MAX,
            |_| 0,
        )
        .await
        .map_err(|error| match error.status {
            StatusCode::PAYLOAD_TOO_LARGE => registry::Code::TooLarge
                .with(format!("{error}, and a schema may have {TEXT_BYTES_MAX}"))
                .into(),
            _ => error,
        })?;
        let accepts_new_fields = self
            .headers
            .contains_key("confluent-accept-unknown-properties");
        let request = registry::Request {
            method: self.method.to_string(),
            path,
            query: self.query,
            body,
            access: self.access,
            accepts_new_fields,
        };
        // Detached, so that a client that disconnects does not escape the log.
        let schemas = self.server.schemas.clone();
        let (body, _) = detached(async move { (schemas.execute(request).await, memory) }).await?;
        match body? {
            body if body.is_empty() => Ok(StatusCode::NO_CONTENT.into_response()),
            body => Ok(self.server.memory.hold(body)?.into_response()),
        }
    }
}

async fn detached<T: Send + 'static>(
    task: impl std::future::Future<Output = T> + Send + 'static,
) -> ApiResult<T> {
    tokio::spawn(task)
        .await
        .map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}
