//! The replicated state of tiered storage, from feature level 5 on. Extents are listed only in the bucket.

use super::config::tiering::{self, ENABLE};
use super::edit::PartitionEdits;
use super::internal_topics::InternalTopic;
use super::limits::TIERS_MAX;
use super::quorum_recovery::{LEADER_EPOCH_GAP, PRODUCER_ID_GAP, SCHEMA_ID_GAP};
use super::schema_ids::ReservedSchemaIds;
use super::{ApplyError, ConfigError, FeatureLevel, Image, Outcome, Topic};
use millrace_tier::Deletion;
use millrace_tier::manifest::Manifest;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const TOKENS_MAX: usize = 64;

/// Stored as a tuple, which keeps snapshots of many partitions small.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredPartition", into = "StoredPartition")]
pub struct PartitionTier {
    /// The log start offset over both tiers.
    pub log_start: Offset,
    /// The last leader epoch in which the log was made to continue the bucket.
    pub reconciled: LeaderEpoch,
    pub has_manifest: bool,
}

type StoredPartition = (Offset, LeaderEpoch, bool);

impl From<StoredPartition> for PartitionTier {
    fn from((log_start, reconciled, has_manifest): StoredPartition) -> PartitionTier {
        PartitionTier {
            log_start,
            reconciled,
            has_manifest,
        }
    }
}

impl From<PartitionTier> for StoredPartition {
    fn from(tier: PartitionTier) -> StoredPartition {
        (tier.log_start, tier.reconciled, tier.has_manifest)
    }
}

impl PartitionTier {
    pub const NEW: PartitionTier = PartitionTier {
        log_start: Offset::ZERO,
        reconciled: LeaderEpoch::NONE,
        has_manifest: false,
    };

    /// Every field only grows.
    pub fn merge(self, other: PartitionTier) -> PartitionTier {
        PartitionTier {
            log_start: self.log_start.max(other.log_start),
            reconciled: self.reconciled.max(other.reconciled),
            has_manifest: self.has_manifest || other.has_manifest,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicTier {
    /// The tier ID.
    pub id: String,
    /// Lacks added partitions until their first change.
    partitions: Vec<PartitionTier>,
    /// By partition, from feature level 6 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    deletions: Vec<Option<RecordedDeletion>>,
    /// By partition, from feature level 6 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    uploaded: Vec<Option<UploadedEnd>>,
}

/// The end of a manifest, and what a log that continues it has there. Field names are part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UploadedEnd {
    pub end: Offset,
    /// Of the batch before `end`.
    pub epoch: LeaderEpoch,
    pub crc: Option<u32>,
    /// The time from which retention counts for the newest extent.
    pub newest_ms: i64,
}

impl UploadedEnd {
    pub fn of(manifest: &Manifest) -> UploadedEnd {
        let entries = manifest.pages.iter().chain(&manifest.extents);
        UploadedEnd {
            end: manifest.end,
            epoch: manifest.epoch_at(manifest.end - 1),
            crc: manifest.last_crc,
            newest_ms: entries.map(|entry| entry.newest_ms).max().unwrap_or(0),
        }
    }
}

/// With the wall-clock time from which its delay counts.
pub type RecordedDeletion = (Deletion, i64);

impl TopicTier {
    pub fn deletion(&self, index: i32) -> Option<RecordedDeletion> {
        *self.deletions.get(index as usize)?
    }

    pub fn uploaded(&self, index: i32) -> Option<UploadedEnd> {
        *self.uploaded.get(index as usize)?
    }

    pub fn partition(&self, index: i32) -> PartitionTier {
        self.partitions
            .get(index as usize)
            .copied()
            .unwrap_or(PartitionTier::NEW)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tiers {
    /// Grows with each restore.
    pub owner: u32,
    /// The last token that was seen in the bucket's root, and those that may have replaced it. Empty while the cluster has had no bucket.
    pub tokens: Vec<u64>,
    pub is_restoring: bool,
    #[serde(with = "as_pairs")]
    pub topics: BTreeMap<TopicId, Arc<TopicTier>>,
    /// The tier IDs to purge, each a sweep interval after the given wall-clock time. Without one, the purge is yet to be scheduled.
    pub deleted: BTreeMap<String, Option<i64>>,
}

mod as_pairs {
    use super::{Arc, BTreeMap, Deserialize, TopicId, TopicTier};
    use serde::{Deserializer, Serializer};

    type Topics = BTreeMap<TopicId, Arc<TopicTier>>;

    pub fn serialize<S: Serializer>(topics: &Topics, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(topics.iter().map(|(id, tier)| (id, &**tier)))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Topics, D::Error> {
        let pairs = Vec::<(TopicId, TopicTier)>::deserialize(deserializer)?;
        Ok(pairs
            .into_iter()
            .map(|(id, tier)| (id, Arc::new(tier)))
            .collect())
    }
}

impl Tiers {
    pub(super) fn is_default(&self) -> bool {
        *self == Tiers::default()
    }

    pub(super) fn is_within_limits(&self) -> bool {
        self.topics.len() + self.deleted.len() <= TIERS_MAX && self.tokens.len() <= TOKENS_MAX
    }

    /// Whether any record may be only in the bucket.
    pub fn has_manifests(&self) -> bool {
        self.topics.values().any(|topic| {
            topic
                .partitions
                .iter()
                .any(|partition| partition.has_manifest)
        })
    }

    /// The topic of `partition`, unless the leader epoch or the tier ID has changed.
    fn led_topic(
        &mut self,
        image: &Image,
        partition: PartitionId,
        tier: &str,
        leader_epoch: LeaderEpoch,
    ) -> Option<&mut TopicTier> {
        let is_current = image.partition(partition)?.leader_epoch == leader_epoch;
        let topic = self.topics.get_mut(&partition.topic)?;
        (is_current && topic.id == tier).then(|| Arc::make_mut(topic))
    }

    fn add_token(&mut self, token: u64) {
        if !self.tokens.contains(&token) {
            if self.tokens.len() == TOKENS_MAX {
                self.tokens.remove(1);
            }
            self.tokens.push(token);
        }
    }
}

/// Names are part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum TierChange {
    /// Announces the token of the root that is to replace the one with `seen`.
    Claim { seen: Option<u64>, token: u64 },
    /// Merges a leader's state. Ignored after a change of the leader epoch or the tier ID.
    Advance {
        partition: PartitionId,
        tier: String,
        leader_epoch: LeaderEpoch,
        to: PartitionTier,
    },
    /// Replaces a partition's pending deletion. Ignored like `Advance`. Needs feature level 6.
    RecordDeletion {
        partition: PartitionId,
        tier: String,
        leader_epoch: LeaderEpoch,
        deletion: Option<RecordedDeletion>,
    },
    /// Replaces the end that a partition's uploads are known to have reached. Ignored like `Advance`. Needs feature level 6.
    RecordUpload {
        partition: PartitionId,
        tier: String,
        leader_epoch: LeaderEpoch,
        uploaded: Option<UploadedEnd>,
    },
    /// Schedules the next purge of a deleted tier, or with `None` forgets the tier.
    Purged { tier: String, at_ms: Option<i64> },
    /// Makes a partition continue from the bucket.
    Supersede { partition: PartitionId },
    BeginRestore {
        owner: u32,
        token: u64,
        next_producer_id: i64,
        schema_ids: ReservedSchemaIds,
    },
    /// Gives a topic the tier ID of the lost cluster. `partitions` has the log start and the leader epoch of each manifest.
    Adopt {
        owner: u32,
        topic: TopicId,
        tier: String,
        partitions: Vec<(Offset, LeaderEpoch)>,
    },
    /// `deleted` has the tier IDs that the lost cluster had yet to purge.
    EndRestore { owner: u32, deleted: Vec<String> },
}

pub(super) fn apply(image: &mut Image, change: &TierChange) -> Result<Outcome, ApplyError> {
    if image.feature_level < FeatureLevel::V5 {
        // The outcome on a release without tiered storage.
        return Err(ApplyError::UnknownTopic(TopicId::NIL));
    }
    let mut tiers = Tiers::clone(&image.tiers);
    let require = |holds: bool| {
        holds.then_some(()).ok_or_else(|| {
            ApplyError::Operation(
                "Another node has changed the catalog, or begun a restore.".into(),
            )
        })
    };
    match change.clone() {
        TierChange::Claim { seen, token } => {
            let at = seen.map_or(Some(0), |seen| {
                tiers.tokens.iter().position(|known| *known == seen)
            });
            require(at.is_some() && !tiers.is_restoring)?;
            tiers.tokens.drain(..at.unwrap_or(0));
            tiers.add_token(token);
        }
        TierChange::Advance {
            partition,
            tier,
            leader_epoch,
            to,
        } => {
            if let Some(topic) = tiers.led_topic(image, partition, &tier, leader_epoch) {
                let (all, index) = (&mut topic.partitions, partition.index as usize);
                all.resize(all.len().max(index + 1), PartitionTier::NEW);
                all[index] = all[index].merge(to);
            }
        }
        TierChange::RecordDeletion {
            partition,
            tier,
            leader_epoch,
            deletion,
        } => {
            image.require_level(FeatureLevel::V6)?;
            if let Some(topic) = tiers.led_topic(image, partition, &tier, leader_epoch) {
                let (all, index) = (&mut topic.deletions, partition.index as usize);
                all.resize(all.len().max(index + 1), None);
                all[index] = deletion;
            }
        }
        TierChange::RecordUpload {
            partition,
            tier,
            leader_epoch,
            uploaded,
        } => {
            image.require_level(FeatureLevel::V6)?;
            if let Some(topic) = tiers.led_topic(image, partition, &tier, leader_epoch) {
                let (all, index) = (&mut topic.uploaded, partition.index as usize);
                all.resize(all.len().max(index + 1), None);
                all[index] = uploaded;
            }
        }
        TierChange::Purged { tier, at_ms } => {
            if tiers.deleted.remove(&tier).is_some() && at_ms.is_some() {
                tiers.deleted.insert(tier, at_ms);
            }
        }
        TierChange::Supersede { partition } => {
            supersede(image, [(partition, LeaderEpoch::FIRST)].into_iter())
        }
        TierChange::BeginRestore {
            owner,
            token,
            next_producer_id,
            mut schema_ids,
        } => {
            require(owner > tiers.owner)?;
            (tiers.owner, tiers.is_restoring) = (owner, true);
            tiers.add_token(token);
            image.next_producer_id = image
                .next_producer_id
                .max(next_producer_id.saturating_add(PRODUCER_ID_GAP));
            schema_ids.skip(SCHEMA_ID_GAP);
            Arc::make_mut(&mut image.schema_ids).merge(&schema_ids);
        }
        TierChange::Adopt {
            owner,
            topic,
            tier,
            partitions,
        } => {
            require(
                tiers.is_restoring && owner == tiers.owner && tiers.topics.contains_key(&topic),
            )?;
            let known = tiers.topics.remove(&topic).filter(|known| known.id == tier);
            let adopted = partitions
                .iter()
                .zip(0..)
                .map(|(&(start, _), index)| PartitionTier {
                    log_start: known
                        .as_ref()
                        .map_or(start, |known| known.partition(index).log_start.max(start)),
                    has_manifest: true,
                    ..PartitionTier::NEW
                });
            tiers.deleted.remove(&tier);
            tiers.topics.insert(
                topic,
                Arc::new(TopicTier {
                    id: tier,
                    partitions: adopted.collect(),
                    deletions: Vec::new(),
                    uploaded: Vec::new(),
                }),
            );
            supersede(
                image,
                partitions
                    .iter()
                    .zip(0..)
                    .map(|((_, epoch), index)| (PartitionId::new(topic, index), *epoch)),
            );
        }
        TierChange::EndRestore { owner, deleted } => {
            require(owner == tiers.owner)?;
            if std::mem::take(&mut tiers.is_restoring) {
                bump_leader_epochs(image);
            }
            let room = TIERS_MAX - tiers.topics.len() - tiers.deleted.len();
            let unused = deleted
                .into_iter()
                .filter(|id| tiers.topics.values().all(|topic| topic.id != *id));
            tiers.deleted.extend(unused.take(room).map(|id| (id, None)));
        }
    }
    image.tiers = Arc::new(tiers);
    Ok(Outcome::Done)
}

/// Makes the followers of all tiered partitions subscribe again: a leader drops its subscriptions when it becomes idle.
fn bump_leader_epochs(image: &mut Image) {
    let mut edits = PartitionEdits::default();
    for id in image
        .tiers
        .topics
        .keys()
        .filter_map(|id| image.topic_by_id(*id))
        .flat_map(|topic| topic.partition_ids())
    {
        let meta = edits.get_mut(image, id).expect("the partition exists");
        meta.leader_epoch = LeaderEpoch(meta.leader_epoch.0.saturating_add(1));
        meta.version = meta.version.wrapping_add(1);
    }
    edits.commit(image);
}

/// Begins a leader epoch far above the given one, as if by an unclean election.
fn supersede(image: &mut Image, partitions: impl Iterator<Item = (PartitionId, LeaderEpoch)>) {
    let mut edits = PartitionEdits::default();
    for (id, used) in partitions {
        let Some(meta) = edits.get_mut(image, id) else {
            continue;
        };
        meta.leader_epoch = LeaderEpoch(
            meta.leader_epoch
                .max(used)
                .0
                .saturating_add(LEADER_EPOCH_GAP),
        );
        meta.unclean = meta.leader_epoch;
        meta.version = meta.version.wrapping_add(1);
        // Only one replica is reconciled, so no other may be elected before it has followed that one.
        meta.isr
            .retain(|node| *node == meta.leader || meta.leader == NodeId::NONE);
        meta.isr.truncate(1);
    }
    edits.commit(image);
}

/// Validates the settings of a topic that is about to be stored, and enables or disables its tiering.
pub(super) fn configure(image: &mut Image, topic: &Topic) -> Result<(), ApplyError> {
    let is_tiered = image.tiers.topics.contains_key(&topic.id);
    if !topic.config.remote_storage_enable {
        if is_tiered {
            tiering::check_disabling(&topic.overrides)?;
            delete(image, topic.id);
        }
        return Ok(());
    }
    image.require_level(FeatureLevel::V5)?;
    let reject = |reason: &str| {
        Err(ConfigError::Invalid {
            name: ENABLE.into(),
            value: "true".into(),
            reason: reason.into(),
        }
        .into())
    };
    if image.tiers.tokens.is_empty() {
        return reject(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage.",
        );
    }
    if topic.internal || InternalTopic::named(&topic.name).is_some() {
        return reject("An internal topic cannot be tiered.");
    }
    tiering::check_enabled(&topic.overrides)?;
    if is_tiered {
        return Ok(());
    }
    if image.tiers.topics.len() + image.tiers.deleted.len() >= TIERS_MAX {
        return Err(ApplyError::Limit {
            what: "The number of tiered topics, with deleted ones that await their purge,",
            max: TIERS_MAX,
        });
    }
    // A restored cluster repeats metadata versions, but has another owner.
    let id = format!(
        "{:032x}-{}-{}",
        u128::from_be_bytes(topic.id.0),
        image.tiers.owner,
        image.version
    );
    let partitions = topic.partitions.iter().map(|meta| PartitionTier {
        reconciled: meta.unclean,
        ..PartitionTier::NEW
    });
    Arc::make_mut(&mut image.tiers).topics.insert(
        topic.id,
        Arc::new(TopicTier {
            id,
            partitions: partitions.collect(),
            deletions: Vec::new(),
            uploaded: Vec::new(),
        }),
    );
    Ok(())
}

/// Queues a topic's objects for deletion, if it has any.
pub(super) fn delete(image: &mut Image, topic: TopicId) {
    if let Some(id) = image.tiers.topics.get(&topic).map(|tier| tier.id.clone()) {
        let tiers = Arc::make_mut(&mut image.tiers);
        tiers.topics.remove(&topic);
        tiers.deleted.insert(id, None);
    }
}
