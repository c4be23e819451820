//! Saves the catalog from the controller: soon after a change of the metadata or the schemas, and periodically with the group offsets.
//! In between it renews the root's token.

use super::ownership::{self, Ownership, RENEWAL_INTERVAL};
use super::saved_metadata::{self, SavedMetadata};
use super::{Tiering, generations, schemas};
use millrace_meta::Command;
use millrace_meta::tiers::TierChange;
use millrace_rt::{self as rt, Mono};
use millrace_tier::catalog::{CatalogEdit, Root};
use millrace_tier::{TierError, codec};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Replaced sections stay for this many upload intervals, or for the delete delay if that is shorter. A copy of the running bucket then has
/// some version of each.
const SECTION_DELAY_INTERVALS: u32 = 3;

/// What this controller has saved.
struct Saved {
    root: Root,
    metadata_version: u64,
    schemas: Option<schemas::Version>,
    offsets_at: Option<Mono>,
    renewed_at: Mono,
    /// The root whose dropped sections the next sweep deletes, and since when they have waited.
    unswept: (Root, Mono),
}

pub(super) async fn run(tiering: Tiering) {
    let (mut saved, mut claim, mut check_at) = (None, None, rt::now());
    loop {
        if !is_in_charge(&tiering) {
            saved = None;
            tiering.state().offsets_waiting_since.take();
            tiering
                .state()
                .catalog_problem
                .record(&tiering, "the catalog", Ok(()));
        } else if rt::now() >= check_at && tiering.state().may_be_copy.get() != Some(true) {
            let outcome = save_if_due(&tiering, &mut saved, &mut claim).await;
            tiering
                .state()
                .catalog_problem
                .record(&tiering, "the catalog", outcome);
            check_at = rt::now() + tiering.period(CHECK_INTERVAL);
        }
        if !tiering.tick().await {
            return;
        }
    }
}

/// Whether this node keeps the catalog. Only on shard 0.
pub(super) fn is_in_charge(tiering: &Tiering) -> bool {
    let image = tiering.shard.image();
    !image.tiers.is_restoring
        && (image.members.len() <= 1 || tiering.shard.metadata().is_controller())
}

/// `claim` has the stored and the new token of the last failed attempt.
async fn save_if_due(
    tiering: &Tiering,
    saved: &mut Option<Saved>,
    claim: &mut Option<(Option<u64>, u64)>,
) -> Result<(), TierError> {
    let schemas = schemas::version(tiering).await;
    let offsets_at = saved
        .as_ref()
        .and_then(|saved| saved.offsets_at)
        .filter(|at| rt::now() - *at < tiering.period(Duration::MAX));
    let has_schemas = saved.as_ref().is_some_and(|saved| {
        saved.schemas.is_some() && saved.schemas.as_ref() == schemas.as_ref().ok()
    });
    let mut is_unchanged = false;
    if let Some(saved) = saved
        .as_mut()
        .filter(|_| has_schemas && offsets_at.is_some())
    {
        let image = tiering.shard.image();
        if saved.metadata_version == image.version
            || saved.root.has_section(
                saved_metadata::SECTION,
                &SavedMetadata::encode(image.clone()).await,
            )
        {
            saved.metadata_version = image.version;
            if rt::now() - saved.renewed_at < tiering.period(RENEWAL_INTERVAL) {
                return Ok(());
            }
            is_unchanged = true;
        }
    }
    let base = match ownership::check(tiering).await? {
        Ownership::Unclaimed => None,
        Ownership::Owned(_) if tiering.state().owner.get().is_none() => return Ok(()),
        Ownership::Owned(root) => Some(root),
        // Every shard reports these.
        Ownership::Foreign(_) | Ownership::Lost | Ownership::Orphaned => return Ok(()),
    };
    let has_schemas = has_schemas
        && base.as_ref().map(|base| &base.value) == saved.as_ref().map(|saved| &saved.root);
    let seen = base.as_ref().map(|root| root.value.token);
    // A retry keeps its token, so that failed attempts cannot displace one whose write is merely delayed.
    claim.take_if(|(earlier, _)| *earlier != seen);
    let (_, token) = *claim.get_or_insert_with(|| (seen, rt::random_u64()));
    tiering
        .propose(Command::ChangeTiers(TierChange::Claim { seen, token }))
        .await?;
    // Taken after the claim, so that it is at least as new as the metadata in `base`.
    let image = tiering.shard.image();
    if image.tiers.is_restoring {
        return Ok(());
    }
    let mut edit = CatalogEdit::new(tiering.bucket(), base);
    if let Some(saved) = saved.as_mut().filter(|_| is_unchanged && has_schemas) {
        saved.root = edit.renew(token).await?;
        (saved.renewed_at, *claim) = (rt::now(), None);
        return Ok(());
    }
    let has_lost_sections = edit.forget_missing().await?;
    if has_lost_sections {
        tracing::warn!("objects of the catalog were deleted from the bucket; writing them again");
    }
    edit.set(
        saved_metadata::SECTION,
        Some(SavedMetadata::encode(image.clone()).await),
    )
    .await?;
    // A section whose partition is offline keeps its content, and does not hold up the others.
    let schemas = async {
        let version = schemas?;
        if !has_schemas || has_lost_sections {
            edit.set(
                schemas::SECTION,
                Some(codec::encode(&schemas::read(tiering).await?)),
            )
            .await?;
        }
        Ok(version)
    }
    .await;
    let offsets_at = match offsets_at.filter(|_| !has_lost_sections) {
        Some(at) => Ok(at),
        None => generations::save(tiering, &mut edit, has_lost_sections)
            .await
            .map(|()| rt::now()),
    };
    let root = edit.commit(image.tiers.owner, token).await?;
    *claim = None;
    tiering.state().claimed.notify_all();
    tiering
        .state()
        .purgeable
        .replace(image.tiers.deleted.keys().cloned().collect());
    let mut unswept = saved
        .take()
        .map_or_else(|| (root.clone(), rt::now()), |saved| saved.unswept);
    let swept = sweep_if_due(tiering, &root, &mut unswept).await;
    *saved = Some(Saved {
        renewed_at: rt::now(),
        unswept,
        root,
        metadata_version: image.version,
        schemas: schemas.clone().ok(),
        offsets_at: offsets_at.clone().ok(),
    });
    schemas.and(offsets_at).and(swept)
}

async fn sweep_if_due(
    tiering: &Tiering,
    root: &Root,
    unswept: &mut (Root, Mono),
) -> Result<(), TierError> {
    let (bucket, (earlier, since)) = (tiering.bucket(), &*unswept);
    let delay = tiering
        .delete_delay()
        .min(SECTION_DELAY_INTERVALS * bucket.options()?.interval);
    if rt::now() - *since >= delay {
        root.sweep_as_of(bucket, if delay.is_zero() { root } else { earlier })
            .await?;
        *unswept = (root.clone(), rt::now());
    }
    Ok(())
}
