//! The replicas that ISR maintenance checks: those with recent events, and those with an unresolved condition.

use super::completion::leads_reassignment;
use crate::replica::{Replica, Role};
use crate::shard::Shard;
use millrace_meta::Image;
use std::rc::Rc;

/// Whether a replica needs checks although nothing happens to it.
fn is_unresolved(image: &Image, replica: &Replica) -> bool {
    let has_fenced_follower = replica
        .isr()
        .progress()
        .followers()
        .any(|(node, _)| !image.is_alive(node));
    replica.role() == Role::VerifyingLeader
        || replica.log.corrupt_from().is_some()
        || has_fenced_follower
        || replica.handover_fence.is_abandoned()
        || leads_reassignment(replica)
        || !replica.isr().lagging_followers().is_empty()
}

#[derive(Default)]
pub(super) struct WatchedReplicas(Vec<Rc<Replica>>);

impl WatchedReplicas {
    /// The watched replicas, including those that the shard's watchlist has gained since the last call.
    pub(super) fn list(&mut self, shard: &Rc<Shard>) -> Vec<Rc<Replica>> {
        let partitions = shard.partitions();
        let added = partitions.watchlist().take_added().into_iter();
        self.0.extend(added.filter_map(|id| partitions.find(id)));
        self.0.retain(|replica| !replica.log.status.is_deleted());
        self.0.clone()
    }

    /// Stops watching the replicas that need nothing until their next event.
    pub(super) fn unwatch_resolved(&mut self, image: &Image) {
        self.0.retain(|replica| {
            let is_kept = is_unresolved(image, replica);
            if !is_kept {
                replica.log.watch_entry.unwatch();
            }
            is_kept
        });
    }
}
