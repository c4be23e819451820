//! The RPCs of share groups, to share coordinators and to the leaders of share-partitions.
//!
//! Only a partition's current leader may change a group's state for that partition.

use super::Shares;
use super::states::{BATCH_BYTES, STATE_BYTES};
use crate::services::remote::{Rpc, RpcError};
use crate::shard::Shard;
use millrace_base::error::PartitionError;
use millrace_coord::share::ShareError;
use millrace_coord::share::records::ShareKey;
use millrace_coord::share::states::{ShareStart, ShareStateUpdate, StoredShareState};
use millrace_storage::requests::OffsetSpec;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// Why a share group RPC was rejected. The variant names are part of the inter-node protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum ShareRpcError {
    /// The state was replaced meanwhile.
    Replaced,
    /// Another node leads the partition, or this one did in another epoch.
    NotLeader,
    Unknown,
    NotAvailable,
}

impl From<ShareError> for ShareRpcError {
    fn from(error: ShareError) -> ShareRpcError {
        match error {
            ShareError::FencedStateEpoch => ShareRpcError::Replaced,
            ShareError::Partition(PartitionError::NotLeader) => ShareRpcError::NotLeader,
            ShareError::UnknownTopicOrPartition
            | ShareError::Partition(PartitionError::Unknown) => ShareRpcError::Unknown,
            _ => ShareRpcError::NotAvailable,
        }
    }
}

/// Every share group RPC is safe to retry, whatever kept it from its response.
impl From<RpcError> for ShareRpcError {
    fn from(_: RpcError) -> ShareRpcError {
        ShareRpcError::NotAvailable
    }
}

impl From<ShareRpcError> for ShareError {
    fn from(refused: ShareRpcError) -> ShareError {
        match refused {
            ShareRpcError::Replaced => ShareError::FencedStateEpoch,
            ShareRpcError::NotLeader => ShareError::Partition(PartitionError::NotLeader),
            ShareRpcError::Unknown => ShareError::UnknownTopicOrPartition,
            ShareRpcError::NotAvailable => ShareError::NotAvailable,
        }
    }
}

/// Reads the stored state of a share-partition.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ReadShareState(pub ShareKey);

impl Rpc for ReadShareState {
    const NAME: &'static str = "read-share-state";
    type Response = Result<Option<StoredShareState>, ShareRpcError>;

    fn partition(&self, shard: &Rc<Shard>) -> Option<PartitionId> {
        shard.shares().state_partition(&self.0).ok()
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let ReadShareState(key) = self;
        let shares = shard.shares();
        let read = shares.at_state(&key, 0, |states, _, _| Ok(states.read(&key)));
        Ok(read.await?)
    }
}

/// Creates or resets the state of a share-partition at a start offset.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct InitializeShareState {
    pub key: ShareKey,
    pub start: Offset,
    pub leader_epoch: LeaderEpoch,
    /// The start offset only stands in for the one that a mirror may copy. From feature level 7 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_provisional: bool,
}

impl Rpc for InitializeShareState {
    const NAME: &'static str = "begin-share-state";
    /// The epoch of the new state.
    type Response = Result<i32, ShareRpcError>;

    fn partition(&self, shard: &Rc<Shard>) -> Option<PartitionId> {
        shard.shares().state_partition(&self.key).ok()
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let InitializeShareState {
            key,
            start,
            leader_epoch,
            is_provisional,
        } = self;
        let shares = shard.shares();
        let bytes = STATE_BYTES + key.group.len();
        let begun = shares.at_state(&key, bytes, |states, wall_ms, log| {
            shares.check_leader_epoch(key.partition, leader_epoch)?;
            let is_set = |stored: StoredShareState| stored.start >= Offset::ZERO;
            if is_provisional && states.read(&key).is_some_and(is_set) {
                return Err(ShareError::FencedStateEpoch);
            }
            let start = ShareStart {
                offset: start,
                leader_epoch,
                is_mirrored: is_provisional,
            };
            states.initialize(&key, start, wall_ms, log)
        });
        Ok(begun.await?)
    }
}

/// Stores a change of a share-partition's state.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct WriteShareState(pub ShareKey, pub ShareStateUpdate);

impl Rpc for WriteShareState {
    const NAME: &'static str = "write-share-state";
    type Response = Result<(), ShareRpcError>;

    fn partition(&self, shard: &Rc<Shard>) -> Option<PartitionId> {
        shard.shares().state_partition(&self.0).ok()
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let WriteShareState(key, write) = self;
        let shares = shard.shares();
        let bytes = STATE_BYTES + key.group.len() + BATCH_BYTES * write.batches.len();
        let written = shares.at_state(&key, bytes, |states, wall_ms, log| {
            shares.check_leader_epoch(key.partition, write.leader_epoch)?;
            states.write(&key, &write, wall_ms, log)
        });
        Ok(written.await?)
    }
}

/// Deletes the state of a share-partition.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct DeleteShareState(pub ShareKey);

impl Rpc for DeleteShareState {
    const NAME: &'static str = "delete-share-state";
    type Response = Result<(), ShareRpcError>;

    fn partition(&self, shard: &Rc<Shard>) -> Option<PartitionId> {
        shard.shares().state_partition(&self.0).ok()
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let DeleteShareState(key) = self;
        let shares = shard.shares();
        let bytes = STATE_BYTES + key.group.len();
        let one = std::slice::from_ref(&key);
        let deleted = shares.at_state(&key, bytes, |states, _, log| states.delete(one, log));
        Ok(deleted.await?)
    }
}

/// Tells a partition's leader to restart a group at an offset, or (`None`) to delete its state.
#[derive(Serialize, Deserialize)]
pub(super) struct ResetSharePartition {
    pub key: ShareKey,
    pub start: Option<Offset>,
}

impl Rpc for ResetSharePartition {
    const NAME: &'static str = "reset-share-partition";
    type Response = Result<(), ShareRpcError>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.key.partition)
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        Ok(shard.shares().reset_local(self.key, self.start).await?)
    }
}

/// Returns the latest offset of a partition, as ListOffsets does for `read_uncommitted`.
#[derive(Serialize, Deserialize)]
pub(super) struct GetLatestOffset(pub PartitionId);

impl Rpc for GetLatestOffset {
    const NAME: &'static str = "end-of-partition";
    type Response = Result<Offset, ShareRpcError>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.0)
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let latest = OffsetSpec::Latest {
            read_committed: false,
        };
        let partitions = shard.partitions();
        let found = partitions.list_offset(self.0, LeaderEpoch::NONE, latest);
        let found = found.await.map_err(ShareError::Partition)?;
        Ok(found.offset)
    }
}

impl Shares {
    pub(super) fn register_rpcs(&self) {
        let remote = self.shard.remote();
        remote.register::<ReadShareState>();
        remote.register::<InitializeShareState>();
        remote.register::<WriteShareState>();
        remote.register::<DeleteShareState>();
        remote.register::<ResetSharePartition>();
        remote.register::<GetLatestOffset>();
        remote.register::<super::position::GetEpochEnd>();
        remote.register::<super::dead_letters::AppendDeadLetters>();
        remote.register::<super::dead_letters::ResumeDeadLetters>();
    }

    /// Checks that this node knows of no later leader epoch. The metadata of an RPC handler is at least as new as the caller's.
    ///
    /// # Errors
    /// A later leader has the partition.
    fn check_leader_epoch(&self, id: PartitionId, epoch: LeaderEpoch) -> Result<(), ShareError> {
        let image = self.shard.borrow_image();
        let topic = image.topic_by_id(id.topic);
        let index = usize::try_from(id.index).ok();
        let known = topic.and_then(|topic| topic.partitions.get(index?));
        if known.is_some_and(|known| known.leader_epoch > epoch) {
            Err(ShareError::Partition(PartitionError::NotLeader))
        } else {
            Ok(())
        }
    }
}
