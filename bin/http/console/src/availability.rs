//! Which nodes are online, and what that means for the partitions.

use millrace_http_monitor::status::NodeStatus;
use millrace_meta::{Image, PartitionMeta, Topic};
use millrace_types::node_id::NodeId;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Offline,
    BelowMinimum,
    UnderReplicated,
}

#[derive(Default, Serialize)]
pub struct PartitionCounts {
    total: usize,
    /// Without a leader that can serve.
    offline: usize,
    /// Includes `below_minimum`.
    under_replicated: usize,
    below_minimum: usize,
    reassigning: usize,
}

pub struct Availability<'a> {
    image: &'a Image,
    statuses: &'a BTreeMap<NodeId, NodeStatus>,
    online: BTreeSet<NodeId>,
    is_isolated: bool,
}

impl<'a> Availability<'a> {
    /// `statuses` has the nodes that have responded.
    pub fn new(image: &'a Image, statuses: &'a BTreeMap<NodeId, NodeStatus>) -> Availability<'a> {
        let is_isolated = statuses.get(&image.node_id).is_some_and(|own| own.isolated);
        // Without a quorum no node is fenced, so the metadata does not show which are offline.
        let is_online =
            |node: &NodeId| image.is_alive(*node) && (!is_isolated || statuses.contains_key(node));
        let nodes = image.brokers.iter().map(|broker| broker.id);
        Availability {
            image,
            statuses,
            online: nodes.filter(is_online).collect(),
            is_isolated,
        }
    }

    pub fn is_online(&self, node: NodeId) -> bool {
        self.online.contains(&node)
    }

    /// The worst fault that the metadata shows.
    pub fn fault(&self, topic: &Topic, meta: &PartitionMeta) -> Option<Fault> {
        let in_sync = meta
            .isr
            .iter()
            .filter(|node| self.is_online(**node))
            .count();
        if !self.is_online(meta.leader) {
            Some(Fault::Offline)
        } else if in_sync < topic.min_isr(meta) {
            Some(Fault::BelowMinimum)
        } else {
            (in_sync < meta.original().len()).then_some(Fault::UnderReplicated)
        }
    }

    /// Also returns the number of partitions that each online node leads.
    pub fn count(&self) -> (PartitionCounts, BTreeMap<NodeId, usize>) {
        let (mut counts, mut leaders) = (PartitionCounts::default(), BTreeMap::new());
        for topic in self.image.topics() {
            for meta in &topic.partitions {
                let fault = self.fault(topic, meta);
                counts.total += 1;
                counts.reassigning += usize::from(meta.reassignment.is_some());
                if fault == Some(Fault::Offline) {
                    counts.offline += 1;
                    continue;
                }
                *leaders.entry(meta.leader).or_default() += 1;
                counts.under_replicated += usize::from(fault.is_some());
                counts.below_minimum += usize::from(fault == Some(Fault::BelowMinimum));
            }
        }
        let statuses = self.statuses.values();
        let blocked: usize = statuses
            .filter_map(|status| status.blocked_partitions)
            .sum();
        // The nodes' counts are a little older than the metadata.
        counts.offline = counts.total.min(counts.offline + blocked);
        (counts, leaders)
    }

    /// What to do about an offline node. Names only the commands that would succeed.
    pub fn advice(&self, node: NodeId) -> String {
        let operations = &self.image.operations;
        if self.is_isolated {
            return "Start the node. No node can be replaced or removed until the metadata quorum has a majority again.".to_owned();
        }
        if let Some(departure) = operations.departures.get(&node).filter(|one| one.removes) {
            let state = departure.state(self.image.summary().load(node).replicas);
            return format!("It is {state}. `millrace cluster moves` shows what that waits for.");
        }
        let partitions = self.image.topics().flat_map(|topic| &topic.partitions);
        let targets = partitions
            .map(PartitionMeta::target)
            .filter(|to| to.contains(&node));
        let needed = targets.map(<[NodeId]>::len).max().unwrap_or(0);
        let left = self
            .online
            .iter()
            .filter(|other| !operations.is_departing(**other))
            .count();
        let replace = format!("`millrace cluster replace {node} --by NEW`");
        if needed <= left {
            format!(
                "Start the node. If its machine is gone, run {replace} or `millrace cluster remove {node}`."
            )
        } else {
            format!(
                "Start the node. If its machine is gone, start a new node with `--cluster-seeds`, and run {replace}. \
                 The other online nodes are too few for {needed} replicas."
            )
        }
    }
}
