//! Applies `LoseReplicas`: a node that has lost one of several data directories leaves the ISRs of the affected partitions.

use super::apply_error::ApplyError;
use super::command::{Command, LostReplicas, Outcome};
use super::image::Image;
use super::joining::remove_from_isrs;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The command with which the node of `image` reports the loss of its replicas of `partitions`.
pub fn command(
    image: &Image,
    partitions: &BTreeSet<PartitionId>,
    accepts_data_loss: bool,
) -> Command {
    let mut topics: Vec<LostReplicas> = Vec::new();
    for id in partitions {
        match topics.last_mut() {
            Some(last) if last.topic == id.topic => last.indexes.push(id.index),
            Some(_) | None => topics.push(LostReplicas {
                topic: id.topic,
                indexes: vec![id.index],
            }),
        }
    }
    Command::LoseReplicas {
        node: image.node_id,
        incarnation: image.incarnation(image.node_id),
        topics,
        accepts_data_loss,
    }
}

pub(super) fn apply(
    image: &mut Image,
    node: NodeId,
    incarnation: Option<u64>,
    topics: &[LostReplicas],
    accepts_data_loss: bool,
) -> Result<Outcome, ApplyError> {
    // A delayed duplicate must not affect the node once it has registered again.
    if image.incarnation(node) != incarnation {
        return Err(ApplyError::MemberChanged(node));
    }
    let mut lost: BTreeSet<PartitionId> = BTreeSet::new();
    for replicas in topics {
        lost.extend(
            replicas
                .indexes
                .iter()
                .map(|index| PartitionId::new(replicas.topic, *index)),
        );
    }
    remove_from_isrs(image, node, accepts_data_loss, |id| lost.contains(&id))?;
    // A leader may still propose an ISR expansion, or the controller an election, for the incarnation that had the records. With an
    // incarnation that no process has, all such changes are ignored until the node registers.
    let broker = Arc::make_mut(&mut image.brokers)
        .iter_mut()
        .find(|broker| broker.id == node);
    if let Some(peer) = broker.and_then(|broker| broker.peer.as_mut()) {
        peer.incarnation = peer.incarnation.wrapping_add(1);
        peer.away = true;
    }
    Ok(Outcome::Done)
}
