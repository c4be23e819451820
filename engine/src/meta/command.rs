//! Owns the commands that change the metadata, their outcomes, and their encoding in the log.
//! Does not know how commands are applied or replicated.
//! Invariant: decoding is total: unknown or damaged bytes give an error, never a guess.

use super::access::quotas::Limits;
use super::access::users::Keys;
use super::access::{Acl, Quota, QuotaEntity, ScramHash};
use super::config::{ConfigEdit, Overrides};
use super::feature_level::FeatureLevel;
use super::image::{GroupMember, PeerInfo, Topic};
use super::upgrade::MemberIncarnation;
use super::{id_text, limits};
use crate::types::{LeaderEpoch, TopicId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A change of the metadata. Applying one is deterministic: it already holds everything random or taken from a clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// Registers the address of a node. Repeating it changes nothing.
    RegisterNode {
        id: i32,
        host: String,
        port: u16,
        rack: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        peer: Option<PeerInfo>,
    },
    /// Enters a node among those that keep the metadata, or its new address. A new data directory under the id of a lost one is
    /// out of sync everywhere; `gives_up` accepts that it had the only in-sync copy of something. A node whose id `is_picked` takes
    /// nobody's place.
    AddMember {
        member: GroupMember,
        gives_up: bool,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_picked: bool,
    },
    /// Creates a topic. A non-empty `assignment` (node ids by partition, the leader first) sets the number of
    /// partitions; `partitions` and `replication_factor` must then agree with it or be -1.
    CreateTopic {
        #[serde(with = "id_text")]
        id: TopicId,
        name: String,
        internal: bool,
        partitions: i32,
        replication_factor: i16,
        assignment: Vec<Vec<i32>>,
        overrides: Overrides,
    },
    /// Removes a topic.
    DeleteTopic {
        #[serde(with = "id_text")]
        id: TopicId,
    },
    /// Adds partitions up to this total. `assignment` is empty or has the replicas of every new partition.
    AddPartitions {
        #[serde(with = "id_text")]
        id: TopicId,
        new_total: i32,
        assignment: Vec<Vec<i32>>,
    },
    /// Changes the settings of a topic.
    SetTopicConfig {
        #[serde(with = "id_text")]
        id: TopicId,
        edit: ConfigEdit,
    },
    /// Changes the settings of one node, or of all (`None`).
    SetBrokerConfig { node: Option<i32>, edit: ConfigEdit },
    /// Changes the settings of a group, which need not exist.
    SetGroupConfig { group: String, edit: ConfigEdit },
    /// Adds, replaces and removes what a user logs in with. Without any of it the user is gone.
    ChangeUser {
        name: String,
        set: Keys,
        remove: Vec<ScramHash>,
    },
    /// Adds a user that may do everything, if there is no user at all.
    AddFirstUser { name: String, keys: Keys },
    /// Adds and removes rules of who may do what. Those that are there already, or not there, change nothing.
    ChangeAcls { add: Vec<Acl>, remove: Vec<Acl> },
    /// Sets and removes quotas of users, client ids or addresses.
    ChangeQuotas {
        entity: QuotaEntity,
        set: Limits,
        remove: Vec<Quota>,
    },
    /// Takes the next `count` producer ids for a node.
    AllocateProducerIds { node: i32, count: u32 },
    /// Raises the epoch of every partition that a node leads by one. Sent when the node starts, so that nothing from
    /// before the start can pass for current.
    BumpLeaderEpochs { node: i32 },
    /// Changes leaders, in-sync replicas, and which nodes are away. What is based on an outdated state changes nothing.
    ChangePartitions {
        nodes: Vec<NodeChange>,
        partitions: Vec<PartitionChange>,
    },
    /// Reserves leader epochs and producer ids up to these values: records written by another broker use them.
    RaiseFloors {
        #[serde(with = "id_text")]
        id: TopicId,
        leader_epoch: LeaderEpoch,
        producer_id: i64,
    },
    /// Raises the feature level. Rejected unless `members` lists every member with its registered incarnation.
    RaiseFeatureLevel {
        level: FeatureLevel,
        members: Vec<MemberIncarnation>,
    },
}

/// Whether a node is heard of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeChange {
    pub node: i32,
    /// The start of the node that is meant.
    pub incarnation: u64,
    pub away: bool,
}

/// A new leader of a partition, or new in-sync replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionChange {
    #[serde(with = "id_text")]
    pub topic: TopicId,
    pub index: i32,
    /// The version of the partition that it is based on.
    pub version: u32,
    /// -1 for none. Another leader than before begins a new epoch.
    pub leader: i32,
    pub isr: Vec<i32>,
    /// Empty if they stay as they are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<i32>,
    /// Elects a leader that is not in sync, at the price of records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unclean: bool,
    /// Nodes that are elected or come in sync, each with the start of it that was judged.
    pub judged: Vec<(i32, u64)>,
}

/// The result of a command that was applied.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    Done,
    /// The topic as it is after CreateTopic, AddPartitions and SetTopicConfig, as it was before DeleteTopic.
    Topic(Arc<Topic>),
    /// The node that sent the command owns `first .. first + count`.
    ProducerIds {
        first: i64,
        count: u32,
    },
}

/// Why bytes do not decode to a command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// No command of this version: damaged, or written by a newer version.
    #[error("not a command known to this version: {0}")]
    Malformed(String),
    #[error("a command of {len} bytes exceeds the limit of {max}", max = limits::COMMAND_BYTES_MAX)]
    TooLarge { len: usize },
}

impl Command {
    /// Encodes the command for the log, as JSON.
    ///
    /// # Errors
    /// [`DecodeError::TooLarge`].
    pub fn encode(&self) -> Result<Vec<u8>, DecodeError> {
        let bytes =
            serde_json::to_vec(self).expect("no map with other keys than text, no failing writer");
        if bytes.len() > limits::COMMAND_BYTES_MAX {
            return Err(DecodeError::TooLarge { len: bytes.len() });
        }
        Ok(bytes)
    }

    /// Decodes a command from the log.
    ///
    /// # Errors
    /// Bytes that are no command, or too many of them.
    pub fn decode(bytes: &[u8]) -> Result<Command, DecodeError> {
        if bytes.len() > limits::COMMAND_BYTES_MAX {
            return Err(DecodeError::TooLarge { len: bytes.len() });
        }
        serde_json::from_slice(bytes).map_err(|e| DecodeError::Malformed(e.to_string()))
    }

    /// Free disk space that the command requires. A filling disk first refuses commands that make the metadata larger,
    /// and never those that free space.
    pub fn disk_bytes_needed(&self) -> u64 {
        match self {
            Command::DeleteTopic { .. }
            | Command::SetTopicConfig { .. }
            | Command::ChangePartitions { .. }
            | Command::SetBrokerConfig { .. } => 0,
            Command::RegisterNode { .. }
            | Command::AddMember { .. }
            | Command::ChangeUser { .. }
            | Command::AddFirstUser { .. }
            | Command::ChangeAcls { .. }
            | Command::ChangeQuotas { .. }
            | Command::SetGroupConfig { .. }
            | Command::BumpLeaderEpochs { .. }
            | Command::RaiseFeatureLevel { .. }
            | Command::RaiseFloors { .. } => limits::DISK_FLOOR_BYTES,
            Command::CreateTopic { .. }
            | Command::AddPartitions { .. }
            | Command::AllocateProducerIds { .. } => limits::DISK_RESERVE_BYTES,
        }
    }
}
