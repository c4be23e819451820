//! Evicts uploaded segments from a disk that is nearly full, whatever their local retention, so that producers are not rejected.

use super::leader::TierLeader;
use super::{Tiering, retention, uploaded};
use millrace_rt as rt;
use millrace_storage::data_dirs::DataDirIndex;
use millrace_types::Offset;
use std::cmp::Reverse;

/// What a node evicts with each check for the followers whose disks are full. A leader does not know how much they lack.
const FOLLOWER_BYTES: u64 = 1 << 30;
/// If they are still full after this much, the cause is not one that eviction ends.
const FOLLOWER_BYTES_MAX: u64 = 64 << 30;

pub(super) async fn run(tiering: Tiering) {
    let (shard, partitions) = (&tiering.shard, tiering.shard.partitions());
    let (share, mut for_followers) = (|bytes: u64| bytes.div_ceil(shard.shards as u64), 0);
    while tiering.tick().await {
        for dir in shard.config.data_dirs.indexes() {
            let wanted_bytes = share(partitions.disk_space().shortfall_of(dir));
            if wanted_bytes > 0 {
                evict(&tiering, wanted_bytes, |leader| is_in(leader, dir)).await;
                // Also for the segments that this shard's followers have dropped.
                partitions.hasten_tiered_deletions();
            }
        }
        let (board, own) = (shard.peer_board(), shard.node_id());
        let mut full = board.disk_full_nodes();
        // A node that has stopped keeps its last status.
        full.retain(|node| *node != own && board.live_incarnation(*node).is_some());
        if full.is_empty() {
            for_followers = 0;
        } else if for_followers < share(FOLLOWER_BYTES_MAX) {
            let has_full_follower = |leader: &TierLeader| {
                let meta = leader.replica.assignment.meta();
                meta.is_some_and(|meta| meta.replicas.iter().any(|node| full.contains(node)))
            };
            for_followers += evict(&tiering, share(FOLLOWER_BYTES), has_full_follower).await;
        }
    }
}

/// What may be uploaded. The deletion itself verifies that.
fn evictable_end(tiering: &Tiering, leader: &TierLeader) -> Offset {
    let recorded =
        uploaded::recorded(tiering, leader).filter(|_| leader.remote.confirmed().is_none());
    recorded.map_or(leader.uploaded_end(), |uploaded| uploaded.end)
}

fn is_in(leader: &TierLeader, dir: DataDirIndex) -> bool {
    leader.replica.log.dir.data_dir() == dir
}

/// Takes the oldest segments of the partitions that have the most uploaded bytes on disk. Returns their size.
async fn evict(
    tiering: &Tiering,
    wanted_bytes: u64,
    is_candidate: impl Fn(&TierLeader) -> bool,
) -> u64 {
    let (mut candidates, mut evicted_bytes) = (Vec::new(), 0);
    for leader in tiering.leaders() {
        let is_backing_off = leader.retention_problem.is_backing_off(super::TICK * 10);
        if leader.is_active() && is_candidate(&leader) && !is_backing_off {
            let (_, bytes) = leader
                .replica
                .log
                .oldest_segments(u64::MAX, evictable_end(tiering, &leader));
            candidates.extend((bytes > 0).then_some((bytes, leader)));
        }
        rt::yield_if_needed().await;
    }
    candidates.sort_by_key(|(bytes, _)| Reverse(*bytes));
    for (uploaded_bytes, leader) in candidates {
        let log = &leader.replica.log;
        // At most half, so that one partition does not lose its recent records for all.
        let (to, bytes) = log.oldest_segments(
            (wanted_bytes - evicted_bytes).min(uploaded_bytes.div_ceil(2)),
            evictable_end(tiering, &leader),
        );
        let outcome = retention::delete_uploaded(tiering, &leader, to).await;
        if outcome.is_err() {
            leader
                .retention_problem
                .record(tiering, &leader.name(), outcome);
        } else if bytes > 0 && log.log_start() >= to {
            tracing::info!(partition = leader.name(), local_start = %to, bytes, "evicted uploaded segments, as a disk is nearly full");
            evicted_bytes += bytes;
        }
        if evicted_bytes >= wanted_bytes || tiering.shard.stopping.get() {
            break;
        }
    }
    evicted_bytes
}
