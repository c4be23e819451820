//! `millrace cluster recover`: makes a surviving node the only voter after most voters were lost for good.

use super::operate;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::Output;
use millrace_common::failure::Failure;
use millrace_common::host::io_backend::BackendArgs;
use millrace_common::lock;
use millrace_common::user_input::visible_path;
use millrace_engine::api::ClusterRequest;
use millrace_meta::offline::OfflineMetadata as StoredMetadata;
use millrace_rt as rt;
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(clap::Args)]
#[command(after_help = "\
Stop all surviving nodes, and run this on each of them. Then run it with --write on the one with the newest metadata, and on no other.

Examples:
  millrace cluster recover /var/lib/millrace
  millrace cluster recover /var/lib/millrace --write
  millrace cluster recover --stop-waiting")]
pub struct Args {
    /// The stopped node's first data directory
    #[arg(value_name = "DIR", required_unless_present = "stop_waiting")]
    data_dir: Option<PathBuf>,
    /// Make this node the only voter. Cannot be undone
    #[arg(long)]
    write: bool,
    /// In the recovered, running cluster: elect leaders without the nodes that are still missing, and lose what only they have
    #[arg(long, conflicts_with_all = ["data_dir", "write"])]
    stop_waiting: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    backend: BackendArgs,
}

pub fn run(args: &Args) -> Result<(), Failure> {
    args.backend.select()?;
    let Some(dir) = &args.data_dir else {
        return stop_waiting(args);
    };
    // Taking the lock creates a file, which must not be left in an unrelated directory.
    read(dir)?;
    let _lock = lock::acquire(dir)?;
    let stored = read(dir)?;
    let image = &stored.image;
    if image.members.len() <= 1 {
        return Err(Failure::new(format!(
            "{} belongs to a single node, which needs no quorum",
            visible_path(dir)
        )));
    }
    args.output.report(json!({"node": stored.node_id, "cluster_id": image.cluster_id.to_string(), "term": stored.term,
            "version": image.version, "nodes": image.members.len(), "topics": image.topic_count()}), &format!(
        "node {} of cluster {}: metadata of term {}, version {}; {} nodes, {} topics",
        stored.node_id,
        image.cluster_id,
        stored.term,
        image.version,
        image.members.len(),
        image.topic_count()
    ))?;
    if !args.write {
        return args.output.note("The newest metadata has the highest term and, among equals, the highest version. Nothing was changed.");
    }
    run_offline(dir, millrace_meta::quorum_recovery::recover(dir, &stored))?;
    if image
        .topics()
        .any(|topic| topic.config.remote_storage_enable)
    {
        args.output.note(
            "If this metadata is older than the bucket's catalog, tiered topics stay offline until `millrace tier restore`. \
             Check `millrace tier status` once all nodes serve.",
        )?;
    }
    args.output.report(json!({"node": stored.node_id, "result": "recovered"}), &format!(
        "Node {} is now the only voter. Start it first. Once it serves, start the other survivors, then the lost nodes with empty \
         data directories.",
        stored.node_id
    ))
}

fn stop_waiting(args: &Args) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    let awaited = operate::progress(&mut cluster)?.recovery_awaits;
    if awaited.is_empty() {
        return args.output.report(
            json!({"result": "unchanged", "nodes": awaited}),
            "No quorum recovery is waiting for a node. Nothing was changed.",
        );
    }
    operate::request(
        &mut cluster,
        "cannot stop waiting",
        &ClusterRequest::StopAwaiting,
    )?;
    args.output.report(json!({"result": "stopped_waiting", "nodes": awaited}), &format!(
        "Each partition elects the online replica with the longest log. Records that only node(s) {} have are lost.",
        operate::node_list(&awaited)
    ))
}

fn read(dir: &Path) -> Result<StoredMetadata, Failure> {
    run_offline(dir, millrace_meta::offline::read(dir))?.ok_or_else(|| {
        Failure::new(format!("{} has no metadata", visible_path(dir)))
            .with_advice("Name the first data directory of a surviving node.")
    })
}

fn run_offline<T>(
    dir: &Path,
    step: impl std::future::Future<Output = Result<T, millrace_meta::MetaError>>,
) -> Result<T, Failure> {
    let result = rt::run_one(step)
        .map_err(|error| Failure::new(format!("cannot start an executor: {error}")))?;
    result.map_err(|error| {
        Failure::new(format!(
            "cannot recover from {}: {error}",
            visible_path(dir)
        ))
    })
}
