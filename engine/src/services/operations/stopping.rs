//! Rolling restarts: whether a node may stop, its stop permit, and whether this node is ready after its startup.

use super::Operations;
use super::housekeeping::PERMIT_OFFLINE_MAX;
use millrace_meta::operations::Operation;
use millrace_meta::stop_check::{self, StopVerdict};
use millrace_meta::{ApplyError, FeatureLevel, MetaError};
use millrace_rt::{self as rt, dns};
use millrace_types::node_id::NodeId;
use serde::Serialize;
use std::time::Duration;

/// Longer than an election of the metadata quorum takes.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Each check visits every partition, and a wait can last for days.
const SLOW_RETRY_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How long no other node has to stay before the entire cluster counts as stopping.
const CLUSTER_STOP_DELAY: Duration = Duration::from_secs(60);

/// Whether a node has caught up after its startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Readiness {
    pub ready: bool,
    /// Replicas that have yet to join the ISR.
    pub replicas_catching_up: usize,
}

impl Operations {
    /// Whether a node has verified its logs since it last registered.
    pub(super) fn has_complete_logs(&self, node: NodeId) -> bool {
        let (board, image) = (self.shard.peer_board(), self.shard.borrow_image());
        if node == image.node_id {
            return !board.status().is_returning;
        }
        board.live_incarnation(node) == image.incarnation(node) && !board.is_returning(node)
    }

    /// Checks whether a node may stop. With `takes_permit`, a positive verdict keeps all other nodes from getting one.
    ///
    /// # Errors
    /// The node is unknown, or the permit cannot be written.
    pub async fn may_stop(
        &self,
        node: NodeId,
        takes_permit: bool,
    ) -> Result<StopVerdict, MetaError> {
        let metadata = self.shard.metadata();
        let no_quorum = || {
            StopVerdict::rejected(
                "the metadata quorum is unreachable, so the state of the partitions is unknown",
            )
        };
        match metadata.catch_up(QUORUM_TIMEOUT).await {
            Ok(()) => {}
            Err(MetaError::NotLeader) => return Ok(no_quorum()),
            Err(error) => return Err(error),
        }
        let image = self.shard.image();
        if image.operations.removed.contains(&node) {
            return Ok(StopVerdict::default());
        }
        image.broker(node).ok_or(ApplyError::UnknownNode(node))?;
        let unreachable = metadata.unreachable_members();
        let assessment = self.shard.peer_board().fitness.assessment();
        let full = self.shard.peer_board().disk_full_nodes();
        // Between full nodes a stop costs no write, and a restart may be what adds the space.
        let can_stand_in = |id: NodeId| {
            !unreachable.contains(&id)
                && !assessment.unreliable.contains(&id)
                && (!full.contains(&id) || full.contains(&node))
        };
        let is_live = |id: NodeId| image.is_alive(id) && (id == node || can_stand_in(id));
        let mut verdict = stop_check::check(&image, node, is_live);
        if !verdict.may_stop() {
            let faults = assessment.faults.iter().filter(|fault| fault.node != node);
            verdict
                .reasons
                .extend(faults.map(|fault| format!("on node {}, {}", fault.node, fault.message)));
            let full = full
                .iter()
                .filter(|id| **id != node && image.is_alive(**id));
            verdict
                .reasons
                .extend(full.map(|id| format!("on node {id}, a disk is full or not writable")));
        }
        if !verdict.may_stop() || !takes_permit || !image.is_alive(node) || image.members.len() <= 1
        {
            return Ok(verdict);
        }
        if image.feature_level < FeatureLevel::V3 {
            let warning = "there are no stop permits before `millrace cluster upgrade`: stop one node at a time";
            verdict.warnings.push(warning.to_string());
            return Ok(verdict);
        }
        match self.operate(Operation::GrantStop { node }).await {
            Ok(()) => Ok(verdict),
            Err(MetaError::Refused(ApplyError::StopPermitTaken(other))) => Ok(
                StopVerdict::rejected(format!("node {other} has just got the permit to stop")),
            ),
            Err(MetaError::NotLeader) => Ok(no_quorum()),
            Err(error) => Err(error),
        }
    }

    /// Waits up to `timeout` for this node's stop permit, unless the entire cluster is stopping.
    pub(crate) async fn await_stop_permit(&self, timeout: Duration) {
        let board = self.shard.peer_board();
        board.announce_stop();
        let mut why = String::new();
        let waiting = async {
            let began = rt::now();
            let (mut report_at, mut needed_at) = (began, began);
            loop {
                why = match self.may_stop(self.shard.node_id(), true).await {
                    Ok(verdict) if verdict.may_stop() => return,
                    Ok(verdict) => verdict.reasons.join("; "),
                    Err(error) => error.to_string(),
                };
                let now = rt::now();
                if board.has_staying_peer() {
                    needed_at = now;
                } else if now - needed_at >= CLUSTER_STOP_DELAY
                    && (now - needed_at >= PERMIT_OFFLINE_MAX || !self.expects_a_return().await)
                {
                    return tracing::warn!(
                        why,
                        "stopping without a permit: every other node is offline or stopping"
                    );
                }
                if now >= report_at {
                    let left = Duration::from_secs(timeout.saturating_sub(now - began).as_secs());
                    tracing::info!(why, "waiting up to {left:?} for the permit to stop");
                    report_at = now + REPORT_INTERVAL;
                }
                let is_early = now - began < REPORT_INTERVAL;
                rt::sleep(if is_early {
                    RETRY_INTERVAL
                } else {
                    SLOW_RETRY_INTERVAL
                })
                .await;
            }
        };
        if rt::timeout(timeout, waiting).await.is_none() {
            tracing::warn!(why, "stopping without a permit");
        }
    }

    /// Whether the holder of the stop permit may be restarting. Kubernetes deletes every pod both to restart a cluster and to uninstall
    /// it, but only the latter takes the name of a running pod out of the DNS.
    async fn expects_a_return(&self) -> bool {
        let image = self.shard.image();
        let own = image.members.iter().find(|m| m.node == image.node_id);
        match own.filter(|_| image.operations.stop_permit.is_some()) {
            Some(own) => dns::resolve(&own.address).await.is_ok(),
            None => false,
        }
    }

    /// A node is ready once all of its replicas were in sync. It stays so unless it is unfit or full while most nodes are not, so that
    /// a fault of the entire cluster does not empty a load balancer. Only on shard 0.
    pub(crate) fn readiness(&self) -> Readiness {
        let image = self.shard.image();
        let was_ready = &self.state().was_ready;
        let behind = stop_check::replicas_out_of_sync(&image, image.node_id);
        let full = self.shard.peer_board().disk_full_nodes();
        if full.contains(&image.node_id) && 2 * full.len() < image.members.len() {
            was_ready.set(false);
        } else if behind == 0 && (image.members.len() <= 1 || self.has_complete_logs(image.node_id))
        {
            was_ready.set(true);
        }
        let assessment = self.shard.peer_board().fitness.assessment();
        Readiness {
            ready: was_ready.get() && !assessment.is_unready,
            replicas_catching_up: behind,
        }
    }
}
