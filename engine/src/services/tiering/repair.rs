//! Reads a leader's manifest, and rebuilds it where it disagrees with the cluster or with the objects.

use super::leader::TierLeader;
use super::reconcile::{self, Relation};
use super::{Tiering, ownership, uploaded};
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_meta::FeatureLevel;
use millrace_tier::manifest::{Manifest, Writer};
use millrace_tier::{Confirmed, Depth, Hole, Rebuild, Survey, Suspect, TierError};
use millrace_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// Tells a partition's leader what a verification has found. Needs feature level 6.
#[derive(Serialize, Deserialize)]
pub(super) struct RequestRebuild {
    pub partition: PartitionId,
    pub suspects: Vec<Suspect>,
}

impl Rpc for RequestRebuild {
    const NAME: &'static str = "tier-rebuild";
    /// Whether this node leads the partition.
    type Response = bool;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.partition)
    }

    async fn handle(self, shard: Rc<Shard>) -> bool {
        let tiering = shard.tiering();
        let leader = tiering
            .state()
            .leaders
            .borrow()
            .get(&self.partition)
            .cloned();
        leader
            .inspect(|leader| leader.request_rebuild(self.suspects))
            .is_some()
    }
}

/// Returns a manifest that has every extent that the cluster needs and the bucket has. The leader reports the rest as holes.
pub(super) async fn read_manifest(
    tiering: &Tiering,
    leader: &TierLeader,
    writer: Writer,
) -> Result<Confirmed, TierError> {
    if tiering.bucket().is_read_only() {
        // The remembered manifest may exist only here, and would hide the owner's.
        leader.remote.unload();
        return rebuild(tiering, leader, writer, "the bucket is read-only").await;
    }
    let read = if leader.state().has_manifest {
        leader.remote.refresh().await
    } else {
        leader.remote.open(writer, first_upload(leader)).await
    };
    leader.check_current()?;
    let cause = match read {
        Ok(manifest) => {
            leader.remote.check_writer(&manifest.value, writer)?;
            match disagreement(tiering, leader, &manifest.value).await? {
                Some(cause) => cause,
                None => return Ok(manifest),
            }
        }
        Err(error) if error.lost_object().is_some() => {
            "the manifest was missing, corrupt or replaced by an older one"
        }
        Err(error) => return Err(error),
    };
    rebuild(tiering, leader, writer, cause).await
}

/// The lowest offset that the leader can still upload.
fn first_upload(leader: &TierLeader) -> Offset {
    let log = leader.replica.log.summary();
    log.log_start
        .max(log.requested_log_start)
        .max(leader.state().log_start)
}

async fn disagreement(
    tiering: &Tiering,
    leader: &TierLeader,
    manifest: &Manifest,
) -> Result<Option<&'static str>, TierError> {
    if leader.is_rebuild_due(tiering) {
        return Ok(Some("the bucket had lost objects"));
    }
    if leader
        .verified
        .borrow()
        .as_ref()
        .is_some_and(|known| known.value == *manifest)
    {
        return Ok(None);
    }
    let state = leader.state();
    let holes = Hole::in_manifest(manifest, leader.replica.log.log_start());
    Ok(
        if state.has_manifest && manifest.log_start > state.log_start {
            Some("the manifest had dropped records that this cluster has not deleted")
        } else if holes.iter().any(|hole| hole.offsets.end > state.log_start) {
            Some("the manifest lacked uploaded records")
        } else if manifest.version < leader.sweeper.recorded_version()
            || leader.remote.may_be_outdated(manifest).await?
        {
            Some("the manifest lacked the latest upload")
        } else {
            None
        },
    )
}

async fn rebuild(
    tiering: &Tiering,
    leader: &TierLeader,
    writer: Writer,
    cause: &str,
) -> Result<Confirmed, TierError> {
    // Local retention continues during an outage, but not while the manifest is in doubt.
    leader.verified.take();
    uploaded::void(tiering, leader).await?;
    let _permit = tiering.state().repairs.acquire(1).await;
    let suspects = leader.begin_rebuild();
    let mut survey = Survey::take(&leader.remote, Depth::Listing).await?;
    for suspect in &suspects {
        survey.recheck(suspect).await?;
    }
    let (state, local_start) = (leader.state(), first_upload(leader));
    let rebuild = Rebuild::begin(
        survey,
        state.has_manifest.then_some(state.log_start),
        local_start,
    )
    .await?;
    let draft = draft(tiering, leader, &rebuild, local_start).await?;
    let holes = rebuild.holes(&draft);
    let unchanged = rebuild
        .unchanged(&draft)
        .filter(|stored| stored.value.version >= leader.sweeper.recorded_version());
    let manifest = if tiering.bucket().is_read_only() && unchanged.is_none() {
        rebuild.commit(draft, writer).await?
    } else if let Some(stored) = unchanged {
        leader.remote.accept(stored)
    } else {
        check_level(tiering, &rebuild, &draft)?;
        // A lost manifest fences nobody, and a changed one may be the work of the bucket's next owner.
        ownership::confirm(tiering, writer.owner).await?;
        leader.sweeper.start_over(tiering, leader).await?;
        let manifest = rebuild.commit(draft, writer).await?;
        let Manifest { log_start, end, .. } = manifest.value;
        tracing::info!(partition = leader.name(), %log_start, %end, cause, "rebuilt a manifest from the objects in the bucket");
        manifest
    };
    leader.on_rebuilt(holes);
    Ok(manifest)
}

/// Below feature level 6 the next leader may be of a release that deletes every unreferenced object at once.
pub(super) fn check_level(
    tiering: &Tiering,
    rebuild: &Rebuild<'_>,
    draft: &Manifest,
) -> Result<(), TierError> {
    let is_safe =
        tiering.shard.image().feature_level >= FeatureLevel::V6 || tiering.bucket().is_read_only();
    if is_safe || !rebuild.exposes_objects(draft) {
        return Ok(());
    }
    Err(TierError::cluster(
        "the bucket lacks objects, and rebuilding the manifest without them needs feature level 6; put them back, or finalize the upgrade",
    ))
}

/// Chooses how much of the bucket the manifest references. Whatever it leaves out is on disk, and is uploaded again.
async fn draft(
    tiering: &Tiering,
    leader: &TierLeader,
    rebuild: &Rebuild<'_>,
    local_start: Offset,
) -> Result<Manifest, TierError> {
    let continues = async |manifest: &Manifest| {
        reconcile::compare(tiering, leader, manifest)
            .await
            .map(|relation| relation == Relation::Continues)
    };
    // The owner of a read-only bucket goes on uploading.
    if tiering.bucket().is_read_only() && !leader.replica.awaits_bucket() {
        let mut draft = rebuild.draft(local_start).await?;
        // It may also have merged those uploads with earlier ones.
        if let Some(last) = draft
            .extents
            .last_mut()
            .filter(|last| last.end > local_start)
        {
            (last.end, draft.end) = (local_start, local_start);
        }
        return Ok(draft);
    }
    let mut draft = rebuild.draft(Offset::MAX).await?;
    // The disk cannot replace an extent that begins below the local start.
    let last_needed = draft
        .extents
        .iter()
        .rfind(|extent| extent.base.max(draft.log_start) < local_start);
    let can_upload = !leader.settings().is_copy_disabled;
    let mut until = rebuild
        .holes_from(last_needed.map_or(local_start, |extent| extent.end.max(local_start)))
        .first()
        .filter(|_| can_upload)
        .map(|hole| hole.offsets.start);
    if !continues(&draft).await? {
        if leader.replica.awaits_bucket() {
            return Ok(draft);
        }
        // The last upload may be that of a leader which an unclean election has deposed. Any other difference is for an operator.
        let stored = rebuild
            .survey()
            .stored()
            .map_or(Offset::ZERO, |stored| stored.value.end);
        let last = draft
            .extents
            .last()
            .map(|last| last.base)
            .filter(|base| *base >= stored.max(local_start));
        let last = last.ok_or(TierError::Diverged(draft.end))?;
        until = Some(until.map_or(last, |until| until.min(last)));
    }
    if let Some(until) = until {
        draft = rebuild.draft(until).await?;
        if !continues(&draft).await? {
            return Err(TierError::Diverged(draft.end));
        }
    }
    // The log may know more epochs than the last blocks show.
    let mut epochs = leader.replica.log.checkpoint_state().epochs;
    epochs.retain(|(_, start)| *start < draft.end);
    if draft.last_crc.is_some() && epochs.len() >= draft.epochs.len() {
        draft.epochs = epochs;
    }
    Ok(draft)
}
