//! Reads from a leader what a new replica cannot derive from the local tail: the epochs and producers of the records in tiered storage.

use crate::log::state::{PartitionState, FORMAT_PACKED};
use crate::services::remote::{Blob, Rpc};
use crate::shard::Shard;
use crate::types::state_reader::StateReader;
use crate::types::{LeaderEpoch, Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::rc::Rc;

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadHistory {
    pub partition: PartitionId,
    pub epoch: LeaderEpoch,
    pub below: Offset,
}

impl ReadHistory {
    /// See [`PartitionLog::history_below`](crate::log::PartitionLog::history_below).
    pub async fn send(self, shard: &Rc<Shard>) -> Result<PartitionState, String> {
        let response = shard.remote().call_leader(self.partition, self).await;
        let Blob(bytes) = response.map_err(|error| error.to_string())??;
        Ok(PartitionState::decode(
            &mut StateReader(&bytes),
            FORMAT_PACKED,
        )?)
    }
}

impl Rpc for ReadHistory {
    const NAME: &'static str = "read-history";
    type Response = Result<Blob, String>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.partition)
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let leader = shard
            .partitions()
            .find(self.partition)
            .filter(|replica| replica.is_leader_in(self.epoch));
        let mut bytes = Vec::new();
        leader
            .ok_or("the leader has changed")?
            .log
            .history_below(self.below)
            .encode(FORMAT_PACKED, &mut bytes);
        Ok(Blob(bytes.into()))
    }

    fn response_blobs(response: &mut Self::Response) -> Vec<&mut Blob> {
        response.iter_mut().collect()
    }
}
