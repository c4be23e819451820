//! The admin HTTP server: `/health`, `/metrics` and the probes. Connections beyond `CONNECTIONS_MAX` wait to be accepted.

use super::exposition::Format;
use super::{basic_auth, metrics, probes, ControlState};
use axum::extract::State as Shared;
use axum::http::{header, HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use millrace_engine::api::Limit;
use std::collections::BTreeSet;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const CONNECTIONS_MAX: usize = 64;

/// A connection on which nothing comes or goes for so long is closed: its peer may be gone, and there are not many.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Pause after a failed accept (no descriptors left, say), so that it is not retried in a busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const INDEX: &str = concat!(
    "millrace ",
    env!("CARGO_PKG_VERSION"),
    ": admin server. Kafka clients connect to another port.\n\n",
    "/health    the broker's status, as JSON\n",
    "/ready     200 once the broker has caught up after its startup\n",
    "/may-stop  200 if the cluster stays available without this broker\n",
    "/metrics   metrics for Prometheus\n",
);

/// Serves for ever; gives the error that ended it.
pub async fn serve(listener: std::net::TcpListener, state: Arc<ControlState>) -> io::Error {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return error,
    };
    let bounded = BoundedListener {
        listener,
        permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
    };
    let app = axum::Router::new()
        .route("/", get(async || INDEX))
        .route("/health", get(health))
        .route("/ready", get(probes::ready))
        .route("/may-stop", get(probes::may_stop))
        .route("/metrics", get(scrape))
        .fallback(async || (StatusCode::NOT_FOUND, format!("not found\n\n{INDEX}")))
        .with_state(state);
    match axum::serve(bounded, app).await {
        Ok(()) => io::Error::other("the server returned without an error"),
        Err(error) => error,
    }
}

#[derive(serde::Serialize)]
struct Health {
    status: &'static str,
    version: &'static str,
    /// Whether each shard answered, by its number.
    shards: Vec<bool>,
    /// Only on a node with several data directories.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    full_data_dirs: BTreeSet<String>,
    /// What the broker needs more of and waits for.
    missing: Vec<String>,
    /// The limits that clients have hit within the last minute.
    limits: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failed_data_dirs: Vec<FailedDataDir>,
    /// These do not affect the status, because their replicas have a new directory.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lost_data_dirs: Vec<String>,
}

#[derive(serde::Serialize)]
struct FailedDataDir {
    path: String,
    reason: String,
    advice: &'static str,
}

impl FailedDataDir {
    fn of(sample: &metrics::Sample) -> Option<FailedDataDir> {
        Some(FailedDataDir {
            reason: sample.detail(&metrics::DATA_DIR_ONLINE)?.to_string(),
            path: sample.label()?.to_string(),
            advice: "check the disk, its mount and `dmesg`, then restart the broker; with a new disk, add --replace-lost-disk once",
        })
    }
}

/// The status of a node that can neither elect leaders nor hear of new ones.
const ISOLATED: &str = "reaches no majority of its cluster";

/// The status of a node that has left its cluster. A restart would only fail, so its code is 200.
const REMOVED: &str = "removed from its cluster";

/// What new connections wait for, as `missing` names it.
const FOR_CONNECTIONS: &str = "file descriptors for connections";
const FOR_COORDINATORS: &str = "memory for groups and transactions";
const FOR_PRODUCERS: &str = "memory for idempotent producers";

async fn health(Shared(state): Shared<Arc<ControlState>>) -> Response {
    let answers = state.collect_metrics().await;
    let shards: Vec<bool> = answers.iter().map(Option::is_some).collect();
    let samples = || answers.iter().flatten().flatten();
    let disk_full = samples().any(|s| s.is_set(&metrics::DISK_FULL));
    let full_dirs = samples().filter(|s| s.is_set(&metrics::DATA_DIR_FULL));
    let full_data_dirs = full_dirs
        .filter_map(|s| s.label())
        .map(str::to_string)
        .collect();
    let lacks = samples().filter(|s| s.is_set(&metrics::LACKS));
    let mut missing: BTreeSet<&str> = lacks.filter_map(|s| s.label()).collect();
    if samples().any(|s| s.is_set(&metrics::CONNECTIONS_HELD_BACK)) {
        missing.insert(FOR_CONNECTIONS);
    }
    let reached = samples().filter(|s| s.is_set(&metrics::LIMIT_REACHED));
    let limits: BTreeSet<&str> = reached.filter_map(|s| s.label()).collect();
    // The other limits concern single clients, which must not be able to change the status.
    if limits.contains(Limit::CoordinatorMemory.name()) {
        missing.insert(FOR_COORDINATORS);
    }
    if limits.contains(Limit::ProducerState.name()) {
        missing.insert(FOR_PRODUCERS);
    }
    let failed_data_dirs: Vec<FailedDataDir> = samples().filter_map(FailedDataDir::of).collect();
    let lost_dirs = samples().filter(|s| s.is_set(&metrics::DATA_DIR_LOST));
    let lost_dirs = lost_dirs.filter_map(|s| s.label());
    let lost_data_dirs = lost_dirs.map(str::to_string).collect();
    let all_respond = shards.iter().all(|answers| *answers);
    let status = if state.stopping() {
        "stopping"
    } else if state.is_removed() {
        REMOVED
    } else if shards.is_empty() {
        "starting"
    } else if !all_respond || !failed_data_dirs.is_empty() {
        "degraded"
    } else if samples().any(|s| s.is_set(&metrics::ISOLATED)) {
        ISOLATED
    } else if disk_full {
        "disk full"
    } else if !missing.is_empty() {
        "short of resources"
    } else {
        "ok"
    };
    // An orchestrator that restarted all nodes of a cluster without a majority would only make it worse. With a full disk it serves readers and accepts deletions, and with less than it needs it serves whom it can: whoever
    // restarts or avoids it for this makes it no better.
    // Likewise, a node with a failed disk serves the replicas on its other disks, and may not start again without that disk.
    let serves_other_disks = status == "degraded" && all_respond;
    let code = if serves_other_disks
        || matches!(
            status,
            "ok" | ISOLATED | REMOVED | "disk full" | "short of resources"
        ) {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    let body = Health {
        status,
        version: env!("CARGO_PKG_VERSION"),
        shards,
        full_data_dirs,
        missing: missing.into_iter().map(str::to_string).collect(),
        limits: limits.into_iter().map(str::to_string).collect(),
        failed_data_dirs,
        lost_data_dirs,
    };
    let text = serde_json::to_string(&body).expect("plain fields have a JSON form");
    (code, [(header::CONTENT_TYPE, "application/json")], text).into_response()
}

async fn scrape(Shared(state): Shared<Arc<ControlState>>, headers: HeaderMap) -> Response {
    if state.needs_authentication {
        if let Err(refusal) = basic_auth::check(&state, &headers).await {
            return refusal;
        }
    }
    match metrics::render(&state.collect_metrics().await) {
        Ok(text) => {
            let format = Format::negotiate(&headers);
            let headers = [
                (header::CONTENT_TYPE, format.content_type()),
                (header::VARY, "Accept"),
            ];
            (headers, format.convert(text)).into_response()
        }
        Err(error) => (
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("cannot render metrics: {error}\n"),
        )
            .into_response(),
    }
}

/// A listener that accepts only while a permit is free.
struct BoundedListener {
    listener: TcpListener,
    permits: Arc<Semaphore>,
}

/// A connection and its permit, which is released on close. An idle connection is closed.
struct AdminConnection {
    stream: TcpStream,
    idle: Pin<Box<tokio::time::Sleep>>,
    _permit: OwnedSemaphorePermit,
}

impl AdminConnection {
    fn track_activity<T>(&mut self, done: Poll<T>) -> Poll<T> {
        if done.is_ready() {
            let until = tokio::time::Instant::now() + SILENCE_MAX;
            self.idle.as_mut().reset(until);
        }
        done
    }
}

impl axum::serve::Listener for BoundedListener {
    type Io = AdminConnection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (AdminConnection, SocketAddr) {
        let permit = Arc::clone(&self.permits)
            .acquire_owned()
            .await
            .expect("the semaphore is never closed");
        let mut failed = false;
        loop {
            match self.listener.accept().await {
                Ok((stream, peer)) => {
                    return (
                        AdminConnection {
                            stream,
                            idle: Box::pin(tokio::time::sleep(SILENCE_MAX)),
                            _permit: permit,
                        },
                        peer,
                    )
                }
                Err(error) => {
                    if !failed {
                        tracing::warn!(
                            "the admin HTTP server cannot accept connections; retrying: {error}"
                        );
                    }
                    failed = true;
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl AsyncRead for AdminConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        match self.track_activity(read) {
            Poll::Pending if self.idle.as_mut().poll(cx).is_ready() => {
                Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
            }
            read => read,
        }
    }
}

impl AsyncWrite for AdminConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        match self.track_activity(written) {
            Poll::Pending if self.idle.as_mut().poll(cx).is_ready() => {
                Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
            }
            written => written,
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
