//! Tiered storage: leaders upload their logs and apply retention to both tiers, and the controller keeps the catalog.
//!
//! `engine/docs/tiering.md` has the rules. A node with neither a bucket nor a tiered topic runs no task.

mod catalog;
mod drain;
mod eviction;
mod generations;
mod lag;
mod leader;
mod merge;
mod offsets;
mod ownership;
mod pacer;
mod progress;
mod purge;
mod reconcile;
mod repair;
mod restore;
mod retention;
mod saved_metadata;
mod schemas;
mod share_offsets;
mod status;
mod sweeper;
mod unknown;
mod upload;
mod uploaded;
mod verify;

use crate::shard::Shard;
use crate::shard::overhead::OverheadKind;
use futures_lite::future::{BoxedLocal, or};
use leader::TierLeader;
use millrace_meta::config::tiering::explicit_delete_delay;
use millrace_meta::delta::ImageDelta;
use millrace_meta::tiers::TopicTier;
use millrace_meta::{Command, Image, Topic};
use millrace_rt::{self as rt, Class, Notify, Semaphore};
use millrace_tier::bucket::Bucket;
use millrace_tier::status::{
    RestoreOptions, RestoreProgress, RestoreReport, TierStatus, VerifyReport,
};
use millrace_tier::{Depth, TierError};
use millrace_types::{Offset, PartitionId};
use pacer::UploadPacer;
use status::Problem;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The longest interval between two checks for work.
const TICK: Duration = Duration::from_secs(1);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The partitions of a shard that may upload at the same time, and that may make other requests.
const UPLOADS_MAX: u64 = 8;
const REQUESTS_MAX: u64 = 32;
/// Each holds the list of a partition's extents.
const REPAIRS_MAX: u64 = 4;
/// Long enough for an operator to notice a mistake.
const DELETE_DELAY_DEFAULT: Duration = Duration::from_secs(24 * 3600);
const DELETE_DELAY_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

pub struct TieringState {
    has_started: Cell<bool>,
    is_running: Cell<bool>,
    leaders: RefCell<BTreeMap<PartitionId, Rc<TierLeader>>>,
    uploads: Semaphore,
    merges: Semaphore,
    pacer: UploadPacer,
    requests: Semaphore,
    repairs: Semaphore,
    verifications: Semaphore,
    /// Whether this cluster may be a copy of one that is running. `None` before the first read of the root.
    may_be_copy: Cell<Option<bool>>,
    /// The owner in the bucket's root, while that is this cluster. Nothing in the bucket changes without it.
    owner: Cell<Option<u32>>,
    /// Whether `owner` has been set since startup, which rules out a backup.
    has_owned: Cell<bool>,
    /// Notified when the root may have become this cluster's.
    claimed: Notify,
    catalog_written_ms: Cell<Option<i64>>,
    /// Since when this controller has found the pending group offsets waiting for uploads.
    offsets_waiting_since: Cell<Option<rt::Mono>>,
    /// The deleted tier IDs that the stored catalog lists as such.
    purgeable: RefCell<Vec<String>>,
    unknown_directories: RefCell<Vec<String>>,
    restore_progress: Cell<Option<RestoreProgress>>,
    bucket_problem: Problem,
    catalog_problem: Problem,
    purge_problem: Problem,
    warned_at: Cell<Option<rt::Mono>>,
}

impl Default for TieringState {
    fn default() -> TieringState {
        TieringState {
            has_started: Cell::default(),
            is_running: Cell::default(),
            leaders: RefCell::default(),
            uploads: Semaphore::new(UPLOADS_MAX),
            merges: Semaphore::new(merge::MERGES_MAX),
            pacer: UploadPacer::new(),
            requests: Semaphore::new(REQUESTS_MAX),
            repairs: Semaphore::new(REPAIRS_MAX),
            verifications: Semaphore::new(1),
            may_be_copy: Cell::default(),
            owner: Cell::default(),
            has_owned: Cell::default(),
            claimed: Notify::new(),
            catalog_written_ms: Cell::default(),
            offsets_waiting_since: Cell::default(),
            purgeable: RefCell::default(),
            unknown_directories: RefCell::default(),
            restore_progress: Cell::default(),
            bucket_problem: Problem::default(),
            catalog_problem: Problem::default(),
            purge_problem: Problem::default(),
            warned_at: Cell::default(),
        }
    }
}

/// A shard's handle to tiered storage. Nothing here checks ACLs.
#[derive(Clone)]
pub struct Tiering {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn tiering(self: &Rc<Self>) -> Tiering {
        Tiering {
            shard: self.clone(),
        }
    }
}

impl Tiering {
    /// Waits up to `timeout` until this cluster has claimed its bucket, or this shard knows why it cannot.
    pub async fn wait_ready(&self, timeout: Duration) {
        let (deadline, state) = (rt::now() + timeout, self.state());
        while self.bucket().options().is_ok()
            && state.owner.get().is_none()
            && state.may_be_copy.get() != Some(true)
            && !state.bucket_problem.exists()
            && rt::now() < deadline
        {
            rt::sleep(READY_POLL_INTERVAL).await;
        }
    }

    /// Whether the bucket has topics that a restore has yet to create, and whose names should stay free.
    pub fn awaits_restore(&self) -> bool {
        self.shard.tier().is_stale_copy.get() || self.shard.borrow_image().tiers.is_restoring
    }

    /// The status of all nodes.
    pub fn status(&self) -> BoxedLocal<TierStatus> {
        let this = self.clone();
        Box::pin(async move { status::of_cluster(&this).await.status })
    }

    /// The status of this shard.
    pub fn local_status(&self) -> TierStatus {
        status::of_shard(self).status
    }

    /// Takes the bucket over, and restores its catalog and partitions. Runs to completion even if the caller is cancelled.
    pub fn restore(&self, options: RestoreOptions) -> BoxedLocal<Result<RestoreReport, String>> {
        Box::pin(rt::spawn_joined(
            Class::Background,
            restore::run(self.clone(), false, options),
        ))
    }

    /// Like [`Tiering::restore`], but leaves the bucket to its owner. The nodes' buckets must be read-only.
    pub fn restore_read_only(
        &self,
        options: RestoreOptions,
    ) -> BoxedLocal<Result<RestoreReport, String>> {
        Box::pin(rt::spawn_joined(
            Class::Background,
            restore::run(self.clone(), true, options),
        ))
    }

    /// Checks the objects of one topic, or of all topics and the catalog. The leaders then repair what they can.
    pub fn verify(
        &self,
        topic: Option<String>,
        depth: Depth,
    ) -> BoxedLocal<Result<VerifyReport, String>> {
        let this = self.clone();
        Box::pin(async move {
            verify::run(&this, topic.as_deref(), depth)
                .await
                .map_err(|error| error.to_string())
        })
    }

    /// Whether a partition that this node leads recently had `offset` below its local start. Works on any shard.
    pub fn is_remote(&self, id: PartitionId, offset: Offset) -> bool {
        self.shard
            .borrow_image()
            .tiers
            .topics
            .contains_key(&id.topic)
            && self
                .shard
                .tier()
                .board
                .local_starts()
                .get(&id)
                .is_some_and(|start| offset < *start)
    }

    pub(crate) fn start(&self) {
        self.shard.remote().register::<status::ReadStatus>();
        self.shard.remote().register::<offsets::ExportOffsets>();
        self.shard.remote().register::<offsets::ImportOffsets>();
        self.shard.remote().register::<progress::ReadProgress>();
        self.shard.remote().register::<repair::RequestRebuild>();
        self.state().has_started.set(true);
        self.update_all();
        self.run_if_needed();
    }

    pub(crate) fn apply_image(&self, before: &Image, delta: &ImageDelta<'_>) {
        let image = self.shard.image();
        let (old, new) = (&before.tiers, &image.tiers);
        if (old.owner, old.is_restoring) != (new.owner, new.is_restoring) {
            self.state().owner.set(None);
            self.update_all();
        }
        if self.state().owner.get().is_none() && !Arc::ptr_eq(old, new) {
            self.state().claimed.notify_all();
        }
        let is_tiered = |topic: &Topic| {
            old.topics.contains_key(&topic.id) || new.topics.contains_key(&topic.id)
        };
        let mut changed = BTreeSet::new();
        for change in delta
            .changed
            .iter()
            .filter(|change| is_tiered(change.after))
        {
            changed.extend(change.partitions().map(|(id, _)| id));
        }
        changed.extend(
            delta
                .deleted
                .iter()
                .filter(|topic| is_tiered(topic))
                .flat_map(|topic| topic.partition_ids()),
        );
        for (id, tier) in new.topics.iter().take_while(|_| !Arc::ptr_eq(old, new)) {
            let known = old.topics.get(id);
            if let Some(topic) = image
                .topic_by_id(*id)
                .filter(|_| known.is_none_or(|known| !Arc::ptr_eq(known, tier)))
            {
                let is_same = |known: &TopicTier, index| {
                    known.id == tier.id && known.partition(index) == tier.partition(index)
                };
                changed.extend(
                    topic
                        .partition_ids()
                        .filter(|id| !known.is_some_and(|known| is_same(known, id.index))),
                );
            }
        }
        changed
            .into_iter()
            .filter(|id| self.shard.owns(*id))
            .for_each(|id| self.update(id));
        self.run_if_needed();
    }

    fn update_all(&self) {
        let image = self.shard.image();
        for topic in image
            .tiers
            .topics
            .keys()
            .filter_map(|id| image.topic_by_id(*id))
        {
            self.shard
                .filter_owned(topic, |_| true)
                .for_each(|id| self.update(id));
        }
    }

    /// Applies the latest metadata to a partition of this shard.
    fn update(&self, id: PartitionId) {
        let partitions = self.shard.partitions();
        partitions
            .find(id)
            .iter()
            .for_each(|replica| partitions.update_tier(replica));
        let mut leaders = self.state().leaders.borrow_mut();
        if leaders.get(&id).is_some_and(|leader| leader.is_current()) {
            return;
        }
        if let Some(ended) = leaders.remove(&id) {
            ended.remote.unload();
            self.shard.tier().board.local_starts().remove(&id);
        }
        if self
            .shard
            .borrow_image()
            .partition(id)
            .is_some_and(|meta| meta.is_led_by(self.shard.node_id()))
        {
            match partitions.get_or_create(id) {
                Ok(replica) => {
                    leaders.extend(TierLeader::new(self, replica).map(|leader| (id, leader)))
                }
                Err(error) => {
                    tracing::error!(partition = %id, %error, "cannot open a tiered partition")
                }
            }
        }
    }

    fn run_if_needed(&self) {
        let is_needed =
            self.bucket().options().is_ok() || !self.shard.borrow_image().tiers.topics.is_empty();
        if !is_needed || !self.state().has_started.get() || self.state().is_running.replace(true) {
            return;
        }
        rt::spawn(Class::Background, ownership::run(self.clone()));
        rt::spawn(Class::Background, self.clone().run_leaders());
        rt::spawn(Class::Network, self.clone().charge_reads());
        rt::spawn(Class::Background, retention::run(self.clone()));
        rt::spawn(Class::Background, eviction::run(self.clone()));
        if self.shard.index == 0 && !self.bucket().is_read_only() {
            rt::spawn(Class::Background, catalog::run(self.clone()));
            rt::spawn(Class::Background, purge::run(self.clone()));
            rt::spawn(Class::Background, unknown::run(self.clone()));
        }
    }

    async fn run_leaders(self) {
        let memory = self.shard.overhead.charge(OverheadKind::Records, 0);
        while self.tick().await {
            if let (0, Ok(options)) = (self.shard.index, self.bucket().options()) {
                let [copy, fetch] = self.shard.borrow_image().broker_config.tier_quotas;
                options.set_quotas(copy, fetch);
            }
            let (mut upload_bytes, mut leader_bytes) = (0, 0);
            for leader in self.leaders() {
                upload_bytes = self.bucket().upload_bytes_max();
                leader_bytes += leader.memory_bytes();
                leader.poll(&self);
                rt::yield_if_needed().await;
            }
            memory.set(upload_bytes + leader_bytes);
        }
    }

    /// Downloads take their memory from the caches only while they need it.
    async fn charge_reads(self) {
        let memory = self.shard.overhead.charge(OverheadKind::Records, 0);
        let stopped = async { while self.tick().await {} };
        or(
            self.bucket().watch_read_memory(|bytes| memory.set(bytes)),
            stopped,
        )
        .await;
    }

    fn state(&self) -> &TieringState {
        self.shard.states.get()
    }

    fn bucket(&self) -> &Rc<Bucket> {
        &self.shard.tier().bucket
    }

    fn leaders(&self) -> Vec<Rc<TierLeader>> {
        self.state().leaders.borrow().values().cloned().collect()
    }

    /// How long objects outlive their recorded deletion.
    fn delete_delay(&self) -> Duration {
        let own = self
            .bucket()
            .options()
            .ok()
            .and_then(|options| options.delete_delay);
        own.or_else(|| explicit_delete_delay(&self.shard.borrow_image()))
            .map_or(DELETE_DELAY_DEFAULT, |delay| delay.min(DELETE_DELAY_MAX))
    }

    /// `longest`, or less if the upload interval is short.
    fn period(&self, longest: Duration) -> Duration {
        self.bucket().options().map_or(longest, |options| {
            (options.interval / 2)
                .max(Duration::from_millis(50))
                .min(longest)
        })
    }

    /// Waits for the next check. Returns false if the shard is stopping.
    async fn tick(&self) -> bool {
        match self.period(TICK) {
            TICK => rt::sleep_until(rt::aligned_deadline(TICK)).await,
            // The common grid may be coarser.
            shorter => rt::sleep(shorter).await,
        }
        !self.shard.stopping.get()
    }

    fn propose(&self, command: Command) -> BoxedLocal<Result<(), TierError>> {
        let metadata = self.shard.metadata();
        Box::pin(async move {
            metadata
                .propose(command)
                .await
                .map(drop)
                .map_err(TierError::cluster)
        })
    }
}
