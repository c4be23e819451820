//! The requests, responses and errors of streams groups, independent of Kafka's wire schemas.

use super::topology::{InternalTopic, Topology};
use crate::types::GroupError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StreamsError {
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error(
        "Streams groups need feature level 6; finalize the upgrade with `millrace cluster upgrade`."
    )]
    NotEnabled,
    #[error(
        "The group is a {0} group, not a streams group. Only a classic group without members is converted; stop its members, or use another application.id."
    )]
    OtherGroupType(&'static str),
    #[error("{0}")]
    InvalidRequest(String),
    #[error("{0}")]
    InvalidTopology(String),
    #[error(
        "The topology has {0} {1}, but a streams group may have at most {2}. Split the application."
    )]
    TooLarge(usize, &'static str, usize),
    #[error(
        "The member's topology has other topics or stores than that of the group's members. Stop all instances, and start the new \
         topology once the group is empty."
    )]
    TopologyMismatch,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Role {
    Active,
    Standby,
    /// Members may report such tasks, but none are assigned.
    Warmup,
}

/// With a partition, this identifies a task in one role.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct TaskKey {
    pub role: Role,
    pub subtopology: Arc<str>,
}

impl TaskKey {
    pub fn new(role: Role, subtopology: &Arc<str>) -> TaskKey {
        let subtopology = subtopology.clone();
        TaskKey { role, subtopology }
    }
}

pub type Tasks = BTreeMap<TaskKey, BTreeSet<i32>>;

/// The sum of each task's changelog offsets, by subtopology and partition.
pub type TaskOffsets = BTreeMap<(Arc<str>, i32), i64>;

/// Where a member serves interactive queries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

/// What a member has said about itself.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberMetadata {
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub topology_epoch: i32,
    /// The members of a process are threads that share a state directory.
    pub process: Arc<str>,
    pub endpoint: Option<Endpoint>,
    pub tags: BTreeMap<String, String>,
}

/// StreamsGroupHeartbeat. `None`, and -1 for the timeout, means unchanged.
#[derive(Clone, Debug, Default)]
pub struct StreamsHeartbeat {
    pub group: String,
    pub member: String,
    /// 0 joins, -1 leaves, -2 leaves temporarily.
    pub epoch: i32,
    pub endpoint_epoch: i32,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub topology: Option<Topology>,
    pub owned: Option<Vec<(TaskKey, Vec<i32>)>>,
    pub process: Option<String>,
    pub endpoint: Option<Endpoint>,
    pub tags: Option<BTreeMap<String, String>>,
    pub task_offsets: Option<TaskOffsets>,
    pub task_end_offsets: Option<TaskOffsets>,
    /// Asks all members to shut down.
    pub shuts_down: bool,
}

/// Kafka's codes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

/// A condition of the group, which every response repeats while it lasts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    pub code: StatusCode,
    pub detail: String,
}

impl Status {
    pub(super) fn new(code: StatusCode, detail: impl Into<String>) -> Status {
        let detail = detail.into();
        Status { code, detail }
    }
}

/// The input partitions of one member's tasks, by topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndpointPartitions {
    pub endpoint: Endpoint,
    pub active: Vec<(String, Vec<i32>)>,
    pub standby: Vec<(String, Vec<i32>)>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StreamsHeartbeatResponse {
    pub epoch: i32,
    pub heartbeat_interval_ms: i32,
    pub task_offset_interval_ms: i32,
    /// `None` for a member that leaves.
    pub acceptable_recovery_lag: Option<i64>,
    pub statuses: Vec<Status>,
    /// `None` if unchanged.
    pub tasks: Option<Tasks>,
    pub endpoint_epoch: i32,
    /// `None` if the member has this endpoint epoch.
    pub endpoints: Option<Vec<EndpointPartitions>>,
    /// The internal topics that do not exist, with their partition counts.
    pub missing_topics: Arc<BTreeMap<String, InternalTopic>>,
    /// Whether it is this request's turn to create them. Otherwise every member would propose every topic.
    pub creates_topics: bool,
}
