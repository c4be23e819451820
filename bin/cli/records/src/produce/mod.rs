//! `millrace produce`: sends lines, JSON, CSV or entire files as records.
//!
//! Unless every record is acknowledged, the command fails and reports how many were.

mod cells;
mod csv_input;
mod destination;
mod encoding;
mod input;
mod json_input;
mod mapping;
mod numbers;
mod text_input;
mod timestamp;

use crate::schemas::with_large_stack;
use bytes::Bytes;
use csv_input::CsvOptions;
use destination::{Destination, Extremes};
use mapping::FieldOptions;
use millrace_client::Cluster;
use millrace_client::producer::{Producer, ProducerOptions};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::interrupt;
use millrace_common::command::key_value;
use millrace_common::command::output::json_lines;
use millrace_common::failure::Failure;
use millrace_formats::escapes::unescape;
use millrace_perf::progress::{Counter, Progress, Sample};
use millrace_plumbing::time::wall_ms;
use millrace_records::Compression;
use millrace_registry::codec::Notation;
use millrace_wire::record::{Header, Record};
use numbers::{NumberOptions, Pass};
use serde_json::json;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};
use timestamp::TimeOptions;

/// What was gathered is sent when no line came for this long.
const LINGER: Duration = Duration::from_millis(5);

/// The buffers of a longer line are not kept for reuse: they differ in size, and add up to many times the line.
const LONG_LINE_BYTES: usize = 1 << 20;

/// How often Ctrl-C is looked at while there is nothing to do.
const IDLE: Duration = Duration::from_millis(50);

#[derive(clap::Args, Clone)]
#[command(after_help = "Examples:\n  echo hello | millrace produce topic1\n  \
    seq 100000 | millrace produce load --compression zstd --rate 5000/s\n  \
    echo 100 | millrace produce accounts --key ann\n  \
    printf 'ann:1\\nbob:2\\n' | millrace produce accounts --key-separator : --header source=import\n  \
    millrace produce photos --file cat.jpg --key cat\n  \
    millrace produce orders --format csv --key-field id --timestamp-field created < orders.csv\n  \
    millrace produce restored --format json < export.jsonl")]
pub struct Args {
    /// Topic to produce to; most brokers create it on first use
    topic: String,

    /// Read this file instead of standard input (repeatable); without --format, each is one record
    #[arg(long, value_name = "FILE")]
    file: Vec<PathBuf>,

    /// Input format [default: lines; with --file, raw]
    #[arg(long, value_name = "FORMAT", ignore_case = true)]
    format: Option<InputFormat>,

    /// Key of every record
    #[arg(long, value_name = "KEY", conflicts_with = "key_separator")]
    key: Option<String>,

    /// Split each line into key and value at the first occurrence of this text; \t stands for a tab
    #[arg(long, short = 'k', value_name = "TEXT", value_parser = separator)]
    key_separator: Option<String>,

    /// Header to add to every record (repeatable)
    #[arg(long, short = 'H', value_name = "KEY=VALUE", value_parser = key_value)]
    header: Vec<(String, String)>,

    /// Send a value equal to this text as null: a tombstone, which deletes its key from a compacted topic
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,

    /// Compression codec for record batches
    #[arg(long, short = 'z', value_name = "CODEC", default_value = "none",
        value_parser = ["none", "gzip", "snappy", "lz4", "zstd"])]
    compression: String,

    /// Required acknowledgements: none, the leader, or all in-sync replicas (ISR)
    #[arg(long, value_name = "WHO", default_value = "all", value_parser = ["0", "1", "all", "-1"],
        allow_hyphen_values = true)]
    acks: String,

    /// Maximum records per second, such as 100 or 100/s
    #[arg(long, value_name = "N/s", value_parser = rate)]
    rate: Option<f64>,

    /// Send all records to this partition [default: by key; without a key, a random one per batch]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,

    /// Ignore the `partition` field of the input, and partition by key
    #[arg(long, conflicts_with = "partition")]
    repartition: bool,

    /// Send records even if they are older than the topic's retention, which then deletes them
    #[arg(long)]
    accept_data_loss: bool,

    /// Do not print progress or the record count
    #[arg(long, short)]
    quiet: bool,

    /// Print the record count as JSON; for JSON input, see --format
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    fields: FieldOptions,
    #[command(flatten)]
    time: TimeOptions,
    #[command(flatten)]
    numbers: NumberOptions,
    #[command(flatten)]
    csv: CsvOptions,
    #[command(flatten)]
    schemas: encoding::SchemaOptions,
    #[command(flatten)]
    bootstrap: Bootstrap,

    #[arg(skip)]
    pass: Pass,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq)]
enum InputFormat {
    /// One record per line
    Lines,
    /// JSON Lines or a JSON array: the output of `millrace consume --format json`, or any other values
    #[value(alias = "jsonl", alias = "ndjson")]
    Json,
    /// One record per row, after a header row
    #[value(alias = "tsv")]
    Csv,
    /// The entire input as one record
    Raw,
}

impl Args {
    fn format(&self) -> InputFormat {
        let is_lines = self.file.is_empty() || self.key_separator.is_some();
        self.format.unwrap_or(if is_lines {
            InputFormat::Lines
        } else {
            InputFormat::Raw
        })
    }

    fn has_fields(&self) -> bool {
        matches!(self.format(), InputFormat::Json | InputFormat::Csv)
    }

    /// A file of rows is rarely meant as one record.
    fn suggested_format(&self) -> Option<&'static str> {
        if self.format.is_some() || self.key_separator.is_some() {
            return None;
        }
        self.file.iter().find_map(
            |path| match path.extension()?.to_ascii_lowercase().to_str()? {
                "csv" | "tsv" => Some("csv"),
                "jsonl" | "ndjson" => Some("json"),
                _ => None,
            },
        )
    }

    /// Rejects flags that the input format would ignore.
    fn check_format(&self) -> Result<(), Failure> {
        let reject = |what: &str, advice: &str| Err(Failure::new(what).with_advice(advice));
        if self.key_separator.is_some() && self.format() != InputFormat::Lines {
            return reject(
                "--key-separator (-k) applies only to --format lines",
                "Use --key-field NAME, or --key for a fixed key.",
            );
        }
        if self.csv != CsvOptions::default() && self.format() != InputFormat::Csv {
            return reject(
                "--delimiter, --columns and --skip-lines apply only to CSV",
                "Use --format csv.",
            );
        }
        if (self.fields != FieldOptions::default() || self.time != TimeOptions::default())
            && !self.has_fields()
        {
            return reject(
                "only JSON and CSV input has fields and timestamps",
                "Use --format json or --format csv.",
            );
        }
        if self.numbers != NumberOptions::default()
            && !(self.has_fields() && self.schemas.is_given())
        {
            return reject(
                "--decimal-separator applies only to cells and selected strings that a schema reads as numbers",
                "Use --format csv or --format json, with --schema or --key-schema.",
            );
        }
        Ok(())
    }
}

/// A JSON value or a CSV row.
struct Row {
    /// The line on which it starts.
    line: u64,
    /// Valid, and without whitespace between tokens.
    json: String,
    input_bytes: usize,
    is_comma_delimited: bool,
}

/// A record as the input has it, before the flags apply.
#[derive(Default)]
struct Entry {
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<Header>,
    timestamp_ms: Option<i64>,
    partition: Option<i32>,
    /// The value is an entire row, as an object of strings.
    is_csv_row: bool,
    /// Set if a field or column was selected.
    key_notation: Option<Notation>,
    value_notation: Option<Notation>,
    input_bytes: usize,
}

fn separator(text: &str) -> Result<String, String> {
    match unescape(text) {
        separator if separator.is_empty() => Err("the separator is empty".to_string()),
        separator => Ok(separator),
    }
}

fn rate(text: &str) -> Result<f64, String> {
    let number = text.strip_suffix("/s").unwrap_or(text);
    match number.trim().parse::<f64>() {
        Ok(rate) if rate.is_finite() && rate > 0.0 => Ok(rate),
        _ => Err(format!("`{text}` is not a rate; for example 100/s")),
    }
}

pub fn run(mut args: Args) -> Result<(), Failure> {
    args.check_format()?;
    if !args.schemas.is_given() {
        return produce(args);
    }
    with_large_stack(|| {
        args.schemas.load(&args.bootstrap, &args.topic)?;
        produce(args)
    })
}

fn produce(args: Args) -> Result<(), Failure> {
    if let Some(format) = args.suggested_format() {
        eprintln!(
            "millrace: note: each file becomes one record; for a record per row, use --format {format}"
        );
    }
    let total_bytes = input::total_bytes(&args)?;
    let extremes = if args.has_fields() || args.schemas.is_given() {
        let _progress = (!args.quiet).then(|| Progress::timed("checking", None));
        input::validate(&args)?
    } else {
        Extremes::default()
    };
    interrupt::install();
    let acks = match args.acks.as_str() {
        "0" => 0,
        "1" => 1,
        _ => -1,
    };
    let compression =
        Compression::from_name(&args.compression).expect("the parser allows known names only");
    // In kcat, rpk and others, -k is a fixed key.
    let is_word = |text: &&str| text.len() > 1 && text.chars().all(char::is_alphanumeric);
    if let Some(word) = args.key_separator.as_deref().filter(is_word) {
        eprintln!(
            "millrace: note: lines are split into key and value at `{word}`; for a fixed key, use --key {word}"
        );
    }
    let mut cluster = args.bootstrap.cluster_without_deadline()?;
    let mut producer = Producer::open(
        &mut cluster,
        &args.topic,
        ProducerOptions { acks, compression },
    )?;
    let result = send_all(&args, &mut cluster, &mut producer, total_bytes, &extremes);
    let sent = producer.acknowledged();
    match result {
        Ok(()) if args.json => {
            let object = json!({"topic": args.topic, "result": "produced", "records": sent});
            json_lines(&mut std::io::stdout(), [object]).map_err(Failure::output)
        }
        Ok(()) if args.quiet => Ok(()),
        Ok(()) => {
            eprintln!(
                "{sent} {} to {}",
                if sent == 1 { "record" } else { "records" },
                args.topic
            );
            Ok(())
        }
        Err(Failure::Message { what, todo }) => Err(Failure::Message {
            what: format!("{what} (acknowledged before: {sent})"),
            todo,
        }),
        Err(Failure::BrokenPipe) => Err(Failure::BrokenPipe),
    }
}

fn send_all(
    args: &Args,
    cluster: &mut Cluster,
    producer: &mut Producer,
    total_bytes: Option<u64>,
    extremes: &Extremes,
) -> Result<(), Failure> {
    let mut destination = Destination::new(args);
    destination.check_all(cluster, extremes)?;
    let mut pace = Pace::new(args.rate);
    let input_bytes = Counter::default();
    let _progress = show_progress(args, input_bytes.clone(), total_bytes);
    let chunks = input::read_ahead(args.clone())?;
    'input: while !interrupt::requested() {
        let wait = if producer.is_empty() { IDLE } else { LINGER };
        let entries = match chunks.recv_timeout(wait) {
            Ok(Ok(entries)) if entries.is_empty() => return Ok(producer.flush(cluster)?),
            Ok(Ok(entries)) => entries,
            Ok(Err(failure)) => {
                producer.flush(cluster)?;
                return Err(failure);
            }
            Err(RecvTimeoutError::Timeout) => {
                producer.flush(cluster)?;
                continue;
            }
            Err(RecvTimeoutError::Disconnected) => unreachable!("the input thread reports its end"),
        };
        for entry in entries {
            input_bytes.set(input_bytes.get() + entry.input_bytes as u64);
            if entry.input_bytes > LONG_LINE_BYTES {
                millrace_memory::purge::immediately();
            }
            while let Some(wait) = pace.wait() {
                producer.flush(cluster)?;
                std::thread::sleep(wait);
                if interrupt::requested() {
                    break 'input;
                }
            }
            let partition = match destination.admit(cluster, &entry) {
                Ok(partition) => partition,
                Err(failure) => {
                    producer.flush(cluster)?;
                    return Err(failure);
                }
            };
            producer.push(cluster, &record(args, entry, wall_ms()), partition)?;
        }
    }
    producer.flush(cluster)?;
    // Ctrl-C is the usual end of a pipe or a terminal, but leaves a file half imported.
    match total_bytes {
        Some(_) => Err(Failure::new("interrupted before the end of the input")),
        None => Ok(()),
    }
}

/// Shows nothing while somebody types the records.
fn show_progress(args: &Args, input_bytes: Counter, total: Option<u64>) -> Progress {
    if args.quiet || (total.is_none() && std::io::stdin().is_terminal()) {
        return Progress::default();
    }
    Progress::start(move || Sample::of_bytes("producing", input_bytes.get(), total))
}

fn record(args: &Args, mut entry: Entry, now_ms: i64) -> Record {
    entry
        .headers
        .extend(args.header.iter().map(|(key, value)| Header {
            key: Bytes::from(key.clone()),
            value: Some(Bytes::from(value.clone())),
        }));
    Record {
        offset: 0,
        timestamp_ms: entry.timestamp_ms.unwrap_or(now_ms),
        key: entry.key,
        value: entry.value,
        headers: entry.headers,
    }
}

/// Says when the next record is due.
struct Pace {
    per_second: Option<f64>,
    begun: Instant,
    passed: u64,
}

impl Pace {
    fn new(per_second: Option<f64>) -> Pace {
        Pace {
            per_second,
            begun: Instant::now(),
            passed: 0,
        }
    }

    /// How long to wait before the next record; None when it is due, which counts it.
    fn wait(&mut self) -> Option<Duration> {
        let per_second = self.per_second?;
        let due =
            Duration::try_from_secs_f64(self.passed as f64 / per_second).unwrap_or(Duration::MAX);
        let early = due.saturating_sub(self.begun.elapsed());
        if early.is_zero() {
            self.passed += 1;
            return None;
        }
        // In steps, so that Ctrl-C is seen.
        Some(early.min(IDLE))
    }
}

#[cfg(test)]
mod tests;
