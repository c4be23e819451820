//! Schedules the sweeps of a partition, and records each deletion a delay before it is carried out.
//!
//! A partition has one pending deletion at a time, so an unreferenced object stays for between one and two delays.

use super::Tiering;
use super::leader::TierLeader;
use super::status::Problem;
use millrace_meta::tiers::{RecordedDeletion, TierChange};
use millrace_meta::{Command, FeatureLevel};
use millrace_rt::{self as rt, Mono};
use millrace_tier::manifest::{Manifest, Writer};
use millrace_tier::{Confirmed, Deletion, Sweep, TierError};
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// Long, so that a missing permission to list or delete costs few requests.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A listing is billed like a write. The extents that uploads have dropped are swept after this many uploads, or this many blocks.
const UNSWEPT_TRIMS_MAX: u32 = 32;
const UNSWEPT_BLOCKS_MAX: u64 = 512;

#[derive(Default)]
pub(super) struct Sweeper {
    pub problem: Problem,
    /// Below feature level 6 the metadata cannot store this, so the delay begins again with each leader.
    pending: Cell<Option<RecordedDeletion>>,
    running: RefCell<Option<Sweep>>,
    /// The manifest version from which the next sweep has to look for orphans.
    unswept_from: Cell<Option<u64>>,
    full_sweep_at: Cell<Option<Mono>>,
    /// The uploads that have dropped extents since the last request, and the bytes of those extents.
    unswept: Cell<(u32, u64)>,
}

impl Sweeper {
    pub fn new(pending: Option<RecordedDeletion>) -> Sweeper {
        Sweeper {
            pending: Cell::new(pending),
            ..Sweeper::default()
        }
    }

    /// A version that the manifest has reached.
    pub fn recorded_version(&self) -> u64 {
        self.pending
            .get()
            .map_or(0, |(deletion, _)| deletion.version())
    }

    pub fn request(&self, from_version: u64) {
        let known = self.unswept_from.get().unwrap_or(u64::MAX);
        self.unswept_from.set(Some(known.min(from_version)));
        self.unswept.take();
    }

    /// Accounts for the extents that the swap of an upload has dropped.
    pub fn on_commit(&self, tiering: &Tiering, previous: &Manifest, next: &Manifest) {
        let dropped_bytes = next.start_position.saturating_sub(previous.start_position);
        let block_bytes = tiering
            .bucket()
            .options()
            .map_or(0, |options| options.block_bytes as u64);
        let (trims, bytes) = self.unswept.get();
        let (trims, bytes) = (trims + u32::from(dropped_bytes > 0), bytes + dropped_bytes);
        self.unswept.set((trims, bytes));
        if trims >= UNSWEPT_TRIMS_MAX || bytes >= UNSWEPT_BLOCKS_MAX * block_bytes {
            self.request(next.version);
        }
    }

    /// Requests a complete sweep once per `interval`.
    pub fn poll(&self, interval: Duration) {
        // The first one comes at a random time, so that frequent restarts neither prevent nor multiply sweeps.
        let first = || rt::now() + interval / 1000 * (rt::random_u64() % 1000) as u32;
        let mut at = self.full_sweep_at.get().unwrap_or_else(first);
        if at <= rt::now() {
            at = rt::now() + interval;
            self.request(0);
        }
        self.full_sweep_at.set(Some(at));
    }

    pub fn is_due(&self, tiering: &Tiering) -> bool {
        let has_work = match self.pending.get() {
            // A deletion that a wrong clock has dated far ahead is recorded again.
            Some((_, at_ms)) => {
                u128::from(now_ms(tiering).abs_diff(at_ms)) >= tiering.delete_delay().as_millis()
            }
            None => self.unswept_from.get().is_some(),
        };
        (has_work || self.running.borrow().is_some())
            && !tiering.bucket().is_read_only()
            && !self.problem.is_backing_off(tiering.period(BACKOFF_MAX))
    }

    fn due_deletion(&self, tiering: &Tiering) -> Option<Deletion> {
        let delay_ms = tiering.delete_delay().as_millis() as i64;
        if delay_ms == 0 {
            return Some(Deletion::IMMEDIATE);
        }
        let (deletion, at_ms) = self.pending.get()?;
        (now_ms(tiering) - at_ms >= delay_ms).then_some(deletion)
    }

    pub async fn step(
        &self,
        tiering: &Tiering,
        leader: &TierLeader,
        manifest: Confirmed,
        writer: Writer,
    ) -> Result<(), TierError> {
        let mut sweep = self.running.take().unwrap_or_else(|| {
            let from_version = self.unswept_from.take().unwrap_or(manifest.value.version);
            Sweep::limited_to(
                self.due_deletion(tiering),
                from_version,
                leader.replica.log.log_start(),
            )
        });
        let mut outcome = sweep.step(&leader.remote, manifest, writer).await;
        if outcome == Ok(true) {
            outcome = self
                .record(tiering, leader, sweep.found())
                .await
                .map(|()| true);
        }
        self.running.replace((outcome != Ok(true)).then_some(sweep));
        outcome.map(drop)
    }

    /// Sweeps a full bucket, and also deletes the expired parts that `manifest` could not drop. The same delay applies.
    pub async fn make_room(
        &self,
        tiering: &Tiering,
        leader: &TierLeader,
        manifest: Confirmed,
        writer: Writer,
    ) -> Result<(), TierError> {
        let due = self.due_deletion(tiering);
        if due.is_none() && self.pending.get().is_some() {
            return Ok(());
        }
        let later = leader
            .remote
            .reclaim(&manifest.value, leader.state().log_start, due)
            .await?;
        self.step(tiering, leader, manifest.clone(), writer).await?;
        while self.running.borrow().is_some() && tiering.bucket().is_full() {
            self.step(tiering, leader, manifest.clone(), writer).await?;
        }
        if later.is_some() {
            // This deletion also covers what the sweep has found, but only a complete listing sees all of that.
            self.request(0);
            self.record(tiering, leader, later).await?;
        }
        Ok(())
    }

    /// Voids the pending deletion, whose objects a rebuilt manifest may reference.
    pub async fn start_over(
        &self,
        tiering: &Tiering,
        leader: &TierLeader,
    ) -> Result<(), TierError> {
        self.running.take();
        self.request(0);
        self.record(tiering, leader, None).await
    }

    async fn record(
        &self,
        tiering: &Tiering,
        leader: &TierLeader,
        deletion: Option<Deletion>,
    ) -> Result<(), TierError> {
        let deletion = deletion.map(|deletion| (deletion, now_ms(tiering)));
        if deletion != self.pending.get()
            && tiering.shard.borrow_image().feature_level >= FeatureLevel::V6
        {
            let change = TierChange::RecordDeletion {
                partition: leader.replica.id,
                tier: leader.tier.clone(),
                leader_epoch: leader.epoch,
                deletion,
            };
            tiering.propose(Command::ChangeTiers(change)).await?;
        }
        self.pending.set(deletion);
        leader.check_current()
    }
}

fn now_ms(tiering: &Tiering) -> i64 {
    tiering.shard.peer_board().expiry_wall_ms()
}
