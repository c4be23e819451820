//! `millrace cluster upgrade`: finishes a rolling upgrade by raising the cluster's feature level.

use super::operate::rejected;
use crate::prompt;
use millrace_client::feature_level::{self, FeatureLevels};
use millrace_client::{ClientError, Cluster};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::Output;
use millrace_common::failure::Failure;
use millrace_meta::FeatureLevel;
use serde_json::json;
use std::collections::BTreeSet;

#[derive(clap::Args)]
#[command(
    after_help = "Asks for confirmation only if standard input and output are a terminal.\n\nExamples:\n  millrace cluster upgrade\n  millrace cluster upgrade --without 4"
)]
pub struct Args {
    /// Proceed without this offline node, which can then rejoin only with the new release (repeatable)
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    without: Vec<i32>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: &Args) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    let Some(FeatureLevels { current, supported }) = feature_level::describe(&mut cluster)? else {
        return Err(outdated_nodes(&mut cluster)?);
    };
    if current >= supported {
        // A bootstrap broker with an older release would pass its own highest level off as a finished upgrade.
        if is_outdated(supported) {
            return Err(outdated_nodes(&mut cluster)?);
        }
        return args.output.report(
            json!({"result": "unchanged", "feature_level": current}),
            &format!("The cluster is at feature level {current} already."),
        );
    }
    let without: BTreeSet<i32> = args.without.iter().copied().collect();
    feature_level::raise(&mut cluster, supported, &without, true).map_err(rejected)?;
    args.output.note(&format!(
        "Raising the feature level from {current} to {supported}. There is no way back: afterwards no node can run the previous release."
    ))?;
    if i32::from(current) < i32::from(FeatureLevel::V7.0) {
        args.output.note(
            "If the cluster has --first-user, ACLs then apply to every client. Clients that were exempt keep their access through new \
             ACLs, unless allow.everyone.if.no.acl.found is set; Deny ACLs override those.",
        )?;
    }
    prompt::confirm("the feature level is unchanged")?;
    cluster.restart_deadline();
    feature_level::raise(&mut cluster, supported, &without, false).map_err(rejected)?;
    args.output.report(
        json!({"result": "upgraded", "feature_level": supported}),
        &format!("The cluster is at feature level {supported}."),
    )
}

/// Whether a release that supports levels up to `supported` is older than this one.
fn is_outdated(supported: i16) -> bool {
    i32::from(supported) < i32::from(FeatureLevel::LATEST.0)
}

/// Names the nodes that hold up the upgrade when the bootstrap broker is too old to do so itself.
fn outdated_nodes(cluster: &mut Cluster) -> Result<Failure, ClientError> {
    cluster.retry(|cluster| cluster.metadata(Some(&[]), false))?;
    let mut problems = Vec::new();
    for node in cluster.nodes() {
        match cluster.with_node(node, feature_level::levels) {
            Ok(Some(FeatureLevels { supported, .. })) if is_outdated(supported) => {
                problems.push(format!(
                    "node {node} supports feature levels up to {supported} only"
                ));
            }
            Ok(Some(_)) => {}
            Ok(None) => problems.push(format!("node {node} runs a release without feature levels")),
            Err(error) => problems.push(format!("node {node} is unreachable ({error})")),
        }
    }
    if problems.is_empty() {
        problems.push("the bootstrap broker runs an older release".to_string());
    }
    let what = format!("cannot raise the feature level: {}", problems.join("; "));
    Ok(
        Failure::new(what)
            .with_advice("Restart every node with the new release of Millrace first."),
    )
}
