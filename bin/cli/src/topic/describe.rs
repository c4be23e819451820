//! `millrace topic describe`: prints the partitions and config overrides of topics.

use super::summary::{Figures, size_text};
use crate::survey::Survey;
use crate::table::table;
use millrace_client::cluster::TopicMetadata;
use millrace_client::offsets::{self, OffsetSpec};
use millrace_client::{Cluster, IsolationLevel, admin};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::{Output, json_lines};
use millrace_common::failure::{Failure, each};
use millrace_common::model::{PartitionSummary, TopicSummary};
use millrace_types::base64url;
use std::collections::BTreeMap;
use std::io::{self, Write};

#[derive(clap::Args)]
#[command(after_help = "Example:\n  \
    millrace topic describe orders\n\n\
    Shows each partition's leader, replicas, in-sync replicas (ISR) and log start and end offsets,\n\
    followed by the topic's config overrides.")]
pub struct Args {
    /// Topic names
    #[arg(required = true)]
    name: Vec<String>,
    /// Read the names as regular expressions, which never match internal topics
    #[arg(long)]
    regex: bool,
    /// Show the effective value of every config, not only the overrides
    #[arg(long, short)]
    all: bool,
    /// Add the size of each partition on its leader's disk
    #[arg(long)]
    sizes: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: Args, out: &mut impl Write) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    let names = if args.regex {
        super::pattern::expand(&mut cluster, &args.name, false)?
    } else {
        args.name
    };
    each(&names, |name| {
        let names = [name];
        let topic = cluster.topics(Some(&names))?.into_iter().next();
        let topic = topic
            .ok_or_else(|| Failure::new(format!("the broker's response omits topic {name}")))??;
        if args.output.json {
            return json_lines(out, [details(&mut cluster, &topic, args.all)])
                .map_err(Failure::output);
        }
        describe(&mut cluster, &topic, args.sizes, args.all, out)
    })
}

#[derive(serde::Serialize)]
struct TopicDetails {
    #[serde(flatten)]
    summary: TopicSummary,
    id: Option<String>,
    /// The overrides or all configs, if this user may describe them.
    configs: Option<BTreeMap<String, Option<String>>>,
    partition_details: Vec<PartitionSummary>,
}

fn details(cluster: &mut Cluster, topic: &TopicMetadata, with_inherited: bool) -> TopicDetails {
    let figures = Figures::look_up(cluster, std::slice::from_ref(topic));
    let configs = admin::describe_configs(cluster, &topic.name).map(|configs| {
        let overrides = configs
            .into_iter()
            .filter(|config| config.set_on_topic || with_inherited);
        overrides
            .map(|config| (config.name, config.value))
            .collect()
    });
    TopicDetails {
        summary: figures.topic(topic),
        id: (!topic.id.is_nil()).then(|| base64url(topic.id.as_bytes())),
        configs: Survey::new(cluster).known(configs),
        partition_details: figures.partitions(topic),
    }
}

fn describe(
    cluster: &mut Cluster,
    topic: &TopicMetadata,
    with_sizes: bool,
    with_inherited: bool,
    out: &mut impl Write,
) -> Result<(), Failure> {
    let mut rows = Vec::with_capacity(topic.partitions.len());
    // A partition without a leader has no offsets to show; the others have.
    let led: Vec<_> = topic
        .partitions
        .iter()
        .filter(|p| p.leader >= 0)
        .cloned()
        .collect();
    let mut offsets_of = |spec| {
        offsets::list_retrying(
            cluster,
            &topic.name,
            &led,
            spec,
            IsolationLevel::Uncommitted,
        )
    };
    let listed = offsets_of(OffsetSpec::Earliest)
        .and_then(|begins| Ok((begins, offsets_of(OffsetSpec::Latest)?)));
    let ((begins, ends), outcome) = match listed {
        Ok(offsets) => (offsets, Ok(())),
        // The table is needed most while a leader is unavailable.
        Err(error) if error.is_retriable() => (available_offsets(cluster, topic), Err(error)),
        Err(error) => return Err(error.into()),
    };
    for p in &topic.partitions {
        let offset =
            |from: &BTreeMap<i32, i64>| from.get(&p.index).map_or("-".to_string(), i64::to_string);
        let leader = if p.leader < 0 {
            "none".to_string()
        } else {
            p.leader.to_string()
        };
        rows.push(vec![
            p.index.to_string(),
            leader,
            if p.leader_epoch < 0 {
                "-".to_string()
            } else {
                p.leader_epoch.to_string()
            },
            list(&p.replicas),
            list(&p.isr),
            offset(&begins),
            offset(&ends),
        ]);
    }
    let mut head = vec![
        "PARTITION",
        "LEADER",
        "EPOCH",
        "REPLICAS",
        "IN-SYNC",
        "BEGIN",
        "END",
    ];
    if with_sizes {
        head.push("SIZE");
        let figures = Figures::look_up(cluster, std::slice::from_ref(topic));
        for (row, partition) in rows.iter_mut().zip(figures.partitions(topic)) {
            row.push(size_text(partition.size_bytes));
        }
    }
    let configs = admin::describe_configs(cluster, &topic.name)?;
    let print = |out: &mut dyn Write| -> io::Result<()> {
        writeln!(
            out,
            "topic {}{}",
            topic.name,
            if topic.internal { " (internal)" } else { "" }
        )?;
        if !topic.id.is_nil() {
            writeln!(out, "id {}", base64url(topic.id.as_bytes()))?;
        }
        table(out, &head, rows)?;
        for config in configs.iter().filter(|c| c.set_on_topic || with_inherited) {
            writeln!(
                out,
                "{} = {}{}",
                config.name,
                config.value.as_deref().unwrap_or("(hidden)"),
                if config.set_on_topic {
                    ""
                } else {
                    " (inherited)"
                }
            )?;
        }
        Ok(())
    };
    print(out).map_err(Failure::output)?;
    Ok(outcome?)
}

/// The log start offsets and the high watermarks of the partitions whose leaders respond.
fn available_offsets(
    cluster: &mut Cluster,
    topic: &TopicMetadata,
) -> (BTreeMap<i32, i64>, BTreeMap<i32, i64>) {
    Survey::new(cluster)
        .log_ranges(std::slice::from_ref(topic))
        .into_iter()
        .map(|((_, index), (begin, end))| ((index, begin), (index, end)))
        .unzip()
}

fn list(numbers: &[i32]) -> String {
    let texts: Vec<String> = numbers.iter().map(i32::to_string).collect();
    texts.join(",")
}
