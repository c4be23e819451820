//! Executes one workload: prepares the topic and connections, runs the load threads, and samples the broker.
//!
//! The broker is sampled over exactly the measurement window.

use crate::client::{self, Client, Leaders};
use crate::clock;
use crate::connect::Targets;
use crate::consumer::Position;
use crate::driver::LoadResult;
use crate::error::PerfError;
use crate::idle;
use crate::node::{CONNECT_TIMEOUT, Node};
use crate::process::{self, Process, Usage};
use crate::progress::{Counter, Progress, Sample};
use crate::series::Second;
use crate::stalls::Stalls;
use crate::stats::{CurvePoint, Latencies, LatencySummary, RunStats, RunSummary, Window};
use crate::template::{BatchShape, BuiltBatch};
use crate::threads;
use millrace_wire::list_offsets::timestamp;
use serde::Serialize;
use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// The producers of a workload.
#[derive(Clone, Debug, Serialize)]
pub struct ProducerConfig {
    #[serde(flatten)]
    pub shape: BatchShape,
    pub batch: BatchSize,
    pub partitions_per_request: usize,
    /// Every connection writes to every partition, in an order of its own: what keys do. Otherwise they share them.
    pub spread: bool,
    /// To each broker that leads partitions.
    pub connections: usize,
    pub in_flight: usize,
    pub acks: i16,
    /// Of all connections together; as fast as answers come if `None`.
    pub requests_per_second: Option<f64>,
    /// Ends the run after so much.
    pub bytes_max: Option<u64>,
}

/// How much a batch holds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum BatchSize {
    /// As much as fits so many bytes before compression, one record at the least.
    Bytes(usize),
    Records(usize),
}

impl ProducerConfig {
    /// The batch that every request carries for each of its partitions.
    pub fn built_batch(&self) -> Result<BuiltBatch, PerfError> {
        match self.batch {
            BatchSize::Bytes(bytes) => self.shape.batch_within(bytes),
            BatchSize::Records(records) => self.shape.batch(records),
        }
    }
}

/// Where readers start.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadFrom {
    /// And read until the end that was there when the run began.
    Beginning,
    /// And read what comes.
    Tail,
}

/// The consumers of a workload.
#[derive(Clone, Debug, Serialize)]
pub struct ConsumerConfig {
    pub from: ReadFrom,
    /// Each reads all partitions.
    pub readers: usize,
    /// Of each reader, to each broker; they share the partitions.
    pub connections: usize,
    pub max_bytes: usize,
    pub partition_max_bytes: usize,
    pub max_wait_ms: i32,
    pub check_crc: bool,
}

/// Reading what is there beside the rest of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Backfill {
    pub topic: String,
    pub partitions: usize,
    pub consuming: ConsumerConfig,
}

/// A run.
#[derive(Clone, Debug, Serialize)]
pub struct Workload {
    pub topic: String,
    pub partitions: usize,
    pub replication: i16,
    pub topic_configs: Vec<(String, String)>,
    pub producing: Option<ProducerConfig>,
    pub consuming: Option<ConsumerConfig>,
    /// Begins with the window; when all is read, the window ends.
    pub backfill: Option<Backfill>,
    /// Connections held beside the load, without a word.
    pub idle_connections: usize,
    #[serde(rename = "warm_up_seconds", serialize_with = "seconds")]
    pub warm_up: Duration,
    #[serde(rename = "duration_seconds", serialize_with = "seconds")]
    pub duration: Duration,
    /// The core that makes the load.
    pub cpu: Option<usize>,
    pub spin: bool,
}

impl Workload {
    pub(crate) fn is_open_loop(&self) -> bool {
        let producing = self.producing.as_ref();
        producing.is_some_and(|producing| producing.requests_per_second.is_some())
    }
}

fn seconds<S: serde::Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(duration.as_secs_f64())
}

/// What the load generator itself used.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct GeneratorUsage {
    /// Share of the run in which the busiest load thread did not wait; near 100 it is the load that was measured.
    pub busy_percent: f64,
    pub cpu_seconds: f64,
}

/// What the broker used in the window.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct BrokerUsage {
    #[serde(flatten)]
    pub usage: Usage,
    pub cpu_percent: f64,
    /// For each GiB of batches produced or consumed; absent where nothing was.
    pub cpu_seconds_per_gib: Option<f64>,
    /// Bytes sent to storage for each byte of batches produced; absent where nothing was.
    pub storage_bytes_per_byte: Option<f64>,
}

/// The broker in one second of the window.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct BrokerSecond {
    pub at_seconds: f64,
    pub cpu_percent: f64,
    pub rss_bytes: u64,
}

/// What a run came to.
#[derive(Clone, Debug, Serialize)]
pub struct RunResult {
    pub produced: Option<RunSummary>,
    pub consumed: Option<RunSummary>,
    /// From the intended time of sending to the batch being in a reader's hands.
    pub end_to_end: Option<LatencySummary>,
    pub end_to_end_curve: Vec<CurvePoint>,
    pub end_to_end_series: Vec<Second>,
    /// Reading what was there beside the rest.
    pub backfilled: Option<RunSummary>,
    /// Batches acknowledged but never read.
    pub unread: u64,
    /// Fetches that brought nothing.
    pub empty_fetches: u64,
    /// Size of one batch as it was sent.
    pub batch_bytes: Option<u64>,
    pub generator: GeneratorUsage,
    pub broker: Option<BrokerUsage>,
    pub broker_series: Vec<BrokerSecond>,
    /// Of the machine, in the window; absent where no process was sampled.
    pub stalls: Option<Stalls>,
}

/// Runs `workload` against the broker at `bootstrap`, sampling process `pid` if given.
pub fn run(
    workload: &Workload,
    bootstrap: &Node,
    pid: Option<u32>,
) -> Result<RunResult, PerfError> {
    run_on_threads(workload, bootstrap, pid, NonZeroUsize::MIN)
}

/// Like [`run`], with the connections dealt to `threads` load threads. They are pinned to consecutive cores from [`Workload::cpu`] on.
pub fn run_on_threads(
    workload: &Workload,
    bootstrap: &Node,
    pid: Option<u32>,
    threads: NonZeroUsize,
) -> Result<RunResult, PerfError> {
    process::allow_many_files();
    let broker = pid.map(Process::new);
    let mut client = Client::open(bootstrap, CONNECT_TIMEOUT)?;
    client.check_load_versions()?;
    let leaders = if workload.producing.is_some() {
        client.prepare_topic(
            &workload.topic,
            workload.partitions,
            workload.replication,
            &workload.topic_configs,
        )?
    } else {
        client.leaders_of_existing(&workload.topic, workload.partitions)?
    };
    // Asked also where nobody reads: it shows that every leader acts as one.
    let latest = client::offsets_of(&leaders, &workload.topic, timestamp::LATEST)?;
    let mut targets = Targets {
        positions: match &workload.consuming {
            Some(consuming) => find_positions(&workload.topic, consuming, &leaders, &latest)?,
            None => Vec::new(),
        },
        leaders,
        batch: workload
            .producing
            .as_ref()
            .map(ProducerConfig::built_batch)
            .transpose()?,
        backfill: None,
    };
    let only_consumes = workload.consuming.is_some() && workload.producing.is_none();
    if only_consumes && targets.positions.iter().all(Position::is_done) {
        return Err(PerfError::Usage(format!(
            "topic {} is empty: no records in the partitions to consume (--partitions {})\n  \
             Fill the topic with `millrace perf produce`, or pass --tail.",
            workload.topic, workload.partitions
        )));
    }
    if let Some(backfill) = &workload.backfill {
        let leaders = client.leaders(&backfill.topic, backfill.partitions)?;
        let latest = client::offsets_of(&leaders, &backfill.topic, timestamp::LATEST)?;
        let positions = find_positions(&backfill.topic, &backfill.consuming, &leaders, &latest)?;
        targets.backfill = Some((leaders, positions));
    }
    let held = idle::connect(bootstrap, workload.idle_connections)?;

    let (window_sender, window_receiver) = mpsc::channel();
    let (done_sender, done_receiver) = mpsc::channel();
    let batch_bytes = targets.batch.as_ref().map(|batch| batch.bytes.len() as u64);
    let described = workload.clone();
    let counted_bytes = Counter::default();
    // Started on this thread, so that it does not inherit the core of the load.
    let _progress = show_progress(workload, counted_bytes.clone());
    let load_thread = std::thread::Builder::new()
        .name("load".into())
        .spawn(move || {
            let result = threads::run(
                &described,
                &targets,
                threads.get(),
                &window_sender,
                &counted_bytes,
            );
            // Whoever waits has gone away only where this run was given up.
            done_sender.send(()).ok();
            result
        });
    let load_thread = load_thread.map_err(PerfError::io("cannot start a thread"))?;
    // Without a window the thread has failed and says so when joined.
    let usage = match (broker, window_receiver.recv()) {
        (Some(broker), Ok(window)) => Some(sample_over(&broker, window, &done_receiver)?),
        (_, _) => None,
    };
    let (driven, cpu_seconds) = match load_thread.join() {
        Ok(result) => result?,
        Err(panic) => std::panic::resume_unwind(panic),
    };
    drop(held);
    let (mut result, window) = summarize(workload, driven, batch_bytes, cpu_seconds);
    if let Some((usage, series, stalls)) = usage {
        result.broker = Some(per_byte(usage, window, &result));
        result.broker_series = series;
        result.stalls = Some(stalls);
    }
    Ok(result)
}

/// A run ends after its duration or its bytes, whichever comes first.
fn show_progress(workload: &Workload, counted_bytes: Counter) -> Progress {
    let begun = Instant::now();
    let (warm_up, duration) = (workload.warm_up, workload.duration);
    let bytes_max = workload.producing.as_ref().and_then(|p| p.bytes_max);
    Progress::start(move || {
        let Some(measured) = begun.elapsed().checked_sub(warm_up) else {
            return Sample {
                activity: "warming up",
                ..Sample::default()
            };
        };
        let sample = Sample::of_bytes("measuring", counted_bytes.get(), bytes_max);
        let of_time = measured.div_duration_f64(duration);
        Sample {
            share: Some(sample.share.map_or(of_time, |share| share.max(of_time))),
            ..sample
        }
    })
}

/// Between two looks at the broker within the window.
const LOOK: Duration = Duration::from_secs(1);

/// Takes a sample where the window begins and one where it ends or the run is over, and looks at it each second between.
fn sample_over(
    broker: &Process,
    window: Window,
    done: &mpsc::Receiver<()>,
) -> Result<(Usage, Vec<BrokerSecond>, Stalls), PerfError> {
    // Whether the run goes on. What the machine does before the window does not count.
    let mut goes_on = Stalls::default().wait_until(window.from, done);
    let mut stalls = Stalls::default();
    let before = broker.sample()?;
    let mut series = Vec::new();
    let mut last = (clock::now(), broker.quick_sample()?);
    while goes_on && last.0.after(LOOK) < window.to {
        goes_on = stalls.wait_until(last.0.after(LOOK), done);
        let now = (clock::now(), broker.quick_sample()?);
        let spent_ns = now.1.cpu_ns.saturating_sub(last.1.cpu_ns);
        series.push(BrokerSecond {
            at_seconds: now.0.since(window.from) as f64 / 1e9,
            cpu_percent: 100.0 * spent_ns as f64 / now.0.since(last.0).max(1) as f64,
            rss_bytes: now.1.rss_bytes,
        });
        last = now;
    }
    if goes_on {
        stalls.wait_until(window.to, done);
    }
    Ok((broker.sample()?.usage_since(&before), series, stalls))
}

fn per_byte(usage: Usage, window: Window, result: &RunResult) -> BrokerUsage {
    let bytes =
        |outcome: &Option<RunSummary>| outcome.as_ref().map_or(0, |outcome| outcome.bytes) as f64;
    let (produced, consumed) = (bytes(&result.produced), bytes(&result.consumed));
    let consumed = consumed + bytes(&result.backfilled);
    let per = |amount: f64, of: f64| (of > 0.0).then(|| amount / of);
    BrokerUsage {
        cpu_percent: 100.0 * usage.cpu_seconds / window.seconds().max(1e-9),
        cpu_seconds_per_gib: per(
            usage.cpu_seconds,
            (produced + consumed) / f64::from(1 << 30),
        ),
        storage_bytes_per_byte: per(usage.storage_write_bytes as f64, produced),
        usage,
    }
}

fn find_positions(
    topic: &str,
    consuming: &ConsumerConfig,
    leaders: &Leaders,
    latest: &HashMap<i32, i64>,
) -> Result<Vec<Position>, PerfError> {
    let earliest = client::offsets_of(leaders, topic, timestamp::EARLIEST)?;
    let position = |&partition: &i32| match consuming.from {
        ReadFrom::Beginning => Position {
            partition,
            next_offset: earliest[&partition],
            end_offset: Some(latest[&partition]),
        },
        ReadFrom::Tail => Position {
            partition,
            next_offset: latest[&partition],
            end_offset: None,
        },
    };
    Ok(leaders
        .iter()
        .flat_map(|(_, partitions)| partitions)
        .map(position)
        .collect())
}

/// Returns the result, and the window as far as the load lasted.
fn summarize(
    workload: &Workload,
    driven: LoadResult,
    batch_bytes: Option<u64>,
    cpu_seconds: f64,
) -> (RunResult, Window) {
    let window = driven.produced.window;
    let both = driven.end_to_end;
    let latencies = both.as_ref().map(|both| &both.latencies);
    let outcome = |is_part: bool, account: RunStats| is_part.then(|| account.outcome());
    let result = RunResult {
        produced: outcome(workload.producing.is_some(), driven.produced),
        consumed: outcome(workload.consuming.is_some(), driven.consumed),
        end_to_end: latencies.map(Latencies::summary),
        end_to_end_curve: latencies.map(Latencies::curve).unwrap_or_default(),
        end_to_end_series: both.map_or(Vec::new(), |both| both.series.finish(window.to)),
        backfilled: outcome(workload.backfill.is_some(), driven.backfilled),
        unread: driven.unread,
        empty_fetches: driven.empty_responses,
        batch_bytes,
        generator: GeneratorUsage {
            busy_percent: 100.0 * driven.busy,
            cpu_seconds,
        },
        broker: None,
        broker_series: Vec::new(),
        stalls: None,
    };
    (result, window)
}
