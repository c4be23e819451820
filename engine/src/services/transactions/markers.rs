//! The partition leader's side of transactions: writes markers, and checks whether a batch may begin a transaction.
//!
//! The group coordinator of a `__consumer_offsets` partition sees a marker in the same step that appends it.

use super::Transactions;
use crate::replica::PendingAck;
use crate::services::partitions::clock_now;
use millrace_base::error::PartitionError;
use millrace_storage::log::transactions::TxnMembership;
use millrace_storage::requests::{Acks, TxnMarker};
use millrace_types::{Offset, PartitionId, Producer};

/// Size of a marker in the log; bytes.
const MARKER_BYTES: usize = 128;

impl Transactions {
    /// Ends a producer's transaction in one partition. Returns the marker's offset once it is committed.
    pub async fn write_marker(&self, marker: TxnMarker) -> Result<Offset, PartitionError> {
        let written = self
            .shard
            .invoke_on_owner(marker.partition, move |shard| async move {
                shard.transactions().write_marker_local(&marker).await
            });
        written.await.unwrap_or(Err(PartitionError::Stopping))
    }

    pub(super) async fn write_marker_local(
        &self,
        marker: &TxnMarker,
    ) -> Result<Offset, PartitionError> {
        let id = marker.partition;
        let replica = self.shard.partitions().get_or_create(id)?;
        self.shard.groups().ready_for_marker(id).await?;
        if self
            .shard
            .coordinators()
            .wait_for_room(id, MARKER_BYTES)
            .await
            .is_err()
        {
            return Err(self
                .shard
                .partitions()
                .disk_space()
                .rejection_of(id)
                .unwrap_or(PartitionError::Stopping));
        }
        replica.check_writable()?;
        match self
            .shard
            .partitions()
            .admit_producer(&replica, marker.producer_id)
        {
            // A local transaction has no records in a mirror topic, and has to be able to end.
            Err(_)
                if !replica
                    .log
                    .open_transactions()
                    .iter()
                    .any(|(id, ..)| *id == marker.producer_id) =>
            {
                return Ok(replica.log.log_end());
            }
            admitted => admitted?,
        }
        if replica.handover_fence.rejects(Acks::All) {
            return Err(PartitionError::NotLeader);
        }
        replica
            .assignment
            .check_min_isr(|| self.shard.borrow_image())?;
        let accepted = replica.append_marker(marker, clock_now())?;
        self.shard.partitions().writeback().mark_dirty(&replica.log);
        self.shard.partitions().producer_memory().charge(&replica);
        let (producer_id, sequence) = (marker.producer_id, accepted.sequence);
        self.shard
            .groups()
            .marker_appended(id, producer_id, marker.commit, sequence);
        let ack = PendingAck::for_marker(&replica, &accepted);
        ack.wait(&self.shard.journal, None).await?;
        Ok(accepted.appended.base_offset)
    }

    /// Whether a partition has batches of a producer's transaction. If not, a batch may begin the transaction there
    /// until the next marker.
    pub(super) async fn await_batch(
        &self,
        id: PartitionId,
        producer: Producer,
        first_sequence: i32,
    ) -> Result<TxnMembership, PartitionError> {
        let answer = self.shard.invoke_on_owner(id, move |shard| async move {
            let replica = shard.partitions().get_or_create(id)?;
            replica.check_leader()?;
            if replica.origin().is_read_only() {
                return Err(PartitionError::Mirrored);
            }
            Ok(replica
                .log
                .with_producers(|producers| producers.begin_verification(producer, first_sequence)))
        });
        answer.await.unwrap_or(Err(PartitionError::Stopping))
    }
}
