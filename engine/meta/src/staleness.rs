//! Recognizes a metadata file that is older than what the cluster knows about its node.
//!
//! Such a file comes from a restored backup or from a disk that lost flushed writes. Its node has
//! forgotten entries it acknowledged and votes it cast, so it must not take part in the quorum.
//!
//! At every startup a node registers the metadata version that it has durably applied in that run.
//! A copy taken before that startup ends at a lower version. A copy taken later in the same run is
//! not recognized here; Raft notices it if the leader remembers the node's progress.

use super::store::AppliedState;
use super::voters;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};

/// The state of a node's metadata file, as announced in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    pub raft_id: u64,
    /// Index of the last entry applied.
    pub version: u64,
    /// Term and index of the last entry, applied or not.
    pub last_entry: (u64, u64),
}

/// Why a metadata file is stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Staleness {
    /// The node has registered with this version, and the file ends before it.
    Truncated { registered: u64 },
    /// The Raft ID was removed when the node rejoined with another file.
    Removed,
}

/// Compares the position that `node` announced with the local metadata.
pub(super) fn check(
    local: &AppliedState,
    node: NodeId,
    position: LogPosition,
) -> Option<Staleness> {
    // With less of the log than the other node, the ID may simply not have been added yet.
    let is_removed =
        local.index >= position.version && !voters::contains(&local.members, position.raft_id);
    if is_removed {
        return Some(Staleness::Removed);
    }
    let registered = local.image.broker(node)?.peer.as_ref()?.metadata_version?;
    let is_truncated = position.version < registered;
    is_truncated.then_some(Staleness::Truncated { registered })
}
