//! Checks that deleted users and replaced passwords stop working.
//!
//! At some point between request and response, the node's metadata must have held the client's credentials. So a connection is not served
//! after its node has applied the change, and authentication fails only if some state rejects the credentials.

use super::{Check, Violation};
use crate::sim::security::{SecurityState, UserCredentials};
use millrace_types::node_id::NodeId;

const NAME: &str = "a login ends with its password";

pub fn on_served(login: &UserCredentials, node: NodeId, states: &[SecurityState]) -> Check {
    if states.iter().any(|state| state.admits(login)) {
        return Ok(());
    }
    let user = &login.user;
    let what = format!("node {node} serves {user}, whose login is over");
    Err(Violation::new(NAME, what))
}

pub fn on_login(
    login: &UserCredentials,
    node: NodeId,
    is_let_in: bool,
    states: &[SecurityState],
) -> Check {
    if states.iter().any(|state| state.admits(login) == is_let_in) {
        return Ok(());
    }
    let verdict = if is_let_in { "lets in" } else { "refuses" };
    let what = format!("node {node} {verdict} {}, wrongly", login.user);
    Err(Violation::new(NAME, what))
}

/// The password was replaced some time ago.
pub fn on_idle(login: &UserCredentials, node: NodeId, is_put_out: bool) -> Check {
    if is_put_out {
        return Ok(());
    }
    let what = format!("node {node} keeps a connection of {}", login.user);
    Err(Violation::new(NAME, what))
}

/// When things have calmed down.
pub fn on_outdated(login: &UserCredentials, node: NodeId, is_let_in: bool) -> Check {
    if !is_let_in {
        return Ok(());
    }
    let what = format!("node {node} lets in {} with an old password", login.user);
    Err(Violation::new(NAME, what))
}
