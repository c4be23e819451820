//! The periodic retention check of a shard, which also expires idle producers.

use super::{Partitions, reclaim, segment_pool};
use millrace_meta::config::tiering::RetentionLimits;
use millrace_rt::{self as rt, Class};
use std::time::Duration;

/// Runs the check every `log.retention.check.interval.ms`, until the shard stops.
pub(crate) async fn run_retention(partitions: Partitions) {
    rt::spawn(Class::Background, reclaim::run(partitions.clone()));
    rt::spawn(Class::Background, segment_pool::run(partitions.clone()));
    let shard = &partitions.shard;
    loop {
        rt::sleep(partitions.retention_interval()).await;
        if shard.stopping.get() {
            return;
        }
        let expiration_ms = shard.borrow_image().broker_config.producer_id_expiration_ms;
        let expire_before = uptime_ms() - i64::from(expiration_ms);
        for replica in partitions.replicas() {
            let log = &replica.log;
            if log.status.has_disk_failed() {
                continue;
            }
            let limits = RetentionLimits::of(&shard.deletion_config(&replica));
            if let Err(error) = replica
                .apply_retention(limits, shard.peer_board().expiry_wall_ms())
                .await
            {
                tracing::warn!(partition = %log.dir.display(), %error, "retention failed; retrying at the next check");
            }
            log.with_producers(|producers| producers.expire(expire_before, uptime_ms()));
            rt::yield_if_needed().await;
        }
        partitions.producer_memory().trim();
    }
}

impl Partitions {
    /// The interval between retention checks.
    pub(crate) fn retention_interval(&self) -> Duration {
        let image = self.shard.borrow_image();
        let interval_ms = image.broker_config.log_retention_check_interval_ms;
        let interval = Duration::from_millis(interval_ms.max(1) as u64);
        self.shard.config.retention_check.unwrap_or(interval)
    }
}

pub(crate) fn uptime_ms() -> i64 {
    (rt::now().as_nanos() / 1_000_000) as i64
}
