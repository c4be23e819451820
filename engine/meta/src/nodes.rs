//! Reads the metadata by [`NodeId`]. The fields of its types are public, and hold node IDs as `i32`.

use super::{Image, PartitionMeta, QuorumMember};
use millrace_base::node_id::NodeId;

impl QuorumMember {
    pub fn id(&self) -> NodeId {
        NodeId(self.node)
    }
}

impl PartitionMeta {
    /// `None` while the partition has no leader.
    pub fn leader_node(&self) -> Option<NodeId> {
        (self.leader >= 0).then_some(NodeId(self.leader))
    }

    pub fn is_led_by(&self, node: NodeId) -> bool {
        self.leader == node.0
    }

    pub fn has_replica(&self, node: NodeId) -> bool {
        self.replicas.contains(&node.0)
    }

    pub fn is_in_isr(&self, node: NodeId) -> bool {
        self.isr.contains(&node.0)
    }

    pub fn isr_nodes(&self) -> impl Iterator<Item = NodeId> + Clone + '_ {
        self.isr.iter().copied().map(NodeId)
    }

    pub fn replica_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.replicas.iter().copied().map(NodeId)
    }
}

impl Image {
    /// The node that has this image.
    pub fn local_node(&self) -> NodeId {
        NodeId(self.node_id)
    }

    pub fn member(&self, node: NodeId) -> Option<&QuorumMember> {
        self.members.iter().find(|member| member.id() == node)
    }

    /// The members of the metadata quorum, without the local node.
    pub fn other_members(&self) -> impl Iterator<Item = &QuorumMember> {
        self.members.iter().filter(|m| m.node != self.node_id)
    }

    /// Whether a node has been removed from the cluster.
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.operations.removed.contains(&node.0)
    }
}
