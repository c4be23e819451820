//! Counts offline and under-replicated partitions for the metrics.
//!
//! While the metadata quorum works, exactly one node counts each partition. A node without the quorum cannot trust its metadata,
//! and counts every replica on a node whose heartbeats it does not receive as offline.

use super::Replication;
use crate::replica::Replica;
use millrace_meta::PartitionMeta;
use millrace_types::node_id::NodeId;
use std::collections::BTreeSet;

/// The state of the partitions that this shard counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationHealth {
    /// Partitions that this node leads.
    pub led: u64,
    /// Partitions with replicas that are offline or outside the ISR. As in Kafka, those that a reassignment adds do not count.
    pub under_replicated: u64,
    /// Partitions with fewer live ISR members than `min.insync.replicas`.
    pub below_minimum: u64,
    /// Partitions without a live leader, or whose leader cannot serve.
    pub offline: u64,
    /// This node cannot reach the metadata quorum.
    pub is_isolated: bool,
}

/// The node that counts a partition: its leader, else its first live replica, else the live node with the lowest ID.
fn counting_node(partition: &PartitionMeta, live: &BTreeSet<NodeId>) -> Option<NodeId> {
    let mut candidates = [&partition.leader].into_iter().chain(&partition.replicas);
    let replica = candidates.find(|node| live.contains(node));
    replica.or(live.first()).copied()
}

/// Whether a leader waits for offline ISR members or for the bucket, has lost the end of its log, or is on a failed disk.
pub(crate) fn cannot_serve(leader: &Replica) -> bool {
    leader.completeness.is_verification_blocked()
        || leader.awaits_bucket()
        || leader.log.is_offline()
        || leader.log.status.has_disk_failed()
}

impl Replication {
    /// Scans all partitions. A single node counts only those that it leads and those that are offline.
    pub(crate) fn health(&self) -> ReplicationHealth {
        let metadata = self.shard.metadata();
        let image = self.shard.borrow_image();
        let mut health = ReplicationHealth {
            is_isolated: self.is_isolated() || metadata.is_isolated_observer(),
            ..ReplicationHealth::default()
        };
        if image.members.len() <= 1 {
            let replicas = self.shard.partitions().replicas();
            health.offline = replicas
                .iter()
                .filter(|replica| cannot_serve(replica))
                .count() as u64;
            let is_led = |partition: &PartitionMeta| partition.leader == image.node_id;
            for topic in image.topics() {
                health.led += self.shard.filter_owned(topic, is_led).count() as u64;
            }
            return health;
        }
        let node_id = image.node_id;
        let unreachable = if health.is_isolated || !metadata.reaches_majority() {
            metadata.unreachable_members()
        } else {
            Vec::new()
        };
        let is_live = |node: &NodeId| image.is_alive(*node) && !unreachable.contains(node);
        let nodes = image.brokers.iter().map(|broker| broker.id);
        let live: BTreeSet<NodeId> = nodes.filter(is_live).chain([node_id]).collect();
        let is_ours = |partition: &PartitionMeta| counting_node(partition, &live) == Some(node_id);
        for topic in image.topics() {
            for id in self.shard.filter_owned(topic, is_ours) {
                let partition = &topic.partitions[id.index as usize];
                let in_sync = partition.isr.iter().filter(|node| live.contains(node));
                let in_sync = in_sync.count();
                let leads = partition.leader == node_id;
                let replica = self.shard.partitions().find(id);
                let serves = leads && !replica.is_some_and(|replica| cannot_serve(&replica));
                health.led += u64::from(leads);
                health.offline += u64::from(!serves);
                health.under_replicated += u64::from(in_sync < partition.original().len());
                health.below_minimum += u64::from(in_sync < topic.min_isr(partition));
            }
        }
        health
    }
}
