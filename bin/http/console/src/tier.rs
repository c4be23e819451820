//! Tiered storage in the console: a topic's figures, and the nodes' problems.

use super::caller::Caller;
use millrace_http_monitor::status::NodeStatus;
use millrace_http_monitor::tier::GetTier;
use millrace_tier::status::TopicStatus;
use millrace_types::node_id::NodeId;
use serde::Serialize;
use std::collections::BTreeMap;

/// A figure is `None` unless it is known for every partition.
#[derive(Serialize)]
pub struct TierFigures {
    remote_bytes: Option<u64>,
    pending_bytes: Option<u64>,
}

/// `None` if no node reports the topic as tiered.
pub async fn figures(caller: &Caller, topic: &str, partitions: usize) -> Option<TierFigures> {
    let responses = caller
        .monitor
        .call_all(
            &caller.image,
            GetTier {
                topic: Some(topic.to_owned()),
            },
        )
        .await;
    let mut total = TopicStatus::default();
    responses
        .by_node
        .values()
        .filter_map(|status| status.topics.get(topic))
        .for_each(|part| total.merge(part));
    let is_known = total.partitions == partitions as u64 && total.unknown_partitions == 0;
    (total.partitions > 0).then_some(TierFigures {
        remote_bytes: is_known.then_some(total.remote_bytes),
        pending_bytes: is_known.then_some(total.pending_bytes),
    })
}

/// The first problem of each node that has any.
pub async fn problems(
    caller: &Caller,
    statuses: &BTreeMap<NodeId, NodeStatus>,
) -> Vec<(NodeId, String)> {
    let nodes = statuses
        .iter()
        .filter(|(_, status)| status.tier_problems > Some(0))
        .map(|(node, _)| *node);
    let requests = BTreeMap::from_iter(nodes.map(|node| (node, GetTier { topic: None })));
    // Problems name topics.
    if !caller
        .image
        .topics()
        .all(|topic| caller.sees_topic(&topic.name))
    {
        return Vec::from_iter(requests.into_keys().map(|node| {
            (
                node,
                "reading the cause needs Describe on all topics".to_owned(),
            )
        }));
    }
    let responses = caller.monitor.call_each(requests).await;
    let known = responses
        .by_node
        .into_iter()
        .filter_map(|(node, status)| Some((node, status.problems.into_iter().next()?)));
    known
        .chain(
            responses
                .failures
                .into_iter()
                .map(|(node, why)| (node, why.0)),
        )
        .collect()
}
