//! `millrace cluster moves`: lists the reassignments and departures in progress, cancels them, or limits their rate.

use super::operate::{self, WAITING_LINES_MAX, node_list};
use crate::table::table;
use millrace_client::Cluster;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::{Output, json_lines};
use millrace_common::failure::Failure;
use millrace_engine::api::{ClusterProgress, ClusterRequest, ClusterResponse};
use millrace_meta::operations::BalancerSettings;
use millrace_plumbing::byte_size::ByteSize;
use serde_json::json;
use std::io::{self, Write};

#[derive(clap::Args)]
#[command(
    group = clap::ArgGroup::new("action").args(["cancel", "throttle", "delete_spares"]),
    after_help = "Examples:\n  millrace cluster moves\n  millrace cluster moves --throttle 50MiB\n  millrace cluster moves --throttle off\n  millrace cluster moves --cancel"
)]
pub struct Args {
    /// Cancel all reassignments and the rebalance in progress
    #[arg(long)]
    cancel: bool,
    /// Limit the bytes per second that each node receives for reassignments, now and later; `off` removes the limit
    #[arg(long, value_name = "BYTES", value_parser = parse_throttle)]
    throttle: Option<Throttle>,
    /// Discard the records of removed or outdated replicas that are kept because their leader lacks them
    #[arg(long)]
    delete_spares: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Throttle(Option<u64>);

fn parse_throttle(text: &str) -> Result<Throttle, String> {
    if ["off", "none"].contains(&text.trim().to_ascii_lowercase().as_str()) {
        return Ok(Throttle(None));
    }
    match text.trim().trim_end_matches("/s").parse::<ByteSize>()? {
        ByteSize(0) => {
            Err("a limit of 0 would stop all reassignments; `off` removes the limit".to_string())
        }
        ByteSize(bytes) => Ok(Throttle(Some(bytes))),
    }
}

pub fn run(args: &Args) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    let progress = operate::progress(&mut cluster)?;
    if args.cancel {
        return cancel(&mut cluster, &progress, args.output);
    }
    if let Some(Throttle(throttle)) = args.throttle {
        let settings = BalancerSettings {
            throttle,
            ..progress.balancer
        };
        operate::request(
            &mut cluster,
            "cannot set the throttle",
            &ClusterRequest::Configure(settings),
        )?;
        return args.output.report(
            json!({"result": "configured", "throttle": throttle}),
            &throttle_text(throttle),
        );
    }
    if args.delete_spares {
        let what = "cannot delete the spares";
        let response = operate::request(&mut cluster, what, &ClusterRequest::DeleteSpares)?;
        if let ClusterResponse::Unresponsive(nodes) = response {
            let failure = Failure::new(format!(
                "{what} of nodes {}, which did not respond",
                node_list(&nodes)
            ));
            return Err(failure
                .with_advice("The other nodes are deleting their spares. Run the command again."));
        }
        return args.output.report(
            json!({"result": "started", "spares": progress.kept_spares.len()}),
            &format!("Deleting {} spares.", progress.kept_spares.len()),
        );
    }
    if args.output.json {
        return json_lines(&mut io::stdout(), [&progress]).map_err(Failure::output);
    }
    write(&mut io::stdout().lock(), &progress).map_err(Failure::output)
}

fn cancel(
    cluster: &mut Cluster,
    progress: &ClusterProgress,
    output: Output,
) -> Result<(), Failure> {
    if let Some(departure) = progress
        .departures
        .iter()
        .find(|departure| departure.replicas_left > 0)
    {
        let (node, command) = (
            departure.node,
            departure.departure.cancel_command(departure.node),
        );
        let state = departure.departure.state(departure.replicas_left);
        return Err(Failure::new(format!("nothing was cancelled: node {node} is {state}, which would start its reassignments again"))
            .with_advice(format!("Run {command} first.")));
    }
    operate::request(
        cluster,
        "cannot cancel the reassignments",
        &ClusterRequest::CancelReassignments,
    )?;
    output.report(
        json!({"result": "cancelled", "partitions": progress.reassignment_count}),
        &format!("Cancelled {} reassignments.", progress.reassignment_count),
    )
}

fn throttle_text(throttle: Option<u64>) -> String {
    match throttle {
        Some(rate) => format!(
            "Each node receives at most {}/s for reassignments, until `millrace cluster moves --throttle off`.",
            ByteSize(rate).human()
        ),
        None => "Reassignments have no cluster-wide rate limit.".to_string(),
    }
}

fn write(out: &mut impl Write, progress: &ClusterProgress) -> io::Result<()> {
    if progress.reassignments.is_empty() {
        writeln!(out, "No partition is being reassigned.")?;
    } else {
        let rows = progress.reassignments.iter().map(|r| {
            let waiting = r.waiting.clone().unwrap_or_default();
            vec![
                format!("{}-{}", r.topic, r.partition),
                node_list(&r.from),
                node_list(&r.to),
                ByteSize(r.bytes_left).human(),
                waiting,
            ]
        });
        table(
            out,
            &["PARTITION", "FROM", "TO", "LEFT", "WAITING"],
            rows.collect(),
        )?;
    }
    if let more @ 1.. = progress
        .reassignment_count
        .saturating_sub(progress.reassignments.len())
    {
        writeln!(out, "and {more} more")?;
    }
    for departure in &progress.departures {
        let (node, left) = (departure.node, departure.replicas_left);
        let state = departure.departure.state(left);
        // The size of a replica without a leader is unknown.
        let bytes = match departure.bytes_left {
            0 => String::new(),
            bytes => format!(" and {}", ByteSize(bytes).human()),
        };
        writeln!(out, "Node {node} is {state}: {left} replicas{bytes} left.")?;
        let is_listed = |subject: &str| {
            progress
                .reassignments
                .iter()
                .any(|r| r.waiting.is_some() && subject == format!("{}-{}", r.topic, r.partition))
        };
        for stalled in departure
            .stalled
            .iter()
            .filter(|s| !is_listed(&s.subject))
            .take(10 * WAITING_LINES_MAX)
        {
            writeln!(out, "waiting  {}  {}", stalled.subject, stalled.reason)?;
        }
    }
    match (&progress.rebalance_awaits[..], progress.is_rebalancing) {
        ([], false) => {}
        ([], true) if !progress.unresponsive.is_empty() => {
            writeln!(out, "A rebalance waits for unfit or unresponsive nodes.")?
        }
        ([], true) => writeln!(out, "A rebalance is in progress.")?,
        (offline, _) => writeln!(
            out,
            "A rebalance waits for offline nodes: {}.",
            node_list(offline)
        )?,
    }
    if !progress.recovery_awaits.is_empty() {
        let nodes = node_list(&progress.recovery_awaits);
        writeln!(
            out,
            "After the quorum recovery, partitions wait for nodes {nodes}: start them, or run `millrace cluster recover --stop-waiting`."
        )?;
    }
    if !progress.unresponsive.is_empty() {
        let nodes = node_list(&progress.unresponsive);
        writeln!(
            out,
            "Unfit or unresponsive nodes: {nodes}. They get no replicas, and their sizes and spares may be missing here; see `millrace cluster status`."
        )?;
    }
    if !progress.without_room.is_empty() {
        writeln!(
            out,
            "{}",
            operate::without_room_text(&progress.without_room)
        )?;
    }
    for spare in &progress.kept_spares {
        writeln!(
            out,
            "Node {} keeps a spare of {}, which has records that the leader lacks.",
            spare.node, spare.partition
        )?;
    }
    if progress.balancer.throttle.is_some() {
        writeln!(out, "{}", throttle_text(progress.balancer.throttle))?;
    }
    if !progress.balancer.is_automatic {
        writeln!(out, "Automatic balancing is off.")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttle_is_a_rate_or_off() {
        assert_eq!(parse_throttle("50MiB/s"), Ok(Throttle(Some(50 << 20))));
        assert_eq!(parse_throttle("OFF"), Ok(Throttle(None)));
        assert!(parse_throttle("0").unwrap_err().contains("`off`"));
    }
}
