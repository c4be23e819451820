//! The core of a shard, on which its services run: its journal, memory budgets, cross-shard calls and latest metadata.
//!
//! A shard belongs to one thread. Other shards reach it only by message passing.

pub mod config;
pub mod fitness_board;
pub mod limit_hits;
pub mod limits;
pub mod mail;
pub mod metrics;
pub mod overhead;
pub mod owner;
pub mod peer_board;
pub mod service_states;
pub mod tier_board;
pub mod watch_signal;

use config::ShardConfig;
use limit_hits::LimitHits;
use limits::Limit;
use mail::{ShardCalls, ShardHub};
use metrics::Counters;
use millrace_coord::CoordinatorBudget;
use millrace_meta::Image;
use millrace_rt::{Notify, Semaphore};
use millrace_storage::journal::Journal;
use millrace_storage::journal::entry::JournalId;
use millrace_storage::rate_limits::RateLimits;
use millrace_storage::response_memory::ResponseMemory;
use millrace_types::node_id::NodeId;
use overhead::Overhead;
use service_states::ServiceStates;
use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;

/// A map with a deterministic iteration order, so that a simulation run depends only on its seed. Use it only for keys that clients cannot
/// choose, since they could provoke collisions.
pub type FixedMap<K, V> = hashbrown::HashMap<K, V, foldhash::fast::FixedState>;

/// Distinguishes a shard from the others of its node, and from those of earlier startups.
pub struct ShardIdentity {
    pub index: usize,
    pub shards: usize,
    pub journal_id: JournalId,
    /// The number of startups of the data directory.
    pub generation: u64,
}

pub struct Shard {
    pub index: usize,
    pub shards: usize,
    pub config: ShardConfig,
    pub journal: Rc<Journal>,
    pub journal_id: JournalId,
    pub generation: u64,
    /// A shallow copy for this shard. Every request clones the `Arc`, so shards must not share its reference count.
    image: RefCell<Arc<Image>>,
    pub calls: ShardCalls,
    /// Bodies of requests in flight.
    pub request_memory: Semaphore,
    /// Fetched records that clients have not read yet.
    pub responses: Rc<ResponseMemory>,
    /// The state of all coordinators.
    pub coordinator_memory: Rc<CoordinatorBudget>,
    /// The memory by which the record cache shrinks.
    pub overhead: Rc<Overhead>,
    pub limit_hits: Rc<LimitHits>,
    pub counters: RefCell<Counters>,
    /// Notified when a segment could not be read, so that a corrupt replica leaves the ISR promptly.
    pub read_failed: Notify,
    pub stopping: Cell<bool>,
    stop: Notify,
    pub states: ServiceStates,
}

impl Shard {
    pub fn new(
        identity: ShardIdentity,
        config: ShardConfig,
        journal: Rc<Journal>,
        image: Arc<Image>,
        hub: Arc<ShardHub>,
        states: ServiceStates,
    ) -> Rc<Shard> {
        let ShardIdentity {
            index,
            shards,
            journal_id,
            generation,
        } = identity;
        let limit_hits = Rc::new(LimitHits::new(index));
        let hits = limit_hits.clone();
        let on_rejected = move || hits.record(Limit::CoordinatorMemory, 1);
        Rc::new(Shard {
            index,
            shards,
            overhead: Overhead::new(journal.clone(), &config),
            journal,
            journal_id,
            generation,
            image: RefCell::new(Arc::new(Image::clone(&image))),
            calls: ShardCalls::new(hub, index),
            request_memory: Semaphore::new(config.request_bytes_max),
            responses: ResponseMemory::new(config.response_bytes_max),
            coordinator_memory: CoordinatorBudget::reporting(
                config.coordinator_bytes_max,
                on_rejected,
            ),
            limit_hits,
            counters: RefCell::default(),
            read_failed: Notify::new(),
            stopping: Cell::new(false),
            stop: Notify::new(),
            states,
            config,
        })
    }

    /// The latest metadata that this shard has applied.
    pub fn image(&self) -> Arc<Image> {
        self.image.borrow().clone()
    }

    /// Like `image`, without touching the reference count. Drop the result before the next await.
    pub fn borrow_image(&self) -> Ref<'_, Arc<Image>> {
        self.image.borrow()
    }

    pub fn rate_limits(&self) -> &RateLimits {
        self.states.get::<Arc<RateLimits>>()
    }

    /// This node's ID.
    pub fn node_id(&self) -> NodeId {
        self.image.borrow().node_id
    }

    /// Replaces the metadata if `image` is newer, and returns the previous image.
    pub fn replace_image(&self, image: &Image) -> Option<Arc<Image>> {
        let is_newer = image.version > self.image.borrow().version;
        is_newer.then(|| self.image.replace(Arc::new(image.clone())))
    }

    /// Marks the shard as stopping. The caller also has to wake the tasks that wait in the services.
    pub fn stop(&self) {
        self.stopping.set(true);
        self.stop.notify_all();
    }

    /// Resolves when the shard begins to stop.
    pub async fn stopped(&self) {
        while !self.stopping.get() {
            self.stop.notified().await;
        }
    }
}
