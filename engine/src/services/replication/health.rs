//! Owns what an operator is told of the partitions that this shard has a replica of.
//! Does not know how it is shown.
//! Invariant: each partition is counted by one node: by its leader, or without one by its first replica.

use super::Replication;
use crate::meta::PartitionMeta;

/// How partitions are, as far as this shard counts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationHealth {
    /// Partitions that this node leads.
    pub led: u64,
    /// Partitions with replicas that are not in sync.
    pub under_replicated: u64,
    /// Partitions with fewer replicas in sync and alive than `acks=all` takes.
    pub below_minimum: u64,
    /// Partitions without a leader, or whose leader waits for offline ISR members after a restart.
    pub offline: u64,
    /// This node reaches no majority of the cluster.
    pub is_isolated: bool,
}

impl Replication {
    /// Looks at all partitions; a node that is alone has nothing to tell.
    pub(crate) fn health(&self) -> ReplicationHealth {
        let image = self.shard.borrow_image();
        let mut health = ReplicationHealth {
            is_isolated: self.state().is_isolated.get(),
            ..ReplicationHealth::default()
        };
        if image.members.len() <= 1 {
            return health;
        }
        let us = image.node_id;
        let is_ours = |p: &PartitionMeta| match p.leader {
            -1 => p.replicas.first() == Some(&us),
            leader => leader == us,
        };
        for topic in image.topics() {
            for id in self.shard.select(topic, is_ours) {
                let partition = &topic.partitions[id.index as usize];
                let alive = partition.isr.iter().filter(|node| image.is_alive(**node));
                let needed = topic.min_isr(partition);
                health.led += u64::from(partition.leader == us);
                let replica = self.shard.partitions().find(id);
                let is_blocked = replica.is_some_and(|replica| replica.is_verification_blocked());
                health.offline += u64::from(partition.leader == -1 || is_blocked);
                health.under_replicated +=
                    u64::from(partition.isr.len() < partition.replicas.len());
                health.below_minimum += u64::from(alive.count() < needed);
            }
        }
        health
    }
}
