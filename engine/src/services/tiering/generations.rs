//! Keeps saved group offsets from getting ahead of the records that the groups have produced.
//!
//! Nothing says where a group writes its output. A *generation* of offsets therefore comes with the ends that all tiered logs had just
//! after it was read, and is safe to restore once the bucket reaches those ends. The catalog has three generations: one that waits for its
//! uploads, the last one that they have reached, and the one before, for a copy of the bucket that lacks the latest objects.

use super::progress::{self, Progress};
use super::{Tiering, offsets};
use millrace_coord::GROUP_TOPIC;
use millrace_meta::config::tiering::TierSettings;
use millrace_meta::{FeatureLevel, Image, Topic};
use millrace_rt as rt;
use millrace_tier::catalog::CatalogEdit;
use millrace_tier::{TierError, codec};
use millrace_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const USUAL_WAIT_INTERVALS: u32 = 6;
const USUAL_WAIT_MIN: Duration = Duration::from_secs(300);

/// The titles of a generation's sections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Generation {
    pub offsets_prefix: &'static str,
    pub ends: &'static str,
}

impl Generation {
    pub const PENDING: Generation = Generation {
        offsets_prefix: "pending-offsets-",
        ends: "pending-ends",
    };
    /// Below feature level 6 this is the only one, and has no ends.
    pub const UPLOADED: Generation = Generation {
        offsets_prefix: "offsets-",
        ends: "ends",
    };
    pub const EARLIER: Generation = Generation {
        offsets_prefix: "earlier-offsets-",
        ends: "earlier-ends",
    };
    /// Offsets of unknown generations, which a restore has found outside the root.
    pub const SALVAGED_PREFIX: &str = "salvaged-offsets-";

    fn remove(self, edit: &mut CatalogEdit<'_>) {
        edit.retain(|title| title != self.ends && !title.starts_with(self.offsets_prefix));
    }

    fn copy_to(self, to: Generation, edit: &mut CatalogEdit<'_>) {
        to.remove(edit);
        edit.link(|title| match title.strip_prefix(self.offsets_prefix) {
            Some(index) => Some(format!("{}{index}", to.offsets_prefix)),
            None => (title == self.ends).then(|| to.ends.to_owned()),
        });
    }
}

/// Field names are part of the stored format.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LogEnds {
    /// After a restore, other records may have these offsets.
    owner: u32,
    /// By tier ID and partition.
    tiers: BTreeMap<String, Vec<Offset>>,
}

impl LogEnds {
    pub fn of(&self, tier: &str, index: i32) -> Offset {
        let end = self
            .tiers
            .get(tier)
            .and_then(|ends| ends.get(index as usize));
        end.copied().unwrap_or(Offset::ZERO)
    }
}

/// The topics that are uploaded within the interval, with their tier IDs. Waiting for the others could take for ever.
fn prompt_topics(image: &Image) -> impl Iterator<Item = (&Topic, &String)> {
    image.tiers.topics.iter().filter_map(|(id, tier)| {
        let topic: &Topic = image.topic_by_id(*id)?;
        let settings = TierSettings::of(&topic.config);
        (!settings.is_copy_disabled && settings.copy_lag.is_none()).then_some((topic, &tier.id))
    })
}

async fn read_progress(
    tiering: &Tiering,
    image: &Image,
) -> Result<BTreeMap<PartitionId, Progress>, TierError> {
    let progress = progress::of_cluster(tiering).await;
    for (topic, _) in prompt_topics(image) {
        if let Some(id) = topic.partition_ids().find(|id| !progress.contains_key(id)) {
            return Err(TierError::Cluster(format!(
                "group offsets wait for {}-{}, whose leader is unavailable; see `millrace cluster status`",
                topic.name, id.index
            )));
        }
    }
    Ok(progress)
}

/// Begins the next generation, unless the pending one still waits for uploads. `is_damaged` replaces that one instead.
pub(super) async fn save(
    tiering: &Tiering,
    edit: &mut CatalogEdit<'_>,
    is_damaged: bool,
) -> Result<(), TierError> {
    let image = tiering.shard.image();
    edit.retain(|title| !title.starts_with(Generation::SALVAGED_PREFIX));
    if image.feature_level < FeatureLevel::V6 {
        // After a rollback, nobody would keep the other generations current.
        Generation::PENDING.remove(edit);
        Generation::EARLIER.remove(edit);
        edit.retain(|title| title != Generation::UPLOADED.ends);
        return offsets::save(tiering, edit, Generation::UPLOADED.offsets_prefix).await;
    }
    let progress = match read_progress(tiering, &image).await {
        Err(_) if image.topic(GROUP_TOPIC).is_none() => return Ok(()),
        progress => progress?,
    };
    let pending = edit
        .root()
        .inspect_section::<Option<LogEnds>>(tiering.bucket(), Generation::PENDING.ends)
        .await?;
    match pending {
        Ok(Some(ends)) if ends.owner == image.tiers.owner && !is_damaged => {
            // An unclean election may have shortened a log.
            let is_uploaded = |id: PartitionId, tier: &str| {
                progress[&id].uploaded >= ends.of(tier, id.index).min(progress[&id].log_end)
            };
            let behind = prompt_topics(&image)
                .find_map(|(topic, tier)| topic.partition_ids().find(|id| !is_uploaded(*id, tier)));
            if let Some(partition) = behind {
                return keep_waiting(tiering, &image, partition);
            }
            Generation::UPLOADED.copy_to(Generation::EARLIER, edit);
            Generation::PENDING.copy_to(Generation::UPLOADED, edit);
        }
        Ok(_) | Err(_) => edit.retain(|title| title != Generation::PENDING.ends),
    }
    tiering.state().offsets_waiting_since.take();
    let exported = offsets::save(tiering, edit, Generation::PENDING.offsets_prefix).await;
    let ended = save_ends(tiering, edit).await;
    // New offsets must not be stored with old ends.
    edit.retain(|title| ended.is_ok() || title != Generation::PENDING.ends);
    exported.and(ended)
}

/// Fails once `partition` has held back the offsets of all groups for unusually long.
fn keep_waiting(tiering: &Tiering, image: &Image, partition: PartitionId) -> Result<(), TierError> {
    let since = &tiering.state().offsets_waiting_since;
    let began = since.get().unwrap_or(rt::now());
    since.set(Some(began));
    let usual = (USUAL_WAIT_INTERVALS * tiering.bucket().options()?.interval).max(USUAL_WAIT_MIN);
    if rt::now() - began <= usual || image.topic(GROUP_TOPIC).is_none() {
        return Ok(());
    }
    Err(TierError::Cluster(format!(
        "group offsets have waited over {} minutes for the uploads of {}; check it for an open transaction or an upload backlog",
        usual.as_secs() / 60,
        image.partition_name(partition)
    )))
}

async fn save_ends(tiering: &Tiering, edit: &mut CatalogEdit<'_>) -> Result<(), TierError> {
    let image = tiering.shard.image();
    let progress = read_progress(tiering, &image).await?;
    let tiers = prompt_topics(&image).map(|(topic, tier)| {
        (
            tier.clone(),
            topic
                .partition_ids()
                .map(|id| progress[&id].log_end)
                .collect(),
        )
    });
    let ends = LogEnds {
        owner: image.tiers.owner,
        tiers: tiers.collect(),
    };
    edit.set(Generation::PENDING.ends, Some(codec::encode(&ends)))
        .await
}
