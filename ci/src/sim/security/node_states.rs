//! Tracks the users and ACLs on each node over time, to find the states that may have authorized a request.
//!
//! A state is recorded before the next change to the same user or ACL starts, so none is missed.

use super::{HASH, UserCredentials};
use millrace_engine::api::Broker;
use millrace_meta::access::{Acl, Acls, Operation, Pattern, Resource};
use millrace_types::credentials::Users;
use millrace_types::node_id::NodeId;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The users and ACLs at one metadata version.
#[derive(Clone)]
pub struct SecurityState {
    acls: Arc<Acls>,
    users: Arc<Users>,
}

impl SecurityState {
    pub fn allows(&self, user: &str, operation: Operation, topic: &str) -> bool {
        allows(self.acls.iter(), user, operation, topic)
    }

    /// Whether somebody may log in like this, or stay logged in.
    pub fn admits(&self, login: &UserCredentials) -> bool {
        let user = self.users.get(&login.user);
        let keys = user.and_then(|user| user.keys.get(&HASH));
        keys.is_some_and(|keys| keys.stored_key == login.stored_key)
    }

    pub fn has_acl(&self, rule: &Acl) -> bool {
        self.acls.contains(rule)
    }

    pub fn has_user(&self, name: &str) -> bool {
        self.users.contains_key(name)
    }
}

/// What rules say of a user and a topic, found without the index that the broker judges by.
pub fn allows<'a>(
    rules: impl Iterator<Item = &'a Acl>,
    user: &str,
    operation: Operation,
    topic: &str,
) -> bool {
    let principal = format!("User:{user}");
    let is_about = |rule: &&Acl| {
        let is_named = match rule.pattern {
            Pattern::Literal => rule.name == topic,
            Pattern::Prefixed => topic.starts_with(&rule.name),
        };
        let is_for = rule.principal == principal || rule.principal == "User:*";
        rule.resource == Resource::Topic && is_named && is_for
    };
    let mut is_allowed = false;
    for rule in rules.filter(is_about) {
        let is_same = rule.operation == operation;
        if !rule.allows && is_same {
            return false;
        }
        // Who may read or write sees the topic, too.
        is_allowed |= rule.allows && (is_same || operation == Operation::Describe);
    }
    is_allowed
}

struct Node {
    /// By shard; empty while it does not run.
    shards: Vec<Broker>,
    /// The last change that it is known to have applied, in any of its lives.
    newest: u64,
}

/// A node's metadata version just before a request was sent.
#[derive(Clone, Copy, Debug)]
pub struct RequestStart {
    node: NodeId,
    /// The last change that all shards of the node had applied.
    version: u64,
}

#[derive(Default)]
pub struct NodeStates {
    nodes: RefCell<BTreeMap<NodeId, Node>>,
    /// By the last change in them.
    states: RefCell<BTreeMap<u64, SecurityState>>,
}

impl NodeStates {
    pub fn on_node_start(&self, node: NodeId, shards: Vec<Broker>) {
        let mut nodes = self.nodes.borrow_mut();
        let newest = nodes.get(&node).map_or(0, |before| before.newest);
        nodes.insert(node, Node { shards, newest });
    }

    pub fn on_node_stop(&self, node: NodeId) {
        self.sample();
        let gone = self.nodes.borrow_mut().get_mut(&node).map(|node| {
            // Dropped when nothing is borrowed any more.
            std::mem::take(&mut node.shards)
        });
        drop(gone);
    }

    /// Records the current state of every node.
    fn sample(&self) {
        let mut states = self.states.borrow_mut();
        for node in self.nodes.borrow_mut().values_mut() {
            for shard in &node.shards {
                let image = shard.image();
                node.newest = node.newest.max(image.version);
                states
                    .entry(image.version)
                    .or_insert_with(|| SecurityState {
                        acls: image.acls.clone(),
                        users: image.users.clone(),
                    });
            }
        }
    }

    /// The nodes that run.
    pub fn nodes(&self) -> Vec<NodeId> {
        let nodes = self.nodes.borrow();
        let running = nodes.iter().filter(|(_, node)| !node.shards.is_empty());
        running.map(|(node, _)| *node).collect()
    }

    /// The leader of a topic's one partition, as the node with the newest metadata knows it.
    pub fn leader(&self, topic: &str) -> Option<NodeId> {
        let nodes = self.nodes.borrow();
        let first = nodes.values().filter_map(|node| node.shards.first());
        let newest = first.map(Broker::image).max_by_key(|image| image.version)?;
        newest.topic(topic)?.partitions.first()?.leader_node()
    }

    /// Now, for a request to this node.
    pub fn since(&self, node: NodeId) -> RequestStart {
        self.sample();
        let nodes = self.nodes.borrow();
        let shards = nodes.get(&node).map(|node| node.shards.iter());
        let version = shards.and_then(|all| all.map(|shard| shard.image().version).min());
        RequestStart {
            node,
            // A request to a node that does not run is never answered.
            version: version.unwrap_or(0),
        }
    }

    /// Everything that a node may have judged a request by that was sent since, and is answered by now.
    pub fn until_now(&self, since: RequestStart) -> Vec<SecurityState> {
        self.sample();
        let newest = self.nodes.borrow().get(&since.node).map(|node| node.newest);
        let range = since.version..=newest.unwrap_or(0).max(since.version);
        let states = self.states.borrow();
        states
            .range(range)
            .map(|(_, state)| state.clone())
            .collect()
    }

    /// Whether some node knows of a change.
    pub fn is_known(&self, has_it: impl Fn(&SecurityState) -> bool) -> bool {
        self.sample();
        let nodes = self.nodes.borrow();
        let states = self.states.borrow();
        let mut running = nodes.values().filter(|node| !node.shards.is_empty());
        running.any(|node| states.get(&node.newest).is_some_and(&has_it))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_wins_and_reading_shows_a_topic() {
        let rule = |principal: &str, operation, pattern, name: &str, allows| Acl {
            resource: Resource::Topic,
            pattern,
            name: name.to_string(),
            principal: format!("User:{principal}"),
            host: "*".to_string(),
            operation,
            allows,
        };
        let rules = [
            rule("ann", Operation::Read, Pattern::Prefixed, "a-", true),
            rule("*", Operation::Read, Pattern::Literal, "a-2", false),
        ];
        let may = |user, operation, topic| allows(rules.iter(), user, operation, topic);
        assert!(may("ann", Operation::Read, "a-1") && may("ann", Operation::Describe, "a-1"));
        assert!(!may("ann", Operation::Read, "a-2") && may("ann", Operation::Describe, "a-2"));
        assert!(!may("ann", Operation::Write, "a-1") && !may("bob", Operation::Read, "a-1"));
        assert!(!may("ann", Operation::Read, "b"));
    }
}
