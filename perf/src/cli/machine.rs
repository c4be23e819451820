//! The modes that generate no load: `idle`, `startup`, `limits` and `sink`.

use super::values::{duration, some_seconds};
use super::{access, finish, load::Target};
use crate::error::PerfError;
use crate::node::{Node, resolve};
use crate::progress::Progress;
use crate::report::{Report, Table};
use crate::sink::{LogConfig, LogFile, Sink};
use crate::startup::{self, StartupSpec};
use crate::units::{parse_bytes, show_bytes};
use crate::{idle, limits};
use clap::Args;
use millrace_client::dial::LoginFlags;
use std::path::PathBuf;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  millrace perf idle --connections 1000 --pid $(pgrep -n millrace)"
)]
pub struct IdleArgs {
    #[command(flatten)]
    target: Target,
    #[arg(long, default_value_t = 1_000)]
    connections: usize,
    /// Seconds to keep the connections open
    #[arg(long, default_value_t = 10.0, value_parser = some_seconds)]
    duration: f64,
}

#[derive(Args)]
#[command(
    after_help = "Examples:\n  millrace perf startup --topic first --create -- millrace serve --data-dir /tmp/fresh"
)]
pub struct StartupArgs {
    #[command(flatten)]
    spec: StartupSpec,
    #[command(flatten)]
    login: LoginFlags,
}

#[derive(Args)]
#[command(
    after_help = "Examples:\n  millrace perf limits --dir /srv/millrace --receiver-cpu 0 --sender-cpu 1"
)]
pub struct LimitsArgs {
    /// Directory on the disk to measure
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// Size of the test file
    #[arg(long, default_value = "1GiB", value_parser = parse_bytes)]
    file_bytes: u64,
    /// Seconds per measurement
    #[arg(long, default_value_t = 3.0, value_parser = some_seconds)]
    duration: f64,
    /// CPU core for receiving and writing (the broker's role)
    #[arg(long)]
    receiver_cpu: Option<usize>,
    /// CPU core for sending (the load generator's role)
    #[arg(long)]
    sender_cpu: Option<usize>,
}

#[derive(Args)]
#[command(
    after_help = "Examples:\n  millrace perf sink --listen 127.0.0.1:9092\n  millrace perf sink --log-dir /srv/millrace --recycled --cpu 0"
)]
pub struct SinkArgs {
    #[arg(long, default_value = "127.0.0.1:9092", value_name = "HOST:PORT")]
    listen: String,
    /// CPU core to run the sink on
    #[arg(long)]
    cpu: Option<usize>,
    /// Flush each produce request to a temporary log in this directory before acknowledging it
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// Size at which the log wraps around; at least 64MiB
    #[arg(long, default_value = "1GiB", value_parser = parse_bytes, requires = "log_dir")]
    log_bytes: u64,
    /// Fill the log first, so that all commits overwrite written blocks
    #[arg(long, requires = "log_dir")]
    recycled: bool,
    /// Commits that are written concurrently
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=8), requires = "log_dir")]
    commits_in_flight: u8,
}

pub fn idle(args: IdleArgs, json: Option<PathBuf>) -> Result<(), PerfError> {
    let node = args.target.node()?;
    let progress = Progress::timed("holding connections", Some(duration(args.duration)));
    let held = idle::hold(
        &node,
        args.connections,
        duration(args.duration),
        args.target.pid,
    )?;
    drop(progress);
    let mut table = Table::default();
    table.line(
        "connections",
        format!("{} made in {:.2} s", held.connections, held.connect_seconds),
    );
    if let (Some(usage), Some(cpu)) = (&held.usage, held.cpu_percent) {
        table.line(
            "broker",
            format!("{cpu:.4} % CPU, {} resident", show_bytes(usage.rss_bytes)),
        );
    }
    if let Some(bytes) = held.rss_bytes_per_connection {
        table.line("memory", format!("{bytes:.0} bytes for each connection"));
    }
    finish(&Report::new("idle", (), held), &table, json)
}

pub fn startup(args: StartupArgs, json: Option<PathBuf>) -> Result<(), PerfError> {
    let spec = args.spec;
    let node = Node::find(&spec.bootstrap, &access(&args.login)?)?;
    let timed = startup::time(&spec, &node)?;
    let mut table = Table::default();
    table.line("process", timed.pid.to_string());
    table.line("accepts after", format!("{:.1} ms", timed.connected_ms));
    table.line("answers after", format!("{:.1} ms", timed.answered_ms));
    if let Some(ms) = timed.acknowledged_ms {
        table.line("acknowledges after", format!("{ms:.1} ms"));
    }
    if let Some(ms) = timed.stop_ms {
        table.line("stops in", format!("{ms:.1} ms"));
    }
    finish(&Report::new("startup", spec, timed), &table, json)
}

pub fn limits(args: LimitsArgs, json: Option<PathBuf>) -> Result<(), PerfError> {
    let time = duration(args.duration);
    let progress = Progress::timed("measuring disk and loopback", None);
    let measured = limits::Limits {
        disk: limits::disk(&args.dir, args.file_bytes, args.receiver_cpu, time)?,
        loopback: limits::loopback(args.receiver_cpu, args.sender_cpu, time)?,
    };
    drop(progress);
    let mut table = Table::default();
    let disk = &measured.disk;
    table.line(
        "disk, sequential",
        format!("{:.0} MiB/s durable", disk.sequential_mib_per_second),
    );
    table.latency("flush after 8 MiB", &disk.group_flush);
    table.latency("flush after 4 KiB", &disk.small_flush);
    table.latency("write and flush of 4 KiB", &disk.small_durable_write);
    let loopback = &measured.loopback;
    table.line(
        "loopback with CRC-32C",
        format!(
            "{:.0} MiB/s, {:.2} CPU s per GiB",
            loopback.mib_per_second, loopback.receiver_cpu_seconds_per_gib
        ),
    );
    finish(&Report::new("limits", (), measured), &table, json)
}

pub fn sink(args: SinkArgs) -> Result<(), PerfError> {
    let config = LogConfig {
        bytes: args.log_bytes,
        is_recycled: args.recycled,
        commits_in_flight: args.commits_in_flight.into(),
    };
    let address = resolve(&args.listen)?;
    let log = args.log_dir.map(|dir| LogFile::create(&dir, config));
    let sink = Sink::start_with(address, args.cpu, log.transpose()?)?;
    super::print(format_args!(
        "sink listening on {}; records are discarded\n",
        sink.address
    ))?;
    sink.join()
}
