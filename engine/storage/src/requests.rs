//! Plain request and result types for partitions, shared by all layers.

use crate::response_memory::ResponseBytes;
use bytes::Bytes;
use millrace_base::error::PartitionError;
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId, ProducerEpoch};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// The `acks` setting of a produce request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    None,
    Leader,
    All,
}

/// One partition's part of a produce request. `batch` is exactly one record batch, as received.
#[derive(Clone, Debug)]
pub struct AppendItem {
    pub partition: PartitionId,
    pub batch: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Appended {
    pub base_offset: Offset,
    /// Wall-clock milliseconds if the topic uses LogAppendTime, else -1.
    pub log_append_time_ms: i64,
    pub log_start: Offset,
}

/// The marker that ends a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TxnMarker {
    pub partition: PartitionId,
    pub producer_id: i64,
    pub producer_epoch: ProducerEpoch,
    pub coordinator_epoch: i32,
    pub commit: bool,
    pub transaction_version: i16,
}

/// A partition's state for one producer ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ActiveProducer {
    pub producer_id: i64,
    /// Epoch of the coordinator that ended the producer's last transaction; -1 if unknown.
    pub coordinator_epoch: i32,
    pub epoch: ProducerEpoch,
    /// -1 after a marker that started an epoch, or if the producer's batches were evicted.
    pub last_sequence: i32,
    /// Wall-clock milliseconds of the producer's last batch; -1 if that was evicted.
    pub last_timestamp_ms: i64,
    /// First offset of its open transaction.
    pub open_since: Option<Offset>,
}

/// State of the metadata quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MetaProgress {
    /// The leader's node ID; [`NodeId::NONE`] if there is none.
    pub leader: NodeId,
    /// The leader's Raft term.
    pub term: u64,
    /// Committed entries.
    pub committed: u64,
}

/// The error for a rejected batch.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{error}")]
pub struct RejectedAppend {
    pub error: PartitionError,
    /// The log start offset; -1 if unknown.
    pub log_start: Offset,
}

impl From<PartitionError> for RejectedAppend {
    fn from(error: PartitionError) -> RejectedAppend {
        let log_start = Offset::NONE;
        RejectedAppend { error, log_start }
    }
}

pub type AppendResult = Result<Appended, RejectedAppend>;

/// One partition's part of a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchItem {
    pub partition: PartitionId,
    pub offset: Offset,
    pub max_bytes: usize,
    /// The leader epoch that the client knows; -1 if none.
    pub current_leader_epoch: LeaderEpoch,
    /// Epoch of the last record the client has; -1 if it does not check for divergence.
    pub last_fetched_epoch: LeaderEpoch,
}

#[derive(Clone, Copy, Debug)]
pub struct FetchOptions {
    pub max_wait: Duration,
    pub min_bytes: usize,
    pub max_bytes: usize,
    pub read_committed: bool,
}

/// A run of record bytes inside a buffer that the engine keeps alive; cheap to clone, not `Send`.
#[derive(Clone)]
pub enum RecordChunk {
    Tail(Rc<rt::DirectBuf>, Range<usize>),
    Read(rt::ReadBuf, Range<usize>),
    Owned(Bytes),
}

impl AsRef<[u8]> for RecordChunk {
    fn as_ref(&self) -> &[u8] {
        match self {
            RecordChunk::Tail(buf, range) => &buf[range.clone()],
            RecordChunk::Read(buf, range) => &buf[range.clone()],
            RecordChunk::Owned(bytes) => bytes,
        }
    }
}

/// An aborted transaction that overlaps the fetched range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: Offset,
}

/// Where the client's log diverges from the leader's: the client truncates to this point and fetches again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Diverging {
    pub epoch: LeaderEpoch,
    pub end_offset: Offset,
}

#[derive(Clone, Default)]
pub struct Fetched {
    pub high_watermark: Offset,
    pub last_stable: Offset,
    pub log_start: Offset,
    pub diverging: Option<Diverging>,
    /// None unless `read_committed`; sorted by first offset.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// Complete batches in order; the first may start before the requested offset.
    pub records: Vec<RecordChunk>,
    /// Accounts for the bytes of `records` on the shard that received the request.
    pub held: Option<Rc<ResponseBytes>>,
}

impl Fetched {
    pub fn bytes(&self) -> usize {
        self.records.iter().map(|r| r.as_ref().len()).sum()
    }
}

pub type FetchResult = Result<Fetched, PartitionError>;

/// Which offset `list_offset` looks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetSpec {
    Earliest,
    /// The high watermark, or the last stable offset with `read_committed`.
    Latest {
        read_committed: bool,
    },
    /// The record with the largest timestamp; none if `read_committed` hides it.
    MaxTimestamp {
        read_committed: bool,
    },
    /// First record on this node's disks. Without tiered storage the same as earliest.
    EarliestLocal,
    /// Last record in tiered storage.
    LatestTiered,
    /// First record at or after this wall-clock millisecond; none if `read_committed` hides it.
    At {
        timestamp_ms: i64,
        read_committed: bool,
    },
}

/// `offset` and `timestamp_ms` are -1 if no record matches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListedOffset {
    pub offset: Offset,
    pub timestamp_ms: i64,
    pub leader_epoch: LeaderEpoch,
}

/// One data directory of a node.
#[derive(Clone, Debug)]
pub struct LogDirDescription {
    /// Absolute.
    pub path: String,
    pub is_cordoned: bool,
    /// An error if the directory has failed.
    pub usage: Result<LogDirUsage, PartitionError>,
}

#[derive(Clone, Debug)]
pub struct LogDirUsage {
    pub total_bytes: u64,
    pub usable_bytes: u64,
    pub replicas: Vec<ReplicaUsage>,
}

/// A replica in a data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaUsage {
    pub partition: PartitionId,
    pub bytes: u64,
    /// Whether this is the *future replica*: the copy that a move is making.
    pub is_future: bool,
    /// The number of offsets by which a future replica is behind the current one.
    pub offset_lag: i64,
}

/// Why a replica cannot move to a data directory.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AlterLogDirError {
    #[error("the path is not a data directory of this node")]
    LogDirNotFound,
    #[error("the data directory is cordoned")]
    LogDirCordoned,
    #[error("this node has no replica of the partition")]
    ReplicaNotAvailable,
    #[error("the topic name is too long for the directory of a future replica")]
    TopicNameTooLong,
    #[error(transparent)]
    Partition(#[from] PartitionError),
}
