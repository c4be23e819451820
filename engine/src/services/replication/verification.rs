//! Drives log verification for the replicas of a shard, and reports to the controller when all of them are complete.
//! See [`crate::replica::completeness`] for the rules.

use super::isr::isr_change;
use crate::replica::Replica;
use crate::replica::completeness::{LeaderActivation, NodeState};
use crate::shard::Shard;
use millrace_meta::{PartitionChange, PartitionMeta};
use millrace_types::node_id::NodeId;
use std::rc::Rc;

fn node_state(shard: &Rc<Shard>, node: NodeId) -> NodeState {
    let image = shard.borrow_image();
    let registered = image.broker(node).and_then(|broker| broker.peer.as_ref());
    let live = shard.peer_board().live_incarnation(node);
    match (registered, live) {
        (Some(peer), Some(live)) if peer.incarnation != live => NodeState::Starting,
        (Some(peer), _) if !peer.away => NodeState::Active,
        _ => NodeState::Offline,
    }
}

/// Activates a verifying leader if it may serve. Returns the ISR member that has to lead instead, if any.
pub(super) fn activate(shard: &Rc<Shard>, replica: &Replica) -> Option<(NodeId, u64)> {
    match replica.try_activate_leader(|node| node_state(shard, node)) {
        LeaderActivation::Unchanged => None,
        LeaderActivation::Transfer(node, incarnation) => Some((node, incarnation)),
        LeaderActivation::Blocked { online, required } => {
            tracing::warn!(
                partition = %replica.log.dir.display(), online, required,
                "partition is unavailable: after a restart its leader has to compare logs with min.insync.replicas ISR members. \
                 Start the other replicas, or lower min.insync.replicas and accept possible data loss"
            );
            None
        }
    }
}

/// Like [`activate`], but returns the change that transfers leadership.
pub(super) fn verify(shard: &Rc<Shard>, replica: &Replica) -> Option<PartitionChange> {
    let (node, incarnation) = activate(shard, replica)?;
    // Routine after a crash: followers may have flushed records before this node did.
    tracing::info!(partition = %replica.log.dir.display(), node = node.0, "transferring leadership to a replica with a longer log");
    Some(PartitionChange {
        leader: node,
        judged: vec![(node, incarnation)],
        ..isr_change(replica, |_| {})?
    })
}

/// Clears this shard's part of the `is_returning` status once all of its ISR replicas are complete.
pub(super) fn report_completeness(shard: &Rc<Shard>) {
    let partitions = shard.partitions();
    if partitions.roles().are_logs_complete() {
        return;
    }
    let image = shard.image();
    let shares_isr = |meta: &PartitionMeta| meta.isr.len() > 1 && meta.isr.contains(&image.node_id);
    let is_complete = |id| {
        let replica = partitions.find(id);
        replica
            .is_some_and(|replica| replica.completeness.is_complete() && !replica.log.is_offline())
    };
    let mut topics = image.topics();
    if topics.all(|topic| shard.filter_owned(topic, shares_isr).all(is_complete)) {
        partitions.roles().mark_logs_complete();
        let board = shard.peer_board();
        board.report(shard.index, |status| status.is_returning = false);
    }
}
