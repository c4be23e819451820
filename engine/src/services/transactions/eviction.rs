//! Evicts the longest idle transactional IDs of a shard when its coordinators run short of memory.
//!
//! Applications such as Flink take a new ID for every transaction, and would otherwise lock out all others until their IDs expire.

use super::Transactions;
use crate::services::coordinators::CoordinatorMachine;
use crate::shard::limits::Limit;
use millrace_coord::txn::TxnCoordinator;
use millrace_rt as rt;
use std::time::Duration;

const IDS_PER_STEP_MAX: usize = 64;
const INTERVAL: Duration = Duration::from_secs(5);

impl Transactions {
    /// Makes room for groups, which share the memory. Runs until the shard stops.
    pub(super) async fn run_eviction(self) {
        while !self.shard.stopping.get() {
            if self.evict_idle_ids() {
                rt::yield_if_needed().await;
            } else {
                rt::sleep_until(rt::aligned_deadline(INTERVAL)).await;
            }
        }
    }

    /// Evicts one step's IDs if memory is short. Returns whether there were any.
    pub(super) fn evict_idle_ids(&self) -> bool {
        if !self.shard.coordinator_memory.is_nearly_full() {
            return false;
        }
        let wall_ms = self.shard.peer_board().expiry_wall_ms();
        let hosts = TxnCoordinator::hosts(&self.shard).all().into_iter();
        let mut candidates: Vec<_> = hosts
            .filter_map(|host| Some((host.inspect(|c| c.oldest_evictable_ms(wall_ms))??, host)))
            .collect();
        candidates.sort_by_key(|(since_ms, _)| *since_ms);
        // A host logs the writes that its log rejects.
        let evicted = candidates.iter().find_map(|(_, host)| {
            self.step_now(host, None, |coordinator, ctx| {
                ctx.wall_ms = wall_ms;
                coordinator.evict(IDS_PER_STEP_MAX, ctx).ok()
            })?
        });
        if let Some(count) = evicted {
            self.shard
                .limit_hits
                .record(Limit::TransactionalIds, count as u64);
        }
        evicted.is_some()
    }
}
