//! `millrace cluster drain`, `remove` and `replace`: start the departure of a node, and show its progress.

use super::operate::{self, Pending};
use millrace_client::Cluster;
use millrace_client_manage::operations;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::Output;
use millrace_common::failure::Failure;
use millrace_engine::api::{ClusterRequest, ClusterResponse, DepartureProgress};
use millrace_meta::operations::Departure;
use millrace_types::node_id::NodeId;
use serde_json::json;
use std::collections::BTreeSet;

#[derive(clap::Args)]
struct Common {
    /// The node's ID
    #[arg(value_name = "NODE")]
    node: i32,
    /// Lower the replication factor of partitions for which no other node is left
    #[arg(long, conflicts_with = "cancel")]
    fewer_replicas: bool,
    /// Return at once, instead of showing the progress until the end
    #[arg(long)]
    no_wait: bool,
    /// End the operation: the node takes replicas again
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  millrace cluster drain 2\n  millrace cluster drain 2 --cancel"
)]
pub struct DrainArgs {
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  millrace cluster remove 2\n  millrace cluster remove 2 --fewer-replicas\n  millrace cluster remove 2 --cancel"
)]
pub struct RemoveArgs {
    #[command(flatten)]
    common: Common,
    /// If the node is offline, list and discard the records that only its replicas have; lasts while the command runs, so not with --no-wait
    #[arg(long, conflicts_with_all = ["cancel", "no_wait"])]
    accept_data_loss: bool,
}

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  millrace cluster replace 3 --by 5")]
pub struct ReplaceArgs {
    #[command(flatten)]
    removal: RemoveArgs,
    /// The ID of the node that gets the replicas; it has to be in the cluster
    #[arg(long, value_name = "NODE", required_unless_present = "cancel")]
    by: Option<i32>,
}

pub fn drain(args: &DrainArgs) -> Result<(), Failure> {
    run(&args.common, "drain", None, false)
}

pub fn remove(args: &RemoveArgs) -> Result<(), Failure> {
    run(&args.common, "remove", None, args.accept_data_loss)
}

pub fn replace(args: &ReplaceArgs) -> Result<(), Failure> {
    run(
        &args.removal.common,
        "replace",
        args.by.map(NodeId),
        args.removal.accept_data_loss,
    )
}

fn run(
    args: &Common,
    verb: &str,
    successor: Option<NodeId>,
    accepts_data_loss: bool,
) -> Result<(), Failure> {
    let (mut cluster, node) = (args.bootstrap.cluster()?, NodeId(args.node));
    if args.cancel {
        return cancel(&mut cluster, node, args.output);
    }
    let departure = Departure {
        removes: verb != "drain",
        successor,
        allows_fewer_replicas: args.fewer_replicas,
    };
    let what = format!("cannot {verb} node {node}");
    start(&mut cluster, &what, node, departure, args.output)?;
    if args.no_wait {
        return args.output.report(
            json!({"node": node, "result": "started"}),
            &format!(
                "Node {node} is {}; `millrace cluster moves` shows the progress.",
                departure.state(1)
            ),
        );
    }
    let mut lossy = BTreeSet::new();
    operate::watch(
        &mut cluster,
        args.output,
        &format!("millrace cluster {verb} {node} --cancel"),
        |cluster| {
            let progress = operate::progress(cluster)?;
            if progress.removed_nodes.contains(&node) {
                return Ok(None);
            }
            let own = progress
                .departures
                .into_iter()
                .find(|d| d.node == node && (d.departure.removes || !departure.removes));
            let mut own = own.ok_or_else(|| {
                Failure::new(format!(
                    "{what}: another command has cancelled the operation"
                ))
            })?;
            if accepts_data_loss && own.stalled_count > 0 {
                accept_data_loss(cluster, &what, node, args.output, &mut lossy)?;
                own.stalled
                    .retain(|stalled| !lossy.contains(&stalled.subject));
            }
            Ok((departure.removes || own.replicas_left > 0).then(|| pending(own)))
        },
    )?;
    if departure.removes {
        let text = format!(
            "Node {node} is removed from the cluster. Stop its process. Its data directory cannot be used again, and may still hold records.\n\
            If it is in --cluster-seeds of other nodes or in the bootstrap servers of clients, replace it there."
        );
        args.output
            .report(json!({"node": node, "result": "removed"}), &text)
    } else {
        let text = format!(
            "Node {node} is drained, and gets no replicas until `millrace cluster drain {node} --cancel`."
        );
        args.output
            .report(json!({"node": node, "result": "drained"}), &text)
    }
}

/// Lists what will be lost, then holds the elections. `listed` has the partitions that were printed before.
fn accept_data_loss(
    cluster: &mut Cluster,
    what: &str,
    node: NodeId,
    output: Output,
    listed: &mut BTreeSet<String>,
) -> Result<(), Failure> {
    let losses = operations::list_data_loss(cluster, what, node).map_err(operate::rejected)?;
    if losses.is_empty() {
        return Ok(());
    }
    for loss in losses {
        if listed.insert(loss.partition.clone()) {
            output.report(
                json!({"node": node, "result": "data_loss", "partition": loss.partition, "nodes": loss.nodes, "from_offset": loss.from_offset}),
                &format!("{} loses {loss}", loss.partition),
            )?;
        }
    }
    let elected = match operate::request(cluster, what, &ClusterRequest::AcceptDataLoss { node })? {
        ClusterResponse::UncleanElections(partitions) => partitions,
        other => return Err(operate::unexpected(&other)),
    };
    for partition in elected {
        if listed.insert(partition.clone()) {
            output.report(
                json!({"node": node, "result": "data_loss", "partition": partition}),
                &format!("{partition} loses the records that only node {node} has"),
            )?;
        }
    }
    Ok(())
}

fn start(
    cluster: &mut Cluster,
    what: &str,
    node: NodeId,
    departure: Departure,
    output: Output,
) -> Result<(), Failure> {
    let mut earlier = operate::progress_for(cluster, what)?.departures.into_iter();
    let earlier = earlier
        .find(|d| d.node == node)
        .and_then(|d| d.departure.successor);
    let response = operate::request(cluster, what, &ClusterRequest::Depart { node, departure })?;
    if let Some(old) = earlier.filter(|old| Some(*old) != departure.successor) {
        output.note(&format!("Node {old} no longer replaces node {node}, but keeps the replicas that it has or is receiving. \
            `millrace cluster replace {node} --cancel` ends the reassignments in progress."))?;
    }
    if let ClusterResponse::FewerReplicas(topics) = response {
        output.note(&format!("Lowering the replication factor of {topics} to the number of nodes left.\n\
            A topic with no more replicas than its min.insync.replicas rejects acks=all while one of them is offline."))?;
    }
    Ok(())
}

fn pending(progress: DepartureProgress) -> Pending {
    let (node, left) = (progress.node, progress.replicas_left);
    let summary = match left {
        0 if progress.is_voter => {
            format!("node {node} has no replicas left, and hands over its vote")
        }
        0 => format!("node {node} has no replicas left, and leaves the cluster"),
        _ => format!("node {node} still has {left} replica(s)"),
    };
    Pending {
        summary,
        bytes_left: progress.bytes_left,
        waiting: progress
            .stalled
            .into_iter()
            .map(|stalled| (stalled.subject, stalled.reason))
            .collect(),
    }
}

fn cancel(cluster: &mut Cluster, node: NodeId, output: Output) -> Result<(), Failure> {
    let was_departing = operate::progress(cluster)?
        .departures
        .iter()
        .any(|d| d.node == node);
    let what = format!("cannot cancel the departure of node {node}");
    operate::request(cluster, &what, &ClusterRequest::CancelDeparture { node })?;
    if was_departing {
        output.report(
            json!({"node": node, "result": "cancelled"}),
            &format!("Node {node} stays, and takes replicas again."),
        )
    } else {
        output.report(
            json!({"node": node, "result": "unchanged"}),
            &format!("Node {node} is not being drained, removed or replaced."),
        )
    }
}
