//! The leader's part of a reassignment: proposes its completion once the target replicas are in sync.
//!
//! ISR membership is not enough. A member counts only while it replicates from this leader and has been seen with every committed record.

use crate::replica::{Replica, Role};
use crate::shard::Shard;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::reassignment::Completion;
use millrace_meta::{Command, Image};
use millrace_types::node_id::NodeId;
use std::rc::Rc;

/// The most completions in one metadata command.
const COMPLETIONS_MAX: usize = 5_000;

pub(super) fn leads_reassignment(replica: &Replica) -> bool {
    replica.role() == Role::Leader
        && replica
            .assignment
            .meta()
            .is_some_and(|meta| meta.reassignment.is_some())
}

fn completion(image: &Image, replica: &Replica) -> Option<Completion> {
    let (topic, meta) = (replica.assignment.topic(), replica.assignment.meta()?);
    let reassignment = meta.reassignment.as_ref()?;
    let stays = reassignment.to.contains(&replica.node());
    if replica.role() != Role::Leader || !stays || replica.log.corrupt_from().is_some() {
        return None;
    }
    let incarnation = |node: NodeId| {
        let is_trusted = InjectedBug::CompletionTrustsIsr.is_active() && meta.isr.contains(&node);
        if node == replica.node() || is_trusted {
            return image.incarnation(node);
        }
        let seen = replica.isr().caught_up_incarnation(node);
        seen.filter(|seen| image.is_alive(node) && image.incarnation(node) == Some(*seen))
    };
    let targets = reassignment.to.iter();
    let in_sync: Vec<(NodeId, u64)> = targets
        .filter_map(|node| Some((*node, incarnation(*node)?)))
        .collect();
    let nodes: Vec<NodeId> = in_sync.iter().map(|(node, _)| *node).collect();
    reassignment
        .is_satisfied(&topic, &meta.isr, &nodes)
        .then_some(Completion {
            topic: replica.id.topic,
            index: replica.id.index,
            version: meta.version,
            in_sync,
        })
}

/// Proposes the completions that are due among `replicas`. Returns whether this shard leads any reassignment.
pub(super) async fn complete_reassignments(
    shard: &Rc<Shard>,
    mut replicas: Vec<Rc<Replica>>,
) -> bool {
    replicas.retain(|replica| leads_reassignment(replica));
    if replicas.is_empty() {
        return false;
    }
    let image = shard.image();
    let due = replicas
        .iter()
        .filter_map(|replica| completion(&image, replica));
    let partitions: Vec<Completion> = due.take(COMPLETIONS_MAX).collect();
    if !partitions.is_empty() {
        let command = Command::CompleteReassignments { partitions };
        if let Err(error) = shard.metadata().propose(command).await {
            tracing::debug!(%error, "cannot complete reassignments; retrying");
        }
    }
    true
}
