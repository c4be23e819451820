//! The requests, responses and errors of transaction coordinators, independent of Kafka's wire schemas.
//!
//! Times are in wall-clock milliseconds, and -1 means "none" where it does in Kafka.

use millrace_types::{Producer, ProducerEpoch};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Why a transaction coordinator rejects a request. The request handlers map each variant to a Kafka error code.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum TxnError {
    #[error("the broker is shutting down, or its storage is rejecting writes")]
    NotAvailable,
    #[error("the transactional ID is empty or too long")]
    InvalidRequest,
    #[error("the transaction timeout is not positive or exceeds transaction.max.timeout.ms")]
    InvalidTimeout,
    #[error("the previous transaction is still completing")]
    ConcurrentTransactions,
    #[error("the operation is invalid in the current transaction state")]
    InvalidTxnState,
    #[error("the producer was fenced by a newer one with the same transactional ID")]
    ProducerFenced,
    #[error("the producer ID is not assigned to this transactional ID")]
    InvalidProducerIdMapping,
    #[error("the partition was not added to the transaction; abort the transaction")]
    TransactionAbortable,
    #[error("unknown transactional ID")]
    NotFound,
    #[error("the transaction has reached its partition limit")]
    TooManyPartitions,
    #[error("the transaction state exceeds the maximum batch size")]
    RecordTooLarge,
    #[error("this node is not the coordinator")]
    NotCoordinator,
}

/// Partitions by the names of their topics.
pub type TopicPartitions = BTreeMap<String, BTreeSet<i32>>;

/// InitProducerId of a transactional producer.
#[derive(Clone, Debug)]
pub struct InitProducer {
    pub transactional_id: String,
    pub timeout_ms: i32,
    /// The producer's current id and epoch, if it continues after an error.
    pub expected: Option<Producer>,
}

/// The sender of a request: a producer with its transactional id.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TxnProducer {
    pub transactional_id: String,
    pub producer: Producer,
}

impl TxnProducer {
    /// Builds the identity from the fields of a request.
    pub fn new(transactional_id: &str, id: i64, epoch: i16) -> TxnProducer {
        let epoch = ProducerEpoch(epoch);
        TxnProducer {
            transactional_id: transactional_id.to_owned(),
            producer: Producer { id, epoch },
        }
    }
}

/// AddPartitionsToTxn. A batch of a newer client implies it.
#[derive(Clone, Debug)]
pub struct AddPartitions {
    pub of: TxnProducer,
    pub partitions: TopicPartitions,
    /// The client's level of `transaction.version`.
    pub version: i16,
}

/// EndTxn.
#[derive(Clone, Debug)]
pub struct EndTxn {
    pub of: TxnProducer,
    pub commit: bool,
    /// The client's level of `transaction.version`. From 2 on, each end bumps the epoch.
    pub version: i16,
}

/// How the partition of a transactional batch becomes part of the transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Membership {
    /// The batch adds it, at this level of `transaction.version`.
    Add(i16),
    /// It has to be part of the transaction already.
    Verify,
}

/// State of a transactional id by Kafka's names and numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TxnState {
    Empty,
    Ongoing,
    PrepareCommit,
    PrepareAbort,
    CompleteCommit,
    CompleteAbort,
    /// About to be removed. Never visible here, where that is a single step.
    Dead,
    /// About to be aborted for another producer. Never visible here, where that is a single step.
    PrepareEpochFence,
}

impl TxnState {
    pub const ALL: [TxnState; 8] = [
        TxnState::Empty,
        TxnState::Ongoing,
        TxnState::PrepareCommit,
        TxnState::PrepareAbort,
        TxnState::CompleteCommit,
        TxnState::CompleteAbort,
        TxnState::Dead,
        TxnState::PrepareEpochFence,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            TxnState::Empty => "Empty",
            TxnState::Ongoing => "Ongoing",
            TxnState::PrepareCommit => "PrepareCommit",
            TxnState::PrepareAbort => "PrepareAbort",
            TxnState::CompleteCommit => "CompleteCommit",
            TxnState::CompleteAbort => "CompleteAbort",
            TxnState::Dead => "Dead",
            TxnState::PrepareEpochFence => "PrepareEpochFence",
        }
    }

    /// Its number in records.
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// Whether the outcome is decided, but not all markers are written.
    pub const fn is_prepared(self) -> bool {
        matches!(self, TxnState::PrepareCommit | TxnState::PrepareAbort)
    }
}

/// One line of ListTransactions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedTxn {
    pub transactional_id: String,
    pub producer_id: i64,
    pub state: TxnState,
    /// -1 if no transaction was begun yet.
    pub started_ms: i64,
}

/// Response to DescribeTransactions for one id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedTxn {
    pub state: TxnState,
    pub producer: Producer,
    pub timeout_ms: i32,
    /// -1 if no transaction was begun yet.
    pub started_ms: i64,
    pub partitions: TopicPartitions,
}

/// Returns the producer that starts with a new ID.
pub(super) fn first_epoch_of(id: i64) -> Producer {
    let epoch = ProducerEpoch::FIRST;
    Producer { id, epoch }
}
