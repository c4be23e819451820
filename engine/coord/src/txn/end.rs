//! Ends transactions: on EndTxn, following Kafka's two tables of valid transitions, or by the coordinator's abort.
//!
//! A retried request gets the same response if its version makes retries recognizable.

use super::coordinator::{
    EPOCH_BUMP_VERSION, Txn, TxnCoordinator, TxnCtx, TxnStepResult, is_exhausted,
};
use super::records::TxnValue;
use super::types::{EndTxn, TxnError, TxnState, first_epoch_of};
use millrace_types::{Producer, ProducerEpoch};

impl TxnCoordinator {
    /// EndTxn. Returns the producer for the next transaction, or [`Producer::NONE`] for versions that do not return it.
    pub fn end(&mut self, request: &EndTxn, ctx: &mut TxnCtx) -> Result<TxnStepResult, TxnError> {
        match request.version {
            EPOCH_BUMP_VERSION.. => self.end_v2(request, ctx),
            ..EPOCH_BUMP_VERSION => self.end_v1(request, ctx),
        }
    }

    /// Transaction version 1 does not change the epoch.
    fn end_v1(&mut self, request: &EndTxn, ctx: &mut TxnCtx) -> Result<TxnStepResult, TxnError> {
        let txn = self.find(&request.of)?;
        let value = &txn.value;
        if request.of.producer.id != value.producer.id {
            return Err(TxnError::InvalidProducerIdMapping);
        }
        if request.of.producer.epoch != value.producer.epoch {
            return Err(TxnError::ProducerFenced);
        }
        match (value.state, request.commit) {
            (TxnState::Ongoing, _) => {}
            (TxnState::CompleteCommit, true) | (TxnState::CompleteAbort, false) => {
                // The request may end a later transaction, which only this coordinator's successor knows. The write then never commits.
                let (value, last_epoch) = (value.clone(), txn.last_epoch);
                self.write(&request.of.transactional_id, value, last_epoch, ctx)?;
                return Ok(TxnStepResult::Done(Producer::NONE));
            }
            (TxnState::PrepareCommit | TxnState::PrepareAbort, _) => {
                return Err(TxnError::ConcurrentTransactions);
            }
            (TxnState::CompleteCommit, false)
            | (TxnState::CompleteAbort, true)
            | (TxnState::Empty | TxnState::Dead | TxnState::PrepareEpochFence, _) => {
                return Err(TxnError::InvalidTxnState);
            }
        }
        let value = TxnValue {
            client_version: 0,
            ..prepared_value(value, request.commit, value.producer.epoch, ctx)
        };
        let last_epoch = txn.last_epoch;
        self.write(&request.of.transactional_id, value, last_epoch, ctx)?;
        Ok(TxnStepResult::Done(Producer::NONE))
    }

    /// Transaction version 2 bumps the epoch at each end, so that late requests and batches of the old epoch are rejected.
    fn end_v2(&mut self, request: &EndTxn, ctx: &mut TxnCtx) -> Result<TxnStepResult, TxnError> {
        let txn = self.find(&request.of)?;
        let value = &txn.value;
        let retry = is_retry(txn, request.of.producer);
        let next = value.is_next(request.of.producer);
        if request.of.producer.id != value.producer.id && !retry && !next {
            return Err(TxnError::InvalidProducerIdMapping);
        }
        let current = request.of.producer.epoch == value.producer.epoch;
        let allowed = match value.state {
            TxnState::Empty | TxnState::Ongoing | TxnState::Dead | TxnState::PrepareEpochFence => {
                current
            }
            // The client has its response, and may end its next transaction, to which it could not add anything, before this
            // one is complete. It still owns the id, so it is not fenced but has to wait.
            TxnState::PrepareCommit | TxnState::PrepareAbort => retry || current || next,
            TxnState::CompleteCommit | TxnState::CompleteAbort => retry || current,
        };
        if !allowed {
            return Err(TxnError::ProducerFenced);
        }
        match (value.state, request.commit) {
            (TxnState::Ongoing, _) => {}
            (TxnState::CompleteCommit, true) | (TxnState::CompleteAbort, false) if retry => {
                return Ok(TxnStepResult::Done(value.producer));
            }
            (TxnState::PrepareCommit | TxnState::PrepareAbort, _) => {
                return Err(TxnError::ConcurrentTransactions);
            }
            // The coordinator aborted first. Kafka Streams recovers from this error, but not from an invalid state (KAFKA-20785).
            (TxnState::CompleteAbort, true) if retry => return Err(TxnError::ProducerFenced),
            // The transaction is empty, or the client does not know whether it is: it only needs the new epoch.
            (TxnState::Empty, false) => {}
            (TxnState::CompleteCommit | TxnState::CompleteAbort, false) if !retry => {}
            (TxnState::CompleteCommit | TxnState::CompleteAbort, _)
            | (TxnState::Empty | TxnState::Dead | TxnState::PrepareEpochFence, _) => {
                return Err(TxnError::InvalidTxnState);
            }
        }
        let before = value.producer;
        let Some(next_producer_id) = next_id(before, ctx) else {
            return Ok(TxnStepResult::NeedsProducerId);
        };
        let epoch = before.epoch.next();
        let started_ms = match value.state {
            TxnState::Ongoing => value.started_ms,
            TxnState::Empty
            | TxnState::PrepareCommit
            | TxnState::PrepareAbort
            | TxnState::CompleteCommit
            | TxnState::CompleteAbort
            | TxnState::Dead
            | TxnState::PrepareEpochFence => ctx.wall_ms,
        };
        let value = TxnValue {
            next_producer_id,
            started_ms,
            client_version: request.version,
            ..prepared_value(value, request.commit, epoch, ctx)
        };
        self.write(&request.of.transactional_id, value, before.epoch, ctx)?;
        Ok(TxnStepResult::Done(match next_producer_id {
            0.. => first_epoch_of(next_producer_id),
            ..0 => Producer {
                id: before.id,
                epoch,
            },
        }))
    }

    /// Aborts an ongoing transaction on behalf of the coordinator: it timed out, or another producer wants the id. The epoch
    /// is bumped once, as if the producer had aborted. If the producer then aborts as well, that counts as a retry, and it
    /// continues with the new epoch.
    pub(super) fn fence(&mut self, id: &str, ctx: &mut TxnCtx) -> Result<TxnStepResult, TxnError> {
        let value = &self.txns[id].value;
        assert_eq!(value.state, TxnState::Ongoing);
        let before = value.producer;
        let Some(next_producer_id) = next_id(before, ctx) else {
            return Ok(TxnStepResult::NeedsProducerId);
        };
        let value = TxnValue {
            next_producer_id,
            client_version: EPOCH_BUMP_VERSION,
            ..prepared_value(value, false, before.epoch.next(), ctx)
        };
        let producer = value.producer;
        self.write(id, value, before.epoch, ctx)?;
        Ok(TxnStepResult::Done(producer))
    }
}

/// The producer id to switch to after the transaction if the current one has no epochs left, else -1. None if a new id is
/// needed but not available.
fn next_id(before: Producer, ctx: &mut TxnCtx) -> Option<i64> {
    if is_exhausted(before.epoch) {
        ctx.spare_id.take()
    } else {
        Some(-1)
    }
}

/// Whether a producer is the one that the transaction had before its end.
fn is_retry(txn: &Txn, producer: Producer) -> bool {
    let value = &txn.value;
    // The last epoch is reserved for markers. Earlier releases left ids with it; no producer may continue with it.
    let bumped = producer.id == value.producer.id
        && producer.epoch < value.producer.epoch
        && producer.epoch.next() == value.producer.epoch
        && (value.state.is_prepared() || value.producer.epoch < ProducerEpoch::MAX);
    // The old producer id had no epochs left.
    let replaced = producer.id == value.previous_producer_id
        && producer.id != value.producer.id
        && producer.epoch == ProducerEpoch(i16::MAX - 1)
        && value.producer.epoch == ProducerEpoch::FIRST;
    // The first version does not bump the epoch, so a producer with the previous epoch is a different one.
    value.client_version >= EPOCH_BUMP_VERSION && (bumped || replaced)
}

/// The state of a transaction whose outcome is decided.
fn prepared_value(value: &TxnValue, commit: bool, epoch: ProducerEpoch, ctx: &TxnCtx) -> TxnValue {
    TxnValue {
        producer: Producer {
            id: value.producer.id,
            epoch,
        },
        previous_producer_id: value.producer.id,
        next_producer_id: -1,
        state: if commit {
            TxnState::PrepareCommit
        } else {
            TxnState::PrepareAbort
        },
        updated_ms: ctx.wall_ms,
        ..value.clone()
    }
}
