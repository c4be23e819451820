//! Decides when a leader uploads, and reads its log into an extent.

use super::leader::TierLeader;
use super::Tiering;
use crate::log::read::ReadRequest;
use crate::rt;
use crate::services::partitions::THROTTLED_READ_BYTES;
use crate::tier::extent::AbortedTxn;
use crate::tier::manifest::Writer;
use crate::tier::upload::Upload;
use crate::tier::{Confirmed, TierError};
use crate::types::limits::TXN_ABORTED_PER_PARTITION_MAX;
use crate::types::Offset;

/// Retention deletes entire extents, so `retention.bytes` should span several.
const RETAINED_EXTENTS_MIN: u64 = 8;

/// The offset up to which an upload is due, if any is.
pub(super) fn due_end(tiering: &Tiering, leader: &TierLeader) -> Option<Offset> {
    let (log, from) = (&leader.replica.log, leader.uploaded_end());
    let (_, stable) = log.reader().bounds(true);
    if stable <= from || !leader.is_active() || tiering.bucket().is_read_only() {
        return None;
    }
    let (settings, wall_ms) = (
        leader.settings(tiering),
        tiering.shard.peer_board().expiry_wall_ms(),
    );
    let interval = tiering.bucket().options().ok()?.interval;
    let by_lag = match settings.copy_lag {
        _ if settings.is_copy_disabled => return None,
        Some(lag) => log.excess_end(lag, wall_ms),
        None if leader
            .pending_since
            .get()
            .is_some_and(|since| rt::now() - since >= interval) =>
        {
            Some(stable)
        }
        None => Some(log.segment_base(stable)),
    };
    Some(
        by_lag
            .max(log.excess_end(settings.local_retention, wall_ms))?
            .min(stable),
    )
    .filter(|end| *end > from)
}

/// Uploads one extent that ends at or before `end`.
pub(super) async fn run(
    tiering: &Tiering,
    leader: &TierLeader,
    base: Confirmed,
    writer: Writer,
    end: Offset,
) -> Result<Confirmed, TierError> {
    let (log, began, previous_end) = (&leader.replica.log, rt::now(), base.value.end);
    let from = previous_end.max(log.log_start());
    let mut upload = Upload::begin(&leader.remote, base, from, log.bytes_from(from).1)?;
    let filled = async {
        // The index of an extent lists its aborted transactions, and is read as a whole.
        let bound = log
            .aborted()
            .offset_after(from, TXN_ABORTED_PER_PARTITION_MAX);
        fill(tiering, leader, &mut upload, end.min(bound)).await?;
        let aborted = log.aborted().overlapping(from, upload.end()).await;
        aborted.map_err(TierError::cluster)
    };
    let aborted = match filled.await {
        Ok(aborted) => aborted,
        Err(error) => {
            upload.abandon().await;
            return Err(error);
        }
    };
    let aborted = aborted.iter().map(|span| AbortedTxn {
        producer_id: span.producer_id,
        first: span.first,
        marker: span.last,
    });
    let manifest = upload.commit(writer, aborted.collect()).await?;
    if from > previous_end.max(leader.state().log_start) {
        tracing::error!(partition = leader.name(), from = %previous_end, to = %from, "records are neither on disk nor in tiered storage");
    }
    if manifest.value.end >= end {
        leader
            .pending_since
            .set((log.high_watermark() > manifest.value.end).then_some(began));
    }
    Ok(manifest)
}

/// Appends at least one batch. On success the replica still leads, so its transactions are those of the appended batches.
async fn fill(
    tiering: &Tiering,
    leader: &TierLeader,
    upload: &mut Upload<'_>,
    end: Offset,
) -> Result<(), TierError> {
    let (replica, partitions, from) = (&leader.replica, tiering.shard.partitions(), upload.end());
    let config = replica.log.config();
    let bytes_max = config.retention_bytes.map_or(u64::MAX, |bytes| {
        (bytes / RETAINED_EXTENTS_MIN).max(config.segment_bytes.into())
    });
    while upload.end() < end && !upload.is_full(bytes_max) {
        rt::yield_if_needed().await;
        let max_bytes = upload.reserve().await?.min(THROTTLED_READ_BYTES);
        let request = ReadRequest {
            offset: upload.end(),
            max_bytes,
            disk_read_bytes: max_bytes,
            at_least_one: true,
        };
        // Where compaction once left a gap, the next batch may be beyond `end`.
        let limit = if upload.end() == from {
            replica.log.reader().bounds(true).1
        } else {
            end
        };
        let read = partitions
            .read_in_turn(replica, request, limit)
            .await
            .map_err(TierError::cluster)?;
        let append = || {
            read.records
                .into_iter()
                .try_for_each(|chunk| upload.append(chunk.as_ref()))
        };
        let appended = tiering.state().pacer.run(append).await;
        leader.check_current()?;
        appended?;
        if tiering.shard.stopping.get() {
            return Err(TierError::cluster("the broker is stopping"));
        }
        if upload.end() == request.offset {
            break;
        }
    }
    if upload.end() == from {
        return Err(TierError::Cluster(format!(
            "the log has no batch between the offsets {from} and {end}"
        )));
    }
    Ok(())
}
