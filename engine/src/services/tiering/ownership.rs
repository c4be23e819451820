//! Checks on each shard that the bucket belongs to this cluster, and not to a copy of it or to its successor.

use super::{Tiering, TICK};
use crate::meta::FeatureLevel;
use crate::rt::{self, Class};
use crate::tier::bucket::Stored;
use crate::tier::catalog::{Root, ROOT_KEY};
use crate::tier::{RemoteLog, TierError};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const FIRST_CHECK_WAIT: Duration = Duration::from_secs(2);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const FOREIGN: &str = "the bucket belongs to another cluster, or to a newer copy of this one, so nothing is uploaded and no topic is auto-created. If that cluster is lost, run \
                       `millrace tier restore`; otherwise give this one its own --tier-url";
const LOST: &str = "the bucket has no catalog, although this cluster has written one. Check --tier-url; if only the object `cluster` was deleted, \
                    `millrace tier restore` writes it again";

pub(super) const ORPHANED: &str = "the bucket has the records of another cluster, but lacks the object `cluster`. Put that back from a backup or \
                                   an earlier version, or use another --tier-url";

pub(super) enum Ownership {
    Unclaimed,
    Owned(Stored<Root>),
    Foreign(Stored<Root>),
    /// There is no root, but this cluster depends on the bucket.
    Lost,
    /// There is no root, but another cluster has left records. A claim would delete the rest of its catalog.
    Orphaned,
}

pub(super) async fn has_records(tiering: &Tiering) -> Result<bool, TierError> {
    Ok(!tiering
        .bucket()
        .list(RemoteLog::TOPICS_DIRECTORY, "")
        .await?
        .is_empty())
}

pub(super) async fn check(tiering: &Tiering) -> Result<Ownership, TierError> {
    let (shard, bucket) = (&tiering.shard, tiering.bucket());
    let before = shard.image();
    before
        .require_level(FeatureLevel::V5)
        .map_err(TierError::cluster)?;
    let Some(root) = Root::read(bucket).await? else {
        return Ok(if before.tiers.has_manifests() {
            Ownership::Lost
        } else if before.tiers.topics.is_empty()
            && before.tiers.deleted.is_empty()
            && has_records(tiering).await?
        {
            Ownership::Orphaned
        } else {
            Ownership::Unclaimed
        });
    };
    let token = root.value.token;
    if !before.tiers.tokens.contains(&token) {
        shard
            .metadata()
            .catch_up(CATCH_UP_TIMEOUT)
            .await
            .map_err(TierError::cluster)?;
        if !shard.borrow_image().tiers.tokens.contains(&token) {
            // The metadata also forgets a token once the bucket has a newer one.
            return match Root::read(bucket).await? {
                Some(again) if again.value.token == token => Ok(Ownership::Foreign(again)),
                Some(_) | None => Err(TierError::Conflict(ROOT_KEY.into())),
            };
        }
    }
    Ok(Ownership::Owned(root))
}

fn set_stale_copy(tiering: &Tiering, is_stale_copy: bool) {
    if tiering.shard.tier().is_stale_copy.replace(is_stale_copy) != is_stale_copy {
        tiering.update_all();
    }
}

/// An outage of the bucket must not keep a starting node's partitions offline.
async fn serve_unchecked(tiering: Tiering, has_result: Rc<Cell<bool>>) {
    rt::sleep(FIRST_CHECK_WAIT).await;
    if !has_result.get() {
        set_stale_copy(&tiering, false);
    }
}

pub(super) async fn run(tiering: Tiering) {
    let (shard, state, mut has_owned) = (&tiering.shard, tiering.state(), false);
    let has_result = Rc::new(Cell::new(false));
    rt::spawn(
        Class::Background,
        serve_unchecked(tiering.clone(), has_result.clone()),
    );
    while !shard.stopping.get() {
        let claimed = state.claimed.notified();
        // An outage leaves the last result in effect.
        let outcome =
            check(&tiering).await.and_then(|ownership| {
                let tiers = shard.borrow_image().tiers.clone();
                let (root, problem) = match &ownership {
                    Ownership::Unclaimed => (None, None),
                    Ownership::Owned(root) => (Some(&root.value), None),
                    Ownership::Foreign(root) => (Some(&root.value), Some(FOREIGN)),
                    Ownership::Lost => (None, Some(LOST)),
                    Ownership::Orphaned => (None, Some(ORPHANED)),
                };
                state
                    .catalog_written_ms
                    .set(root.map(|root| root.written_ms));
                state.owner.set(root.map(|root| root.owner).filter(|owner| {
                    problem.is_none() && *owner == tiers.owner && !tiers.is_restoring
                }));
                has_owned |= matches!(ownership, Ownership::Owned(_));
                set_stale_copy(
                    &tiering,
                    !has_owned && matches!(ownership, Ownership::Foreign(_)),
                );
                has_result.set(true);
                problem.map_or(Ok(()), |problem| Err(TierError::cluster(problem)))
            });
        let is_unused = outcome == Err(TierError::NotConfigured)
            && shard.borrow_image().tiers.topics.is_empty();
        let is_settled = outcome.is_ok() && state.owner.get().is_some();
        // A root that changes during the check, as in a restore, is no fault.
        if !matches!(outcome, Err(TierError::Conflict(_))) {
            state.bucket_problem.record(
                &tiering,
                "the bucket",
                if is_unused { Ok(()) } else { outcome },
            );
        }
        rt::timeout(
            tiering.period(if is_settled { CHECK_INTERVAL } else { TICK }),
            claimed,
        )
        .await;
    }
}
