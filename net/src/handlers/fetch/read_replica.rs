//! Chooses the replica that a consumer with a `client.rack` fetches from (KIP-392).

use crate::service::Service;
use millrace_engine::api::Tiering;
use millrace_meta::{FeatureLevel, Image, PartitionMeta};
use millrace_types::node_id::NodeId;
use millrace_types::{Offset, PartitionId};

/// A consumer that followers may serve.
pub(super) struct RackedConsumer {
    rack: String,
    /// Nodes that are probably down, though not fenced yet.
    unreachable: Vec<NodeId>,
    tiering: Tiering,
}

impl RackedConsumer {
    /// `None` if only leaders serve this consumer. A node without contact to the controller cannot tell whether it is still in an ISR.
    pub(super) fn of(service: &Service, image: &Image, rack: &str) -> Option<RackedConsumer> {
        let applies = !rack.is_empty()
            && image.feature_level >= FeatureLevel::V3
            && image.broker_config.selects_replicas_by_rack
            && !service.engine.is_isolated();
        applies.then(|| RackedConsumer {
            rack: rack.to_string(),
            unreachable: service.engine.broken_links(),
            tiering: service.engine.tiering(),
        })
    }

    /// The ISR member in the consumer's rack, if this node leads the partition from another rack. The choice is stable, so the consumer
    /// does not alternate between followers. Only the leader reads from tiered storage.
    pub(super) fn preferred_follower(
        &self,
        image: &Image,
        id: PartitionId,
        meta: &PartitionMeta,
        offset: Offset,
    ) -> Option<NodeId> {
        let is_near = |node: NodeId| {
            image
                .broker(node)
                .is_some_and(|broker| broker.rack.as_deref() == Some(&self.rack))
        };
        if meta.leader != image.node_id
            || is_near(meta.leader)
            || self.tiering.is_remote(id, offset)
        {
            return None;
        }
        let is_usable = |node: &&NodeId| {
            meta.isr.contains(node) && image.is_alive(**node) && !self.unreachable.contains(node)
        };
        let near: Vec<NodeId> = meta
            .replicas
            .iter()
            .filter(is_usable)
            .copied()
            .filter(|node| is_near(*node))
            .collect();
        near.get(id.index as usize % near.len().max(1)).copied()
    }
}
