//! `millrace topic`: creates, lists, describes, deletes, alters and copies topics.
//!
//! With several topics, an error for one is reported after the others have been processed.

mod copy;
mod data_loss;
mod delete_records;
mod describe;
mod destination;
mod exposure;
mod pattern;
mod summary;

use crate::group::number;
use crate::table::table;
use crate::visibility;
use data_loss::DataLossOverride;
use millrace_client::{Cluster, admin};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::key_value;
use millrace_common::command::output::{Output, json_lines};
use millrace_common::failure::{Failure, each};
use millrace_common::validation::topic_config;
use millrace_plumbing::text::visible;
use millrace_wire::ErrorCode;
use serde_json::json;
use std::io::{self, Write};
use summary::{Figures, size_text};

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Create topics
    Create(Create),
    /// List topics
    List(List),
    /// Show the partitions, leaders, replicas, ISR and configs of topics
    Describe(describe::Args),
    /// Delete topics and all their records
    Delete(Delete),
    /// Add partitions to a topic, or change its configs
    Alter(Alter),
    /// Delete the oldest records of a topic, up to an offset or a time
    DeleteRecords(delete_records::Args),
    /// Copy a topic's records and configs, also to another cluster
    Copy(Box<copy::Args>),
}

#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  millrace topic create orders --partitions 16\n  \
    millrace topic create audit --config retention.ms=-1 --config cleanup.policy=compact"
)]
struct Create {
    /// Names of the new topics
    #[arg(required = true)]
    name: Vec<String>,
    /// Leave an existing topic as it is, and succeed
    #[arg(long)]
    if_not_exists: bool,
    /// Number of partitions [default: the broker's num.partitions]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replication factor: replicas of each partition [default: default.replication.factor, or else one for each node, up to three]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Topic config, such as cleanup.policy=compact (repeatable)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    #[command(flatten)]
    data_loss: DataLossOverride,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  millrace topic list\n  millrace topic list --names | grep '^orders'"
)]
struct List {
    /// List only the topics whose entire name matches (repeatable)
    #[arg(long, value_name = "PATTERN")]
    regex: Vec<String>,
    /// Print only names, one per line
    #[arg(long, conflicts_with_all = ["json", "sizes"])]
    names: bool,
    /// Add the record count, the size of the leaders' logs, and the size of all replicas on disk
    #[arg(long)]
    sizes: bool,
    /// Include internal topics
    #[arg(long)]
    internal: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Args)]
#[command(after_help = "Example:\n  millrace topic delete orders audit")]
struct Delete {
    /// Topic names
    #[arg(required = true)]
    name: Vec<String>,
    /// Read the names as regular expressions, which never match internal topics
    #[arg(long)]
    regex: bool,
    /// Succeed if a topic does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    data_loss: DataLossOverride,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  millrace topic alter orders --partitions 32\n  \
    millrace topic alter orders --config retention.ms=1h --unset max.message.bytes"
)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
struct Alter {
    /// Topic name
    name: String,
    /// New total number of partitions, which can only increase
    #[arg(long, short, value_name = "N", group = "change", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Topic config to set; durations and sizes may have units, such as 3d or 1GiB (repeatable)
    #[arg(long, short, value_name = "KEY=VALUE", group = "change", value_parser = key_value)]
    config: Vec<(String, String)>,
    /// Topic config to reset to its default (repeatable)
    #[arg(long, short, value_name = "KEY", group = "change")]
    unset: Vec<String>,
    #[command(flatten)]
    data_loss: DataLossOverride,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: Args) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    match args.command {
        Command::Create(create) => run_create(create),
        Command::List(list) => run_list(list, &mut out),
        Command::Describe(args) => describe::run(args, &mut out),
        Command::Delete(delete) => run_delete(delete),
        Command::Alter(alter) => run_alter(alter),
        Command::DeleteRecords(args) => delete_records::run(&args, &mut out),
        Command::Copy(mut args) => {
            topic_config::convert(&mut args.config)?;
            copy::run(&args)
        }
    }
}

fn run_create(mut args: Create) -> Result<(), Failure> {
    topic_config::convert(&mut args.config)?;
    if let Some(number) = args
        .name
        .iter()
        .skip(1)
        .find(|name| name.parse::<u32>().is_ok())
    {
        return Err(
            Failure::new(format!("{number} looks like a partition count")).with_advice(format!(
                "Write --partitions {number}, or create that topic on its own."
            )),
        );
    }
    let mut cluster = args.data_loss.connect(&args.bootstrap)?;
    let (partitions, replicas) = (
        args.partitions.unwrap_or(-1),
        args.replication_factor.unwrap_or(-1),
    );
    each(&args.name, |name| {
        let (result, text) =
            match admin::create_topic(&mut cluster, name, partitions, replicas, &args.config) {
                Err(error)
                    if args.if_not_exists
                        && error.code() == Some(ErrorCode::TopicAlreadyExists) =>
                {
                    ("exists", format!("{name} already exists"))
                }
                created => created.map(|()| ("created", format!("created {name}")))?,
            };
        args.output
            .report(json!({"topic": name, "result": result}), &text)
    })
}

fn run_list(args: List, out: &mut impl Write) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    let mut topics = Vec::new();
    let mut failed = None;
    let patterns = pattern::compile(&args.regex)?;
    for topic in cluster.topics(None)? {
        match topic {
            Ok(topic) if topic.internal && !args.internal => {}
            Ok(topic) if !patterns.is_empty() && !patterns.is_match(&topic.name) => {}
            Ok(topic) => topics.push(topic),
            Err(error) => failed = Some(error),
        }
    }
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    if args.names {
        topics
            .iter()
            .try_for_each(|t| writeln!(out, "{}", t.name))
            .map_err(Failure::output)?;
    } else if args.output.json {
        let figures = Figures::look_up(&mut cluster, &topics);
        json_lines(out, topics.iter().map(|topic| figures.topic(topic)))
            .map_err(Failure::output)?;
    } else {
        let figures = args.sizes.then(|| Figures::look_up(&mut cluster, &topics));
        let mut head = vec!["TOPIC", "PARTITIONS", "REPLICAS"];
        if args.sizes {
            head.extend(["RECORDS", "SIZE", "ON-DISK"]);
        }
        let rows = topics.iter().map(|t| {
            let replicas = t
                .partitions
                .iter()
                .map(|p| p.replicas.len())
                .max()
                .unwrap_or(0);
            let mut row = vec![
                t.name.clone(),
                t.partitions.len().to_string(),
                replicas.to_string(),
            ];
            if let Some(summary) = figures.as_ref().map(|figures| figures.topic(t)) {
                row.extend([
                    number(summary.records),
                    size_text(summary.size_bytes),
                    size_text(summary.disk_bytes),
                ]);
            }
            row
        });
        table(out, &head, rows.collect()).map_err(Failure::output)?;
    }
    match failed {
        Some(error) => Err(error.into()),
        None if topics.is_empty() && patterns.is_empty() => {
            visibility::explain_empty(&mut cluster, "topics")
        }
        None => Ok(()),
    }
}

fn run_delete(args: Delete) -> Result<(), Failure> {
    let mut cluster = args.data_loss.connect(&args.bootstrap)?;
    let names = if args.regex {
        pattern::expand(&mut cluster, &args.name, args.if_exists)?
    } else {
        args.name
    };
    each(&names, |name| {
        let (result, text) = match admin::delete_topic(&mut cluster, name) {
            Err(error)
                if args.if_exists && error.code() == Some(ErrorCode::UnknownTopicOrPartition) =>
            {
                ("absent", format!("{name} does not exist"))
            }
            deleted => deleted.map(|()| ("deleted", format!("deleted {name}")))?,
        };
        args.output
            .report(json!({"topic": name, "result": result}), &text)
    })
}

/// Rejects names that are not topic configs. Brokers accept the deletion of any name.
fn check_config_names(cluster: &mut Cluster, topic: &str, names: &[String]) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    let known = match admin::describe_configs(cluster, topic) {
        Ok(known) => known,
        // A user may be allowed to alter configs but denied describing them. The broker authorizes the change itself.
        Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    // DescribeConfigs omits internal configs, and another broker may have configs that Millrace lacks.
    let is_known = |name: &str| {
        topic_config::is_known(topic, name) || known.iter().any(|config| config.name == name)
    };
    match names.iter().find(|name| !is_known(name)) {
        None => Ok(()),
        Some(name) => Err(Failure::new(format!(
            "--unset: `{}` is not a topic config",
            visible(name)
        ))
        .with_advice(format!(
            "`millrace topic describe {topic}` shows the configs that are set."
        ))),
    }
}

fn run_alter(mut args: Alter) -> Result<(), Failure> {
    topic_config::convert(&mut args.config)?;
    let mut cluster = args.data_loss.connect(&args.bootstrap)?;
    check_config_names(&mut cluster, &args.name, &args.unset)?;
    let set = args
        .config
        .into_iter()
        .map(|(key, value)| (key, Some(value)));
    let changes: Vec<_> = set
        .chain(args.unset.into_iter().map(|key| (key, None)))
        .collect();
    if !changes.is_empty() {
        // Each request is atomic, but the pair is not.
        if let Some(total) = args.partitions {
            admin::create_partitions(&mut cluster, &args.name, total, true)?;
        }
        admin::alter_configs(&mut cluster, &args.name, &changes)?;
    }
    // Last, because partitions cannot be removed.
    if let Some(total) = args.partitions {
        admin::create_partitions(&mut cluster, &args.name, total, false)?;
    }
    args.output.report(
        json!({"topic": args.name, "result": "altered"}),
        &format!("altered {}", args.name),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_split_at_the_first_equals_sign() {
        assert_eq!(key_value("a=b=c"), Ok(("a".to_string(), "b=c".to_string())));
        assert_eq!(key_value("a="), Ok(("a".to_string(), String::new())));
        assert!(key_value("a").is_err() && key_value("=b").is_err());
    }
}
