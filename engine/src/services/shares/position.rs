//! Validates the stored position of a share group against the log, as consumers do with OffsetForLeaderEpoch (KIP-320).
//!
//! After an unclean election or a restore, new records take the offsets of lost ones. The log end offset reveals that only until the log
//! has grown again, but the start of the next leader epoch does so for good.

use super::Shares;
use super::rpc::ShareRpcError;
use crate::replica::Replica;
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_coord::share::ShareError;
use millrace_coord::share::states::StoredShareState;
use millrace_meta::FeatureLevel;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// The offset from which a leader's log may differ from that of the leader in `epoch`.
pub(super) fn epoch_end(replica: &Replica, epoch: LeaderEpoch) -> Offset {
    let current = replica.leader_epoch();
    // Nothing is truncated within an epoch, so an offset beyond the end was set on purpose.
    if epoch == current {
        return Offset::MAX;
    }
    // A later epoch is from before the metadata was restored.
    let epoch = epoch.min(LeaderEpoch(current.0 - 1));
    let mirrored = replica.end_of_mirrored_epoch(epoch);
    mirrored.unwrap_or_else(|| replica.log.common_epoch(epoch).1)
}

/// Returns [`epoch_end`] from a partition's leader. From feature level 7 on.
#[derive(Serialize, Deserialize)]
pub(super) struct GetEpochEnd(PartitionId, LeaderEpoch);

impl Rpc for GetEpochEnd {
    const NAME: &'static str = "end-of-share-epoch";
    type Response = Result<Offset, ShareRpcError>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.0)
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let replica = shard.partitions().get_or_create(self.0);
        let replica = replica.map_err(ShareError::Partition)?;
        replica.check_leader().map_err(ShareError::Partition)?;
        Ok(epoch_end(&replica, self.1))
    }
}

impl Shares {
    /// The start offset and the count of finished records that a group has once the partition's leader loads `stored`.
    pub(super) async fn valid_position(
        &self,
        partition: PartitionId,
        stored: &StoredShareState,
    ) -> Result<(Offset, i32), ShareError> {
        let image = self.shard.image();
        let current = image.partition(partition).map(|meta| meta.leader_epoch);
        if current == Some(stored.leader_epoch) || image.feature_level < FeatureLevel::V7 {
            return Ok((stored.start, stored.done));
        }
        let request = GetEpochEnd(partition, stored.leader_epoch);
        let response = self.shard.remote().call_leader(partition, request).await;
        let valid_end = response.map_err(ShareRpcError::from)??;
        Ok(if stored.end() <= valid_end {
            (stored.start, stored.done)
        } else {
            (stored.start.min(valid_end), 0)
        })
    }
}
