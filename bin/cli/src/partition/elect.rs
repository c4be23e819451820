//! `millrace partition elect`: preferred and unclean leader elections.

use millrace_client_manage::operations;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::Output;
use millrace_common::failure::Failure;
use millrace_wire::ErrorCode;
use serde_json::json;

#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  millrace partition elect --all\n  millrace partition elect orders\n  millrace partition elect orders --partition 3 --unclean"
)]
pub struct Args {
    #[arg(value_name = "TOPIC", required_unless_present = "all")]
    topic: Option<String>,
    /// Only these partitions, separated by commas [default: all of the topic]
    #[arg(long, short, value_name = "N", value_delimiter = ',')]
    partition: Vec<i32>,
    /// All partitions of all topics
    #[arg(long, conflicts_with_all = ["topic", "partition"])]
    all: bool,
    /// Give partitions without a leader the live replica with the longest log. Records that this replica lacks are lost
    #[arg(long)]
    unclean: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: &Args) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    let indexes = args
        .topic
        .as_ref()
        .map(|topic| super::select(&mut cluster, topic, &args.partition))
        .transpose()?;
    let partitions = args.topic.as_deref().zip(indexes.as_deref());
    let (mut elected, mut failed) = (0, 0);
    for (_, result) in operations::elect(&mut cluster, partitions, args.unclean)? {
        match result {
            Ok(()) => elected += 1,
            Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => {}
            Err(error) => {
                failed += 1;
                eprintln!("millrace: {error}");
            }
        }
    }
    match (elected, failed) {
        (0, 0) => args.output.report(
            json!({"result": "unchanged", "partitions": 0}),
            "No partition needs an election.",
        ),
        (_, 0) => args.output.report(
            json!({"result": "elected", "partitions": elected}),
            &format!("Elected leaders for {elected} partitions."),
        ),
        _ => Err(Failure::new(format!(
            "{failed} elections failed, and {elected} succeeded"
        ))
        .with_advice("`millrace cluster status` shows which replicas are offline or out of sync.")),
    }
}
