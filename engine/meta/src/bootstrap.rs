//! The initial metadata of a node.
//!
//! One node bootstraps the cluster. Every other node starts from a snapshot that it receives from a member.

use super::config::Overrides;
use super::error::MetaError;
use super::feature_level::FeatureLevel;
use super::image::{Image, PeerInfo, QuorumMember};
use super::member::{MetaSnapshot, initial_snapshot};
use super::snapshot;
use millrace_types::node_id::NodeId;
use protobuf::Message as _;
use raft::eraftpb::{HardState, Snapshot};
use std::sync::Arc;

/// This node, as it registers itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeInfo {
    pub id: NodeId,
    /// The advertised address for clients.
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
    /// `None` if the node has no inter-node listener.
    pub peer: Option<PeerInfo>,
}

/// The content of a new metadata file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InitialMetadata {
    New {
        cluster_id: String,
        /// The number of nodes that bootstrap the cluster together.
        founders: usize,
        /// The highest level that all founders support.
        feature_level: FeatureLevel,
        /// This node, if others may join it.
        members: Vec<QuorumMember>,
    },
    /// The snapshot that [`super::MetaHandle::admit`] returned on another node.
    Snapshot(Vec<u8>),
}

impl InitialMetadata {
    /// Builds the snapshot that the metadata file is created with.
    pub(super) fn into_snapshot(
        self,
        node_id: NodeId,
        fixed_config: Arc<Overrides>,
    ) -> Result<MetaSnapshot, MetaError> {
        match self {
            InitialMetadata::New {
                cluster_id,
                founders,
                feature_level,
                members,
            } => {
                let (metadata, hard_state) = initial_snapshot(&[node_id]);
                let mut image = Image::new(cluster_id, node_id, fixed_config)?;
                image.version = metadata.index;
                image.founders = founders;
                image.feature_level = feature_level;
                image.resolve_topic_configs()?;
                image.members = Arc::new(members);
                Ok(MetaSnapshot {
                    metadata,
                    hard_state,
                    image: Arc::new(image),
                })
            }
            InitialMetadata::Snapshot(bytes) => {
                let file = || "the metadata snapshot received from the cluster".to_string();
                let received = Snapshot::parse_from_bytes(&bytes).map_err(|error| {
                    let (file, what) = (file(), error.to_string());
                    MetaError::Damaged { file, what }
                })?;
                let image = snapshot::decode(&received.data, node_id, fixed_config);
                let image = image.map_err(|cause| MetaError::Snapshot {
                    file: file(),
                    cause,
                })?;
                let metadata = received.get_metadata().clone();
                let hard_state = HardState {
                    term: metadata.term,
                    commit: metadata.index,
                    ..HardState::default()
                };
                Ok(MetaSnapshot {
                    metadata,
                    hard_state,
                    image: Arc::new(image),
                })
            }
        }
    }
}
