//! Merges the small extents of a quiet partition, after an upload.

use super::Tiering;
use super::leader::TierLeader;
use super::upload::RETAINED_EXTENTS_MIN;
use millrace_meta::FeatureLevel;
use millrace_meta::config::tiering::RetentionLimits;
use millrace_tier::manifest::Writer;
use millrace_tier::{Confirmed, Merge, Suspect, TierError};
use millrace_types::Offset;
use std::cell::Cell;

/// A merge holds one of the shard's permits for uploads, and quiet partitions become due together.
pub(super) const MERGES_MAX: u64 = 2;

/// Keeps a merge that cannot succeed from downloading its sources after every upload.
#[derive(Default)]
pub(super) struct MergeBackoff {
    /// The extents below this offset are not merged.
    from: Cell<Offset>,
    /// The manifest version at which a failed merge is tried again.
    retry_version: Cell<u64>,
}

/// Returns the manifest after the merge, or `base` if none is due.
pub(super) async fn run_if_due(
    tiering: &Tiering,
    leader: &TierLeader,
    base: Confirmed,
    writer: Writer,
) -> Result<Confirmed, TierError> {
    // An earlier release would delete the sources without a delay.
    let is_allowed = tiering.shard.borrow_image().feature_level >= FeatureLevel::V6;
    if !is_allowed || !leader.is_active() || leader.drain_end.get().is_some() {
        return Ok(base);
    }
    let (backoff, version) = (&leader.merge_backoff, base.value.version);
    let permit = tiering.state().merges.try_acquire(1);
    if permit.is_none() || version < backoff.retry_version.get() {
        return Ok(base);
    }
    let limits = RetentionLimits::of(&leader.replica.log.config());
    let fits =
        |limit: Option<u64>, used| limit.is_none_or(|limit| used <= limit / RETAINED_EXTENTS_MIN);
    let fits_retention = |bytes, ms| fits(limits.bytes, bytes) && fits(limits.ms, ms);
    let from = leader.state().log_start.max(backoff.from.get());
    let Some(merge) = Merge::find(&leader.remote, &base, from, fits_retention)? else {
        return Ok(base);
    };
    leader.sweeper.request(merge.first_version());
    let uploads = tiering.bucket().options()?.merged_extents as u64;
    backoff.retry_version.set(version + uploads);
    let outcome = merge.run(writer, || leader.check_current()).await?;
    backoff.from.set(base.value.end);
    match outcome {
        Ok(Some(merged)) => {
            leader.check_current()?;
            tracing::debug!(partition = leader.name(), end = %merged.value.end, "merged small extents");
            leader.on_committed(tiering, &merged);
            leader.first_kept.take();
            Ok(merged)
        }
        Ok(None) => Ok(base),
        Err(hole) => {
            tracing::warn!(partition = leader.name(), %hole, "the bucket has lost uploaded records");
            leader.request_rebuild([Suspect::from(&hole)]);
            Ok(base)
        }
    }
}
