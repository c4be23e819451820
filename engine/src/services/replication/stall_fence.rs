//! Lets the controller replace the leaders of a shard with a stalled disk without losing `acks=1` records.
//!
//! Such a leader cannot hand over, as it may be unable to write metadata. It raises its handover fence instead, sends the followers what
//! it has in memory, and reports those that still lack records.

use super::Replication;
use crate::replica::{Replica, Role};
use crate::shard::FixedMap;
use millrace_meta::unreplicated::Unreplicated;
use millrace_rt::{self as rt, Mono};
use millrace_types::PartitionId;
use std::rc::Rc;
use std::time::Duration;

/// After a stall, the controller may act on the previous report for one heartbeat and one assessment.
const REPORT_AGE_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct StallFence {
    leaders: FixedMap<PartitionId, Raised>,
    stalled_at: Mono,
}

struct Raised(Rc<Replica>);

impl Raised {
    fn new(replica: Rc<Replica>) -> Raised {
        replica.handover_fence.raise();
        replica.subscribers.notify();
        Raised(replica)
    }

    fn lower(self) {
        let Raised(replica) = self;
        if let Some(meta) = replica
            .assignment
            .meta()
            .filter(|meta| meta.is_led_by(replica.node()))
        {
            // An election may be in flight. ISR maintenance voids it, which lowers the fence for good.
            replica.handover_fence.on_proposal(meta.version);
            replica.log.watch_entry.watch();
        }
        replica.handover_fence.lower();
    }
}

impl Replication {
    /// Called periodically. Returns the followers that lack `acks=1` records: all of them during a stall, otherwise those that lag.
    pub(crate) fn update_stall_fence(&self, is_stalled: bool) -> Unreplicated {
        let mut fence = self.state().stall_fence.borrow_mut();
        if !is_stalled {
            if !fence.leaders.is_empty() && rt::now() - fence.stalled_at >= REPORT_AGE_MAX {
                std::mem::take(&mut fence.leaders)
                    .into_values()
                    .for_each(Raised::lower);
                self.state().isr_requests.request_check();
            }
            return self.state().unreplicated.borrow().clone();
        }
        fence.stalled_at = rt::now();
        let (mut unreplicated, image) = (Unreplicated::default(), self.shard.image());
        for replica in self.shard.partitions().replicas() {
            add_lacking_replicas(&replica, &mut unreplicated);
            let has_successor = replica
                .isr()
                .progress()
                .followers()
                .any(|(node, _)| image.is_alive(node));
            if has_successor {
                fence
                    .leaders
                    .entry(replica.id)
                    .or_insert_with(|| Raised::new(replica));
            }
        }
        unreplicated
    }
}

fn add_lacking_replicas(replica: &Replica, unreplicated: &mut Unreplicated) {
    // The previous leader may have acknowledged any record below the start of this epoch.
    let needed = replica.acknowledged_end().max(replica.epoch_start());
    let is_active = matches!(replica.role(), Role::Leader | Role::IsolatedLeader);
    let Some(meta) = replica
        .assignment
        .meta()
        .filter(|_| is_active && needed > replica.log.high_watermark())
    else {
        return;
    };
    let progress = replica.isr().progress();
    // A replica outside the ISR needs only the high watermark to join.
    for &node in meta.replicas.iter().filter(|node| **node != replica.node()) {
        if !progress
            .followers()
            .any(|(other, end)| other == node && end >= needed)
        {
            unreplicated.insert(replica.id, node);
        }
    }
}
