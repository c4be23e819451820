//! Restores topics, and checks the objects of each partition.

use super::{Restore, with_retries};
use crate::services::tiering::repair;
use crate::services::tiering::saved_metadata::{SavedMetadata, SavedTopic, retention_of};
use millrace_meta::tiers::TierChange;
use millrace_meta::{Command, ConfigEdit};
use millrace_rt as rt;
use millrace_tier::manifest::Writer;
use millrace_tier::{Confirmed, Depth, Hole, Rebuild, RemoteLog, Survey, TierError};
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use std::ops::Range;

const CONCURRENT_PARTITIONS: usize = 16;

impl Restore<'_> {
    /// The highest owner in the manifests. A restore writes to all of them, so one of each topic is enough.
    pub(super) async fn last_owner(&self, saved: &SavedMetadata) -> Result<u32, TierError> {
        let mut last = 0;
        for topic in &saved.topics {
            let Some(tier) = &topic.tier else { continue };
            for index in 0..topic.partitions {
                match RemoteLog::new(self.tiering.bucket().clone(), tier, index)
                    .refresh()
                    .await
                {
                    Err(error) if error.lost_object().is_some() => continue,
                    manifest => last = last.max(manifest?.value.writer.owner),
                }
                break;
            }
        }
        Ok(last)
    }

    pub(super) async fn restore_topic(
        &self,
        saved: &SavedTopic,
        owner: u32,
    ) -> Result<(), TierError> {
        with_retries(|| self.create_topic(saved))
            .await
            .map_err(|error| {
                TierError::Cluster(format!("cannot restore topic {}: {error}", saved.name))
            })?;
        let Some(tier) = &saved.tier else {
            return Ok(());
        };
        let (indexes, mut partitions): (Vec<i32>, _) =
            ((0..saved.partitions).collect(), Vec::new());
        for indexes in indexes.chunks(CONCURRENT_PARTITIONS) {
            let restores = indexes
                .iter()
                .map(|index| self.restore_partition(saved, tier, *index, owner));
            for restored in rt::join_all(restores).await {
                partitions.push(restored?);
                self.update_progress(|progress| progress.checked += 1);
            }
        }
        let adopt = Command::ChangeTiers(TierChange::Adopt {
            owner,
            topic: saved.id,
            tier: tier.clone(),
            partitions,
        });
        with_retries(|| self.tiering.propose(adopt.clone())).await
    }

    /// Returns the log start and the last leader epoch.
    async fn restore_partition(
        &self,
        saved: &SavedTopic,
        tier: &str,
        index: i32,
        owner: u32,
    ) -> Result<(Offset, LeaderEpoch), TierError> {
        let (id, name) = (
            PartitionId::new(saved.id, index),
            format!("{}-{index}", saved.name),
        );
        let manifest = match with_retries(|| self.take_manifest(&name, tier, index, owner)).await {
            Err(error) if error.lost_object().is_some() => {
                self.warn_degraded(format!("{name} stays offline: {error}"));
                return Ok((Offset::ZERO, LeaderEpoch::FIRST));
            }
            manifest => manifest?,
        };
        let manifest = &manifest.value;
        let start = self.own_log_start(id, tier).unwrap_or(manifest.log_start);
        if start < manifest.log_start {
            self.warn(format!(
                "{name}: another copy of this cluster has deleted the offsets below {}. Those that the bucket or the disk still has are \
                 served again, or set aside if a gap follows them",
                manifest.log_start
            ));
        }
        self.ends.borrow_mut().insert(id, manifest.end);
        let mut report = self.report.borrow_mut();
        report.partitions += 1;
        report.records += (manifest.end - manifest.log_start) as u64;
        Ok((start, manifest.writer.epoch))
    }

    /// The log start that this cluster has recorded, unless a restore has only just created the topic.
    fn own_log_start(&self, id: PartitionId, tier: &str) -> Option<Offset> {
        let tiers = &self.before.tiers;
        self.before.partition(id)?;
        match tiers.topics.get(&id.topic) {
            Some(own)
                if own.id != tier
                    && tiers.is_restoring
                    && !own.partition(id.index).has_manifest =>
            {
                None
            }
            Some(own) => Some(own.partition(id.index).log_start),
            None => Some(Offset::ZERO),
        }
    }

    /// Makes the manifest match the objects. The swap stops the uploads of the former owner, which may still be running.
    async fn take_manifest(
        &self,
        name: &str,
        tier: &str,
        index: i32,
        owner: u32,
    ) -> Result<Confirmed, TierError> {
        let remote = RemoteLog::new(self.tiering.bucket().clone(), tier, index);
        let survey = Survey::take(&remote, Depth::Listing).await?;
        if let Some(offsets) = survey.left_out() {
            // By a leader's repair, or by an interrupted attempt whose report is lost.
            self.warn_of_lost_end(name, offsets, "an object");
        }
        if let Some(intact) = survey.current().filter(|_| survey.holes().is_empty()) {
            if self.is_read_only {
                return Ok(intact.clone());
            }
            return remote
                .fence(
                    intact,
                    Writer {
                        owner,
                        ..intact.value.writer
                    },
                )
                .await;
        }
        if survey.is_empty() {
            self.warn(format!(
                "{name} has no object in the bucket, so it is empty"
            ));
        } else if survey.stored().is_err() {
            self.warn(format!("{name}: the manifest is missing or corrupt, and is rebuilt; recently deleted records may reappear"));
        }
        let rebuild = Rebuild::begin(survey, None, Offset::ZERO).await?;
        let draft = rebuild.draft(Offset::MAX).await?;
        // Before the swap, whose response may be lost: a retry would find nothing wrong.
        for hole in rebuild.holes_from(draft.log_start) {
            self.warn_of_hole(name, &hole, draft.end);
        }
        repair::check_level(self.tiering, &rebuild, &draft)?;
        let writer = Writer {
            owner,
            ..draft.writer
        };
        rebuild.commit(draft, writer).await
    }

    fn warn_of_hole(&self, name: &str, hole: &Hole, end: Offset) {
        if hole.offsets.start < end {
            return self.warn_degraded(format!(
                "{name}: {hole}. Consumers stop there, unless they are moved to offset {}",
                hole.offsets.end
            ));
        }
        let lost = hole.cause.lost_object().unwrap_or("an index");
        self.warn_of_lost_end(name, end..hole.offsets.end, lost);
    }

    fn warn_of_lost_end(&self, name: &str, offsets: Range<Offset>, lost: &str) {
        self.is_shortened.set(true);
        self.warn_degraded(format!(
            "{name}: offsets {} to {} are not restored, because {lost} is missing or corrupt. New records reuse them", offsets.start, offsets.end - 1
        ));
    }

    async fn create_topic(&self, saved: &SavedTopic) -> Result<(), TierError> {
        let (tiering, image, id, name) = (
            self.tiering,
            self.tiering.shard.image(),
            saved.id,
            &saved.name,
        );
        let (defaults, mut overrides) = (
            retention_of(&image.default_topic_config),
            saved.overrides.clone(),
        );
        // The new cluster's default could otherwise delete what was just restored.
        let mut pinned = saved.retention.clone();
        pinned.retain(|setting, value| {
            !overrides.contains_key(setting) && defaults.get(setting) != Some(value)
        });
        overrides.extend(pinned.clone());
        for (setting, value) in &pinned {
            // Local retention may exceed an inherited limit, but not the topic's own.
            let (local, limit) = (format!("local.{setting}"), value.parse::<u64>().ok());
            overrides.retain(|name, own| {
                *name != local
                    || limit.is_none_or(|limit| own.parse::<u64>().is_ok_and(|own| own <= limit))
            });
        }
        if let Some(existing) = image.topic_by_id(id) {
            if (existing.partitions.len() as i32) < saved.partitions {
                tiering
                    .propose(Command::AddPartitions {
                        id,
                        new_total: saved.partitions,
                        assignment: Vec::new(),
                    })
                    .await?;
            }
            if saved.tier.is_some() {
                tiering
                    .propose(Command::SetTopicConfig {
                        id,
                        edit: ConfigEdit::Replace(overrides.into_iter().collect()),
                    })
                    .await?;
            }
        } else {
            let replication_factor = saved
                .replication_factor
                .min(image.brokers.len().max(image.founders) as i16);
            let (partitions, assignment) = (saved.partitions, Vec::new());
            tiering
                .propose(Command::CreateTopic {
                    id,
                    name: name.clone(),
                    internal: false,
                    partitions,
                    replication_factor,
                    has_automatic_replicas: image.has_automatic_replicas()
                        && replication_factor == image.usual_replicas(),
                    assignment,
                    overrides,
                })
                .await?;
            if replication_factor < saved.replication_factor {
                self.warn(format!("{name} has a replication factor of {replication_factor} instead of {}, for lack of nodes", saved.replication_factor));
            }
            if saved.tier.is_none() {
                self.warn(format!("{name} was not tiered, so it is empty"));
            }
        }
        for (setting, value) in pinned {
            self.warn(format!("{name} now has its own {setting}={value}, which was the default of the lost cluster"));
        }
        Ok(())
    }
}
