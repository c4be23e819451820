//! Mirrors in the console: their problems.

use super::caller::Caller;
use millrace_engine::mirror::status::MirroringStatus;
use millrace_http_monitor::mirror::GetMirrorProblems;
use millrace_http_monitor::status::NodeStatus;
use millrace_types::node_id::NodeId;
use std::collections::BTreeMap;

/// A sentence for each mirror that has a problem on any node, and the warnings of the nodes that did not respond.
pub async fn problems(
    caller: &Caller,
    statuses: &BTreeMap<NodeId, NodeStatus>,
) -> (Vec<String>, Vec<String>) {
    let has_problems =
        |status: &NodeStatus| status.mirroring.is_some_and(|summary| summary.problems > 0);
    let nodes = statuses.iter().filter(|(_, status)| has_problems(status));
    let requests = BTreeMap::from_iter(nodes.map(|(node, _)| (*node, GetMirrorProblems {})));
    // Problems name topics.
    let sees_all = || {
        caller
            .image
            .topics()
            .all(|topic| caller.sees_topic(&topic.name))
    };
    if !requests.is_empty() && !sees_all() {
        let sentence = "A mirror has a problem; reading the cause needs Describe on all topics";
        return (vec![sentence.to_owned()], Vec::new());
    }
    let responses = caller.monitor.call_each(requests).await;
    let (warnings, mut merged) = (responses.warnings(), MirroringStatus::default());
    responses
        .by_node
        .into_values()
        .for_each(|status| merged.merge(status));
    let sentences = merged.mirrors.iter().filter_map(|(name, mirror)| {
        Some(match &mirror.problems[..] {
            [] => return None,
            [only] => format!("Mirror {name} has a problem: {only}"),
            all @ [first, ..] => {
                format!("Mirror {name} has {} problems, such as: {first}", all.len())
            }
        })
    });
    (sentences.collect(), warnings)
}
