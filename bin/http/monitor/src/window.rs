//! The samples of the last few seconds, from which current rates and latencies are computed.

use hdrhistogram::Histogram;
use millrace_engine::api::{ShardMetrics, Traffic};
use millrace_types::{PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::Hash;

/// Current figures cover this many samples, one per second.
pub const TICKS_KEPT: usize = 5;

pub type PartitionTraffic = Vec<(PartitionId, Traffic)>;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Rates {
    pub bytes_in_per_second: f64,
    pub bytes_out_per_second: f64,
    pub records_in_per_second: f64,
    pub records_out_per_second: f64,
}

impl Rates {
    pub fn of(traffic: Traffic, seconds: f64) -> Rates {
        let rate = |count: u64| {
            if seconds > 0.0 {
                count as f64 / seconds
            } else {
                0.0
            }
        };
        Rates {
            bytes_in_per_second: rate(traffic.bytes_in),
            bytes_out_per_second: rate(traffic.bytes_out),
            records_in_per_second: rate(traffic.records_in),
            records_out_per_second: rate(traffic.records_out),
        }
    }

    pub fn columns(&self) -> [f32; 4] {
        [
            self.bytes_in_per_second,
            self.bytes_out_per_second,
            self.records_in_per_second,
            self.records_out_per_second,
        ]
        .map(|rate| rate as f32)
    }
}

impl std::ops::AddAssign for Rates {
    fn add_assign(&mut self, other: Rates) {
        self.bytes_in_per_second += other.bytes_in_per_second;
        self.bytes_out_per_second += other.bytes_out_per_second;
        self.records_in_per_second += other.records_in_per_second;
        self.records_out_per_second += other.records_out_per_second;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Latency {
    pub p50_ms: f32,
    pub p99_ms: f32,
    pub p999_ms: f32,
}

/// Counts by latency in nanoseconds.
#[derive(Default)]
pub struct LatencyCounts(BTreeMap<u64, u64>);

impl LatencyCounts {
    /// Updates these cumulative counts from their histogram, and returns what was added.
    pub fn advance(&mut self, histogram: &Histogram<u64>, unit_ns: u64) -> LatencyCounts {
        let mut added = LatencyCounts::default();
        if histogram.len() == self.total() {
            return added;
        }
        for step in histogram.iter_recorded() {
            let (latency, count) = (step.value_iterated_to() * unit_ns, step.count_at_value());
            let before = self.0.insert(latency, count).unwrap_or(0);
            if count > before {
                added.0.insert(latency, count - before);
            }
        }
        added
    }

    fn total(&self) -> u64 {
        self.0.values().sum()
    }

    fn percentiles(&self) -> Option<Latency> {
        let at = |per_mille: u64| {
            let (rank, mut seen) = ((self.total() * per_mille).div_ceil(1_000), 0);
            self.0.iter().find_map(|(latency, count)| {
                seen += count;
                (seen >= rank).then_some(*latency as f32 / 1e6)
            })
        };
        Some(Latency {
            p50_ms: at(500)?,
            p99_ms: at(990)?,
            p999_ms: at(999)?,
        })
    }
}

/// The work of one shard: within a sample, or since startup.
#[derive(Default)]
pub struct Activity {
    pub traffic: Traffic,
    pub cpu_seconds: f64,
    pub stalls: u64,
    /// Of produce requests, fetches and flushes.
    pub latencies: [LatencyCounts; 3],
    /// The failed produce, fetch and other requests.
    pub errors: [u64; 3],
}

/// Responses with an error, per second.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ErrorRates {
    pub produce: f32,
    pub fetch: f32,
    pub other: f32,
}

/// The figures that a node and its shards have in common.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Load {
    #[serde(flatten)]
    pub rates: Rates,
    /// In cores.
    pub cpu: f64,
    pub stalls: u64,
    pub produce: Option<Latency>,
    /// Without the wait for new records.
    pub fetch: Option<Latency>,
    pub flush: Option<Latency>,
    pub errors_per_second: ErrorRates,
}

impl Load {
    pub fn of<'a>(parts: impl IntoIterator<Item = &'a Activity>, seconds: f64) -> Load {
        let mut sum = Activity::default();
        for part in parts {
            sum.traffic += part.traffic;
            sum.cpu_seconds += part.cpu_seconds;
            sum.stalls += part.stalls;
            sum.errors = std::array::from_fn(|kind| sum.errors[kind] + part.errors[kind]);
            for (all, some) in sum.latencies.iter_mut().zip(&part.latencies) {
                some.0
                    .iter()
                    .for_each(|(latency, count)| *all.0.entry(*latency).or_default() += count);
            }
        }
        let [produce, fetch, other] = sum
            .errors
            .map(|count| count as f32 / seconds.max(0.5) as f32);
        let errors_per_second = ErrorRates {
            produce,
            fetch,
            other,
        };
        let [produce, fetch, flush] = sum.latencies.map(|counts| counts.percentiles());
        Load {
            rates: Rates::of(sum.traffic, seconds),
            cpu: sum.cpu_seconds / seconds.max(0.5),
            stalls: sum.stalls,
            produce,
            fetch,
            flush,
            errors_per_second,
        }
    }

    /// In the order of the history's columns.
    pub fn columns(&self) -> Vec<f32> {
        let latencies = [self.produce, self.fetch, self.flush].into_iter();
        let latencies = latencies.flat_map(|latency| {
            latency.map_or([f32::NAN; 3], |at| [at.p50_ms, at.p99_ms, at.p999_ms])
        });
        // Rounded, so that an idle shard's series does not change.
        let cpu = (self.cpu * 100.0).round() as f32 / 100.0;
        self.rates
            .columns()
            .into_iter()
            .chain([cpu])
            .chain(latencies)
            .collect()
    }
}

pub struct Tick {
    pub seconds: f64,
    pub shards: Vec<Activity>,
    pub partitions: HashMap<PartitionId, Traffic>,
}

/// The latest state of a shard.
#[derive(Default)]
pub struct ShardReading {
    pub metrics: Option<ShardMetrics>,
    pub is_stalled: bool,
    pub connections: u64,
    pub holds_connections_back: bool,
    pub since_startup: Activity,
}

pub struct Window {
    pub ticks: VecDeque<Tick>,
    pub shards: Vec<ShardReading>,
    /// The traffic for the next tick.
    pub pending: HashMap<PartitionId, Traffic>,
    /// Since startup.
    pub topic_totals: HashMap<TopicId, Traffic>,
    pub deleted_total: Traffic,
}

impl Window {
    pub fn new(shards: usize) -> Window {
        Window {
            ticks: VecDeque::new(),
            shards: (0..shards).map(|_| ShardReading::default()).collect(),
            pending: HashMap::new(),
            topic_totals: HashMap::new(),
            deleted_total: Traffic::default(),
        }
    }

    pub fn seconds(&self) -> f64 {
        self.ticks.iter().map(|tick| tick.seconds).sum()
    }

    /// The rates of the active partitions, summed by `key`.
    pub fn rates_by<K: Eq + Hash>(&self, key: impl Fn(PartitionId) -> K) -> HashMap<K, Rates> {
        let (mut rates, seconds) = (HashMap::<K, Rates>::new(), self.seconds());
        for (id, traffic) in self.ticks.iter().flat_map(|tick| &tick.partitions) {
            *rates.entry(key(*id)).or_default() += Rates::of(*traffic, seconds);
        }
        rates
    }

    pub fn metrics(&self) -> impl Iterator<Item = &ShardMetrics> + Clone {
        self.shards
            .iter()
            .filter_map(|shard| shard.metrics.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_cover_only_the_requests_since_the_previous_sample() {
        let (mut histogram, mut counts) = (Histogram::new(3).unwrap(), LatencyCounts::default());
        histogram.record_n(900, 5_000).unwrap();
        counts.advance(&histogram, 1_000_000);
        assert_eq!(counts.advance(&histogram, 1_000_000).percentiles(), None);
        (1..=1_000).for_each(|ms| histogram.record(ms).unwrap());
        let latency = counts.advance(&histogram, 1_000_000).percentiles().unwrap();
        assert_eq!(
            [latency.p50_ms, latency.p99_ms, latency.p999_ms],
            [500.0, 990.0, 999.0]
        );
    }
}
