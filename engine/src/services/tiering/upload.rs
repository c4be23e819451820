//! Decides when a leader uploads, and reads its log into an extent.

use super::Tiering;
use super::leader::TierLeader;
use crate::services::partitions::{THROTTLED_READ_BYTES, uptime_ms};
use millrace_records::BatchHeader;
use millrace_rt as rt;
use millrace_storage::log::age::largest_timestamp;
use millrace_storage::log::read::ReadRequest;
use millrace_tier::extent::AbortedTxn;
use millrace_tier::manifest::Writer;
use millrace_tier::upload::Upload;
use millrace_tier::{Confirmed, TierError};
use millrace_types::Offset;
use millrace_types::limits::TXN_ABORTED_PER_PARTITION_MAX;

/// Retention deletes entire extents, so its limits should span several.
pub(super) const RETAINED_EXTENTS_MIN: u64 = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Due {
    /// Full parts of the records below this offset, while they are still in memory. Their extent stays open.
    Parts(Offset),
    /// An extent that ends at this offset, or at its size limit.
    Extent(Offset),
}

/// What the leader has to upload. Bytes and the time of the commit decide that, because timestamps are the producers' choice.
pub(super) fn due(tiering: &Tiering, leader: &TierLeader) -> Option<Due> {
    let (log, from) = (&leader.replica.log, leader.uploaded_end());
    let (_, stable) = log.reader().bounds(true);
    if stable <= from || !leader.is_active() || tiering.bucket().is_read_only() {
        return None;
    }
    let settings = leader.settings();
    if settings.is_copy_disabled {
        return None;
    }
    let sent_end = match &*leader.paused.borrow() {
        Some(paused) if paused.is_closed() => return Some(Due::Extent(paused.offsets().end)),
        Some(paused) => paused.offsets().end,
        None => from,
    };
    let eligible_end = match settings.copy_lag {
        Some(lag) => {
            let wall_ms = tiering.shard.peer_board().expiry_wall_ms();
            let excess = |limits| log.local_excess_end(limits, wall_ms);
            excess(lag)
                .max(excess(settings.local_retention))
                .unwrap_or(from)
                .min(stable)
        }
        None => stable,
    };
    // An idle partition cannot cause a series of uploads, so its local retention or copy lag may be shorter than the interval.
    let limits_ms = [
        settings.local_retention.ms,
        settings.copy_lag.and_then(|lag| lag.ms),
    ];
    // Otherwise the records that have arrived since the last check would not count.
    leader.observe_lag();
    let is_idle = limits_ms
        .into_iter()
        .flatten()
        .any(|ms| leader.idle_ms() > ms);
    let has_waited = is_idle || leader.lag() >= tiering.bucket().options().ok()?.interval;
    if (has_waited || leader.is_draining()) && eligible_end.max(sent_end) > from {
        return Some(Due::Extent(eligible_end.max(sent_end)));
    }
    // A segment that has rolled by age may be tiny.
    let part_bytes = Upload::part_bytes(&leader.remote).ok()?;
    let closed_end = log.segment_base(stable).min(eligible_end);
    let closed_bytes_min = part_bytes.min(u64::from(log.config().segment_bytes) / 2);
    if closed_end > from && log.bytes_between(from, closed_end) >= closed_bytes_min {
        return Some(Due::Extent(closed_end));
    }
    // A sweep would have to commit the extent before each of its steps.
    let streams =
        settings.copy_lag.is_none() && leader.streams.get() && !leader.sweeper.is_due(tiering);
    (streams && has_full_part(leader, sent_end, stable, part_bytes)).then_some(Due::Parts(stable))
}

fn has_full_part(leader: &TierLeader, from: Offset, to: Offset, part_bytes: u64) -> bool {
    // With a margin, as the size is an estimate.
    leader.replica.log.bytes_between(from, to) >= part_bytes + part_bytes / 8
}

/// Continues the paused extent, or begins one on `base`. Returns the manifest if the extent was committed. The stored parts outlast an error.
pub(super) async fn run(
    tiering: &Tiering,
    leader: &TierLeader,
    base: Confirmed,
    writer: Writer,
    due: Due,
) -> Result<Option<Confirmed>, TierError> {
    let log = &leader.replica.log;
    leader.observe_lag();
    let paused = leader
        .paused
        .take()
        .filter(|paused| paused.version() == base.value.version);
    let (from, mut upload) = match paused {
        Some(paused) if paused.is_closed() => {
            leader.paused.replace(Some(paused));
            return commit(tiering, leader, writer).await.map(Some);
        }
        Some(paused) => (
            paused.offsets().start,
            Upload::resume(&leader.remote, paused)?,
        ),
        None => {
            let from = base.value.end.max(log.log_start());
            if from > base.value.end.max(leader.state().log_start) {
                tracing::error!(partition = leader.name(), from = %base.value.end, to = %from, "records are neither on disk nor in tiered storage");
            }
            (
                from,
                Upload::begin(&leader.remote, base, from, log.bytes_from(from).1)?,
            )
        }
    };
    let filled = async {
        let is_complete = fill(tiering, leader, &mut upload, from, due).await?;
        upload.flush().await.map(|()| is_complete)
    };
    let filled = filled.await;
    leader.paused.replace(upload.pause().await);
    if !filled? {
        return Ok(None);
    }
    commit(tiering, leader, writer).await.map(Some)
}

/// Adds the paused extent to the manifest. The extent stays paused if the bucket is unavailable.
pub(super) async fn commit(
    tiering: &Tiering,
    leader: &TierLeader,
    writer: Writer,
) -> Result<Confirmed, TierError> {
    let mut paused = leader.paused.take().expect("an extent is paused");
    if !paused.is_sealed() {
        let (offsets, log) = (paused.offsets(), &leader.replica.log);
        let aborted = log.aborted().overlapping(offsets.start, offsets.end).await;
        // The transactions are those of the extent only while the replica leads.
        leader.check_current()?;
        let aborted = aborted.map_err(TierError::cluster)?;
        let aborted = aborted.iter().map(|span| AbortedTxn {
            producer_id: span.producer_id,
            first: span.first,
            marker: span.last,
        });
        paused.seal(&leader.remote, aborted.collect())?;
    }
    let committed = paused
        .commit(&leader.remote, writer, leader.state().log_start)
        .await;
    match &committed {
        Ok(manifest) => {
            leader.on_committed(tiering, manifest);
            date_backlog(tiering, leader).await;
        }
        Err(TierError::Unavailable(_)) => drop(leader.paused.replace(Some(paused))),
        Err(_) => {}
    }
    committed
}

/// Appends at least one batch to a new extent, which began at `from`. Returns whether the extent is complete.
async fn fill(
    tiering: &Tiering,
    leader: &TierLeader,
    upload: &mut Upload<'_>,
    from: Offset,
    due: Due,
) -> Result<bool, TierError> {
    let (replica, partitions) = (&leader.replica, tiering.shard.partitions());
    let (config, part_bytes) = (replica.log.config(), Upload::part_bytes(&leader.remote)?);
    let bytes_max = config.retention_bytes.map_or(u64::MAX, |bytes| {
        (bytes / RETAINED_EXTENTS_MIN).max(config.segment_bytes.into())
    });
    // The index of an extent lists its aborted transactions, and is read as a whole.
    let bound = replica
        .log
        .aborted()
        .offset_after(from, TXN_ABORTED_PER_PARTITION_MAX);
    let (Due::Parts(wanted_end) | Due::Extent(wanted_end)) = due;
    let (end, streams) = (wanted_end.min(bound), due == Due::Parts(wanted_end));
    while upload.end() < end && !upload.is_full(bytes_max) {
        if streams
            && upload.part_room() == 0
            && !has_full_part(leader, upload.end(), wanted_end, part_bytes)
        {
            return Ok(false);
        }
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
    let is_complete = !streams || end < wanted_end || upload.is_full(bytes_max);
    if !is_complete && upload.part_room() as u64 > part_bytes / 2 {
        // Records of very different sizes mislead the estimate, which would give a small part with every check.
        leader.streams.set(false);
    }
    Ok(is_complete)
}

/// Takes the age of the oldest pending record from the log if an earlier leader has committed it, so that restarts do not postpone its upload.
pub(super) async fn date_backlog(tiering: &Tiering, leader: &TierLeader) {
    leader.observe_lag();
    let (log, offset) = (&leader.replica.log, leader.uploaded_end());
    if !leader.upload_lag.borrow().is_inherited(offset) {
        return;
    }
    let request = ReadRequest {
        offset,
        max_bytes: 0,
        disk_read_bytes: 0,
        at_least_one: true,
    };
    let written_ms = async {
        let partitions = tiering.shard.partitions();
        let read = partitions
            .read_in_turn(&leader.replica, request, log.high_watermark())
            .await;
        let header = BatchHeader::parse(read.ok()?.records.first()?.as_ref()).ok()?;
        match largest_timestamp(&header) {
            timestamp_ms if (1..=rt::wall_ms()).contains(&timestamp_ms) => Some(timestamp_ms),
            _ => log
                .segments()
                .last_write_ms(log.segment_base(offset))
                .await
                .ok()?,
        }
    };
    // A batch that cannot be read is due at once, so that the upload reports the cause.
    let interval_ms = tiering
        .bucket()
        .options()
        .map_or(0, |options| options.interval.as_millis() as i64);
    let age_ms = written_ms
        .await
        .map_or(interval_ms, |at_ms| (rt::wall_ms() - at_ms).max(0));
    leader
        .upload_lag
        .borrow_mut()
        .set_oldest(uptime_ms() - age_ms);
}
