//! Applies retention to tiered partitions. It has a task of its own, so that it continues while requests to the bucket hang.

use super::leader::TierLeader;
use super::{Tiering, uploaded};
use millrace_meta::config::tiering::RetentionLimits;
use millrace_meta::tiers::{PartitionTier, UploadedEnd};
use millrace_rt as rt;
use millrace_storage::log::removal::RemovalReason;
use millrace_tier::manifest::Entry;
use millrace_tier::{Survey, Suspect, TierError};
use millrace_types::Offset;

pub(super) async fn run(tiering: Tiering) {
    while !tiering.shard.stopping.get() {
        for leader in tiering.leaders() {
            if leader.is_active() && !tiering.shard.stopping.get() {
                leader.replica.log.warn_of_future_timestamp();
                let outcome = apply_total(&tiering, &leader)
                    .await
                    .and(apply_local(&tiering, &leader).await)
                    .and(uploaded::record(&tiering, &leader).await);
                leader
                    .retention_problem
                    .record(&tiering, &leader.name(), outcome);
            }
            rt::yield_if_needed().await;
        }
        rt::sleep(tiering.shard.partitions().retention_interval()).await;
    }
}

/// Deletes the uploaded segments that exceed `local.retention.ms` or `local.retention.bytes`.
pub(super) async fn apply_local(tiering: &Tiering, leader: &TierLeader) -> Result<(), TierError> {
    let (log, limits) = (&leader.replica.log, leader.settings().local_retention);
    let excess = log
        .local_excess_end_loaded(limits, tiering.shard.peer_board().expiry_wall_ms())
        .await
        .map_err(TierError::cluster)?;
    match excess.filter(|_| leader.settings().local_retention == limits) {
        Some(to) => delete_uploaded(tiering, leader, to).await,
        None => Ok(()),
    }
}

/// Deletes the local records below `to` as far as the bucket has them, unless local retention changes meanwhile.
pub(super) async fn delete_uploaded(
    tiering: &Tiering,
    leader: &TierLeader,
    to: Offset,
) -> Result<(), TierError> {
    let (log, limits) = (&leader.replica.log, leader.settings().local_retention);
    let stand_in = uploaded::stand_in(tiering, leader).await?;
    let deletable = |to: Offset| {
        let settings = leader.settings();
        let applies = leader.is_active()
            && !leader.is_rebuild_requested()
            && settings.local_retention == limits
            && !settings.is_copy_disabled
            && !tiering.bucket().is_read_only();
        let uploaded_end = match &*leader.verified.borrow() {
            Some(manifest) => tiering.state().owner.get().map(|_| manifest.value.end),
            None => stand_in
                .filter(|_| tiering.bucket().has_outage())
                .map(|uploaded| uploaded.end),
        };
        let hole = leader.hole_above(log.log_start());
        let limit = hole
            .map_or(Offset::MAX, |hole| hole.offsets.start)
            .min(uploaded_end.filter(|_| applies)?);
        let to = if to <= limit {
            to
        } else {
            log.segment_base(limit).min(limit)
        };
        (to > log.log_start()).then_some((to, limit))
    };
    let Some((to, _)) = deletable(to) else {
        return Ok(());
    };
    let verified = leader.verified.borrow().clone();
    // During an outage the known end has to do, or the disks would fill with uploaded records.
    if let Some(manifest) = verified.filter(|_| !tiering.bucket().has_outage()) {
        match Survey::holes_in(&leader.remote, &manifest, log.log_start()..to).await {
            Ok(holes) if holes.is_empty() => {}
            // The next check has the current manifest.
            Ok(_)
                if leader
                    .remote
                    .confirmed()
                    .is_some_and(|latest| latest.value.has_merged_since(&manifest.value)) =>
            {
                return Ok(());
            }
            Ok(holes) => {
                tracing::warn!(partition = leader.name(), hole = %holes[0], "the bucket has lost uploaded records; keeping their local copy");
                leader.request_rebuild(holes.iter().map(Suspect::from));
            }
            Err(TierError::Unavailable(cause)) if tiering.bucket().has_outage() => {
                tracing::debug!(
                    partition = leader.name(),
                    cause,
                    "cannot check the bucket before local retention"
                );
            }
            Err(error) => return Err(error),
        }
    }
    let Some((to, uploaded_end)) = deletable(to) else {
        return Ok(());
    };
    let gate = tiering.shard.discard_gate();
    gate.delete_uploaded(&leader.replica, to, uploaded_end)
        .await
        .map_err(TierError::cluster)
}

/// Deletes the local records below the log start in the metadata.
pub(super) async fn follow_log_start(leader: &TierLeader) -> Result<(), TierError> {
    if !leader.is_active() {
        return Ok(());
    }
    let start = leader
        .state()
        .log_start
        .min(leader.replica.log.high_watermark());
    leader
        .replica
        .delete_before(start)
        .await
        .map_err(TierError::cluster)
}

/// Advances the log start according to `retention.ms` and `retention.bytes`.
async fn apply_total(tiering: &Tiering, leader: &TierLeader) -> Result<(), TierError> {
    let (log, wall_ms) = (
        &leader.replica.log,
        tiering.shard.peer_board().expiry_wall_ms(),
    );
    let current_limits = || RetentionLimits::of(&tiering.shard.deletion_config(&leader.replica));
    let limits = current_limits();
    let reason = match (limits.ms, limits.bytes) {
        (Some(ms), Some(bytes)) => RemovalReason::AgeAndSize(ms, bytes),
        (Some(ms), None) => RemovalReason::Age(ms),
        (None, Some(bytes)) => RemovalReason::Size(bytes),
        (None, None) => return follow_log_start(leader).await,
    };
    let remote_end = remote_excess_end(tiering, leader, limits, wall_ms)
        .await?
        .max(log.client_start());
    // Timestamps need not grow, so an expired segment says nothing about the extents before it.
    let local_start = log.log_start();
    let local_limits = RetentionLimits {
        ms: limits.ms.filter(|_| remote_end >= local_start),
        ..limits
    };
    let local = log
        .retention_excess(local_limits, wall_ms)
        .await
        .map_err(TierError::cluster)?;
    let log_start = local
        .filter(|_| log.log_start() == local_start)
        .map_or(remote_end, |excess| excess.to.max(remote_end));
    if log_start > log.client_start() && leader.is_active() && limits == current_limits() {
        let from = log.client_start();
        leader.on_expiry(log_start);
        leader
            .advance(
                tiering,
                PartitionTier {
                    log_start,
                    ..PartitionTier::NEW
                },
            )
            .await?;
        tracing::info!(
            "{}: deleted offsets {from} to {} from both tiers: {reason}",
            leader.name(),
            log_start - 1
        );
    }
    follow_log_start(leader).await
}

/// The end of the extents that exceed `limits`.
async fn remote_excess_end(
    tiering: &Tiering,
    leader: &TierLeader,
    limits: RetentionLimits,
    wall_ms: i64,
) -> Result<Offset, TierError> {
    let verified = leader.verified.borrow().clone();
    let Some(confirmed) = verified else {
        let is_expired = |uploaded: &UploadedEnd| {
            let age = u64::try_from(wall_ms.saturating_sub(uploaded.newest_ms)).unwrap_or(0);
            limits.ms.is_some_and(|ms| age > ms)
        };
        let expired = uploaded::stand_in(tiering, leader)
            .await?
            .filter(is_expired);
        return Ok(expired.map_or(Offset::ZERO, |uploaded| uploaded.end));
    };
    let (manifest, start) = (&confirmed.value, leader.state().log_start);
    // Each offset counts once, although most local ones are uploaded too.
    let end_position = manifest.end_position + leader.replica.log.bytes_from(manifest.end).0;
    let is_kept = |entry: &Entry| {
        let age = u64::try_from(wall_ms.saturating_sub(entry.newest_ms)).unwrap_or(0);
        let later_bytes = end_position - entry.position - entry.bytes;
        entry.end > start
            && limits.ms.is_none_or(|ms| age <= ms)
            && limits.bytes.is_none_or(|bytes| later_bytes < bytes)
    };
    // An idle partition must not read its first page at every check.
    if leader
        .first_kept
        .get()
        .is_some_and(|first| first.base <= start && is_kept(&first))
    {
        return Ok(start);
    }
    // The age of missing records is unknown, and their objects may be put back. A gap expires with the extent after it.
    if tiering.bucket().is_failing() {
        let entries = || manifest.pages.iter().chain(&manifest.extents).copied();
        let end = entries()
            .find(is_kept)
            .map_or(manifest.end, |first| first.base);
        return Ok(if entries().any(|entry| entry.end == end) {
            end
        } else {
            start
        });
    }
    leader
        .first_kept
        .set(leader.remote.first_extent(manifest, &is_kept).await?);
    Ok(match leader.first_kept.get() {
        Some(first) if leader.remote.follows_gap(manifest, &first).await? => start,
        Some(first) => first.base,
        None => manifest.end,
    })
}
