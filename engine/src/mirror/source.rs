//! The interface to the brokers of a source cluster: Kafka's protocol in a broker, and a model in the simulator.
//!
//! A connection only translates requests, and bounds the time that each takes. Routing, retries and every check are the engine's.

use bytes::Bytes;
use millrace_meta::access::Acl;
use millrace_meta::mirrors::settings::SourceSetting;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

pub type SourceFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, SourceError>> + 'a>>;

/// A request has failed, and its connection must not be used again. The text names the broker.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SourceError(pub String);

/// The source's error for one topic, partition or group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResourceError {
    #[error("the offset is out of range at the source")]
    OutOfRange,
    #[error("the source does not have it")]
    Unknown,
    #[error("the source denies access")]
    Denied,
    #[error("the source responds with {0}")]
    Other(String),
}

pub type ResourceResult<T> = Result<T, ResourceError>;

pub trait MirrorSource: Send + Sync {
    /// Connects to `host:port`, with the TLS and SASL settings in the file `config`.
    fn connect(
        &self,
        address: String,
        config: Option<String>,
    ) -> SourceFuture<'static, Box<dyn SourceConnection>>;
}

/// A connection to one broker. No request changes the source. Lists of results are in the order of their requests.
pub trait SourceConnection {
    /// `None` requests all topics.
    fn metadata(&mut self, topics: Option<Vec<String>>) -> SourceFuture<'_, SourceMetadata>;

    fn settings(
        &mut self,
        topics: Vec<String>,
    ) -> SourceFuture<'_, Vec<ResourceResult<Vec<SourceSetting>>>>;

    fn offsets(
        &mut self,
        partitions: Vec<SourcePartition>,
        bound: LogBound,
    ) -> SourceFuture<'_, Vec<ResourceResult<Offset>>>;

    /// The groups that this broker coordinates.
    fn groups(&mut self) -> SourceFuture<'_, Vec<SourceGroup>>;

    /// Whether the user may describe the cluster. Otherwise [`SourceConnection::groups`] omits the groups that the user may not describe.
    fn lists_all_groups(&mut self) -> SourceFuture<'_, bool>;

    /// With `requires_stable`, an offset that an open transaction may change has an error.
    fn group_offsets(
        &mut self,
        groups: Vec<String>,
        requires_stable: bool,
    ) -> SourceFuture<'_, Vec<ResourceResult<Vec<SourceOffset>>>>;

    /// The start offsets and configs of share groups.
    fn share_groups(
        &mut self,
        groups: Vec<String>,
    ) -> SourceFuture<'_, Vec<ResourceResult<SourceShareGroup>>>;

    /// `None` if the source has no authorizer.
    fn acls(&mut self) -> SourceFuture<'_, ResourceResult<Option<Vec<Acl>>>>;

    /// The names of the SCRAM users.
    fn users(&mut self) -> SourceFuture<'_, ResourceResult<Vec<String>>>;

    /// Whether compaction may remove a tombstone right after the values that it replaces, as in Kafka before 3.1.
    fn drops_tombstones_early(&self) -> bool;

    /// Updates the connection's fetch session, and waits for a response. Returns its size, so that the caller can reserve memory before
    /// it calls [`SourceConnection::receive_fetch`].
    fn send_fetch(&mut self, fetch: SourceFetch) -> SourceFuture<'_, usize>;

    /// May omit the partitions for which nothing has changed.
    fn receive_fetch(
        &mut self,
    ) -> SourceFuture<'_, Vec<(PartitionId, ResourceResult<SourceRecords>)>>;

    /// Frees the session's slot, which the broker would otherwise keep from its consumers.
    fn close_fetch_session(&mut self) -> SourceFuture<'_, ()>;
}

#[derive(Clone, Debug, Default)]
pub struct SourceMetadata {
    pub cluster_id: String,
    /// `host:port` by node ID.
    pub brokers: BTreeMap<i32, String>,
    pub topics: BTreeMap<String, ResourceResult<SourceTopic>>,
}

#[derive(Clone, Debug)]
pub struct SourceTopic {
    /// Nil before Kafka 2.8.
    pub id: TopicId,
    pub is_internal: bool,
    /// The leader, or -1, and the leader epoch of each partition.
    pub leaders: Vec<(i32, LeaderEpoch)>,
}

#[derive(Clone, Debug)]
pub struct SourcePartition {
    /// With the source's topic ID.
    pub id: PartitionId,
    pub topic: Rc<str>,
    /// The broker has to be the leader in this epoch.
    pub leader_epoch: LeaderEpoch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogBound {
    Start,
    HighWatermark,
    /// The log end offset. Producers with `acks=1` have been told that the records above the high watermark are written.
    End,
}

#[derive(Clone, Debug)]
pub struct SourceGroup {
    pub name: String,
    pub has_members: bool,
    pub is_share_group: bool,
}

#[derive(Clone, Debug)]
pub struct SourceOffset {
    pub topic: String,
    pub index: i32,
    /// With the client's metadata.
    pub committed: ResourceResult<(Offset, String)>,
}

#[derive(Clone, Debug)]
pub struct SourceShareGroup {
    /// By topic name and partition index.
    pub positions: Vec<(String, i32, ResourceResult<SharePosition>)>,
    pub settings: ResourceResult<Vec<SourceSetting>>,
}

#[derive(Clone, Copy, Debug)]
pub struct SharePosition {
    /// Kafka stores none until the first acknowledgement.
    pub start: Option<Offset>,
    /// The records that are not finished. `None` before Kafka 4.2.
    pub lag: Option<i64>,
}

/// A fetch with `read_uncommitted`.
#[derive(Clone, Debug, Default)]
pub struct SourceFetch {
    /// Applied before `changed`.
    pub removed: Vec<PartitionId>,
    /// The new partitions of the session, and those with a new fetch offset.
    pub changed: Vec<(SourcePartition, Offset)>,
    pub bytes_max: usize,
    pub partition_bytes_max: usize,
    pub wait: Duration,
}

#[derive(Clone, Debug)]
pub struct SourceRecords {
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// The last batch may be incomplete.
    pub batches: Bytes,
}
