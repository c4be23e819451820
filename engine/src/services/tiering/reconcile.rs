//! Compares a leader's log with the bucket, which wins after an unclean election or a restore.

use super::Tiering;
use super::leader::TierLeader;
use crate::services::partitions::clock_now;
use millrace_base::error::PartitionError;
use millrace_meta::tiers::UploadedEnd;
use millrace_records::BatchHeader;
use millrace_storage::log::PartitionLog;
use millrace_storage::log::intact::IntactScan;
use millrace_storage::log::read::ReadRequest;
use millrace_storage::log::reset::ResetPoint;
use millrace_storage::log::state::PartitionState;
use millrace_storage::requests::TxnMarker;
use millrace_tier::manifest::{Manifest, SpanningTxn};
use millrace_tier::{Depth, Survey, TierError};
use millrace_types::LeaderEpoch;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

/// How a log relates to a manifest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Continues,
    /// The log is shorter, or has another epoch before the manifest's end.
    Diverges,
    /// The same epoch has other records, as after a restore from a backup. Epochs then prove nothing.
    RepeatsEpoch,
}

pub(super) async fn compare(
    tiering: &Tiering,
    leader: &TierLeader,
    manifest: &Manifest,
) -> Result<Relation, TierError> {
    compare_end(tiering, leader, UploadedEnd::of(manifest)).await
}

pub(super) async fn compare_end(
    tiering: &Tiering,
    leader: &TierLeader,
    uploaded: UploadedEnd,
) -> Result<Relation, TierError> {
    let (log, last) = (&leader.replica.log, uploaded.end - 1);
    tiering
        .shard
        .journal
        .wait_all_durable()
        .await
        .map_err(TierError::Cluster)?;
    if log.durable_end() < uploaded.end {
        return Ok(Relation::Diverges);
    }
    let Some(crc) = uploaded.crc else {
        return Ok(Relation::Continues);
    };
    if ![LeaderEpoch::NONE, uploaded.epoch].contains(&log.epoch_at(last)) {
        return Ok(Relation::Diverges);
    }
    let request = ReadRequest {
        offset: last,
        max_bytes: 0,
        disk_read_bytes: 0,
        at_least_one: true,
    };
    let read = tiering
        .shard
        .partitions()
        .read_in_turn(&leader.replica, request, log.durable_end())
        .await;
    // The bucket has the batch, so a corrupt local copy is no reason to stop.
    if last < log.log_start() || read.is_err() && log.corrupt_from().is_some() {
        return Ok(Relation::Continues);
    }
    let read = read.map_err(TierError::cluster)?;
    let header = read
        .records
        .first()
        .map(|chunk| BatchHeader::parse(chunk.as_ref()))
        .transpose()
        .map_err(TierError::cluster)?;
    let is_same = header.is_some_and(|header| (header.last_offset(), header.crc) == (last, crc));
    Ok(if is_same {
        Relation::Continues
    } else {
        Relation::RepeatsEpoch
    })
}

/// Makes the log of an idle leader durably continue a manifest that this leader has fenced. Can be repeated after a crash.
pub(super) async fn run(
    tiering: &Tiering,
    leader: &TierLeader,
    manifest: &Manifest,
) -> Result<(), TierError> {
    let relation = compare(tiering, leader, manifest).await?;
    if relation != Relation::Continues {
        reset(tiering, leader, manifest, relation).await?;
    }
    let unended = without_marker(&leader.replica.log, manifest)
        .await
        .map_err(TierError::cluster)?;
    check_idle(leader)?;
    end_transactions(tiering, leader, unended).map_err(TierError::cluster)?;
    tiering
        .shard
        .journal
        .wait_all_durable()
        .await
        .map_err(TierError::Cluster)
}

fn check_idle(leader: &TierLeader) -> Result<(), TierError> {
    leader.check_current()?;
    if leader.replica.is_suspended() || !leader.replica.awaits_bucket() {
        return Err(TierError::cluster(
            "the replica has changed during its comparison with the bucket",
        ));
    }
    Ok(())
}

async fn reset(
    tiering: &Tiering,
    leader: &TierLeader,
    manifest: &Manifest,
    relation: Relation,
) -> Result<(), TierError> {
    let (shard, replica) = (&tiering.shard, &leader.replica);
    let mut holes = Vec::new();
    if replica.log.log_start() < replica.log.log_end() {
        let _permit = tiering.state().repairs.acquire(1).await;
        holes = Survey::take(&leader.remote, Depth::Listing).await?.holes();
    }
    // The manifest's log start may be the work of another copy of this cluster.
    let deleted_below = leader.state().log_start;
    let is_uploaded = |header: &BatchHeader| {
        let (base, end) = (header.base_offset, header.next_offset());
        let epoch = manifest.epoch_at(header.last_offset());
        if end <= deleted_below {
            return [LeaderEpoch::NONE, header.leader_epoch].contains(&epoch);
        }
        relation != Relation::RepeatsEpoch
            && epoch == header.leader_epoch
            && manifest.log_start <= base.max(deleted_below)
            && end <= manifest.end
            && holes
                .iter()
                .all(|hole| hole.offsets.end <= base || end <= hole.offsets.start)
    };
    let permit = shard
        .discard_gate()
        .request_superseded(replica, is_uploaded)
        .await;
    let permit = permit.map_err(|error| {
        TierError::Cluster(format!(
            "cannot set aside the records that differ from the bucket: {error}"
        ))
    })?;
    check_idle(leader)?;
    tracing::info!(partition = leader.name(), log_end = %replica.log.log_end(), offset = %manifest.end, "continuing after the records in tiered storage");
    replica.suspend();
    let outcome = permit
        .reset(
            replica,
            ResetPoint {
                offset: manifest.end,
                ..ResetPoint::EMPTY
            },
        )
        .await;
    if outcome.is_ok() {
        replica.log.inherit(&PartitionState {
            epochs: manifest.epochs.clone(),
            ..replica.log.checkpoint_state()
        });
        if !shard
            .replication()
            .persist_resets(std::slice::from_ref(replica), async |_| {})
            .await
        {
            return Err(TierError::cluster("the shard has stopped"));
        }
    }
    replica.resume();
    // The replica may have become a follower meanwhile.
    shard.replication().review([replica.id]);
    outcome.map_err(TierError::cluster)
}

/// The transactions that span the manifest's end, and whose markers were lost with the end of the log. The log's own state cannot tell: it
/// may have been reset in the middle of one.
async fn without_marker(
    log: &Rc<PartitionLog>,
    manifest: &Manifest,
) -> io::Result<Vec<SpanningTxn>> {
    let mut open: BTreeMap<i64, SpanningTxn> = manifest
        .spanning
        .iter()
        .map(|txn| (txn.producer_id, *txn))
        .collect();
    let mut scan = IntactScan::new(log, manifest.end.max(log.log_start()));
    while !open.is_empty() {
        let Some(batch) = scan.next().await? else {
            break;
        };
        if batch.header.is_control() && batch.header.base_offset >= manifest.end {
            open.remove(&batch.header.producer_id);
        }
    }
    Ok(open.into_values().collect())
}

/// Also after a reset, because a follower that truncates to the manifest's end reopens these transactions.
fn end_transactions(
    tiering: &Tiering,
    leader: &TierLeader,
    unended: Vec<SpanningTxn>,
) -> Result<(), PartitionError> {
    let (replica, log) = (&leader.replica, &leader.replica.log);
    if replica.origin().is_read_only() {
        // The markers would take the offsets of the source, which has the real ones.
        return Ok(());
    }
    let producers = log.with_producers(|producers| producers.describe());
    for txn in unended {
        let known = producers
            .binary_search_by_key(&txn.producer_id, |known| known.producer_id)
            .ok()
            .map(|at| producers[at]);

        let marker = TxnMarker {
            partition: replica.id,
            producer_id: txn.producer_id,
            producer_epoch: known.map_or(txn.epoch, |known| known.epoch.max(txn.epoch)),
            coordinator_epoch: known.map_or(-1, |known| known.coordinator_epoch),
            commit: txn.is_committed,
            transaction_version: 0,
        };
        log.append_marker(replica, leader.epoch, &marker, clock_now())?;
        tiering.shard.partitions().writeback().mark_dirty(log);
    }
    Ok(())
}
