//! When this node saw the others go offline.
//!
//! The controller records an outage only after ten seconds, and cannot do so without a quorum.

use super::{Monitor, lock};
use millrace_meta::Image;
use millrace_plumbing::time::wall_ms;
use millrace_rt::Class;
use millrace_types::node_id::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Outages {
    /// The nodes that were online at the latest observation.
    online: BTreeSet<NodeId>,
    /// Lacks the nodes that have been offline since this node started.
    since_ms: BTreeMap<NodeId, i64>,
}

impl Outages {
    fn observe(
        &mut self,
        online: BTreeSet<NodeId>,
        image_has: impl Fn(NodeId) -> bool,
        now_ms: i64,
    ) {
        let gone = self.online.difference(&online);
        self.since_ms.extend(gone.map(|node| (*node, now_ms)));
        self.since_ms
            .retain(|node, _| image_has(*node) && !online.contains(node));
        self.online = online;
    }
}

impl Monitor {
    /// Since when a node that is offline has been so; `None` if this node has started since and the controller has no record.
    pub fn offline_since_ms(&self, image: &Image, node: NodeId) -> Option<i64> {
        let recorded = image.operations.outages.get(&node);
        recorded
            .map(|outage| outage.since_ms)
            .or_else(|| lock(&self.outages).since_ms.get(&node).copied())
    }
}

pub(super) async fn watch(monitor: Arc<Monitor>) {
    loop {
        monitor.sleep_seconds(1).await;
        let view = monitor
            .shards
            .run(0, Class::Background, |gateway| async move {
                let engine = gateway.engine();
                // An isolated node never learns that the others were fenced.
                let unreachable = engine
                    .is_isolated()
                    .then(|| engine.metadata.unreachable_members());
                (engine.image(), unreachable.unwrap_or_default())
            });
        match view.await {
            Ok((image, unreachable)) => {
                let nodes = image.brokers.iter().map(|broker| broker.id);
                let online = nodes.filter(|id| image.is_alive(*id) && !unreachable.contains(id));
                let exists = |node| image.broker(node).is_some();
                lock(&monitor.outages).observe(online.collect(), exists, wall_ms());
            }
            Err(error) => tracing::debug!(%error, "skipping a check for offline nodes"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_lasts_from_its_first_observation_until_the_node_returns_or_is_removed() {
        let mut outages = Outages::default();
        let mut observe = |online: &[i32], nodes: i32, now_ms| {
            outages.observe(
                online.iter().copied().map(NodeId).collect(),
                |id| id.0 <= nodes,
                now_ms,
            );
            Vec::from_iter(outages.since_ms.iter().map(|(node, ms)| (node.0, *ms)))
        };
        assert_eq!(observe(&[1, 2, 3], 4, 10), [], "node 4 was never online");
        assert_eq!(observe(&[1, 2], 4, 20), [(3, 20)]);
        assert_eq!(observe(&[1], 4, 30), [(2, 30), (3, 20)]);
        assert_eq!(observe(&[1, 2], 4, 40), [(3, 20)]);
        assert_eq!(observe(&[1, 2], 2, 50), []);
    }
}
