//! Converts the counters of the engine and the network layer to metric samples.
//!
//! Histogram bucket bounds are fixed for the life of the process, as scrapers require.

use super::metrics::SampleValue::{self, Counter, Gauge};
use super::metrics::{self, HistogramData, MetricFamily, Sample};
use hdrhistogram::Histogram;
use millrace_engine::api::{DataDirStatus, LimitScope, LimitStatus, ShardMetrics};
use millrace_net::metrics::ShardSnapshot;
use millrace_rt::ResourceShortage;
use std::path::Path;

/// Upper bounds in seconds: flushes of fast devices fall into the first, timeouts into the last.
const SECONDS_BOUNDS: [f64; 18] = [
    25e-6, 50e-6, 100e-6, 250e-6, 500e-6, 1e-3, 2.5e-3, 5e-3, 10e-3, 25e-3, 50e-3, 0.1, 0.25, 0.5,
    1.0, 2.5, 5.0, 10.0,
];

/// Upper bounds in bytes, from one block to the largest commit.
const BYTES_BOUNDS: [f64; 9] = [
    4096.0,
    16384.0,
    65536.0,
    262144.0,
    1048576.0,
    4194304.0,
    16777216.0,
    67108864.0,
    268435456.0,
];

/// Sorts recorded values into buckets; `unit` is what one step of the histogram stands for.
fn to_buckets(histogram: &Histogram<u64>, unit: f64, bounds: &[f64]) -> HistogramData {
    let mut buckets: Vec<(f64, u64)> = bounds.iter().map(|bound| (*bound, 0)).collect();
    buckets.push((f64::INFINITY, 0));
    let mut sum = 0.0;
    for step in histogram.iter_recorded() {
        let value = step.value_iterated_to() as f64 * unit;
        let count = step.count_since_last_iteration();
        sum += value * count as f64;
        let at = buckets
            .iter()
            .position(|(bound, _)| value <= *bound)
            .expect("the last bound is the largest");
        buckets[at].1 += count;
    }
    HistogramData {
        sum,
        count: histogram.len(),
        buckets,
    }
}

/// A histogram of microseconds as seconds.
pub fn seconds_from_us(histogram: &Histogram<u64>) -> HistogramData {
    to_buckets(histogram, 1e-6, &SECONDS_BOUNDS)
}

/// A histogram of nanoseconds as seconds.
pub fn seconds_from_ns(histogram: &Histogram<u64>) -> HistogramData {
    to_buckets(histogram, 1e-9, &SECONDS_BOUNDS)
}

pub fn bytes(histogram: &Histogram<u64>) -> HistogramData {
    to_buckets(histogram, 1.0, &BYTES_BOUNDS)
}

/// What remains of `all` without its parts. The three may be a few requests apart.
fn others(all: &HistogramData, parts: [&HistogramData; 2]) -> HistogramData {
    let mut buckets = all.buckets.clone();
    for part in parts {
        for ((_, left), (_, count)) in buckets.iter_mut().zip(&part.buckets) {
            *left = left.saturating_sub(*count);
        }
    }
    HistogramData {
        sum: (all.sum - parts.iter().map(|p| p.sum).sum::<f64>()).max(0.0),
        count: buckets.iter().map(|(_, count)| count).sum(),
        buckets,
    }
}

/// What the network side of one shard counted.
pub fn net_samples(snapshot: &ShardSnapshot) -> Vec<Sample> {
    let mut samples = Vec::new();
    for api in &snapshot.requests {
        samples.push(metrics::REQUESTS.labeled(api.key, Counter(api.requests)));
        samples.push(metrics::REQUEST_ERRORS.labeled(api.key, Counter(api.errors)));
    }
    for (api, count) in &snapshot.crossed {
        samples.push(metrics::REQUESTS_CROSSED.labeled(*api, Counter(*count)));
    }
    let produce = seconds_from_us(&snapshot.produce_latency_us);
    let fetch = seconds_from_us(&snapshot.fetch_latency_us);
    let other = others(&seconds_from_us(&snapshot.latency_us), [&produce, &fetch]);
    for (api, spread) in [("Produce", produce), ("Fetch", fetch), ("other", other)] {
        samples.push(metrics::REQUEST_SECONDS.labeled(api, SampleValue::Histogram(spread)));
    }
    let fetch_read = seconds_from_us(&snapshot.fetch_read_us);
    samples.push(metrics::FETCH_READ_SECONDS.sample(SampleValue::Histogram(fetch_read)));
    let counts: [(&'static MetricFamily, u64); 8] = [
        (
            &metrics::AUTHENTICATION_FAILURES,
            snapshot.authentication_failures,
        ),
        (&metrics::RECEIVED_BYTES, snapshot.bytes_in),
        (&metrics::SENT_BYTES, snapshot.bytes_out),
        (
            &metrics::CONNECTIONS_ACCEPTED,
            snapshot.connections_accepted,
        ),
        (&metrics::REQUESTS_THROTTLED, snapshot.requests_throttled),
        (&metrics::CONNECTIONS_REFUSED, snapshot.connections_refused),
        (&metrics::CONNECTIONS_MOVED, snapshot.connections_moved_in),
        (
            &metrics::CONNECTIONS_FAILED,
            snapshot.connections_closed_in_error,
        ),
    ];
    samples.extend(counts.map(|(family, count)| family.sample(Counter(count))));
    let held_back = u8::from(snapshot.holds_connections_back);
    samples.push(metrics::CONNECTIONS.sample(Gauge(snapshot.connections as f64)));
    samples.push(metrics::CONNECTIONS_HELD_BACK.sample(Gauge(f64::from(held_back))));
    samples
}

/// Replaces the characters that would end or change a label in the text formats.
fn path_label(path: &Path) -> String {
    path.to_string_lossy().replace(['"', '\\', '\n'], "?")
}

/// The state of a node's data directories.
pub fn data_dir_samples(dirs: &[DataDirStatus]) -> Vec<Sample> {
    let offline = dirs.iter().filter(|dir| dir.failure.is_some()).count();
    let mut samples = vec![metrics::DATA_DIRS_OFFLINE.sample(Gauge(offline as f64))];
    for dir in dirs {
        let path = path_label(&dir.path);
        let gauge = |family: &'static MetricFamily, level: u64| {
            family.labeled(path.as_str(), Gauge(level as f64))
        };
        let online = gauge(&metrics::DATA_DIR_ONLINE, u64::from(dir.failure.is_none()));
        samples.push(online.with_detail(dir.failure.clone()));
        if let Some(space) = dir.space {
            samples.push(gauge(&metrics::DATA_DIR_TOTAL_BYTES, space.total));
            samples.push(gauge(&metrics::DATA_DIR_FREE_BYTES, space.free));
        }
    }
    samples
}

/// Counts whole seconds.
pub fn disk_saturation_sample(saturated: std::time::Duration) -> Sample {
    metrics::DISK_SATURATED_SECONDS.sample(Counter(saturated.as_secs()))
}

/// What the engine counted on one shard.
pub fn engine_samples(shard: &ShardMetrics) -> Vec<Sample> {
    let compaction = &shard.counters.compaction;
    let counts: [(&'static MetricFamily, u64); 15] = [
        (&metrics::COMPACTION_PASSES, compaction.passes),
        (&metrics::COMPACTION_FAILURES, compaction.failures),
        (&metrics::COMPACTION_MOVED_BYTES, compaction.moved_bytes),
        (&metrics::COMPACTION_FREED_BYTES, compaction.freed_bytes),
        (
            &metrics::COMPACTION_REMOVED_RECORDS,
            compaction.removed_records,
        ),
        (
            &metrics::COMPACTION_UNREADABLE_BATCHES,
            compaction.unreadable_batches,
        ),
        (&metrics::JOURNAL_COMMITS, shard.journal.commits),
        (&metrics::JOURNAL_GROUPS, shard.journal.groups),
        (&metrics::JOURNAL_BYTES, shard.journal.bytes),
        (
            &metrics::WRITE_THROUGH_BYTES,
            shard.journal.write_through_bytes,
        ),
        (&metrics::CACHE_HITS, shard.counters.reads_memory),
        (&metrics::CACHE_MISSES, shard.counters.reads_disk),
        (&metrics::READ_BYTES, shard.counters.read_bytes),
        (&metrics::APPENDS_REFUSED, shard.counters.appends_refused),
        (&metrics::RECYCLED_SEGMENTS, shard.recycled_segments),
    ];
    let memory_used = shard.cache_bytes as u64
        + shard.backlog_bytes as u64
        + shard.request_bytes
        + shard.response_bytes;
    let levels: [(&'static MetricFamily, u64); 14] = [
        (&metrics::PARTITIONS, shard.partitions as u64),
        (&metrics::JOURNAL_FILE_BYTES, shard.journal_file_bytes),
        (&metrics::CACHE_BYTES, shard.cache_bytes as u64),
        (&metrics::CACHE_BYTES_MAX, shard.cache_bytes_max),
        (&metrics::BACKLOG_BYTES, shard.backlog_bytes as u64),
        (&metrics::REQUEST_BYTES, shard.request_bytes),
        (&metrics::REQUEST_BYTES_MAX, shard.request_bytes_max),
        (&metrics::RESPONSE_BYTES, shard.response_bytes),
        (&metrics::RESPONSE_BYTES_MAX, shard.response_bytes_max),
        (&metrics::MEMORY_USED, memory_used),
        (&metrics::DISK_FREE, shard.disk.free),
        (&metrics::DISK_KEPT, shard.disk.kept),
        (&metrics::DISK_FULL, u64::from(shard.disk.full)),
        (&metrics::SEGMENT_POOL_BYTES, shard.segment_pool_bytes),
    ];
    let mut samples = vec![
        metrics::JOURNAL_COMMIT_BYTES
            .sample(SampleValue::Histogram(bytes(&shard.journal.commit_bytes))),
        metrics::FLUSH_SECONDS.sample(SampleValue::Histogram(seconds_from_ns(
            &shard.journal.flush_ns,
        ))),
        metrics::CROSS_SHARD_CALLS.sample(Counter(shard.cross_shard_calls)),
        metrics::SCRUBBED_BYTES.sample(Counter(shard.counters.scrubbed_bytes)),
        metrics::SCRUB_DAMAGED_BLOCKS.sample(Counter(shard.counters.scrub_damaged_blocks)),
        metrics::STALLS.sample(Counter(shard.counters.stalls)),
    ];
    samples.push(metrics::REPLICAS_OFFLINE.sample(Gauge(shard.offline_replicas as f64)));
    if shard.shard == 0 {
        samples.extend([
            metrics::LEADER_ELECTIONS.sample(Counter(shard.counters.leader_elections)),
            metrics::UNCLEAN_LEADER_ELECTIONS
                .sample(Counter(shard.counters.unclean_leader_elections)),
        ]);
        samples.extend(data_dir_samples(&shard.data_dirs));
        for dir in &shard.lost_data_dirs {
            let path = path_label(dir);
            samples.push(metrics::DATA_DIR_LOST.labeled(path, Gauge(1.0)));
        }
    }
    let replication = &shard.replication;
    let of_cluster: [(&'static MetricFamily, u64); 5] = [
        (&metrics::PARTITIONS_LED, replication.led),
        (
            &metrics::PARTITIONS_UNDER_REPLICATED,
            replication.under_replicated,
        ),
        (
            &metrics::PARTITIONS_BELOW_MINIMUM,
            replication.below_minimum,
        ),
        (&metrics::PARTITIONS_OFFLINE, replication.offline),
        (&metrics::ISOLATED, u64::from(replication.is_isolated)),
    ];
    let of_clients = [
        (&metrics::PRODUCER_BYTES, shard.producer_bytes),
        (&metrics::PRODUCER_BYTES_MAX, shard.producer_bytes_max),
        (&metrics::OVERHEAD_BYTES_MAX, shard.overhead_bytes_max),
        (&metrics::COORDINATOR_BYTES, shard.coordinator_bytes),
        (&metrics::COORDINATOR_BYTES_MAX, shard.coordinator_bytes_max),
    ];
    samples.extend(of_clients.map(|(family, bytes)| family.sample(Gauge(bytes as f64))));
    samples.extend(shard.small_commits.map(|(method, commits)| {
        metrics::JOURNAL_SMALL_COMMITS.labeled(method.to_string(), Counter(commits))
    }));
    for (kind, bytes) in &shard.overhead_bytes {
        samples.push(metrics::OVERHEAD_BYTES.labeled(kind.name(), Gauge(*bytes as f64)));
    }
    for dir in &shard.full_data_dirs {
        let path = path_label(dir);
        samples.push(metrics::DATA_DIR_FULL.labeled(path, Gauge(1.0)));
    }
    // Only shard 0 measures the cluster's limits.
    let is_own = |status: &&LimitStatus| {
        shard.shard == 0 || status.limit.info().scope != LimitScope::Cluster
    };
    for status in shard.limits.iter().filter(is_own) {
        let (name, is_recent) = (status.limit.name(), u8::from(status.is_recent));
        samples.push(metrics::LIMIT_HITS.labeled(name, Counter(status.hits)));
        samples.push(metrics::LIMIT_REACHED.labeled(name, Gauge(is_recent.into())));
        if let Some(usage) = status.usage {
            let ratio = usage.used as f64 / usage.max as f64;
            let advice = usage
                .is_near()
                .then(|| status.limit.info().advice.to_owned());
            samples.extend([
                metrics::LIMIT_USAGE
                    .labeled(name, Gauge(ratio))
                    .with_detail(advice),
                metrics::LIMIT_MAX.labeled(name, Gauge(usage.max as f64)),
            ]);
        }
    }
    let levels = levels.into_iter().chain(of_cluster);
    samples.extend(counts.map(|(family, count)| family.sample(Counter(count))));
    samples.extend(levels.map(|(family, level)| family.sample(Gauge(level as f64))));
    samples.extend(ResourceShortage::ALL.map(|lack| {
        let lacks = u8::from(shard.lacks.contains(&lack));
        metrics::LACKS.labeled(lack.name(), Gauge(f64::from(lacks)))
    }));
    samples
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recorded(values: &[u64]) -> Histogram<u64> {
        let mut histogram = Histogram::new_with_max(600_000_000, 2).unwrap();
        values.iter().for_each(|v| histogram.record(*v).unwrap());
        histogram
    }

    #[test]
    fn every_value_lands_in_one_bucket() {
        let spread = seconds_from_us(&recorded(&[10, 60, 60, 900, 599_000_000]));
        assert_eq!(spread.count, 5);
        assert_eq!(spread.buckets.iter().map(|b| b.1).sum::<u64>(), 5);
        assert_eq!(
            (
                spread.buckets[0].1,
                spread.buckets[2].1,
                spread.buckets[5].1
            ),
            (1, 2, 1)
        );
        assert_eq!(spread.buckets.last().unwrap().1, 1);
        assert!((spread.sum - 599.0).abs() < 6.0, "{}", spread.sum);
    }

    #[test]
    fn the_rest_is_what_the_parts_leave() {
        let all = seconds_from_us(&recorded(&[10, 60, 60, 900]));
        let rest = others(
            &all,
            [
                &seconds_from_us(&recorded(&[60])),
                &seconds_from_us(&recorded(&[900])),
            ],
        );
        assert_eq!(rest.count, 2);
        assert_eq!((rest.buckets[0].1, rest.buckets[2].1), (1, 1));
    }
}
