//! `millrace check`: prints the host checks of `serve` and disk measurements. Fails exactly when `serve` would not start.

use millrace_common::command::output::{Output, print_as};
use millrace_common::config::{Config, Settings, TierConfig, TierLocation};
use millrace_common::failure::Failure;
use millrace_common::host::{Finding, Severity, disk, ports};
use millrace_common::lock::{self, LockOwner};
use millrace_common::preflight;
use millrace_common::sockets;
use millrace_meta::config::Note;
use millrace_objects::{Reachability, Store};
use millrace_plumbing::byte_size::ByteSize;
use serde_json::json;
use std::io::Write;
use std::path::Path;

/// A flush slower than this makes every acknowledgement slow; typical of disks without a cache.
const FLUSH_P50_SLOW_MS: f64 = 5.0;

#[derive(clap::Args)]
#[command(after_help = "Example:\n  \
    millrace check --data-dir /srv/millrace\n\n\
    Accepts the settings of `millrace serve`, and writes up to 528 MiB of temporary files to each data\n\
    directory to measure fsync latency and throughput. Exits with a non-zero code if `serve` would not start.")]
pub struct Args {
    #[command(flatten)]
    settings: Settings,

    /// Skip the disk benchmark (fsync latency and write throughput)
    #[arg(long)]
    no_measure: bool,
    #[command(flatten)]
    output: Output,
}

pub fn run(args: Args, broker: &crate::Broker) -> Result<(), Failure> {
    let config = args.settings.resolve()?;
    let mut rows = preflight::findings(&config);
    rows.extend(config.notes().into_iter().map(|note| match note {
        Note::WithoutEffect(line) => Finding::fine("set", line),
        Note::Unknown(line) => Finding::warning("set", line, "Check their spelling."),
    }));
    let warnings = config.warnings.iter().cloned();
    rows.extend(
        warnings.map(|line| Finding::warning("set", line, "Change or remove the setting.")),
    );
    rows.push(lock_finding(&config.data_dir));
    for dir in &config.more_data_dirs {
        // The finding for the directory itself covers one that cannot be read.
        if lock::holder(dir).is_ok() {
            rows.push(with_location(lock_finding(dir), dir));
        }
    }
    // These need an executor, readable directories and a stopped broker.
    if rows.iter().all(|row| row.severity != Severity::Fatal) {
        rows.extend(preflight::data_dirs::startup_findings(&config));
    }
    rows.extend(port_findings(&config));
    rows.extend(
        (broker.validate)(&config)
            .err()
            .map(|failure| fatal("settings", failure)),
    );
    rows.extend((broker.probe)(&config));
    rows.extend(config.tier.as_ref().map(bucket_finding));
    if !args.no_measure {
        for dir in preflight::directories(&config) {
            let measured = measured(dir).into_iter();
            if config.more_data_dirs.is_empty() {
                rows.extend(measured);
            } else {
                rows.extend(measured.map(|row| with_location(row, dir)));
            }
        }
    }
    let objects = rows.iter().map(object);
    print_as(args.output.json, objects, |out| print(&rows, out))?;
    let stops = rows
        .iter()
        .filter(|row| row.severity == Severity::Fatal)
        .count();
    if stops > 0 {
        return Err(Failure::new(format!(
            "{stops} of these checks would stop `millrace serve`"
        ))
        .with_advice("Fix the items marked STOP above."));
    }
    Ok(())
}

fn with_location(mut row: Finding, dir: &Path) -> Finding {
    row.value += &format!(" in {}", dir.display());
    row
}

fn lock_finding(dir: &Path) -> Finding {
    match lock::holder(dir) {
        Ok(None) => Finding::fine("lock", "free"),
        Ok(Some(held)) => {
            let who = match held {
                LockOwner::Process(pid) => format!("held by process {pid}"),
                LockOwner::Unknown => "held by another process".to_string(),
            };
            Finding::fatal(
                "lock",
                who,
                "A broker is running on this data directory: stop it, or use another --data-dir.",
            )
        }
        Err(error) => Finding::fatal(
            "lock",
            error.to_string(),
            "Check that this user may read the data directory.",
        ),
    }
}

fn bucket_finding(tier: &TierConfig) -> Finding {
    let url = &tier.location;
    // Creating it here could give it the wrong owner.
    if matches!(url, TierLocation::Directory(dir) if matches!(dir.try_exists(), Ok(false))) {
        return Finding::warning(
            "bucket",
            format!("{url} does not exist"),
            "`millrace serve` creates the directory if this user may.",
        );
    }
    match Store::open(tier, 1) {
        Ok((_, Reachability::Verified)) if tier.is_read_only => {
            Finding::fine("bucket", format!("{url} is readable"))
        }
        Ok((_, Reachability::Verified)) => Finding::fine(
            "bucket",
            format!("{url} is writable and enforces conditional writes"),
        ),
        Ok((_, Reachability::Unreachable(cause))) => Finding::warning(
            "bucket",
            format!("cannot reach {url}: {cause}"),
            "Check the store, --tier-endpoint and, for S3, --tier-region. A broker starts, but its uploads and remote reads wait.",
        ),
        Ok((_, Reachability::Rejected(failure))) | Err(failure) => fatal("bucket", failure),
    }
}

fn port_findings(config: &Config) -> Vec<Finding> {
    let all = sockets::all_addresses(config);
    let of_node = sockets::node_addresses(config).into_iter();
    let of_node = of_node.map(|(_, wanted)| {
        let bound = ports::bind(&wanted, "listen", &all);
        (wanted, bound)
    });
    let of_shards = sockets::shard_addresses(config).into_iter();
    let of_shards = of_shards.enumerate().flat_map(|(shard, wanted)| {
        let bind = |(_, wanted)| {
            let bound = sockets::bind_of_shard(&wanted, shard, &all);
            (wanted, bound)
        };
        wanted.into_iter().map(bind).collect::<Vec<_>>()
    });
    // All stay bound until the last is: one may be in the way of another.
    let mut bound: Vec<_> = of_node.chain(of_shards).collect();
    let admin = ports::bind(&config.admin_listen, "admin-listen", &all);
    bound.push((config.admin_listen.clone(), admin));
    bound.extend(config.http_listeners.iter().map(|http| {
        (
            http.at.clone(),
            ports::bind(&http.at, http.service.flag(), &all),
        )
    }));
    bound
        .into_iter()
        .map(|(address, bound)| match bound {
            Ok(_closed_again) => Finding::fine("address", format!("{address} is free")),
            Err(failure) => fatal("address", failure),
        })
        .collect()
}

fn fatal(item: &'static str, failure: Failure) -> Finding {
    match failure {
        // A finding without advice has an empty one.
        Failure::Message { what, todo } => Finding::fatal(item, what, todo.unwrap_or_default()),
        Failure::BrokenPipe => unreachable!("checks write nothing"),
    }
}

fn measured(dir: &Path) -> Vec<Finding> {
    let measured = match disk::measure(dir) {
        Ok(measured) => measured,
        Err(error) => {
            let value = format!("{}: {error}", dir.display());
            return vec![Finding::warning(
                "disk",
                value,
                "The disk could not be measured; see the rows above.",
            )];
        }
    };
    let ms = |d: std::time::Duration| d.as_secs_f64() * 1e3;
    let value = format!(
        "p50 {:.3} ms, p99 {:.3} ms (4 KiB write + fdatasync, {} times)",
        ms(measured.flush_p50),
        ms(measured.flush_p99),
        measured.flushes
    );
    let flush = if ms(measured.flush_p50) > FLUSH_P50_SLOW_MS {
        Finding::warning(
            "flush",
            value,
            "Every acknowledgement waits for an fsync. A device with power-loss protection, for example for \
             --journal-dir, is many times faster.",
        )
    } else {
        Finding::fine("flush", value)
    };
    let speed = ByteSize(measured.write_bytes_per_second as u64).human();
    vec![
        flush,
        Finding::fine(
            "disk writes",
            format!("{speed}/s (1 MiB direct, sequential)"),
        ),
    ]
}

fn object(row: &Finding) -> serde_json::Value {
    let status = match row.severity {
        Severity::Fine => "ok",
        Severity::Warning => "warn",
        Severity::Fatal => "stop",
    };
    let advice = (!row.advice.is_empty()).then_some(&row.advice);
    json!({"item": row.item, "status": status, "value": row.value, "advice": advice})
}

fn print(rows: &[Finding], out: &mut impl Write) -> std::io::Result<()> {
    let width = rows.iter().map(|row| row.item.len()).max().unwrap_or(0);
    for row in rows {
        let mark = match row.severity {
            Severity::Fine => "ok  ",
            Severity::Warning => "WARN",
            Severity::Fatal => "STOP",
        };
        writeln!(out, "{mark}  {:width$}  {}", row.item, row.value)?;
        if !row.advice.is_empty() {
            writeln!(out, "      {:width$}  -> {}", "", row.advice)?;
        }
    }
    Ok(())
}
