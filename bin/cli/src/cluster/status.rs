//! `millrace cluster status`: the health of nodes, quorum and partitions, as text, JSON and an exit code.

mod assessment;
mod backlog;
#[cfg(test)]
mod tests;
mod text;

use assessment::{Health, assess};
use millrace_client::dial::Access;
use millrace_client::{ClientError, Cluster};
use millrace_client_manage::status::{self, ClusterObservations, NodeContact};
use millrace_client_manage::tier;
use millrace_common::command::bootstrap::{Bootstrap, to_failure};
use millrace_common::command::output::print_as;
use millrace_common::failure::Failure;
use std::time::{Duration, Instant};

/// Leaves time for the other nodes after one has not responded.
const TIME_LIMIT: Duration = Duration::from_secs(10);

#[derive(clap::Args)]
#[command(after_help = "\
Exit codes:
  0  healthy
  1  the command failed, for example because no bootstrap broker responds
  3  degraded: every partition is available, but a node or a replica is not
  4  unknown: part of the cluster could not be checked
  5  unavailable: no metadata quorum, or a partition is offline or below min.insync.replicas

Examples:
  millrace cluster status
  millrace cluster status --json
  until millrace cluster status; do sleep 5; done")]
pub struct Args {
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// These do not affect the exit code, so that an outage of the bucket holds up no rolling restart.
fn tier_warnings(seen: &ClusterObservations, access: Access, time_left: Duration) -> Vec<String> {
    let reached = seen
        .nodes
        .values()
        .filter(|node| matches!(node.contact, NodeContact::Reached(Some(_))));
    let addresses = Vec::from_iter(reached.filter_map(|node| node.address.clone()));
    if addresses.is_empty() {
        return Vec::new();
    }
    let mut cluster = Cluster::new(&addresses, access);
    cluster.set_deadline(Some(time_left));
    cluster.stop_retrying_when(|| true);
    let problems =
        tier::problems(&mut cluster).unwrap_or_else(|error| vec![format!("not checked: {error}")]);
    Vec::from_iter(
        problems
            .iter()
            .map(|problem| format!("tiered storage: {problem}")),
    )
}

pub fn run(args: &Args) -> Result<(), Failure> {
    // Not `Bootstrap::cluster`, whose deadline is long enough for a broker to restart.
    let access = args.bootstrap.login.access().map_err(to_failure)?;
    let mut cluster = Cluster::new(&args.bootstrap.bootstrap, access.clone());
    let started = Instant::now();
    cluster.set_deadline(Some(TIME_LIMIT));
    let observations = status::observe(cluster).map_err(|error| match error {
        ClientError::Connect { .. } => Failure::from(error).with_advice(
            "Check that a broker is running at that address, or list several with --bootstrap HOST:PORT,HOST:PORT.",
        ),
        error => error.into(),
    })?;
    let mut status = assess(&observations);
    let time_left = TIME_LIMIT.saturating_sub(started.elapsed());
    status
        .warnings
        .extend(tier_warnings(&observations, access, time_left));
    let printed = print_as(args.json, [&status], |out| text::print(&status, out));
    match printed {
        // A closed pipe must not turn into exit code 0.
        Ok(()) | Err(Failure::BrokenPipe) if status.health != Health::Healthy => {
            std::process::exit(status.health as i32)
        }
        result => result,
    }
}
