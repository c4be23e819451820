//! Remembers from one share fetch to the next which shards have no records for a member, and waits until one may have some.

use super::Shares;
use super::partitions::HostedSharePartition;
use crate::replica::waiters::Waiter;
use crate::shard::overhead::{Charge, OverheadKind};
use crate::shard::watch_signal::WatchSignal;
use crate::shard::{FixedMap, Shard};
use millrace_coord::share::ShareFetchParams;
use millrace_coord::share::records::ShareKey;
use millrace_rt::{self as rt, Mono, Notify};
use millrace_types::PartitionId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// A drained shard is asked again after this time, since a change of the group's settings is not signalled.
const DRAINED_FOR: Duration = Duration::from_secs(5);
/// Memory of a watched partition, on both shards together.
const ITEM_BYTES: usize = 128;

/// Keeps the partitions of a share consumer watched from one fetch to the next. Stays on the shard that serves the fetches.
#[derive(Clone, Default)]
pub struct ShareWatch(Rc<Cell<Option<Watch>>>);

impl ShareWatch {
    /// The kept watch if it is for the partitions and the group of `request`, else a new one.
    pub(super) fn take(&self, shares: &Shares, request: &ShareFetchParams) -> Watch {
        let mut partitions = request.partitions.clone();
        partitions.sort_unstable();
        let fits = |watch: &Watch| watch.group == request.group && watch.partitions == partitions;
        let kept = self.0.take().filter(fits);
        kept.unwrap_or_else(|| Watch::new(shares, request.group.clone(), partitions))
    }

    pub(super) fn keep(&self, watch: Watch) {
        self.0.set(Some(watch));
    }
}

/// The watches that a shard serves, and its watchers for those of any shard.
#[derive(Default)]
pub(super) struct Watches {
    next_id: Cell<u64>,
    changed: RefCell<FixedMap<u64, Rc<Notify>>>,
    watchers: RefCell<FixedMap<(usize, u64), Rc<Watcher>>>,
}

impl Watches {
    /// Wakes every waiting fetch.
    pub fn wake(&self) {
        self.changed.borrow().values().for_each(|c| c.notify_all());
    }
}

pub(super) struct Watch {
    shares: Shares,
    id: u64,
    group: String,
    /// Sorted.
    partitions: Vec<PartitionId>,
    /// By shard.
    owners: BTreeMap<usize, Owner>,
    changed: Rc<Notify>,
    _memory: Charge,
}

struct Owner {
    signal: Arc<WatchSignal>,
    /// The version at which the shard had no records, and when that was reported.
    drained: Option<(u64, Mono)>,
}

impl Owner {
    fn is_drained(&self) -> bool {
        self.drained.is_some_and(|(version, at)| {
            version == self.signal.version() && rt::now() - at < DRAINED_FOR
        })
    }
}

impl Watch {
    fn new(shares: &Shares, group: String, partitions: Vec<PartitionId>) -> Watch {
        let watches = &shares.state().watches;
        let id = watches.next_id.replace(watches.next_id.get() + 1);
        let changed = Rc::new(Notify::new());
        watches.changed.borrow_mut().insert(id, changed.clone());
        let bytes = partitions.len() * ITEM_BYTES;
        let overhead = &shares.shard.overhead;
        Watch {
            shares: shares.clone(),
            id,
            group,
            partitions,
            owners: BTreeMap::new(),
            changed,
            _memory: overhead.charge(OverheadKind::Connections, bytes),
        }
    }

    /// The signal for [`Shares::watch_partitions`]; `None` if the shard is known to have no records.
    pub fn signal_unless_drained(&mut self, owner: usize) -> Option<Arc<WatchSignal>> {
        let owner = self.owners.entry(owner).or_insert_with(|| Owner {
            signal: WatchSignal::new(self.shares.shard.index, self.id, false),
            drained: None,
        });
        (!owner.is_drained()).then(|| owner.signal.clone())
    }

    /// Stores the result of [`Shares::watch_partitions`].
    pub fn set_drained(&mut self, owner: usize, version: Option<u64>) {
        let owner = self.owners.get_mut(&owner).expect("it has a signal");
        debug_assert!(
            version <= Some(owner.signal.version()),
            "drained at version {version:?}, ahead of the signal"
        );
        owner.drained = version.map(|version| (version, rt::now()));
    }

    /// Waits until a shard may have records, or until the deadline. Returns true at once if a shard was left with records.
    pub async fn wait(&self, deadline: Mono) -> bool {
        let owners = || self.owners.values();
        if self.owners.is_empty() || owners().any(|owner| owner.drained.is_none()) {
            return true;
        }
        let changed = self.changed.notified();
        owners().for_each(|owner| owner.signal.request_report());
        if owners().all(Owner::is_drained) {
            let _changed_or_late = rt::timeout(deadline.since(rt::now()), changed).await;
        }
        false
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let watches = &self.shares.state().watches;
        debug_assert!(
            watches.changed.borrow().contains_key(&self.id),
            "share watch {} is not registered",
            self.id
        );
        watches.changed.borrow_mut().remove(&self.id);
        for (owner, Owner { signal, .. }) in std::mem::take(&mut self.owners) {
            signal.close();
            run_on(&self.shares.shard, owner, move |watches| {
                watches.watchers.borrow_mut().remove(&signal.key());
            });
        }
    }
}

/// Runs `f` with the watches of shard `target`, without waiting for it.
fn run_on(shard: &Rc<Shard>, target: usize, f: impl FnOnce(&Watches) + Send + 'static) {
    let run = |shard: &Rc<Shard>| f(&shard.shares().state().watches);
    if target == shard.index {
        run(shard)
    } else {
        shard.calls.notify(target, run)
    }
}

/// The owner's side of a watch.
struct Watcher {
    shard: Weak<Shard>,
    signal: Arc<WatchSignal>,
    /// Weak, so that an idle member does not keep the files of a deleted partition open.
    parked_on: RefCell<BTreeMap<PartitionId, Weak<HostedSharePartition>>>,
}

impl Waiter for Watcher {
    fn wake(&self) {
        self.signal.advance();
        let Some(shard) = self.shard.upgrade().filter(|_| self.signal.take_request()) else {
            return;
        };
        let (caller, watch) = self.signal.key();
        run_on(&shard, caller, move |watches| {
            if let Some(changed) = watches.changed.borrow().get(&watch) {
                changed.notify_all();
            }
        });
    }
}

impl Watcher {
    fn park(self: &Rc<Self>, hosted: &Rc<HostedSharePartition>) {
        let mut parked_on = self.parked_on.borrow_mut();
        let previous = parked_on.insert(hosted.key.partition, Rc::downgrade(hosted));
        if previous.is_none_or(|previous| previous.as_ptr() != Rc::as_ptr(hosted)) {
            // A share-partition that was loaded again has the same partition.
            hosted.unpark(&**self);
            hosted.park(self);
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        for hosted in self.parked_on.take().values().filter_map(Weak::upgrade) {
            hosted.unpark(self);
        }
    }
}

impl Shares {
    /// Watches the partitions of `request`, which are on this shard. Returns the signal's version if none of them has records.
    pub(super) fn watch_partitions(
        &self,
        signal: &Arc<WatchSignal>,
        request: &ShareFetchParams,
    ) -> Option<u64> {
        if signal.is_closed() {
            return None;
        }
        let mut watchers = self.state().watches.watchers.borrow_mut();
        let watcher = watchers.entry(signal.key()).or_insert_with(|| {
            Rc::new(Watcher {
                shard: Rc::downgrade(&self.shard),
                signal: signal.clone(),
                parked_on: RefCell::default(),
            })
        });
        debug_assert!(
            Arc::ptr_eq(&watcher.signal, signal),
            "two share watches have the key {:?}",
            signal.key()
        );
        let read_committed = self.reads_committed(&request.group);
        let mut key = ShareKey {
            group: request.group.clone(),
            partition: *request.partitions.first()?,
        };
        for id in &request.partitions {
            key.partition = *id;
            let hosted = self.find(&key).filter(|hosted| hosted.is_leader())?;
            let (_, end) = hosted.replica.log.reader().bounds(read_committed);
            let next = hosted.inspect(|machine| machine.next_offset())?;
            if next.is_some_and(|next| next < end) && !hosted.is_in_first_copy() {
                return None;
            }
            watcher.park(&hosted);
        }
        Some(signal.version())
    }
}
