//! The transaction coordinator of one `__transaction_state` partition: transactional IDs, their producers and their transactions.
//!
//! Persistent state changes only by applying records that the log has accepted, in the same way live and on replay.

use super::records::{TxnValue, decode_key, encode_key};
use super::types::{
    AddPartitions, DescribedTxn, InitProducer, ListedTxn, TopicPartitions, TxnError, TxnProducer,
    TxnState, first_epoch_of,
};
use crate::codec::RecordError;
use crate::memory::CoordinatorBudget;
use crate::step::CoordinatorLog;
use crate::timers::Timers;
use millrace_records::key_values::{KeyValue, parts};
use millrace_types::limits::{GROUP_TEXT_BYTES_MAX, TXN_PARTITIONS_BYTES_MAX, TXN_PARTITIONS_MAX};
use millrace_types::{Producer, ProducerEpoch};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The settings of transactions, by Kafka's names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TxnConfig {
    /// `transaction.max.timeout.ms`
    pub timeout_max_ms: i32,
    /// `transactional.id.expiration.ms`
    pub id_expiration_ms: i64,
}

/// The first level of `transaction.version` at which each end of a transaction bumps the epoch. All brokers use it.
pub const EPOCH_BUMP_VERSION: i16 = 2;

/// Backoff before the next attempt to abort a transaction that timed out.
const RETRY_BACKOFF_MS: u64 = 1_000;

/// The context of one step.
pub struct TxnCtx<'a> {
    /// Monotonic milliseconds.
    pub now_ms: u64,
    /// Wall-clock milliseconds.
    pub wall_ms: i64,
    pub log: &'a mut dyn CoordinatorLog,
    /// An unused producer id, for steps that may need one.
    pub spare_id: Option<i64>,
}

/// The result of a step that may need a producer id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TxnStepResult {
    Done(Producer),
    /// Nothing was done: repeat the step with a spare id.
    NeedsProducerId,
}

/// A transaction whose outcome is decided. It is complete once all these partitions have its marker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PreparedTxn {
    /// With the producer that the markers name.
    pub of: TxnProducer,
    pub commit: bool,
    pub version: i16,
    pub partitions: TopicPartitions,
}

/// The state of one transactional id.
#[derive(Clone, Debug)]
pub(super) struct Txn {
    pub value: TxnValue,
    /// The previous epoch of the producer, if it may still use that. Not in the log, as in Kafka.
    pub last_epoch: ProducerEpoch,
}

impl Txn {
    fn bytes(&self) -> usize {
        // The nodes of both maps are about two thirds full, and the ID's allocation has a header.
        let entries = size_of::<(Rc<str>, Txn)>() + size_of::<(i64, Rc<str>)>();
        entries / 2 * 3 + 32 + partitions_bytes(&self.value.partitions)
    }

    /// `None` while a transaction is open or lacks markers.
    fn idle_since_ms(&self) -> Option<i64> {
        let state = self.value.state;
        (state != TxnState::Ongoing && !state.is_prepared()).then_some(self.value.updated_ms)
    }
}

fn partitions_bytes(partitions: &TopicPartitions) -> usize {
    let one = |(topic, indexes): (&String, &BTreeSet<i32>)| topic.len() + 8 + 4 * indexes.len();
    partitions.iter().map(one).sum()
}

/// The transactional ids of one partition.
pub struct TxnCoordinator {
    config: TxnConfig,
    memory: Rc<CoordinatorBudget>,
    bytes: usize,
    pub(super) txns: BTreeMap<Rc<str>, Txn>,
    /// The IDs that may be removed, by the time of their last change.
    idle: BTreeSet<(i64, Rc<str>)>,
    /// When each ongoing transaction is aborted.
    timers: Timers<String>,
    /// Transactions decided since [`TxnCoordinator::take_prepared`] was last called.
    prepared: BTreeSet<String>,
    /// An unused producer id for aborting transactions whose producer has no epochs left.
    spare_id: Option<i64>,
}

impl TxnCoordinator {
    pub fn new(config: TxnConfig, memory: Rc<CoordinatorBudget>) -> TxnCoordinator {
        TxnCoordinator {
            config,
            memory,
            bytes: 0,
            txns: BTreeMap::new(),
            idle: BTreeSet::new(),
            timers: Timers::default(),
            prepared: BTreeSet::new(),
            spare_id: None,
        }
    }

    pub fn configure(&mut self, config: TxnConfig) {
        self.config = config;
    }

    // Recovery -------------------------------------------------------------------------------------------------------

    /// Applies a record of the log.
    ///
    /// # Errors
    /// The record is malformed; nothing changed.
    pub fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        now_ms: u64,
        wall_ms: i64,
    ) -> Result<(), RecordError> {
        let Some(id) = decode_key(key)? else {
            return Ok(());
        };
        let value = value.map(TxnValue::decode).transpose()?;
        // The timeout, less the wall-clock time that has passed since the transaction began.
        let left_ms = value.as_ref().map_or(0, |value| {
            let passed_ms = wall_ms.saturating_sub(value.started_ms).max(0);
            (i64::from(value.timeout_ms) - passed_ms).clamp(0, i64::from(i32::MAX)) as u64
        });
        self.apply(&id, value, ProducerEpoch::NONE, now_ms + left_ms);
        Ok(())
    }

    /// Applies a record, live and on recovery.
    fn apply(
        &mut self,
        id: &str,
        value: Option<TxnValue>,
        last_epoch: ProducerEpoch,
        deadline_ms: u64,
    ) {
        let (key, before) = self.txns.remove_entry(id).unzip();
        let key = key.unwrap_or_else(|| id.into());
        if let Some(since_ms) = before.as_ref().and_then(Txn::idle_since_ms) {
            self.idle.remove(&(since_ms, key.clone()));
        }
        let weight = |txn: &Txn| id.len() + txn.bytes();
        let mut bytes = self.bytes - before.as_ref().map_or(0, weight);
        let is_ongoing = |value: &TxnValue| value.state == TxnState::Ongoing;
        let is_ongoing = value.as_ref().is_some_and(is_ongoing);
        self.timers.set(id, is_ongoing.then_some(deadline_ms));
        self.prepared.remove(id);
        if let Some(value) = value {
            if value.state.is_prepared() {
                self.prepared.insert(id.to_string());
            }
            let txn = Txn { value, last_epoch };
            bytes += weight(&txn);
            if let Some(since_ms) = txn.idle_since_ms() {
                self.idle.insert((since_ms, key.clone()));
            }
            self.txns.insert(key, txn);
        }
        self.memory.replace(self.bytes, bytes);
        self.bytes = bytes;
    }

    /// Writes the new state of an id, and applies it.
    pub(super) fn write(
        &mut self,
        id: &str,
        value: TxnValue,
        last_epoch: ProducerEpoch,
        ctx: &mut TxnCtx,
    ) -> Result<(), TxnError> {
        let deadline_ms = self.timers.get(id);
        let deadline_ms = deadline_ms.unwrap_or(ctx.now_ms + value.timeout_ms.max(0) as u64);
        ctx.log.append(&[record(id, &value)])?;
        self.apply(id, Some(value), last_epoch, deadline_ms);
        Ok(())
    }

    // Producers ------------------------------------------------------------------------------------------------------

    /// InitProducerId: bumps the epoch of the id, which fences its earlier producers.
    pub fn init(
        &mut self,
        request: &InitProducer,
        ctx: &mut TxnCtx,
    ) -> Result<TxnStepResult, TxnError> {
        let id = &request.transactional_id;
        if id.is_empty() || id.len() > GROUP_TEXT_BYTES_MAX {
            return Err(TxnError::InvalidRequest);
        }
        if !(1..=self.config.timeout_max_ms).contains(&request.timeout_ms) {
            return Err(TxnError::InvalidTimeout);
        }
        let Some(txn) = self.txns.get(id.as_str()) else {
            return self.create(request, ctx);
        };
        let (now, last_epoch) = (txn.value.producer, txn.last_epoch);
        let previous = txn.value.previous_producer_id;
        let known = |p: &Producer| {
            p.id == now.id
                || (p.id == previous && is_exhausted(p.epoch) && now.epoch == ProducerEpoch::FIRST)
        };
        if !request.expected.as_ref().is_none_or(known) {
            return Err(TxnError::ProducerFenced);
        }
        match txn.value.state {
            TxnState::PrepareCommit | TxnState::PrepareAbort => {
                return Err(TxnError::ConcurrentTransactions);
            }
            TxnState::Ongoing => {
                // Only the current producer may end the transaction by continuing after an error.
                if request.expected.is_some_and(|p| p.epoch != now.epoch) {
                    return Err(TxnError::ProducerFenced);
                }
                // The client retries until the transaction is over, and then gets a new epoch.
                return match self.fence(id, ctx)? {
                    TxnStepResult::NeedsProducerId => Ok(TxnStepResult::NeedsProducerId),
                    TxnStepResult::Done(_) => Err(TxnError::ConcurrentTransactions),
                };
            }
            TxnState::Empty
            | TxnState::CompleteCommit
            | TxnState::CompleteAbort
            | TxnState::Dead
            | TxnState::PrepareEpochFence => {}
        }
        let (producer, last_epoch) = match request.expected {
            // A retry whose first response was lost.
            Some(p) if p.epoch != now.epoch && p.epoch == last_epoch => (now, last_epoch),
            Some(p) if p.epoch != now.epoch => return Err(TxnError::ProducerFenced),
            expected => {
                let next = if is_exhausted(now.epoch) {
                    match ctx.spare_id {
                        Some(id) => first_epoch_of(id),
                        None => return Ok(TxnStepResult::NeedsProducerId),
                    }
                } else {
                    Producer {
                        id: now.id,
                        epoch: now.epoch.next(),
                    }
                };
                (next, expected.map_or(ProducerEpoch::NONE, |p| p.epoch))
            }
        };
        let value = initial_value(request, producer, now.id, ctx);
        self.write(id, value, last_epoch, ctx)?;
        Ok(TxnStepResult::Done(producer))
    }

    fn create(
        &mut self,
        request: &InitProducer,
        ctx: &mut TxnCtx,
    ) -> Result<TxnStepResult, TxnError> {
        if !self.memory.admits(false) {
            return Err(TxnError::NotAvailable);
        }
        let Some(id) = ctx.spare_id else {
            return Ok(TxnStepResult::NeedsProducerId);
        };
        let producer = first_epoch_of(id);
        let value = initial_value(request, producer, id, ctx);
        self.write(&request.transactional_id, value, ProducerEpoch::NONE, ctx)?;
        Ok(TxnStepResult::Done(producer))
    }

    // Partitions -----------------------------------------------------------------------------------------------------

    /// AddPartitionsToTxn. The first partition begins the transaction.
    pub fn add(&mut self, request: &AddPartitions, ctx: &mut TxnCtx) -> Result<(), TxnError> {
        let value = &self.find_for_producer(&request.of)?.value;
        let known = |(topic, indexes): (&String, &BTreeSet<i32>)| {
            let known = value.partitions.get(topic);
            known.is_some_and(|known| indexes.is_subset(known))
        };
        // Without epoch bumps, the next transaction looks like a retry to a coordinator that has been replaced. Only a write reveals that.
        let is_retry =
            request.version >= EPOCH_BUMP_VERSION && request.partitions.iter().all(known);
        let started_ms = match value.state {
            TxnState::Ongoing if is_retry => return Ok(()),
            TxnState::Ongoing => value.started_ms,
            TxnState::Empty
            | TxnState::CompleteCommit
            | TxnState::CompleteAbort
            | TxnState::Dead
            | TxnState::PrepareEpochFence => ctx.wall_ms,
            TxnState::PrepareCommit | TxnState::PrepareAbort => {
                return Err(TxnError::ConcurrentTransactions);
            }
        };
        let mut partitions = value.partitions.clone();
        for (topic, indexes) in &request.partitions {
            partitions.entry(topic.clone()).or_default().extend(indexes);
        }
        let count: usize = partitions.values().map(BTreeSet::len).sum();
        // Long names count as that many more partitions.
        let by_bytes = partitions_bytes(&partitions) * TXN_PARTITIONS_MAX;
        let count = count.max(by_bytes.div_ceil(TXN_PARTITIONS_BYTES_MAX));
        self.memory.on_transaction(count);
        if count > TXN_PARTITIONS_MAX {
            return Err(TxnError::TooManyPartitions);
        }
        if !self.memory.admits(true) {
            return Err(TxnError::NotAvailable);
        }
        let value = TxnValue {
            previous_producer_id: value.producer.id,
            state: TxnState::Ongoing,
            partitions,
            updated_ms: ctx.wall_ms,
            started_ms,
            client_version: request.version,
            ..value.clone()
        };
        let last_epoch = self.txns[request.of.transactional_id.as_str()].last_epoch;
        self.write(&request.of.transactional_id, value, last_epoch, ctx)
    }

    /// The partitions among these that are not in the transaction.
    ///
    /// # Errors
    /// The id has another producer, or its transaction is about to end.
    pub fn missing_partitions(
        &self,
        of: &TxnProducer,
        partitions: &TopicPartitions,
    ) -> Result<TopicPartitions, TxnError> {
        let value = &self.find_for_producer(of)?.value;
        if value.state.is_prepared() {
            return Err(TxnError::ConcurrentTransactions);
        }
        let rest = |(topic, indexes): (&String, &BTreeSet<i32>)| {
            let none = BTreeSet::new();
            let known = value.partitions.get(topic).unwrap_or(&none);
            let rest: BTreeSet<i32> = indexes.difference(known).copied().collect();
            (!rest.is_empty()).then(|| (topic.clone(), rest))
        };
        Ok(partitions.iter().filter_map(rest).collect())
    }

    /// The state of a transactional id, if the producer is its current one.
    fn find_for_producer(&self, of: &TxnProducer) -> Result<&Txn, TxnError> {
        let txn = self.find(of)?;
        let value = &txn.value;
        if value.is_next(of.producer) {
            return Err(TxnError::ConcurrentTransactions);
        }
        if of.producer.id != value.producer.id {
            return Err(TxnError::InvalidProducerIdMapping);
        }
        if of.producer.epoch != value.producer.epoch {
            return Err(TxnError::ProducerFenced);
        }
        Ok(txn)
    }

    pub(super) fn find(&self, of: &TxnProducer) -> Result<&Txn, TxnError> {
        if of.transactional_id.is_empty() {
            return Err(TxnError::InvalidRequest);
        }
        let txn = self.txns.get(of.transactional_id.as_str());
        txn.ok_or(TxnError::InvalidProducerIdMapping)
    }

    // Markers --------------------------------------------------------------------------------------------------------

    /// Returns the transactions that were decided since the last call; after recovery, all that are not complete.
    pub fn take_prepared(&mut self) -> Vec<PreparedTxn> {
        let ids = std::mem::take(&mut self.prepared);
        let one = |id: String| {
            let value = &self.txns.get(id.as_str())?.value;
            Some(PreparedTxn {
                of: TxnProducer {
                    transactional_id: id,
                    producer: value.producer,
                },
                commit: value.state == TxnState::PrepareCommit,
                version: value.client_version,
                partitions: value.partitions.clone(),
            })
        };
        ids.into_iter().filter_map(one).collect()
    }

    /// Completes a transaction once all its markers are written.
    ///
    /// # Errors
    /// The log rejects the write; the caller has to retry.
    pub fn complete(&mut self, prepared: &PreparedTxn, ctx: &mut TxnCtx) -> Result<(), TxnError> {
        let of = &prepared.of;
        let Some(txn) = self.txns.get(of.transactional_id.as_str()) else {
            return Ok(());
        };
        let value = &txn.value;
        let state = match value.state {
            TxnState::PrepareCommit => TxnState::CompleteCommit,
            TxnState::PrepareAbort => TxnState::CompleteAbort,
            TxnState::Empty
            | TxnState::Ongoing
            | TxnState::CompleteCommit
            | TxnState::CompleteAbort
            | TxnState::Dead
            | TxnState::PrepareEpochFence => return Ok(()),
        };
        if value.producer != of.producer {
            return Ok(());
        }
        let producer = match value.next_producer_id {
            0.. => first_epoch_of(value.next_producer_id),
            ..0 => value.producer,
        };
        let last_epoch = txn.last_epoch;
        let value = TxnValue {
            producer,
            previous_producer_id: value.producer.id,
            next_producer_id: -1,
            state,
            partitions: TopicPartitions::new(),
            updated_ms: ctx.wall_ms,
            ..value.clone()
        };
        self.write(&of.transactional_id, value, last_epoch, ctx)
    }

    // Time -----------------------------------------------------------------------------------------------------------

    /// When [`TxnCoordinator::tick`] has something to do next, in monotonic milliseconds.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.timers.next_ms()
    }

    /// Aborts transactions that have timed out. Returns whether it needs a new producer id for that, to be passed to
    /// [`TxnCoordinator::keep_spare_id`].
    pub fn tick(&mut self, ctx: &mut TxnCtx) -> bool {
        let mut needs_id = false;
        ctx.spare_id = ctx.spare_id.or(self.spare_id.take());
        while let Some(id) = self.timers.first_due(ctx.now_ms) {
            match self.fence(&id, ctx) {
                Ok(TxnStepResult::Done(_)) => {
                    tracing::info!(transactional_id = id, "aborting transaction: timed out");
                    continue;
                }
                Ok(TxnStepResult::NeedsProducerId) => needs_id = true,
                // The log rejects the write, which its owner has logged.
                Err(_) => {}
            }
            self.timers
                .set(&id[..], Some(ctx.now_ms + RETRY_BACKOFF_MS));
        }
        self.spare_id = ctx.spare_id.take();
        needs_id
    }

    /// Keeps an unused producer id for the next tick.
    pub fn keep_spare_id(&mut self, id: i64) {
        self.spare_id = Some(id);
    }

    /// Removes ids that have been idle for longer than the retention time.
    pub fn expire(&mut self, ctx: &mut TxnCtx) {
        let until_ms = ctx.wall_ms.saturating_sub(self.config.id_expiration_ms);
        if let Err(error) = self.remove_idle(until_ms, usize::MAX, ctx) {
            tracing::warn!(%error, "failed to remove expired transactional IDs; will retry");
        }
    }

    /// Since when the oldest ID that [`TxnCoordinator::evict`] would remove has been idle.
    pub fn oldest_evictable_ms(&self, wall_ms: i64) -> Option<i64> {
        let oldest = self.idle.first().map(|(since_ms, _)| *since_ms);
        oldest.filter(|since_ms| *since_ms <= self.evictable_until_ms(wall_ms))
    }

    /// Removes up to `count_max` of the longest idle IDs before they expire, and returns their number.
    ///
    /// # Errors
    /// The log rejects the write.
    pub fn evict(&mut self, count_max: usize, ctx: &mut TxnCtx) -> Result<usize, TxnError> {
        self.remove_idle(self.evictable_until_ms(ctx.wall_ms), count_max, ctx)
    }

    /// A producer that recovers from a failure may repeat its last commit for as long as a transaction can take.
    fn evictable_until_ms(&self, wall_ms: i64) -> i64 {
        wall_ms.saturating_sub(self.config.timeout_max_ms.into())
    }

    fn remove_idle(
        &mut self,
        until_ms: i64,
        count_max: usize,
        ctx: &mut TxnCtx,
    ) -> Result<usize, TxnError> {
        let old = self
            .idle
            .iter()
            .take_while(|(since_ms, _)| *since_ms <= until_ms);
        let old: Vec<Rc<str>> = old.take(count_max).map(|(_, id)| id.clone()).collect();
        let tombstone = |id: &Rc<str>| KeyValue {
            key: encode_key(id),
            value: None,
        };
        let records: Vec<KeyValue> = old.iter().map(tombstone).collect();
        let mut left = old.iter();
        for part in parts(&records) {
            ctx.log.append(part)?;
            for id in left.by_ref().take(part.len()) {
                self.apply(id, None, ProducerEpoch::NONE, 0);
            }
        }
        Ok(old.len())
    }

    // Rewriting ------------------------------------------------------------------------------------------------------

    pub fn ids(&self) -> Vec<String> {
        self.txns.keys().map(|id| id.to_string()).collect()
    }

    /// Memory of all ids, in bytes. Their live state takes about as much in the log.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends the state of these ids to the log again. Once that is done for all ids and durable, the records from before
    /// it began are no longer needed.
    ///
    /// # Errors
    /// The log rejects a write. The records before it do no harm.
    pub fn rewrite(&self, ids: &[String], ctx: &mut TxnCtx) -> Result<(), TxnError> {
        for id in ids {
            if let Some(txn) = self.txns.get(id.as_str()) {
                ctx.log.append(&[record(id, &txn.value)])?;
            }
        }
        Ok(())
    }

    // Admin ----------------------------------------------------------------------------------------------------------

    pub fn list(&self, is_wanted: impl Fn(&ListedTxn) -> bool) -> Vec<ListedTxn> {
        let one = |(id, txn): (&Rc<str>, &Txn)| ListedTxn {
            transactional_id: id.to_string(),
            producer_id: txn.value.producer.id,
            state: txn.value.state,
            started_ms: txn.value.started_ms,
        };
        self.txns.iter().map(one).filter(is_wanted).collect()
    }

    pub fn describe(&self, id: &str) -> Result<DescribedTxn, TxnError> {
        if id.is_empty() {
            return Err(TxnError::InvalidRequest);
        }
        let value = &self.txns.get(id).ok_or(TxnError::NotFound)?.value;
        Ok(DescribedTxn {
            state: value.state,
            producer: value.producer,
            timeout_ms: value.timeout_ms,
            started_ms: value.started_ms,
            partitions: value.partitions.clone(),
        })
    }
}

/// Whether a producer has no epochs left: only the coordinator may use the last one, to fence the producer.
pub(super) fn is_exhausted(epoch: ProducerEpoch) -> bool {
    epoch >= ProducerEpoch(i16::MAX - 1)
}

fn record(id: &str, value: &TxnValue) -> KeyValue {
    KeyValue {
        key: encode_key(id),
        value: Some(value.encode()),
    }
}

/// The state of an id whose producer has not begun a transaction yet.
fn initial_value(
    request: &InitProducer,
    producer: Producer,
    previous_producer_id: i64,
    ctx: &TxnCtx,
) -> TxnValue {
    TxnValue {
        producer,
        previous_producer_id,
        next_producer_id: -1,
        timeout_ms: request.timeout_ms,
        state: TxnState::Empty,
        partitions: TopicPartitions::new(),
        updated_ms: ctx.wall_ms,
        started_ms: -1,
        client_version: 0,
    }
}

impl Drop for TxnCoordinator {
    fn drop(&mut self) {
        self.memory.replace(self.bytes, 0);
    }
}
