//! `millrace cluster may-stop`: requests the permit for one node to stop.

use super::operate;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::{Output, json_lines};
use millrace_common::failure::Failure;
use millrace_engine::api::{ClusterRequest, ClusterResponse};
use millrace_plumbing::time::parse_duration;
use millrace_types::node_id::NodeId;
use serde_json::json;
use std::time::{Duration, Instant};

const RETRY_INTERVAL: Duration = Duration::from_millis(250);

#[derive(clap::Args)]
#[command(after_help = "\
Exits with 0 if the node may stop, and with 1 otherwise. No other node gets a permit until this one is back in sync, has not stopped
within a minute, or has been offline for ten.

Examples:
  millrace cluster may-stop 1 && systemctl restart millrace
  millrace cluster may-stop 2 --wait 10m
  millrace cluster may-stop 3 --dry-run")]
pub struct Args {
    /// The node's ID
    #[arg(value_name = "NODE")]
    node: i32,
    /// Retry for this long
    #[arg(long, value_name = "DURATION", value_parser = parse_wait)]
    wait: Option<Duration>,
    /// Only check, without taking the permit
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

fn parse_wait(text: &str) -> Result<Duration, String> {
    let ms = parse_duration(text.trim()).and_then(|ms| u64::try_from(ms).ok());
    ms.map(Duration::from_millis)
        .ok_or_else(|| "expected a duration with a unit, such as 90s or 10m".to_string())
}

pub fn run(args: &Args) -> Result<(), Failure> {
    let (mut cluster, node, began) = (args.bootstrap.cluster()?, args.node, Instant::now());
    let request = ClusterRequest::MayStop {
        node: NodeId(node),
        takes_permit: !args.dry_run,
    };
    let mut has_waited = false;
    let verdict = loop {
        let verdict =
            match operate::request(&mut cluster, &format!("cannot check node {node}"), &request)? {
                ClusterResponse::Stop(verdict) => verdict,
                other => return Err(operate::unexpected(&other)),
            };
        if verdict.may_stop() || began.elapsed() >= args.wait.unwrap_or_default() {
            break verdict;
        }
        if !std::mem::replace(&mut has_waited, true) {
            args.output
                .note(&format!("waiting: {}", verdict.reasons.join("; ")))?;
        }
        std::thread::sleep(RETRY_INTERVAL);
        cluster.restart_deadline();
    };
    for warning in &verdict.warnings {
        eprintln!("millrace: warning: {warning}");
    }
    let object = json!({"node": node, "may_stop": verdict.may_stop(),
        "reasons": verdict.reasons, "warnings": verdict.warnings});
    if verdict.may_stop() {
        return args
            .output
            .report(object, &format!("yes: node {node} may stop"));
    }
    if args.output.json {
        // A closed pipe must not turn the verdict into exit code 0.
        if let Err(error) = json_lines(&mut std::io::stdout(), [object]) {
            eprintln!("millrace: {}", Failure::output(error));
        }
    }
    Err(Failure::new(format!("no: {}", verdict.reasons.join("; "))))
}
