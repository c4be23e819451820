//! Deletes the objects of topics that were deleted, or whose tiering was disabled. Runs on the controller.

use super::catalog::is_in_charge;
use super::Tiering;
use crate::meta::tiers::TierChange;
use crate::rt;
use crate::tier::{RemoteLog, TierError};
use std::time::Duration;

const BACKOFF_MAX: Duration = Duration::from_secs(60);

pub(super) async fn run(tiering: Tiering) {
    let state = tiering.state();
    while tiering.tick().await {
        if state
            .purge_problem
            .is_backing_off(tiering.period(BACKOFF_MAX))
        {
            continue;
        }
        let (tiers, mut outcome) = (state.purgeable.borrow().clone(), Ok(()));
        for tier in tiers {
            outcome = outcome.and(purge(&tiering, tier).await);
        }
        state
            .purge_problem
            .record(&tiering, "a deleted topic", outcome);
    }
}

/// A former leader may still be uploading, so a tier is forgotten only if it is empty again after the sweep interval.
async fn purge(tiering: &Tiering, tier: String) -> Result<(), TierError> {
    let (bucket, directory, mut was_empty) =
        (tiering.bucket(), RemoteLog::directory_of(&tier), true);
    let grace_ms = bucket.options()?.sweep_interval.as_millis() as i64;
    while is_in_charge(tiering)
        && tiering.state().owner.get().is_some()
        && !tiering.shard.stopping.get()
    {
        let emptied_ms = match tiering.shard.borrow_image().tiers.deleted.get(&tier) {
            Some(at) if at.is_none_or(|at| rt::wall_ms() - at >= grace_ms) => *at,
            Some(_) | None => break,
        };
        let keys = bucket.list(&directory, "").await?;
        if keys.is_empty() {
            let at_ms = (emptied_ms.is_none() || !was_empty).then(rt::wall_ms);
            return tiering
                .propose(TierChange::Purged { tier, at_ms }.into_command())
                .await;
        }
        was_empty = false;
        bucket.delete(keys).await?;
    }
    Ok(())
}
