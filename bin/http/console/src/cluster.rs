//! The nodes of the cluster with their current load, and their client connections.

use super::availability::{Availability, PartitionCounts};
use super::caller::{CLUSTER, Caller};
use super::listing::Column::{Number, Text};
use super::listing::{Columns, Listing};
use millrace_http_monitor::Rates;
use millrace_http_monitor::connections::{Connection, GetConnections};
use millrace_http_monitor::status::{GetStatus, NodeStatus};
use millrace_http_server::error::{ApiResult, respond};
use millrace_http_server::input::Params;
use millrace_http_server::stream;
use millrace_meta::access::Operation;
use millrace_plumbing::host_port::HostPort;
use millrace_plumbing::time::wall_ms;
use millrace_types::node_id::NodeId;
use serde::Serialize;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// A brief response has all shards up to this number. Each takes half a kilobyte, every second.
const BRIEF_SHARDS_MAX: usize = 256;

#[derive(Serialize)]
struct Node {
    node: NodeId,
    address: String,
    rack: Option<String>,
    /// Whether the controller has not fenced the node.
    online: bool,
    offline_since_ms: Option<i64>,
    /// Completes "the node is ...", if it is drained, removed or replaced.
    departure: Option<String>,
    replicas: usize,
    leaders: usize,
    shard_count: Option<usize>,
    status: Option<NodeStatus>,
}

#[derive(Serialize)]
struct Cluster {
    cluster_id: String,
    time_ms: i64,
    #[serde(flatten)]
    rates: Rates,
    partitions: PartitionCounts,
    nodes: Vec<Node>,
    warnings: Vec<String>,
}

/// Which nodes and shards a response lists.
#[derive(Clone, Copy)]
struct Detail {
    node: Option<NodeId>,
    is_brief: bool,
}

impl Detail {
    fn parse(caller: &Caller, mut params: Params) -> ApiResult<Detail> {
        caller.require(Operation::Describe, CLUSTER)?;
        let node = params.parsed("node", "the ID of a node", |text| {
            Some(caller.image.broker(NodeId(text.parse().ok()?))?.id)
        })?;
        let is_brief = params.flag("brief")?;
        params.finish().map(|()| Detail { node, is_brief })
    }

    fn apply(self, nodes: &mut Vec<Node>) {
        nodes.retain(|one| self.node.is_none_or(|only| only == one.node));
        let shards: usize = nodes.iter().filter_map(|node| node.shard_count).sum();
        if !self.is_brief || shards <= BRIEF_SHARDS_MAX {
            return;
        }
        for status in nodes.iter_mut().filter_map(|node| node.status.as_mut()) {
            let busiest = status
                .shards
                .iter()
                .max_by(|a, b| a.load.cpu.total_cmp(&b.load.cpu));
            let busiest = busiest.map(|shard| shard.shard);
            status
                .shards
                .retain(|shard| shard.stalled || Some(shard.shard) == busiest);
        }
    }
}

async fn describe(caller: &Caller, detail: Detail) -> ApiResult<Cluster> {
    caller.require(Operation::Describe, CLUSTER)?;
    let (image, mut rates) = (&caller.image, Rates::default());
    let mut statuses = caller.monitor.call_all(image, GetStatus {}).await;
    for status in statuses.by_node.values_mut() {
        rates += status.load.rates;
        status
            .shards
            .iter_mut()
            .for_each(|shard| shard.hottest.retain(|hot| caller.sees_topic(&hot.topic)));
    }
    let (partitions, leaders) = Availability::new(image, &statuses.by_node).count();
    let nodes = image.brokers.iter().map(|broker| {
        let (node, online) = (broker.id, image.is_alive(broker.id));
        let status = statuses.by_node.remove(&node);
        let replicas = image.summary().load(node).replicas;
        let departure = image.operations.departures.get(&node);
        Node {
            node,
            address: HostPort::new(&broker.host, broker.port).to_string(),
            rack: broker.rack.clone(),
            online,
            offline_since_ms: caller
                .monitor
                .offline_since_ms(image, node)
                .filter(|_| !online || status.is_none()),
            departure: departure.map(|departure| departure.state(replicas)),
            replicas,
            leaders: leaders.get(&node).copied().unwrap_or(0),
            shard_count: status.as_ref().map(|status| status.shards.len()),
            status,
        }
    });
    let mut nodes = nodes.collect();
    detail.apply(&mut nodes);
    Ok(Cluster {
        cluster_id: image.cluster_id.clone(),
        time_ms: wall_ms(),
        rates,
        partitions,
        nodes,
        warnings: statuses.warnings(),
    })
}

pub async fn get(caller: Caller, params: Params) -> ApiResult {
    let detail = Detail::parse(&caller, params)?;
    describe(&caller, detail).await.map(respond)
}

pub fn live(mut caller: Caller, params: Params) -> ApiResult {
    let detail = Detail::parse(&caller, params)?;
    Ok(stream::events(
        caller.api.admit_long()?,
        move |sink| async move {
            let mut seconds = tokio::time::interval(Duration::from_secs(1));
            seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                seconds.tick().await;
                caller.refresh().await?;
                sink.event("cluster", describe(&caller, detail).await?)
                    .await?;
            }
        },
    ))
}

#[derive(Serialize)]
struct ConnectionRow {
    #[serde(flatten)]
    connection: Connection,
    #[serde(skip)]
    address: String,
}

const CONNECTION_COLUMNS: Columns<ConnectionRow> = &[
    ("address", Text(|row| &row.address)),
    (
        "client_id",
        Text(|row| row.connection.info.client_id.as_deref().unwrap_or("")),
    ),
    (
        "software",
        Text(|row| row.connection.info.software.as_deref().unwrap_or("")),
    ),
    ("principal", Text(|row| &row.connection.info.principal)),
    ("node", Number(|row| Some(row.connection.node.0.into()))),
    (
        "connected_ms",
        Number(|row| Some(row.connection.info.connected_ms as f64)),
    ),
    (
        "bytes_in_per_second",
        Number(|row| Some(row.connection.bytes_in_per_second)),
    ),
    (
        "bytes_out_per_second",
        Number(|row| Some(row.connection.bytes_out_per_second)),
    ),
    (
        "requests",
        Number(|row| Some(row.connection.info.requests as f64)),
    ),
    (
        "errors",
        Number(|row| Some(row.connection.info.errors as f64)),
    ),
    (
        "throttled",
        Number(|row| Some(row.connection.info.throttled as f64)),
    ),
];

pub async fn connections(caller: Caller, params: Params) -> ApiResult {
    caller.require(Operation::Describe, CLUSTER)?;
    let listing = Listing::parse(params, CONNECTION_COLUMNS)?;
    let responses = caller
        .monitor
        .call_all(&caller.image, GetConnections {})
        .await;
    let warnings = responses.warnings();
    let rows = responses
        .by_node
        .into_values()
        .flatten()
        .map(|connection| ConnectionRow {
            address: connection.info.address.to_string(),
            connection,
        });
    Ok(listing.respond("connections", rows.collect(), warnings))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn with_load(cpu: f64, mut fields: Value) -> Value {
        for rate in ["bytes_in", "bytes_out", "records_in", "records_out"] {
            fields[format!("{rate}_per_second")] = json!(0.0);
        }
        (fields["cpu"], fields["stalls"], fields["connections"]) = (json!(cpu), json!(0), json!(0));
        fields["errors_per_second"] = json!({"produce": 0.0, "fetch": 0.0, "other": 0.0});
        fields
    }

    /// Shard 3 is stalled and shard 7 the busiest.
    fn node(node: i32) -> Node {
        let shard = |shard: usize| {
            with_load(
                f64::from(shard == 7),
                json!({"shard": shard, "stalled": shard == 3, "hottest": []}),
            )
        };
        let status = json!({
            "version": "0.3.0", "commit": "", "unsupported_clients": 0, "faults": [],
            "started_ms": 0, "controller": false, "isolated": false, "memory_limit_bytes": 0, "cache_bytes": 0,
            "cache_limit_bytes": 0, "disk_full": false, "failed_data_dirs": {}, "corrupt_blocks": 0, "missing": [], "limits": [],
            "certificate_expiry": {}, "shards": Vec::from_iter((0..64).map(shard)),
        });
        Node {
            node: NodeId(node),
            address: String::new(),
            rack: None,
            online: true,
            offline_since_ms: None,
            departure: None,
            replicas: 0,
            leaders: 0,
            shard_count: Some(64),
            status: Some(serde_json::from_value(with_load(1.0, status)).unwrap()),
        }
    }

    #[test]
    fn only_a_brief_response_about_many_shards_leaves_out_the_quiet_ones() {
        let all = Vec::from_iter(0..64);
        for (size, only, is_brief, listed, shards) in [
            (30, None, true, 30, &[3, 7][..]),
            (30, None, false, 30, &all[..]),
            (30, Some(NodeId(2)), true, 1, &all[..]),
            (4, None, true, 4, &all[..]),
        ] {
            let mut nodes = Vec::from_iter((1..=size).map(node));
            Detail {
                node: only,
                is_brief,
            }
            .apply(&mut nodes);
            let status = nodes[0].status.as_ref().unwrap();
            assert_eq!(nodes.len(), listed);
            assert_eq!(
                Vec::from_iter(status.shards.iter().map(|one| one.shard)),
                shards
            );
        }
    }
}
