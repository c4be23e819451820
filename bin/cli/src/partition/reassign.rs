//! `millrace partition move`: validates a whole plan, starts its reassignments, and shows their progress.

use super::plan_file::{self, Plan};
use crate::cluster::operate::{self, Pending, node_list};
use millrace_client::{Cluster, description, feature_level};
use millrace_client_manage::operations::{self, PartitionResults};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::Output;
use millrace_common::failure::Failure;
use millrace_types::core_ids::node_of_core;
use millrace_wire::ErrorCode;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

const METADATA_LAG_MAX: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
#[command(after_help = "\
The first replica is the preferred leader. A list of another length changes the replication factor.

Examples:
  millrace partition move orders --partition 3 --to 2,3,4
  millrace partition move --file plan.json
  millrace partition move orders --cancel")]
pub struct Args {
    #[arg(value_name = "TOPIC", required_unless_present = "file")]
    topic: Option<String>,
    /// Only these partitions, separated by commas [default: all of the topic]
    #[arg(long, short, value_name = "N", value_delimiter = ',')]
    partition: Vec<i32>,
    /// The new replicas, as node IDs separated by commas
    #[arg(long, value_name = "NODES", value_delimiter = ',', value_parser = parse_node, required_unless_present_any = ["file", "cancel"], conflicts_with = "cancel")]
    to: Vec<i32>,
    /// A JSON file as kafka-reassign-partitions reads it; - for standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["topic", "partition", "to"])]
    file: Option<PathBuf>,
    /// Return the partitions to the replicas that they had before their reassignment
    #[arg(long)]
    cancel: bool,
    /// Return at once, instead of showing the progress until the end
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

fn parse_node(text: &str) -> Result<i32, String> {
    text.trim()
        .parse()
        .map_err(|_| "expected node IDs separated by commas, such as 2,3,4".to_string())
}

pub fn run(args: &Args) -> Result<(), Failure> {
    let from_file = args.file.as_deref().map(plan_file::read).transpose()?;
    let mut cluster = args.bootstrap.cluster()?;
    let mut plan = from_file.unwrap_or_default();
    if let Some(topic) = &args.topic {
        let indexes = super::select(&mut cluster, topic, &args.partition)?;
        plan.extend(
            indexes
                .into_iter()
                .map(|index| ((topic.clone(), index), args.to.clone())),
        );
    }
    let current = assignment(&mut cluster, &plan)?;
    if args.cancel {
        let cancellations = plan
            .into_keys()
            .map(|partition| (partition, None))
            .collect();
        let mut results = operations::reassign(&mut cluster, &cancellations)?;
        results.retain(|(_, result)| {
            !result
                .as_ref()
                .is_err_and(|e| e.code() == Some(ErrorCode::NoReassignmentInProgress))
        });
        let count = count_accepted(results)?;
        return args.output.report(
            json!({"result": "cancelled", "partitions": count}),
            &format!("Cancelled {count} reassignments."),
        );
    }
    // Other Kafka brokers have no ManageCluster.
    let is_millrace = feature_level::describe(&mut cluster)?.is_some();
    validate(&mut cluster, &plan, &current, is_millrace)?;
    let reassigning = operations::reassigning(&mut cluster)?;
    if current != plan
        && plan
            .keys()
            .all(|partition| !reassigning.contains(partition))
    {
        args.output.note(&format!(
            "To undo this, save the next line and pass it with --file:\n{}",
            plan_file::format(&current)
        ))?;
    }
    let requests = plan
        .iter()
        .map(|(partition, to)| (partition.clone(), Some(to.clone())))
        .collect();
    let count = count_accepted(operations::reassign(&mut cluster, &requests)?)?;
    if args.no_wait {
        return args.output.report(
            json!({"result": "started", "partitions": count}),
            &format!("Started {count} reassignments; `millrace cluster moves` shows the progress."),
        );
    }
    operate::watch(
        &mut cluster,
        args.output,
        "millrace cluster moves --cancel",
        |cluster| pending(cluster, &plan, is_millrace),
    )?;
    let reached = count_reached(&mut cluster, &plan)?;
    if reached < count {
        return Err(Failure::new(format!(
            "{} of {count} reassignments were cancelled or replaced by others",
            count - reached
        )));
    }
    args.output.report(
        json!({"result": "reassigned", "partitions": count}),
        &format!("{count} partition(s) have the requested replicas."),
    )
}

/// The number of partitions that have their planned replicas. Retries briefly, since the broker that responds may lag the controller.
fn count_reached(cluster: &mut Cluster, plan: &Plan) -> Result<usize, Failure> {
    let deadline = Instant::now() + METADATA_LAG_MAX;
    loop {
        let current = assignment(cluster, plan)?;
        // With `--advertise-cores`, the broker lists the core that owns the partition, whichever core or node the plan names.
        let is_same = |(wanted, found): (&i32, &i32)| {
            let node = node_of_core(*wanted).unwrap_or(*wanted);
            wanted == found || node_of_core(*found) == Some(node)
        };
        let is_reached = |(to, now): &(&Vec<i32>, &Vec<i32>)| {
            to.len() == now.len() && to.iter().zip(*now).all(is_same)
        };
        let reached = plan
            .values()
            .zip(current.values())
            .filter(is_reached)
            .count();
        if reached == plan.len() || Instant::now() >= deadline {
            return Ok(reached);
        }
        std::thread::sleep(METADATA_LAG_MAX / 50);
    }
}

/// The current replicas of the plan's partitions.
fn assignment(cluster: &mut Cluster, plan: &Plan) -> Result<Plan, Failure> {
    let names: BTreeSet<&str> = plan.keys().map(|(topic, _)| topic.as_str()).collect();
    let mut topics = BTreeMap::new();
    for topic in cluster.topics(Some(&Vec::from_iter(names)))? {
        let topic = topic?;
        topics.insert(topic.name, topic.partitions);
    }
    let replicas = |(topic, index): &(String, i32)| {
        let found = topics
            .get(topic)
            .zip(usize::try_from(*index).ok())
            .and_then(|(all, at)| all.get(at));
        let found = found.ok_or_else(|| {
            Failure::new(format!(
                "nothing was changed: topic {topic} has no partition {index}"
            ))
        })?;
        Ok(((topic.clone(), *index), found.replicas.clone()))
    };
    plan.keys().map(replicas).collect()
}

/// Rejects the whole plan for an invalid entry. A broker would start the other entries.
fn validate(
    cluster: &mut Cluster,
    plan: &Plan,
    current: &Plan,
    is_millrace: bool,
) -> Result<(), Failure> {
    let mut known = description::registered_ids(cluster)?;
    known.extend(current.values().flatten());
    let departures = if is_millrace {
        operate::progress(cluster)?.departures
    } else {
        Vec::new()
    };
    for ((topic, index), to) in plan {
        let reject = |why: String| {
            Err(Failure::new(format!(
                "nothing was changed: the replicas of {topic}-{index} {why}"
            )))
        };
        if to.is_empty() {
            return reject("are an empty list".to_string());
        }
        for (position, node) in to.iter().enumerate() {
            if !known.contains(node) {
                return reject(format!(
                    "include node {node}, but the cluster has only {}",
                    node_list(&Vec::from_iter(known))
                ));
            } else if to[..position].contains(node) {
                return reject(format!("include node {node} twice"));
            } else if let Some(leaving) = departures.iter().find(|d| d.node.0 == *node) {
                return reject(format!(
                    "include node {node}, which is {}",
                    leaving.departure.state(leaving.replicas_left)
                ));
            }
        }
    }
    Ok(())
}

fn count_accepted(results: PartitionResults) -> Result<usize, Failure> {
    let total = results.len();
    let mut errors = results.into_iter().filter_map(|(_, result)| result.err());
    let Some(first) = errors.next() else {
        return Ok(total);
    };
    if total > 1 {
        eprintln!(
            "millrace: {} of {total} partitions were rejected; the first:",
            errors.count() + 1
        );
    }
    Err(operate::rejected(first))
}

fn pending(
    cluster: &mut Cluster,
    plan: &Plan,
    is_millrace: bool,
) -> Result<Option<Pending>, Failure> {
    let left = operations::reassigning(cluster)?
        .iter()
        .filter(|partition| plan.contains_key(*partition))
        .count();
    if left == 0 {
        return Ok(None);
    }
    let mut ours = if is_millrace {
        operate::progress(cluster)?.reassignments
    } else {
        Vec::new()
    };
    ours.retain(|r| plan.contains_key(&(r.topic.clone(), r.partition)));
    Ok(Some(Pending {
        summary: format!(
            "{} of {} partitions reassigned",
            plan.len() - left,
            plan.len()
        ),
        bytes_left: ours.iter().map(|r| r.bytes_left).sum(),
        waiting: ours
            .into_iter()
            .filter_map(|r| Some((format!("{}-{}", r.topic, r.partition), r.waiting?)))
            .collect(),
    }))
}
