//! Measures one scenario against one broker: prefill, calibration, the run itself, and the generator's ceiling.
//!
//! A rejected request is a failure, and so is a result that the load generator may have limited.

use crate::client::Client;
use crate::error::PerfError;
use crate::node::{CONNECT_TIMEOUT, Node};
use crate::process;
use crate::report;
use crate::run::{self, ConsumerConfig, RunResult, Workload};
use crate::scenario::{Rate, Rates, Scenario, TopicNames};
use crate::sink::Sink;
use crate::stats::RunSummary;
use millrace_client::dial::Access;
use millrace_plumbing::text::bare;
use millrace_plumbing::time::wall_ms;
use serde::Serialize;
use std::io::Write;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::str::FromStr;
use std::time::Duration;

/// The generator must be able to show this many times the result at the least, or it may be what was measured.
pub const CEILING_FACTOR_MIN: f64 = 1.3;
/// For how long the maximum is looked for, of which a share is then measured.
const CALIBRATION: Duration = Duration::from_secs(5);
/// What a sink gets to remember of a history; it needs little, as every answer of it is the same.
const SINK_HISTORY_BYTES_MAX: u64 = 2 << 30;
/// Of the warm-up, that of the ceiling: there is no page cache to fill and nothing to compile.
const CEILING_WARM_UP: Duration = Duration::from_millis(300);

/// What a reader of a ceiling has to know where the broker speaks TLS.
pub const CEILING_WITHOUT_TLS: &str =
    "the sink does not use TLS, so the load generator's real ceiling is lower than reported";

/// A broker to measure, as in `kafka=127.0.0.1:9092` or `kafka=127.0.0.1:9092,pid=17`.
#[derive(Clone, Debug, PartialEq)]
pub struct BrokerTarget {
    pub name: String,
    pub bootstrap: String,
    pub pid: Option<u32>,
}

impl FromStr for BrokerTarget {
    type Err = String;

    fn from_str(text: &str) -> Result<BrokerTarget, String> {
        let wrong =
            || format!("`{text}` is not of the form NAME=HOST:PORT or NAME=HOST:PORT,pid=N");
        let (name, rest) = text.split_once('=').ok_or_else(wrong)?;
        let (bootstrap, pid) = match rest.split_once(",pid=") {
            Some((bootstrap, pid)) => (bootstrap, Some(pid.parse().map_err(|_| wrong())?)),
            None => (rest, None),
        };
        let bootstrap = bare(bootstrap);
        let has_port = bootstrap
            .rsplit_once(':')
            .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
        if name.is_empty() || !has_port {
            return Err(wrong());
        }
        Ok(BrokerTarget {
            name: name.into(),
            bootstrap: bootstrap.into(),
            pid,
        })
    }
}

/// How scenarios are run, beyond what they say themselves.
#[derive(Clone, Debug)]
pub struct Options {
    /// For every topic that is made.
    pub topic_configs: Vec<(String, String)>,
    /// Instead of the scenario's.
    pub duration: Option<Duration>,
    pub warm_up: Option<Duration>,
    pub history_bytes_max: Option<u64>,
    /// How long the generator's ceiling is measured.
    pub ceiling: Duration,
    pub cpu: Option<usize>,
    /// The core of the sink, which should be the broker's.
    pub sink_cpu: Option<usize>,
    pub threads: NonZeroUsize,
    pub spin: bool,
    pub keep_topics: bool,
    /// How the brokers let this program in.
    pub access: Access,
}

/// The same load against a sink that answers at once: what this generator could have shown at the most.
#[derive(Clone, Debug, Serialize)]
pub struct Ceiling {
    /// As fast as it is answered.
    pub maximum: Option<RunResult>,
    /// As the run was, where that is at a rate or reads a history: the least latency, the fastest reading.
    pub same: Option<RunResult>,
}

/// One scenario against one broker.
#[derive(Clone, Debug, Serialize)]
pub struct BrokerRun {
    pub broker: String,
    pub bootstrap: String,
    pub workload: Workload,
    /// The maximum of which a share was measured.
    pub calibration: Option<RunResult>,
    /// Without the reader of the history, where one was beside the others.
    pub baseline: Option<RunResult>,
    pub result: RunResult,
    pub ceiling: Ceiling,
    /// What a reader of the figures must know.
    pub notes: Vec<String>,
    /// Why the figures do not count.
    pub failures: Vec<String>,
}

/// Runs `scenario` against one broker.
pub fn measure(
    name: &str,
    scenario: &Scenario,
    against: &BrokerTarget,
    options: &Options,
) -> Result<BrokerRun, PerfError> {
    let node = Node::find(&against.bootstrap, &options.access)?;
    let mut scenario = scenario.clone();
    if let (Some(history), Some(max)) = (&mut scenario.history, options.history_bytes_max) {
        history.bytes.0 = history.bytes.0.min(max);
    }
    let stamp = wall_ms();
    let runner = Runner {
        topics: TopicNames {
            main: format!("perf-{name}-{stamp}"),
            history: format!("perf-{name}-{stamp}-history"),
        },
        scenario,
        options,
        pid: against
            .pid
            .or_else(|| process::listener_on(node.address))
            .filter(|pid| *pid != std::process::id()),
        node,
    };
    let topic = &runner.topics.main;
    let _unobserved = writeln!(
        std::io::stderr(),
        "  if interrupted, clean up with: millrace topic delete --regex '{topic}.*'"
    );
    let measured = runner.run(against);
    let swept = runner.sweep();
    let mut measured = measured?;
    if let Err(error) = swept {
        measured
            .notes
            .push(format!("the topics could not be deleted: {error}"));
    }
    Ok(measured)
}

struct Runner<'a> {
    topics: TopicNames,
    scenario: Scenario,
    options: &'a Options,
    node: Node,
    pid: Option<u32>,
}

impl Runner<'_> {
    fn run(&self, against: &BrokerTarget) -> Result<BrokerRun, PerfError> {
        let mut notes = Vec::new();
        if self.pid.is_none() {
            notes.push(
                "the broker's PID is unknown, so its CPU, memory and disk usage are not reported"
                    .into(),
            );
        }
        if self.options.access.is_secure() {
            notes.push(CEILING_WITHOUT_TLS.into());
        }
        let calibration = self.calibrate()?;
        let produced = calibration.as_ref().and_then(|run| run.produced.as_ref());
        let rates = Rates::Configured {
            maximum_requests: produced.map(|outcome| outcome.requests_per_second),
        };
        let workload = self.workload(rates)?;
        let mut baseline = None;
        if let Some(history) = &self.scenario.history {
            let fill = self.scenario.fill(history, &self.topics, history.bytes.0);
            let filled = self.against_broker(&self.placed(fill), None)?;
            let losses = report::losses(&filled);
            if !losses.is_empty() {
                let why = losses.join("; ");
                return Err(PerfError::Usage(format!(
                    "cannot produce the history: {why}"
                )));
            }
            if history.drop_page_cache {
                notes.extend(process::drop_page_cache().err().map(|error| {
                    format!("the page cache was not dropped, so this is not cold: {error}")
                }));
            }
            if workload.backfill.is_some() {
                let alone = Workload {
                    backfill: None,
                    ..workload.clone()
                };
                baseline = Some(self.against_broker(&alone, self.pid)?);
            }
        }
        let result = self.against_broker(&workload, self.pid)?;
        let ceiling = self.ceiling(&workload)?;
        notes.extend(report::run_notes(&workload, &result, self.options.threads));
        let mut failures = failures_of(&result, &ceiling, self.parallelism(&workload));
        for loss in baseline.as_ref().map_or(Vec::new(), report::losses) {
            failures.push(format!("baseline without the backfill: {loss}"));
        }
        Ok(BrokerRun {
            broker: against.name.clone(),
            bootstrap: against.bootstrap.clone(),
            workload,
            calibration,
            baseline,
            result,
            ceiling,
            notes,
            failures,
        })
    }

    /// What the scenario says, with what the options say over it.
    fn workload(&self, rates: Rates) -> Result<Workload, PerfError> {
        let mut workload = self.scenario.workload(&self.topics, rates)?;
        if workload.producing.is_some() {
            workload.warm_up = self.options.warm_up.unwrap_or(workload.warm_up);
        }
        workload.duration = self.options.duration.unwrap_or(workload.duration);
        Ok(self.placed(workload))
    }

    fn placed(&self, mut workload: Workload) -> Workload {
        let given = self.options.topic_configs.iter().cloned();
        workload.topic_configs.extend(given);
        workload.cpu = self.options.cpu;
        workload.spin = self.options.spin;
        workload
    }

    /// The maximum of this broker, where the scenario wants a share of it.
    fn calibrate(&self) -> Result<Option<RunResult>, PerfError> {
        let producers = self.scenario.producers.as_ref();
        if !producers.is_some_and(|p| matches!(p.rate, Rate::ShareOfMaximum(_))) {
            return Ok(None);
        }
        let mut workload = self.workload(Rates::Maximum)?;
        workload.consuming = None;
        workload.backfill = None;
        workload.duration = workload.duration.min(CALIBRATION);
        self.against_broker(&workload, None).map(Some)
    }

    fn ceiling(&self, workload: &Workload) -> Result<Ceiling, PerfError> {
        let mut short = workload.clone();
        short.duration = self.options.ceiling;
        short.warm_up = short.warm_up.min(CEILING_WARM_UP);
        let mut ceiling = Ceiling {
            maximum: None,
            same: None,
        };
        if let Some(producing) = &mut short.clone().producing {
            producing.requests_per_second = None;
            let fastest = Workload {
                producing: Some(producing.clone()),
                backfill: None,
                ..short.clone()
            };
            ceiling.maximum = Some(self.against_sink(&fastest)?);
        }
        if workload.is_open_loop() || self.scenario.history.is_some() {
            ceiling.same = Some(self.against_sink(&short)?);
        }
        Ok(ceiling)
    }

    fn against_broker(
        &self,
        workload: &Workload,
        pid: Option<u32>,
    ) -> Result<RunResult, PerfError> {
        run::run_on_threads(workload, &self.node, pid, self.options.threads)
    }

    /// A lower bound on the threads that work in parallel on each side of the load.
    fn parallelism(&self, workload: &Workload) -> usize {
        let fetching = |c: &ConsumerConfig, partitions| c.readers * c.connections.min(partitions);
        let limits = [
            workload.producing.as_ref().map(|p| p.connections),
            workload
                .consuming
                .as_ref()
                .map(|c| fetching(c, workload.partitions)),
            workload
                .backfill
                .as_ref()
                .map(|b| fetching(&b.consuming, b.partitions)),
            Some(std::thread::available_parallelism().map_or(1, NonZeroUsize::get)),
        ];
        limits
            .into_iter()
            .flatten()
            .fold(self.options.threads.get(), usize::min)
    }

    fn against_sink(&self, workload: &Workload) -> Result<RunResult, PerfError> {
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        let sink = Sink::start(any_port, self.options.sink_cpu)?;
        let at = Node::plaintext(sink.address);
        if let Some(history) = &self.scenario.history {
            let bytes = history.bytes.0.min(SINK_HISTORY_BYTES_MAX);
            let fill = self.scenario.fill(history, &self.topics, bytes);
            run::run(&self.placed(fill), &at, None)?;
        }
        let result = run::run(workload, &at, None)?;
        sink.stop()?;
        Ok(result)
    }

    /// Deletes what was made on the broker.
    fn sweep(&self) -> Result<(), PerfError> {
        if self.options.keep_topics {
            return Ok(());
        }
        let mut client = Client::open(&self.node, CONNECT_TIMEOUT)?;
        client.delete_topic(&self.topics.main)?;
        client.delete_topic(&self.topics.history)
    }
}

/// Why the figures do not count, if they do not. Each of the `threads` has the `ceiling`.
fn failures_of(result: &RunResult, ceiling: &Ceiling, threads: usize) -> Vec<String> {
    let mut failures = report::losses(result);
    let speed = |outcome: &Option<RunSummary>| outcome.as_ref().map_or(0.0, |o| o.mib_per_second);
    // A tail is read as fast as it is produced, so its ceiling is that of producing.
    let produces = result.produced.is_some();
    let alone = |run: &RunResult| if produces { 0.0 } else { speed(&run.consumed) };
    let (most, same) = (&ceiling.maximum, &ceiling.same);
    for (what, got, possible) in [
        (
            "producing",
            speed(&result.produced),
            most.as_ref().map(|run| speed(&run.produced)),
        ),
        ("reading", alone(result), same.as_ref().map(alone)),
        (
            "reading the history",
            speed(&result.backfilled),
            same.as_ref().map(|run| speed(&run.backfilled)),
        ),
    ] {
        let Some(possible) = possible.filter(|_| got > 0.0) else {
            continue;
        };
        let possible = possible * threads as f64;
        if possible < got * CEILING_FACTOR_MIN {
            failures.push(format!(
                "the load generator may be the bottleneck: {what} reached {got:.0} MiB/s, and its ceiling against \
                 a sink is {possible:.0} MiB/s, less than {CEILING_FACTOR_MIN} times that"
            ));
        }
    }
    failures
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Nanos;
    use crate::run::GeneratorUsage;
    use crate::stats::{Payload, RunStats, Window};

    fn outcome(mib: u64) -> Option<RunSummary> {
        let mut account = RunStats::new(Window {
            from: Nanos(0),
            to: Nanos(1_000_000_000),
        });
        let carried = Payload {
            bytes: mib << 20,
            records: 1,
        };
        account.record_response(Nanos(0), Nanos(1_000), carried);
        Some(account.outcome())
    }

    fn result(produced: Option<u64>, consumed: Option<u64>, backfilled: Option<u64>) -> RunResult {
        RunResult {
            produced: produced.and_then(outcome),
            consumed: consumed.and_then(outcome),
            end_to_end: None,
            end_to_end_curve: Vec::new(),
            end_to_end_series: Vec::new(),
            backfilled: backfilled.and_then(outcome),
            unread: 0,
            empty_fetches: 0,
            batch_bytes: None,
            generator: GeneratorUsage {
                busy_percent: 10.0,
                cpu_seconds: 0.1,
            },
            broker: None,
            broker_series: Vec::new(),
            stalls: None,
        }
    }

    #[test]
    fn a_result_near_the_generators_own_ceiling_is_a_failure() {
        let check = |got: RunResult, maximum, same, said: Option<&str>| {
            let failures = failures_of(&got, &Ceiling { maximum, same }, 1);
            assert_eq!(failures.len(), usize::from(said.is_some()), "{failures:?}");
            if let Some(said) = said {
                assert!(failures[0].contains(said), "{failures:?}");
            }
        };
        let produced = |mib| result(Some(mib), None, None);
        check(produced(100), Some(produced(130)), None, None);
        check(produced(100), Some(produced(129)), None, Some("producing"));
        let read = |mib| result(None, Some(mib), None);
        check(read(100), None, Some(read(130)), None);
        check(read(100), None, Some(read(120)), Some("reading"));
        // A tail is read as fast as it is produced, here and there.
        let tail = |mib| result(Some(mib), Some(mib), None);
        check(tail(100), Some(tail(500)), Some(tail(100)), None);
        let beside = |mib| result(Some(10), Some(10), Some(mib));
        let most = Some(produced(500));
        check(beside(100), most.clone(), Some(beside(200)), None);
        check(beside(100), most, Some(beside(120)), Some("history"));
    }

    #[test]
    fn what_was_refused_is_a_failure() {
        let mut refused = result(Some(1), None, None);
        refused.unread = 1;
        let none = Ceiling {
            maximum: None,
            same: None,
        };
        assert_eq!(failures_of(&refused, &none, 1).len(), 1);
    }

    #[test]
    fn missed_rate_is_noted_without_unsent_requests() {
        let topics = TopicNames {
            main: "a".into(),
            history: "b".into(),
        };
        let (_, scenario) = crate::scenario::find("fixed-20mb").unwrap();
        let mut workload = scenario.workload(&topics, Rates::Maximum).unwrap();
        // One request in one second.
        let result = result(Some(1), None, None);
        for (rate, is_missed) in [(None, false), (Some(2.0), false), (Some(3.0), true)] {
            workload.producing.as_mut().unwrap().requests_per_second = rate;
            assert_eq!(report::missed_rate(&workload, &result).is_some(), is_missed);
        }
    }

    #[test]
    fn brokers_are_named() {
        let read = |text: &str| text.parse::<BrokerTarget>().ok();
        let expected = |pid| {
            Some(BrokerTarget {
                name: "kafka".into(),
                bootstrap: "127.0.0.1:9092".into(),
                pid,
            })
        };
        assert_eq!(read("kafka=127.0.0.1:9092"), expected(None));
        assert_eq!(read("kafka=127.0.0.1:9092,pid=17"), expected(Some(17)));
        for wrong in [
            "kafka",
            "=h:1",
            "k=h",
            "k=h:x",
            "k=:1",
            "k=h:1,pid=x",
            "k=h:1,p=1",
        ] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
