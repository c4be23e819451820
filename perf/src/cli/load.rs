//! The `produce`, `latency` and `consume` modes, which run one workload defined by flags.
//!
//! Producer results include the load generator's own ceiling.

use super::bootstrap::Bootstrap;
use super::values::{acks, at_least_one, duration, name_and_value, seconds, some_seconds};
use super::{access, check_valid, finish};
use crate::error::PerfError;
use crate::measure::CEILING_WITHOUT_TLS;
use crate::node::Node;
use crate::report::{self, Report, Table};
use crate::run::{self, BatchSize, ConsumerConfig, ProducerConfig, ReadFrom, RunResult, Workload};
use crate::sink::Sink;
use crate::template::BatchShape;
use crate::units::{parse_bytes, parse_size};
use clap::Args;
use millrace_client::dial::LoginFlags;
use millrace_records::Compression;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

const THREADS_MAX: i64 = 1024;

#[derive(Args, Clone)]
pub struct Target {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// PID of the broker, for reporting its resource usage
    #[arg(long)]
    pub(super) pid: Option<u32>,
    #[command(flatten)]
    login: LoginFlags,
}

impl Target {
    pub(super) fn node(&self) -> Result<Node, PerfError> {
        Node::find(self.bootstrap.choose(), &access(&self.login)?)
    }
}

#[derive(Args, Clone)]
pub struct Topic {
    /// Topic to use; created if it does not exist, except by `consume` without --tail
    #[arg(long, default_value = "millrace-perf")]
    topic: String,
    /// Number of partitions to use, and to create if the topic is new
    #[arg(long, default_value_t = 16, value_parser = at_least_one)]
    partitions: usize,
    /// Replication factor if the topic is new [default: the broker's]
    #[arg(long, default_value_t = -1, hide_default_value = true)]
    replication: i16,
    /// Config to set if the topic is new
    #[arg(long = "topic-config", value_name = "NAME=VALUE", value_parser = name_and_value)]
    topic_configs: Vec<(String, String)>,
}

/// Where load and sink run.
#[derive(Args, Clone)]
pub struct Cores {
    /// CPU core to run the load generator on; further threads take the following cores
    #[arg(long)]
    pub cpu: Option<usize>,
    /// Load threads, which share the connections [default: a quarter of the cores; 1 with --cpu or --spin]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=THREADS_MAX))]
    threads: Option<u16>,
    /// Busy-poll for precise timing; uses a full core
    #[arg(long)]
    pub spin: bool,
    /// CPU core for the sink that measures the load generator's ceiling; use the broker's core
    #[arg(long)]
    pub sink_cpu: Option<usize>,
}

impl Cores {
    pub fn threads(&self) -> NonZeroUsize {
        let threads = match self.threads {
            Some(threads) => usize::from(threads),
            None if self.cpu.is_some() || self.spin => 1,
            // The broker often runs on the same machine.
            None => std::thread::available_parallelism().map_or(1, |cores| cores.get() / 4),
        };
        NonZeroUsize::new(threads).unwrap_or(NonZeroUsize::MIN)
    }
}

#[derive(Args, Clone)]
pub struct Timing {
    /// Seconds to measure for
    #[arg(long, default_value_t = 10.0, value_parser = some_seconds)]
    duration: f64,
    /// Seconds of warm-up before measuring
    #[arg(long, default_value_t = 2.0, value_parser = seconds)]
    warm_up: f64,
    #[command(flatten)]
    cores: Cores,
    /// Seconds to spend measuring the load generator's ceiling; 0 skips this
    #[arg(long, default_value_t = 2.0, value_parser = seconds)]
    ceiling: f64,
}

#[derive(Args)]
struct Setup {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    topic: Topic,
    #[command(flatten)]
    timing: Timing,
}

#[derive(Args)]
#[command(
    after_help = "Examples:\n  millrace perf produce --partitions 16 --batch-bytes 64KiB\n  millrace perf produce --rate 100 --pid $(pgrep -n millrace)"
)]
pub struct ProduceArgs {
    #[command(flatten)]
    setup: Setup,
    #[command(flatten)]
    load: Load,
}

#[derive(Args, Clone)]
pub struct Load {
    /// Size of each record's value, in bytes
    #[arg(long, default_value = "1KiB", value_parser = parse_size)]
    record_size: usize,
    /// Maximum batch size in bytes; a batch always holds at least one record
    #[arg(long, default_value = "64KiB", value_parser = parse_size)]
    batch_bytes: usize,
    /// Compression codec: none, gzip, snappy, lz4 or zstd. Rates count the compressed bytes
    #[arg(long, default_value = "none", value_name = "CODEC", value_parser = codec)]
    compression: Compression,
    /// Percentage of each value that compresses away, with --compression
    #[arg(long, default_value_t = 50, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100))]
    compressibility: u8,
    /// Batches per request, each for a different partition
    #[arg(long, default_value_t = 1, value_parser = at_least_one)]
    partitions_per_request: usize,
    /// Connections to each broker that leads partitions
    #[arg(long, default_value_t = 4, value_parser = at_least_one)]
    connections: usize,
    /// In-flight requests per connection
    #[arg(long, default_value_t = 4, value_parser = at_least_one)]
    in_flight: usize,
    /// Required acknowledgements: 0 (none), 1 (the leader) or all (the ISR)
    #[arg(long, default_value = "all", value_parser = acks)]
    acks: i16,
    /// Target rate in MiB of batches per second, open loop [default: unthrottled]
    #[arg(long, value_name = "MIB", conflicts_with = "rate_requests")]
    rate: Option<f64>,
    /// Target rate in requests per second, open loop
    #[arg(long, value_name = "N")]
    rate_requests: Option<f64>,
    /// Stop after this many bytes of batches
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    bytes: Option<u64>,
}

#[derive(Args)]
#[command(after_help = "Examples:\n  millrace perf latency --bootstrap 127.0.0.1:9092")]
pub struct LatencyArgs {
    #[command(flatten)]
    setup: Setup,
    /// Size of each record's value, in bytes
    #[arg(long, default_value = "100", value_parser = parse_size)]
    record_size: usize,
    /// Required acknowledgements: 0 (none), 1 (the leader) or all (the ISR)
    #[arg(long, default_value = "all", value_parser = acks)]
    acks: i16,
}

#[derive(Args)]
#[command(
    after_help = "Examples:\n  millrace perf consume --topic mine --partitions 16\n  millrace perf consume --tail --rate 100"
)]
pub struct ConsumeArgs {
    #[command(flatten)]
    setup: Setup,
    #[command(flatten)]
    load: Load,
    /// Produce with the options above and consume the new records instead of the existing ones
    #[arg(long)]
    tail: bool,
    /// Consumer connections per broker
    #[arg(long, default_value_t = 4, value_parser = at_least_one)]
    readers: usize,
    /// Maximum bytes per fetch response
    #[arg(long, default_value = "4MiB", value_parser = parse_size)]
    max_bytes: usize,
    /// Maximum bytes per partition in a fetch response
    #[arg(long, default_value = "1MiB", value_parser = parse_size)]
    partition_max_bytes: usize,
    /// Milliseconds a fetch waits for records
    #[arg(long, default_value_t = 500)]
    max_wait_ms: i32,
    /// Skip CRC verification of fetched batches
    #[arg(long)]
    no_crc: bool,
}

pub fn produce(args: ProduceArgs, json: Option<PathBuf>) -> Result<(), PerfError> {
    let producing = producing(&args.load)?;
    measure("produce", args.setup, Some(producing), None, json)
}

pub fn latency(args: LatencyArgs, json: Option<PathBuf>) -> Result<(), PerfError> {
    let producing = ProducerConfig {
        shape: BatchShape::plain(args.record_size),
        batch: BatchSize::Records(1),
        partitions_per_request: 1,
        spread: false,
        connections: 1,
        in_flight: 1,
        acks: args.acks,
        requests_per_second: None,
        bytes_max: None,
    };
    measure("latency", args.setup, Some(producing), None, json)
}

pub fn consume(args: ConsumeArgs, json: Option<PathBuf>) -> Result<(), PerfError> {
    let consuming = ConsumerConfig {
        from: if args.tail {
            ReadFrom::Tail
        } else {
            ReadFrom::Beginning
        },
        readers: 1,
        connections: args.readers,
        max_bytes: args.max_bytes,
        partition_max_bytes: args.partition_max_bytes,
        max_wait_ms: args.max_wait_ms,
        check_crc: !args.no_crc,
    };
    let producing = args.tail.then(|| producing(&args.load)).transpose()?;
    measure("consume", args.setup, producing, Some(consuming), json)
}

fn codec(name: &str) -> Result<Compression, &'static str> {
    Compression::from_name(&name.to_ascii_lowercase())
        .ok_or("expected none, gzip, snappy, lz4 or zstd")
}

fn producing(load: &Load) -> Result<ProducerConfig, PerfError> {
    let mut shape = BatchShape::plain(load.record_size);
    if load.compression != Compression::None {
        (shape.codec, shape.compressibility) =
            (load.compression, f64::from(load.compressibility) / 100.0);
    }
    let per_request = load.partitions_per_request as f64;
    let requests_per_second = match (load.rate, load.rate_requests) {
        (Some(mib), _) => {
            let batch = shape.batch_within(load.batch_bytes)?;
            Some(mib * f64::from(1 << 20) / (batch.bytes.len() as f64 * per_request))
        }
        (None, requests) => requests,
    };
    if requests_per_second.is_some_and(|rate| !(rate > 0.0 && rate.is_finite())) {
        return Err(PerfError::Usage("the rate must be above 0".into()));
    }
    Ok(ProducerConfig {
        shape,
        batch: BatchSize::Bytes(load.batch_bytes),
        partitions_per_request: load.partitions_per_request,
        spread: false,
        connections: load.connections,
        in_flight: load.in_flight,
        acks: load.acks,
        requests_per_second,
        bytes_max: load.bytes,
    })
}

/// Runs the load against the sink and then against the broker, and reports both.
fn measure(
    mode: &'static str,
    setup: Setup,
    producing: Option<ProducerConfig>,
    consuming: Option<ConsumerConfig>,
    json: Option<PathBuf>,
) -> Result<(), PerfError> {
    let (target, topic, timing) = (setup.target, setup.topic, &setup.timing);
    // Without a producer, what is read in a warm-up would be missing at the end.
    let warm_up = producing.as_ref().map_or(0.0, |_| timing.warm_up);
    let workload = Workload {
        topic: topic.topic,
        partitions: topic.partitions,
        replication: topic.replication,
        topic_configs: topic.topic_configs,
        producing,
        consuming,
        backfill: None,
        idle_connections: 0,
        warm_up: duration(warm_up),
        duration: duration(timing.duration),
        cpu: timing.cores.cpu,
        spin: timing.cores.spin,
    };
    let node = target.node()?;
    let ceiling = if timing.ceiling > 0.0 && workload.producing.is_some() {
        Some(ceiling(&workload, timing)?)
    } else {
        None
    };
    let threads = timing.cores.threads();
    let result = run::run_on_threads(&workload, &node, target.pid, threads)?;
    let mut table = Table::default();
    table.run("", &result);
    if let Some(ceiling) = &ceiling {
        table.run("ceiling: ", ceiling);
    }
    let losses = report::losses(&result);
    let mut report = Report::new(mode, workload, result);
    report.notes = report::run_notes(&report.workload, &report.result, threads);
    report.notes.extend(losses.iter().cloned());
    if ceiling.is_some() && node.access.is_secure() {
        report.notes.push(CEILING_WITHOUT_TLS.into());
    }
    report.ceiling = ceiling;
    finish(&report, &table, json)?;
    check_valid(losses)
}

fn ceiling(workload: &Workload, timing: &Timing) -> Result<RunResult, PerfError> {
    let sink = Sink::start(SocketAddr::from(([127, 0, 0, 1], 0)), timing.cores.sink_cpu)?;
    let mut workload = workload.clone();
    workload.duration = duration(timing.ceiling);
    workload.warm_up = workload.warm_up.min(Duration::from_millis(500));
    let result = run::run(&workload, &Node::plaintext(sink.address), None)?;
    sink.stop()?;
    Ok(result)
}
