//! Repairs replicas: takes corrupt ones out of the ISR, and truncates or resets logs that cannot continue from where they end.
//!
//! A repair discards records only outside the ISR, and only on the response of a verified leader.

use super::isr::isr_change;
use super::Replication;
use crate::injected_bug::InjectedBug;
use crate::log::reset::ResetPoint;
use crate::log::truncate::TruncationReason;
use crate::meta::{Image, PartitionChange};
use crate::replica::Replica;
use crate::replica::Role;
use crate::rt::{self, Class};
use crate::types::{LeaderEpoch, Offset};
use std::io;
use std::rc::Rc;
use std::time::Duration;

const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// A reset that follows from a response of the leader of `epoch`.
pub(super) struct PendingReset {
    pub replica: Rc<Replica>,
    pub epoch: LeaderEpoch,
    pub to: ResetPoint,
}

/// Whether the replica is corrupt and has left the ISR.
pub(super) fn needs_repair(replica: &Replica) -> bool {
    replica.log.corrupt_from().is_some() && !replica.is_in_isr(replica.node())
}

fn follows_in(replica: &Replica, epoch: LeaderEpoch) -> bool {
    matches!(replica.role(), Role::Follower { .. }) && replica.leader_epoch() == epoch
}

/// A change that takes this node's corrupt replica out of the ISR, if another member is alive.
pub(super) fn leave_isr_change(image: &Image, replica: &Replica) -> Option<PartitionChange> {
    if InjectedBug::CorruptReplicaStaysInIsr.is_active() {
        return None;
    }
    let node_id = image.node_id;
    let change = isr_change(replica, |isr| isr.retain(|node| *node != node_id))?;
    let successor = change.isr.iter().find(|node| image.is_alive(**node))?;
    let peer = image.broker(*successor)?.peer.as_ref()?;
    let judged = vec![(*successor, peer.incarnation)];
    tracing::warn!(partition = %replica.log.dir.display(), "leaving the ISR: this replica is corrupt");
    let leader = if change.leader == node_id {
        *successor
    } else {
        change.leader
    };
    Some(PartitionChange {
        leader,
        judged,
        ..change
    })
}

impl Replication {
    /// Truncates a corrupt replica at the corruption. Runs to completion even if the caller is cancelled.
    pub(super) async fn truncate_corrupt(
        &self,
        replica: Rc<Replica>,
        epoch: LeaderEpoch,
        from: Offset,
    ) {
        let this = self.clone();
        let truncation = rt::spawn_joined(Class::Replication, async move {
            if !follows_in(&replica, epoch) {
                return;
            }
            if let Err(error) = this
                .truncate(&replica, from, TruncationReason::Discarded)
                .await
            {
                tracing::error!(partition = %replica.log.dir.display(), %error, "cannot truncate a corrupt replica; retrying");
                replica.suspend();
                rt::sleep(RETRY_BACKOFF).await;
                replica.resume();
                this.request_isr_check();
            }
        });
        truncation.await;
    }

    /// Resets logs, with one checkpoint for all of them. Runs to completion even if the caller is cancelled.
    pub(super) async fn reset_logs(&self, resets: Vec<PendingReset>) {
        if !resets.is_empty() {
            rt::spawn_joined(Class::Replication, self.clone().run_resets(resets)).await;
        }
    }

    async fn run_resets(self, resets: Vec<PendingReset>) {
        let mut suspended = Vec::with_capacity(resets.len());
        for reset in resets {
            let (replica, to) = (reset.replica, reset.to);
            if !follows_in(&replica, reset.epoch) {
                continue;
            }
            let old = replica.extent();
            replica.suspend();
            if let Err(error) = replica.reset_log(to).await {
                tracing::error!(partition = %replica.log.dir.display(), %error, "cannot reset the log of this replica; retrying");
                replica.resume();
                self.request_isr_check();
                continue;
            }
            if old.end > old.start {
                tracing::info!(
                    partition = %replica.log.dir.display(), log_start = %old.start, log_end = %old.end, offset = %to.offset,
                    "discarding the log of this replica: replication restarts from the leader's first batch"
                );
            }
            suspended.push(replica);
        }
        if suspended.is_empty() {
            return;
        }
        while let Err(error) = self.persist_resets(&suspended).await {
            if self.shard.stopping.get() {
                return;
            }
            tracing::error!(partitions = suspended.len(), %error, "cannot persist the reset of replicas; retrying");
            rt::sleep(RETRY_BACKOFF).await;
        }
        suspended.iter().for_each(|replica| replica.resume());
        self.roles_changed();
    }

    async fn persist_resets(&self, replicas: &[Rc<Replica>]) -> io::Result<()> {
        self.shard
            .partitions()
            .writeback()
            .write_checkpoint_now(Ok(()))
            .await?;
        for replica in replicas {
            replica.log.remove_discarded_segments().await?;
        }
        Ok(())
    }
}
