//! Waits for data in the partitions of a fetch, across the shards that own them.
//!
//! A watch caches each owner's last report, and outlives the fetch. An owner is queried again only if its partitions or the fetch offsets
//! have changed. While a fetch waits, an owner pushes a report as soon as something changes. Delaying responses by up to a millisecond,
//! to gather more records, only added latency.

use super::OwnerGroup;
use super::status::{StatusResult, ready_bytes};
use super::watcher::StatusReport;
use crate::services::partitions::Partitions;
use crate::shard::watch_signal::WatchSignal;
use crate::shard::{FixedMap, Shard};
use millrace_base::error::PartitionError;
use millrace_rt::{self as rt, Mono, Notify};
use millrace_storage::requests::FetchOptions;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// Memory per watched partition, and per owner excluding its partitions. Both include the fetching and the owning shard.
pub(super) const ITEM_BYTES: usize = 256;
const OWNER_BYTES: usize = 512;

/// Keeps the partitions of one consumer watched from one fetch to the next. Stays on the shard that serves the fetches.
#[derive(Clone, Default)]
pub struct FetchWatch {
    kept: Rc<Cell<Option<Watch>>>,
    /// Present if followers may serve the consumer: since when it has been ahead of a follower's high watermark.
    pub(super) ahead_since: Option<Rc<Cell<Option<Mono>>>>,
}

impl FetchWatch {
    /// A watch whose fetches are also served from followers in the ISR.
    pub fn with_followers() -> FetchWatch {
        FetchWatch {
            kept: Rc::default(),
            ahead_since: Some(Rc::default()),
        }
    }

    /// The watch of the last fetch, or a new one.
    pub(super) fn take(&self, partitions: &Partitions) -> Watch {
        let new = || Watch::new(partitions, self.ahead_since.is_some());
        self.kept.take().unwrap_or_else(new)
    }

    /// Keeps `watch` for the next fetch, if the shard has memory for it.
    pub(super) fn keep(&self, mut watch: Watch) {
        let bytes = {
            let owners = watch.inbox.owners.borrow();
            let reports = owners.values().flat_map(|owner| &owner.report);
            let items: usize = reports.map(|report| report.items.len()).sum();
            owners.len() * OWNER_BYTES + items * ITEM_BYTES
        };
        let kept = &watch.partitions.state.fetches.watches.kept_bytes;
        debug_assert!(
            watch.bytes <= kept.get(),
            "watch {} has {} of {} kept bytes",
            watch.id,
            watch.bytes,
            kept.get()
        );
        kept.set(kept.get() - watch.bytes + bytes);
        let fits = kept.get() <= watch.partitions.shard.config.watch_bytes_max;
        watch.bytes = bytes;
        if fits {
            self.kept.set(Some(watch));
        }
    }
}

/// The watches of a shard.
#[derive(Default)]
pub(super) struct Watches {
    inboxes: RefCell<FixedMap<u64, Rc<Inbox>>>,
    next_id: Cell<u64>,
    kept_bytes: Cell<usize>,
}

impl Watches {
    pub fn wake(&self) {
        let inboxes = self.inboxes.borrow();
        inboxes
            .values()
            .for_each(|inbox| inbox.changed.notify_all());
    }

    /// Stores an owner's report and wakes the waiting fetch. `report` is `None` if the owner is this shard, where querying is free.
    pub fn on_report(&self, shard: &Shard, watch: u64, owner: usize, report: Option<StatusReport>) {
        debug_assert_eq!(
            report.is_none(),
            owner == shard.index,
            "report of shard {owner} for watch {watch}"
        );
        let inboxes = self.inboxes.borrow();
        if let Some(inbox) = inboxes.get(&watch) {
            report.into_iter().for_each(|one| inbox.store(owner, one));
            inbox.changed.notify_all();
        }
    }
}

#[derive(Default)]
struct Inbox {
    /// By shard.
    owners: RefCell<BTreeMap<usize, Owner>>,
    changed: Notify,
}

struct Owner {
    signal: Arc<WatchSignal>,
    report: Option<StatusReport>,
}

impl Inbox {
    /// Keeps the newer report: a pushed report can overtake a requested one.
    fn store(&self, owner: usize, report: StatusReport) {
        let mut owners = self.owners.borrow_mut();
        // The report for a stopping shard has the highest version.
        debug_assert!(
            report.version == u64::MAX || report.version <= owners[&owner].signal.version(),
            "report {} of shard {owner} is ahead of the signal",
            report.version
        );
        let known = &mut owners
            .get_mut(&owner)
            .expect("the owner is registered")
            .report;
        if known.as_ref().is_none_or(|k| k.version <= report.version) {
            *known = Some(report);
        }
    }
}

pub(super) struct Watch {
    partitions: Partitions,
    id: u64,
    allows_followers: bool,
    inbox: Rc<Inbox>,
    /// This watch's share of [`Watches::kept_bytes`].
    bytes: usize,
}

impl Watch {
    fn new(partitions: &Partitions, allows_followers: bool) -> Watch {
        let watches = &partitions.state.fetches.watches;
        let id = watches.next_id.replace(watches.next_id.get() + 1);
        let inbox = Rc::new(Inbox::default());
        watches.inboxes.borrow_mut().insert(id, inbox.clone());
        Watch {
            partitions: partitions.clone(),
            id,
            allows_followers,
            inbox,
            bytes: 0,
        }
    }

    /// Returns once the groups have `min_bytes` or an error, or at the deadline. Every group then has a report.
    pub async fn wait(&self, groups: &[OwnerGroup], options: &FetchOptions, deadline: Mono) {
        let is_over = || {
            groups.is_empty()
                || self.ready_bytes(groups) >= options.min_bytes
                || rt::now() >= deadline
                || self.partitions.shard.stopping.get()
        };
        loop {
            self.refresh(groups, options.read_committed).await;
            if is_over() {
                return;
            }
            let changed = self.inbox.changed.notified();
            if self.request_reports(groups) {
                let is_woken = rt::timeout(deadline - rt::now(), changed).await.is_some();
                if is_woken && is_over() {
                    return;
                }
            }
        }
    }

    /// Calls `f` with the status of each partition in `group`. [`Watch::wait`] must have returned for the group.
    pub fn with_statuses<R>(&self, group: &OwnerGroup, f: impl FnOnce(&[StatusResult]) -> R) -> R {
        let owners = self.inbox.owners.borrow();
        let report = owners[&group.owner].report.as_ref();
        debug_assert_eq!(
            report.map(|report| report.statuses.len()),
            Some(group.items.len()),
            "the report of shard {} is for another request",
            group.owner
        );
        f(&report.expect("every group has a report").statuses)
    }

    pub fn signal(&self, owner: usize) -> Arc<WatchSignal> {
        let mut owners = self.inbox.owners.borrow_mut();
        let owner = owners.entry(owner).or_insert_with(|| Owner {
            signal: WatchSignal::new(self.partitions.shard.index, self.id, self.allows_followers),
            report: None,
        });
        owner.signal.clone()
    }

    pub fn store(&self, owner: usize, report: StatusReport) {
        self.inbox.store(owner, report);
    }

    /// Requests a report from each owner whose last one is stale.
    async fn refresh(&self, groups: &[OwnerGroup], read_committed: bool) {
        let is_outdated = |group: &&OwnerGroup| !self.is_current(group, read_committed);
        let refresh = async |group: &OwnerGroup| {
            let (signal, items) = (self.signal(group.owner), group.items.clone());
            let report = self.partitions.shard.invoke_on(group.owner, move |owner| {
                let partitions = owner.partitions();
                let watchers = &partitions.state.fetches.watchers;
                let report = watchers.watch(&partitions, &signal, items, read_committed);
                std::future::ready(report)
            });
            let report = report.await.unwrap_or_else(|| StatusReport {
                version: u64::MAX,
                read_committed,
                items: group.items.clone(),
                statuses: vec![Err(PartitionError::Stopping); group.items.len()],
            });
            self.store(group.owner, report);
        };
        if groups.iter().any(|group| is_outdated(&group)) {
            let outdated: Vec<&OwnerGroup> = groups.iter().filter(is_outdated).collect();
            rt::join_all(outdated.into_iter().map(refresh)).await;
        }
    }

    fn is_current(&self, group: &OwnerGroup, read_committed: bool) -> bool {
        let owners = self.inbox.owners.borrow();
        let Some(Owner {
            signal,
            report: Some(report),
        }) = owners.get(&group.owner)
        else {
            return false;
        };
        let is_unchanged = report.version == signal.version();
        // Recovery from an error is not always signalled.
        is_unchanged
            && report.read_committed == read_committed
            && report.items == group.items
            && report.statuses.iter().all(Result::is_ok)
    }

    /// Subscribes to each owner's next change. Returns false if a report is already stale.
    fn request_reports(&self, groups: &[OwnerGroup]) -> bool {
        let owners = self.inbox.owners.borrow();
        groups.iter().all(|group| {
            let Owner { signal, report } = &owners[&group.owner];
            signal.request_report();
            let version = report.as_ref().map(|report| report.version);
            version == Some(signal.version())
        })
    }

    fn ready_bytes(&self, groups: &[OwnerGroup]) -> usize {
        let of_group = |group: &OwnerGroup| {
            self.with_statuses(group, |statuses| {
                let each = group.items.iter().zip(statuses);
                let each = each.map(|(item, status)| ready_bytes(item, status));
                each.fold(0, usize::saturating_add)
            })
        };
        groups.iter().map(of_group).fold(0, usize::saturating_add)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let (shard, watches) = (
            &self.partitions.shard,
            &self.partitions.state.fetches.watches,
        );
        debug_assert!(
            watches.inboxes.borrow().contains_key(&self.id),
            "watch {} is not registered",
            self.id
        );
        watches.inboxes.borrow_mut().remove(&self.id);
        watches
            .kept_bytes
            .set(watches.kept_bytes.get() - self.bytes);
        debug_assert!(
            watches.kept_bytes.get() == 0 || !watches.inboxes.borrow().is_empty(),
            "{} bytes are kept without a watch",
            watches.kept_bytes.get()
        );
        for (owner, Owner { signal, .. }) in self.inbox.owners.take() {
            signal.close();
            if owner == shard.index {
                self.partitions.state.fetches.watchers.remove(&signal);
            } else {
                shard.calls.notify(owner, move |owner| {
                    owner.partitions().state.fetches.watchers.remove(&signal)
                });
            }
        }
    }
}
