//! Describes a partition's ISR for the [policy](millrace_meta::isr_policy) as this shard sees it, and turns the decision into a change.

use super::isr::isr_change;
use super::lag::FollowerLag;
use crate::replica::{Replica, Role};
use crate::shard::Shard;
use crate::shard::fitness_board::Assessment;
use millrace_meta::isr_policy::{Decider, Decision, Fault, IsrView, Member, decide};
use millrace_meta::{Image, PartitionChange};
use millrace_types::node_id::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The state of the nodes during one tick of ISR maintenance.
pub(super) struct Evidence {
    image: Arc<Image>,
    assessment: Arc<Assessment>,
    disk_full: BTreeSet<NodeId>,
}

/// The number of partitions by removed node and its fault, and the first of them.
#[derive(Default)]
pub(super) struct RemovalLog(BTreeMap<(NodeId, Fault), (usize, String)>);

impl RemovalLog {
    fn add(&mut self, image: &Image, replica: &Replica, removal: (NodeId, Fault)) {
        self.0
            .entry(removal)
            .or_insert_with(|| (0, image.partition_name(replica.id)))
            .0 += 1;
    }

    pub fn write(self) {
        for ((node, fault), (partitions, first)) in self.0 {
            if fault == Fault::Fenced {
                tracing::info!(
                    node = node.0,
                    partitions,
                    first,
                    "removing a replica from the ISR: {fault}"
                );
            } else {
                tracing::warn!(
                    node = node.0,
                    partitions,
                    first,
                    "removing a replica from the ISR: {fault}"
                );
            }
        }
    }
}

impl Evidence {
    pub fn collect(shard: &Shard) -> Evidence {
        Evidence {
            image: shard.image(),
            assessment: shard.peer_board().fitness.assessment(),
            disk_full: shard.peer_board().disk_full_nodes(),
        }
    }

    pub fn has_faults(&self) -> bool {
        self.assessment.cluster.has_faults()
            || self
                .image
                .brokers
                .iter()
                .any(|broker| !self.image.is_alive(broker.id))
    }

    fn member(&self, replica: &Replica, node: NodeId) -> Member {
        let fitness = &self.assessment.cluster;
        let fenced = (!self.image.is_alive(node)).then_some(Fault::Fenced);
        let progress = replica.isr().progress();
        let follower = progress.followers().find(|(other, _)| *other == node);
        Member {
            node,
            fault: fenced
                .max(fitness.fault(node, replica.id))
                .max(fitness.link_fault(node, replica.node())),
            is_disk_full: self.disk_full.contains(&node),
            log_end: follower.map(|(_, end)| end),
            ..Member::default()
        }
    }

    /// `reported` is a fault that a replica has found in its own log or disk. `candidate` is described as if it had joined.
    fn view(
        &self,
        replica: &Replica,
        lag: &FollowerLag,
        reported: Option<(NodeId, Fault)>,
        candidate: Option<NodeId>,
    ) -> Option<IsrView> {
        let meta = replica.assignment.meta()?;
        let members = meta
            .replicas
            .iter()
            .copied()
            .filter(|node| meta.is_in_isr(*node))
            .map(|node| {
                let member = self.member(replica, node);
                let reported = reported
                    .filter(|(other, _)| *other == node)
                    .map(|(_, fault)| fault);
                Member {
                    fault: member.fault.max(lag.fault(replica, node)).max(reported),
                    is_behind: lag.is_behind(replica, node),
                    ..member
                }
            });
        let candidate = candidate.map(|node| self.member(replica, node));
        let mut members = Vec::from_iter(members.chain(candidate));
        if let Some(reassignment) = &meta.reassignment {
            let is_member = |node: NodeId| members.iter().any(|member| member.node == node);
            if reassignment.to.contains(&meta.leader) && reassignment.adding().all(is_member) {
                for member in &mut members {
                    member.is_outgoing = !reassignment.to.contains(&member.node);
                }
            }
        }
        Some(IsrView {
            leader: meta.leader_node(),
            min_isr: replica.assignment.min_isr(),
            members,
        })
    }

    /// Whether a follower may join the ISR once it has caught up.
    pub fn admits(&self, leader: &Replica, lag: &FollowerLag, node: NodeId) -> bool {
        // A node that is shutting down is fenced while it still replicates.
        self.image.is_alive(node)
            && self
                .view(leader, lag, None, Some(node))
                .is_some_and(|view| {
                    !decide(&view, Decider::Leader { is_waiting: false }).removes(node)
                })
    }

    /// The change that removes the members which have to leave the ISR, if this replica may propose one.
    pub fn isr_shrink(
        &self,
        replica: &Replica,
        lag: &FollowerLag,
        reported: Option<(NodeId, Fault)>,
        log: &mut RemovalLog,
    ) -> Option<PartitionChange> {
        let local = replica.node();
        let decider = if reported.is_some_and(|(node, _)| node == local) {
            Decider::Replica(local)
        } else if replica.check_leader().is_ok() {
            Decider::Leader {
                is_waiting: lag.is_leader_waiting(replica)
                    || replica.role() != Role::Leader
                    || replica.log.is_offline(),
            }
        } else {
            return None;
        };
        let decision = decide(&self.view(replica, lag, reported, None)?, decider);
        match &decision {
            Decision::Keep => None,
            Decision::Shrink(removals) => {
                removals
                    .iter()
                    .for_each(|removal| log.add(&self.image, replica, *removal));
                isr_change(replica, |isr| isr.retain(|node| !decision.removes(*node)))
            }
            &Decision::Leave { successor, fault } => {
                let mut change = isr_change(replica, |isr| isr.retain(|node| *node != local))?;
                change.judged = vec![(successor, self.image.incarnation(successor)?)];
                if change.leader == local {
                    change.leader = successor;
                }
                log.add(&self.image, replica, (local, fault));
                Some(change)
            }
            Decision::Elect { .. } | Decision::HandOver { .. } | Decision::AwaitLeader(_) => {
                unreachable!("only the controller decides {decision:?}")
            }
        }
    }
}
