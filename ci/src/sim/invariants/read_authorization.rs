//! Checks that a client learns nothing about a topic that it is not authorized for.
//!
//! At some point between request and response, the node's metadata must have authorized the response. No stricter rule holds: a node
//! authorizes by the changes that it has applied, however far it lags, and a waiting fetch keeps its initial permissions, as in Kafka. Any
//! error code except the denial reveals whether the topic exists, and so needs authorization too.

use super::{Check, Violation};
use crate::sim::security::SecurityState;
use millrace_meta::access::Operation;

const NAME: &str = "a refused client sees nothing";

pub fn on_response(
    user: &str,
    operation: Operation,
    topic: &str,
    code: i16,
    states: &[SecurityState],
) -> Check {
    let allows = |state: &SecurityState| state.allows(user, operation, topic);
    if states.iter().any(allows) {
        return Ok(());
    }
    let what = format!("{user} has no right to {operation:?} {topic}, and is answered {code}");
    Err(Violation::new(NAME, what))
}
