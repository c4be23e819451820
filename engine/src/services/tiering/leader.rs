//! Schedules a leader's work on the bucket. One task at a time changes a partition's manifest.

use super::lag::UploadLag;
use super::merge::MergeBackoff;
use super::status::Problem;
use super::sweeper::Sweeper;
use super::{Tiering, merge, reconcile, repair, retention, upload};
use crate::replica::{Replica, Role};
use crate::services::partitions::uptime_ms;
use millrace_meta::config::tiering::TierSettings;
use millrace_meta::tiers::PartitionTier;
use millrace_rt::{self as rt, Class, Mono};
use millrace_tier::manifest::{Entry, Writer};
use millrace_tier::upload::PausedUpload;
use millrace_tier::{Confirmed, Hole, RemoteLog, Suspect, TierError};
use millrace_types::{LeaderEpoch, Offset};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Longer, because a bucket can be full for days, and bills each attempt.
const FULL_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A rebuild lists all objects of the partition, and consumers may run into the same gap for ever.
const REBUILD_INTERVAL: Duration = Duration::from_secs(300);
pub(super) const SUSPECTS_MAX: usize = 64;
/// The manifest drops expired extents with its next upload, which saves a write. It waits this many upload intervals for one.
const TRIM_DELAY_INTERVALS: u32 = 2;

/// This node's leadership of a tiered partition in one epoch.
pub(super) struct TierLeader {
    pub replica: Rc<Replica>,
    pub remote: Rc<RemoteLog>,
    /// The tier ID.
    pub tier: String,
    pub epoch: LeaderEpoch,
    /// The last manifest that was found to match the log.
    pub verified: RefCell<Option<Confirmed>>,
    pub upload_lag: RefCell<UploadLag>,
    /// The extent that waits for more records, or for the bucket.
    pub paused: RefCell<Option<PausedUpload>>,
    /// Whether the parts of the next extent are uploaded as they fill.
    pub streams: Cell<bool>,
    /// What a shutdown waits to have uploaded.
    pub drain_end: Cell<Option<Offset>>,
    /// The last log start that retention has set, and since when the manifest has been below one.
    expired: Cell<Option<(Offset, Mono)>>,
    /// The first extent that the last retention check kept.
    pub first_kept: Cell<Option<Entry>>,
    pub merge_backoff: MergeBackoff,
    pub problem: Problem,
    pub sweeper: Sweeper,
    pub retention_problem: Problem,
    /// The bucket may have a newer manifest than `verified`.
    is_unsure: Cell<bool>,
    is_busy: Cell<bool>,
    /// What the last rebuild could not find.
    holes: RefCell<Vec<Hole>>,
    /// What other checks have found since. `Some`, even if empty, requests a rebuild.
    suspects: RefCell<Option<Vec<Suspect>>>,
    /// Whether a request has arrived since the last rebuild began.
    has_new_request: Cell<bool>,
    rebuilt_at: Cell<Option<Mono>>,
    published_start: Cell<Offset>,
}

impl TierLeader {
    /// `None` unless the topic is tiered.
    pub fn new(tiering: &Tiering, replica: Rc<Replica>) -> Option<Rc<TierLeader>> {
        let (tier, id) = (replica.log.tier.get()?, replica.id);
        let deletion = tiering
            .shard
            .borrow_image()
            .tiers
            .topics
            .get(&id.topic)?
            .deletion(id.index);
        Some(Rc::new(TierLeader {
            remote: tier.remote.clone(),
            tier: tier.id.clone(),
            epoch: replica.leader_epoch(),
            replica,
            verified: RefCell::default(),
            upload_lag: RefCell::default(),
            paused: RefCell::default(),
            streams: Cell::new(true),
            drain_end: Cell::default(),
            expired: Cell::default(),
            first_kept: Cell::default(),
            merge_backoff: MergeBackoff::default(),
            problem: Problem::default(),
            sweeper: Sweeper::new(deletion),
            retention_problem: Problem::default(),
            is_unsure: Cell::new(true),
            is_busy: Cell::default(),
            holes: RefCell::default(),
            suspects: RefCell::default(),
            has_new_request: Cell::default(),
            rebuilt_at: Cell::default(),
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

    pub fn settings(&self) -> TierSettings {
        TierSettings::of(&self.replica.assignment.topic().config)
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

    pub fn is_busy(&self) -> bool {
        self.is_busy.get()
    }

    pub fn is_draining(&self) -> bool {
        self.drain_end
            .get()
            .is_some_and(|end| self.uploaded_end() < end)
    }

    pub fn observe_lag(&self) {
        if self.is_active() {
            let (end, high_watermark) = (self.uploaded_end(), self.replica.log.high_watermark());
            self.upload_lag
                .borrow_mut()
                .observe(end, high_watermark, uptime_ms());
        }
    }

    /// How long the oldest pending record has waited.
    pub fn lag(&self) -> Duration {
        let oldest_ms = self.upload_lag.borrow().oldest_ms();
        Duration::from_millis(oldest_ms.map_or(0, |at_ms| (uptime_ms() - at_ms).max(0) as u64))
    }

    /// How long the newest pending record has waited.
    pub fn idle_ms(&self) -> u64 {
        let newest_ms = self.upload_lag.borrow().newest_ms();
        newest_ms.map_or(0, |at_ms| (uptime_ms() - at_ms).max(0) as u64)
    }

    /// Announces that retention is about to advance the log start.
    pub fn on_expiry(&self, start: Offset) {
        let trimmed_to = self
            .remote
            .confirmed()
            .map_or(Offset::ZERO, |manifest| manifest.value.log_start);
        let waiting = self
            .expired
            .get()
            .filter(|(earlier, _)| trimmed_to < *earlier);
        self.expired
            .set(Some((start, waiting.map_or(rt::now(), |(_, since)| since))));
    }

    pub fn on_committed(&self, tiering: &Tiering, manifest: &Confirmed) {
        self.streams.set(true);
        if let Some(previous) = self.verified.replace(Some(manifest.clone())) {
            self.sweeper
                .on_commit(tiering, &previous.value, &manifest.value);
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let manifest = self.remote.confirmed();
        size_of::<TierLeader>()
            + self.upload_lag.borrow().memory_bytes()
            + manifest.map_or(0, |manifest| manifest.value.memory_bytes())
            + self
                .paused
                .borrow()
                .as_ref()
                .map_or(0, PausedUpload::memory_bytes)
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
        self.observe_lag();
        if let Ok(options) = tiering.bucket().options() {
            self.sweeper.poll(options.sweep_interval);
        }
        if !self.is_busy.get() && self.writer_if_due(tiering).is_some() {
            self.is_busy.set(true);
            rt::spawn(Class::Background, self.clone().work(tiering.clone()));
        }
    }

    /// The first known hole in the bucket that reaches above `offset`.
    pub fn hole_above(&self, offset: Offset) -> Option<Hole> {
        self.holes
            .borrow()
            .iter()
            .find(|hole| hole.offsets.end > offset)
            .cloned()
    }

    /// Has the manifest rebuilt at once. Local retention pauses until then.
    pub fn request_rebuild(&self, found: impl IntoIterator<Item = Suspect>) {
        self.has_new_request.set(true);
        let mut suspects = self.suspects.borrow_mut();
        let suspects = suspects.get_or_insert_default();
        suspects.extend(found.into_iter().take(SUSPECTS_MAX - suspects.len()));
    }

    pub fn is_rebuild_requested(&self) -> bool {
        self.suspects.borrow().is_some()
    }

    /// Returns what the rebuild has to check: the known holes, and then the reported ones.
    pub fn begin_rebuild(&self) -> Vec<Suspect> {
        self.has_new_request.set(false);
        let (holes, reported) = (self.holes.borrow(), self.suspects.borrow());
        holes
            .iter()
            .map(Suspect::from)
            .chain(reported.iter().flatten().cloned())
            .collect()
    }

    pub fn on_rebuilt(&self, holes: Vec<Hole>) {
        if !self.has_new_request.get() {
            self.suspects.take();
        }
        self.holes.replace(holes);
        self.rebuilt_at.set(Some(rt::now()));
        self.first_kept.take();
    }

    /// Whether objects are lost, or may have been put back into a hole.
    pub fn is_rebuild_due(&self, tiering: &Tiering) -> bool {
        if self.is_rebuild_requested() {
            return true;
        }
        let start = self.state().log_start;
        let jobs = [
            &self.problem,
            &self.sweeper.problem,
            &self.retention_problem,
        ];
        let mut errors = jobs
            .into_iter()
            .filter_map(Problem::error)
            .chain(self.remote.read_error(start));
        // The owner of a read-only bucket may have merged the extent.
        let is_read_only = tiering.bucket().is_read_only();
        let may_help = |error: TierError| {
            error.suggests_rebuild() || is_read_only && error.lost_object().is_some()
        };
        (self.hole_above(start).is_some() || errors.any(may_help))
            && self
                .rebuilt_at
                .get()
                .is_none_or(|at| rt::now() - at >= 2 * tiering.period(REBUILD_INTERVAL / 2))
    }

    /// The verified manifest, unless the bucket may have another one or a tier has to follow the log start.
    fn settled_manifest(&self, tiering: &Tiering) -> Option<Confirmed> {
        let (log, start) = (&self.replica.log, self.state().log_start);
        let trim_delay = TRIM_DELAY_INTERVALS * tiering.bucket().options().ok()?.interval;
        // The retention task advances the local start by itself.
        let may_trim_later = |manifest: &Confirmed| {
            let is_recent = |(expired, since)| start <= expired && rt::now() - since < trim_delay;
            start <= manifest.value.end && self.expired.get().is_some_and(is_recent)
        };
        let follows_start = |manifest: &Confirmed| {
            manifest.value.log_start >= start && log.log_start() >= start.min(log.high_watermark())
        };
        let is_settled = |manifest: &Confirmed| {
            let is_latest = self
                .remote
                .confirmed()
                .is_some_and(|latest| latest.value.version == manifest.value.version);
            is_latest
                && (follows_start(manifest) || may_trim_later(manifest))
                && !self.is_unsure.get()
        };
        self.verified.borrow().clone().filter(is_settled)
    }

    fn writer_if_due(&self, tiering: &Tiering) -> Option<Writer> {
        let writer = Writer {
            owner: tiering.state().owner.get()?,
            epoch: self.epoch,
        };
        let backoff_max = if tiering.bucket().is_full() {
            FULL_BACKOFF_MAX
        } else {
            BACKOFF_MAX
        };
        if !self.is_current()
            || tiering.shard.stopping.get()
            || self.problem.is_backing_off(tiering.period(backoff_max))
        {
            return None;
        }
        let has_work = || {
            self.settled_manifest(tiering).is_none()
                || self.is_rebuild_due(tiering)
                || self.sweeper.is_due(tiering)
                || upload::due(tiering, self).is_some()
        };
        (self.replica.awaits_bucket() || self.is_active() && has_work()).then_some(writer)
    }

    async fn work(self: Rc<Self>, tiering: Tiering) {
        loop {
            // Uploads have permits of their own, so that an idle leader never waits behind them.
            let uploads =
                self.settled_manifest(&tiering).is_some() && upload::due(&tiering, &self).is_some();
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
                outcome.is_err() || uploads || upload::due(&tiering, &self).is_none();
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
        self.end_paused_extent(tiering, writer).await?;
        let mut manifest = match self.trusted_manifest(tiering) {
            Some(manifest) => manifest,
            None => self.settle(tiering, writer).await?,
        };
        if let Some(due) = upload::due(tiering, self).filter(|_| uploads) {
            let version = manifest.value.version;
            let uploaded = upload::run(tiering, self, manifest, writer, due).await;
            let Some(committed) = uploaded.inspect_err(|_| self.sweeper.request(version))? else {
                return Ok(());
            };
            retention::apply_local(tiering, self).await?;
            manifest = Box::pin(merge::run_if_due(tiering, self, committed, writer)).await?;
        }
        if self.sweeper.is_due(tiering)
            && (self.paused.borrow().is_none() || tiering.bucket().is_full())
        {
            let outcome = self.sweeper.step(tiering, self, manifest, writer).await;
            self.is_unsure.set(outcome.is_err());
            self.sweeper.problem.record(tiering, &self.name(), outcome);
        }
        Ok(())
    }

    fn is_in_doubt(&self, tiering: &Tiering) -> bool {
        self.replica.awaits_bucket() || self.is_rebuild_due(tiering)
    }

    fn trusted_manifest(&self, tiering: &Tiering) -> Option<Confirmed> {
        self.settled_manifest(tiering)
            .filter(|_| !self.is_in_doubt(tiering))
    }

    /// Commits or drops the paused extent if another swap is due, which would make orphans of its parts.
    async fn end_paused_extent(&self, tiering: &Tiering, writer: Writer) -> Result<(), TierError> {
        let version = self.paused.borrow().as_ref().map(PausedUpload::version);
        let Some(version) = version
            .filter(|_| self.trusted_manifest(tiering).is_none() || self.sweeper.is_due(tiering))
        else {
            return Ok(());
        };
        if self.is_in_doubt(tiering) || !self.is_active() || self.settings().is_copy_disabled {
            self.paused.take();
            self.sweeper.request(version);
        } else if let Err(error) = upload::commit(tiering, self, writer).await {
            self.sweeper.request(version);
            // Otherwise the deletions that make room would never run.
            if !tiering.bucket().is_full() {
                return Err(error);
            }
            self.is_unsure.set(true);
        }
        Ok(())
    }

    /// Reads the manifest, brings it and the metadata to the same log start, and checks that the log continues it.
    async fn settle(&self, tiering: &Tiering, writer: Writer) -> Result<Confirmed, TierError> {
        let (remote, reconciles) = (&self.remote, self.replica.awaits_bucket());
        let mut manifest = Box::pin(repair::read_manifest(tiering, self, writer)).await?;
        self.check_current()?;
        let mut rejected = None;
        if !tiering.bucket().is_read_only() {
            remote.check_writer(&manifest.value, writer)?;
            // An earlier attempt or leader may have left objects behind.
            self.sweeper.request(manifest.value.version);
            if manifest.value.log_start < self.state().log_start {
                match remote.trim(&manifest, writer, self.state().log_start).await {
                    Ok(trimmed) => manifest = trimmed,
                    // Retention and sweeps need the verified manifest, and only they can make room.
                    Err(error) if tiering.bucket().is_full() && !reconciles => {
                        rejected = Some(error)
                    }
                    Err(error) => return Err(error),
                }
            } else if reconciles {
                manifest = remote.fence(&manifest, writer).await?;
            }
        }
        let mut state = PartitionTier {
            log_start: manifest.value.log_start,
            has_manifest: true,
            ..PartitionTier::NEW
        };
        if reconciles {
            reconcile::run(tiering, self, &manifest.value).await?;
            state.reconciled = self.epoch;
        } else if !tiering.bucket().is_read_only()
            && reconcile::compare(tiering, self, &manifest.value).await?
                != reconcile::Relation::Continues
        {
            self.verified.take();
            return Err(TierError::Diverged(manifest.value.end));
        }
        self.advance(tiering, state).await?;
        self.verified.replace(Some(manifest.clone()));
        self.is_unsure.set(false);
        retention::follow_log_start(self).await?;
        upload::date_backlog(tiering, self).await;
        if let Some(error) = rejected {
            self.sweeper
                .make_room(tiering, self, manifest, writer)
                .await?;
            return Err(error);
        }
        Ok(manifest)
    }
}
