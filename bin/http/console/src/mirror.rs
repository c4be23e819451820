//! Mirrors in the console: the nodes' problems.

use super::caller::Caller;
use millrace_http_monitor::mirror::GetMirrorProblem;
use millrace_http_monitor::status::NodeStatus;
use std::collections::BTreeMap;

/// One problem of each node that has any.
pub async fn problems(caller: &Caller, statuses: &BTreeMap<i32, NodeStatus>) -> Vec<(i32, String)> {
    let has_problems =
        |status: &NodeStatus| status.mirroring.is_some_and(|summary| summary.problems > 0);
    let nodes = statuses
        .iter()
        .filter(|(_, status)| has_problems(status))
        .map(|(node, _)| *node);
    // Problems name topics.
    if !caller
        .image
        .topics()
        .all(|topic| caller.sees_topic(&topic.name))
    {
        return nodes
            .map(|node| {
                (
                    node,
                    "a mirror; reading the cause needs Describe on all topics".to_owned(),
                )
            })
            .collect();
    }
    let responses = caller
        .monitor
        .call_each(nodes.map(|node| (node, GetMirrorProblem {})).collect())
        .await;
    let known = responses
        .by_node
        .into_iter()
        .filter_map(|(node, problem)| Some((node, problem?)));
    known
        .chain(
            responses
                .failures
                .into_iter()
                .map(|(node, why)| (node, format!("a mirror: {}", why.0))),
        )
        .collect()
}
