//! Finishes uploads at the beginning of a controlled shutdown.

use super::{Tiering, upload};
use millrace_rt as rt;
use std::time::Duration;

const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Tiering {
    /// Commits the paused extents of all shards, which the next leaders would upload again. A single node uploads all pending records, as
    /// nothing else can until it has restarted and its lease has run out.
    pub(crate) async fn drain(&self) {
        if self.shard.borrow_image().tiers.topics.is_empty() {
            return;
        }
        let drained = self
            .shard
            .invoke_on_all(|shard| drain_shard(shard.tiering()));
        if rt::timeout(DRAIN_TIMEOUT, drained).await.is_none() {
            tracing::info!("stopping with uploads in progress; their records stay on disk");
        }
    }
}

async fn drain_shard(tiering: Tiering) {
    let (mut leaders, is_single) = (
        tiering.leaders(),
        tiering.shard.borrow_image().members.len() <= 1,
    );
    for leader in &leaders {
        let paused_end = leader
            .paused
            .borrow()
            .as_ref()
            .map(|paused| paused.offsets().end);
        let stable = leader.replica.log.reader().bounds(true).1;
        leader
            .drain_end
            .set(if is_single { Some(stable) } else { paused_end });
    }
    while tiering.state().owner.get().is_some()
        && !tiering.bucket().is_failing()
        && !tiering.shard.stopping.get()
    {
        leaders.retain(|leader| {
            leader.is_draining() && (leader.is_busy() || upload::due(&tiering, leader).is_some())
        });
        if leaders.is_empty() {
            return;
        }
        for leader in &leaders {
            leader.poll(&tiering);
            rt::yield_if_needed().await;
        }
        rt::sleep(POLL_INTERVAL).await;
    }
}
