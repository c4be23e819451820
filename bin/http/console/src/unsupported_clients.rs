//! The clients that any node has disconnected for a request version that it does not serve.

use super::caller::{CLUSTER, Caller};
use super::listing::Column::{Number, Text};
use super::listing::{Columns, Listing};
use millrace_http_monitor::connections::GetUnsupportedClients;
use millrace_http_monitor::status::{GetStatus, NodeStatus};
use millrace_http_server::error::ApiResult;
use millrace_http_server::input::Params;
use millrace_meta::access::Operation;
use millrace_net::UnsupportedClient;
use millrace_types::node_id::NodeId;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

/// The most recent first, each once, and the warnings of the nodes that did not respond.
pub async fn collect(
    caller: &Caller,
    statuses: &BTreeMap<NodeId, NodeStatus>,
) -> (Vec<UnsupportedClient>, Vec<String>) {
    let nodes = statuses
        .iter()
        .filter(|(_, status)| status.unsupported_clients > 0);
    let requests = nodes
        .map(|(node, _)| (*node, GetUnsupportedClients {}))
        .collect();
    let responses = caller.monitor.call_each(requests).await;
    let warnings = responses.warnings();
    let mut clients = Vec::from_iter(responses.by_node.into_values().flatten());
    clients.sort_by_key(|client| Reverse(client.last_seen_ms));
    let mut seen = HashSet::new();
    clients.retain(|one| {
        seen.insert((
            one.address,
            one.client_id.clone(),
            one.request.clone(),
            one.version,
        ))
    });
    (clients, warnings)
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    client: UnsupportedClient,
    advice: &'static str,
}

const COLUMNS: Columns<Row> = &[
    ("client_id", Text(|row| &row.client.client_id)),
    ("request", Text(|row| &row.client.request)),
    (
        "last_seen_ms",
        Number(|row| Some(row.client.last_seen_ms as f64)),
    ),
];

pub async fn list(caller: Caller, params: Params) -> ApiResult {
    caller.require(Operation::Describe, CLUSTER)?;
    let listing = Listing::parse(params, COLUMNS)?;
    let statuses = caller.monitor.call_all(&caller.image, GetStatus {}).await;
    let (clients, mut warnings) = collect(&caller, &statuses.by_node).await;
    warnings.extend(statuses.warnings());
    let rows = clients.into_iter().map(|client| Row {
        advice: client.remedy(),
        client,
    });
    Ok(listing.respond("unsupported_clients", rows.collect(), warnings))
}
