//! The command line of `millrace perf`, with one subcommand per mode.
//!
//! Results go to standard output and the JSON file, together with any failure that invalidates them.

mod bootstrap;
mod groups;
mod load;
mod machine;
mod scenarios;
mod values;

use crate::error::PerfError;
use crate::report::{Report, Table};
use clap::Subcommand;
use millrace_client::dial::{Access, LoginFlags};
use serde::Serialize;
use std::io::{self, Write};
use std::path::PathBuf;

/// Benchmark Kafka-compatible brokers.
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    mode: Mode,
    /// Also write the report to this file as JSON
    #[arg(long, global = true, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Mode {
    /// Run scenarios against one or more brokers
    Run(scenarios::RunArgs),
    /// List the available scenarios and their purpose
    Scenarios(scenarios::ListArgs),
    /// Render a JSON scenario report as an HTML page
    Page(scenarios::PageArgs),
    /// Produce at maximum throughput or at a fixed rate
    Produce(load::ProduceArgs),
    /// Measure produce latency with one small record at a time on one connection
    Latency(load::LatencyArgs),
    /// Consume a topic from the beginning, or tail it while producing
    Consume(load::ConsumeArgs),
    /// Measure rebalance time as members join and leave a large consumer group
    Groups(groups::GroupsArgs),
    /// Measure the cost of idle connections (with --connections 0, of an idle broker)
    Idle(machine::IdleArgs),
    /// Start a broker and measure the time to its first responses
    Startup(machine::StartupArgs),
    /// Measure the limits of this machine's disk and loopback interface
    Limits(machine::LimitsArgs),
    /// Run a stub broker that discards all records
    Sink(machine::SinkArgs),
}

/// Does what was asked.
pub fn run(args: Args) -> Result<(), PerfError> {
    let json = args.json;
    match args.mode {
        Mode::Run(args) => scenarios::run(&args, json),
        Mode::Scenarios(args) => scenarios::list(&args, json),
        Mode::Page(args) => scenarios::page(&args),
        Mode::Produce(args) => load::produce(args, json),
        Mode::Latency(args) => load::latency(args, json),
        Mode::Consume(args) => load::consume(args, json),
        Mode::Groups(args) => groups::groups(args, json),
        Mode::Idle(args) => machine::idle(args, json),
        Mode::Startup(args) => machine::startup(args, json),
        Mode::Limits(args) => machine::limits(args, json),
        Mode::Sink(args) => machine::sink(args),
    }
}

/// What it takes to be let in, as the flags say it.
fn access(login: &LoginFlags) -> Result<Access, PerfError> {
    login.access().map_err(|trouble| PerfError::Access {
        what: trouble.what,
        todo: trouble.todo,
    })
}

/// A closed pipe does not end the run, which still has to delete its topics and write its reports.
fn print(text: impl std::fmt::Display) -> Result<(), PerfError> {
    match write!(io::stdout(), "{text}") {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(PerfError::io("cannot write to standard output")),
    }
}

/// Shows a report and writes it where that was asked for.
fn finish<W: Serialize, R: Serialize>(
    report: &Report<W, R>,
    table: &Table,
    json: Option<PathBuf>,
) -> Result<(), PerfError> {
    print(table)?;
    for note in &report.notes {
        print(format_args!("note: {note}\n"))?;
    }
    if let Some(path) = json {
        crate::report::write(report, &path)?;
    }
    Ok(())
}

fn check_valid(failures: Vec<String>) -> Result<(), PerfError> {
    if failures.is_empty() {
        Ok(())
    } else {
        Err(PerfError::Invalid { failures })
    }
}
