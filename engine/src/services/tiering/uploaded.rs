//! Records in the metadata how far a partition is uploaded, so that retention continues after a restart or a failover during an outage.

use super::Tiering;
use super::leader::TierLeader;
use super::reconcile::{self, Relation};
use millrace_meta::tiers::{TierChange, UploadedEnd};
use millrace_meta::{Command, FeatureLevel};
use millrace_tier::TierError;
use millrace_types::Offset;

pub(super) fn recorded(tiering: &Tiering, leader: &TierLeader) -> Option<UploadedEnd> {
    let (image, id) = (tiering.shard.borrow_image(), leader.replica.id);
    let topic = image
        .tiers
        .topics
        .get(&id.topic)
        .filter(|topic| topic.id == leader.tier)?;
    topic.uploaded(id.index)
}

/// The recorded end, while the bucket keeps the leader from reading its manifest, and if the log continues that end.
pub(super) async fn stand_in(
    tiering: &Tiering,
    leader: &TierLeader,
) -> Result<Option<UploadedEnd>, TierError> {
    let (state, bucket) = (tiering.state(), tiering.bucket());
    let may_own = state.owner.get().is_some() || state.may_be_copy.get().is_none();
    let is_needed =
        leader.verified.borrow().is_none() && bucket.is_failing() && !bucket.is_read_only();
    let Some(uploaded) = recorded(tiering, leader).filter(|_| may_own && is_needed) else {
        return Ok(None);
    };
    let relation = reconcile::compare_end(tiering, leader, uploaded).await?;
    Ok(
        (relation == Relation::Continues && recorded(tiering, leader) == Some(uploaded))
            .then_some(uploaded),
    )
}

/// Brings the record up to date, but only when it has fallen a segment behind: each change is a write to the metadata log.
pub(super) async fn record(tiering: &Tiering, leader: &TierLeader) -> Result<(), TierError> {
    let log = &leader.replica.log;
    if leader.is_rebuild_requested() || leader.hole_above(log.log_start()).is_some() {
        return void(tiering, leader).await;
    }
    let Some(manifest) = leader
        .verified
        .borrow()
        .clone()
        .filter(|_| !tiering.bucket().is_read_only())
    else {
        return Ok(());
    };
    let recorded_end = recorded(tiering, leader).map_or(Offset::ZERO, |uploaded| uploaded.end);
    let end = manifest.value.end;
    // A quorum recovery may bring back a record that a rebuild had voided.
    if recorded_end > end || recorded_end < log.segment_base(end).max(log.log_start()).min(end) {
        propose(tiering, leader, Some(UploadedEnd::of(&manifest.value))).await?;
    }
    Ok(())
}

/// Withdraws the record, because the bucket may have lost records below it.
pub(super) async fn void(tiering: &Tiering, leader: &TierLeader) -> Result<(), TierError> {
    if recorded(tiering, leader).is_some() {
        propose(tiering, leader, None).await?;
    }
    Ok(())
}

async fn propose(
    tiering: &Tiering,
    leader: &TierLeader,
    uploaded: Option<UploadedEnd>,
) -> Result<(), TierError> {
    if tiering.shard.borrow_image().feature_level < FeatureLevel::V6 {
        return Ok(());
    }
    let change = TierChange::RecordUpload {
        partition: leader.replica.id,
        tier: leader.tier.clone(),
        leader_epoch: leader.epoch,
        uploaded,
    };
    tiering.propose(Command::ChangeTiers(change)).await
}
