//! Restores a cluster from its bucket. Every step can be repeated, and the catalog stays as it is until the last one.

use super::offsets::{self, SavedGroup};
use super::ownership::{self, Ownership};
use super::saved_metadata::{self, retention_of, SavedMetadata, SavedTopic};
use super::schemas::{self, SchemaRecord};
use super::{status, Tiering};
use crate::meta::tiers::TierChange;
use crate::meta::{Command, ConfigEdit};
use crate::rt;
use crate::tier::bucket::Stored;
use crate::tier::catalog::{CatalogEdit, Root};
use crate::tier::manifest::Writer;
use crate::tier::status::RestoreReport;
use crate::tier::{Confirmed, RemoteLog, TierError};
use crate::types::{LeaderEpoch, Offset, PartitionId};
use futures_lite::future::BoxedLocal;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

const ATTEMPTS_MAX: u32 = 7;
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const CONCURRENT_TOPICS: usize = 8;
const CONCURRENT_PARTITIONS: usize = 16;
/// How long the restore waits for the leaders to serve.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(60);

async fn with_retries<T, F: Future<Output = Result<T, TierError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, TierError> {
    let mut attempts = 1;
    loop {
        match Box::pin(attempt()).await {
            Err(error) if attempts < ATTEMPTS_MAX && error != TierError::NotConfigured => {
                tracing::debug!(%error, "a step of the restore failed; retrying")
            }
            outcome => return outcome,
        }
        rt::sleep(BACKOFF_MIN * (1 << attempts)).await;
        attempts += 1;
    }
}

pub(super) fn run(tiering: Tiering) -> BoxedLocal<Result<RestoreReport, String>> {
    Box::pin(async move {
        let restore = Restore {
            tiering: &tiering,
            report: RefCell::default(),
            ends: RefCell::default(),
        };
        match restore.run().await {
            Ok(()) => Ok(restore.report.take()),
            Err(error) if tiering.shard.borrow_image().tiers.is_restoring => Err(format!(
                "{error}. The restore is incomplete: run `millrace tier restore` again"
            )),
            Err(error) => Err(error.to_string()),
        }
    })
}

struct Restore<'a> {
    tiering: &'a Tiering,
    report: RefCell<RestoreReport>,
    /// Where each restored partition ends.
    ends: RefCell<BTreeMap<PartitionId, Offset>>,
}

impl Restore<'_> {
    fn warn(&self, warning: String) {
        tracing::warn!("restore: {warning}");
        self.report.borrow_mut().warn(warning);
    }

    fn warn_degraded(&self, warning: String) {
        self.report.borrow_mut().is_degraded = true;
        self.warn(warning);
    }

    async fn run(&self) -> Result<(), TierError> {
        let tiering = self.tiering;
        let is_restoring = || tiering.shard.borrow_image().tiers.is_restoring;
        match with_retries(|| ownership::check(tiering)).await? {
            Ownership::Unclaimed => return Err(self.empty_bucket()),
            Ownership::Orphaned => return Err(TierError::cluster(ownership::ORPHANED)),
            Ownership::Lost => return self.replace_root().await,
            Ownership::Owned(_) if !is_restoring() => self.supersede_diverged().await?,
            Ownership::Owned(root) | Ownership::Foreign(root) => self.take_over(root).await?,
        }
        self.wait_for_leaders().await;
        Ok(())
    }

    fn empty_bucket(&self) -> TierError {
        match self.tiering.bucket().options() {
            Ok(options) => TierError::Cluster(format!("{} has no catalog of another cluster; --tier-url must be exactly that of the lost one", options.url)),
            Err(error) => error,
        }
    }

    /// The controller adds the sections.
    async fn replace_root(&self) -> Result<(), TierError> {
        let (tiering, token) = (self.tiering, rt::random_u64());
        if !ownership::has_records(tiering).await? {
            return Err(TierError::cluster(
                "the bucket has neither a catalog nor records; check --tier-url",
            ));
        }
        tiering
            .propose(TierChange::Claim { seen: None, token }.into_command())
            .await?;
        let (mut edit, image) = (
            CatalogEdit::new(tiering.bucket(), None),
            tiering.shard.image(),
        );
        edit.set(
            saved_metadata::SECTION,
            Some(SavedMetadata::encode(image.clone()).await),
        )
        .await?;
        edit.commit(image.tiers.owner, token).await?;
        self.report.borrow_mut().was_owner = true;
        self.warn("the catalog was missing, and has been written again".into());
        Ok(())
    }

    async fn supersede_diverged(&self) -> Result<(), TierError> {
        let tiers = self.tiering.shard.borrow_image().tiers.clone();
        // A new cluster claims an empty bucket by itself, also one with a mistyped URL.
        if tiers.owner == 0 && tiers.topics.is_empty() {
            return Err(self.empty_bucket());
        }
        self.report.borrow_mut().was_owner = true;
        let cluster = status::of_cluster(self.tiering).await;
        if cluster.diverged.is_empty() {
            for problem in cluster.status.problems {
                self.warn_degraded(format!("a restore does not repair this: {problem}"));
            }
        }
        for partition in cluster.diverged {
            self.tiering
                .propose(TierChange::Supersede { partition }.into_command())
                .await?;
            self.report.borrow_mut().partitions += 1;
        }
        Ok(())
    }

    async fn take_over(&self, root: Stored<Root>) -> Result<(), TierError> {
        let (tiering, bucket) = (self.tiering, self.tiering.bucket());
        let saved: SavedMetadata =
            with_retries(|| root.value.read_section(bucket, saved_metadata::SECTION)).await?;
        let schemas: Vec<SchemaRecord> =
            with_retries(|| root.value.read_section(bucket, schemas::SECTION)).await?;
        self.check_conflicts(&saved, &schemas).await?;
        let (owner, token) = (
            root.value
                .owner
                .max(tiering.shard.borrow_image().tiers.owner)
                + 1,
            rt::random_u64(),
        );
        tracing::info!(
            cluster = saved.cluster_id,
            topics = saved.topics.len(),
            "restoring from tiered storage"
        );
        let begin = TierChange::BeginRestore {
            owner,
            token,
            next_producer_id: saved.next_producer_id,
            schema_ids: saved.schema_ids.clone(),
        };
        tiering.propose(begin.into_command()).await?;
        let root = CatalogEdit::new(bucket, Some(root))
            .commit(owner, token)
            .await?;
        for command in saved.commands() {
            with_retries(|| tiering.propose(command.clone())).await?;
        }
        for topics in saved.topics.chunks(CONCURRENT_TOPICS) {
            rt::join_all(topics.iter().map(|topic| self.restore_topic(topic, owner)))
                .await
                .into_iter()
                .collect::<Result<(), _>>()?;
        }
        with_retries(|| schemas::restore(tiering, &schemas)).await?;
        for title in root
            .sections
            .keys()
            .filter(|title| title.starts_with(offsets::SECTION_PREFIX))
        {
            for group in
                with_retries(|| root.read_section::<Vec<SavedGroup>>(bucket, title)).await?
            {
                self.restore_group(group).await?;
            }
        }
        let end = TierChange::EndRestore {
            owner,
            deleted: saved.deleted_tiers,
        }
        .into_command();
        with_retries(|| tiering.propose(end.clone())).await?;
        if saved.topics.is_empty() {
            self.warn(
                "the catalog has no topics; check that --tier-url is that of the lost cluster"
                    .into(),
            );
        }
        if saved.users > tiering.shard.borrow_image().users.len() {
            self.warn(format!("the lost cluster had {} SCRAM users; the bucket has no passwords, so create them again", saved.users));
        }
        let mut report = self.report.borrow_mut();
        (report.topics, report.acls, report.schema_records) = (
            saved.topics.len() as u64,
            saved.acls.len() as u64,
            schemas.len() as u64,
        );
        Ok(())
    }

    /// Runs before anything has changed.
    async fn check_conflicts(
        &self,
        saved: &SavedMetadata,
        schemas: &[SchemaRecord],
    ) -> Result<(), TierError> {
        let image = self.tiering.shard.image();
        let is_taken = |saved: &&SavedTopic| {
            image
                .topic(&saved.name)
                .is_some_and(|own| own.id != saved.id)
                || image.colliding_topic(&saved.name).is_some()
        };
        if let Some(topic) = saved.topics.iter().find(is_taken) {
            return Err(TierError::Cluster(format!("this cluster already has another topic named {}, which a client may have created; stop the clients and delete it", topic.name)));
        }
        if image.cluster_id != saved.cluster_id && !schemas.is_empty() {
            let known: BTreeSet<&[u8]> = schemas
                .iter()
                .filter_map(|(_, value)| Some(&*value.as_ref()?.0))
                .collect();
            let own = with_retries(|| schemas::read(self.tiering)).await?;
            if own.iter().any(|(_, value)| {
                value
                    .as_ref()
                    .is_some_and(|value| !known.contains(&*value.0))
            }) {
                return Err(TierError::cluster("this cluster already has other schemas, whose IDs may collide with the saved ones; restore into an empty cluster"));
            }
        }
        Ok(())
    }

    async fn restore_topic(&self, saved: &SavedTopic, owner: u32) -> Result<(), TierError> {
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
            let fenced = rt::join_all(
                indexes
                    .iter()
                    .map(|index| with_retries(|| self.fence(tier, *index, owner))),
            )
            .await;
            for (index, manifest) in indexes.iter().zip(fenced) {
                let (start, end, epoch) = match manifest {
                    Ok(manifest) => (
                        manifest.value.log_start,
                        manifest.value.end,
                        manifest.value.writer.epoch,
                    ),
                    Err(error @ (TierError::Missing(_) | TierError::Corrupt { .. })) => {
                        self.warn_degraded(format!(
                            "{}-{index} stays offline: {error}",
                            saved.name
                        ));
                        partitions.push((Offset::ZERO, LeaderEpoch::FIRST));
                        continue;
                    }
                    Err(error) => return Err(error),
                };
                partitions.push((start, epoch));
                self.ends
                    .borrow_mut()
                    .insert(PartitionId::new(saved.id, *index), end);
                let mut report = self.report.borrow_mut();
                report.partitions += 1;
                report.records += (end - start) as u64;
            }
        }
        let adopt = TierChange::Adopt {
            owner,
            topic: saved.id,
            tier: tier.clone(),
            partitions,
        }
        .into_command();
        with_retries(|| self.tiering.propose(adopt.clone())).await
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

    /// Stops the uploads of the former owner, which may still be running.
    async fn fence(&self, tier: &str, index: i32, owner: u32) -> Result<Confirmed, TierError> {
        let remote = RemoteLog::new(self.tiering.bucket().clone(), tier, index);
        let found = remote
            .open(
                Writer {
                    owner,
                    epoch: LeaderEpoch::FIRST,
                },
                Offset::ZERO,
            )
            .await?;
        remote
            .fence(
                &found,
                Writer {
                    owner,
                    ..found.value.writer
                },
            )
            .await
    }

    async fn restore_group(&self, mut saved: SavedGroup) -> Result<(), TierError> {
        // New records take the offsets of those that were never uploaded.
        for (id, offset, _) in &mut saved.offsets {
            *offset = self
                .ends
                .borrow()
                .get(id)
                .map_or(*offset, |end| (*end).min(*offset));
        }
        if with_retries(|| offsets::restore(self.tiering, &saved)).await? {
            self.report.borrow_mut().groups += 1;
        } else {
            self.warn(format!(
                "group {:?} is active, and keeps its own offsets",
                saved.group
            ));
        }
        Ok(())
    }

    async fn wait_for_leaders(&self) {
        let deadline = rt::now() + ACTIVATION_TIMEOUT;
        loop {
            let image = self.tiering.shard.image();
            let is_idle = |id: &&PartitionId| {
                let tier = image.tiers.topics.get(&id.topic);
                tier.zip(image.partition(**id))
                    .is_some_and(|(tier, meta)| tier.partition(id.index).reconciled < meta.unclean)
            };
            let idle = self.ends.borrow().keys().filter(is_idle).count();
            if idle == 0 {
                return;
            }
            if rt::now() >= deadline || !self.tiering.tick().await {
                return self.warn_degraded(format!(
                    "{idle} partitions are not online yet; see `millrace tier status`"
                ));
            }
        }
    }
}
