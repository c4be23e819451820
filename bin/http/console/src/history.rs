//! Time series, merged over the nodes. Points are aligned by their age, so the nodes' clocks need not agree.

use super::caller::{CLUSTER, Caller};
use super::groups;
use millrace_http_monitor::history::{
    GetHistory, MINUTES_KEPT, SECONDS_KEPT, SeriesKey, is_latency,
};
use millrace_http_server::error::{ApiError, ApiResult, respond};
use millrace_http_server::input::Params;
use millrace_meta::access::Operation;
use millrace_plumbing::time::parse_duration;
use millrace_plumbing::time::wall_ms;
use millrace_types::node_id::NodeId;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Serialize)]
struct History {
    /// The time of the last point, to within one step.
    end_ms: i64,
    step_seconds: u32,
    series: BTreeMap<&'static str, Vec<Option<f32>>>,
    /// For each point, whether it may lack the share of a node that is offline or has started since.
    partial: Vec<bool>,
    /// When each of the nodes that are missing from the series went offline, if that is known.
    offline_since_ms: BTreeMap<NodeId, i64>,
    warnings: BTreeSet<String>,
}

async fn merged(
    caller: &Caller,
    mut params: Params,
    keys: Vec<SeriesKey>,
    node: Option<NodeId>,
) -> ApiResult {
    let seconds = |text: &str| {
        u32::try_from(parse_duration(text)? / 1_000)
            .ok()
            .filter(|seconds| (1..=MINUTES_KEPT * 60).contains(seconds))
    };
    let seconds = params
        .parsed("range", "a duration from 1s to 24h", seconds)?
        .unwrap_or(300);
    params.finish()?;
    let by_minute = seconds > SECONDS_KEPT;
    let step_seconds = if by_minute { 60 } else { 1 };
    let count = seconds / step_seconds;
    let mut history = History {
        end_ms: wall_ms(),
        step_seconds,
        series: BTreeMap::new(),
        partial: vec![false; count as usize],
        offline_since_ms: BTreeMap::new(),
        warnings: BTreeSet::new(),
    };
    for key in keys {
        let (columns, request) = (
            key.columns(),
            GetHistory {
                key,
                by_minute,
                count,
            },
        );
        // Fenced nodes too: their past traffic is missing from the sums.
        let nodes = caller
            .image
            .brokers
            .iter()
            .map(|broker| broker.id)
            .filter(|id| node.is_none_or(|only| only == *id));
        let responses = caller
            .monitor
            .call_each(nodes.map(|id| (id, request.clone())).collect())
            .await;
        for (at, is_partial) in history.partial.iter_mut().enumerate() {
            let known = responses
                .by_node
                .values()
                .filter_map(|own| *own.first()?.get(at)?)
                .count();
            *is_partial |= (1..responses.by_node.len() + responses.failures.len()).contains(&known);
        }
        history.warnings.extend(responses.warnings());
        let since = |node: &NodeId| {
            Some((
                *node,
                caller.monitor.offline_since_ms(&caller.image, *node)?,
            ))
        };
        history
            .offline_since_ms
            .extend(responses.failures.keys().filter_map(since));
        for (index, column) in columns.iter().enumerate() {
            let combine = if is_latency(column) {
                f32::max
            } else {
                |a, b| a + b
            };
            let point = |at: usize| {
                responses
                    .by_node
                    .values()
                    .filter_map(|own| *own.get(index)?.get(at)?)
                    .reduce(combine)
            };
            history
                .series
                .insert(column, (0..count as usize).map(point).collect());
        }
    }
    Ok(respond(history))
}

pub async fn of_cluster(caller: Caller, mut params: Params) -> ApiResult {
    caller.require(Operation::Describe, CLUSTER)?;
    let node = params.parsed("node", "the ID of a node", |text| {
        Some(caller.image.broker(NodeId(text.parse().ok()?))?.id)
    })?;
    let peer = node.and_then(|node| caller.image.broker(node)?.peer.as_ref());
    let shards = peer.map_or(caller.monitor.shards.count(), |peer| peer.shards as usize);
    let shard = params.number("shard", 0..=shards - 1)?;
    if shard.is_some() && node.is_none() {
        return Err(ApiError::invalid("the parameter shard also needs node"));
    }
    merged(
        &caller,
        params,
        vec![shard.map_or(SeriesKey::Node, SeriesKey::Shard)],
        node,
    )
    .await
}

pub async fn of_topic(mut caller: Caller, name: &str, params: Params) -> ApiResult {
    let id = caller.topic(name, Operation::Describe).await?.id;
    merged(
        &caller,
        params,
        vec![SeriesKey::Topic(id), SeriesKey::TopicSize(id)],
        None,
    )
    .await
}

pub async fn of_group(caller: Caller, name: &str, params: Params) -> ApiResult {
    let (coordinator, group) = groups::find(&caller, name, false).await?;
    if !group
        .topics
        .iter()
        .all(|topic| caller.sees_topic(&topic.topic))
    {
        return Err(ApiError::forbidden(
            "the history of a group's lag needs Describe on all of its topics",
        ));
    }
    merged(
        &caller,
        params,
        vec![SeriesKey::Group(group.name)],
        Some(coordinator),
    )
    .await
}
