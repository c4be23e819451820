//! Schedules a leader's work on the bucket. One task at a time changes a partition's manifest.

use super::status::Problem;
use super::{reconcile, retention, upload, Tiering};
use crate::meta::config::tiering::TierSettings;
use crate::meta::tiers::PartitionTier;
use crate::replica::{Replica, Role};
use crate::rt::{self, Class, Mono};
use crate::tier::manifest::{Entry, Writer};
use crate::tier::{Confirmed, RemoteLog, Sweep, TierError};
use crate::types::{LeaderEpoch, Offset};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Longer, so that a missing permission to list or delete costs few requests.
const SWEEP_BACKOFF_MAX: Duration = Duration::from_secs(60);

/// This node's leadership of a tiered partition in one epoch.
pub(super) struct TierLeader {
    pub replica: Rc<Replica>,
    pub remote: Rc<RemoteLog>,
    pub epoch: LeaderEpoch,
    /// The last manifest that was found to match the log.
    pub verified: RefCell<Option<Confirmed>>,
    /// Since when committed records have waited for their upload.
    pub pending_since: Cell<Option<Mono>>,
    /// The first extent that the last retention check kept.
    pub first_kept: Cell<Option<Entry>>,
    pub problem: Problem,
    pub sweep_problem: Problem,
    pub retention_problem: Problem,
    /// The bucket may have a newer manifest than `verified`.
    is_unsure: Cell<bool>,
    is_busy: Cell<bool>,
    sweep: RefCell<Option<Sweep>>,
    /// The manifest version from which the next sweep has to look for orphans.
    unswept_from: Cell<Option<u64>>,
    full_sweep_at: Cell<Option<Mono>>,
    published_start: Cell<Offset>,
}

impl TierLeader {
    /// `None` unless the topic is tiered.
    pub fn new(replica: Rc<Replica>) -> Option<Rc<TierLeader>> {
        Some(Rc::new(TierLeader {
            remote: replica.log.tier.get()?.remote.clone(),
            epoch: replica.leader_epoch(),
            replica,
            verified: RefCell::default(),
            pending_since: Cell::default(),
            first_kept: Cell::default(),
            problem: Problem::default(),
            sweep_problem: Problem::default(),
            retention_problem: Problem::default(),
            is_unsure: Cell::new(true),
            is_busy: Cell::default(),
            sweep: RefCell::default(),
            unswept_from: Cell::default(),
            full_sweep_at: Cell::default(),
            published_start: Cell::default(),
        }))
    }

    /// False once the leader epoch or the tier ID has changed.
    pub fn is_current(&self) -> bool {
        let log = &self.replica.log;
        self.replica.leader_epoch() == self.epoch
            && !log.status.is_deleted()
            && log
                .tier
                .get()
                .is_some_and(|tier| Rc::ptr_eq(&tier.remote, &self.remote))
    }

    /// Whether the replica serves clients, and knows every committed record as such.
    pub fn is_active(&self) -> bool {
        self.is_current()
            && self.replica.role() == Role::Leader
            && self.replica.is_high_watermark_current()
    }

    pub fn check_current(&self) -> Result<(), TierError> {
        self.is_current()
            .then_some(())
            .ok_or_else(|| TierError::cluster("the leader has changed"))
    }

    pub fn state(&self) -> PartitionTier {
        self.replica
            .log
            .tier
            .get()
            .map_or(PartitionTier::NEW, |tier| tier.state)
    }

    pub fn settings(&self, tiering: &Tiering) -> TierSettings {
        let topic = self.replica.assignment.topic();
        TierSettings::resolve(
            &topic.config,
            &topic.overrides,
            tiering.shard.borrow_image().layers(),
        )
    }

    pub fn name(&self) -> String {
        format!(
            "{}-{}",
            self.replica.assignment.topic().name,
            self.replica.id.index
        )
    }

    /// Merges `to` into the partition's state in the metadata.
    pub async fn advance(&self, tiering: &Tiering, to: PartitionTier) -> Result<(), TierError> {
        self.check_current()?;
        let partitions = tiering.shard.partitions();
        partitions
            .advance_tier(&self.replica.log, self.epoch, to)
            .await
            .map_err(TierError::cluster)
    }

    /// The offset below which records are uploaded or deleted, as far as this leader knows.
    pub fn uploaded_end(&self) -> Offset {
        let end = self
            .remote
            .confirmed()
            .map_or(Offset::ZERO, |manifest| manifest.value.end);
        end.max(self.replica.log.log_start())
    }

    /// Starts a task if there is work.
    pub fn poll(self: &Rc<Self>, tiering: &Tiering) {
        let log = &self.replica.log;
        if self.is_current() && self.published_start.replace(log.log_start()) != log.log_start() {
            tiering
                .shard
                .tier()
                .board
                .local_starts()
                .insert(log.id, log.log_start());
        }
        let is_pending = log.high_watermark() > self.uploaded_end();
        self.pending_since
            .set(is_pending.then(|| self.pending_since.get().unwrap_or(rt::now())));
        if let Ok(options) = tiering.bucket().options() {
            // The first one comes at a random time, so that frequent restarts neither prevent nor multiply sweeps.
            let first =
                || rt::now() + options.sweep_interval / 1000 * (rt::random_u64() % 1000) as u32;
            let mut at = self.full_sweep_at.get().unwrap_or_else(first);
            if at <= rt::now() {
                at = rt::now() + options.sweep_interval;
                self.request_sweep(0);
            }
            self.full_sweep_at.set(Some(at));
        }
        if !self.is_busy.get() && self.writer_if_due(tiering).is_some() {
            self.is_busy.set(true);
            rt::spawn(Class::Background, self.clone().work(tiering.clone()));
        }
    }

    fn request_sweep(&self, from_version: u64) {
        self.unswept_from.set(Some(
            self.unswept_from
                .get()
                .map_or(from_version, |known| known.min(from_version)),
        ));
    }

    fn is_sweep_due(&self, tiering: &Tiering) -> bool {
        (self.sweep.borrow().is_some() || self.unswept_from.get().is_some())
            && !self
                .sweep_problem
                .is_backing_off(tiering.period(SWEEP_BACKOFF_MAX))
    }

    /// The verified manifest, unless the bucket may have another one or a tier has to follow the log start.
    fn settled_manifest(&self) -> Option<Confirmed> {
        let (log, start) = (&self.replica.log, self.state().log_start);
        if log.log_start() < start.min(log.high_watermark()) {
            return None;
        }
        let is_settled = |manifest: &Confirmed| {
            let is_latest = self
                .remote
                .confirmed()
                .is_some_and(|latest| latest.value.version == manifest.value.version);
            is_latest && manifest.value.log_start >= start && !self.is_unsure.get()
        };
        self.verified.borrow().clone().filter(is_settled)
    }

    fn writer_if_due(&self, tiering: &Tiering) -> Option<Writer> {
        let writer = Writer {
            owner: tiering.state().owner.get()?,
            epoch: self.epoch,
        };
        if !self.is_current()
            || tiering.shard.stopping.get()
            || self.problem.is_backing_off(tiering.period(BACKOFF_MAX))
        {
            return None;
        }
        let has_work = || {
            self.settled_manifest().is_none()
                || self.is_sweep_due(tiering)
                || upload::due_end(tiering, self).is_some()
        };
        (self.replica.awaits_bucket() || self.is_active() && has_work()).then_some(writer)
    }

    async fn work(self: Rc<Self>, tiering: Tiering) {
        loop {
            // Uploads have permits of their own, so that an idle leader never waits behind them.
            let uploads =
                self.settled_manifest().is_some() && upload::due_end(&tiering, &self).is_some();
            let _permit = if uploads {
                &tiering.state().uploads
            } else {
                &tiering.state().requests
            }
            .acquire(1)
            .await;
            let Some(writer) = self.writer_if_due(&tiering) else {
                break;
            };
            // Boxed, as thousands of these tasks may wait for a permit.
            let outcome = Box::pin(self.step(&tiering, writer, uploads)).await;
            if outcome.is_err() {
                self.is_unsure.set(true);
            }
            // A store that only rejects writes must not look healthy after each read.
            let is_conclusive =
                outcome.is_err() || uploads || upload::due_end(&tiering, &self).is_none();
            if is_conclusive && self.is_current() {
                self.problem.record(&tiering, &self.name(), outcome);
            }
            rt::yield_now().await;
        }
        self.is_busy.set(false);
    }

    async fn step(
        &self,
        tiering: &Tiering,
        writer: Writer,
        uploads: bool,
    ) -> Result<(), TierError> {
        let mut manifest = match self
            .settled_manifest()
            .filter(|_| !self.replica.awaits_bucket())
        {
            Some(manifest) => manifest,
            None => self.settle(tiering, writer).await?,
        };
        if let Some(end) = upload::due_end(tiering, self).filter(|_| uploads) {
            let version = manifest.value.version;
            manifest = upload::run(tiering, self, manifest, writer, end)
                .await
                .inspect_err(|_| self.request_sweep(version))?;
            self.verified.replace(Some(manifest.clone()));
            retention::apply_local(tiering, self).await?;
        }
        if self.is_sweep_due(tiering) {
            let mut sweep = self
                .sweep
                .take()
                .unwrap_or_else(|| Sweep::new(self.unswept_from.take().unwrap_or(0)));
            let outcome = sweep.step(&self.remote, manifest, writer).await;
            self.sweep.replace((outcome != Ok(true)).then_some(sweep));
            self.is_unsure.set(outcome.is_err());
            self.sweep_problem
                .record(tiering, &self.name(), outcome.map(drop));
        }
        Ok(())
    }

    /// Reads the manifest, brings it and the metadata to the same log start, and checks that the log continues it.
    async fn settle(&self, tiering: &Tiering, writer: Writer) -> Result<Confirmed, TierError> {
        let (remote, reconciles) = (&self.remote, self.replica.awaits_bucket());
        let read = if self.state().has_manifest {
            remote.refresh().await
        } else {
            let log = self.replica.log.summary();
            remote
                .open(writer, log.log_start.max(log.requested_log_start))
                .await
        };
        // Local retention continues during an outage, but not once the bucket is known to have lost its manifest.
        self.verified
            .borrow_mut()
            .take_if(|_| matches!(read, Err(TierError::Missing(_) | TierError::Corrupt { .. })));
        let mut manifest = read?;
        self.check_current()?;
        remote.check_writer(&manifest.value, writer)?;
        // An earlier attempt or leader may have left objects behind.
        self.request_sweep(manifest.value.version);
        if manifest.value.log_start < self.state().log_start {
            manifest = remote
                .trim(&manifest, writer, self.state().log_start)
                .await?;
        } else if reconciles {
            manifest = remote.fence(&manifest, writer).await?;
        }
        let mut state = PartitionTier {
            log_start: manifest.value.log_start,
            has_manifest: true,
            ..PartitionTier::NEW
        };
        if reconciles {
            reconcile::run(tiering, self, &manifest.value).await?;
            state.reconciled = self.epoch;
        } else if reconcile::compare(tiering, self, &manifest.value).await?
            != reconcile::Relation::Continues
        {
            self.verified.take();
            return Err(TierError::Diverged(manifest.value.end));
        }
        self.advance(tiering, state).await?;
        self.verified.replace(Some(manifest.clone()));
        self.is_unsure.set(false);
        retention::follow_log_start(self).await?;
        Ok(manifest)
    }
}
