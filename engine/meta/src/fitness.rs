//! The fitness of nodes: which disks and links fail to complete their work although the nodes send heartbeats.
//!
//! Fitness is never stored. It is evidence for the [ISR policy](super::isr_policy), which limits what a wrong verdict can cost.

use super::isr_policy::Fault;
use super::unreplicated::Unreplicated;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use millrace_types::owner::shard_of;
use std::collections::{BTreeMap, BTreeSet};

/// A latency is a fault only at this multiple of what it is compared with.
pub const OUTLIER_FACTOR: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFault {
    /// Flushes complete, so the node can still hand over.
    Slow,
    Stalled,
}

/// A node's own measurements, sent with its heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FitnessReport {
    pub has_controller: bool,
    /// The records that the node sends and receives, in KiB per second.
    pub network_load_kib: u32,
    /// The reads and writes of the busiest disk, in KiB per second.
    pub disk_load_kib: u32,
    /// The recent latency of the slowest disk; 0 if all are idle.
    pub flush_ms: u32,
    /// The stalled shards whose wait is too long for a pause.
    pub hung_shards: Vec<i32>,
    /// The followers of this node's leaders that lack `acks=1` records.
    pub unreplicated: Unreplicated,
    /// The fault of each shard's disk; empty if no disk has one.
    pub shard_faults: Vec<Option<DiskFault>>,
    /// The members whose heartbeats do not arrive.
    pub silent: Vec<NodeId>,
    /// The members to which the link is much slower than it was, loses packets or keeps going down.
    pub slow_links: Vec<NodeId>,
    /// On the connection that carries this report.
    pub lost_segments: u32,
}

/// The faults of the nodes whose heartbeats reach this node, and its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterFitness {
    /// By node and shard. Has only nodes with a fault.
    pub shard_faults: BTreeMap<NodeId, Vec<Option<DiskFault>>>,
    /// By sender and receiver.
    pub broken_links: BTreeSet<(NodeId, NodeId)>,
    /// The nodes with a broken link to the controller. Their metadata may be stale.
    pub detached: BTreeSet<NodeId>,
    /// By the reporting node and its peer.
    pub slow_links: BTreeSet<(NodeId, NodeId)>,
    /// The nodes to which several others report a slow link.
    pub slow_nodes: BTreeSet<NodeId>,
    /// By node and shard, the disk stalls that are too long for a pause.
    pub hung: BTreeSet<(NodeId, usize)>,
    /// The nodes that may only have paused, if their followers lack `acks=1` records.
    pub paused: BTreeMap<NodeId, Unreplicated>,
}

impl ClusterFitness {
    pub fn has_faults(&self) -> bool {
        !self.shard_faults.is_empty()
            || !self.broken_links.is_empty()
            || !self.slow_links.is_empty()
    }

    pub fn disk_fault(&self, node: NodeId, partition: PartitionId) -> Option<DiskFault> {
        let by_shard = self.shard_faults.get(&node)?;
        by_shard[shard_of(partition, by_shard.len())]
    }

    pub fn are_linked(&self, a: NodeId, b: NodeId) -> bool {
        !self.broken_links.contains(&(a, b)) && !self.broken_links.contains(&(b, a))
    }

    pub fn is_link_slow(&self, a: NodeId, b: NodeId) -> bool {
        self.slow_links.contains(&(a, b)) || self.slow_links.contains(&(b, a))
    }

    fn is_network_fit(&self, node: NodeId) -> bool {
        !self.detached.contains(&node) && !self.slow_nodes.contains(&node)
    }

    /// Whether `node` has a link to every node that is not detached.
    pub fn reaches_all_leaders(&self, node: NodeId) -> bool {
        let mut links = self.broken_links.iter().flat_map(|(a, b)| [(a, b), (b, a)]);
        !links.any(|(own, other)| *own == node && !self.detached.contains(other))
    }

    pub fn is_node_fit(&self, node: NodeId) -> bool {
        !self.shard_faults.contains_key(&node) && self.is_network_fit(node)
    }

    /// May repeat a node.
    pub fn unfit_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.shard_faults
            .keys()
            .chain(&self.detached)
            .chain(&self.slow_nodes)
            .copied()
    }

    /// The worst fault that affects a replica whichever node leads.
    pub fn fault(&self, node: NodeId, partition: PartitionId) -> Option<Fault> {
        let shard = || shard_of(partition, self.shard_faults[&node].len());
        match self.disk_fault(node, partition) {
            Some(DiskFault::Stalled) if self.hung.contains(&(node, shard())) => {
                Some(Fault::HungDisk)
            }
            Some(DiskFault::Stalled) => Some(Fault::StalledDisk),
            _ if self.detached.contains(&node) => Some(Fault::Detached),
            Some(DiskFault::Slow) => Some(Fault::SlowDisk),
            None => self.slow_nodes.contains(&node).then_some(Fault::SlowLink),
        }
    }

    pub fn link_fault(&self, a: NodeId, b: NodeId) -> Option<Fault> {
        let broken = (!self.are_linked(a, b)).then_some(Fault::BrokenLink);
        broken.or(self.is_link_slow(a, b).then_some(Fault::SlowLink))
    }

    pub fn can_follow(&self, node: NodeId, leader: NodeId, partition: PartitionId) -> bool {
        self.fault(node, partition).is_none() && self.are_linked(node, leader)
    }
}
