//! `millrace cluster balance`: starts a rebalance and shows its progress, or changes the balancer's settings.

use super::operate::{self, Pending, time_text};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::Output;
use millrace_common::failure::Failure;
use millrace_engine::api::{ClusterProgress, ClusterRequest};
use millrace_plumbing::time::parse_duration;
use serde_json::json;

#[derive(clap::Args)]
#[command(after_help = "\
Without options, repairs rack violations and evens out replicas and preferred leaders now.

Examples:
  millrace cluster balance
  millrace cluster balance --auto off
  millrace cluster balance --rebuild-after 2h")]
pub struct Args {
    /// Only set whether replicas are reassigned automatically when a node joins, stays offline or fills up
    #[arg(long, value_name = "on|off", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    auto: Option<bool>,
    /// Only set how long a node may be offline before its replicas are rebuilt on other nodes
    #[arg(long, value_name = "DURATION", value_parser = parse_delay)]
    rebuild_after: Option<u64>,
    /// Return at once, instead of showing the progress until the end
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

fn parse_delay(text: &str) -> Result<u64, String> {
    let ms = parse_duration(text.trim()).and_then(|ms| u64::try_from(ms).ok());
    ms.filter(|ms| *ms >= 1_000).ok_or_else(|| {
        "expected a duration of at least a second, such as 90s, 30m or 2h".to_string()
    })
}

pub fn run(args: &Args) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    if args.auto.is_some() || args.rebuild_after.is_some() {
        let mut settings = operate::progress(&mut cluster)?.balancer;
        settings.is_automatic = args.auto.unwrap_or(settings.is_automatic);
        settings.rebuild_after_ms = args.rebuild_after.unwrap_or(settings.rebuild_after_ms);
        operate::request(
            &mut cluster,
            "cannot configure the balancer",
            &ClusterRequest::Configure(settings),
        )?;
        let state = if settings.is_automatic { "on" } else { "off" };
        let delay = time_text(settings.rebuild_after_ms / 1_000);
        return args.output.report(
            json!({"result": "configured", "auto": settings.is_automatic,
                "rebuild_after_ms": settings.rebuild_after_ms}),
            &format!(
                "Automatic balancing is {state}. A node counts as lost after {delay} offline."
            ),
        );
    }
    operate::request(
        &mut cluster,
        "cannot start a rebalance",
        &ClusterRequest::Rebalance,
    )?;
    if args.no_wait {
        return args.output.report(
            json!({"result": "started"}),
            "The rebalance has started; `millrace cluster moves` shows the progress.",
        );
    }
    let mut without_room = Vec::new();
    operate::watch(
        &mut cluster,
        args.output,
        "millrace cluster moves --cancel",
        |cluster| {
            let progress = operate::progress(cluster)?;
            without_room.clone_from(&progress.without_room);
            Ok(progress.is_rebalancing.then(|| pending(&progress)))
        },
    )?;
    if !without_room.is_empty() {
        return Err(Failure::new("the rebalance has ended with uneven nodes")
            .with_advice(operate::without_room_text(&without_room)));
    }
    args.output
        .report(json!({"result": "balanced"}), "The rebalance has ended.")
}

fn pending(progress: &ClusterProgress) -> Pending {
    let offline = progress.rebalance_awaits.iter().map(|node| {
        (
            format!("node {node}"),
            "is offline: start or remove it".to_string(),
        )
    });
    let unresponsive = progress.unresponsive.iter().map(|node| {
        (
            format!("node {node}"),
            "is unfit or does not respond: see `millrace cluster status`".to_string(),
        )
    });
    let stalled = progress
        .reassignments
        .iter()
        .filter_map(|r| Some((format!("{}-{}", r.topic, r.partition), r.waiting.clone()?)));
    Pending {
        summary: match progress.reassignment_count {
            0 => "rebalancing: planning the next reassignments".to_string(),
            count => format!("rebalancing: {count} partition(s) are being reassigned"),
        },
        bytes_left: progress.reassignments.iter().map(|r| r.bytes_left).sum(),
        waiting: offline.chain(unresponsive).chain(stalled).collect(),
    }
}
