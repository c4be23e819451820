//! Takes the replicas on a failed disk out of replication: they end their subscriptions, resign and leave the ISR.
//!
//! The last live ISR member stays, and remains the leader in the metadata. Its log is the only complete one, so the partition is
//! unavailable until the node restarts with that disk.

use super::wire::{SubscribeResponse, SubscribeStatus};
use crate::replica::Replica;
use crate::shard::Shard;
use millrace_meta::PartitionChange;
use millrace_types::node_id::NodeId;
use std::rc::Rc;

/// The most replicas that leave the ISR in one metadata command.
const CHANGES_MAX: usize = 5_000;

/// Creates the offline replicas that are not in memory, such as those of a new topic, so that they leave the ISR too.
pub(super) fn load_offline_replicas(shard: &Rc<Shard>) {
    let partitions = shard.partitions();
    for id in partitions.disk_failure().offline_partitions() {
        if let Err(error) = partitions.get_or_create(id) {
            tracing::debug!(partition = %id, %error, "cannot load an offline replica");
        }
    }
}

fn offline_replicas(shard: &Rc<Shard>) -> Vec<Rc<Replica>> {
    let partitions = shard.partitions();
    let offline = partitions.disk_failure().offline_partitions();
    let replicas = offline.into_iter().filter_map(|id| partitions.find(id));
    replicas.collect()
}

/// The changes that take offline replicas out of the ISR, and hand over their leaderships.
pub(super) fn offline_isr_changes(
    shard: &Rc<Shard>,
    mut leave_isr: impl FnMut(&Replica) -> Option<PartitionChange>,
) -> Vec<PartitionChange> {
    let mut replicas = offline_replicas(shard);
    replicas.retain(|replica| replica.assignment.is_in_isr(replica.node()));
    let changes = replicas.iter().filter_map(|replica| leave_isr(replica));
    changes.take(CHANGES_MAX).collect()
}

/// Rejections for the offline replicas that `leader` leads. While it has their subscriptions, the leader of an idle partition
/// considers them caught up, and adds them to the ISR again.
pub(super) fn offline_rejections(
    shard: &Rc<Shard>,
    leader: (NodeId, u32),
) -> Vec<SubscribeResponse> {
    let replicas = offline_replicas(shard).into_iter();
    let followers = replicas.filter(|r| shard.remote_leader(r.id) == Some(leader));
    let reject = |replica: Rc<Replica>| {
        SubscribeResponse::new(
            replica.id,
            replica.leader_epoch(),
            SubscribeStatus::NotLeader,
        )
    };
    followers.map(reject).collect()
}
