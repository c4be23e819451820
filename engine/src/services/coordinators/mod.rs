//! Hosts the group, transaction and share coordinators of a shard, one for each internal topic partition that the shard leads.
//! Loads them, runs their timers and compacts their logs.
//!
//! A coordinator's state is not exposed until every record that it depends on is committed.

mod log;

pub use log::ReplayedRecord;

use crate::replica::{PendingAck, Replica, Role};
use crate::shard::Shard;
use bytes::Bytes;
use millrace_base::error::PartitionError;
use millrace_coord::records::RecordError;
use millrace_coord::{CoordinatorLog, GroupError};
use millrace_plumbing::backoff::Backoff;
use millrace_records::BatchHeader;
use millrace_records::key_values::{self, KeyValue};
use millrace_rt::{self as rt, Class, Mono, Notify};
use millrace_storage::requests::Acks;
use millrace_types::node_id::NodeId;
use millrace_types::{JournalSequence, LeaderEpoch, Offset, PartitionId, Producer};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Compact a coordinator's log beyond this size *and* this multiple of its live state.
const COMPACT_BYTES_MIN: u64 = 4 << 20;
const COMPACT_FACTOR: u64 = 4;
/// A quiet log is compacted once `segment.ms` has added this many segments, however small they are.
const COMPACT_SEGMENTS_MIN: usize = 8;

/// The most keys whose state is rewritten in one step.
const REWRITE_KEYS_PER_STEP_MAX: usize = 16;

/// The longest sleep of the timer task, and the backoff after a failed load.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Exponential backoff before the next tick if work is still due after the last one, for example because the log rejects writes.
const TICK_BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_secs(1));

/// How long to delay the response to a request whose write was rejected. Doubles with each rejection.
const REJECTED_WRITE_DELAY_MIN: Duration = Duration::from_millis(10);
const REJECTED_WRITE_DELAY_MAX: Duration = Duration::from_secs(1);

/// How often a loading coordinator polls the role of its replica.
const ROLE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Whether this leader is isolated, so that the partition may already have another.
fn is_isolated(replica: &Replica) -> bool {
    replica.role() == Role::IsolatedLeader
}

/// A kind of coordinator: a state machine that is a function of its log, and what its host needs to run it.
pub trait CoordinatorMachine: Sized + 'static {
    /// What this kind of coordinator manages, for log messages.
    const LABEL: &'static str;
    /// The requests that are waiting on one coordinator.
    type Waiters: Default;
    /// Identifies one group, transactional ID or share-partition.
    type Key;

    fn hosts(shard: &Shard) -> &CoordinatorHosts<Self>;

    /// A machine without state.
    fn empty(shard: &Rc<Shard>) -> Self;

    /// Applies a record of the log.
    ///
    /// # Errors
    /// The record does not belong there; nothing changed.
    fn replay_record(
        &mut self,
        header: &BatchHeader,
        record: ReplayedRecord,
    ) -> Result<(), RecordError>;

    /// Called once the entire log has been replayed.
    fn on_replayed(&mut self) {}

    /// Size of the state in memory, which is about its size in a compacted log; bytes.
    fn bytes(&self) -> usize;

    /// Monotonic milliseconds at which [`CoordinatorMachine::tick`] has something to do.
    fn next_deadline_ms(&self) -> Option<u64> {
        None
    }

    /// Does what is due.
    fn tick(_shard: &Rc<Shard>, _host: &Rc<CoordinatorHost<Self>>) {}

    /// How often [`CoordinatorMachine::expire`] runs.
    fn expiration_interval(shard: &Rc<Shard>) -> Duration;

    /// Applies the current settings, and removes expired state.
    async fn expire(shard: &Rc<Shard>, host: &Rc<CoordinatorHost<Self>>);

    /// The keys that [`CoordinatorMachine::rewrite`] accepts.
    fn state_keys(&self) -> Vec<Self::Key>;

    /// Appends the current state of these keys to the log again; `None` if the coordinator is not loaded.
    fn rewrite(
        shard: &Rc<Shard>,
        host: &Rc<CoordinatorHost<Self>>,
        names: &[Self::Key],
    ) -> Option<Result<(), GroupError>>;

    /// The offset of the first record that compaction must keep because `rewrite` does not write it again.
    fn first_retained_offset(&self) -> Option<Offset> {
        None
    }

    /// Called once the coordinator is loaded.
    fn on_started(_shard: &Rc<Shard>, _host: &Rc<CoordinatorHost<Self>>) {}
    /// Called when the coordinator stops. Waiting requests will get no reply.
    fn on_stopped(_host: &CoordinatorHost<Self>) {}
}

/// Milliseconds of the monotonic clock.
pub fn now_ms() -> u64 {
    rt::now().as_nanos() / 1_000_000
}

/// Hosts the coordinators of a shard.
#[derive(Clone)]
pub struct Coordinators {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn coordinators(self: &Rc<Self>) -> Coordinators {
        Coordinators {
            shard: self.clone(),
        }
    }
}

/// The coordinators of one kind on a shard, by the index of their partition.
pub struct CoordinatorHosts<C: CoordinatorMachine> {
    by_partition: RefCell<BTreeMap<i32, Rc<CoordinatorHost<C>>>>,
    /// Partitions that could not be loaded; a task for each tries again after a minute.
    retried: RefCell<BTreeSet<i32>>,
}

impl<C: CoordinatorMachine> Default for CoordinatorHosts<C> {
    fn default() -> CoordinatorHosts<C> {
        CoordinatorHosts {
            by_partition: RefCell::default(),
            retried: RefCell::default(),
        }
    }
}

impl<C: CoordinatorMachine> CoordinatorHosts<C> {
    /// The shard stops, or a topic was deleted: every coordinator checks whether that concerns it.
    pub fn wake(&self) {
        let hosts = self.by_partition.borrow();
        hosts.values().for_each(|host| host.changed.notify_all());
    }

    pub fn all(&self) -> Vec<Rc<CoordinatorHost<C>>> {
        self.by_partition.borrow().values().cloned().collect()
    }

    /// The host of a partition's coordinator, if there is one.
    pub fn get(&self, id: PartitionId) -> Option<Rc<CoordinatorHost<C>>> {
        let host = self.by_partition.borrow().get(&id.index).cloned();
        host.filter(|host| host.replica.id == id && host.is_leader() && !is_isolated(&host.replica))
    }
}

/// Runs the coordinator of one partition.
pub struct CoordinatorHost<C: CoordinatorMachine> {
    pub replica: Rc<Replica>,
    /// The leader epoch at the load. The coordinator ends with this leadership: another node may write to the log afterwards.
    epoch: LeaderEpoch,
    state: RefCell<LoadState<C>>,
    /// Notified when the machine is loaded, or cannot be.
    loaded: Notify,
    /// Resumes the requests that wait for the load in their order of arrival. A request that timed out must not follow its retry.
    load_queue: rt::Semaphore,
    /// The same for the requests that wait for room. Requests that write nothing bypass it, so that a full journal does not stall them.
    room_queue: rt::Semaphore,
    /// Wakes the timer task: a deadline moved forward, the log grew, or the coordinator has to stop. Only that task may
    /// wait for it, because any step can notify it.
    changed: Notify,
    /// Journal sequence of the last record that the machine wrote or saw.
    sequence: Cell<JournalSequence>,
    /// Bytes of the log that loading would read.
    log_bytes: Cell<u64>,
    /// The segments that the last compaction has left.
    compacted_segments: Cell<usize>,
    pub rejected_writes: RejectedWrites,
    pub pending_replies: C::Waiters,
}

enum LoadState<C> {
    Loading,
    Ready(C),
    Failed,
}

impl<C: CoordinatorMachine> CoordinatorHost<C> {
    /// Whether this node has led the partition since the coordinator began to load.
    pub fn is_leader(&self) -> bool {
        self.replica.has_led_since(self.epoch)
    }

    /// Waits until everything that the coordinator has seen is committed.
    ///
    /// # Errors
    /// It may never be: the journal has failed, or this node does not lead the partition any more.
    pub async fn wait_committed(&self, shard: &Shard) -> Result<(), PartitionError> {
        let ack = PendingAck::for_coordinator(&self.replica, self.sequence.get(), self.epoch);
        ack.wait(&shard.journal, None).await
    }

    /// Reads the coordinator's state, including changes that are not committed yet; `None` if it is not loaded.
    pub fn inspect<R>(&self, read: impl FnOnce(&C) -> R) -> Option<R> {
        match &*self.state.borrow() {
            LoadState::Ready(coordinator) => Some(read(coordinator)),
            LoadState::Loading | LoadState::Failed => None,
        }
    }

    /// Makes later responses wait for a record that the coordinator has applied but did not write itself.
    pub fn on_external_append(&self, sequence: JournalSequence) {
        self.sequence.set(self.sequence.get().max(sequence));
    }

    fn next_deadline(&self) -> Mono {
        let due = match &*self.state.borrow() {
            LoadState::Ready(coordinator) => coordinator.next_deadline_ms(),
            LoadState::Loading | LoadState::Failed => None,
        };
        due.map_or(Mono::MAX, |ms| Mono(ms.saturating_mul(1_000_000)))
    }

    /// Only the first rejection and the recovery are logged, not every attempt.
    fn on_write_accepted(&self) {
        let refused = self.rejected_writes.0.replace(0);
        if refused > 0 {
            tracing::info!(partition = %self.replica.id, rejected = refused, "the coordinator of {} can write to its log again", C::LABEL);
        }
    }

    fn on_write_rejected(&self, error: &PartitionError) {
        let is_handing_over = self.replica.handover_fence.rejects(Acks::All);
        if *error == PartitionError::Stopping || is_handing_over {
            return;
        }
        if self.rejected_writes.increment() == 1 {
            tracing::warn!(partition = %self.replica.id, %error, "the coordinator of {} cannot write to its log", C::LABEL);
        }
    }
}

/// Counts the writes rejected since the last successful one.
#[derive(Default)]
pub struct RejectedWrites(Cell<u32>);

impl RejectedWrites {
    pub fn count(&self) -> u32 {
        self.0.get()
    }

    fn increment(&self) -> u32 {
        self.0.set(self.0.get().saturating_add(1));
        self.0.get()
    }

    /// How long to delay the response to a step if one of its writes was rejected, since clients retry immediately. Call it right
    /// after the step, with the count from before the step.
    pub fn delay_since(&self, before: u32) -> Duration {
        let count = self.count();
        if count > before {
            Backoff::new(REJECTED_WRITE_DELAY_MIN, REJECTED_WRITE_DELAY_MAX).delay(count - 1)
        } else {
            Duration::ZERO
        }
    }
}

/// The log of a coordinator during one step.
pub struct HostLog<'a, C: CoordinatorMachine> {
    shard: &'a Rc<Shard>,
    host: &'a CoordinatorHost<C>,
    pub wall_ms: i64,
}

impl<C: CoordinatorMachine> HostLog<'_, C> {
    /// Returns the offset of the first record.
    fn append_batch(&mut self, batch: Bytes) -> Result<Offset, GroupError> {
        let (id, bytes) = (self.host.replica.id, batch.len() as u64);
        match self
            .shard
            .partitions()
            .appender()
            .append_internal(id, batch)
        {
            Ok(accepted) => {
                self.host.on_write_accepted();
                self.host.sequence.set(accepted.sequence);
                self.host.log_bytes.set(self.host.log_bytes.get() + bytes);
                Ok(accepted.appended.base_offset)
            }
            Err(PartitionError::TooLarge { .. }) => Err(GroupError::RecordTooLarge),
            Err(error) => {
                self.host.on_write_rejected(&error);
                Err(GroupError::NotAvailable)
            }
        }
    }
}

impl<C: CoordinatorMachine> CoordinatorLog for HostLog<'_, C> {
    fn append(&mut self, records: &[KeyValue]) -> Result<(), GroupError> {
        self.append_batch(key_values::build(records, self.wall_ms))
            .map(|_| ())
    }

    fn append_in_transaction(
        &mut self,
        producer: Producer,
        records: &[KeyValue],
    ) -> Result<Offset, GroupError> {
        self.append_batch(key_values::build_of_transaction(
            records,
            self.wall_ms,
            producer,
        ))
    }
}

impl Coordinators {
    /// Runs `f` on a coordinator at once; `None` if it is not loaded.
    pub fn step_now<C: CoordinatorMachine, R>(
        &self,
        host: &CoordinatorHost<C>,
        f: impl FnOnce(&mut C, &mut HostLog<C>) -> R,
    ) -> Option<R> {
        let mut log = HostLog {
            shard: &self.shard,
            host,
            wall_ms: rt::wall_ms(),
        };
        let written = host.log_bytes.get();
        let (result, is_due_earlier) = match &mut *host.state.borrow_mut() {
            LoadState::Ready(coordinator) if host.is_leader() => {
                let before = coordinator.next_deadline_ms().unwrap_or(u64::MAX);
                let result = f(coordinator, &mut log);
                let now = coordinator.next_deadline_ms().unwrap_or(u64::MAX);
                (result, now < before)
            }
            LoadState::Ready(_) | LoadState::Loading | LoadState::Failed => return None,
        };
        let is_long = host.log_bytes.get() > written.max(COMPACT_BYTES_MIN);
        if is_due_earlier || is_long {
            host.changed.notify_all();
        }
        Some(result)
    }

    /// Runs a step that may write up to `bytes`, once the coordinator is loaded and there is room. Returns its result
    /// when everything it saw is committed.
    pub async fn step<C: CoordinatorMachine, R>(
        &self,
        id: PartitionId,
        bytes: usize,
        step: impl FnOnce(&Rc<CoordinatorHost<C>>) -> Option<R>,
    ) -> Result<R, GroupError> {
        let host = self.wait_for_turn::<C>(id, bytes).await?;
        let refusals = host.rejected_writes.count();
        let result = step(&host).ok_or_else(|| self.not_coordinator_error(id))?;
        let pause = host.rejected_writes.delay_since(refusals);
        let committed = host.wait_committed(&self.shard).await;
        committed.map_err(|_| GroupError::NotAvailable)?;
        if !pause.is_zero() {
            rt::sleep(pause).await;
        }
        Ok(result)
    }

    /// Waits until the coordinator is loaded and there is room for `bytes`. Requests that write resume in their order of arrival, and
    /// must run their step before they await anything else.
    pub async fn wait_for_turn<C: CoordinatorMachine>(
        &self,
        id: PartitionId,
        bytes: usize,
    ) -> Result<Rc<CoordinatorHost<C>>, GroupError> {
        let host = self.wait_loaded::<C>(id).await?;
        if bytes > 0 {
            let _turn = host.room_queue.acquire(1).await;
            self.wait_for_room(id, bytes).await?;
        }
        Ok(host)
    }

    /// Waits until there is room for `bytes` of the broker's own records in a partition.
    pub async fn wait_for_room(&self, id: PartitionId, bytes: usize) -> Result<(), GroupError> {
        if bytes == 0 {
            return Ok(());
        }
        let partitions = self.shard.partitions();
        let room = partitions.disk_space().wait_for_room(id, bytes).await;
        room.map_err(|_| GroupError::NotAvailable)
    }

    pub async fn wait_loaded<C: CoordinatorMachine>(
        &self,
        id: PartitionId,
    ) -> Result<Rc<CoordinatorHost<C>>, GroupError> {
        let host = self.host::<C>(id)?;
        // Also once the load has ended: earlier requests may still be queued.
        let _turn = host.load_queue.acquire(1).await;
        loop {
            // Subscribe before looking, so that no notification is missed.
            let loaded = host.loaded.notified();
            match &*host.state.borrow() {
                LoadState::Ready(_) if self.shard.stopping.get() => {
                    return Err(GroupError::NotAvailable);
                }
                LoadState::Ready(_) => break,
                LoadState::Failed => return Err(GroupError::NotAvailable),
                LoadState::Loading => {}
            }
            loaded.await;
        }
        Ok(host)
    }

    /// The error for a partition whose coordinator this node does not run.
    fn not_coordinator_error(&self, id: PartitionId) -> GroupError {
        let image = self.shard.borrow_image();
        let topic = image.topic_by_id(id.topic);
        let leader = topic.map(|topic| topic.partitions[id.index as usize].leader);
        match leader {
            Some(node) if node != NodeId::NONE && node != image.node_id => {
                GroupError::NotCoordinator
            }
            _ => GroupError::NotAvailable,
        }
    }

    fn host<C: CoordinatorMachine>(
        &self,
        id: PartitionId,
    ) -> Result<Rc<CoordinatorHost<C>>, GroupError> {
        if let Some(host) = C::hosts(&self.shard).get(id) {
            return Ok(host);
        }
        let replica = self.shard.partitions().get_or_create(id);
        let replica = replica.map_err(|_| self.not_coordinator_error(id))?;
        if replica.check_leader().is_err() || is_isolated(&replica) {
            return Err(self.not_coordinator_error(id));
        }
        let host = Rc::new(CoordinatorHost {
            epoch: replica.leader_epoch(),
            replica,
            state: RefCell::new(LoadState::Loading),
            loaded: Notify::new(),
            load_queue: rt::Semaphore::new(1),
            room_queue: rt::Semaphore::new(1),
            changed: Notify::new(),
            sequence: Cell::new(JournalSequence::NONE),
            log_bytes: Cell::new(0),
            compacted_segments: Cell::new(0),
            rejected_writes: RejectedWrites::default(),
            pending_replies: C::Waiters::default(),
        });
        let mut hosts = C::hosts(&self.shard).by_partition.borrow_mut();
        if let Some(old) = hosts.get(&id.index) {
            assert!(
                !Rc::ptr_eq(&old.replica, &host.replica) || old.epoch != host.epoch,
                "{id} has two coordinators in leader epoch {}",
                host.epoch
            );
        }
        hosts.insert(id.index, host.clone());
        rt::spawn(Class::Network, self.clone().run(host.clone()));
        Ok(host)
    }

    /// The topic's metadata changed: coordinators end where another node leads now, and begin where this one does.
    pub fn leaders_changed<C: CoordinatorMachine>(&self, topic: &str) {
        C::hosts(&self.shard).wake();
        self.start::<C>(topic);
    }

    /// Loads the coordinators of all partitions that have records: their deadlines count even if no client asks.
    pub fn start<C: CoordinatorMachine>(&self, topic: &str) {
        for id in self.shard.led_partitions(topic) {
            if self.has_records(id) {
                // The partition exists. Any other error is logged when the coordinator is loaded.
                let _host = self.host::<C>(id);
            }
        }
    }

    // One coordinator's life -----------------------------------------------------------------------------------------

    async fn run<C: CoordinatorMachine>(self, host: Rc<CoordinatorHost<C>>) {
        let index = host.replica.id.index;
        let state = match self.load(&host).await {
            Ok(coordinator) => LoadState::Ready(coordinator),
            Err(error) => {
                // Logged once, not for each client that asks in the meantime.
                if host.is_leader() && !C::hosts(&self.shard).retried.borrow().contains(&index) {
                    tracing::error!(partition = %host.replica.id, %error,
                        "cannot load the {} of this partition; retrying on the next request or within a minute", C::LABEL);
                }
                LoadState::Failed
            }
        };
        assert!(
            matches!(*host.state.borrow(), LoadState::Loading),
            "the coordinator of {} was loaded twice",
            host.replica.id
        );
        let failed = matches!(state, LoadState::Failed);
        *host.state.borrow_mut() = state;
        host.loaded.notify_all();
        if !failed {
            C::on_started(&self.shard, &host);
            self.run_timers(&host).await;
        }
        {
            let mut hosts = C::hosts(&self.shard).by_partition.borrow_mut();
            let known = hosts.get(&index);
            if known.is_some_and(|known| Rc::ptr_eq(known, &host)) {
                hosts.remove(&index);
            }
        }
        *host.state.borrow_mut() = LoadState::Failed;
        C::on_stopped(&host);
        if failed && host.is_leader() && C::hosts(&self.shard).retried.borrow_mut().insert(index) {
            // Otherwise it might never be loaded again, and a transaction that timed out would stay open.
            rt::sleep(RECHECK_INTERVAL).await;
            assert!(
                C::hosts(&self.shard).retried.borrow().contains(&index),
                "another task took over the retry of {}",
                host.replica.id
            );
            C::hosts(&self.shard).retried.borrow_mut().remove(&index);
            if !self.shard.stopping.get() {
                let _gone = self.host::<C>(host.replica.id);
            }
        }
    }

    /// Applies the whole log of the partition.
    async fn load<C: CoordinatorMachine>(
        &self,
        host: &CoordinatorHost<C>,
    ) -> Result<C, PartitionError> {
        while host.replica.role() == Role::VerifyingLeader {
            // Another node may have more.
            rt::sleep(ROLE_POLL_INTERVAL).await;
        }
        if host.replica.assignment.has_other_replicas() {
            // What an earlier leader acknowledged is committed by then.
            host.wait_committed(&self.shard).await?;
        }
        let mut coordinator = C::empty(&self.shard);
        let take = |header: &BatchHeader, record: ReplayedRecord| {
            if let Err(error) = coordinator.replay_record(header, record) {
                // Something else wrote it; the records after it may be useful.
                tracing::warn!(offset = %header.base_offset, %error, "skipping an unreadable record in the log of {}", C::LABEL);
            }
        };
        let bytes = self.replay_log(&host.replica, take).await?;
        host.log_bytes.set(host.log_bytes.get() + bytes);
        coordinator.on_replayed();
        Ok(coordinator)
    }

    /// Runs timers until the partition is deleted, this node does not lead it any more, or the shard stops.
    async fn run_timers<C: CoordinatorMachine>(&self, host: &Rc<CoordinatorHost<C>>) {
        let mut expires_at = rt::now() + C::expiration_interval(&self.shard);
        let mut backoff = TICK_BACKOFF;
        loop {
            self.compact_if_long(host).await;
            // Created after the steps above, which may notify, and before the checks below.
            let changed = host.changed.notified();
            if self.shard.stopping.get()
                || host.replica.log.status.is_deleted()
                || !host.is_leader()
            {
                return;
            }
            let now = rt::now();
            let wait = host.next_deadline().min(expires_at).since(now);
            if !wait.is_zero() {
                // The limit is for noticing that the partition is gone.
                let _sooner = rt::timeout(wait.min(RECHECK_INTERVAL), changed).await;
                continue;
            }
            C::tick(&self.shard, host);
            if expires_at <= now {
                expires_at = now + C::expiration_interval(&self.shard);
                C::expire(&self.shard, host).await;
            }
            if host.next_deadline() <= now {
                rt::sleep(backoff.advance()).await;
            } else {
                backoff = TICK_BACKOFF;
                rt::yield_if_needed().await;
            }
        }
    }

    /// Compacts the coordinator's log once most of it is obsolete: rewrites the live state, then deletes what came
    /// before. Keeps the log proportional to the state.
    async fn compact_if_long<C: CoordinatorMachine>(&self, host: &Rc<CoordinatorHost<C>>) {
        let known = match &*host.state.borrow() {
            LoadState::Ready(coordinator) => coordinator.bytes() as u64,
            LoadState::Loading | LoadState::Failed => return,
        };
        let segments = host.replica.log.segments();
        if host.log_bytes.get() < COMPACT_BYTES_MIN.max(COMPACT_FACTOR * known)
            && segments.count() < COMPACT_SEGMENTS_MIN + 2 * host.compacted_segments.get()
        {
            return;
        }
        let before = host.log_bytes.replace(0);
        if let Err(error) = self.compact(host).await {
            host.log_bytes.set(host.log_bytes.get() + before / 2);
            tracing::warn!(partition = %host.replica.id, %error, "cannot compact the log of {}", C::LABEL);
        }
        host.compacted_segments.set(segments.count());
    }

    async fn compact<C: CoordinatorMachine>(
        &self,
        host: &Rc<CoordinatorHost<C>>,
    ) -> Result<(), PartitionError> {
        let begin = host.replica.log.log_end();
        let refused = |error: GroupError| PartitionError::Storage(error.to_string());
        // Without a loaded coordinator nothing was rewritten, so nothing may be deleted.
        let gone = || refused(GroupError::NotAvailable);
        let names = self.step_now(host, |coordinator, _| coordinator.state_keys());
        for some in names.ok_or_else(gone)?.chunks(REWRITE_KEYS_PER_STEP_MAX) {
            let room = self
                .wait_for_room(host.replica.id, COMPACT_BYTES_MIN as usize / 4)
                .await;
            room.map_err(refused)?;
            let written = C::rewrite(&self.shard, host, some);
            written.ok_or_else(gone)?.map_err(refused)?;
            rt::yield_if_needed().await;
        }
        host.wait_committed(&self.shard).await?;
        let needed = self.step_now(host, |coordinator, _| coordinator.first_retained_offset());
        let needed = needed.ok_or_else(gone)?;
        let begin = needed.map_or(begin, |needed| needed.min(begin));
        host.replica.delete_before(begin).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_to_refused_writes_are_held_back_longer_each_time() {
        let refusals = RejectedWrites::default();
        let mut pauses = Vec::new();
        for _ in 0..9 {
            let before = refusals.count();
            assert_eq!(refusals.delay_since(before), Duration::ZERO);
            refusals.increment();
            pauses.push(refusals.delay_since(before).as_millis());
        }
        assert_eq!(pauses, [10, 20, 40, 80, 160, 320, 640, 1_000, 1_000]);
    }
}
