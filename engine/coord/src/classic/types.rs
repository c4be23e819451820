//! The requests and responses of classic groups, independent of Kafka's wire schemas.
//!
//! Times are in milliseconds, and -1 means "none" where it does in Kafka.

use crate::types::GroupError;
use bytes::Bytes;

/// JoinGroup.
#[derive(Clone, Debug)]
pub struct JoinGroup {
    pub group: String,
    /// Empty if the member has no id yet.
    pub member: String,
    pub instance: Option<String>,
    pub client_id: String,
    /// As Kafka shows it: `/127.0.0.1`.
    pub client_host: String,
    pub session_timeout_ms: i32,
    pub rebalance_timeout_ms: i32,
    pub protocol_type: String,
    /// Name and metadata, in the member's order of preference.
    pub protocols: Vec<(String, Bytes)>,
    /// A dynamic member without an id gets one, and has to join again with it (from version 4 on).
    pub require_known_member: bool,
    /// A static leader that rejoins may be told to keep the assignment (from version 9 on).
    pub supports_skipping_assignment: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinedMember {
    pub member: String,
    pub instance: Option<String>,
    pub metadata: Bytes,
}

/// Response to JoinGroup, also for errors: MEMBER_ID_REQUIRED comes with the new id.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct JoinGroupResult {
    pub error: Option<GroupError>,
    /// -1 with an error.
    pub generation: i32,
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    pub leader: String,
    pub skip_assignment: bool,
    pub member: String,
    /// Empty except for the leader.
    pub members: Vec<JoinedMember>,
}

impl JoinGroupResult {
    /// The response to a member that may not join.
    pub fn refused(member: &str, why: GroupError) -> JoinGroupResult {
        JoinGroupResult {
            error: Some(why),
            generation: -1,
            member: member.to_string(),
            ..JoinGroupResult::default()
        }
    }
}

/// SyncGroup.
#[derive(Clone, Debug)]
pub struct SyncGroup {
    pub group: String,
    pub generation: i32,
    pub member: String,
    pub instance: Option<String>,
    /// None before version 5.
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    /// Sent by the leader: member ids and their assignments.
    pub assignments: Vec<(String, Bytes)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyncGroupResult {
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    pub assignment: Bytes,
}

/// One member of LeaveGroup; `member` may be empty if `instance` is given.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeavingMember {
    pub member: String,
    pub instance: Option<String>,
}

/// State of a group by Kafka's names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum GroupState {
    #[default]
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
    Dead,
}

impl GroupState {
    pub const fn name(self) -> &'static str {
        match self {
            GroupState::Empty => "Empty",
            GroupState::PreparingRebalance => "PreparingRebalance",
            GroupState::CompletingRebalance => "CompletingRebalance",
            GroupState::Stable => "Stable",
            GroupState::Dead => "Dead",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedMember {
    pub member: String,
    pub instance: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// Empty while the group is not stable.
    pub metadata: Bytes,
    /// During a rebalance, the previous one.
    pub assignment: Bytes,
}

/// Response to DescribeGroups for one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedGroup {
    pub state: GroupState,
    pub protocol_type: String,
    /// The chosen protocol; empty while the group is not stable.
    pub protocol: String,
    pub members: Vec<DescribedMember>,
}
