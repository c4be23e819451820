//! The progress of reassignments and of nodes that are drained, removed or replaced, as `millrace cluster moves` reports it.

use super::caller::{CLUSTER, Caller};
use super::listing::Column::{Number, Text};
use super::listing::{Columns, Listing};
use axum::http::StatusCode;
use millrace_engine::api::{
    ClusterProgress, ClusterRequest, ClusterResponse, ReassignmentProgress,
};
use millrace_http_server::error::{ApiError, ApiResult, check_code, json_text, respond};
use millrace_http_server::input::Params;
use millrace_meta::access::Operation;
use millrace_types::PartitionId;
use millrace_wire::manage_cluster::ManageClusterRequest;
use serde::Serialize;
use serde_json::json;

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    progress: ReassignmentProgress,
    /// The leader's size, once for each new replica.
    bytes_total: Option<u64>,
}

const COLUMNS: Columns<Row> = &[
    ("topic", Text(|row| &row.progress.topic)),
    (
        "bytes_left",
        Number(|row| Some(row.progress.bytes_left as f64)),
    ),
    (
        "waiting",
        Text(|row| row.progress.waiting.as_deref().unwrap_or("")),
    ),
];

async fn progress(caller: &Caller) -> ApiResult<ClusterProgress> {
    let (image, operations) = (&caller.image, &caller.image.operations);
    let is_reassigning = image
        .summary()
        .unsettled_topics()
        .flat_map(|topic| &topic.partitions)
        .any(|meta| meta.reassignment.is_some());
    // The report makes every node list the sizes of all its replicas.
    if !is_reassigning && operations.departures.is_empty() && operations.rebalance.is_none() {
        return Ok(ClusterProgress::default());
    }
    let request = ManageClusterRequest {
        request: json_text(&ClusterRequest::Progress).into(),
    };
    let response = caller.kafka(image.node_id, request, 0).await?;
    check_code(response.error_code, response.error_message.as_ref())?;
    let unexpected = |why: String| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("cannot read the progress of reassignments: {why}"),
        )
    };
    match serde_json::from_slice(&response.response)
        .map_err(|error| unexpected(error.to_string()))?
    {
        ClusterResponse::Progress(progress) => Ok(*progress),
        other => Err(unexpected(format!("the response is {other:?}"))),
    }
}

async fn add_totals(caller: &Caller, rows: &mut [Row]) {
    let id_of = |row: &Row| {
        let topic = caller.image.topic(&row.progress.topic)?;
        Some(PartitionId::new(topic.id, row.progress.partition))
    };
    let ids = rows.iter().filter_map(id_of).collect();
    let leaders = caller.monitor.leaders(&caller.image, ids).await;
    for row in rows {
        let ReassignmentProgress {
            from,
            to,
            bytes_left,
            ..
        } = &row.progress;
        let added = to.iter().filter(|node| !from.contains(node)).count() as u64;
        let leader = id_of(row).and_then(|id| leaders.get(&id));
        // Retention may have shrunk the log since `bytes_left` was measured.
        row.bytes_total = leader.map(|leader| (leader.bytes * added).max(*bytes_left));
    }
}

pub async fn list(caller: Caller, params: Params) -> ApiResult {
    caller.require(Operation::Describe, CLUSTER)?;
    let listing = Listing::parse(params, COLUMNS)?;
    let (progress, image) = (progress(&caller).await?, &caller.image);
    let unresponsive = progress.unresponsive.iter();
    let mut warnings = Vec::from_iter(
        unresponsive
            .map(|node| format!("node {node} is unfit, or has not reported its replica sizes")),
    );
    if progress.reassignments.len() < progress.reassignment_count {
        warnings.push(format!(
            "only {} of the {} reassignments are listed and summed",
            progress.reassignments.len(),
            progress.reassignment_count
        ));
    }
    // What a departure waits for names partitions.
    let sees_all = image.topics().all(|topic| caller.sees_topic(&topic.name));
    let departures = Vec::from_iter(progress.departures.iter().map(|one| {
        let first = one.stalled.first().filter(|_| sees_all);
        json!({
            "node": one.node,
            "state": one.departure.state(one.replicas_left),
            "replicas_left": one.replicas_left,
            "bytes_left": one.bytes_left,
            "stalled_count": one.stalled_count,
            "waiting": first.map(|stalled| format!("{}: {}", stalled.subject, stalled.reason)),
        })
    }));
    let visible = progress
        .reassignments
        .into_iter()
        .filter(|one| caller.sees_topic(&one.topic));
    let rows = Vec::from_iter(visible.map(|progress| Row {
        progress,
        bytes_total: None,
    }));
    let bytes_left: u64 = rows.iter().map(|row| row.progress.bytes_left).sum();
    let (mut rows, total) = listing.page(rows);
    add_totals(&caller, &mut rows).await;
    Ok(respond(json!({
        "reassignments": rows,
        "total": total,
        "bytes_left": bytes_left,
        "throttle_bytes_per_second": image.operations.balancer.throttle,
        "departures": departures,
        "rebalancing": progress.is_rebalancing,
        "rebalance_awaits": progress.rebalance_awaits,
        "warnings": warnings,
    })))
}
