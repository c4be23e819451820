//! `millrace mirror promote` and `millrace mirror failover`.

use super::topic_pattern;
use crate::table::table;
use millrace_client_manage::mirror;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::print_as;
use millrace_common::failure::Failure;
use millrace_engine::mirror::status::{PromotedPartition, PromotionReport};
use millrace_plumbing::text::visible;
use std::io::{self, Write};
use std::time::{Duration, Instant};

const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(clap::Args)]
pub struct Target {
    /// The name of the mirror
    name: String,
    /// Names or regular expressions, separated by commas [default: all topics, which ends the mirror]
    #[arg(long, value_name = "PATTERN", value_parser = topic_pattern)]
    topics: Option<String>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Args)]
#[command(after_help = "\
The topics are promoted together, once the source has had no write and no offset commit for two seconds, has no open transaction, and \
everything is copied. A group that would skip or repeat records stops the promotion.

Examples:
  millrace mirror promote old --topics orders,payments
  millrace mirror promote old --timeout 120")]
pub struct PromoteArgs {
    #[command(flatten)]
    target: Target,
    /// Start no further attempt after this many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    timeout: u32,
    /// Promote although this group would skip or repeat records (repeatable)
    #[arg(long, value_name = "GROUP")]
    accept_group: Vec<String>,
}

pub fn promote(args: &PromoteArgs) -> Result<(), Failure> {
    let PromoteArgs {
        target,
        timeout,
        accept_group,
    } = args;
    let (mut cluster, began, mut shown) = (target.bootstrap.cluster()?, Instant::now(), Vec::new());
    loop {
        cluster.restart_deadline();
        let report = mirror::promote(
            &mut cluster,
            target.name.clone(),
            target.topics.clone(),
            accept_group.clone(),
        )?
        .map_err(Failure::new)?;
        if report.blockers.is_empty() {
            return print_as(target.json, [&report], |out| print_promotion(&report, out));
        }
        let blockers: Vec<String> = report
            .blockers
            .iter()
            .map(|blocker| visible(blocker).to_string())
            .collect();
        if began.elapsed().as_secs() >= u64::from(*timeout) {
            let advice = "Remove the causes and repeat the command; --accept-group GROUP lets a group skip or repeat records. If the source is \
                          lost, use `millrace mirror failover`.";
            return Err(Failure::new(format!(
                "cannot promote within {timeout} s:\n  {}",
                blockers.join("\n  ")
            ))
            .with_advice(advice));
        }
        blockers
            .iter()
            .filter(|blocker| !shown.contains(*blocker))
            .for_each(|blocker| eprintln!("waiting: {blocker}"));
        shown = blockers;
        std::thread::sleep(RETRY_PAUSE);
    }
}

pub fn failover(target: &Target) -> Result<(), Failure> {
    let report = mirror::failover(
        &mut target.bootstrap.cluster()?,
        target.name.clone(),
        target.topics.clone(),
    )?;
    let report = report.map_err(Failure::new)?;
    print_as(target.json, [&report], |out| print_failover(&report, out))
}

fn print_warnings(report: &PromotionReport, out: &mut impl Write) -> io::Result<()> {
    report
        .warnings
        .iter()
        .try_for_each(|warning| writeln!(out, "warning  {}", visible(warning)))
}

fn print_promotion(report: &PromotionReport, out: &mut impl Write) -> io::Result<()> {
    let row = |(name, partitions): (&String, &Vec<PromotedPartition>)| {
        vec![
            name.clone(),
            "promoted".to_owned(),
            partitions.len().to_string(),
        ]
    };
    table(
        out,
        &["TOPIC", "STATE", "PARTITIONS"],
        report.topics.iter().map(row).collect(),
    )?;
    print_warnings(report, out)?;
    let topics: String = report
        .topics
        .keys()
        .map(|name| format!(" --topic {name}"))
        .collect();
    writeln!(
        out,
        "\nA forgotten producer can still write to the source. To fence it there:"
    )?;
    writeln!(
        out,
        "  kafka-acls.sh --bootstrap-server SOURCE --add --deny-principal 'User:*' --operation Write{topics}"
    )
}

fn print_failover(report: &PromotionReport, out: &mut impl Write) -> io::Result<()> {
    let known =
        |offset: Option<i64>| offset.map_or("unknown".to_owned(), |offset| offset.to_string());
    let partitions = report.topics.iter().flat_map(|(name, partitions)| {
        partitions
            .iter()
            .enumerate()
            .map(move |partition| (name, partition))
    });
    let rows = partitions.map(|(name, (index, partition))| {
        let missing = partition
            .source_end_offset
            .zip(partition.end_offset)
            .map(|(theirs, ours)| (theirs - ours).max(0));
        vec![
            name.clone(),
            index.to_string(),
            known(partition.end_offset),
            known(missing),
            partition.aborted_transactions.to_string(),
        ]
    });
    table(
        out,
        &[
            "TOPIC",
            "PARTITION",
            "END-OFFSET",
            "KNOWN-MISSING",
            "ABORTED-TRANSACTIONS",
        ],
        rows.collect(),
    )?;
    print_warnings(report, out)?;
    writeln!(
        out,
        "\nThe topics are writable. The source may have accepted further records after its last response. Restart all clients against this \
         cluster, and lower offsets that are stored elsewhere to END-OFFSET."
    )
}
