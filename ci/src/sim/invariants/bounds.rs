//! Checks that each shard's memory, queues and files stay within the configured bounds.

use super::{Check, Violation};
use crate::sim::run_plan::RunSettings;
use millrace_engine::api::ShardMetrics;
use std::time::Duration;

const NAME: &str = "memory and queues are bounded";
/// Files a ring may have beyond its bound while the freeing of files needs them.
const EXTRA_FILES: u64 = 4;
/// The files that a journal may retain while another disk is stalled.
const RETAINED_FILES: u64 = 128;
/// What may be appended at once beyond the backlog: one request, or one group entered again.
const ONE_STEP_BYTES: u64 = 2 << 20;
/// The overhead by which the cache may lag.
const OVERHEAD_STEP_BYTES: u64 = 128 << 10;
/// Rejected batches that were never retried, which are not packed.
const REJECTED_BYTES: u64 = 2 << 10;
/// How long a shard may take to return memory after a load.
pub const RETURNED_WITHIN: Duration = Duration::from_millis(1_200);

/// `may_retain` says that a device has paused during the run.
pub fn on_metrics(settings: &RunSettings, metrics: &ShardMetrics, may_retain: bool) -> Check {
    let retained_bytes = settings.file_bytes * RETAINED_FILES * u64::from(may_retain);
    let ring_bytes = settings.file_bytes * (settings.files_max as u64 + EXTRA_FILES);
    let overhead: usize = metrics.overhead_bytes.iter().map(|(_, bytes)| bytes).sum();
    let cache_bytes = (settings.cache_bytes + OVERHEAD_STEP_BYTES).saturating_sub(overhead as u64);
    let figures = [
        (
            "cache beside the overhead",
            metrics.cache_bytes_left as u64,
            cache_bytes,
        ),
        (
            "producer state",
            metrics.producer_bytes as u64,
            metrics.producer_bytes_max as u64,
        ),
        (
            "journal files",
            metrics.journal_file_bytes,
            ring_bytes + retained_bytes,
        ),
        (
            "commit buffers",
            metrics.cache_bytes as u64,
            cache_bytes + ring_bytes + ONE_STEP_BYTES,
        ),
        (
            "backlog",
            metrics.backlog_bytes as u64,
            settings.backlog_bytes as u64 + ONE_STEP_BYTES,
        ),
        (
            "request memory",
            metrics.request_bytes,
            metrics.request_bytes_max,
        ),
    ];
    check(metrics, &figures)
}

/// For a shard that has had no request for [`RETURNED_WITHIN`].
pub fn at_rest(settings: &RunSettings, metrics: &ShardMetrics) -> Check {
    let unpacked_max = settings
        .unpacked_producer_bytes
        .unwrap_or(metrics.producer_bytes_max);
    let figures = [
        (
            "unpacked producer state",
            metrics.unpacked_producer_bytes as u64,
            unpacked_max as u64 + REJECTED_BYTES,
        ),
        ("response memory at rest", metrics.response_bytes, 0),
    ];
    check(metrics, &figures)
}

/// Each figure is a name, a size and its bound.
fn check(metrics: &ShardMetrics, figures: &[(&str, u64, u64)]) -> Check {
    for (name, is, max) in figures {
        if is > max {
            let what = format!("shard {}: {name} {is} bytes, at most {max}", metrics.shard);
            return Err(Violation::new(NAME, what));
        }
    }
    Ok(())
}
