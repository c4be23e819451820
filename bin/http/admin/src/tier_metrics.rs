//! The metrics of tiered storage. Those of a topic cover the partitions that this node leads.

use super::node_metrics::{Family, Kind, NodeMetrics};
use millrace_tier::status::TierStatus;

const PROBLEMS: Family = (
    "millrace_tier_problems",
    Kind::SumGauge,
    "Current errors of tiered storage; see millrace tier status",
);
const REQUESTS: Family = (
    "millrace_tier_requests",
    Kind::Counter,
    "Requests to the bucket",
);
const ERRORS: Family = (
    "millrace_tier_request_errors",
    Kind::Counter,
    "Requests to the bucket that failed",
);
const UPLOADED: Family = (
    "millrace_tier_uploaded_bytes",
    Kind::Counter,
    "Bytes written to the bucket",
);
const DOWNLOADED: Family = (
    "millrace_tier_downloaded_bytes",
    Kind::Counter,
    "Bytes read from the bucket",
);
const REMOTE: Family = (
    "millrace_tier_remote_bytes",
    Kind::SumGauge,
    "Bytes of records in the bucket",
);
const PENDING: Family = (
    "millrace_tier_pending_bytes",
    Kind::SumGauge,
    "Estimated bytes of committed records that are not uploaded yet",
);
const LAG: Family = (
    "millrace_tier_lag_seconds",
    Kind::MaxGauge,
    "How long the oldest pending record has waited for its upload",
);
const OVERDUE: Family = (
    "millrace_tier_overdue_seconds",
    Kind::MaxGauge,
    "How long the oldest pending record has waited beyond --tier-interval",
);

pub(super) fn add(
    metrics: &mut NodeMetrics,
    status: &TierStatus,
    sees_topic: impl Fn(&str) -> bool,
) {
    metrics.add(PROBLEMS, &[], status.problems.len() as f64);
    if status.url.is_none() {
        return;
    }
    let totals = status.counters;
    for (operation, count) in [
        ("get", totals.gets),
        ("put", totals.puts),
        ("list", totals.lists),
        ("delete", totals.deletes),
    ] {
        metrics.add(REQUESTS, &[("operation", operation)], count as f64);
    }
    metrics.add(ERRORS, &[], totals.errors as f64);
    metrics.add(UPLOADED, &[], totals.uploaded_bytes as f64);
    metrics.add(DOWNLOADED, &[], totals.downloaded_bytes as f64);
    for (name, topic) in status
        .topics
        .iter()
        .filter(|(name, topic)| topic.unknown_partitions == 0 && sees_topic(name))
    {
        metrics.add(REMOTE, &[("topic", name)], topic.remote_bytes as f64);
        metrics.add(PENDING, &[("topic", name)], topic.pending_bytes as f64);
        metrics.add(LAG, &[("topic", name)], topic.lag_ms as f64 / 1e3);
        metrics.add(OVERDUE, &[("topic", name)], topic.overdue_ms as f64 / 1e3);
    }
}
