//! The owner's side of a [`Watch`](super::watch::Watch): reports the status of the watched partitions, and signals when a report is stale.

use super::status::{self, StatusResult};
use crate::replica::Replica;
use crate::replica::waiters::Waiter;
use crate::services::partitions::Partitions;
use crate::shard::watch_signal::WatchSignal;
use crate::shard::{FixedMap, Shard};
use millrace_rt::{self as rt, Class};
use millrace_storage::requests::FetchItem;
use millrace_types::Offset;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;

/// The status of all partitions that a watch has on one shard.
pub(super) struct StatusReport {
    pub version: u64,
    pub read_committed: bool,
    pub items: Vec<FetchItem>,
    pub statuses: Vec<StatusResult>,
}

#[derive(Default)]
pub(super) struct Watchers(RefCell<FixedMap<(usize, u64), Rc<Watcher>>>);

struct Watcher {
    this: Weak<Watcher>,
    shard: Weak<Shard>,
    signal: Arc<WatchSignal>,
    read_committed: Cell<bool>,
    items: RefCell<Vec<FetchItem>>,
    /// Weak, so that an idle consumer does not keep the files of a deleted partition open.
    parked_on: RefCell<Vec<Weak<Replica>>>,
}

impl Waiter for Watcher {
    fn wake(&self) {
        self.signal.advance();
        if !self.signal.take_request() {
            return;
        }
        let (Some(shard), this) = (self.shard.upgrade(), self.this.clone()) else {
            return;
        };
        let (caller, watch) = self.signal.key();
        if caller == shard.index {
            return shard
                .partitions()
                .state
                .fetches
                .watches
                .on_report(&shard, watch, caller, None);
        }
        // In a task, so that one report covers all partitions of a commit.
        rt::spawn(Class::Network, async move {
            let Some(watcher) = this.upgrade() else {
                return;
            };
            let (owner, report) = (shard.index, watcher.report(&shard.partitions()));
            shard.calls.notify(caller, move |caller| {
                caller.partitions().state.fetches.watches.on_report(
                    caller,
                    watch,
                    owner,
                    Some(report),
                );
            });
        });
    }
}

impl Watcher {
    fn report(self: &Rc<Self>, partitions: &Partitions) -> StatusReport {
        if self.parked_on.borrow().len() != self.items.borrow().len() {
            self.park(partitions);
        }
        debug_assert!(
            self.parked_on.borrow().len() <= self.items.borrow().len(),
            "watcher {:?} is parked on more partitions than it watches",
            self.signal.key()
        );
        let (items, read_committed) = (self.items.borrow().clone(), self.read_committed.get());
        let status = |item: &FetchItem| {
            let replica = partitions.get_or_create(item.partition)?;
            status::of(&replica, item, read_committed, self.signal.allows_followers)
        };
        StatusReport {
            version: self.signal.version(),
            read_committed,
            statuses: items.iter().map(status).collect(),
            items,
        }
    }

    fn set_items(&self, items: Vec<FetchItem>) {
        let old = self.items.replace(items);
        let id = |item: &FetchItem| item.partition;
        if !old.iter().map(id).eq(self.items.borrow().iter().map(id)) {
            self.unpark();
        }
        self.signal.advance();
    }

    fn park(self: &Rc<Self>, partitions: &Partitions) {
        self.unpark();
        let items = self.items.borrow();
        // A partition that is missing here appears in the report with its error, and the next report tries to park again.
        let found = items
            .iter()
            .flat_map(|item| partitions.get_or_create(item.partition));
        let parked = found.inspect(|replica| replica.watchers.park(self));
        *self.parked_on.borrow_mut() = parked.map(|p| Rc::downgrade(&p)).collect();
    }

    fn unpark(&self) {
        for replica in self.parked_on.take().iter().filter_map(Weak::upgrade) {
            replica.watchers.unpark(self);
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.unpark();
    }
}

impl Watchers {
    /// Replaces the watched partitions with `items`, and reports their status.
    pub(super) fn watch(
        &self,
        partitions: &Partitions,
        signal: &Arc<WatchSignal>,
        items: Vec<FetchItem>,
        read_committed: bool,
    ) -> StatusReport {
        debug_assert!(
            items
                .iter()
                .all(|item| partitions.shard.owns(item.partition)),
            "shard {} does not own all of {items:?}",
            partitions.shard.index
        );
        let watchers = &self.0;
        let known = watchers.borrow().get(&signal.key()).cloned();
        let watcher = known.unwrap_or_else(|| {
            let watcher = Rc::new_cyclic(|this| Watcher {
                this: this.clone(),
                shard: Rc::downgrade(&partitions.shard),
                signal: signal.clone(),
                read_committed: Cell::new(read_committed),
                items: RefCell::default(),
                parked_on: RefCell::default(),
            });
            if !signal.is_closed() {
                watchers.borrow_mut().insert(signal.key(), watcher.clone());
            }
            watcher
        });
        debug_assert!(
            Arc::ptr_eq(&watcher.signal, signal),
            "two watches have the key {:?}",
            signal.key()
        );
        watcher.read_committed.set(read_committed);
        watcher.set_items(items);
        watcher.report(partitions)
    }

    /// Advances watched items, given by index, to the offsets that their consumer will fetch next. That fetch then needs no new report.
    pub(super) fn advance(
        &self,
        partitions: &Partitions,
        signal: &WatchSignal,
        offsets: impl Iterator<Item = (usize, Offset)>,
    ) -> Option<StatusReport> {
        let watchers = self.0.borrow();
        let watcher = watchers.get(&signal.key())?;
        for (index, offset) in offsets {
            watcher.items.borrow_mut()[index].offset = offset;
        }
        signal.advance();
        Some(watcher.report(partitions))
    }

    pub(super) fn remove(&self, signal: &WatchSignal) {
        self.0.borrow_mut().remove(&signal.key());
    }
}
