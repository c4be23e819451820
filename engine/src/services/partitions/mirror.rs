//! The writes to a mirror partition, and what its origin means for the writes of clients.

use super::{Partitions, clock_now};
use crate::replica::Replica;
use millrace_base::error::PartitionError;
use millrace_meta::mirrors::PartitionOrigin;
use millrace_meta::producer_ids;
use millrace_meta::tiers::PartitionTier;
use millrace_records::BatchHeader;
use millrace_types::limits::COMMIT_BYTES;
use millrace_types::{JournalSequence, Offset};
use std::rc::Rc;

impl Partitions {
    /// Appends a batch of the source. The caller has reserved room, and has called [`Replica::check_writable`] in the same step.
    pub(crate) fn append_mirrored(
        &self,
        replica: &Rc<Replica>,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<JournalSequence, PartitionError> {
        assert!(
            replica.origin().is_read_only(),
            "{}: a mirror appends to a topic that clients write to",
            replica.id
        );
        if batch.len() > COMMIT_BYTES {
            self.replica_limits()
                .check(&self.shard, replica, batch.len())?;
        }
        let sequence = replica.log.append_mirrored(
            replica,
            replica.leader_epoch(),
            header,
            batch,
            clock_now(),
        )?;
        self.state.active.count_produced(replica, header);
        self.producer_memory().charge(replica);
        self.writeback().mark_dirty(&replica.log);
        Ok(sequence)
    }

    /// Deletes the records below `target` from both tiers. `target` is at most the high watermark.
    pub(crate) async fn delete_mirrored(
        &self,
        replica: &Replica,
        target: Offset,
    ) -> Result<(), PartitionError> {
        replica.check_writable()?;
        if replica.log.tier.get().is_some() {
            let to = PartitionTier {
                log_start: target,
                ..PartitionTier::NEW
            };
            self.advance_tier(&replica.log, replica.leader_epoch(), to)
                .await?;
            replica.check_writable()?;
        }
        replica
            .delete_before(target.min(replica.log.high_watermark()))
            .await
    }

    /// Prepares a partition that is or was a mirror for a local producer's batch or marker.
    ///
    /// # Errors
    /// The partition is read-only.
    #[cold]
    pub(crate) fn admit_producer(
        &self,
        replica: &Replica,
        producer_id: i64,
    ) -> Result<(), PartitionError> {
        match replica.origin() {
            PartitionOrigin::Copying | PartitionOrigin::Mirrored => {
                return Err(PartitionError::Mirrored);
            }
            // Only the IDs that count from 0 can be in use in both clusters.
            PartitionOrigin::Promoted(epoch)
                if (0..producer_ids::sequential_end(&self.shard.borrow_image()))
                    .contains(&producer_id) =>
            {
                replica.log.forget_mirrored_producer(producer_id, epoch);
            }
            PartitionOrigin::Promoted(_) | PartitionOrigin::Local => {}
        }
        Ok(())
    }
}
