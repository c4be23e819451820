//! Stops a leader from accepting appends while it reaches neither the controller nor its entire ISR.

use super::lag::FollowerLag;
use crate::replica::Replica;
use crate::shard::Shard;
use crate::shard::fitness_board::Assessment;
use std::rc::Rc;

/// Isolates the leaders with unreachable followers as soon as this node loses contact with the controller. ISR maintenance is too late
/// for that: without a controller, its proposals block for seconds.
pub(super) fn on_isolated(shard: &Rc<Shard>) {
    let assessment = shard.peer_board().fitness.assessment();
    for replica in
        replicated_leaders(shard).filter(|replica| !reaches_isr(shard, &assessment, replica))
    {
        replica.set_isolated(true);
    }
}

/// Isolates each leader with an ISR member that is unsubscribed, unreachable or stalled, since the partition may have a new leader.
/// An isolated leader rejects appends. Ends the isolation of the other leaders.
pub(super) fn update_leader_isolation(shard: &Rc<Shard>, lag: &FollowerLag) {
    let assessment = shard.peer_board().fitness.assessment();
    for replica in replicated_leaders(shard) {
        replica.set_isolated(
            !reaches_isr(shard, &assessment, &replica) || lag.has_stalled_follower(&replica),
        );
    }
}

fn replicated_leaders(shard: &Rc<Shard>) -> impl Iterator<Item = Rc<Replica>> + use<> {
    let replicas = shard.partitions().replicas().into_iter();
    replicas.filter(|replica| replica.assignment.is_replicated() && replica.check_leader().is_ok())
}

fn reaches_isr(shard: &Rc<Shard>, assessment: &Assessment, replica: &Replica) -> bool {
    // The controller replaces a detached leader with any other ISR member.
    let is_replaced = assessment.is_detached
        && replica
            .assignment
            .meta()
            .is_some_and(|meta| assessment.redirect.applies_to(&meta));
    !is_replaced && replica.isr().is_subscribed() && is_isr_live(shard, replica)
}

/// Whether every other ISR member has sent a heartbeat within the session timeout. An open stream proves nothing while the
/// partition is idle.
fn is_isr_live(shard: &Rc<Shard>, replica: &Replica) -> bool {
    let (board, us) = (shard.peer_board(), shard.node_id());
    let topic = replica.assignment.topic();
    let meta = topic.partitions.get(replica.id.index as usize);
    let mut isr = meta.into_iter().flat_map(|meta| meta.isr.iter().copied());
    isr.all(|node| node == us || board.live_incarnation(node).is_some())
}
