//! Per-shard counters and latency histograms of the network layer. The binary renders their snapshots.
//!
//! Recording never allocates and never blocks on another shard.

use hdrhistogram::Histogram;
use millrace_wire::ApiKey;
use millrace_wire::versions::APIS;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Largest latency that histograms distinguish, in microseconds: ten minutes.
const LATENCY_US_MAX: u64 = 600_000_000;
/// Three significant decimal digits would cost 8 times the memory; two are within 1 %.
const LATENCY_DIGITS: u8 = 2;

/// Size of the counter table, which is indexed by API key.
const KEYS_MAX: usize = 96;

/// Millrace's own API has the last entry of the table.
const fn slot(key: ApiKey) -> usize {
    if key.is_kafka_api() {
        key.code() as usize
    } else {
        KEYS_MAX - 1
    }
}

/// APIs that are served by the shards that own the requested partitions.
const PARTITION_APIS: [ApiKey; 5] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::DeleteRecords,
    ApiKey::OffsetForLeaderEpoch,
];

/// Live counters of one shard. That shard writes them, any thread reads them.
pub struct ShardMetrics {
    per_key: Vec<KeyCounters>,
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
    connections: AtomicU64,
    accepted: AtomicU64,
    rejected: AtomicU64,
    moved_in: AtomicU64,
    throttled: AtomicU64,
    closed_in_error: AtomicU64,
    authentication_failures: AtomicU64,
    accept_paused: AtomicBool,
    latency: Mutex<Latency>,
}

#[derive(Default)]
struct KeyCounters {
    requests: AtomicU64,
    errors: AtomicU64,
    cross_shard: AtomicU64,
}

#[derive(Clone)]
struct Latency {
    produce: Histogram<u64>,
    fetch: Histogram<u64>,
    fetch_read: Histogram<u64>,
    all: Histogram<u64>,
}

impl Default for ShardMetrics {
    fn default() -> Self {
        let histogram = || {
            Histogram::new_with_max(LATENCY_US_MAX, LATENCY_DIGITS)
                .expect("bounds of the histogram are constant")
        };
        ShardMetrics {
            per_key: (0..KEYS_MAX).map(|_| KeyCounters::default()).collect(),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            connections: AtomicU64::new(0),
            accepted: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            moved_in: AtomicU64::new(0),
            throttled: AtomicU64::new(0),
            closed_in_error: AtomicU64::new(0),
            authentication_failures: AtomicU64::new(0),
            accept_paused: AtomicBool::new(false),
            latency: Mutex::new(Latency {
                produce: histogram(),
                fetch: histogram(),
                fetch_read: histogram(),
                all: histogram(),
            }),
        }
    }
}

impl ShardMetrics {
    fn latency(&self) -> MutexGuard<'_, Latency> {
        // No panic leaves a histogram in a state that matters.
        self.latency.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a completed request. `latency` is measured from when its last byte was read.
    pub(crate) fn record_request(&self, key: ApiKey, failed: bool, latency: Duration) {
        let counters = &self.per_key[slot(key)];
        counters.requests.fetch_add(1, Relaxed);
        if failed {
            counters.errors.fetch_add(1, Relaxed);
        }
        let us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let mut histograms = self.latency();
        histograms.all.saturating_record(us);
        if key == ApiKey::Produce {
            histograms.produce.saturating_record(us);
        } else if key == ApiKey::Fetch {
            histograms.fetch.saturating_record(us);
        }
    }

    /// Records how long a fetch took after its wait for records.
    pub(crate) fn fetch_read(&self, latency: Duration) {
        let us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.latency().fetch_read.saturating_record(us);
    }

    /// Counts a request with partitions of other shards.
    pub(crate) fn record_cross_shard(&self, key: ApiKey) {
        assert!(PARTITION_APIS.contains(&key));
        let counters = &self.per_key[slot(key)];
        counters.cross_shard.fetch_add(1, Relaxed);
    }

    pub(crate) fn bytes_in(&self, bytes: usize) {
        self.bytes_in.fetch_add(bytes as u64, Relaxed);
    }
    pub(crate) fn bytes_out(&self, bytes: usize) {
        self.bytes_out.fetch_add(bytes as u64, Relaxed);
    }
    pub(crate) fn accepted(&self) {
        self.accepted.fetch_add(1, Relaxed);
    }
    pub(crate) fn rejected(&self) {
        self.rejected.fetch_add(1, Relaxed);
    }
    pub(crate) fn moved_in(&self) {
        self.moved_in.fetch_add(1, Relaxed);
    }
    /// Counts a request after which the client is throttled.
    pub(crate) fn throttled(&self) {
        self.throttled.fetch_add(1, Relaxed);
    }
    pub(crate) fn closed_in_error(&self) {
        self.closed_in_error.fetch_add(1, Relaxed);
    }
    pub(crate) fn authentication_failed(&self) {
        self.authentication_failures.fetch_add(1, Relaxed);
    }
    pub(crate) fn set_accept_paused(&self, paused: bool) {
        self.accept_paused.store(paused, Relaxed);
    }
    pub(crate) fn opened(&self) {
        self.connections.fetch_add(1, Relaxed);
    }
    pub(crate) fn closed(&self) {
        self.connections.fetch_sub(1, Relaxed);
    }

    /// The current values. Counters in one snapshot may be a few requests apart.
    pub fn snapshot(&self) -> ShardSnapshot {
        let latency = self.latency().clone();
        ShardSnapshot {
            requests: APIS
                .iter()
                .map(|served| {
                    let counters = &self.per_key[slot(served.key)];
                    RequestCount {
                        key: served.key.name(),
                        requests: counters.requests.load(Relaxed),
                        errors: counters.errors.load(Relaxed),
                    }
                })
                .collect(),
            crossed: PARTITION_APIS
                .iter()
                .map(|key| {
                    let counters = &self.per_key[slot(*key)];
                    (key.name(), counters.cross_shard.load(Relaxed))
                })
                .collect(),
            bytes_in: self.bytes_in.load(Relaxed),
            bytes_out: self.bytes_out.load(Relaxed),
            connections: self.connections.load(Relaxed),
            connections_accepted: self.accepted.load(Relaxed),
            connections_refused: self.rejected.load(Relaxed),
            connections_moved_in: self.moved_in.load(Relaxed),
            requests_throttled: self.throttled.load(Relaxed),
            connections_closed_in_error: self.closed_in_error.load(Relaxed),
            authentication_failures: self.authentication_failures.load(Relaxed),
            holds_connections_back: self.accept_paused.load(Relaxed),
            produce_latency_us: latency.produce,
            fetch_latency_us: latency.fetch,
            fetch_read_us: latency.fetch_read,
            latency_us: latency.all,
        }
    }
}

/// How often an API was requested, and how often its response had an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestCount {
    /// Kafka's name of the API, such as `ListOffsets`.
    pub key: &'static str,
    pub requests: u64,
    pub errors: u64,
}

/// What one shard counted since the process started. Latencies are in microseconds, from the last byte of a request
/// read to its response encoded.
#[derive(Clone, Debug)]
pub struct ShardSnapshot {
    /// One entry per API key that is served, by ascending key.
    pub requests: Vec<RequestCount>,
    /// For each partition-level API: its Kafka name, and how many requests involved partitions of other shards.
    pub crossed: Vec<(&'static str, u64)>,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// Currently open.
    pub connections: u64,
    pub connections_accepted: u64,
    pub connections_refused: u64,
    pub connections_moved_in: u64,
    /// Requests after which the client was throttled.
    pub requests_throttled: u64,
    pub connections_closed_in_error: u64,
    /// Failed SASL exchanges and TLS handshakes.
    pub authentication_failures: u64,
    /// Whether new connections wait for file descriptors.
    pub holds_connections_back: bool,
    pub produce_latency_us: Histogram<u64>,
    pub fetch_latency_us: Histogram<u64>,
    /// Only fetches that returned records, from the end of their wait for them.
    pub fetch_read_us: Histogram<u64>,
    pub latency_us: Histogram<u64>,
}

const _: () = {
    let mut i = 0;
    while i < APIS.len() {
        assert!(slot(APIS[i].key) < KEYS_MAX - 1 || !APIS[i].key.is_kafka_api());
        i += 1;
    }
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_shows_what_was_recorded() {
        let metrics = ShardMetrics::default();
        metrics.record_request(ApiKey::Produce, false, Duration::from_micros(100));
        metrics.record_request(ApiKey::Produce, true, Duration::from_micros(300));
        metrics.record_request(ApiKey::Metadata, false, Duration::from_secs(3600));
        metrics.record_cross_shard(ApiKey::Fetch);
        metrics.opened();
        metrics.opened();
        metrics.closed();
        let snapshot = metrics.snapshot();
        let produce = snapshot
            .requests
            .iter()
            .find(|r| r.key == "Produce")
            .unwrap();
        assert_eq!((produce.requests, produce.errors), (2, 1));
        assert_eq!(snapshot.crossed[..2], [("Produce", 0), ("Fetch", 1)]);
        assert_eq!(snapshot.produce_latency_us.len(), 2);
        assert_eq!(snapshot.fetch_latency_us.len(), 0);
        assert_eq!(
            snapshot.latency_us.len(),
            3,
            "beyond the range counts as the largest value"
        );
        assert_eq!(snapshot.connections, 1);
        assert_eq!(snapshot.requests.len(), APIS.len());
    }
}
