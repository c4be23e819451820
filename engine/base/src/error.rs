//! The errors of requests to a partition.
//!
//! `net` maps every variant to a Kafka error code. Each message should be actionable.

use millrace_records::{BatchError, inflate};
use millrace_types::limits::REJECTED_RECORDS_LISTED_MAX;
use millrace_types::{LeaderEpoch, Offset, ProducerEpoch};
use std::fmt;

/// Why a partition rejected a request.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PartitionError {
    #[error("no such topic or partition")]
    Unknown,
    #[error("this node is not the leader of the partition")]
    NotLeader,
    #[error("the ISR has {have} replicas, but min.insync.replicas requires {need}")]
    NotEnoughReplicas { have: usize, need: usize },
    #[error("the client's leader epoch {theirs} is older than {ours}")]
    FencedEpoch {
        theirs: LeaderEpoch,
        ours: LeaderEpoch,
    },
    #[error("the client's leader epoch {theirs} is newer than {ours}")]
    UnknownEpoch {
        theirs: LeaderEpoch,
        ours: LeaderEpoch,
    },
    #[error("offset {wanted} is out of range {log_start}..{end}")]
    OffsetOutOfRange {
        wanted: Offset,
        log_start: Offset,
        end: Offset,
    },
    #[error("invalid batch: {0}")]
    Corrupt(BatchError),
    #[error("record rejected: {0}")]
    InvalidRecord(&'static str),
    #[error("record rejected: {}", inflate::WIDE_WINDOW)]
    WideWindow,
    #[error("the batch uses an unknown compression codec")]
    UnsupportedCompression,
    #[error("{0}")]
    RefusedRecords(Box<RefusedRecords>),
    #[error("the records cannot be decompressed: {0}")]
    Unreadable(String),
    #[error("batch of {size} bytes exceeds {limit} {max}")]
    TooLarge {
        size: usize,
        max: usize,
        limit: SizeLimit,
    },
    #[error("producer {producer_id}: out-of-order sequence number {got}, expected {expected}")]
    OutOfOrderSequence {
        producer_id: i64,
        got: i32,
        expected: i32,
    },
    #[error("producer {producer_id}: epoch {got} is older than {current}")]
    ProducerFenced {
        producer_id: i64,
        got: ProducerEpoch,
        current: ProducerEpoch,
    },
    #[error("producer {producer_id}: the coordinator's epoch {got} is older than {current}")]
    CoordinatorFenced {
        producer_id: i64,
        got: i32,
        current: i32,
    },
    #[error(
        "producer {producer_id}: duplicate sequence number {got}, older than the cached batches"
    )]
    DuplicateSequence { producer_id: i64, got: i32 },
    #[error(
        "producer {producer_id}: the batch does not match the producer's transaction state on this partition"
    )]
    InvalidTxnState { producer_id: i64 },
    #[error("topic policy violation: {0}")]
    Policy(&'static str),
    /// Producers retry, and so get through after the promotion.
    #[error("the topic is a mirror, and read-only until `millrace mirror promote`")]
    Mirrored,
    #[error("invalid request: {0}")]
    InvalidRequest(&'static str),
    #[error("storage error: {0}")]
    Storage(String),
    #[error("the replica is offline: its data directory has failed")]
    DiskFailed,
    /// A disk that the replica depends on does not respond.
    #[error("the replica's data directory has stalled")]
    DiskStalled,
    #[error("the disk is full: {free} bytes are free, but {kept} must stay free")]
    DiskFull { free: u64, kept: u64 },
    #[error("the memory for appends is exhausted")]
    Busy,
    #[error(
        "the partition has too many active producers to admit another; reuse producers, or add partitions"
    )]
    TooManyProducers,
    #[error("the produce request timed out waiting for buffer space; the records were not written")]
    TimedOut,
    #[error(
        "the records were written to the leader, but the produce request timed out before all in-sync replicas \
        had them"
    )]
    NotReplicated,
    #[error("the high watermark of this replica has not caught up yet")]
    OffsetNotAvailable,
    #[error("the broker is stopping")]
    Stopping,
}

impl PartitionError {
    /// Converts the error of a batch that failed validation.
    pub fn from_batch(error: BatchError) -> PartitionError {
        match error {
            BatchError::Count { .. } => {
                PartitionError::InvalidRecord("record count does not match the last offset delta")
            }
            BatchError::Producer(_) => {
                PartitionError::InvalidRecord("producer ID without a sequence number")
            }
            BatchError::Magic(_) => {
                PartitionError::InvalidRecord("unsupported record format: magic must be 2")
            }
            BatchError::Records(why) => PartitionError::InvalidRecord(why),
            BatchError::Control => {
                PartitionError::InvalidRecord("clients may not write control batches")
            }
            BatchError::BaseOffset(_) => {
                PartitionError::InvalidRecord("the base offset of a produced batch must be 0")
            }
            BatchError::Codec(_) => PartitionError::UnsupportedCompression,
            BatchError::Short { .. } | BatchError::Length(_) | BatchError::Crc => {
                PartitionError::Corrupt(error)
            }
        }
    }
}

/// The limit that a batch exceeds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SizeLimit {
    #[error("max.message.bytes")]
    Topic,
    #[error("segment.bytes")]
    Segment,
    /// The broker's own limit, which no topic can raise.
    #[error("this broker's journal limit, which applies regardless of max.message.bytes:")]
    Journal,
    /// The limit of the replica with the least memory.
    #[error("the limit of the replica with the least --memory per shard:")]
    Replica,
}

/// Why a topic rejects a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordFault {
    #[error("a compacted topic requires a key")]
    NoKey,
    #[error(
        "timestamp {timestamp_ms} is before {earliest_ms}, the earliest that message.timestamp.before.max.ms \
        allows"
    )]
    TooOld { timestamp_ms: i64, earliest_ms: i64 },
    #[error(
        "timestamp {timestamp_ms} is after {latest_ms}, the latest that message.timestamp.after.max.ms allows"
    )]
    TooNew { timestamp_ms: i64, latest_ms: i64 },
    #[error("only the broker may set the timestamp type LogAppendTime")]
    AppendTime,
}

/// The records that caused a batch to be rejected. The producer can resend the others.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RefusedRecords {
    /// The first rejected records, by their index in the batch.
    pub listed: Vec<(i32, RecordFault)>,
    pub count: usize,
    /// Whether a timestamp is the reason for at least one of them.
    pub by_time: bool,
}

impl RefusedRecords {
    /// Adds a record if it has a fault.
    pub fn note(&mut self, number: i32, fault: Option<RecordFault>) {
        let Some(fault) = fault else { return };
        self.count += 1;
        self.by_time |= fault != RecordFault::NoKey;
        if self.listed.len() < REJECTED_RECORDS_LISTED_MAX {
            self.listed.push((number, fault));
        }
    }

    /// # Errors
    /// Any record was rejected.
    pub fn into_result(self) -> Result<(), PartitionError> {
        match self.count {
            0 => Ok(()),
            _ => Err(PartitionError::RefusedRecords(Box::new(self))),
        }
    }
}

impl fmt::Display for RefusedRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 3;
        write!(f, "records rejected: {}", self.count)?;
        for (number, fault) in self.listed.iter().take(SHOWN) {
            write!(f, "; record {number}: {fault}")?;
        }
        match self.count.saturating_sub(SHOWN) {
            0 => Ok(()),
            more => write!(f, "; and {more} more"),
        }
    }
}
