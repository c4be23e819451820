//! The requests, responses and configs of consumer groups, and their view of the topic metadata.
//!
//! Times are in milliseconds.

use crate::codec::{FNV1A_BASIS, fnv1a};
use crate::share::ShareGroupTimeouts;
use millrace_base::streams_config::StreamsConfig;
use millrace_types::TopicId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The epoch that a member sends to join, and has before its first assignment.
pub const JOINING_EPOCH: i32 = 0;
/// The epoch that a static member sends to leave temporarily. With any other negative epoch a member leaves for good.
pub const LEAVING_STATIC_EPOCH: i32 = -2;

/// Partitions by topic.
pub type Assignment = BTreeMap<TopicId, BTreeSet<i32>>;

/// A topic as groups see it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TopicSummary {
    pub id: TopicId,
    pub partitions: i32,
}

impl TopicSummary {
    /// Adds the ID and the partition count to a hash of topics.
    pub(crate) fn add_to_hash(self, hash: i64) -> i64 {
        let count = self.partitions.to_be_bytes();
        fnv1a(hash as u64 ^ FNV1A_BASIS, self.id.0.iter().chain(&count)) as i64
    }
}

/// The timeouts of one group; None means the broker's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GroupTimeouts {
    /// `consumer.session.timeout.ms`, `share.session.timeout.ms`
    pub session_timeout_ms: Option<i32>,
    /// `consumer.heartbeat.interval.ms`, `share.heartbeat.interval.ms`
    pub heartbeat_interval_ms: Option<i32>,
}

/// The cluster's metadata as groups see it: topics, and settings of groups.
pub trait GroupMetadataView {
    /// Changes whenever topics may have changed; 0 before there were any.
    fn version(&self) -> u64;

    fn by_name(&self, name: &str) -> Option<TopicSummary>;

    fn name_of(&self, id: TopicId) -> Option<String>;

    /// Calls `f` with the name of every topic that the regular expressions of this user may match.
    fn for_each_visible_name(&self, user: &MemberUser, f: &mut dyn FnMut(&str));

    /// The timeouts of a consumer group.
    fn consumer_timeouts(&self, group: &str) -> GroupTimeouts;

    /// The timeouts of a share group.
    fn share_timeouts(&self, group: &str) -> ShareGroupTimeouts;

    fn streams_config(&self, group: &str) -> StreamsConfig;

    /// Whether a mirror is making its first copy of the topic.
    fn is_in_first_copy(&self, _topic: &str) -> bool {
        false
    }

    /// When a mirror topic was promoted: `i64::MAX` until then, and `i64::MIN` for any other topic.
    fn mirrored_until_ms(&self, _topic: TopicId) -> i64 {
        i64::MIN
    }
}

/// Server-side assignors, by Kafka's names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Assignor {
    Uniform,
    Range,
}

impl Assignor {
    pub const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    pub const fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    pub fn of_name(name: &str) -> Option<Assignor> {
        Assignor::ALL.into_iter().find(|known| known.name() == name)
    }
}

/// In which directions groups with members may be converted between the two protocols.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MigrationPolicy {
    Disabled,
    Upgrade,
    Downgrade,
    Bidirectional,
}

impl MigrationPolicy {
    /// By Kafka's names, in upper or lower case.
    pub fn of_name(name: &str) -> Option<MigrationPolicy> {
        let known = [
            ("disabled", MigrationPolicy::Disabled),
            ("upgrade", MigrationPolicy::Upgrade),
            ("downgrade", MigrationPolicy::Downgrade),
            ("bidirectional", MigrationPolicy::Bidirectional),
        ];
        let found = known
            .iter()
            .find(|(text, _)| name.eq_ignore_ascii_case(text));
        found.map(|(_, policy)| *policy)
    }

    pub const fn upgrades(self) -> bool {
        matches!(
            self,
            MigrationPolicy::Upgrade | MigrationPolicy::Bidirectional
        )
    }

    pub const fn downgrades(self) -> bool {
        matches!(
            self,
            MigrationPolicy::Downgrade | MigrationPolicy::Bidirectional
        )
    }
}

/// The settings of consumer groups, by Kafka's names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConsumerConfig {
    /// `group.consumer.session.timeout.ms`
    pub session_timeout_ms: i32,
    /// `group.consumer.heartbeat.interval.ms`
    pub heartbeat_interval_ms: i32,
    /// `group.consumer.max.size`
    pub members_max: usize,
    /// The first of `group.consumer.assignors`, for groups whose members prefer none.
    pub assignor: Assignor,
    /// Whether `group.consumer.assignors` lists both.
    pub both_assignors: bool,
    /// `group.consumer.migration.policy`
    pub migration: MigrationPolicy,
}

impl ConsumerConfig {
    /// With the timeouts of one group. (After a restart, its members have the broker's until their first heartbeat.)
    pub fn with(self, times: GroupTimeouts) -> ConsumerConfig {
        let (session_ms, interval_ms) = (self.session_timeout_ms, self.heartbeat_interval_ms);
        ConsumerConfig {
            session_timeout_ms: times.session_timeout_ms.unwrap_or(session_ms),
            heartbeat_interval_ms: times.heartbeat_interval_ms.unwrap_or(interval_ms),
            ..self
        }
    }

    pub fn offers(&self, assignor: Assignor) -> bool {
        self.both_assignors || self.assignor == assignor
    }
}

/// Who sends a heartbeat: an expression finds no topic that its user may not see.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberUser {
    /// As in `User:alice`.
    pub principal: Arc<str>,
    pub address: IpAddr,
}

/// ConsumerGroupHeartbeat. None, and -1 for times, means unchanged.
#[derive(Clone, Debug)]
pub struct ConsumerHeartbeat {
    pub group: String,
    /// Empty if the coordinator has to choose the id.
    pub member: String,
    /// 0 joins, -1 leaves, -2 leaves temporarily.
    pub epoch: i32,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client_id: String,
    /// As Kafka shows it: `/127.0.0.1`.
    pub client_host: String,
    pub user: MemberUser,
    pub rebalance_timeout_ms: i32,
    pub topics: Option<Vec<String>>,
    /// Empty to remove it.
    pub regex: Option<String>,
    pub assignor: Option<String>,
    /// The partitions that the member has.
    pub owned: Option<Vec<(TopicId, Vec<i32>)>>,
}

/// Response to ConsumerGroupHeartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerHeartbeatResponse {
    pub member: String,
    pub epoch: i32,
    pub heartbeat_interval_ms: i32,
    /// None if it is unchanged.
    pub assignment: Option<Assignment>,
}

/// State of a consumer group by Kafka's names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConsumerState {
    Empty,
    Assigning,
    Reconciling,
    Stable,
}

impl ConsumerState {
    pub const fn name(self) -> &'static str {
        match self {
            ConsumerState::Empty => "Empty",
            ConsumerState::Assigning => "Assigning",
            ConsumerState::Reconciling => "Reconciling",
            ConsumerState::Stable => "Stable",
        }
    }
}

/// Partitions by topic, with its name.
pub type NamedAssignment = Vec<(TopicId, String, Vec<i32>)>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedConsumer {
    pub member: String,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub epoch: i32,
    pub client_id: String,
    pub client_host: String,
    pub topics: Vec<String>,
    pub regex: Option<String>,
    pub assignment: NamedAssignment,
    pub target: NamedAssignment,
    /// Whether it speaks the classic protocol.
    pub is_classic: bool,
}

/// Response to ConsumerGroupDescribe for one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedConsumerGroup {
    pub state: ConsumerState,
    pub epoch: i32,
    pub assignment_epoch: i32,
    pub assignor: &'static str,
    pub members: Vec<DescribedConsumer>,
}
