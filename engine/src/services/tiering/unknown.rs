//! Reports the tier IDs that the bucket has and the metadata lacks, as after a quorum recovery. Their objects may be the only copy of
//! records, so they are kept. Runs on the controller.

use super::Tiering;
use super::catalog::is_in_charge;
use millrace_meta::Image;
use millrace_rt as rt;
use millrace_tier::status::PROBLEMS_MAX;
use millrace_tier::store::KEYS_PER_REQUEST_MAX;
use millrace_tier::{RemoteLog, TierError};
use std::collections::BTreeSet;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(3600);

pub(super) async fn run(tiering: Tiering) {
    let Ok(options) = tiering.bucket().options() else {
        return;
    };
    let (state, mut due_at) = (tiering.state(), rt::now());
    while tiering.tick().await {
        if !is_in_charge(&tiering) || state.owner.get().is_none() {
            state.unknown_directories.take();
            due_at = rt::now();
        } else if rt::now() >= due_at {
            due_at = rt::now() + options.sweep_interval;
            match find(&tiering).await {
                Ok(found) => *state.unknown_directories.borrow_mut() = found,
                Err(error) => {
                    tracing::info!(%error, "cannot list the topics in the bucket; retrying later");
                    due_at = due_at.min(rt::now() + RETRY_INTERVAL);
                }
            }
        }
    }
}

async fn find(tiering: &Tiering) -> Result<Vec<String>, TierError> {
    let (mut unknown, mut after) = (Vec::new(), String::new());
    while unknown.len() < PROBLEMS_MAX && !tiering.shard.stopping.get() {
        let before = tiering.shard.image();
        let keys = tiering
            .bucket()
            .list(RemoteLog::TOPICS_DIRECTORY, &after)
            .await?;
        let mut tiers: BTreeSet<&str> = keys.iter().filter_map(|key| tier_of(key)).collect();
        // A tier ID may have been added or forgotten during the request.
        remove_known(&mut tiers, &before);
        remove_known(&mut tiers, &tiering.shard.image());
        unknown.extend(tiers.into_iter().map(RemoteLog::directory_of));
        let Some(last) = keys.get(KEYS_PER_REQUEST_MAX - 1) else {
            break;
        };
        // Skips the rest of the directory: the tilde sorts after every partition number.
        let tier = tier_of(last).ok_or_else(|| {
            TierError::Unavailable(format!(
                "the store listed {last:?}, which is outside the requested directory"
            ))
        })?;
        let directory = RemoteLog::directory_of(tier);
        after = format!("{directory}/~").max(last.clone());
    }
    unknown.dedup();
    unknown.truncate(PROBLEMS_MAX);
    Ok(unknown)
}

fn tier_of(key: &str) -> Option<&str> {
    key.split('/').nth(1)
}

fn remove_known(tiers: &mut BTreeSet<&str>, image: &Image) {
    let live = image.tiers.topics.values().map(|tier| &tier.id);
    for id in live.chain(image.tiers.deleted.keys()) {
        tiers.remove(id.as_str());
    }
}
