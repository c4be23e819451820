//! The handshake message, which identifies a node and states the purpose of the connection.
//!
//! A directory ID identifies one data directory permanently, and an incarnation one startup of it.

use super::PeerError;
use super::access::NodeAccess;
use millrace_meta::{FeatureLevel, LogPosition, RetentionDefaults, StaticRetention};
use millrace_types::limits::HELLO_BYTES_MAX;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;

/// The version of the inter-node protocol.
const PROTOCOL_VERSION: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// Only exchanges handshakes.
    Greeting,
    /// Raft messages and heartbeats between members.
    Metadata,
    /// Requests admission to the cluster.
    Join(JoinRequest),
    /// Replicates partitions that this shard leads.
    Records { shard: u32 },
    /// RPCs to this shard.
    Questions { shard: u32 },
    /// Like `Records`, for the new replicas of reassignments. From feature level 3 on.
    CatchUp { shard: u32, is_throttled: bool },
    /// Like `Records`, for other replicas that are far behind.
    Returning { shard: u32 },
}

impl Purpose {
    /// Whether only members of the cluster may connect for this purpose.
    pub fn requires_membership(&self) -> bool {
        match self {
            Purpose::Greeting | Purpose::Join(_) => false,
            Purpose::Metadata
            | Purpose::Records { .. }
            | Purpose::Questions { .. }
            | Purpose::CatchUp { .. }
            | Purpose::Returning { .. } => true,
        }
    }
}

/// A node's request to join a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The node's Raft ID.
    pub raft: u64,
    /// `host:port` of its listener for other nodes.
    pub address: String,
    /// Accepts the loss of records that only this node's lost disk had.
    pub gives_up: bool,
    /// The node ID was chosen because it was unused, and another node may have taken it since.
    pub is_picked: bool,
}

/// The member that a node wants to reach, and the address that it has dialed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Callee {
    pub node: NodeId,
    pub address: String,
}

/// A member's view of the cluster, sent in response to `Purpose::Greeting`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterView {
    /// The member with the greeting node's data directory, or else those with one of its names.
    pub matches: Vec<NodeId>,
    /// Another data directory has taken the place of the greeting node's.
    pub is_replaced: bool,
    /// The number of nodes that bootstrapped the cluster together.
    pub founders: usize,
    /// The IDs of removed nodes that are positions in the greeting node's seed list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<NodeId>,
    /// The newest known address of each member, as far as a handshake has room.
    pub addresses: BTreeMap<NodeId, String>,
    /// The responding member's own defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionDefaults>,
}

/// A node's handshake message. A node ignores the fields that its release does not know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    protocol: u32,
    /// None as long as the node is in no cluster.
    pub cluster: Option<String>,
    /// The operator's name for the cluster, such as the `CLUSTER_ID` of a container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_label: Option<String>,
    pub node: NodeId,
    /// The id of its data directory.
    pub directory: String,
    /// Random for each start.
    pub incarnation: u64,
    pub shards: u32,
    /// Its `--cluster-seeds`, sorted.
    pub seeds: Vec<String>,
    /// The same in the operator's order, which decides the IDs of founders.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub seed_order: Vec<String>,
    /// The node does not know its ID yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_locating: bool,
    /// The addresses that the operator wrote for a node that looks for its ID.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    /// Where other nodes reach it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// A metadata version that contains the registration of this incarnation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registered_at: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub callee: Option<Callee>,
    /// Only in the response to a greeting, from a node that has opened its metadata.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view: Option<ClusterView>,
    /// An unused node ID in its cluster.
    pub free_number: NodeId,
    /// The highest feature level that its release supports. The default lets the handshake reject those of level 0, which send none.
    #[serde(default)]
    pub feature_level_max: FeatureLevel,
    /// None until the node has opened its metadata.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<LogPosition>,
    /// The largest batch that its journals take. Only followers send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch_bytes_max: Option<usize>,
    /// The ID of the last quorum recovery in the node's metadata.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<u64>,
    /// The metadata version from which the cluster continues after a restore from backups. Not stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_at: Option<u64>,
    #[serde(default)]
    pub access: NodeAccess,
    /// Releases below feature level 7 neither send nor read it.
    #[serde(default, skip_serializing_if = "StaticRetention::is_empty")]
    pub retention: StaticRetention,
    pub purpose: Purpose,
}

impl Hello {
    pub fn new(node: NodeId, directory: String, shards: u32, seed_order: Vec<String>) -> Hello {
        let mut seeds = seed_order.clone();
        seeds.sort();
        Hello {
            protocol: PROTOCOL_VERSION,
            cluster: None,
            cluster_label: None,
            node,
            directory,
            incarnation: millrace_rt::random_u64(),
            shards,
            seeds,
            seed_order,
            is_locating: false,
            names: Vec::new(),
            address: None,
            registered_at: None,
            callee: None,
            view: None,
            free_number: NodeId(0),
            feature_level_max: FeatureLevel::LATEST,
            metadata: None,
            batch_bytes_max: None,
            recovery: None,
            restored_at: None,
            access: NodeAccess::default(),
            retention: StaticRetention::default(),
            purpose: Purpose::Greeting,
        }
    }

    /// A copy with another purpose.
    pub fn with_purpose(&self, purpose: Purpose) -> Hello {
        Hello {
            purpose,
            ..self.clone()
        }
    }

    /// Checks that this release can work beside the sender's.
    pub(super) fn check_release(&self) -> Result<(), PeerError> {
        if self.feature_level_max < FeatureLevel::OLDEST_PEER {
            return Err(PeerError::OldRelease(self.node));
        }
        Ok(())
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain data serialises")
    }

    pub fn decode(bytes: &[u8]) -> io::Result<Hello> {
        let wrong = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
        if bytes.len() > HELLO_BYTES_MAX {
            return Err(wrong(
                "the peer's handshake message is too large".to_string(),
            ));
        }
        let hello: Hello = serde_json::from_slice(bytes).map_err(|error| {
            wrong(format!(
                "cannot decode the peer's handshake message: {error}"
            ))
        })?;
        if hello.protocol != PROTOCOL_VERSION || hello.node.0 < 0 || hello.shards == 0 {
            return Err(wrong(format!(
                "the peer uses inter-node protocol version {}, but this node uses version {PROTOCOL_VERSION}",
                hello.protocol
            )));
        }
        Ok(hello)
    }
}
