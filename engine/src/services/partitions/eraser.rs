//! The eraser: removes deleted records from a shard's journal and recycled segment files within `log.erase.delay.max.ms`.
//!
//! A pass competes with producers for the disk, so a busy shard collects deletions for half of that time.

use super::Partitions;
use millrace_rt::{self as rt, Mono};
use millrace_storage::log::erasure::trim_recycled;
use std::time::Duration;

/// How long a quiet shard collects deletions.
const QUIET_DELAY: Duration = Duration::from_secs(10);
/// A pass writes back all logs, and a checkpoint of them.
const QUIET_PARTITIONS_MAX: usize = 256;

/// Runs from the end of recovery until the shard stops. An earlier run may have left deleted records if `has_restarted`.
pub(crate) async fn run_eraser(partitions: Partitions, has_restarted: bool) {
    let (shard, requests) = (&partitions.shard, &partitions.state.deletions.erasure);
    // Shards that share a disk take turns.
    let interval = partitions
        .erasure_interval()
        .mul_f64(1.0 - shard.index as f64 / (2 * shard.shards) as f64);
    let mut is_work_left = has_restarted;
    while !shard.stopping.get() && !shard.journal.failed() {
        let deadline = is_work_left.then(|| rt::now() + interval);
        if let Some(requested) = rt::until(deadline, requests.oldest()).await {
            let deadline = (requested + interval).min(deadline.unwrap_or(requested + interval));
            rt::sleep_until(deadline.min(requested + QUIET_DELAY)).await;
            if !shard.journal.is_cheap_to_erase() || partitions.count() > QUIET_PARTITIONS_MAX {
                rt::sleep_until(deadline).await;
            }
        }
        requests.clear();
        is_work_left = erase(&partitions, interval).await;
    }
}

/// Returns whether another pass has to follow.
async fn erase(partitions: &Partitions, interval: Duration) -> bool {
    let (shard, mut is_work_left) = (&partitions.shard, false);
    // A younger file can wait for the next pass, and is probably overwritten by then.
    let pooled_until = Mono(
        rt::now()
            .as_nanos()
            .saturating_sub(interval.as_nanos() as u64),
    );
    let logs = || {
        partitions
            .logs()
            .into_iter()
            .take_while(|_| !shard.stopping.get())
    };
    for log in logs() {
        is_work_left |= trim_recycled(&log, pooled_until).await.unwrap_or_else(|error| {
            tracing::warn!(partition = %log.dir.display(), %error, "cannot erase deleted records from a recycled segment file; retrying later");
            true
        });
        partitions.partition_memory().limit_open_files(&log);
        rt::yield_if_needed().await;
    }
    if shard.stopping.get() {
        return false;
    }
    if let Err(error) = shard.journal.erase().await {
        tracing::warn!(journal = %shard.journal.ring().dir().display(), %error, "cannot erase deleted records from the journal; free some space");
        is_work_left = true;
    }
    // Writeback has given files to the deleted segments that were journal-only.
    for log in logs().filter(|log| !log.status.has_disk_failed()) {
        log.deleter().drop_segments().await;
        rt::yield_if_needed().await;
    }
    is_work_left
}

impl Partitions {
    /// The longest wait for a pass of the eraser. A record may have to wait twice: in the pool, and in a recycled file.
    pub(super) fn erasure_interval(&self) -> Duration {
        self.shard.borrow_image().broker_config.erase_delay_max / 2
    }
}
