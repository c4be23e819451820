//! `millrace adopt`: imports Apache Kafka's log directories. Holds the data directory lock while it makes changes.

use crate::disk_progress;
use crate::group::counted;
use crate::node_dirs::NodeDirs;
use millrace_common::command::output::{Output, json_lines};
use millrace_common::failure::Failure;
use millrace_common::host::io_backend::BackendArgs;
use millrace_common::user_input::{check_not_elsewhere, check_path, visible_path};
use millrace_engine::offline::adopt::{AdoptError, Options, Report, adopt, check_sources};
use millrace_meta::Overrides;
use millrace_plumbing::byte_size::ByteSize;
use millrace_plumbing::properties;
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use serde_json::json;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
                  millrace adopt /var/lib/kafka/data --kafka-config server.properties --data-dir /srv/millrace\n  \
                  millrace adopt /mnt/kafka1 /mnt/kafka2 /mnt/kafka3 --data-dir /srv/millrace\n\n\
                  Pass the directories of all brokers: each partition is imported from its last leader, and nothing is\n\
                  imported if Kafka's metadata lists a partition that is missing.\n\
                  Kafka must have been shut down cleanly. Every batch is verified, then copied; Kafka's directories\n\
                  are not modified unless --move is given. Topics keep their names, IDs, partitions, offsets, leader\n\
                  epochs, idempotent producer state and configs. If Kafka has a separate metadata.log.dir, list it\n\
                  too: it holds the topic configs. Consumer and share groups keep their committed offsets; their\n\
                  members rejoin automatically. Transactional IDs keep their producer IDs, unless an existing data\n\
                  directory may have allocated the same ID, in which case they get a new one. An open transaction\n\
                  continues, or is aborted when it times out. ACLs are imported and enforced.\n\
                  If the import is interrupted, run it again: no broker starts on the data directory until it \
                  completes.")]
pub struct Args {
    /// Log directories of all Kafka brokers (their log.dirs and metadata.log.dir)
    #[arg(required = true, value_name = "KAFKA_LOG_DIR")]
    from: Vec<PathBuf>,

    /// Data directory to import into: a new one, or the first of a cleanly stopped broker (repeat for its others)
    #[arg(
        long,
        value_name = "DIR",
        env = "MILLRACE_DATA_DIR",
        default_value = "./data"
    )]
    data_dir: Vec<PathBuf>,

    /// ID of the node that will serve the data directory
    #[arg(long, value_name = "N", env = "MILLRACE_NODE_ID", default_value_t = 1)]
    node_id: i32,

    /// Kafka's server.properties, for its default retention [default: topics without their own retention.ms get -1]
    #[arg(long, value_name = "FILE")]
    kafka_config: Option<PathBuf>,

    /// Leave out Kafka's ACLs, although that may open the topics to more clients
    #[arg(long)]
    no_acls: bool,

    /// Skip a topic (repeatable)
    #[arg(long, value_name = "TOPIC")]
    skip: Vec<String>,

    /// Import even if topics, partitions or records are missing, and list them; missing partitions start empty
    #[arg(long)]
    partial: bool,

    /// Remove the imported replicas from Kafka's directories once the import is complete
    #[arg(long = "move")]
    remove: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    backend: BackendArgs,
}

pub fn run(args: Args) -> Result<(), Failure> {
    args.backend.select()?;
    let node = NodeDirs::resolve(&args.data_dir)?;
    check_path("data-dir", &node.first)?;
    check_not_elsewhere(&node.first)?;
    let options = Options {
        from: args.from,
        data_dir: node.first.clone(),
        more_data_dirs: node.named.clone(),
        node_id: NodeId(args.node_id),
        skip: args.skip,
        partial: args.partial,
        remove: args.remove,
        kafka_settings: args
            .kafka_config
            .as_deref()
            .map(read_settings)
            .transpose()?,
        no_acls: args.no_acls,
    };
    // Taking the lock creates the data directory and a file in it, which a mistyped source must not leave.
    rt::run_one(check_sources(&options.from))
        .map_err(|e| Failure::new(format!("cannot start an executor: {e}")))?
        .map_err(|error| to_failure(&options, &error))?;
    let _locks = node.lock()?;
    node.print(args.output)?;
    let progress = disk_progress::checking_and_copying(&options.from);
    let report = rt::run_one(adopt(&options))
        .map_err(|e| Failure::new(format!("cannot start an executor: {e}")))?
        .map_err(|error| to_failure(&options, &error))?;
    drop(progress);
    if args.output.json {
        return print_json(&report).map_err(Failure::output);
    }
    print(&node, &report).map_err(Failure::output)
}

fn read_settings(path: &Path) -> Result<Overrides, Failure> {
    let failure =
        |why: String| Failure::new(format!("--kafka-config {}: {why}", visible_path(path)));
    let bytes = std::fs::read(path).map_err(|error| failure(error.to_string()))?;
    let settings = properties::parse(&bytes).map_err(failure)?;
    // Any other file would stand for Kafka's default retention of seven days.
    if !["log.dirs", "log.dir"]
        .iter()
        .any(|name| settings.contains_key(*name))
    {
        return Err(failure("the file does not set log.dirs".to_owned())
            .with_advice("Pass the server.properties of a broker."));
    }
    Ok(settings)
}

fn to_failure(options: &Options, error: &AdoptError) -> Failure {
    match error {
        AdoptError::Refused(_) => Failure::new(format!("nothing was imported\n  {error}")),
        AdoptError::Meta(_) | AdoptError::Partition(_) | AdoptError::Io(_) => {
            let dir = options.data_dir.display();
            Failure::new(format!("the import into {dir} is incomplete: {error}")).with_advice(
                "Fix the cause and run the command again; no broker starts on the directory until the import completes.",
            )
        }
    }
}

fn print_json(report: &Report) -> io::Result<()> {
    let topics = report.topics.iter().map(|topic| {
        json!({"type": "topic", "topic": topic.name, "partitions": topic.partitions,
            "records": topic.records, "size_bytes": topic.bytes, "configs": topic.settings,
            "retention_disabled": topic.kept_for_ever})
    });
    let skipped = report
        .skipped
        .iter()
        .map(|s| json!({"type": "skipped", "name": s.what, "reason": s.why}));
    let summary = json!({"type": "summary", "topics": report.topics.len(), "groups": report.groups,
        "transactional_ids": report.transactional_ids, "acls": report.acls, "not_removed": report.left});
    json_lines(&mut io::stdout(), topics.chain(skipped).chain([summary]))
}

fn print(node: &NodeDirs, report: &Report) -> io::Result<()> {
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
                "  has the default configs, as Kafka's __cluster_metadata-0 has none for this topic or was not found: \
                 if the topic was compacted, set cleanup.policy with `millrace topic alter`"
            )?;
        }
        if topic.kept_for_ever {
            writeln!(
                out,
                "  retention.ms=-1, as its retention in Kafka is unknown: set the one that you want with `millrace topic alter`"
            )?;
        }
    }
    for skipped in &report.skipped {
        writeln!(out, "left: {}: {}", skipped.what, skipped.why)?;
    }
    for left in &report.left {
        writeln!(out, "cannot remove {left}")?;
    }
    if report.acls > 0 {
        writeln!(
            out,
            "adopted {}, so the broker starts only with authorization: add Kafka's security settings \
             (--config server.properties) or --first-user",
            counted(report.acls, "ACL")
        )?;
    }
    let records: u64 = report.topics.iter().map(|t| t.records).sum();
    let mut data_dirs = node.first.display().to_string();
    for dir in &node.others {
        data_dirs += &format!(" --data-dir {}", dir.display());
    }
    writeln!(
        out,
        "adopted {} with {}, {} and {}\n\
         now: millrace serve --data-dir {data_dirs}",
        counted(report.topics.len(), "topic"),
        counted(records as usize, "record"),
        counted(report.groups, "group"),
        counted(report.transactional_ids, "transactional ID")
    )?;
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_source_is_rejected_before_the_data_directory_is_created() {
        let root = std::env::temp_dir().join(format!("millrace-adopt-{}", std::process::id()));
        std::fs::create_dir_all(root.join("empty")).unwrap();
        let data_dir = root.join("data");
        for (source, expected) in [("empty", "not a log directory"), ("absent", "cannot list")] {
            let result = run(Args {
                backend: BackendArgs::default(),
                output: Output::default(),
                from: vec![root.join(source)],
                data_dir: vec![data_dir.clone()],
                node_id: 1,
                skip: Vec::new(),
                partial: false,
                remove: false,
                kafka_config: None,
                no_acls: false,
            });
            let error = result.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert!(!data_dir.exists(), "{source}");
        }
        std::fs::remove_dir_all(&root).unwrap();
    }
}
