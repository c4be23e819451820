//! The produce path: routes batches to the shards that own their partitions, appends them, and waits for the acknowledgements.
//!
//! `append` submits its batches before it returns, so batches reach the log in call order, even if they are parked to wait for room.

use super::Partitions;
use super::prepare::{CheckedBatch, Prepared, Preparer};
use crate::replica::{PendingAck, Replica};
use crate::shard::Shard;
use crate::shard::limits::Limit;
use crate::shard::mail::ReplyGroup;
use bytes::Bytes;
use millrace_base::error::{PartitionError, SizeLimit};
use millrace_meta::mirrors::PartitionOrigin;
use millrace_records::framing::Summary;
use millrace_records::{BatchHeader, Checked};
use millrace_rt::{self as rt, Class, Mono, Notify, OneReceiver, OneSender};
use millrace_storage::log::append::{AcceptedBatch, Clock, prefetch_logs};
use millrace_storage::log::producers::is_idempotency_key;
use millrace_storage::requests::{Acks, AppendItem, AppendResult, Appended, RejectedAppend};
use millrace_types::limits::COMMIT_BYTES;
use millrace_types::prefetch::prefetch;
use millrace_types::{Offset, PartitionId};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

/// A validated batch, or its validation error. `index` is its position in the request.
struct CheckedItem {
    index: usize,
    partition: PartitionId,
    checked: Result<CheckedBatch, PartitionError>,
}

/// The batches of one request that a shard has appended or rejected, by their index in the request.
type AppendOutcome = Vec<(usize, Result<(Appended, PendingAck), RejectedAppend>)>;

/// Appends that wait for room in the journal or on disk, in arrival order.
#[derive(Default)]
pub(super) struct ParkedAppends {
    queue: RefCell<VecDeque<ParkedAppend>>,
    added: Notify,
}

struct ParkedAppend {
    /// Ascending within the queue. Lets the waiting request cancel the append.
    number: u64,
    items: Vec<CheckedItem>,
    acks: Acks,
    done: OneSender<AppendOutcome>,
}

enum Submission {
    Done(AppendOutcome),
    Parked(OneReceiver<AppendOutcome>, u64, Vec<usize>),
}

type IndexedResults = Vec<(usize, AppendResult)>;

/// Bytes of parked appends to process before yielding. Other tasks park their appends behind the queue, so a busy shard that yielded after
/// each append would never drain it.
const PARKED_STEP_BYTES: u64 = 4 << 20;

fn bytes_of(items: &[CheckedItem]) -> u64 {
    let valid = items.iter().filter_map(|item| item.checked.as_ref().ok());
    valid.map(|checked| checked.batch.len() as u64).sum()
}

fn partitions_of(items: &[CheckedItem]) -> impl Iterator<Item = PartitionId> + '_ {
    items.iter().map(|item| item.partition)
}

/// Whether the producer's first batch may still be in flight to the previous leader. After this batch, that one could never be appended,
/// and the client would retry until its delivery timeout. Clients retry rejected batches in order.
#[cold]
fn may_overtake(replica: &Replica, header: &BatchHeader) -> bool {
    header.has_producer()
        && header.base_sequence > 0
        && !is_idempotency_key(header.producer_id)
        && !replica
            .log
            .with_producers(|producers| producers.contains(header.producer_id))
}

pub fn clock_now() -> Clock {
    Clock {
        wall_ms: rt::wall_ms(),
        mono: rt::now(),
    }
}

/// Appends batches to the partitions of a shard, and parks those that have to wait for room.
pub(crate) struct Appender<'a> {
    partitions: &'a Partitions,
    shard: &'a Shard,
    parked: &'a ParkedAppends,
}

impl Partitions {
    #[inline]
    pub(crate) fn appender(&self) -> Appender<'_> {
        Appender {
            partitions: self,
            shard: &self.shard,
            parked: &self.state.parked_appends,
        }
    }

    /// Submits the batches to the shards that own their partitions *before it returns*, so that appends take effect in call order. The
    /// future resolves to one result per item, in order, once `acks` is satisfied. With `Acks::None` that is as soon as the batches are
    /// appended.
    ///
    /// Compressed batches are validated within the call, which blocks the shard, and are stored without recompression. To avoid both, use
    /// [`Partitions::append_prepared`].
    pub fn append(
        &self,
        items: Vec<AppendItem>,
        acks: Acks,
    ) -> impl Future<Output = Vec<AppendResult>> + 'static + use<> {
        self.append_prepared(items, Prepared::default(), acks, None)
    }

    /// Like [`Partitions::append`], but takes the results of [`Partitions::prepare`] and a timeout. Items that find no room in time fail
    /// with [`PartitionError::TimedOut`]. The timeout also bounds the wait for replication, but not the wait for the local flush.
    pub fn append_prepared(
        &self,
        items: Vec<AppendItem>,
        prepared: Prepared,
        acks: Acks,
        timeout: Option<Duration>,
    ) -> impl Future<Output = Vec<AppendResult>> + 'static + use<> {
        // With acks=0 the producer expects no response, so there is no timeout.
        let timeout = timeout.filter(|_| acks != Acks::None);
        let deadline = timeout.map(|timeout| rt::now() + timeout);
        let total = items.len();
        let mut by_owner: Vec<Vec<CheckedItem>> = Vec::new();
        by_owner.resize_with(self.shard.shards, Vec::new);
        let Prepared {
            batches, memory, ..
        } = prepared;
        let mut prepared = batches.into_iter().peekable();
        for (index, item) in items.into_iter().enumerate() {
            let partition = item.partition;
            let checked = match prepared.next_if(|(prepared_index, _)| *prepared_index == index) {
                Some((_, checked)) => checked,
                None => Preparer::new(self).check_blocking(item),
            };
            by_owner[self.shard.owner_of(partition)].push(CheckedItem {
                index,
                partition,
                checked,
            });
        }
        // The response needs the results of all shards, so this shard has to wake only for the last of them.
        let owners = by_owner.iter().enumerate();
        let remote_owners =
            owners.filter(|(owner, items)| *owner != self.shard.index && !items.is_empty());
        let group = (remote_owners.count() > 1).then(ReplyGroup::<IndexedResults>::new);
        let mut local = None;
        let mut remote = Vec::new();
        for (owner, items) in by_owner.into_iter().enumerate() {
            if items.is_empty() {
                continue;
            }
            if owner == self.shard.index {
                local = Some(self.appender().submit(items, acks));
                continue;
            }
            let indexes: Vec<usize> = items.iter().map(|i| i.index).collect();
            let group = group.clone().filter(|_| self.shard.calls.can_group(owner));
            let receiver = self
                .shard
                .calls
                .call::<IndexedResults>(owner, move |shard, reply| {
                    let partitions = shard.partitions();
                    let outcome = partitions.appender().submit(items, acks);
                    rt::spawn(Class::Network, async move {
                        let results = partitions.appender().await_acks(outcome, deadline).await;
                        match group {
                            Some(group) => group.add(reply, results),
                            None => reply.send(results),
                        }
                    });
                });
            remote.push((receiver, indexes));
        }
        // Recompressed batches are already in the journal's buffer, so their memory can be released, unless they are parked or were sent to
        // another shard.
        let waits = !remote.is_empty() || matches!(local, Some(Submission::Parked(..)));
        let memory = memory.filter(|_| waits);
        let partitions = self.clone();
        async move {
            let _memory = memory;
            let mut results: Vec<Option<AppendResult>> = (0..total).map(|_| None).collect();
            let mut put =
                |list: IndexedResults| list.into_iter().for_each(|(i, r)| results[i] = Some(r));
            if let Some(local) = local {
                put(partitions.appender().await_acks(local, deadline).await);
            }
            for (receiver, indexes) in remote {
                let list = receiver.await;
                let gone = || {
                    indexes
                        .iter()
                        .map(|i| (*i, Err(PartitionError::Stopping.into())))
                        .collect()
                };
                put(list.unwrap_or_else(gone));
            }
            results
                .into_iter()
                .map(|r| r.expect("every item has a result"))
                .collect()
        }
    }
}

impl Appender<'_> {
    fn submit(&self, items: Vec<CheckedItem>, acks: Acks) -> Submission {
        let is_queued = !self.parked.queue.borrow().is_empty();
        // Batches that will be rejected need no room.
        let has_room = || {
            let space = self.partitions.disk_space();
            space.rejection().is_some() || space.take_room(bytes_of(&items), partitions_of(&items))
        };
        if is_queued || !has_room() {
            let (done, receiver) = rt::oneshot();
            let indexes = items.iter().map(|i| i.index).collect();
            let mut parked = self.parked.queue.borrow_mut();
            let number = parked.back().map_or(0, |last| last.number + 1);
            parked.push_back(ParkedAppend {
                number,
                items,
                acks,
                done,
            });
            drop(parked);
            self.parked.added.notify_all();
            return Submission::Parked(receiver, number, indexes);
        }
        Submission::Done(self.append_now(items, acks))
    }

    fn append_now(&self, items: Vec<CheckedItem>, acks: Acks) -> AppendOutcome {
        let clock = clock_now();
        if items.len() > 1 {
            let replicas = self.partitions.state.replicas.borrow();
            let mut targets: Vec<&Replica> = Vec::with_capacity(items.len());
            for replica in items
                .iter()
                .filter_map(|item| replicas.get(&item.partition))
            {
                prefetch::<Replica>(replica);
                targets.push(replica);
            }
            prefetch_logs(targets.iter().map(|replica| &*replica.log));
        }
        // The batches are dropped together, afterwards: each drop is an atomic operation, which waits for the stores of earlier appends.
        let append = |item: &CheckedItem| {
            let checked = item.checked.as_ref().map_err(PartitionError::clone)?;
            let replica = self.writable_replica(item.partition)?;
            let accepted = self.append_one(&replica, checked, acks, clock)?;
            self.partitions
                .state
                .active
                .count_produced(&replica, &checked.header);
            let ack = PendingAck::for_produce(&replica, &accepted, acks);
            Ok((accepted.appended, ack))
        };
        let results = items.iter().map(|item| {
            let result = append(item).map_err(|error| self.record_rejection(item.partition, error));
            (item.index, result)
        });
        results.collect()
    }

    /// Appends a batch that the broker itself built to a partition of this shard. The caller must have reserved room for it.
    pub(crate) fn append_internal(
        &self,
        partition: PartitionId,
        batch: Bytes,
    ) -> Result<AcceptedBatch, PartitionError> {
        let checked = Checked::from_coordinator(&batch).map_err(PartitionError::from_batch)?;
        let records = checked.records.unwrap_or(Summary::EMPTY);
        let checked = CheckedBatch::new(checked.header, records, batch);
        // The coordinator waits for a `PendingAck` before it responds.
        self.append_one(
            &self.writable_replica(partition)?,
            &checked,
            Acks::All,
            clock_now(),
        )
    }

    fn record_rejection(&self, id: PartitionId, error: PartitionError) -> RejectedAppend {
        self.shard.count_rejected_append(&error);
        if matches!(
            error,
            PartitionError::TooLarge {
                limit: SizeLimit::Journal,
                ..
            }
        ) {
            self.shard.limit_hits.record(Limit::BatchSize, 1);
        }
        let known = self.partitions.get_or_create(id).ok();
        let log_start = known.map_or(Offset::NONE, |replica| replica.log.client_start());
        RejectedAppend { error, log_start }
    }

    /// Returns the replica if it currently accepts appends.
    #[inline]
    fn writable_replica(&self, id: PartitionId) -> Result<Rc<Replica>, PartitionError> {
        if self.shard.stopping.get() {
            return Err(PartitionError::Stopping);
        }
        let replica = self.partitions.get_or_create(id)?;
        replica.check_writable()?;
        Ok(replica)
    }

    fn append_one(
        &self,
        replica: &Rc<Replica>,
        checked: &CheckedBatch,
        acks: Acks,
        clock: Clock,
    ) -> Result<AcceptedBatch, PartitionError> {
        if replica.handover_fence.rejects(acks) && replica.assignment.is_replicated() {
            // The handover may be postponed, and the producer's later batches must not overtake this one then.
            replica.log.record_rejected(&checked.header, clock);
            self.partitions.producer_memory().charge(replica);
            return Err(PartitionError::NotLeader);
        }
        let origin_error = match replica.origin() {
            PartitionOrigin::Local => None,
            _ => self
                .partitions
                .admit_producer(replica, checked.header.producer_id)
                .err(),
        };
        let transient_error = || match acks {
            _ if origin_error.is_some() => origin_error,
            _ if checked.must_retry => Some(PartitionError::Busy),
            _ if replica.has_just_become_leader(clock.mono)
                && may_overtake(replica, &checked.header) =>
            {
                Some(PartitionError::NotLeader)
            }
            Acks::All if replica.has_max_pending_acks() => Some(PartitionError::Busy),
            Acks::All => replica
                .assignment
                .check_min_isr(|| self.shard.borrow_image())
                .err(),
            Acks::None | Acks::Leader => None,
        };
        let lacks_space = self.partitions.disk_space().rejection_of(replica.id);
        if let Some(rejection) = lacks_space.or_else(transient_error) {
            replica.log.record_rejected(&checked.header, clock);
            self.partitions.producer_memory().charge(replica);
            return Err(rejection);
        }
        if is_idempotency_key(checked.header.producer_id) {
            self.partitions
                .producer_memory()
                .admit_key(replica, checked.header.producer_id)?;
        }
        // Every follower's journal accepts a batch of up to `COMMIT_BYTES`.
        if checked.batch.len() > COMMIT_BYTES {
            self.partitions
                .replica_limits()
                .check(self.shard, replica, checked.batch.len())?;
        }
        let appended =
            replica.append_as_leader(&checked.header, &checked.records, &checked.batch, clock);
        self.partitions.producer_memory().charge(replica);
        let accepted = match appended {
            // The preceding batch was probably rejected a moment ago. On a sequence error librdkafka bumps its epoch, which
            // duplicates the unacknowledged batches of its other partitions.
            Err(PartitionError::OutOfOrderSequence { .. })
                if replica.has_just_become_leader(clock.mono) =>
            {
                return Err(PartitionError::NotLeader);
            }
            Err(error @ PartitionError::TooManyProducers) => {
                self.shard.limit_hits.record(Limit::Producers, 1);
                return Err(error);
            }
            appended => appended?,
        };
        self.partitions.writeback().mark_dirty(&replica.log);
        Ok(accepted)
    }

    /// Removes a parked append that timed out, and frees its memory.
    fn cancel_parked(&self, number: u64) {
        let mut parked = self.parked.queue.borrow_mut();
        let found = parked.iter().position(|p| p.number == number);
        // An append is dequeued and completed in one step, and `until` polls the receiver before the timer. So an append that timed out is
        // still parked.
        let at = found.expect("a timed-out append is still parked");
        let cancelled = parked.remove(at);
        drop(parked);
        for item in cancelled.into_iter().flat_map(|append| append.items) {
            // A deleted partition has no producer state to update.
            if let (Ok(replica), Ok(checked)) =
                (self.partitions.get_or_create(item.partition), item.checked)
            {
                replica.log.record_rejected(&checked.header, clock_now());
            }
        }
    }

    /// Waits until a parked append has been processed. On a timeout or shutdown, returns the error and the indexes of the batches.
    async fn wait_unparked(
        &self,
        submission: Submission,
        deadline: Option<Mono>,
    ) -> Result<AppendOutcome, (PartitionError, Vec<usize>)> {
        let (receiver, number, indexes) = match submission {
            Submission::Done(outcome) => return Ok(outcome),
            Submission::Parked(receiver, number, indexes) => (receiver, number, indexes),
        };
        let outcome = match rt::until(deadline, receiver).await {
            Some(outcome) => outcome,
            None => {
                self.cancel_parked(number);
                return Err((PartitionError::TimedOut, indexes));
            }
        };
        outcome.ok_or((PartitionError::Stopping, indexes))
    }

    async fn await_acks(&self, submission: Submission, deadline: Option<Mono>) -> IndexedResults {
        let outcome = match self.wait_unparked(submission, deadline).await {
            Ok(outcome) => outcome,
            Err((error, indexes)) => {
                return indexes
                    .into_iter()
                    .map(|i| (i, Err(error.clone().into())))
                    .collect();
            }
        };
        let pending = outcome
            .iter()
            .filter_map(|(_, result)| result.as_ref().ok());
        let last = pending.filter_map(|(_, ack)| ack.flush_sequence()).max();
        let mut results = Vec::with_capacity(outcome.len());
        for (index, result) in outcome {
            let result = match result {
                Ok((appended, ack)) => {
                    let acked = ack.flush_through(last).wait(&self.shard.journal, deadline);
                    acked.await.map(|()| appended).map_err(RejectedAppend::from)
                }
                Err(rejected) => Err(rejected),
            };
            results.push((index, result));
        }
        results
    }

    /// Processes parked appends as room becomes available. Runs until the shard stops.
    pub(crate) async fn run_parked(partitions: Partitions) {
        partitions.appender().run_loop().await
    }

    async fn run_loop(&self) {
        let mut taken = 0;
        loop {
            let room =
                self.shard.journal.backlog_bytes() <= self.shard.config.backlog_bytes_max / 2;
            let room = room && !self.shard.journal.is_full();
            let is_rejecting =
                self.shard.journal.failed() || self.partitions.disk_space().rejection().is_some();
            let first = self
                .parked
                .queue
                .borrow()
                .front()
                .map(|p| bytes_of(&p.items));
            let Some(bytes) = first else {
                self.parked.added.notified().await;
                continue;
            };
            let take_disk_room = || {
                let queue = self.parked.queue.borrow();
                self.partitions
                    .disk_space()
                    .take_disk_room(bytes, partitions_of(&queue[0].items))
            };
            if is_rejecting || (room && take_disk_room()) {
                let next = self.parked.queue.borrow_mut().pop_front();
                if let Some(parked) = next {
                    let outcome = self.append_now(parked.items, parked.acks);
                    // The connection may have closed; the records are in the log either way.
                    let _unsent = parked.done.send(outcome);
                }
                taken += bytes;
                if taken >= PARKED_STEP_BYTES {
                    taken = 0;
                    rt::yield_if_needed().await;
                }
            } else {
                self.shard.journal.progressed.notified().await;
            }
        }
    }
}
