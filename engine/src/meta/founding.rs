//! Owns what a node's metadata begins with: a cluster of its own, or a copy of what the members of its cluster have.
//! Does not know files, messages or how a node learns of the others.
//! Invariant: a cluster begins on one node, and every other one begins with a copy.

use super::config::Overrides;
use super::error::MetaError;
use super::feature_level::FeatureLevel;
use super::image::{GroupMember, Image, PeerInfo};
use super::member::{first_snapshot, Replacement};
use super::snapshot;
use protobuf::Message as _;
use raft::eraftpb::{HardState, Snapshot};
use std::sync::Arc;

/// This node, as it registers itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeInfo {
    pub id: i32,
    /// Address for clients.
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
    /// For other nodes, if there may be any.
    pub peer: Option<PeerInfo>,
}

/// What the metadata of a node begins with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Beginning {
    New {
        cluster_id: String,
        /// Nodes that found the cluster together.
        founders: usize,
        /// The highest level that all founders support.
        feature_level: FeatureLevel,
        /// This node, if others may join it.
        members: Vec<GroupMember>,
    },
    /// What [`super::MetaHandle::admit`] gave on another node.
    Copy(Vec<u8>),
}

impl Beginning {
    /// The first content of the metadata file.
    pub(super) fn into_file(
        self,
        node_id: i32,
        fixed: Arc<Overrides>,
    ) -> Result<Replacement, MetaError> {
        match self {
            Beginning::New {
                cluster_id,
                founders,
                feature_level,
                members,
            } => {
                let (metadata, hard_state) = first_snapshot(&[node_id]);
                let mut image = Image::new(cluster_id, node_id, fixed)?;
                image.version = metadata.index;
                image.founders = founders;
                image.feature_level = feature_level;
                image.members = Arc::new(members);
                Ok(Replacement {
                    metadata,
                    hard_state,
                    image: Arc::new(image),
                })
            }
            Beginning::Copy(bytes) => {
                let file = || "the metadata snapshot received from the cluster".to_string();
                let copy = Snapshot::parse_from_bytes(&bytes).map_err(|error| {
                    let (file, what) = (file(), error.to_string());
                    MetaError::Damaged { file, what }
                })?;
                let image = snapshot::decode(&copy.data, node_id, fixed);
                let image = image.map_err(|cause| MetaError::Snapshot {
                    file: file(),
                    cause,
                })?;
                let metadata = copy.get_metadata().clone();
                let hard_state = HardState {
                    term: metadata.term,
                    commit: metadata.index,
                    ..HardState::default()
                };
                Ok(Replacement {
                    metadata,
                    hard_state,
                    image: Arc::new(image),
                })
            }
        }
    }
}
