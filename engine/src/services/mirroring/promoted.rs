//! Aborts the transactions that were open at the source when a partition was promoted. No coordinator here knows them.

use super::{Mirroring, spawn};
use crate::replica::Replica;
use crate::services::partitions::clock_now;
use millrace_base::error::PartitionError;
use millrace_meta::mirrors::PartitionOrigin;
use millrace_rt::{self as rt, Class};
use millrace_storage::requests::{Acks, TxnMarker};
use millrace_types::{LeaderEpoch, PartitionId};
use std::rc::Rc;
use std::time::Duration;

const RETRY_BACKOFF: Duration = Duration::from_millis(100);
const MARKER_BYTES: usize = 128;

/// Every leader does this, because the markers of an earlier one may have been lost before they were committed.
pub(super) fn abort_open_transactions(mirroring: &Mirroring, id: PartitionId) {
    let Some(replica) = mirroring.shard.partitions().find(id) else {
        return;
    };
    let PartitionOrigin::Promoted(promotion) = replica.origin() else {
        return;
    };
    if replica.log.transactions_before(promotion).is_empty() {
        return;
    }
    let (epoch, this) = (replica.leader_epoch(), mirroring.clone());
    spawn(&mirroring.shard, Class::Background, async move {
        while replica.leader_epoch() == epoch && !replica.log.status.is_deleted() {
            match abort(&this, &replica, promotion).await {
                Ok(()) => return,
                Err(error) => {
                    tracing::debug!(partition = %id, %error, "cannot abort the source's transactions; retrying")
                }
            }
            rt::sleep(RETRY_BACKOFF).await;
        }
    });
}

async fn abort(
    mirroring: &Mirroring,
    replica: &Rc<Replica>,
    promotion: LeaderEpoch,
) -> Result<(), PartitionError> {
    let (partitions, log) = (mirroring.shard.partitions(), &replica.log);
    partitions
        .disk_space()
        .wait_for_room(
            replica.id,
            MARKER_BYTES * log.transactions_before(promotion).len(),
        )
        .await?;
    replica.check_writable()?;
    if replica.handover_fence.rejects(Acks::All) {
        return Err(PartitionError::NotLeader);
    }
    for producer in log.transactions_before(promotion) {
        let marker = TxnMarker {
            partition: replica.id,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            coordinator_epoch: -1,
            commit: false,
            transaction_version: 0,
        };
        replica.append_marker(&marker, clock_now())?;
        partitions.writeback().mark_dirty(log);
        tracing::warn!(partition = %log.dir.display(), producer_id = producer.id, "aborted a transaction that was open at the source");
    }
    partitions.producer_memory().charge(replica);
    Ok(())
}
