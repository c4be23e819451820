//! `millrace topic delete-records`: advances the log start offsets of a topic. Validates all partitions before it changes any.

use super::data_loss::DataLossOverride;
use crate::table::table;
use millrace_client::{BROKER_TIMEOUT_MS, ClientError, Cluster, IsolationLevel};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::{Output, json_lines};
use millrace_common::failure::Failure;
use millrace_common::position::{Logs, PartitionOffsets, Position};
use millrace_plumbing::time::wall_ms;
use millrace_wire::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millrace_wire::{ErrorCode, Str};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, Write};

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    millrace topic delete-records orders --partition 3 --before 1000\n  \
    millrace topic delete-records orders --before 2026-01-31 --dry-run\n  \
    millrace topic delete-records orders --all\n\n\
    The deletion cannot be undone. The remaining records keep their offsets.")]
#[command(group = clap::ArgGroup::new("extent").required(true))]
pub struct Args {
    /// Topic name
    topic: String,
    /// First record to keep: an offset, -N to keep the last N of each partition, or a time (RFC 3339, or a date)
    #[arg(
        long,
        value_name = "WHERE",
        group = "extent",
        allow_hyphen_values = true
    )]
    before: Option<Position>,
    /// Delete all records, but keep the topic
    #[arg(long, group = "extent")]
    all: bool,
    /// Only these partitions, separated by commas [default: all]
    #[arg(long, short, value_name = "N", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Only print what would be deleted
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    data_loss: DataLossOverride,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: &Args, out: &mut impl Write) -> Result<(), Failure> {
    if matches!(args.before, Some(Position::Time(ms)) if ms > wall_ms()) {
        return Err(
            Failure::new("nothing was deleted: the time of --before is in the future")
                .with_advice("Check the date and its time zone, or delete all records with --all."),
        );
    }
    let (mut cluster, topic) = (args.data_loss.connect(&args.bootstrap)?, &args.topic);
    let logs = Logs::look_up(
        &mut cluster,
        topic,
        &args.partition,
        IsolationLevel::Uncommitted,
    )?;
    if let Some(Position::Offset(offset)) = args.before
        && let Some((partition, end)) = logs.ends.iter().find(|(_, end)| offset > **end)
    {
        return Err(Failure::new(format!(
                "nothing was deleted: offset {offset} is after the end of partition {partition} of {topic}, which is {end}"
            ))
            .with_advice("Select partitions with --partition, or delete all records with --all."));
    }
    let targets = logs.resolve(&mut cluster, args.before.unwrap_or(Position::End))?;
    if args.dry_run {
        print(args, &logs, &targets, out).map_err(Failure::output)?;
        return args.output.note("dry run, nothing was deleted");
    }
    let mut starts = PartitionOffsets::new();
    let result = cluster.retry(|cluster| delete(cluster, topic, &targets, &mut starts));
    if !starts.is_empty() {
        print(args, &logs, &starts, out).map_err(Failure::output)?;
    }
    result.map_err(|error| match error.code() {
        Some(ErrorCode::PolicyViolation) => Failure::from(error).with_advice(format!(
            "The topic's cleanup.policy has to include delete, which also enables retention: \
             `millrace topic alter {topic} --config cleanup.policy=compact,delete`. For a mirror topic, delete the records at the source."
        )),
        Some(ErrorCode::InvalidTopicException) => Failure::from(error).with_advice(
            "The records of internal topics are protected. Only those of _schemas can be deleted, with --accept-data-loss.",
        ),
        _ => error.into(),
    })
}

/// Sends one request per leader for the partitions that are not in `starts` yet, and adds their new log start offsets.
fn delete(
    cluster: &mut Cluster,
    topic: &str,
    targets: &PartitionOffsets,
    starts: &mut PartitionOffsets,
) -> Result<(), ClientError> {
    let mut by_leader: BTreeMap<i32, Vec<DeleteRecordsPartition>> = BTreeMap::new();
    for p in cluster.topic_once(topic, false)?.partitions {
        if let Some(&offset) = targets
            .get(&p.index)
            .filter(|_| p.leader >= 0 && !starts.contains_key(&p.index))
        {
            by_leader
                .entry(p.leader)
                .or_default()
                .push(DeleteRecordsPartition {
                    partition_index: p.index,
                    offset,
                });
        }
    }
    let mut result = Ok(());
    for (leader, partitions) in by_leader {
        let topics = vec![DeleteRecordsTopic {
            name: Str::from(topic.to_string()),
            partitions,
        }];
        let request = DeleteRecordsRequest {
            topics,
            timeout_ms: BROKER_TIMEOUT_MS,
        };
        let response = cluster.with_node(leader, |conn| conn.call(&request))?;
        for p in response
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions)
        {
            let what = || {
                format!(
                    "cannot delete records of partition {} of {topic}",
                    p.partition_index
                )
            };
            match ClientError::check(what, p.error_code, None) {
                Ok(()) => starts.extend([(p.partition_index, p.low_watermark)]),
                failed => result = result.and(failed),
            }
        }
    }
    result?;
    match targets
        .keys()
        .find(|partition| !starts.contains_key(partition))
    {
        Some(partition) => Err(ClientError::NoLeader(format!(
            "partition {partition} of {topic}"
        ))),
        None => Ok(()),
    }
}

fn print(
    args: &Args,
    logs: &Logs,
    starts: &PartitionOffsets,
    out: &mut impl Write,
) -> io::Result<()> {
    let rows = logs.begins.iter().filter_map(|(partition, before)| {
        let start = *starts.get(partition)?;
        Some([
            i64::from(*partition),
            start - before,
            start,
            logs.ends[partition],
        ])
    });
    if args.output.json {
        let object = |[partition, deleted, start, end]: [i64; 4]| {
            json!({"topic": args.topic, "partition": partition, "deleted": deleted,
                "log_start_offset": start, "log_end_offset": end, "dry_run": args.dry_run})
        };
        return json_lines(out, rows.map(object));
    }
    let rows = rows.map(|row| row.map(|number| number.to_string()).to_vec());
    table(
        out,
        &["PARTITION", "DELETED", "BEGIN", "END"],
        rows.collect(),
    )
}
