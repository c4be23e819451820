//! Reads from a leader what a replica that is reset cannot derive from the records that it replicates: the epochs of the earlier ones, and
//! their producers if they are in tiered storage.

use crate::replica::Replica;
use crate::services::remote::{Blob, Rpc};
use crate::shard::Shard;
use millrace_storage::log::pieces::Pieces;
use millrace_storage::log::state::{FORMAT_PACKED, PartitionState};
use millrace_types::state_reader::StateReader;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::rc::Rc;

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadHistory {
    pub partition: PartitionId,
    pub epoch: LeaderEpoch,
    pub below: Offset,
}

impl ReadHistory {
    /// See [`PartitionLog::history_below`](millrace_storage::log::PartitionLog::history_below).
    pub async fn send(self, shard: &Rc<Shard>) -> Result<PartitionState, String> {
        let response = shard.remote().call_leader(self.partition, self).await;
        let Blob(bytes) = response.map_err(|error| error.to_string())??;
        Ok(PartitionState::decode(
            &mut StateReader(&bytes),
            FORMAT_PACKED,
        )?)
    }

    fn leader(&self, shard: &Rc<Shard>) -> Result<Rc<Replica>, &'static str> {
        let replica = shard.partitions().find(self.partition);
        replica
            .filter(|replica| replica.is_leader_in(self.epoch))
            .ok_or("the leader has changed")
    }
}

impl Rpc for ReadHistory {
    const NAME: &'static str = "read-history";
    type Response = Result<Blob, String>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.partition)
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let mut pieces = Pieces::default();
        self.leader(&shard)?
            .log
            .history_below(self.below)
            .encode(FORMAT_PACKED, &mut pieces);
        Ok(Blob(pieces.to_vec().into()))
    }

    fn response_blobs(response: &mut Self::Response) -> Vec<&mut Blob> {
        response.iter_mut().collect()
    }
}

/// Reads the epochs of deleted records. Without them, the replica could not prove as a leader that a returning follower's records have
/// expired. Needs feature level 6.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadEpochs(pub ReadHistory);

impl ReadEpochs {
    /// Empty if the leader's own history may have gaps.
    pub async fn send(self, shard: &Rc<Shard>) -> Result<Vec<(LeaderEpoch, Offset)>, String> {
        let response = shard.remote().call_leader(self.0.partition, self).await;
        response.map_err(|error| error.to_string())?
    }
}

impl Rpc for ReadEpochs {
    const NAME: &'static str = "read-epochs";
    type Response = Result<Vec<(LeaderEpoch, Offset)>, String>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.0.partition)
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let log = &self.0.leader(&shard)?.log;
        let has_gaps = log.summary().compaction.gaps_below > Offset::ZERO;
        let mut epochs = log.epoch_starts();
        epochs.retain(|(_, start)| *start < self.0.below && !has_gaps);
        Ok(epochs)
    }
}
