//! The share group service: record delivery, share sessions and share-partition offsets. Membership is in the group service.
//!
//! A response to a member depends only on durable state.

mod dead_letters;
mod fetch;
mod heartbeat;
mod offsets;
mod partitions;
mod position;
mod rpc;
mod sessions;
mod states;
mod watch;

pub use fetch::ShareFetchResult;
pub use offsets::ShareOffsets;
pub use watch::ShareWatch;

use crate::services::coordinators::CoordinatorHosts;
use crate::shard::Shard;
use millrace_coord::share::records::ShareKey;
use millrace_coord::share::{SHARE_TOPIC, ShareCoordinator, ShareSessions};
use millrace_rt::Semaphore;
use partitions::HostedSharePartition;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use watch::Watches;

pub struct SharesState {
    /// Coordinators that store the state of share-partitions.
    states: CoordinatorHosts<ShareCoordinator>,
    sessions: RefCell<ShareSessions>,
    /// Share-partitions in memory, of partitions that this shard serves.
    hosted: RefCell<BTreeMap<ShareKey, Rc<HostedSharePartition>>>,
    watches: Watches,
    dead_letter_writes: Semaphore,
    dead_letter_retries: Semaphore,
}

impl SharesState {
    /// `sessions` counts the share sessions of all shards.
    pub fn new(sessions: Arc<AtomicUsize>) -> SharesState {
        SharesState {
            states: CoordinatorHosts::default(),
            sessions: RefCell::new(ShareSessions::new(sessions)),
            hosted: RefCell::default(),
            watches: Watches::default(),
            dead_letter_writes: Semaphore::new(dead_letters::WRITES_MAX),
            dead_letter_retries: Semaphore::new(dead_letters::RETRIES_MAX),
        }
    }
}

/// A shard's handle to share groups.
#[derive(Clone)]
pub struct Shares {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn shares(self: &Rc<Self>) -> Shares {
        Shares {
            shard: self.clone(),
        }
    }
}

impl Shares {
    pub(crate) fn loaded_partitions(&self) -> usize {
        self.state().hosted.borrow().len()
    }

    fn state(&self) -> &SharesState {
        self.shard.states.get()
    }

    /// Loads the stored state of share-partitions.
    pub(crate) fn start(&self) {
        self.register_rpcs();
        self.shard
            .coordinators()
            .start::<ShareCoordinator>(SHARE_TOPIC);
    }

    /// The metadata of the states' topic changed.
    pub(crate) fn leaders_changed(&self) {
        self.shard
            .coordinators()
            .leaders_changed::<ShareCoordinator>(SHARE_TOPIC);
    }

    /// Partitions may have other leaders: share-partitions end where another node leads now.
    pub(crate) fn roles_changed(&self) {
        let hosted = self.state().hosted.borrow();
        let moved = hosted.values().filter(|hosted| !hosted.is_leader());
        moved.for_each(|hosted| hosted.wake());
    }

    /// The shard stops, or a topic was deleted: everything that waits checks whether that concerns it.
    pub(crate) fn wake(&self) {
        self.state().states.wake();
        self.state().watches.wake();
        let hosted = self.state().hosted.borrow();
        hosted.values().for_each(|hosted| hosted.wake());
    }

    /// Deletes the state of topics that the metadata no longer has.
    pub(crate) fn on_topics_deleted(&self) {
        for host in self.state().states.all() {
            self.delete_orphaned_states(&host);
        }
    }
}
