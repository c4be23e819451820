//! The state of tiered storage on a node.

use super::peers::{Handling, NodeRequest};
use super::{Monitor, SHARD_TIMEOUT, Unavailable};
use millrace_tier::status::TierStatus;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

impl Monitor {
    /// Covers the partitions that this node leads.
    pub async fn tier_status(&self) -> Result<TierStatus, Unavailable> {
        let of_shards = self
            .shards
            .run_on_all(|gateway| async move { gateway.engine().tiering().local_status() });
        let of_shards = tokio::time::timeout(SHARD_TIMEOUT, of_shards).await;
        let mut status = TierStatus::default();
        for of_shard in of_shards.map_err(|_| Unavailable("a shard does not respond".into()))?? {
            status.merge(of_shard);
        }
        Ok(status)
    }
}

/// The response has the figures of at most one topic.
#[derive(Clone, Serialize, Deserialize)]
pub struct GetTier {
    pub topic: Option<String>,
}

impl NodeRequest for GetTier {
    const NAME: &'static str = "tier";
    type Response = TierStatus;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<TierStatus> {
        Box::pin(async move {
            let mut status = monitor.tier_status().await?;
            status
                .topics
                .retain(|name, _| Some(name) == self.topic.as_ref());
            Ok(status)
        })
    }
}
