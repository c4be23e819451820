//! Checks that only authorized users append records, and that a denied batch is never stored.
//!
//! At some point between request and response, the node's metadata must have allowed the write. Without a response any later state counts
//! too, because the request may have been delayed.

use super::{Check, Violation};
use crate::sim::security::{SecurityState, UserWrite};
use millrace_meta::access::Operation;

const NAME: &str = "only who may write does";

pub fn on_response(user: &str, topic: &str, code: i16, states: &[SecurityState]) -> Check {
    let allows = |state: &SecurityState| state.allows(user, Operation::Write, topic);
    if states.iter().any(allows) {
        return Ok(());
    }
    let what = format!("{user} has no right to write to {topic}, and is answered {code}");
    Err(Violation::new(NAME, what))
}

/// A batch is in a topic. `states` are all that its node had since it was sent.
pub fn on_found(
    topic: &str,
    offset: i64,
    write: Option<&UserWrite>,
    states: &[SecurityState],
) -> Check {
    let refused = |what: String| Err(Violation::new(NAME, format!("{topic}-{offset}: {what}")));
    let Some(write) = write else {
        return refused("nobody sent it".to_string());
    };
    let allows = |state: &SecurityState| state.allows(&write.user, Operation::Write, topic);
    if write.is_denied || write.topic != topic || !states.iter().any(allows) {
        return refused(format!("{write:?} was appended"));
    }
    Ok(())
}
