//! `millrace consume`: prints the records of topics, in order within each partition.

mod assignor;
mod group;
mod member;
mod outbox;

use crate::lines;
use crate::reader::Reader;
use crate::schemas::{Registry, with_large_stack};
use millrace_client::{Cluster, IsolationLevel};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::interrupt;
use millrace_common::failure::Failure;
use millrace_common::position::{self, Logs, Position, TopicRange};
use millrace_formats::record::Format;
use millrace_perf::progress::{Counter, Progress, Sample};
use std::collections::BTreeSet;
use std::io::{BufWriter, Write};
use std::ops::ControlFlow;

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    millrace consume topic1 --exit-at-end\n  \
    millrace consume orders --from 2026-01-31T12:00:00Z --format json | jq .value\n  \
    millrace consume orders refunds --group billing\n  \
    millrace consume orders --from 2026-01-01 --to 2026-02-01\n  \
    millrace consume payments --isolation read_uncommitted --exit-at-end\n  \
    millrace consume orders --partition 3 --from 1000 --count 10 --format '{offset} {key}\\t{value}'\n\n\
    Without --exit-at-end, --to or --count, the command runs until Ctrl-C.")]
pub struct Args {
    /// Topics to consume
    #[arg(required = true, value_delimiter = ',')]
    topic: Vec<String>,

    /// Join this consumer group: share the partitions with its members, resume at its offsets, and commit what is printed
    #[arg(long, short, value_name = "NAME", conflicts_with = "partition",
        value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: Option<String>,

    /// Start position: beginning (or earliest), end (or latest), an offset, -N for the last N of each partition, an
    /// age such as 15m, or a time (RFC 3339, a date, or milliseconds since 1970 as in 1700000000000ms) [default: beginning]
    #[arg(long, short = 'f', value_name = "WHERE", allow_hyphen_values = true)]
    from: Option<Position>,

    /// Exit before this position, written as for --from, or at the current end if that comes first
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    to: Option<Position>,

    /// Consume only this partition (repeatable) [default: all]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,

    /// Exit after this many records
    #[arg(long, short = 'n', value_name = "N")]
    count: Option<u64>,

    /// Output format: json, or a template with {topic} {partition} {offset} {timestamp} {time} {key} {value} {headers};
    /// or with kcat's %t %p %o %T %k %s %h
    #[arg(long, value_name = "FORMAT", default_value = "{value}")]
    format: Format,

    /// Print one JSON object per record, like --format json
    #[arg(long, conflicts_with = "format")]
    json: bool,

    /// Print Avro, Protobuf and JSON Schema keys and values as JSON, using the schema registry
    #[arg(long)]
    decode: bool,

    /// Isolation level for transactional records
    #[arg(long, value_name = "LEVEL", default_value = "read_committed")]
    isolation: IsolationLevel,

    /// Exit at the end offsets that the partitions had when the command started
    #[arg(long, short)]
    exit_at_end: bool,

    #[command(flatten)]
    bootstrap: Bootstrap,
}

impl Args {
    fn registry(&self) -> Result<Option<Registry>, Failure> {
        self.decode
            .then(|| Registry::load(&self.bootstrap))
            .transpose()
    }

    fn end(&self) -> Option<Position> {
        self.to.or(self.exit_at_end.then_some(Position::End))
    }
}

pub fn run(args: Args) -> Result<(), Failure> {
    if args.decode {
        with_large_stack(|| consume(args))
    } else {
        consume(args)
    }
}

fn consume(mut args: Args) -> Result<(), Failure> {
    if args.json {
        args.format = "json".parse().expect("json is a format");
    }
    let mut seen = BTreeSet::new();
    args.topic.retain(|topic| seen.insert(topic.clone()));
    interrupt::install();
    if args.count == Some(0) {
        return Ok(());
    }
    if let Some(placeholder) = args.format.unsupported_placeholder() {
        eprintln!(
            "millrace: warning: `{placeholder}` in --format is not supported and is printed as written; use %t (topic), \
             %p (partition), %o (offset), %T (timestamp), %k (key), %s (value), %h (headers) or %%"
        );
    }
    if args.format.is_plain_word() {
        eprintln!(
            "millrace: note: --format has no placeholder such as {{value}}, so every record prints the same text"
        );
    }
    let mut cluster = args.bootstrap.cluster_without_deadline()?;
    // Up to the high watermark, so that an open transaction cannot shorten a range unnoticed.
    let logs = args.topic.iter().map(|topic| {
        Logs::look_up(
            &mut cluster,
            topic,
            &args.partition,
            IsolationLevel::Uncommitted,
        )
    });
    let logs = logs.collect::<Result<Vec<_>, _>>()?;
    let ranges = position::ranges(
        &mut cluster,
        &logs,
        args.from.unwrap_or(Position::Beginning),
        args.end(),
    )?;
    let consumed = Consumed::default();
    if let Some(group) = &args.group {
        let _progress = show_progress(&consumed, args.count);
        return group::run(&args, group, cluster, &ranges, &consumed);
    }
    let total: Option<u64> = ranges.iter().map(TopicRange::offset_count).sum();
    let _progress = show_progress(&consumed, total.into_iter().chain(args.count).min());
    print_all(&args, &mut cluster, ranges, &consumed)
}

#[derive(Clone, Default)]
struct Consumed {
    records: Counter,
    value_bytes: Counter,
}

impl Consumed {
    fn add(&self, value_bytes: usize) {
        self.records.set(self.records.get() + 1);
        self.value_bytes
            .set(self.value_bytes.get() + value_bytes as u64);
    }

    /// The records that `--count` still allows.
    fn left(&self, args: &Args) -> u64 {
        args.count.unwrap_or(u64::MAX) - self.records.get()
    }
}

/// Only if the output goes to a file: from a pipe it may still reach the terminal.
fn show_progress(consumed: &Consumed, records_max: Option<u64>) -> Progress {
    if lines::file_size(std::io::stdout()).is_none() {
        return Progress::default();
    }
    let consumed = consumed.clone();
    Progress::start(move || Sample {
        activity: "consuming",
        bytes: Some(consumed.value_bytes.get()),
        share: records_max.map(|max| consumed.records.get() as f64 / max.max(1) as f64),
    })
}

fn print_all(
    args: &Args,
    cluster: &mut Cluster,
    ranges: Vec<TopicRange>,
    consumed: &Consumed,
) -> Result<(), Failure> {
    let mut registry = args.registry()?;
    let mut reader = Reader::open(cluster, ranges, args.isolation)?;
    let mut out = BufWriter::with_capacity(256 << 10, std::io::stdout().lock());
    while !interrupt::requested() && !reader.is_done() && consumed.left(args) > 0 {
        reader.poll(cluster, &mut |topic, partition, mut record| {
            if let Some(registry) = &mut registry {
                registry.decode(topic, partition, &mut record)?;
            }
            args.format
                .write(&mut out, topic, partition, &record)
                .map_err(Failure::output)?;
            consumed.add(record.value.map_or(0, |value| value.len()));
            Ok(if consumed.left(args) == 0 {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        out.flush().map_err(Failure::output)?;
    }
    if args.end().is_some() && consumed.left(args) > 0 {
        reader.check_complete()?;
    }
    Ok(())
}
