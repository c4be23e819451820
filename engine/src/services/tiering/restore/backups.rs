//! Reconciles the catalog with a cluster that has tiered topics of its own, and may have started from a backup.

use super::Restore;
use crate::services::tiering::progress;
use crate::services::tiering::saved_metadata::{self, SavedMetadata, retention_of};
use millrace_rt as rt;
use millrace_tier::catalog::CatalogEdit;
use millrace_tier::{RemoteLog, TierError};
use millrace_types::{Offset, PartitionId, TopicId};
use std::collections::{BTreeMap, BTreeSet};

const CONCURRENT_MANIFESTS: usize = 16;
/// Leaves room for a suffix in the 249 characters of a topic name.
const NAMESAKE_STEM_MAX: usize = 234;

/// Whether `own` keeps more records than `other`, as values of one of the settings in [`retention_of`].
fn retains_more(own: &str, other: &str) -> bool {
    let limit = |value: &str| match value {
        "delete" => 0,
        _ => value.parse().unwrap_or(u64::MAX),
    };
    limit(own) > limit(other)
}

/// How a cluster relates to a bucket that has lost its root, whose token would have told.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Recency {
    /// The bucket has nothing that the cluster lacks.
    Current,
    /// The bucket has records that the cluster lacks.
    Backup,
    /// The metadata differs, and either side may have the later one.
    Unknown,
}

impl Restore<'_> {
    pub(super) async fn recency(&self) -> Result<Recency, TierError> {
        if self.tiering.state().has_owned.get() {
            return Ok(Recency::Current);
        }
        let (mut edit, title) = (
            CatalogEdit::new(self.tiering.bucket(), None),
            saved_metadata::SECTION,
        );
        let found = edit
            .salvage::<SavedMetadata>(std::iter::once(title.to_owned()))
            .await?;
        let own = SavedMetadata::encode(self.before.clone()).await;
        Ok(if self.is_behind_the_bucket().await? {
            Recency::Backup
        } else if found > 0 && !edit.root().has_section(title, &own) {
            Recency::Unknown
        } else {
            Recency::Current
        })
    }

    /// Whether any manifest reaches beyond its leader's log.
    async fn is_behind_the_bucket(&self) -> Result<bool, TierError> {
        let progress = Vec::from_iter(progress::of_cluster(self.tiering).await);
        for partitions in progress.chunks(CONCURRENT_MANIFESTS) {
            let ends = partitions.iter().map(|(id, _)| self.manifest_end(*id));
            for (end, (_, leader)) in rt::join_all(ends).await.into_iter().zip(partitions) {
                if end? > leader.log_end {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// 0 without a manifest.
    async fn manifest_end(&self, id: PartitionId) -> Result<Offset, TierError> {
        let Some(tier) = self.before.tiers.topics.get(&id.topic) else {
            return Ok(Offset::ZERO);
        };
        let remote = RemoteLog::new(self.tiering.bucket().clone(), &tier.id, id.index);
        match remote.refresh().await {
            Err(error) if error.lost_object().is_some() => Ok(Offset::ZERO),
            manifest => Ok(manifest?.value.end),
        }
    }

    /// This cluster's metadata, with the topics that only a catalog of [unknown](Recency::Unknown) age has. An older catalog must not bring
    /// back a revoked ACL, and the topics of a newer one must not be lost.
    pub(super) fn add_to_own(&self, saved: SavedMetadata) -> SavedMetadata {
        self.warn_degraded(
            "the catalog may be older than this cluster, which keeps its own ACLs, quotas and configs, and gets only the topics that it lacks. \
             If it was started from a backup, repeat the later changes of those settings"
                .into(),
        );
        let (image, mut own) = (&self.before, SavedMetadata::of(&self.before));
        own.next_producer_id = own.next_producer_id.max(saved.next_producer_id);
        own.schema_ids = saved.schema_ids;
        let places: BTreeMap<TopicId, usize> =
            own.topics.iter().map(|topic| topic.id).zip(0..).collect();
        for topic in saved.topics {
            let is_deleted = |tier: &String| image.tiers.deleted.contains_key(tier);
            match places.get(&topic.id).map(|place| &mut own.topics[*place]) {
                _ if topic.tier.as_ref().is_some_and(is_deleted) => {}
                None => own.topics.push(topic),
                // Only the catalog knows of those uploads.
                Some(known) if topic.tier.is_some() && topic.tier != known.tier => *known = topic,
                Some(known) => known.partitions = known.partitions.max(topic.partitions),
            }
        }
        own
    }

    /// In a backup, a topic whose name the catalog has under another ID was deleted and created again later. Both are kept.
    pub(super) fn rename_namesakes(&self, saved: &mut SavedMetadata) {
        let image = &self.before;
        if image.cluster_id != saved.cluster_id || !image.tiers.has_manifests() {
            return;
        }
        let mut names = BTreeSet::from_iter(saved.topics.iter().map(|topic| topic.name.clone()));
        for topic in saved
            .topics
            .iter_mut()
            .filter(|topic| topic.is_name_taken(image))
        {
            let name = topic.name.clone();
            for number in 1.. {
                let suffix = if number > 1 {
                    number.to_string()
                } else {
                    String::new()
                };
                topic.name = format!("{name:.NAMESAKE_STEM_MAX$}.recreated{suffix}");
                if !topic.is_name_taken(image) && names.insert(topic.name.clone()) {
                    break;
                }
            }
            self.warn_degraded(format!(
                "{name} was created again after this backup; the later topic is restored as {}",
                topic.name
            ));
        }
    }

    /// A cluster that was started from a backup keeps what its successor has deleted: topics, and records beyond a shorter retention.
    pub(super) fn keep_own_topics(&self, saved: &mut SavedMetadata) {
        let places: BTreeMap<TopicId, usize> =
            saved.topics.iter().map(|topic| topic.id).zip(0..).collect();
        for own in SavedMetadata::of(&self.before).topics {
            let Some(&place) = places.get(&own.id) else {
                if own.tier.is_some() {
                    self.warn(format!("{} is not in the catalog, and is kept", own.name));
                    saved.topics.push(own);
                }
                continue;
            };
            saved.omit_default_retention();
            let topic = &mut saved.topics[place];
            topic.partitions = topic.partitions.max(own.partitions);
            if topic.tier.is_none() && own.tier.is_some() {
                self.warn(format!(
                    "{} is not tiered in the catalog, and stays tiered",
                    own.name
                ));
                *topic = own;
                continue;
            }
            let replaced = self.before.tiers.topics.get(&own.id).filter(|tier| {
                own.tier != topic.tier
                    && (0..own.partitions).any(|index| tier.partition(index).has_manifest)
            });
            if let Some(replaced) = replaced {
                saved.deleted_tiers.retain(|id| *id != replaced.id);
                self.warn_degraded(format!(
                    "{}: tiering was disabled and enabled again after this backup. The later uploads are restored; the earlier ones are \
                     not served, but those that still exist stay in {}",
                    own.name,
                    RemoteLog::directory_of(&replaced.id)
                ));
            }
            let config = &self
                .before
                .topic_by_id(own.id)
                .expect("it is from that image")
                .config;
            for (setting, value) in retention_of(config) {
                if let Some(other) = topic
                    .retention
                    .get(&setting)
                    .filter(|other| retains_more(&value, other))
                {
                    self.warn(format!(
                        "{} keeps {setting}={value}, although the catalog has {other}",
                        own.name
                    ));
                    // With copying disabled, the two limits have to stay equal.
                    topic.overrides.retain(|name, local| {
                        name.strip_prefix("local.") != Some(&setting) || local != other
                    });
                    topic.overrides.insert(setting, value);
                }
            }
        }
    }
}
