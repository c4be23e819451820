//! Passes committed metadata between members that have no leader yet.
//!
//! After a restore from backups, the newest metadata may be an observer's, which no election can choose. Installing a committed snapshot
//! that is beyond the end of a member's log is safe regardless of its sender.

use super::image::Image;
use super::store::AppliedState;
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};

/// Encodes an offer of the committed state. It has no recipient.
pub(super) fn encode_offer(applied: &AppliedState) -> Vec<u8> {
    let mut message = Message::default();
    message.set_msg_type(MessageType::MsgSnapshot);
    message.set_snapshot(applied.to_snapshot());
    message
        .write_to_bytes()
        .expect("encoding to memory cannot fail")
}

pub(super) fn is_offer(message: &Message) -> bool {
    message.msg_type == MessageType::MsgSnapshot && message.to == raft::INVALID_ID
}

/// Whether `offered` knows the run of this node in which `own` ends, or a later one. Otherwise the cluster has already continued from
/// older backups, and the offer would undo its changes.
pub(super) fn continues(own: &Image, offered: &Image) -> bool {
    let peer = offered.broker(own.node_id).and_then(|b| b.peer.as_ref());
    offered.incarnation(own.node_id) == own.incarnation(own.node_id)
        || peer.and_then(|peer| peer.metadata_version) > Some(own.version)
}
