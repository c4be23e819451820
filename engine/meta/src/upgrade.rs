//! Raising the feature level: the metadata command, and what it means for nodes that lag a release.
//!
//! A node of an older release stops on [`Command::RaiseFeatureLevel`] even if the command is
//! rejected. The proposer therefore checks every member's release first, and the command only
//! verifies that no member has restarted, possibly with another release, since that check.

use super::apply_error::ApplyError;
use super::automatic_replication;
use super::command::{Command, Outcome};
use super::feature_level::FeatureLevel;
use super::image::Image;
use millrace_types::node_id::NodeId;
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};
use serde::{Deserialize, Serialize};

/// A member of the cluster and the incarnation with which it last registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberIncarnation {
    pub node: NodeId,
    /// `None` if the node has never registered, or runs without a listener for other nodes.
    pub incarnation: Option<u64>,
}

fn incarnations(image: &Image) -> Vec<MemberIncarnation> {
    let members = image.members.iter().map(|member| MemberIncarnation {
        node: member.node,
        incarnation: image.incarnation(member.node),
    });
    members.collect()
}

/// The command that raises the level, provided that the members are still those of `image`.
pub fn raise_command(image: &Image, level: FeatureLevel) -> Command {
    Command::RaiseFeatureLevel {
        level,
        members: incarnations(image),
    }
}

/// Applies [`Command::RaiseFeatureLevel`]. A level that is already in effect changes nothing.
pub(super) fn raise(
    image: &mut Image,
    level: FeatureLevel,
    checked: &[MemberIncarnation],
) -> Result<Outcome, ApplyError> {
    if level <= image.feature_level {
        return Ok(Outcome::Done);
    }
    let current = incarnations(image);
    let added = current.iter().find(|member| !checked.contains(member));
    let removed = checked.iter().find(|member| !current.contains(member));
    match added.or(removed) {
        Some(changed) => Err(ApplyError::MemberChanged(changed.node)),
        None => {
            let before = std::mem::replace(&mut image.feature_level, level);
            if before < FeatureLevel::V7 && level >= FeatureLevel::V7 {
                automatic_replication::on_upgrade(image).expect("stored settings are valid");
            }
            Ok(Outcome::Done)
        }
    }
}

/// Checks that a node whose release supports levels up to `supported` can be part of the cluster.
///
/// # Errors
/// [`ApplyError::OutdatedNode`].
pub fn check_supported(
    image: &Image,
    node: NodeId,
    supported: FeatureLevel,
) -> Result<(), ApplyError> {
    if supported >= image.feature_level {
        return Ok(());
    }
    Err(ApplyError::OutdatedNode {
        node,
        supported,
        level: image.feature_level,
    })
}

/// Whether an encoded Raft message only acknowledges what the leader sent.
///
/// Only these are accepted from a member that returns with an outdated release. It cannot vote or
/// register, but it receives the log up to the level change and exits there with an error. Isolated
/// completely, it would wait for a quorum forever.
pub fn is_acknowledgement(message: &[u8]) -> bool {
    Message::parse_from_bytes(message).is_ok_and(|message| {
        matches!(
            message.msg_type,
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse
        )
    })
}
