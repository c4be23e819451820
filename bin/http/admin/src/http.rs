//! The admin HTTP server: `/health`, `/metrics` and the probes. It passes requests for the console and `/api` on.

use super::auth::Principal;
use super::exposition::Format;
use super::node_metrics::NodeMetrics;
use super::{ControlState, auth, metrics, probes};
use axum::Extension;
use axum::extract::{Request, State as Shared};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use millrace_engine::api::{Limit, NodeFault};
use millrace_engine::mirror::status::MirroringSummary;
use millrace_http_console as api;
use millrace_http_monitor::status::FOR_CONNECTIONS;
use millrace_http_server::auth::Client;
use millrace_http_server::listener::{BoundedConnection, BoundedListener, CONNECTIONS_MAX};
use millrace_http_server::{INDEX, tls};
use millrace_meta::access::Requester;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The paths that the control thread serves itself.
const PROBES: [&str; 3] = ["/health", "/ready", "/may-stop"];

/// Serves for ever; gives the error that ended it.
pub async fn serve(
    listener: std::net::TcpListener,
    state: Arc<ControlState>,
    monitor: Handle,
) -> io::Error {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return error,
    };
    let mut bounded = BoundedListener {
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
        .layer(from_fn_with_state(
            (state.clone(), bounded.permits.clone()),
            dispatch,
        ))
        .with_state(state.clone());
    loop {
        let (connection, address) = bounded.accept().await;
        let serving = serve_connection(
            connection,
            address.ip().to_canonical(),
            app.clone(),
            state.clone(),
            monitor.clone(),
        );
        tokio::spawn(async move {
            if let Err(error) = serving.await {
                tracing::debug!(%address, %error, "admin connection closed");
            }
        });
    }
}

async fn serve_connection(
    connection: BoundedConnection,
    address: IpAddr,
    app: axum::Router,
    state: Arc<ControlState>,
    monitor: Handle,
) -> io::Result<()> {
    let (stream, client) =
        tls::accept(connection, state.security.tls.as_ref(), (address, "admin")).await?;
    let (app, monitor, client) = (&TowerToHyperService::new(app), &monitor, &client);
    let service = service_fn(
        move |mut request: Request<hyper::body::Incoming>| async move {
            request.extensions_mut().insert(client.clone());
            if PROBES.contains(&request.uri().path()) {
                return app.call(request).await;
            }
            // Dropping the set cancels the request of a client that has disconnected.
            let mut task = JoinSet::new();
            task.spawn_on(app.call(request), monitor);
            task.join_all().await.remove(0)
        },
    );
    let serving =
        hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
    serving.await.map_err(io::Error::other)
}

/// Every request passes here, so that no route can leave out a check.
async fn dispatch(
    Shared((state, connections)): Shared<(Arc<ControlState>, Arc<Semaphore>)>,
    Extension(client): Extension<Client>,
    request: Request,
    next: Next,
) -> Response {
    let (mut head, body) = request.into_parts();
    let (path, headers) = (head.uri.path(), &head.headers);
    if let Err(error) = auth::admit(&state, &client, path, headers) {
        return error.into_response();
    }
    if !api::serves(path, headers) {
        match auth::authenticate(&state, &client, path, headers).await {
            Ok(principal) => head.extensions.insert(principal),
            Err(error) => return auth::rejection(&error),
        };
        return next.run(Request::from_parts(head, body)).await;
    }
    let request = Request::from_parts(head, body);
    let mut response = match state.api() {
        Some(api) => api.clone().handle(request, client.address).await,
        None if request.uri().path() == "/" => next.run(request).await,
        None => api::not_running(if state.is_removed() {
            REMOVED
        } else {
            "starting"
        }),
    };
    // Each browser keeps six idle connections, which must not lock out the probes.
    if connections.available_permits() < CONNECTIONS_MAX / 2 {
        response
            .headers_mut()
            .insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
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
    /// The limits of which 80 % or more are in use, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    near_limits: BTreeMap<String, NearLimit>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failed_data_dirs: Vec<FailedDataDir>,
    /// These do not affect the status, because their replicas have a new directory.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lost_data_dirs: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    partitions: Option<FaultyPartitions>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    faults: Vec<NodeFault>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tiered_storage: Option<TierProblems>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirroring: Option<MirroringSummary>,
}

#[derive(serde::Serialize)]
struct NearLimit {
    /// Of the fullest shard.
    percent: u64,
    advice: String,
}

fn near_limits<'a>(
    samples: impl Iterator<Item = &'a metrics::Sample>,
) -> BTreeMap<String, NearLimit> {
    let near = samples.filter_map(|sample| {
        let advice = sample.detail(&metrics::LIMIT_USAGE)?.to_owned();
        let percent = (sample.gauge_value(&metrics::LIMIT_USAGE)? * 100.0).round() as u64;
        Some((sample.label()?.to_owned(), NearLimit { percent, advice }))
    });
    let mut near = Vec::from_iter(near);
    // The last entry for a name wins.
    near.sort_by_key(|(_, limit)| limit.percent);
    near.into_iter().collect()
}

#[derive(serde::Serialize)]
struct FailedDataDir {
    path: String,
    reason: String,
    advice: &'static str,
}

impl FailedDataDir {
    fn of(sample: &metrics::Sample) -> Option<FailedDataDir> {
        // The path of a segment has the name of its topic.
        let words = sample.detail(&metrics::DATA_DIR_ONLINE)?.split(' ');
        let words = words.map(|word| word.split_once("topics/").map_or(word, |(dir, _)| dir));
        Some(FailedDataDir {
            reason: Vec::from_iter(words).join(" "),
            path: sample.label()?.to_string(),
            advice: "check the disk, its mount and `dmesg`, then restart the broker; with a new disk, add --replace-lost-disk once",
        })
    }
}

/// Only counts, because `/health` needs no authentication.
#[derive(serde::Serialize)]
struct FaultyPartitions {
    offline: u64,
    corrupt: usize,
    advice: &'static str,
}

/// `None` if a shard does not respond.
async fn count_corrupt_replicas(state: &ControlState) -> Option<usize> {
    let Some(engine) = state.engine() else {
        return Some(0);
    };
    let count = async {
        let mut count = 0;
        for shard in 0..engine.shards() {
            count += engine.corrupt_replicas(shard).await?;
        }
        Some(count)
    };
    tokio::time::timeout(super::SHARD_ANSWER_MAX, count)
        .await
        .ok()?
}

/// Only a count, because problems name topics.
#[derive(serde::Serialize)]
struct TierProblems {
    problems: usize,
    advice: &'static str,
}

/// Also `None` if a shard does not respond, which `shards` reports.
async fn tier_problems(state: &ControlState) -> Option<TierProblems> {
    let engine = state.engine()?;
    let count = async {
        let mut status = engine.tier_status(0).await?;
        for shard in 1..engine.shards() {
            status.merge(engine.tier_status(shard).await?);
        }
        Some(status.problems.len())
    };
    let problems = tokio::time::timeout(super::SHARD_ANSWER_MAX, count)
        .await
        .ok()??;
    (problems > 0).then_some(TierProblems {
        problems,
        advice: "see `millrace tier status`",
    })
}

/// Also `None` if a shard does not respond.
async fn mirroring(state: &ControlState) -> Option<MirroringSummary> {
    let engine = state.engine()?;
    let summary = async {
        let mut status = engine.mirror_status(0).await?;
        for shard in 1..engine.shards() {
            status.merge(engine.mirror_status(shard).await?);
        }
        status.summary()
    };
    tokio::time::timeout(super::SHARD_ANSWER_MAX, summary)
        .await
        .ok()?
}

fn faults(state: &ControlState) -> Vec<NodeFault> {
    state
        .engine()
        .map_or_else(Vec::new, |engine| engine.faults())
}

/// The status of a node that can neither elect leaders nor hear of new ones.
const ISOLATED: &str = "reaches no majority of its cluster";

/// The status of a node that has left its cluster. A restart would only fail, so its code is 200.
const REMOVED: &str = "removed from its cluster";

const FOR_COORDINATORS: &str = "memory for groups and transactions";
const FOR_PRODUCERS: &str = "memory for idempotent producers";

async fn health(Shared(state): Shared<Arc<ControlState>>) -> Response {
    let (answers, corrupt, tiered_storage, mirroring) = tokio::join!(
        state.collect_metrics(),
        count_corrupt_replicas(&state),
        tier_problems(&state),
        mirroring(&state)
    );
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
    let all_respond = shards.iter().all(|answers| *answers) && corrupt.is_some();
    let offline = samples().filter_map(|s| s.gauge_value(&metrics::PARTITIONS_OFFLINE));
    let (offline, corrupt) = (offline.sum::<f64>() as u64, corrupt.unwrap_or(0));
    let advice = "see `millrace cluster status`; if no other replica can repair corruption, stop the partition's leader and run \
        `millrace log verify`";
    let partitions = (offline > 0 || corrupt > 0).then_some(FaultyPartitions {
        offline,
        corrupt,
        advice,
    });
    let faults = faults(&state);
    let status = if state.stopping() {
        "stopping"
    } else if state.is_removed() {
        REMOVED
    } else if shards.is_empty() {
        "starting"
    } else if !all_respond || !failed_data_dirs.is_empty() || !faults.is_empty() {
        "degraded"
    } else if samples().any(|s| s.is_set(&metrics::ISOLATED)) {
        ISOLATED
    } else if disk_full {
        "disk full"
    } else if !missing.is_empty() {
        "short of resources"
    } else if partitions.is_some()
        || tiered_storage.is_some()
        || mirroring.is_some_and(|summary| summary.problems > 0)
    {
        "degraded"
    } else {
        "ok"
    };
    // An orchestrator that restarted all nodes of a cluster without a majority would only make it worse. With a full disk it serves readers and accepts deletions, and with less than it needs it serves whom it can: whoever
    // restarts or avoids it for this makes it no better.
    // Likewise, a node with a failed disk serves the replicas on its other disks, and may not start again without that disk.
    let serves_other_disks = status == "degraded" && all_respond;
    let is_ok = serves_other_disks
        || matches!(
            status,
            "ok" | ISOLATED | REMOVED | "disk full" | "short of resources"
        );
    let body = Health {
        status,
        version: millrace_common::version::RELEASE,
        shards,
        full_data_dirs,
        missing: missing.into_iter().map(str::to_string).collect(),
        limits: limits.into_iter().map(str::to_string).collect(),
        near_limits: near_limits(samples()),
        failed_data_dirs,
        lost_data_dirs,
        partitions,
        faults,
        tiered_storage,
        mirroring,
    };
    probes::respond(is_ok, &body)
}

async fn scrape(
    Shared(state): Shared<Arc<ControlState>>,
    Extension(Client { address, .. }): Extension<Client>,
    Extension(Principal(principal)): Extension<Principal>,
    headers: HeaderMap,
) -> Response {
    let of_node = async {
        let requester = principal
            .as_deref()
            .map(|principal| Requester { principal, address });
        match state.api() {
            Some(api) => {
                NodeMetrics::collect(&api.monitor, api.settings.metrics_labels, requester).await
            }
            None => NodeMetrics::default(),
        }
    };
    let (of_shards, mut of_node) = tokio::join!(state.collect_metrics(), of_node);
    of_node.set_faults(faults(&state).len());
    match metrics::render(&of_shards, of_node) {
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
