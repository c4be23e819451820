//! Owns `millrace adopt`: taking Apache Kafka's log directories in.
//! Does not know their formats (that is the engine's adoption).
//! Invariant: holds the lock of the data directory for as long as anything in it changes.

use crate::cli::disk_progress;
use crate::failure::Failure;
use crate::serve::lock;
use crate::typed::{check_not_elsewhere, check_path};
use crate::units::ByteSize;
use millrace_engine::offline::adopt::{adopt, AdoptError, Options, Report};
use millrace_engine::rt;
use std::io::{self, Write};
use std::path::PathBuf;

#[derive(clap::Args)]
#[command(
    after_help = "Example:\n  millrace adopt /var/lib/kafka/data --data-dir /srv/millrace\n\n\
    Kafka must have been stopped cleanly. Every batch is checked, then copied; nothing in Kafka's\n\
    directories changes unless --move asks for it. Topics keep their names, ids, partitions, offsets,\n\
    leader epochs, idempotent producers and settings. If Kafka has a separate metadata.log.dir, name it\n\
    too: the settings are there. Consumer and share groups keep their committed offsets, but not their\n\
    members, who join again by themselves. Transactional ids keep their producers, unless a used data\n\
    directory may have given out the same producer id: then they get a new one. A transaction in\n\
    progress goes on, or is aborted when its timeout has passed.\n\
    When it is cut short, repeat it: until it is done no broker starts on the data directory."
)]
pub struct Args {
    /// Log directories of one Kafka broker (its log.dirs)
    #[arg(required = true, value_name = "KAFKA_LOG_DIR")]
    from: Vec<PathBuf>,

    /// Data directory to take them into: a new one, or that of a broker that was stopped cleanly
    #[arg(
        long,
        value_name = "DIR",
        env = "MILLRACE_DATA_DIR",
        default_value = "./data"
    )]
    data_dir: PathBuf,

    /// Number of the node that will serve it
    #[arg(long, value_name = "N", env = "MILLRACE_NODE_ID", default_value_t = 1)]
    node_id: i32,

    /// Leaves a topic out (repeatable)
    #[arg(long, value_name = "TOPIC")]
    skip: Vec<String>,

    /// Takes topics of which only some partitions are here; the others begin empty
    #[arg(long)]
    partial: bool,

    /// Removes the partitions from Kafka's directories once everything is in place
    #[arg(long = "move")]
    remove: bool,
}

pub fn run(args: Args) -> Result<(), Failure> {
    check_path("data-dir", &args.data_dir)?;
    check_not_elsewhere(&args.data_dir)?;
    let _lock = lock::acquire(&args.data_dir)?;
    let options = Options {
        from: args.from,
        data_dir: args.data_dir,
        node_id: args.node_id,
        skip: args.skip,
        partial: args.partial,
        remove: args.remove,
    };
    let progress = disk_progress::checking_and_copying(&options.from);
    let report = rt::run_one(adopt(&options))
        .map_err(|e| Failure::new(format!("cannot set up io_uring: {e}")))?
        .map_err(|error| refusal(&options, &error))?;
    drop(progress);
    print(&options, &report).map_err(Failure::output)
}

fn refusal(options: &Options, error: &AdoptError) -> Failure {
    match error {
        AdoptError::Refused(_) => Failure::new(format!("nothing was taken in\n  {error}")),
        AdoptError::Meta(_) | AdoptError::Partition(_) | AdoptError::Io(_) => {
            let dir = options.data_dir.display();
            Failure::new(format!("cannot take everything into {dir}: {error}")).todo(
                "Repeat the command when that is mended; no broker starts on the directory before.",
            )
        }
    }
}

fn print(options: &Options, report: &Report) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for topic in &report.topics {
        writeln!(
            out,
            "{}: {} partitions, {} records, {}",
            topic.name,
            topic.partitions,
            topic.records,
            ByteSize(topic.bytes).human()
        )?;
        for (name, value) in topic.settings.iter().flatten() {
            writeln!(out, "  {name}={value}")?;
        }
        if topic.settings.is_none() {
            writeln!(
                out,
                "  has the default settings, as Kafka's __cluster_metadata-0 has none for it or was not found: if it was \
                 compacted, set cleanup.policy with `millrace topic alter`"
            )?;
        }
        if topic.kept_for_ever {
            writeln!(
                out,
                "  has records older than the default retention.ms: it was set to -1, so that none is deleted"
            )?;
        }
    }
    for skipped in &report.skipped {
        writeln!(out, "left: {}: {}", skipped.what, skipped.why)?;
    }
    for left in &report.left {
        writeln!(out, "cannot remove {left}")?;
    }
    let records: u64 = report.topics.iter().map(|t| t.records).sum();
    writeln!(
        out,
        "took in {} topics with {records} records, {} groups and {} transactional ids\n\
         now: millrace serve --data-dir {}",
        report.topics.len(),
        report.groups,
        report.transactional_ids,
        options.data_dir.display()
    )?;
    out.flush()
}
