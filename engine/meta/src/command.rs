//! Metadata commands, their outcomes, and their JSON encoding in the Raft log.
//!
//! Field and variant names are part of the stored format. Unknown or corrupt input fails to decode.

use super::access::change::AccessChange;
use super::access::quotas::Limits;
use super::access::{Acl, Quota, QuotaEntity};
use super::config::{ConfigEdit, Overrides};
use super::feature_level::FeatureLevel;
use super::image::{PeerInfo, QuorumMember, Topic};
use super::limits;
use super::mirrors::MirrorChange;
use super::operations::Operation;
use super::reassignment::{Completion, ReassignmentRequest};
use super::tiers::TierChange;
use super::upgrade::MemberIncarnation;
use millrace_base::id_text;
use millrace_types::credentials::{Keys, ScramHash};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, TopicId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The log stores a [`TierChange`] or a [`MirrorChange`] as a `SetTopicConfig` for the nil topic, whose only setting has one of these
/// names and the change's JSON as its value.
const TIERING: &str = "tiering";
const MIRRORING: &str = "mirroring";

/// A change to the metadata. The proposer supplies all random and clock values, so applying a command is deterministic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// Registers a node's address. Idempotent.
    RegisterNode {
        id: NodeId,
        host: String,
        port: u16,
        rack: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        peer: Option<PeerInfo>,
    },
    /// Adds a node to the metadata quorum, or updates its address. A new data directory under an existing node ID leaves every ISR.
    ///
    /// `gives_up` accepts the data loss if the old directory held a partition's only ISR member. `is_picked` means that the node ID was
    /// assigned automatically, and must not replace an existing member.
    AddMember {
        member: QuorumMember,
        gives_up: bool,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_picked: bool,
    },
    /// Creates a topic. A non-empty `assignment` (node IDs by partition, leader first) sets the partition count; `partitions` and
    /// `replication_factor` must then agree with it or be -1.
    CreateTopic {
        #[serde(with = "id_text")]
        id: TopicId,
        name: String,
        internal: bool,
        partitions: i32,
        replication_factor: i16,
        /// Nobody chose the replication factor. From feature level 7 on.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_automatic_replicas: bool,
        assignment: Vec<Vec<NodeId>>,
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
        assignment: Vec<Vec<NodeId>>,
    },
    /// Changes the settings of a topic.
    SetTopicConfig {
        #[serde(with = "id_text")]
        id: TopicId,
        edit: ConfigEdit,
    },
    /// Changes the settings of one node, or of all (`None`).
    SetBrokerConfig {
        node: Option<NodeId>,
        edit: ConfigEdit,
    },
    /// Changes the settings of a group, which need not exist.
    SetGroupConfig { group: String, edit: ConfigEdit },
    /// Adds, replaces and removes a user's SCRAM credentials. Removing the last one deletes the user.
    ChangeUser {
        name: String,
        set: Keys,
        remove: Vec<ScramHash>,
    },
    /// Creates a superuser, provided that no user exists. Proposed below feature level 7.
    AddFirstUser { name: String, keys: Keys },
    /// Changes who gets into the cluster. From feature level 7 on.
    ChangeAccess(AccessChange),
    /// Adds and removes ACLs. Adding an existing ACL or removing a missing one has no effect.
    ChangeAcls { add: Vec<Acl>, remove: Vec<Acl> },
    /// Sets and removes quotas of users, client IDs or IP addresses.
    ChangeQuotas {
        entity: QuotaEntity,
        set: Limits,
        remove: Vec<Quota>,
    },
    /// Allocates the next `count` producer IDs to a node.
    AllocateProducerIds { node: NodeId, count: u32 },
    /// Bumps the leader epoch of every partition that a node leads. Proposed at startup, to fence the node's previous incarnation.
    BumpLeaderEpochs { node: NodeId },
    /// Fences or unfences nodes, and changes leaders and ISRs. Changes that are based on stale state are ignored.
    ChangePartitions {
        nodes: Vec<NodeChange>,
        partitions: Vec<PartitionChange>,
    },
    /// Reserves leader epochs and producer IDs up to these values, because records written by another broker use them.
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
    /// Removes a starting node from the ISRs of the partitions that were on a lost data directory, and fences the node until it
    /// registers. Rejected unless `incarnation` is the registered one. From feature level 2 on.
    LoseReplicas {
        node: NodeId,
        incarnation: Option<u64>,
        topics: Vec<LostReplicas>,
        /// Allows the loss of a partition's only ISR member.
        accepts_data_loss: bool,
    },
    /// Starts, redirects or cancels reassignments. From feature level 3 on, like the commands below.
    Reassign {
        partitions: Vec<ReassignmentRequest>,
    },
    /// Completes reassignments whose target replicas are in sync.
    CompleteReassignments { partitions: Vec<Completion> },
    /// Changes the state of cluster operations.
    Operate(Operation),
    /// Changes the state of tiered storage. From feature level 5 on. Only [`Command::encode`] serializes this variant and those below.
    #[serde(skip)]
    ChangeTiers(TierChange),
    /// Changes mirrors and their topics. From feature level 6 on.
    #[serde(skip)]
    ChangeMirrors(MirrorChange),
    /// Skips the producer IDs up to and including `highest`. From feature level 5 on.
    #[serde(skip)]
    SkipProducerIds { highest: i64 },
}

/// The partitions of a topic whose replicas a node has lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LostReplicas {
    #[serde(with = "id_text")]
    pub topic: TopicId,
    pub indexes: Vec<i32>,
}

/// Fences (`away`) or unfences a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeChange {
    pub node: NodeId,
    /// The change is ignored if the node has since registered another incarnation.
    pub incarnation: u64,
    pub away: bool,
}

/// A change to a partition's leader, ISR or replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionChange {
    #[serde(with = "id_text")]
    pub topic: TopicId,
    pub index: i32,
    /// The partition epoch that the change is based on.
    pub version: u32,
    /// -1 for none. A different leader starts a new leader epoch.
    pub leader: NodeId,
    pub isr: Vec<NodeId>,
    /// Empty to keep the current replicas.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<NodeId>,
    /// Allows a leader from outside the ISR, which may lose committed records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unclean: bool,
    /// The expected incarnation of each node that is elected or joins the ISR. The change is ignored if one of them has restarted.
    pub judged: Vec<(NodeId, u64)>,
}

/// The result of a command that was applied.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    Done,
    /// The topic after CreateTopic, AddPartitions, SetTopicConfig or RaiseFloors, or before DeleteTopic.
    Topic(Arc<Topic>),
    /// The node that sent the command owns `first .. first + count`.
    ProducerIds {
        first: i64,
        count: u32,
    },
}

/// Why a command could not be decoded or encoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are corrupt, or were written by a newer release.
    #[error("not a command known to this version: {0}")]
    Malformed(String),
    #[error("a command of {len} bytes exceeds the limit of {max}", max = limits::COMMAND_BYTES_MAX)]
    TooLarge { len: usize },
}

impl Command {
    /// Encodes the command for the log, as JSON.
    ///
    /// # Errors
    /// The encoded command exceeds the size limit.
    pub fn encode(&self) -> Result<Vec<u8>, DecodeError> {
        let bytes = match self {
            Command::ChangeTiers(change) => to_json(&envelope(TIERING, change)),
            Command::ChangeMirrors(change) => to_json(&envelope(MIRRORING, change)),
            Command::SkipProducerIds { highest } => to_json(&Command::RaiseFloors {
                id: TopicId::NIL,
                leader_epoch: LeaderEpoch::FIRST,
                producer_id: *highest,
            }),
            other => to_json(other),
        }
        .into_bytes();
        if bytes.len() > limits::COMMAND_BYTES_MAX {
            return Err(DecodeError::TooLarge { len: bytes.len() });
        }
        Ok(bytes)
    }

    /// Decodes a command from the log.
    ///
    /// # Errors
    /// The bytes are not a known command, or exceed the size limit.
    pub fn decode(bytes: &[u8]) -> Result<Command, DecodeError> {
        if bytes.len() > limits::COMMAND_BYTES_MAX {
            return Err(DecodeError::TooLarge { len: bytes.len() });
        }
        let stored =
            serde_json::from_slice(bytes).map_err(|e| DecodeError::Malformed(e.to_string()))?;
        Ok(of_nil_topic(&stored).unwrap_or(stored))
    }

    /// The free disk space that the command requires. As the disk fills, new topics, partitions and producer IDs are rejected first. Leader
    /// and ISR changes, and commands that can free space, never are.
    pub fn disk_bytes_needed(&self) -> u64 {
        match self {
            Command::DeleteTopic { .. }
            | Command::SetTopicConfig { .. }
            | Command::ChangePartitions { .. }
            | Command::LoseReplicas { .. }
            | Command::Reassign { .. }
            | Command::CompleteReassignments { .. }
            | Command::Operate(_)
            | Command::ChangeTiers(_)
            | Command::ChangeMirrors(_)
            | Command::SetBrokerConfig { .. } => 0,
            Command::RegisterNode { .. }
            | Command::AddMember { .. }
            | Command::ChangeUser { .. }
            | Command::AddFirstUser { .. }
            | Command::ChangeAccess(_)
            | Command::ChangeAcls { .. }
            | Command::ChangeQuotas { .. }
            | Command::SetGroupConfig { .. }
            | Command::BumpLeaderEpochs { .. }
            | Command::RaiseFeatureLevel { .. }
            | Command::SkipProducerIds { .. }
            | Command::RaiseFloors { .. } => limits::DISK_FLOOR_BYTES,
            Command::CreateTopic { .. }
            | Command::AddPartitions { .. }
            | Command::AllocateProducerIds { .. } => limits::DISK_RESERVE_BYTES,
        }
    }
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all map keys serialize as strings")
}

fn envelope(name: &str, change: &impl Serialize) -> Command {
    Command::SetTopicConfig {
        id: TopicId::NIL,
        edit: ConfigEdit::Replace(vec![(name.to_owned(), to_json(change))]),
    }
}

/// The command that a stored command for the nil topic stands for. Unknown content is no decoding error: every release applies it as
/// a change to a missing topic, and so rejects it.
fn of_nil_topic(stored: &Command) -> Option<Command> {
    match stored {
        Command::SetTopicConfig {
            id,
            edit: ConfigEdit::Replace(values),
        } if id.is_nil() => match values.as_slice() {
            [(name, json)] if name == TIERING => {
                serde_json::from_str(json).ok().map(Command::ChangeTiers)
            }
            [(name, json)] if name == MIRRORING => {
                serde_json::from_str(json).ok().map(Command::ChangeMirrors)
            }
            _ => None,
        },
        Command::RaiseFloors {
            id, producer_id, ..
        } if id.is_nil() => Some(Command::SkipProducerIds {
            highest: *producer_id,
        }),
        _ => None,
    }
}
