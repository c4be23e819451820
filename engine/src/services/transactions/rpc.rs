//! The RPCs between partition leaders and transaction coordinators. All of them are idempotent.

use super::Transactions;
use super::requests::CONCURRENT_WAIT;
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_base::error::PartitionError;
use millrace_coord::txn::{AddPartitions, Membership, TopicPartitions, TxnError, TxnProducer};
use millrace_storage::requests::TxnMarker;
use millrace_types::PartitionId;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// Adds partitions to a transaction, or verifies that they are in it, before its batches are appended to them.
#[derive(Serialize, Deserialize)]
pub(super) struct AddOrVerifyPartitions {
    pub of: TxnProducer,
    pub partitions: TopicPartitions,
    pub membership: Membership,
}

impl Rpc for AddOrVerifyPartitions {
    const NAME: &'static str = "take-part";
    /// The partitions that are not in the transaction.
    type Response = Result<TopicPartitions, TxnError>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        // The handler forwards to the coordinator.
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let (of, partitions) = (self.of, self.partitions);
        let transactions = shard.transactions();
        match self.membership {
            Membership::Add(version) => {
                let request = AddPartitions {
                    of,
                    partitions,
                    version,
                };
                let added = transactions.add_within(request, CONCURRENT_WAIT).await;
                added.map(|()| TopicPartitions::new())
            }
            Membership::Verify => transactions.missing(of, partitions).await,
        }
    }
}

/// Writes a commit or abort marker to a partition.
#[derive(Serialize, Deserialize)]
pub(super) struct WriteMarker(pub TxnMarker);

/// Why a marker was not written.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{why}")]
pub(super) struct WriteMarkerError {
    why: String,
    /// Retrying cannot succeed.
    pub is_final: bool,
}

impl Rpc for WriteMarker {
    const NAME: &'static str = "mark";
    type Response = Result<(), WriteMarkerError>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.0.partition)
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let written = shard.transactions().write_marker_local(&self.0).await;
        written.map(|_| ()).map_err(|error| WriteMarkerError {
            is_final: is_final(&error),
            why: error.to_string(),
        })
    }
}

fn is_final(error: &PartitionError) -> bool {
    match error {
        PartitionError::Unknown
        | PartitionError::NotLeader
        | PartitionError::NotEnoughReplicas { .. }
        | PartitionError::Storage(_)
        | PartitionError::DiskFailed
        | PartitionError::DiskStalled
        | PartitionError::DiskFull { .. }
        | PartitionError::Busy
        | PartitionError::TooManyProducers
        | PartitionError::TimedOut
        | PartitionError::NotReplicated
        | PartitionError::OffsetNotAvailable
        | PartitionError::Stopping => false,
        // The partition has a later epoch of the producer or of the coordinator: the transaction was ended by another.
        PartitionError::ProducerFenced { .. }
        | PartitionError::CoordinatorFenced { .. }
        | PartitionError::FencedEpoch { .. }
        | PartitionError::UnknownEpoch { .. }
        | PartitionError::OffsetOutOfRange { .. }
        | PartitionError::Corrupt(_)
        | PartitionError::InvalidRecord(_)
        | PartitionError::WideWindow
        | PartitionError::UnsupportedCompression
        | PartitionError::RefusedRecords(_)
        | PartitionError::Unreadable(_)
        | PartitionError::TooLarge { .. }
        | PartitionError::OutOfOrderSequence { .. }
        | PartitionError::DuplicateSequence { .. }
        | PartitionError::InvalidTxnState { .. }
        | PartitionError::Policy(_)
        | PartitionError::Mirrored
        | PartitionError::InvalidRequest(_) => true,
    }
}

impl Transactions {
    pub(super) fn register_rpcs(&self) {
        self.shard.remote().register::<AddOrVerifyPartitions>();
        self.shard.remote().register::<WriteMarker>();
    }
}
