//! Defines the metric families and renders them as OpenMetrics text. Every per-shard sample has the label `shard`.

use millrace_system::process::{DiskIo, cpu_seconds, resident_bytes};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use std::fmt;

/// A metric family: its name without `_total`, its help text and its type.
#[derive(Debug)]
pub struct MetricFamily {
    pub name: &'static str,
    pub help: &'static str,
    pub kind: MetricType,
    /// Name of the second label, where samples of one shard differ by one.
    pub label: Option<&'static str>,
}

macro_rules! families {
    ($($id:ident = $kind:ident $name:literal $([$label:literal])? $help:literal;)*) => {
        $(pub static $id: MetricFamily = MetricFamily {
            name: $name, help: $help, kind: MetricType::$kind, label: families!(@label $($label)?),
        };)*
        /// Every family a shard may have samples of, in the order they are rendered.
        static FAMILIES: &[&MetricFamily] = &[$(&$id),*];
    };
    (@label) => { None };
    (@label $label:literal) => { Some($label) };
}

families! {
    REQUESTS = Counter "millrace_requests" ["api"] "Requests completed";
    REQUEST_ERRORS = Counter "millrace_request_errors" ["api"] "Requests whose response contained an error";
    REQUEST_SECONDS = Histogram "millrace_request_seconds" ["api"] "Time from reading a request to handing its response to the kernel; for Fetch this includes waiting for records";
    FETCH_READ_SECONDS = Histogram "millrace_fetch_read_seconds" "Latency of fetches that return records, excluding \
        the wait for new records";
    RECEIVED_BYTES = Counter "millrace_received_bytes" "Bytes read from clients";
    SENT_BYTES = Counter "millrace_sent_bytes" "Bytes written to clients";
    CONNECTIONS = Gauge "millrace_connections" "Open client connections";
    CONNECTIONS_ACCEPTED = Counter "millrace_connections_accepted" "Client connections accepted";
    REQUESTS_THROTTLED = Counter "millrace_requests_throttled" "Requests throttled by a client quota";
    CONNECTIONS_REFUSED = Counter "millrace_connections_refused" "Client connections rejected by a connection limit";
    CONNECTIONS_HELD_BACK = Gauge "millrace_connections_held_back" "Whether accepting connections is paused for lack \
        of file descriptors";
    CONNECTIONS_MOVED = Counter "millrace_connections_moved" "Client connections migrated to this shard from another \
        shard";
    CONNECTIONS_FAILED = Counter "millrace_connections_failed" "Client connections closed because of an error";
    AUTHENTICATION_FAILURES = Counter "millrace_authentication_failures" "Failed SASL authentications and TLS handshakes";
    JOURNAL_COMMITS = Counter "millrace_journal_commits" "Commits sealed by the journal";
    JOURNAL_GROUPS = Counter "millrace_journal_groups" "Group commits: sets of journal commits written and flushed \
        (fsync) together";
    JOURNAL_SMALL_COMMITS = Counter "millrace_journal_small_commits" ["method"] "Journal commits of up to 64 KiB that \
        were flushed on their own";
    JOURNAL_BYTES = Counter "millrace_journal_bytes" "Bytes written to the journal, padding included";
    WRITE_THROUGH_BYTES = Counter "millrace_write_through_bytes" "Bytes written straight to segments, bypassing the journal";
    JOURNAL_FILE_BYTES = Gauge "millrace_journal_file_bytes" "Size of the journal files";
    JOURNAL_COMMIT_BYTES = Histogram "millrace_journal_commit_bytes" "Size of a journal commit";
    FLUSH_SECONDS = Histogram "millrace_flush_seconds" "Latency of a journal flush (fsync)";
    DISK_SATURATED_SECONDS = Counter "millrace_disk_saturated_seconds" "Time during which commits queued for a saturated disk";
    CACHE_HITS = Counter "millrace_cache_hits" "Reads served from memory, including blocks that were read ahead";
    CACHE_MISSES = Counter "millrace_cache_misses" "Reads that waited for the disk";
    CACHE_BYTES = Gauge "millrace_cache_bytes" "Bytes of recent records and of the read cache in memory";
    CACHE_BYTES_MAX = Gauge "millrace_cache_limit_bytes" "Memory limit of recent records and the read cache together";
    READ_BYTES = Counter "millrace_read_bytes" "Bytes of record batches read for clients";
    APPENDS_REFUSED = Counter "millrace_appends_refused" "Record batches rejected on append";
    PARTITIONS = Gauge "millrace_partitions" "Partitions in memory";
    BACKLOG_BYTES = Gauge "millrace_backlog_bytes" "Bytes appended but not yet part of a journal commit";
    REQUEST_BYTES = Gauge "millrace_request_memory_bytes" "Memory used by in-flight requests";
    REQUEST_BYTES_MAX = Gauge "millrace_request_memory_limit_bytes" "Memory limit for in-flight requests";
    RESPONSE_BYTES = Gauge "millrace_response_memory_bytes" "Memory used by responses that clients have not read yet";
    RESPONSE_BYTES_MAX = Gauge "millrace_response_memory_limit_bytes" "Memory limit for responses";
    PRODUCER_BYTES = Gauge "millrace_producer_memory_bytes" "Memory used by idempotent producer state";
    PRODUCER_BYTES_MAX = Gauge "millrace_producer_memory_limit_bytes" "Memory limit for idempotent producer state; new \
        producers wait above three quarters of it";
    COORDINATOR_BYTES = Gauge "millrace_coordinator_memory_bytes" "Memory used by groups, committed offsets and \
        transactions";
    COORDINATOR_BYTES_MAX = Gauge "millrace_coordinator_memory_limit_bytes" "Limit above which new groups and transactional IDs are rejected";
    OVERHEAD_BYTES = Gauge "millrace_overhead_memory_bytes" ["kind"] "Memory taken from the cache of recent records";
    OVERHEAD_BYTES_MAX = Gauge "millrace_overhead_memory_limit_bytes" "Limit on the memory that connections and \
        partitions together take from the cache of recent records";
    LIMIT_HITS = Counter "millrace_limit_hits" ["limit"] "Times this limit was hit";
    LIMIT_REACHED = Gauge "millrace_limit_reached" ["limit"] "Whether this limit was hit within the last minute";
    LIMIT_USAGE = Gauge "millrace_limit_usage_ratio" ["limit"] "The share of this limit that is in use";
    LIMIT_MAX = Gauge "millrace_limit_max" ["limit"] "The size of this limit, as a count or in bytes";
    MEMORY_USED = Gauge "millrace_memory_used_bytes" "Memory in use by records, appends, requests and responses";
    DISK_FREE = Gauge "millrace_disk_free_bytes" "Free disk space as last measured by this shard; do not sum over \
        shards";
    DISK_KEPT = Gauge "millrace_disk_kept_bytes" "Free disk space below which produce requests are rejected";
    DISK_FULL = Gauge "millrace_disk_full" "Whether produce requests are rejected because the disk is full";
    DATA_DIRS_OFFLINE = Gauge "millrace_data_dirs_offline" "Data directories that have failed, or were unusable at startup";
    DATA_DIR_ONLINE = Gauge "millrace_data_dir_online" ["path"] "Whether this data directory is online";
    DATA_DIR_LOST = Gauge "millrace_data_dir_lost" ["path"] "Present if the latest startup discarded replicas with this data directory";
    DATA_DIR_TOTAL_BYTES = Gauge "millrace_data_dir_total_bytes" ["path"] "Size of this data directory's file system";
    DATA_DIR_FREE_BYTES = Gauge "millrace_data_dir_free_bytes" ["path"] "Free space of this data directory's file system";
    REPLICAS_OFFLINE = Gauge "millrace_replicas_offline" "Replicas that are offline because a data directory has failed";
    SEGMENT_POOL_BYTES = Gauge "millrace_segment_pool_bytes" "Bytes in deleted segment files that are kept for reuse";
    RECYCLED_SEGMENTS = Counter "millrace_recycled_segments" "Segments that reused the file of a deleted segment";
    DATA_DIR_FULL = Gauge "millrace_data_dir_full" ["path"] "Present while this shard rejects produce requests because \
        this one of several data directories is full";
    PARTITIONS_LED = Gauge "millrace_partitions_led" "Partitions led by this node";
    PARTITIONS_UNDER_REPLICATED = Gauge "millrace_partitions_under_replicated" "Under-replicated partitions: a replica \
        is offline or not in the ISR";
    PARTITIONS_BELOW_MINIMUM = Gauge "millrace_partitions_below_minimum" "Partitions whose ISR is smaller than \
        min.insync.replicas";
    PARTITIONS_OFFLINE = Gauge "millrace_partitions_offline" "Offline partitions: no active leader";
    LEADER_ELECTIONS = Counter "millrace_leader_elections" "Partition leader elections that this node has won";
    UNCLEAN_LEADER_ELECTIONS = Counter "millrace_unclean_leader_elections" "Unclean leader elections that this node has won; \
        each may have lost acknowledged records";
    ISOLATED = Gauge "millrace_isolated" "Whether this node is isolated from a majority of the metadata quorum";
    LACKS = Gauge "millrace_lacks" ["resource"] "Whether storage is blocked by a shortage of this resource";
    REQUESTS_CROSSED = Counter "millrace_requests_crossed" ["api"] "Requests forwarded to the shard that owns the \
        partition";
    CROSS_SHARD_CALLS = Counter "millrace_cross_shard_calls" "Calls and notifications sent to other shards";
    SCRUBBED_BYTES = Counter "millrace_scrubbed_bytes" "Bytes of closed segments verified by the scrubber";
    COMPACTION_PASSES = Counter "millrace_compaction_passes" "Partition compactions completed";
    COMPACTION_FAILURES = Counter "millrace_compaction_failures" "Partition compactions that failed; see the log for \
        the cause";
    COMPACTION_MOVED_BYTES = Counter "millrace_compaction_moved_bytes" "Bytes read and written by compaction";
    COMPACTION_FREED_BYTES = Counter "millrace_compaction_freed_bytes" "Bytes reclaimed by compaction";
    COMPACTION_REMOVED_RECORDS = Counter "millrace_compaction_removed_records" "Records removed by compaction";
    COMPACTION_UNREADABLE_BATCHES = Counter "millrace_compaction_unreadable_batches" "Batches that compaction kept \
        unchanged because their records cannot be read, counted on every pass";
    SCRUB_DAMAGED_BLOCKS = Counter "millrace_scrub_damaged_blocks" "Corrupt blocks found by the scrubber";
    STALLS = Counter "millrace_stalls" "Times the shard ran too long without yielding";
}

/// A gauge of the whole node, which every shard reports under its own label. Summing those would multiply it.
struct NodeGauge {
    name: &'static str,
    help: &'static str,
    of_shards: &'static MetricFamily,
    /// Shards check the disk at different times; this picks the worse of two values.
    worst: fn(f64, f64) -> f64,
}

static NODE_GAUGES: [NodeGauge; 3] = [
    NodeGauge {
        name: "millrace_node_disk_free_bytes",
        help: "Free disk space",
        of_shards: &DISK_FREE,
        worst: f64::min,
    },
    NodeGauge {
        name: "millrace_node_disk_kept_bytes",
        help: "Free disk space below which produce requests are rejected",
        of_shards: &DISK_KEPT,
        worst: f64::max,
    },
    NodeGauge {
        name: "millrace_node_disk_full",
        help: "Whether produce requests are rejected because the disk is full",
        of_shards: &DISK_FULL,
        worst: f64::max,
    },
];

/// The content of a histogram, in the family's unit. Buckets are (upper bound, observations), ascending and not cumulative. The last bound
/// is `f64::INFINITY`.
#[derive(Clone, Debug, Default)]
pub struct HistogramData {
    pub sum: f64,
    pub count: u64,
    pub buckets: Vec<(f64, u64)>,
}

#[derive(Clone, Debug)]
pub enum SampleValue {
    Counter(u64),
    Gauge(f64),
    Histogram(HistogramData),
}

/// One value of one family.
#[derive(Clone, Debug)]
pub struct Sample {
    family: &'static MetricFamily,
    label: Option<String>,
    reading: SampleValue,
    /// Explains the value in `/health`. Not part of the metrics.
    detail: Option<String>,
}

impl MetricFamily {
    pub fn sample(&'static self, value: SampleValue) -> Sample {
        Sample::new(self, None, value)
    }

    pub fn labeled(&'static self, label: impl Into<String>, value: SampleValue) -> Sample {
        Sample::new(self, Some(label.into()), value)
    }
}

impl Sample {
    fn new(family: &'static MetricFamily, label: Option<String>, reading: SampleValue) -> Sample {
        let fits = match reading {
            SampleValue::Counter(_) => matches!(family.kind, MetricType::Counter),
            SampleValue::Gauge(_) => matches!(family.kind, MetricType::Gauge),
            SampleValue::Histogram(_) => matches!(family.kind, MetricType::Histogram),
        };
        assert!(
            fits && label.is_some() == family.label.is_some(),
            "{} is misused",
            family.name
        );
        Sample {
            family,
            label,
            reading,
            detail: None,
        }
    }

    /// Whether this is a gauge of the family, and not zero.
    pub fn is_set(&self, family: &'static MetricFamily) -> bool {
        self.gauge_value(family).is_some_and(|level| level > 0.0)
    }

    /// The value, if this is a gauge of the family.
    pub fn gauge_value(&self, family: &'static MetricFamily) -> Option<f64> {
        match self.reading {
            SampleValue::Gauge(level) if std::ptr::eq(self.family, family) => Some(level),
            SampleValue::Gauge(_) | SampleValue::Counter(_) | SampleValue::Histogram(_) => None,
        }
    }

    pub fn label(&self) -> Option<&str> {
        self.label.as_deref()
    }

    pub fn with_detail(self, detail: Option<String>) -> Sample {
        Sample { detail, ..self }
    }

    /// The explanation, if this is a sample of the family and has one.
    pub fn detail(&self, family: &'static MetricFamily) -> Option<&str> {
        let detail = self.detail.as_deref();
        detail.filter(|_| std::ptr::eq(self.family, family))
    }

    fn encode(&self, shard: usize, family: &mut MetricEncoder<'_>) -> Result<(), fmt::Error> {
        let mut labels = vec![("shard", shard.to_string())];
        if let (Some(name), Some(value)) = (self.family.label, &self.label) {
            labels.push((name, value.clone()));
        }
        let mut encoder = family.encode_family(&labels)?;
        match &self.reading {
            SampleValue::Counter(count) => {
                encoder.encode_counter::<[(&str, &str); 0], u64, f64>(count, None)
            }
            SampleValue::Gauge(level) => encoder.encode_gauge(level),
            SampleValue::Histogram(s) => {
                encoder.encode_histogram::<[(&str, &str); 0]>(s.sum, s.count, &s.buckets, None)
            }
        }
    }
}

/// What every shard said; None where one did not answer. Rendered as one collector.
#[derive(Debug)]
struct Scrape(Vec<Option<Vec<Sample>>>);

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let help = "Whether the shard responded to this scrape";
        let mut up =
            encoder.encode_descriptor("millrace_shard_up", help, None, MetricType::Gauge)?;
        for (shard, answer) in self.0.iter().enumerate() {
            up.encode_family(&[("shard", shard.to_string())])?
                .encode_gauge(&i64::from(answer.is_some()))?;
        }
        for family in FAMILIES {
            let samples: Vec<(usize, &Sample)> = self
                .0
                .iter()
                .enumerate()
                .flat_map(|(shard, answer)| {
                    answer.iter().flatten().map(move |sample| (shard, sample))
                })
                .filter(|(_, sample)| std::ptr::eq(sample.family, *family))
                .collect();
            if samples.is_empty() {
                continue;
            }
            let mut out = encoder.encode_descriptor(family.name, family.help, None, family.kind)?;
            for (shard, sample) in samples {
                sample.encode(shard, &mut out)?;
            }
        }
        for gauge in &NODE_GAUGES {
            let samples = self.0.iter().flatten().flatten();
            let levels = samples.filter_map(|sample| sample.gauge_value(gauge.of_shards));
            if let Some(level) = levels.reduce(gauge.worst) {
                encoder
                    .encode_descriptor(gauge.name, gauge.help, None, MetricType::Gauge)?
                    .encode_gauge(&level)?;
            }
        }
        process(&mut encoder)
    }
}

/// The process' own figures, under the names that Prometheus' client libraries use.
fn process(encoder: &mut DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
    let mut level = |name: &str, help: &str, value: f64| {
        encoder
            .encode_descriptor(name, help, None, MetricType::Gauge)?
            .encode_gauge(&value)
    };
    if let Some(bytes) = resident_bytes() {
        level(
            "process_resident_memory_bytes",
            "Resident memory",
            bytes as f64,
        )?;
    }
    if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
        level(
            "process_open_fds",
            "Open file descriptors",
            open.count() as f64,
        )?;
    }
    if let Some(io) = DiskIo::now() {
        for (name, help, bytes) in [
            (
                "process_io_storage_read_bytes",
                "Bytes read from disks",
                io.read_bytes,
            ),
            (
                "process_io_storage_written_bytes",
                "Bytes written to disks",
                io.written_bytes,
            ),
        ] {
            encoder
                .encode_descriptor(name, help, None, MetricType::Counter)?
                .encode_counter::<[(&str, &str); 0], u64, f64>(&bytes, None)?;
        }
    }
    encoder
        .encode_descriptor(
            "process_cpu_seconds",
            "User and system time",
            None,
            MetricType::Counter,
        )?
        .encode_counter::<[(&str, &str); 0], f64, f64>(
            &cpu_seconds(libc::CLOCK_PROCESS_CPUTIME_ID),
            None,
        )
}

/// The text of one scrape.
pub fn render(
    answers: &[Option<Vec<Sample>>],
    of_node: impl Collector,
) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Scrape(answers.to_vec())));
    registry.register_collector(Box::new(of_node));
    let mut text = String::new();
    encode(&mut text, &registry)?;
    Ok(text)
}
