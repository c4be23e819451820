//! `millrace tier restore`: makes this cluster the owner of its bucket, and brings back what the bucket holds.

use crate::prompt;
use millrace_client_manage::tier;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::Output;
use millrace_common::failure::Failure;
use millrace_perf::progress::{Progress, Sample};
use millrace_tier::status::{RestoreOptions, RestoreProgress, RestoreReport};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(3600);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
#[command(after_help = "\
Start an empty cluster with the lost cluster's --tier-url, and restore before clients connect. The
records stay in the bucket. The restore first watches the bucket for about half a minute, and fails if
its owner is still running. An interrupted restore can be repeated.

Exit codes:
  0  the restore is complete
  1  the command failed
  3  the restore has ended, but the bucket lacks something or another problem remains

Examples:
  millrace tier restore
  millrace tier restore --read-only")]
pub struct Args {
    /// Do not ask for confirmation on a terminal
    #[arg(short, long)]
    yes: bool,
    /// Leave the bucket unchanged and to its owner, as for a drill. The nodes must run with --tier-read-only
    #[arg(long)]
    read_only: bool,
    /// Take the bucket at once, even from a running cluster, which can then no longer upload
    #[arg(long, conflicts_with = "read_only")]
    force: bool,
    /// Restore the topics even if this cluster opens them to more clients than the lost one did
    #[arg(long)]
    ignore_acls: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: &Args) -> Result<(), Failure> {
    let status = tier::status(&mut args.bootstrap.cluster()?)?;
    let url = status.url.ok_or_else(|| {
        Failure::new("this cluster has no bucket to restore from")
            .with_advice("Start every node with the lost cluster's --tier-url.")
    })?;
    let effect = if args.read_only || status.is_read_only {
        "The bucket stays unchanged."
    } else if args.force {
        "Any other cluster that still uses it is fenced, and can no longer upload."
    } else {
        "If another cluster owns it, that cluster first gets half a minute to show that it is running."
    };
    args.output.note(&format!(
        "Restoring from {url}. {effect}\n\
         Local records of tiered topics are set aside where they differ from the bucket."
    ))?;
    if !args.yes {
        prompt::confirm("nothing was restored")?;
    }
    let restore = if args.read_only {
        tier::restore_read_only
    } else {
        tier::restore
    };
    let options = RestoreOptions {
        fences_owner: args.force,
        ignores_acls: args.ignore_acls,
    };
    let progress = progress(args.bootstrap.clone());
    let report = restore(
        &mut super::with_response_timeout(&args.bootstrap, TIMEOUT)?,
        options,
    )?
    .map_err(|cause| Failure::new(format!("cannot restore: {cause}")))?;
    drop(progress);
    for warning in &report.warnings {
        eprintln!("millrace: warning: {warning}");
    }
    if !report.was_owner {
        eprintln!(
            "millrace: note: a bucket does not hold users, secret and per-node configs, mirrors, the delivery state of share groups, \
             transactional IDs or producer state"
        );
    }
    let printed = args
        .output
        .report(serde_json::json!(report), &summary(&report));
    super::exit_if_degraded(report.is_degraded, printed)
}

/// Asks on a connection of its own, as the restore is one long request.
fn progress(bootstrap: Bootstrap) -> Progress {
    let mut cluster = None;
    Progress::start(move || {
        // The restore itself reports the errors. Here they only leave the share unknown.
        let cluster = cluster
            .get_or_insert_with(|| super::with_response_timeout(&bootstrap, STATUS_TIMEOUT).ok());
        let status = cluster
            .as_mut()
            .and_then(|cluster| tier::status(cluster).ok());
        sample(status.and_then(|status| status.restore))
    })
}

fn sample(progress: Option<RestoreProgress>) -> Sample {
    let (activity, done) = match progress {
        None => ("restoring", 0),
        Some(progress) if progress.checked < progress.partitions => {
            ("checking the partitions", progress.checked)
        }
        Some(progress) => ("bringing the partitions online", progress.online),
    };
    Sample {
        activity,
        bytes: None,
        share: progress.map(|progress| done as f64 / progress.partitions.max(1) as f64),
    }
}

fn summary(report: &RestoreReport) -> String {
    let RestoreReport {
        topics,
        partitions,
        records,
        acls,
        groups,
        schema_records,
        ..
    } = report;
    match (report.was_owner, partitions) {
        (true, 0) => {
            "This cluster already owns the bucket, and no partition needed a restore.".to_owned()
        }
        (true, _) => format!(
            "This cluster already owns the bucket. {partitions} diverged partition(s) now continue from it."
        ),
        (false, _) => format!(
            "Restored {topics} topic(s), {records} record(s) in {partitions} tiered partition(s), {acls} ACL(s), the offsets of \
             {groups} group(s), and {schema_records} schema record(s)."
        ),
    }
}
