//! `millrace tier status`: the state of tiered storage, as text, JSON and an exit code.

use crate::table::table;
use millrace_client_manage::tier;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::print_as;
use millrace_common::failure::Failure;
use millrace_plumbing::byte_size::ByteSize;
use millrace_plumbing::time::time_text;
use millrace_tier::status::{TierStatus, TopicStatus};
use std::io::{self, Write};

const DAY_MINUTES: u64 = 24 * 60;

#[derive(clap::Args)]
#[command(after_help = "\
Exit codes:
  0  no problem
  1  the command failed
  3  tiered storage has a problem, or a node did not respond

Examples:
  millrace tier status
  millrace tier status --json")]
pub struct Args {
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: &Args) -> Result<(), Failure> {
    let status = tier::status(&mut args.bootstrap.cluster()?)?;
    let printed = print_as(args.json, [&status], |out| print(&status, out));
    let is_degraded = !status.problems.is_empty() || !status.unreachable_nodes.is_empty();
    super::exit_if_degraded(is_degraded, printed)
}

fn print(status: &TierStatus, out: &mut impl Write) -> io::Result<()> {
    writeln!(
        out,
        "bucket   {}",
        status
            .url
            .as_deref()
            .unwrap_or("none; start every node with --tier-url")
    )?;
    if status.is_read_only {
        writeln!(out, "access   read-only, so nothing is uploaded")?;
    }
    if let Some(written) = status.catalog_written_ms {
        writeln!(out, "catalog  saved at {}", time_text(written))?;
    }
    if let Some(daily) = status.daily_requests {
        let (writes, reads, deletes) = (daily.writes, daily.reads, daily.deletes);
        let minutes = daily.measured_ms / 60_000;
        let basis = if minutes < DAY_MINUTES {
            format!(", projected from {minutes} min")
        } else {
            String::new()
        };
        writeln!(
            out,
            "per day  {writes} writes and listings, {reads} reads, {deletes} deletions{basis}"
        )?;
    }
    for problem in &status.problems {
        writeln!(out, "problem  {problem}")?;
    }
    for node in &status.unreachable_nodes {
        writeln!(
            out,
            "problem  node {node} did not respond, so the partitions that it leads are not counted"
        )?;
    }
    for directory in &status.unknown_directories {
        writeln!(
            out,
            "unknown  {directory:?} belongs to no topic, and is kept until you delete it"
        )?;
    }
    if !status.topics.is_empty() {
        writeln!(out)?;
        let head = [
            "TOPIC",
            "PARTITIONS",
            "LOCAL",
            "REMOTE",
            "PENDING",
            "PENDING-RECORDS",
            "LAG",
        ];
        table(
            out,
            &head,
            status
                .topics
                .iter()
                .map(|(name, topic)| row(name, topic))
                .collect(),
        )?;
    } else if status.url.is_some() && status.problems.is_empty() {
        writeln!(
            out,
            "topics   none; enable one with `millrace topic alter TOPIC --config remote.storage.enable=true`"
        )?;
    }
    Ok(())
}

fn row(name: &str, topic: &TopicStatus) -> Vec<String> {
    let as_far_as_known = |figure: String| match topic.unknown_partitions {
        0 => figure,
        unknown if unknown < topic.partitions => format!(">= {figure}"),
        _ => "unknown".to_owned(),
    };
    vec![
        name.to_owned(),
        topic.partitions.to_string(),
        ByteSize(topic.local_bytes).human(),
        as_far_as_known(ByteSize(topic.remote_bytes).human()),
        as_far_as_known(ByteSize(topic.pending_bytes).human()),
        as_far_as_known(topic.pending_records.to_string()),
        as_far_as_known(format!("{} s", topic.lag_ms / 1000)),
    ]
}
