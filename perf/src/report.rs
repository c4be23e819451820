//! Formats results as JSON and as a table. Every value in the table is also in the JSON, with the unit in its name.

use crate::error::PerfError;
use crate::run::{RunResult, Workload};
use crate::stats::{LatencySummary, RunSummary};
use crate::units::{show_bytes, show_us};
use millrace_plumbing::time::wall_ms;
use millrace_system::process::field_bytes;
use millrace_wire::error_code;
use serde::Serialize;
use std::fs;
use std::num::NonZeroUsize;
use std::path::Path;

/// Changes whenever a field changes its meaning or goes away.
pub const FORMAT: u32 = 2;
/// Above this the load thread may be what was measured.
const BUSY_PERCENT_NOTED: f64 = 90.0;
/// A run below this share of its requested rate has missed it.
const RATE_SHARE_MIN: f64 = 0.98;

/// Where the figures were taken.
#[derive(Clone, Debug, Serialize)]
pub struct Machine {
    pub kernel: String,
    pub cpu_model: String,
    pub cpus: usize,
    pub memory_bytes: u64,
}

impl Machine {
    /// What can be found out; fields that cannot are empty.
    pub fn probe() -> Machine {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let cpuinfo = read("/proc/cpuinfo");
        let model = cpuinfo.lines().find(|line| line.starts_with("model name"));
        let model = model.and_then(|line| line.split_once(':'));
        Machine {
            kernel: read("/proc/sys/kernel/osrelease").trim().to_string(),
            cpu_model: model.map_or("", |(_, value)| value.trim()).to_string(),
            // Those of the machine, not those this thread may run on.
            cpus: cpuinfo
                .lines()
                .filter(|line| line.starts_with("processor"))
                .count(),
            memory_bytes: field_bytes(&read("/proc/meminfo"), "MemTotal:").unwrap_or(0),
        }
    }
}

/// The fields that every report starts with.
#[derive(Clone, Debug, Serialize)]
pub struct Header {
    format: u32,
    tool: &'static str,
    version: &'static str,
    mode: &'static str,
    unix_ms: i64,
    machine: Machine,
}

impl Header {
    pub fn new(mode: &'static str) -> Header {
        Header {
            format: FORMAT,
            tool: env!("CARGO_PKG_NAME"),
            version: env!("CARGO_PKG_VERSION"),
            mode,
            unix_ms: wall_ms(),
            machine: Machine::probe(),
        }
    }
}

/// Everything about one call of the program.
#[derive(Clone, Debug, Serialize)]
pub struct Report<W: Serialize, R: Serialize> {
    #[serde(flatten)]
    pub header: Header,
    pub workload: W,
    pub result: R,
    /// The same workload against the generator's own sink: what this generator could have shown at most.
    pub ceiling: Option<RunResult>,
    /// What a reader of the figures must know.
    pub notes: Vec<String>,
}

impl<W: Serialize, R: Serialize> Report<W, R> {
    pub fn new(mode: &'static str, workload: W, result: R) -> Self {
        Report {
            header: Header::new(mode),
            workload,
            result,
            ceiling: None,
            notes: Vec::new(),
        }
    }
}

/// A report as JSON.
pub fn to_json(report: &impl Serialize) -> Result<String, PerfError> {
    let text = serde_json::to_string_pretty(report);
    text.map_err(|error| PerfError::io("cannot serialize the report as JSON")(error.into()))
}

/// Writes a report to `path` as JSON.
pub fn write(report: &impl Serialize, path: &Path) -> Result<(), PerfError> {
    let what = format!("cannot write {}", path.display());
    fs::write(path, to_json(report)? + "\n").map_err(PerfError::io(what))
}

/// What a reader of the figures of `result` must know.
fn notes(result: &RunResult, open_loop: bool) -> Vec<String> {
    let mut notes = Vec::new();
    if result.generator.busy_percent > BUSY_PERCENT_NOTED {
        notes.push(format!(
            "a load thread was busy {:.0} % of the time and may be the bottleneck; use more --threads and connections",
            result.generator.busy_percent
        ));
    }
    if let Some(stalls) = result.stalls.filter(|stalls| stalls.count > 0) {
        notes.push(format!(
            "the machine stalled for {:.2} s in {} pauses (longest {:.2} s): latency and throughput are not due \
             to the broker alone",
            stalls.seconds, stalls.count, stalls.longest_seconds
        ));
    }
    if result.produced.is_some() && !open_loop {
        notes.push(
            "no rate was set: latency is measured in a closed loop with full queues, \
             from the actual send time"
                .into(),
        );
    }
    for (name, outcome) in outcomes(result).filter(|(_, outcome)| outcome.unsent > 0) {
        notes.push(format!(
            "{name}: the rate was not reached and {} requests were never sent; the latency includes their wait",
            outcome.unsent
        ));
    }
    notes
}

/// Reports a requested rate that was not reached, even if the late requests were sent after the window.
pub(crate) fn missed_rate(workload: &Workload, result: &RunResult) -> Option<String> {
    let rate = workload.producing.as_ref()?.requests_per_second?;
    let produced = result.produced.as_ref()?;
    // At a low rate, the window's edges alone can cost a request.
    let is_missed = ((produced.requests + 1) as f64) < rate * produced.seconds * RATE_SHARE_MIN;
    is_missed.then(|| format!(
        "missed the requested rate: {:.0} of {rate:.0} requests/s, so latency grows with the duration; lower the rate, \
         or use more connections or in-flight requests",
        produced.requests_per_second
    ))
}

/// All notes on a run of `workload`.
pub(crate) fn run_notes(
    workload: &Workload,
    result: &RunResult,
    threads: NonZeroUsize,
) -> Vec<String> {
    let mut notes = notes(result, workload.is_open_loop());
    notes.extend(missed_rate(workload, result));
    if threads.get() > 1 {
        notes.push(format!("the connections were dealt to at most {threads} load threads; the ceiling is that of one thread"));
    }
    notes
}

/// What was refused or lost; without it the figures count.
pub fn losses(result: &RunResult) -> Vec<String> {
    let mut losses = Vec::new();
    for (name, outcome) in outcomes(result) {
        for (code, count) in &outcome.errors {
            losses.push(format!(
                "{name}: {count} partitions failed with {}",
                error_code::describe(*code)
            ));
        }
        if outcome.requests == 0 {
            losses.push(format!(
                "{name}: no response arrived during the measurement period"
            ));
        }
        if outcome.unanswered > 0 {
            losses.push(format!(
                "{name}: {} requests received no response",
                outcome.unanswered
            ));
        }
    }
    if result.unread > 0 {
        losses.push(format!(
            "{} batches were acknowledged but not read in time",
            result.unread
        ));
    }
    losses
}

fn outcomes(result: &RunResult) -> impl Iterator<Item = (&'static str, &RunSummary)> {
    let all = [
        ("produce", &result.produced),
        ("fetch", &result.consumed),
        ("fetch of the history", &result.backfilled),
    ];
    all.into_iter()
        .filter_map(|(name, outcome)| Some((name, outcome.as_ref()?)))
}

/// Lines of `name  value`, aligned.
#[derive(Default)]
pub struct Table {
    lines: Vec<(String, String)>,
}

impl Table {
    pub fn line(&mut self, name: impl Into<String>, value: impl Into<String>) {
        self.lines.push((name.into(), value.into()));
    }

    pub fn latency(&mut self, name: &str, latency: &LatencySummary) {
        let shown = [
            ("p50", latency.p50_us),
            ("p90", latency.p90_us),
            ("p99", latency.p99_us),
            ("p99.9", latency.p99_9_us),
            ("p99.99", latency.p99_99_us),
            ("max", latency.max_us),
        ];
        let shown = shown.map(|(name, us)| format!("{name} {}", show_us(us)));
        self.line(name, shown.join(", "));
    }

    fn outcome(&mut self, name: &str, outcome: &RunSummary) {
        let value = format!(
            "{:.1} MiB/s, {:.0} requests/s, {:.0} records/s over {:.1} s",
            outcome.mib_per_second,
            outcome.requests_per_second,
            outcome.records_per_second,
            outcome.seconds
        );
        self.line(name, value);
    }

    /// All figures of a run, names beginning with `prefix`.
    pub fn run(&mut self, prefix: &str, result: &RunResult) {
        if let Some(outcome) = &result.produced {
            self.outcome(&format!("{prefix}produce"), outcome);
            self.latency(&format!("{prefix}produce latency"), &outcome.latency);
        }
        if let Some(outcome) = &result.consumed {
            self.outcome(&format!("{prefix}fetch"), outcome);
            // That of a tail's fetches is how long they waited for records.
            if result.end_to_end.is_none() {
                self.latency(&format!("{prefix}fetch latency"), &outcome.latency);
            }
        }
        if let Some(latency) = &result.end_to_end {
            self.latency(&format!("{prefix}end to end"), latency);
        }
        if let Some(outcome) = &result.backfilled {
            self.outcome(&format!("{prefix}history read"), outcome);
        }
        if let Some(broker) = &result.broker {
            let per_gib = broker
                .cpu_seconds_per_gib
                .map(|s| format!(", {s:.2} CPU s per GiB"));
            self.line(
                format!("{prefix}broker"),
                format!(
                    "{:.1} % CPU{}, {} resident (peak {}), {} to storage",
                    broker.cpu_percent,
                    per_gib.unwrap_or_default(),
                    show_bytes(broker.usage.rss_bytes),
                    show_bytes(broker.usage.rss_peak_bytes),
                    show_bytes(broker.usage.storage_write_bytes)
                ),
            );
        }
        self.line(
            format!("{prefix}generator"),
            format!("busy {:.0} %", result.generator.busy_percent),
        );
    }
}

impl std::fmt::Display for Table {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let width = self
            .lines
            .iter()
            .map(|(name, _)| name.len())
            .max()
            .unwrap_or(0);
        for (name, value) in &self.lines {
            writeln!(f, "{name:width$}  {value}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Nanos;
    use crate::run::GeneratorUsage;
    use crate::stats::{Payload, RunStats, Window};

    fn result() -> RunResult {
        let mut account = RunStats::new(Window {
            from: Nanos(0),
            to: Nanos(1_000_000_000),
        });
        account.record_response(
            Nanos(0),
            Nanos(2_000_000),
            Payload {
                bytes: 5 << 20,
                records: 7,
            },
        );
        account.record_error(6);
        RunResult {
            produced: Some(account.outcome()),
            consumed: None,
            end_to_end: None,
            end_to_end_curve: Vec::new(),
            end_to_end_series: Vec::new(),
            backfilled: None,
            unread: 0,
            empty_fetches: 0,
            batch_bytes: Some(64),
            generator: GeneratorUsage {
                busy_percent: 95.0,
                cpu_seconds: 0.5,
            },
            broker: None,
            broker_series: Vec::new(),
            stalls: None,
        }
    }

    #[test]
    fn the_json_has_the_names_that_scripts_read() {
        let mut report = Report::new("produce", "anything", result());
        report.ceiling = Some(result());
        let json = serde_json::to_value(&report).expect("serializes");
        assert_eq!(json["format"], FORMAT);
        assert_eq!(json["mode"], "produce");
        let produced = &json["result"]["produced"];
        assert_eq!(produced["mib_per_second"], 5.0);
        assert_eq!(produced["records"], 7);
        assert_eq!(produced["errors"]["6"], 1);
        let latency = produced["latency"].as_object().expect("an object");
        let names: Vec<&str> = latency.keys().map(String::as_str).collect();
        let expected = [
            "max_us",
            "mean_us",
            "p50_us",
            "p90_us",
            "p99_99_us",
            "p99_9_us",
            "p99_us",
            "samples",
        ];
        assert_eq!(names, expected);
        assert_eq!(json["ceiling"]["produced"]["bytes"], 5 << 20);
        assert!(json["result"]["broker"].is_null());
        assert!(json["machine"]["cpus"].as_u64() > Some(0));
    }

    #[test]
    fn what_spoils_figures_is_said() {
        let said = [notes(&result(), false), losses(&result())]
            .concat()
            .join("\n");
        for part in [
            "busy 95 %",
            "closed loop",
            "1 partitions failed with NOT_LEADER_OR_FOLLOWER",
        ] {
            assert!(said.contains(part), "{part} in {said}");
        }
        let mut clean = result();
        clean.generator.busy_percent = 10.0;
        clean.produced.as_mut().expect("there").errors.clear();
        assert_eq!(notes(&clean, true), Vec::<String>::new());
        assert_eq!(losses(&clean), Vec::<String>::new());
        clean.produced.as_mut().expect("there").requests = 0;
        assert_eq!(losses(&clean).len(), 1);
    }

    #[test]
    fn the_table_is_aligned() {
        let mut table = Table::default();
        table.line("a", "1");
        table.line("long", "2");
        assert_eq!(table.to_string(), "a     1\nlong  2\n");
    }
}
