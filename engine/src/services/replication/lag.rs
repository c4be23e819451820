//! Measures for how long each follower in the ISR has not caught up with its leader.
//!
//! Under load no follower ever has the leader's latest record. As in Kafka, it counts as caught up if it has what the leader had a
//! moment ago: there at its previous fetch, here at the previous check.

use crate::node_id::NodeId;
use crate::replica::Replica;
use crate::rt::Mono;
use crate::shard::FixedMap;
use crate::types::{LeaderEpoch, Offset, PartitionId};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

#[derive(Default)]
pub(super) struct FollowerLag {
    /// The leader's durable end at the last check, where a follower was below it.
    log_ends: FixedMap<(PartitionId, LeaderEpoch), Offset>,
    /// By node: the first of the consecutive checks at which it had not caught up.
    behind_since: FixedMap<(PartitionId, LeaderEpoch, NodeId), Mono>,
}

impl FollowerLag {
    pub fn check(&mut self, replicas: &[Rc<Replica>], now: Mono) {
        let previous = std::mem::take(self);
        for replica in replicas {
            let (id, epoch) = (replica.id, replica.leader_epoch());
            for (node, end) in replica.isr().lagging_followers() {
                self.log_ends.insert((id, epoch), replica.log.durable_end());
                let expected = previous.log_ends.get(&(id, epoch)).copied();
                if end < expected.unwrap_or(replica.epoch_start()) {
                    let since = previous.behind_since.get(&(id, epoch, node));
                    self.behind_since
                        .insert((id, epoch, node), since.copied().unwrap_or(now));
                }
            }
        }
    }

    /// The nodes that had not caught up on some partition at the last check.
    pub fn lagging_nodes(&self) -> BTreeSet<i32> {
        self.behind_since.keys().map(|(.., node)| node.0).collect()
    }

    /// For how long a follower has not caught up.
    pub fn of(&self, replica: &Replica, node: NodeId, now: Mono) -> Duration {
        let since = self
            .behind_since
            .get(&(replica.id, replica.leader_epoch(), node));
        since.map_or(Duration::ZERO, |since| now - *since)
    }
}
