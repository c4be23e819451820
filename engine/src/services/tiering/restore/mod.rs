//! Restores a cluster from its bucket. Every step can be repeated, and the catalog loses nothing before the last one.
//!
//! A restore brings back what the bucket has, and names what it lacks.

mod backups;
mod groups;
mod guards;
mod topics;

use super::generations::Generation;
use super::offsets::SavedGroup;
use super::ownership::{self, Ownership};
use super::saved_metadata::{self, SavedMetadata};
use super::schemas::{self, SchemaRecord};
use super::{Tiering, status};
use backups::Recency;
use futures_lite::future::BoxedLocal;
use millrace_meta::tiers::TierChange;
use millrace_meta::{Command, Image};
use millrace_rt as rt;
use millrace_tier::bucket::Stored;
use millrace_tier::catalog::{CatalogEdit, ROOT_KEY, Root};
use millrace_tier::status::{RestoreOptions, RestoreProgress, RestoreReport};
use millrace_tier::{TierError, codec};
use millrace_types::{Offset, PartitionId};
use serde::de::DeserializeOwned;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

const ATTEMPTS_MAX: u32 = 7;
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const CONCURRENT_TOPICS: usize = 8;
const SALVAGED_SECTIONS_MAX: usize = 1000;
/// How long the restore waits for one more leader to serve.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn with_retries<T, F: Future<Output = Result<T, TierError>>>(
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

pub(super) fn run(
    tiering: Tiering,
    is_read_only: bool,
    options: RestoreOptions,
) -> BoxedLocal<Result<RestoreReport, String>> {
    Box::pin(async move {
        let restore = Restore {
            tiering: &tiering,
            is_read_only,
            options,
            before: tiering.shard.image(),
            is_shortened: Cell::new(false),
            report: RefCell::default(),
            ends: RefCell::default(),
        };
        let command = if tiering.bucket().is_read_only() {
            "`millrace tier restore --read-only`"
        } else {
            "`millrace tier restore`"
        };
        let mut outcome = restore.run().await;
        // An owner that is still running renews the root every few seconds.
        for _ in 1..ATTEMPTS_MAX {
            if outcome == Err(TierError::Conflict(ROOT_KEY.into())) {
                outcome = restore.run().await;
            }
        }
        tiering.state().restore_progress.take();
        match outcome {
            Ok(()) => Ok(restore.report.take()),
            Err(error) if tiering.shard.borrow_image().tiers.is_restoring => Err(format!(
                "{error}. The restore is incomplete: run {command} again"
            )),
            Err(error) => Err(error.to_string()),
        }
    })
}

struct Restore<'a> {
    tiering: &'a Tiering,
    is_read_only: bool,
    options: RestoreOptions,
    /// The metadata when the restore began.
    before: Arc<Image>,
    /// A partition ends earlier than its manifest did.
    is_shortened: Cell<bool>,
    report: RefCell<RestoreReport>,
    /// Where each restored partition ends.
    ends: RefCell<BTreeMap<PartitionId, Offset>>,
}

impl Restore<'_> {
    fn warn(&self, warning: String) {
        // A step that is retried finds the same again.
        if self.report.borrow().warnings.contains(&warning) {
            return;
        }
        tracing::warn!("restore: {warning}");
        self.report.borrow_mut().warn(warning);
    }

    fn warn_degraded(&self, warning: String) {
        tracing::warn!("restore: {warning}");
        self.report.borrow_mut().warn_degraded(warning);
    }

    fn update_progress(&self, update: impl FnOnce(&mut RestoreProgress)) {
        let cell = &self.tiering.state().restore_progress;
        let mut progress = cell.get().unwrap_or_default();
        update(&mut progress);
        cell.set(Some(progress));
    }

    async fn run(&self) -> Result<(), TierError> {
        let tiering = self.tiering;
        let is_restoring = || tiering.shard.borrow_image().tiers.is_restoring;
        match (self.is_read_only, tiering.bucket().options()?.is_read_only) {
            (true, false) => {
                return Err(TierError::cluster(
                    "a read-only restore needs nodes that run with --tier-read-only",
                ));
            }
            (false, true) => {
                return Err(TierError::cluster(
                    "this node runs with --tier-read-only; use `millrace tier restore --read-only`, or start it without that flag",
                ));
            }
            (true, true) | (false, false) => {}
        }
        match with_retries(|| ownership::check(tiering)).await? {
            Ownership::Unclaimed => return Err(self.empty_bucket()),
            Ownership::Owned(_) if self.is_read_only => {
                return Err(TierError::cluster(ownership::READ_ONLY_OWNER));
            }
            Ownership::Lost if !self.is_read_only && !is_restoring() => {
                match with_retries(|| self.recency()).await? {
                    Recency::Current => return self.replace_root().await,
                    recency => self.take_over(None, recency == Recency::Unknown).await?,
                }
            }
            // An attempt that was interrupted before it wrote the root has not stored its decision.
            Ownership::Lost if !self.is_read_only => {
                let recency = with_retries(|| self.recency()).await?;
                self.take_over(None, recency == Recency::Unknown).await?
            }
            Ownership::Lost | Ownership::Orphaned => self.take_over(None, false).await?,
            Ownership::Owned(_) if !is_restoring() => self.supersede_diverged().await?,
            Ownership::Owned(root) | Ownership::Foreign(root) => {
                self.take_over(Some(root), false).await?
            }
        }
        self.wait_for_leaders().await;
        Ok(())
    }

    fn empty_bucket(&self) -> TierError {
        match self.tiering.bucket().options() {
            Ok(options) => TierError::Cluster(format!(
                "{} has no catalog of another cluster; --tier-url must be exactly that of the lost one",
                options.url
            )),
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
            .propose(Command::ChangeTiers(TierChange::Claim {
                seen: None,
                token,
            }))
            .await?;
        let (mut edit, image) = (
            CatalogEdit::new(tiering.bucket(), None),
            tiering.shard.image(),
        );
        edit.skip_used_versions().await?;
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
                .propose(Command::ChangeTiers(TierChange::Supersede { partition }))
                .await?;
            self.report.borrow_mut().partitions += 1;
        }
        Ok(())
    }

    /// Reads a section, or else the newest one of its kind that the bucket has.
    async fn read_or_salvage<T: DeserializeOwned + Default>(
        &self,
        edit: &mut CatalogEdit<'_>,
        title: &str,
        has_root: bool,
    ) -> Result<Option<T>, TierError> {
        let bucket = self.tiering.bucket();
        let fault = match with_retries(|| edit.root().inspect_section(bucket, title)).await? {
            Ok(content) if has_root => return Ok(Some(content)),
            Ok(_) => TierError::Missing(ROOT_KEY.into()),
            Err(fault) => fault,
        };
        let key = fault.lost_object().unwrap_or(ROOT_KEY);
        if edit.salvage::<T>(std::iter::once(title.to_owned())).await? == 0 {
            self.warn_degraded(format!(
                "cannot restore the {title}: the object {key} is missing or corrupt"
            ));
            return Ok(None);
        }
        self.warn_degraded(format!(
            "the object {key} is missing or corrupt, so the {title} may be from an earlier catalog"
        ));
        with_retries(|| edit.root().read_section(bucket, title))
            .await
            .map(Some)
    }

    /// With `may_be_outdated`, the catalog only adds to this cluster's metadata.
    async fn take_over(
        &self,
        root: Option<Stored<Root>>,
        may_be_outdated: bool,
    ) -> Result<(), TierError> {
        let (tiering, has_root) = (self.tiering, root.is_some());
        let mut edit = CatalogEdit::new(tiering.bucket(), root);
        let own = || {
            self.before
                .tiers
                .has_manifests()
                .then(|| SavedMetadata::of(&self.before))
        };
        let saved = self
            .read_or_salvage(&mut edit, saved_metadata::SECTION, has_root)
            .await?;
        let mut saved = saved.or_else(own).ok_or_else(|| {
            TierError::cluster("no object in the bucket lists the topics; put catalog/ back from a backup or from the bucket's versions")
        })?;
        if may_be_outdated {
            // The catalog's ACLs are about to be replaced by those of this cluster.
            self.check_access(&saved)?;
            saved = self.add_to_own(saved);
        }
        let schemas = self
            .read_or_salvage(&mut edit, schemas::SECTION, has_root)
            .await?;
        let schemas: Vec<SchemaRecord> = schemas.unwrap_or_default();
        self.rename_namesakes(&mut saved);
        self.check_conflicts(&saved, &schemas).await?;
        self.check_access(&saved)?;
        self.omit_unenforced_acls(&mut saved);
        if has_root {
            self.check_owner_is_gone(edit.root()).await?;
        }
        let lacks_sections =
            !has_root || with_retries(|| edit.root().lacks_sections(tiering.bucket())).await?;
        if lacks_sections {
            let titles = (0..SALVAGED_SECTIONS_MAX)
                .map(|age| format!("{}{age:04}", Generation::SALVAGED_PREFIX));
            edit.salvage::<Vec<SavedGroup>>(titles).await?;
        }
        let mut last_owner = edit.root().owner.max(tiering.shard.image().tiers.owner);
        if lacks_sections || self.report.borrow().is_degraded {
            // The root is missing, or may be an older one.
            edit.skip_used_versions().await?;
            last_owner = last_owner.max(self.last_owner(&saved).await?);
        }
        self.keep_own_topics(&mut saved);
        let (owner, token) = (last_owner + 1, rt::random_u64());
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
        tiering.propose(Command::ChangeTiers(begin)).await?;
        let root = if self.is_read_only {
            edit.root().clone()
        } else {
            if self.before.tiers.has_manifests() {
                // A repeated restore could no longer tell what this cluster had of its own.
                let body = codec::encode(&saved);
                edit.set(saved_metadata::SECTION, Some(body)).await?;
            }
            edit.commit(owner, token).await?
        };
        for command in saved.commands() {
            with_retries(|| tiering.propose(command.clone())).await?;
        }
        let tiered = saved.topics.iter().filter(|topic| topic.tier.is_some());
        self.update_progress(|progress| {
            progress.partitions = tiered.map(|topic| topic.partitions as u64).sum()
        });
        for topics in saved.topics.chunks(CONCURRENT_TOPICS) {
            rt::join_all(topics.iter().map(|topic| self.restore_topic(topic, owner)))
                .await
                .into_iter()
                .collect::<Result<(), _>>()?;
        }
        with_retries(|| schemas::restore(tiering, &schemas)).await?;
        self.restore_groups(&root, &saved).await?;
        let end = Command::ChangeTiers(TierChange::EndRestore {
            owner,
            deleted: saved.deleted_tiers,
        });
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
        if let Some(topic) = saved
            .topics
            .iter()
            .find(|topic| topic.is_name_taken(&image))
        {
            return Err(TierError::Cluster(format!(
                "this cluster already has another topic named {}, which a client may have created; stop the clients and delete it",
                topic.name
            )));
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
                return Err(TierError::cluster(
                    "this cluster already has other schemas, whose IDs may collide with the saved ones; restore into an empty cluster",
                ));
            }
        }
        Ok(())
    }

    async fn wait_for_leaders(&self) {
        let (mut deadline, mut idle_min) = (rt::now(), usize::MAX);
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
            if idle < idle_min {
                (deadline, idle_min) = (rt::now() + ACTIVATION_TIMEOUT, idle);
            }
            self.update_progress(|progress| {
                progress.online = progress.partitions.saturating_sub(idle as u64)
            });
            if rt::now() >= deadline || !self.tiering.tick().await {
                return self.warn_degraded(format!(
                    "{idle} partitions are not online yet; see `millrace tier status`"
                ));
            }
        }
    }
}
