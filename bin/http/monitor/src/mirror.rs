//! The state of mirrors on a node.

use super::peers::{Handling, NodeRequest};
use super::{Monitor, SHARD_TIMEOUT, Unavailable};
use millrace_engine::mirror::status::MirroringStatus;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

impl Monitor {
    /// Covers the partitions that this node leads.
    pub async fn mirror_status(&self) -> Result<MirroringStatus, Unavailable> {
        let of_shards = self
            .shards
            .run_on_all(|gateway| async move { gateway.engine().mirroring().local_status() });
        let of_shards = tokio::time::timeout(SHARD_TIMEOUT, of_shards).await;
        let mut status = MirroringStatus::default();
        for of_shard in of_shards.map_err(|_| Unavailable("a shard does not respond".into()))?? {
            status.merge(of_shard);
        }
        Ok(status)
    }
}

/// The response is one problem of the node's mirrors, if there is any.
#[derive(Clone, Serialize, Deserialize)]
pub struct GetMirrorProblem {}

impl NodeRequest for GetMirrorProblem {
    const NAME: &'static str = "mirror-problem";
    type Response = Option<String>;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<Option<String>> {
        Box::pin(async move {
            let mirrors = monitor.mirror_status().await?.mirrors;
            Ok(mirrors.iter().find_map(|(name, mirror)| {
                Some(format!("mirror {name}: {}", mirror.problems.first()?))
            }))
        })
    }
}
