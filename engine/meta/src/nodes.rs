//! Queries of the metadata about one node.

use super::{Image, PartitionMeta, QuorumMember};
use millrace_types::node_id::NodeId;

impl PartitionMeta {
    /// `None` while the partition has no leader.
    pub fn leader_node(&self) -> Option<NodeId> {
        (self.leader != NodeId::NONE).then_some(self.leader)
    }

    pub fn is_led_by(&self, node: NodeId) -> bool {
        self.leader == node
    }

    pub fn has_replica(&self, node: NodeId) -> bool {
        self.replicas.contains(&node)
    }

    pub fn is_in_isr(&self, node: NodeId) -> bool {
        self.isr.contains(&node)
    }
}

impl Image {
    pub fn member(&self, node: NodeId) -> Option<&QuorumMember> {
        self.members.iter().find(|member| member.node == node)
    }

    /// The members of the metadata quorum, without the local node.
    pub fn other_members(&self) -> impl Iterator<Item = &QuorumMember> {
        self.members.iter().filter(|m| m.node != self.node_id)
    }

    /// Whether a node has been removed from the cluster.
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.operations.removed.contains(&node)
    }
}
