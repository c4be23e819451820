//! Checks that all nodes converge on the confirmed ACLs, for every user, operation and topic.

use super::{Check, Violation};
use millrace_meta::access::Operation;
use millrace_types::node_id::NodeId;

const NAME: &str = "every node decides by the last rules";

/// `found` is the node's authorization decision, or `None` if the node never responded.
pub fn on_decision(
    node: NodeId,
    user: &str,
    operation: Operation,
    topic: &str,
    expected: bool,
    found: Option<bool>,
) -> Check {
    if found == Some(expected) {
        return Ok(());
    }
    let what = format!(
        "may {user} {operation:?} {topic}: {expected} by the last rules, {found:?} on node {node}"
    );
    Err(Violation::new(NAME, what))
}
