//! Hosts the share-partitions of a shard: loads them, persists their changes and unloads them.
//!
//! A change is acknowledged once it is durable. If it cannot be persisted, the share-partition is unloaded, and the next request
//! reloads it from the stored state.

use super::{Shares, position};
use crate::replica::Replica;
use crate::replica::waiters::Waiter;
use crate::services::coordinators::now_ms;
use millrace_base::error::PartitionError;
use millrace_coord::share::records::ShareKey;
use millrace_coord::share::states::{ShareStateUpdate, StoredShareState};
use millrace_coord::share::{
    DiscardedRecords, ShareAck, ShareError, SharePartition, SharePartitionConfig,
};
use millrace_meta::config::AutoOffsetReset;
use millrace_meta::mirrors::PartitionOrigin;
use millrace_rt::{self as rt, Class, Mono, Notify, Semaphore};
use millrace_storage::requests::OffsetSpec;
use millrace_types::limits::SHARE_PARTITIONS_LOADED_MAX;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

/// How long an unused share-partition stays in memory, and the longest sleep between checks.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// One share-partition: its machine, and what is needed to run it.
pub(super) struct HostedSharePartition {
    pub(super) key: ShareKey,
    pub(super) replica: Rc<Replica>,
    /// It ends with this epoch: another node may have delivered records since.
    epoch: LeaderEpoch,
    /// It also ends with the first copy of a mirror, which replaces the stored start offset.
    origin: PartitionOrigin,
    state: RefCell<LoadState>,
    /// Notified when the machine is loaded, or cannot be.
    loaded: Notify,
    /// Notified when a deadline may have moved forward.
    changed: Notify,
    /// Fetches that wait for records; notified when some become available again.
    parked: RefCell<Vec<Weak<dyn Waiter>>>,
    /// Held while reading records in order to acquire them, so that no two fetches read the same.
    pub(super) reading: Semaphore,
    /// Changes made so far, and how many of them are durable.
    changes: Cell<u64>,
    stored: Cell<u64>,
    is_storing: Cell<bool>,
    pub(super) is_writing_dead_letters: Cell<bool>,
    /// Notified when changes became durable, or cannot.
    progressed: Notify,
    last_used: Cell<Mono>,
    accounted_bytes: Cell<usize>,
    /// When discarded records were last logged.
    discard_logged_at: Cell<Option<Mono>>,
}

enum LoadState {
    Loading,
    Ready { machine: SharePartition, epoch: i32 },
    Unloaded(ShareError),
}

/// Another node delivers the partition's records now, or this one does in a new epoch.
const NOT_LEADER: ShareError = ShareError::Partition(PartitionError::NotLeader);

impl HostedSharePartition {
    /// Whether this node has led the partition since the machine began to load.
    pub(super) fn is_leader(&self) -> bool {
        self.replica.check_leader().is_ok()
            && self.replica.leader_epoch() == self.epoch
            && self.replica.origin() == self.origin
    }

    /// Whether members wait, because a mirror has yet to copy the records and the start offset.
    pub(super) fn is_in_first_copy(&self) -> bool {
        self.origin == PartitionOrigin::Copying
    }

    pub(super) fn wake(&self) {
        self.changed.notify_all();
        let parked = self.parked.borrow();
        let waiters = parked.iter().filter_map(Weak::upgrade);
        waiters.for_each(|waiter| waiter.wake());
    }

    /// Wakes `waiter` when records arrive or become available again.
    pub(super) fn park(&self, waiter: &Rc<impl Waiter + 'static>) {
        debug_assert!(
            !self
                .parked
                .borrow()
                .iter()
                .any(|other| std::ptr::addr_eq(other.as_ptr(), Rc::as_ptr(waiter))),
            "a waiter is parked twice on {}",
            self.key
        );
        self.replica.watchers.park(waiter);
        let waiter = Rc::downgrade(waiter);
        self.parked.borrow_mut().push(waiter);
    }

    pub(super) fn unpark(&self, waiter: &dyn Waiter) {
        self.replica.watchers.unpark(waiter);
        let is_other = |other: &Weak<dyn Waiter>| !std::ptr::addr_eq(other.as_ptr(), waiter);
        self.parked.borrow_mut().retain(is_other);
    }

    /// Reads from the machine, if it is loaded.
    pub(super) fn inspect<R>(&self, f: impl FnOnce(&SharePartition) -> R) -> Option<R> {
        match &*self.state.borrow() {
            LoadState::Ready { machine, .. } => Some(f(machine)),
            LoadState::Loading | LoadState::Unloaded(_) => None,
        }
    }
}

impl Shares {
    /// Returns a share-partition of this shard once it is loaded.
    pub(super) async fn hosted(
        &self,
        group: &str,
        id: PartitionId,
    ) -> Result<Rc<HostedSharePartition>, ShareError> {
        let hosted = self.host(group, id)?;
        loop {
            // Subscribe before looking, so that no notification is missed.
            let loaded = hosted.loaded.notified();
            match &*hosted.state.borrow() {
                LoadState::Ready { .. } if self.shard.stopping.get() => {
                    return Err(ShareError::NotAvailable);
                }
                LoadState::Ready { .. } => break,
                LoadState::Unloaded(why) => return Err(why.clone()),
                LoadState::Loading => {}
            }
            loaded.await;
        }
        hosted.last_used.set(rt::now());
        Ok(hosted)
    }

    fn host(&self, group: &str, id: PartitionId) -> Result<Rc<HostedSharePartition>, ShareError> {
        let group = group.to_string();
        let key = ShareKey {
            group,
            partition: id,
        };
        if let Some(hosted) = self.find(&key) {
            if hosted.is_leader() {
                return Ok(hosted);
            }
            self.unload(&hosted, NOT_LEADER);
        }
        let mut all = self.state().hosted.borrow_mut();
        if all.len() >= SHARE_PARTITIONS_LOADED_MAX || !self.shard.coordinator_memory.admits(true) {
            return Err(ShareError::NotAvailable);
        }
        let partition = match self.shard.partitions().get_or_create(id) {
            Ok(partition) => partition,
            Err(PartitionError::Unknown) => return Err(ShareError::UnknownTopicOrPartition),
            Err(error) => return Err(ShareError::Partition(error)),
        };
        partition.check_leader().map_err(ShareError::Partition)?;
        let hosted = Rc::new(HostedSharePartition {
            key: key.clone(),
            epoch: partition.leader_epoch(),
            origin: partition.origin(),
            replica: partition,
            state: RefCell::new(LoadState::Loading),
            loaded: Notify::new(),
            changed: Notify::new(),
            parked: RefCell::default(),
            reading: Semaphore::new(1),
            changes: Cell::new(0),
            stored: Cell::new(0),
            is_storing: Cell::new(false),
            is_writing_dead_letters: Cell::new(false),
            progressed: Notify::new(),
            last_used: Cell::new(rt::now()),
            accounted_bytes: Cell::new(0),
            discard_logged_at: Cell::new(None),
        });
        assert!(!all.contains_key(&key), "{key} is loaded twice");
        all.insert(key, hosted.clone());
        rt::spawn(Class::Network, self.clone().run(hosted.clone()));
        Ok(hosted)
    }

    /// Returns a share-partition if it is in memory.
    pub(super) fn find(&self, key: &ShareKey) -> Option<Rc<HostedSharePartition>> {
        self.state().hosted.borrow().get(key).cloned()
    }

    pub(super) fn config_of(&self, group: &str) -> SharePartitionConfig {
        let image = self.shard.borrow_image();
        let settings = &image.broker_config;
        let of_group = image.group_config(group);
        let lock_ms = of_group.share_record_lock_duration_ms;
        let lock_ms = lock_ms.unwrap_or(settings.group_share_record_lock_duration_ms);
        let deliveries = of_group.share_delivery_count_limit;
        let deliveries = deliveries.unwrap_or(settings.group_share_delivery_count_limit);
        let locks = of_group.share_partition_max_record_locks;
        let locks = locks.unwrap_or(settings.group_share_partition_max_record_locks);
        SharePartitionConfig {
            lock_ms: lock_ms.max(1) as u64,
            // At most 25: its setting has that bound.
            delivery_count_max: deliveries as i16,
            in_flight_max: i64::from(locks),
            may_renew: of_group.share_renew_acknowledge_enable,
            has_dead_letter_queue: image.dead_letter_queue(group).is_some(),
        }
    }

    /// How long acquired records stay locked for a member; milliseconds.
    pub fn lock_ms(&self, group: &str) -> i32 {
        i32::try_from(self.config_of(group).lock_ms).unwrap_or(i32::MAX)
    }

    pub(super) fn reads_committed(&self, group: &str) -> bool {
        self.shard
            .borrow_image()
            .group_config(group)
            .share_read_committed
    }

    /// Runs one step of a share-partition, and starts to store what it changed. The number is for
    /// [`Shares::wait_stored`].
    pub(super) fn step<R>(
        &self,
        hosted: &Rc<HostedSharePartition>,
        f: impl FnOnce(&mut SharePartition) -> R,
    ) -> Result<(R, u64), ShareError> {
        if !hosted.is_leader() {
            return Err(NOT_LEADER);
        }
        let config = self.config_of(&hosted.key.group);
        let (result, changed, was_next, weight) = match &mut *hosted.state.borrow_mut() {
            LoadState::Ready { machine, .. } => {
                let was_next = machine.next_offset();
                machine.configure(config);
                let result = f(machine);
                (result, machine.is_changed(), was_next, machine.bytes())
            }
            LoadState::Unloaded(why) => return Err(why.clone()),
            LoadState::Loading => return Err(ShareError::NotAvailable),
        };
        self.shard
            .coordinator_memory
            .replace(hosted.accounted_bytes.replace(weight), weight);
        self.log_discarded(hosted);
        if changed {
            hosted.changes.set(hosted.changes.get() + 1);
            if !hosted.is_storing.replace(true) {
                rt::spawn(Class::Network, self.clone().store(hosted.clone()));
            }
            self.start_dead_letters(hosted);
        }
        // Accepting records makes none available, unless it ends the limit on records in flight.
        let next = hosted.inspect(SharePartition::next_offset).flatten();
        if next.is_some_and(|next| was_next.is_none_or(|was| next < was)) {
            hosted.wake();
        }
        // A lock may expire before the deadline that was the next one.
        hosted.changed.notify_all();
        Ok((result, hosted.changes.get()))
    }

    fn start_dead_letters(&self, hosted: &Rc<HostedSharePartition>) {
        let is_due = hosted.inspect(|machine| machine.failed_records().next().is_some());
        if is_due == Some(true) && !hosted.is_writing_dead_letters.replace(true) {
            rt::spawn(
                Class::Network,
                self.clone().write_dead_letters(hosted.clone()),
            );
        }
    }

    /// Logs the failed records that got no dead letter, at most once a minute. The state machine counts them in between.
    fn log_discarded(&self, hosted: &HostedSharePartition) {
        let now = rt::now();
        let logged = hosted.discard_logged_at.get();
        if logged.is_some_and(|logged| now.since(logged) < RECHECK_INTERVAL) {
            return;
        }
        let given_up = match &mut *hosted.state.borrow_mut() {
            LoadState::Ready { machine, .. } => machine.take_discarded(),
            LoadState::Loading | LoadState::Unloaded(_) => None,
        };
        let Some(DiscardedRecords { first, records }) = given_up else {
            return;
        };
        hosted.discard_logged_at.set(Some(now));
        tracing::warn!(
            group = hosted.key.group,
            topic = %hosted.replica.assignment.topic().name,
            partition = hosted.key.partition.index,
            first_offset = %first,
            records,
            "a share group without a dead letter queue archived records that were rejected or reached share.delivery.count.limit"
        );
    }

    /// Waits until this many changes are durable.
    pub(super) async fn wait_stored(
        &self,
        hosted: &HostedSharePartition,
        changes: u64,
    ) -> Result<(), ShareError> {
        assert!(
            changes <= hosted.changes.get(),
            "{}: waiting for change {changes} of {}",
            hosted.key,
            hosted.changes.get()
        );
        loop {
            let progressed = hosted.progressed.notified();
            if hosted.stored.get() >= changes {
                return Ok(());
            }
            if let LoadState::Unloaded(why) = &*hosted.state.borrow() {
                return Err(why.clone());
            }
            assert!(
                hosted.is_storing.get(),
                "{}: no task stores change {changes}",
                hosted.key
            );
            progressed.await;
        }
    }

    /// Stores changes, one write at a time. Changes made during a write go with the next one.
    async fn store(self, hosted: Rc<HostedSharePartition>) {
        loop {
            let changes = hosted.changes.get();
            let write = match &mut *hosted.state.borrow_mut() {
                LoadState::Ready { machine, epoch } => {
                    machine.take_change().map(|change| ShareStateUpdate {
                        state_epoch: *epoch,
                        leader_epoch: hosted.epoch,
                        start: change.start,
                        done: change.done,
                        batches: change.batches,
                    })
                }
                LoadState::Loading | LoadState::Unloaded(_) => None,
            };
            let Some(write) = write else { break };
            match self.write_state(&hosted.key, write).await {
                Ok(()) => {
                    assert!(
                        hosted.stored.get() <= changes,
                        "{}: stored changes regress from {} to {changes}",
                        hosted.key,
                        hosted.stored.get()
                    );
                    hosted.stored.set(changes);
                    hosted.progressed.notify_all();
                }
                Err(error) => {
                    if !self.shard.stopping.get() && hosted.is_leader() {
                        tracing::warn!(key = %hosted.key, %error, "cannot persist the state of a share group");
                    }
                    self.unload(&hosted, error);
                    break;
                }
            }
        }
        assert!(
            hosted.is_storing.get(),
            "{}: two tasks stored changes",
            hosted.key
        );
        let (stored, changes) = (hosted.stored.get(), hosted.changes.get());
        assert!(
            stored == changes || matches!(*hosted.state.borrow(), LoadState::Unloaded(_)),
            "{}: only {stored} of {changes} changes were stored",
            hosted.key
        );
        hosted.is_storing.set(false);
        hosted.progressed.notify_all();
    }

    /// Drops a share-partition from memory; the next request loads it again.
    fn unload(&self, hosted: &Rc<HostedSharePartition>, why: ShareError) {
        let mut all = self.state().hosted.borrow_mut();
        let known = all.get(&hosted.key);
        if known.is_some_and(|known| Rc::ptr_eq(known, hosted)) {
            all.remove(&hosted.key);
        }
        drop(all);
        hosted.discard_logged_at.set(None);
        self.log_discarded(hosted);
        *hosted.state.borrow_mut() = LoadState::Unloaded(why);
        self.shard
            .coordinator_memory
            .replace(hosted.accounted_bytes.replace(0), 0);
        hosted.loaded.notify_all();
        hosted.progressed.notify_all();
        hosted.wake();
    }

    // One share-partition's life -------------------------------------------------------------------------------------

    async fn run(self, hosted: Rc<HostedSharePartition>) {
        match self.load(&hosted).await {
            Ok((machine, epoch)) => {
                // It may have been unloaded while it was loading.
                let mut state = hosted.state.borrow_mut();
                if matches!(*state, LoadState::Loading) {
                    *state = LoadState::Ready { machine, epoch };
                }
            }
            Err(error) => {
                if !self.shard.stopping.get() && hosted.is_leader() {
                    tracing::warn!(key = %hosted.key, %error, "cannot load the state of a share group; retrying on \
                        the next request");
                }
                return self.unload(&hosted, error);
            }
        }
        hosted.loaded.notify_all();
        self.start_dead_letters(&hosted);
        loop {
            let changed = hosted.changed.notified();
            self.log_discarded(&hosted);
            let Some((due, in_use)) = hosted.inspect(|m| (m.next_deadline_ms(), m.is_in_use()))
            else {
                return;
            };
            if !hosted.is_leader() {
                return self.unload(&hosted, NOT_LEADER);
            }
            let is_over = self.shard.stopping.get() || hosted.replica.log.status.is_deleted();
            let idle = rt::now().since(hosted.last_used.get()) >= IDLE_TIMEOUT;
            let is_stored = hosted.stored.get() == hosted.changes.get() && !hosted.is_storing.get();
            if is_over || (idle && !in_use && is_stored && hosted.parked.borrow().is_empty()) {
                return self.unload(&hosted, ShareError::NotAvailable);
            }
            let due = due.map_or(Mono::MAX, |ms| Mono(ms.saturating_mul(1_000_000)));
            let wait = due.since(rt::now()).min(RECHECK_INTERVAL);
            if !wait.is_zero() {
                let _sooner = rt::timeout(wait, changed).await;
                continue;
            }
            if self.step(&hosted, |m| m.tick(now_ms())).is_err() {
                return;
            }
            rt::yield_if_needed().await;
        }
    }

    async fn load(
        &self,
        hosted: &HostedSharePartition,
    ) -> Result<(SharePartition, i32), ShareError> {
        let key = &hosted.key;
        let stored = self.read_state(key).await?;
        let (start, epoch, batches) = match stored {
            Some(stored) if stored.start >= Offset::ZERO => {
                let valid_end = position::epoch_end(&hosted.replica, stored.leader_epoch);
                if stored.end() <= valid_end {
                    (stored.start, stored.state_epoch, stored.batches)
                } else {
                    let (start, epoch) = Box::pin(self.rewind(hosted, &stored, valid_end)).await?;
                    (start, epoch, Vec::new())
                }
            }
            Some(_) | None => {
                let start = self.initial_offset(hosted).await?;
                // Stored before any record is delivered, so that the group never skips records from here on.
                let epoch = self
                    .initialize_default_state(key, start, hosted.epoch)
                    .await?;
                (start, epoch, Vec::new())
            }
        };
        let config = self.config_of(&key.group);
        Ok((SharePartition::new(config, start, &batches), epoch))
    }

    /// Replaces a state that knows of truncated records, whose offsets new records take. Returns the start offset and the state epoch.
    async fn rewind(
        &self,
        hosted: &HostedSharePartition,
        stored: &StoredShareState,
        valid_end: Offset,
    ) -> Result<(Offset, i32), ShareError> {
        if !hosted.replica.is_high_watermark_current() {
            return Err(ShareError::NotAvailable);
        }
        let (key, start) = (&hosted.key, stored.start.min(valid_end));
        let epoch = self.initialize_state(key, start, hosted.epoch).await?;
        tracing::warn!(
            group = key.group,
            topic = %hosted.replica.assignment.topic().name,
            partition = key.partition.index,
            stored_offset = %stored.start,
            start_offset = %start,
            "rewound a share group: the log was truncated below its position"
        );
        Ok((start, epoch))
    }

    /// The offset at which a group starts to read a partition for the first time.
    async fn initial_offset(&self, hosted: &HostedSharePartition) -> Result<Offset, ShareError> {
        let group = &hosted.key.group;
        let reset = self
            .shard
            .borrow_image()
            .group_config(group)
            .share_auto_offset_reset;
        if !hosted.replica.is_high_watermark_current() {
            return Err(ShareError::NotAvailable);
        }
        let (bounds, _) = hosted.replica.log.reader().bounds(false);
        match reset {
            AutoOffsetReset::Earliest => Ok(bounds.log_start),
            AutoOffsetReset::Latest => Ok(bounds.high_watermark),
            AutoOffsetReset::ByDuration { ms } => {
                let at = OffsetSpec::At {
                    timestamp_ms: rt::wall_ms().saturating_sub(ms),
                    read_committed: false,
                };
                let found = self
                    .shard
                    .partitions()
                    .list_offset(hosted.key.partition, LeaderEpoch::NONE, at)
                    .await;
                match found.map_err(ShareError::Partition)?.offset {
                    Offset::NONE => Ok(bounds.high_watermark),
                    offset => Ok(offset),
                }
            }
        }
    }

    // Taking back, moving, forgetting --------------------------------------------------------------------------------

    /// Applies acknowledgements for partitions of this shard; results in their order.
    pub(super) async fn acknowledge_local(
        &self,
        group: &str,
        member: &str,
        acks: Vec<ShareAck>,
    ) -> Vec<Result<(), ShareError>> {
        let mut steps = Vec::with_capacity(acks.len());
        for ack in acks {
            debug_assert!(
                self.shard.owns(ack.partition),
                "acknowledgement for {} on shard {}",
                ack.partition,
                self.shard.index
            );
            let step = match self.hosted(group, ack.partition).await {
                Ok(hosted) => self
                    .step(&hosted, |m| m.acknowledge(member, &ack.batches, now_ms()))
                    .and_then(|(taken, changes)| taken.map(|()| (hosted, changes))),
                Err(error) => Err(error),
            };
            steps.push(step);
        }
        let mut results = Vec::with_capacity(steps.len());
        for step in steps {
            results.push(match step {
                Ok((hosted, changes)) => self.wait_stored(&hosted, changes).await,
                Err(error) => Err(error),
            });
        }
        results
    }

    /// Releases the records that a member has acquired in partitions of this shard.
    pub(super) fn release_local(&self, group: &str, member: &str, ids: &[PartitionId]) {
        for id in ids {
            assert!(
                self.shard.owns(*id),
                "release for {id} on shard {}",
                self.shard.index
            );
            let key = ShareKey {
                group: group.to_string(),
                partition: *id,
            };
            if let Some(hosted) = self.find(&key) {
                // Without a machine in memory no record is acquired.
                let _loading = self.step(&hosted, |m| m.release(member));
            }
        }
    }

    /// Restarts a group at an offset of a partition of this shard, or (`None`) deletes its state there.
    pub(super) async fn reset_local(
        &self,
        key: ShareKey,
        start: Option<Offset>,
    ) -> Result<(), ShareError> {
        if let Some(hosted) = self.find(&key) {
            self.unload(&hosted, ShareError::FencedStateEpoch);
            // A write that is under way ends before the new state is written.
            while hosted.is_storing.get() {
                let progressed = hosted.progressed.notified();
                if hosted.is_storing.get() {
                    progressed.await;
                }
            }
        }
        // A record may have failed since the caller's check.
        if Box::pin(self.has_unwritten_dead_letters(&key)).await? {
            return Err(ShareError::UnwrittenDeadLetters);
        }
        let Some(start) = start else {
            return self.delete_state(&key).await;
        };
        let partition = self.shard.partitions().get_or_create(key.partition);
        let partition = partition.map_err(ShareError::Partition)?;
        partition.check_leader().map_err(ShareError::Partition)?;
        let epoch = partition.leader_epoch();
        self.initialize_state(&key, start, epoch).await.map(|_| ())
    }
}
