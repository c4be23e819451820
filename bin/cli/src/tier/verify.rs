//! `millrace tier verify`: compares the catalog and the manifests with the objects in the bucket.

use millrace_client_manage::tier;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::Output;
use millrace_common::failure::Failure;
use millrace_plumbing::byte_size::ByteSize;
use millrace_tier::status::VerifyReport;
use std::time::Duration;

/// The broker responds at the end, and may have to download terabytes.
const TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(clap::Args)]
#[command(after_help = "\
A broker lists the objects and reads their indexes. Leaders then rebuild lost manifests, and upload lost
records again if they are still on disk. On an empty cluster, this checks the bucket of another one
before a restore, and changes nothing.

Exit codes:
  0  the bucket is complete
  1  the command failed
  3  an object is missing, corrupt or outdated

Examples:
  millrace tier verify
  millrace tier verify orders --records")]
pub struct Args {
    /// The topic to check [default: all tiered topics]
    topic: Option<String>,
    /// Also download all records, and verify their checksums
    #[arg(long)]
    records: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: &Args) -> Result<(), Failure> {
    // With the usual timeouts, in case the broker is silent.
    if tier::status(&mut args.bootstrap.cluster()?)?.url.is_none() {
        return Err(Failure::new("this cluster has no bucket to verify")
            .with_advice("Start every node with --tier-url."));
    }
    let mut cluster = super::with_response_timeout(&args.bootstrap, TIMEOUT)?;
    let report = tier::verify(&mut cluster, args.topic.clone(), args.records)?
        .map_err(|cause| Failure::new(format!("cannot verify: {cause}")))?;
    let printed = args
        .output
        .report(serde_json::json!(report), &text(&report));
    super::exit_if_degraded(report.problem_count > 0, printed)
}

fn text(report: &VerifyReport) -> String {
    let mut lines: Vec<String> = report
        .problems
        .iter()
        .map(|problem| format!("problem  {problem}"))
        .collect();
    lines.push(format!(
        "Checked {} record(s) and {} in {} partition(s): {} problem(s).",
        report.records,
        ByteSize(report.bytes).human(),
        report.partitions,
        report.problem_count
    ));
    lines.join("\n")
}
