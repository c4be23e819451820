//! Deletes the objects of topics that were deleted, or whose tiering was disabled. Runs on the controller.

use super::Tiering;
use super::catalog::is_in_charge;
use millrace_meta::Command;
use millrace_meta::tiers::TierChange;
use millrace_tier::{RemoteLog, TierError};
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
        // A full bucket rejects the catalog until something is deleted.
        let tiers = if tiering.bucket().is_full() {
            tiering
                .shard
                .image()
                .tiers
                .deleted
                .keys()
                .cloned()
                .collect()
        } else {
            state.purgeable.borrow().clone()
        };
        let mut outcome = Ok(());
        for tier in tiers {
            outcome = outcome.and(purge(&tiering, tier).await);
        }
        state
            .purge_problem
            .record(&tiering, "a deleted topic", outcome);
    }
}

/// Waits for the delete delay first. A former leader may still be uploading, so a tier is forgotten only if it is empty again after the sweep interval.
async fn purge(tiering: &Tiering, tier: String) -> Result<(), TierError> {
    let (bucket, directory, mut was_empty) =
        (tiering.bucket(), RemoteLog::directory_of(&tier), true);
    let interval_ms = bucket.options()?.sweep_interval.as_millis() as i64;
    let now_ms = || tiering.shard.peer_board().expiry_wall_ms();
    while is_in_charge(tiering)
        && tiering.state().owner.get().is_some()
        && !tiering.shard.stopping.get()
    {
        let scheduled_ms = match tiering.shard.borrow_image().tiers.deleted.get(&tier) {
            Some(at) if at.is_none_or(|at| now_ms() - at >= interval_ms) => *at,
            Some(_) | None => break,
        };
        let delay_ms = tiering.delete_delay().as_millis() as i64;
        if scheduled_ms.is_none() && delay_ms > 0 {
            // The next sweep is then due after the delay.
            let at_ms = Some(now_ms() + delay_ms - interval_ms);
            return tiering
                .propose(Command::ChangeTiers(TierChange::Purged { tier, at_ms }))
                .await;
        }
        let keys = bucket.list(&directory, "").await?;
        if keys.is_empty() {
            let at_ms = (scheduled_ms.is_none() || !was_empty).then(now_ms);
            return tiering
                .propose(Command::ChangeTiers(TierChange::Purged { tier, at_ms }))
                .await;
        }
        was_empty = false;
        bucket.delete(keys).await?;
    }
    Ok(())
}
