//! `millrace mirror status`: the state of mirrors, as text, JSON and an exit code.

use crate::table::table;
use crate::tier::exit_if_degraded;
use millrace_client_manage::mirror;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::print_as;
use millrace_common::failure::Failure;
use millrace_engine::mirror::status::{MirrorStatus, MirroringStatus, TopicState, TopicStatus};
use millrace_plumbing::text::visible;
use std::io::{self, Write};

#[derive(clap::Args)]
#[command(after_help = "\
Topics:
  copying    the first copy has not caught up; consumers wait
  mirroring  readable, and follows the source
  stopped    readable, but cannot continue; see the problem
  promoted   writable

Groups:
  active  has members at the source
  behind  has older offsets here or none, or was not compared with the source lately
  ready   has no member at the source, and the same offsets here: start it here
  moved   is used here; offsets that it commits here no longer follow
  split   is used here, but has members or is further at the source; this is a problem

Example:
  millrace mirror status old

Exit codes:
  0  no problem
  1  the command failed
  3  a mirror has a problem, or a node did not respond")]
pub struct Args {
    /// The name of the mirror [default: all]
    name: Option<String>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: &Args) -> Result<(), Failure> {
    let mut status = mirror::status(&mut args.bootstrap.cluster()?)?;
    if let Some(name) = &args.name {
        if !status.mirrors.contains_key(name) {
            return Err(Failure::new(format!("there is no mirror {name:?}"))
                .with_advice("`millrace mirror status` lists the mirrors."));
        }
        status.mirrors.retain(|other, _| other == name);
    }
    let printed = print_as(args.json, [&status], |out| print(&status, out));
    let is_degraded = status.problem_count() > 0 || !status.unreachable_nodes.is_empty();
    exit_if_degraded(is_degraded, printed)
}

fn print(status: &MirroringStatus, out: &mut impl Write) -> io::Result<()> {
    if status.mirrors.is_empty() {
        return writeln!(
            out,
            "No mirror. Create one with `millrace mirror create NAME --source HOST:PORT --topics '.*'`."
        );
    }
    for (at, (name, mirror)) in status.mirrors.iter().enumerate() {
        if at > 0 {
            writeln!(out)?;
        }
        writeln!(
            out,
            "mirror   {name}{}",
            if mirror.has_ended { " (ended)" } else { "" }
        )?;
        writeln!(
            out,
            "source   {} (cluster {})",
            mirror.source.join(","),
            visible(&mirror.source_cluster_id)
        )?;
        for node in &status.unreachable_nodes {
            writeln!(
                out,
                "problem  node {node} did not respond, so the partitions that it leads are not counted"
            )?;
        }
        print_mirror(mirror, out)?;
    }
    Ok(())
}

fn print_mirror(mirror: &MirrorStatus, out: &mut impl Write) -> io::Result<()> {
    for problem in &mirror.problems {
        writeln!(out, "problem  {}", visible(&problem.to_string()))?;
    }
    let mut copying = TopicStatus::default();
    for topic in mirror
        .topics
        .values()
        .filter(|topic| topic.state == TopicState::Copying)
    {
        copying.merge(topic);
        copying.partitions += topic.partitions;
    }
    if copying.partitions > 0 {
        // Topics share the link, so one estimate covers all.
        let left = copying
            .seconds_left()
            .filter(|_| is_known(&copying))
            .map_or("unknown".to_owned(), duration);
        writeln!(out, "copying  {}, time left {left}", progress(&copying))?;
    }
    if let Some(age_ms) = mirror.offsets_age_ms {
        writeln!(out, "groups   as of {} ago", duration(age_ms / 1000))?;
    }
    if !mirror.topics.is_empty() {
        writeln!(out)?;
        let head = [
            "TOPIC",
            "STATE",
            "PARTITIONS",
            "COPIED",
            "LAG",
            "LAG-TIME",
            "OPEN-TRANSACTIONS",
        ];
        table(
            out,
            &head,
            mirror
                .topics
                .iter()
                .map(|(name, topic)| row(name, topic))
                .collect(),
        )?;
    }
    if !mirror.groups.is_empty() {
        writeln!(out)?;
        table(
            out,
            &["GROUP", "STATE"],
            mirror
                .groups
                .iter()
                .map(|(name, state)| vec![visible(name).to_string(), state.name().to_owned()])
                .collect(),
        )?;
    }
    Ok(())
}

fn is_known(topic: &TopicStatus) -> bool {
    topic.known_partitions >= topic.partitions
}

/// Rounds down, so that 100% means complete.
fn progress(topic: &TopicStatus) -> String {
    let copied = u128::from(topic.source_records.saturating_sub(topic.lag_records));
    match (100 * copied).checked_div(topic.source_records.into()) {
        _ if !is_known(topic) => "unknown".to_owned(),
        percent => format!("{}%", percent.unwrap_or(100)),
    }
}

fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}

fn row(name: &str, topic: &TopicStatus) -> Vec<String> {
    let mut row = vec![
        name.to_owned(),
        topic.state.name().to_owned(),
        topic.partitions.to_string(),
    ];
    if matches!(topic.state, TopicState::Copying | TopicState::Mirroring) {
        let at_least = if is_known(topic) { "" } else { ">= " };
        row.extend([
            progress(topic),
            format!("{at_least}{}", topic.lag_records),
            duration(topic.lag_ms / 1000),
            topic.open_transactions.to_string(),
        ]);
    }
    row.resize(7, "-".to_owned());
    row
}
