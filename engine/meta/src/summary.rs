//! Totals that an image keeps about its partitions, so that periodic work need not scan all of them.

use super::automatic_replication;
use super::cow::CowMap;
use super::image::{PartitionMeta, Topic};
use millrace_types::TopicId;
use millrace_types::node_id::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The partitions that are assigned to a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// Includes the replicas that reassignments add or remove.
    pub replicas: usize,
    /// Partitions whose preferred leader is this node.
    pub preferred: usize,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct PartitionSummary {
    /// Has no entry for a node without replicas.
    loads: Arc<BTreeMap<NodeId, NodeLoad>>,
    unsettled: CowMap<TopicId, Arc<Topic>>,
    growable: CowMap<TopicId, Arc<Topic>>,
}

/// Whether a partition is led by its preferred leader, has all replicas in the ISR, and is not being reassigned.
fn is_settled(p: &PartitionMeta) -> bool {
    p.replicas.first() == Some(&p.leader)
        && p.isr.len() == p.replicas.len()
        && p.reassignment.is_none()
}

impl PartitionSummary {
    pub fn load(&self, node: NodeId) -> NodeLoad {
        self.loads.get(&node).copied().unwrap_or_default()
    }

    /// The topics with a partition that is under-replicated, is being reassigned, or is not led by its preferred leader.
    pub fn unsettled_topics(&self) -> impl Iterator<Item = &Arc<Topic>> + '_ {
        self.unsettled.iter()
    }

    /// The topics that a larger cluster would add replicas to.
    pub(super) fn growable_topics(&self) -> impl Iterator<Item = &Arc<Topic>> + '_ {
        self.growable.iter()
    }

    /// Accounts for the creation, change or deletion of a topic.
    pub(super) fn replace(&mut self, old: Option<&Arc<Topic>>, new: Option<&Arc<Topic>>) {
        let [before, after] = [old, new].map(|t| t.map_or(&[][..], |t| &t.partitions[..]));
        for index in 0..before.len().max(after.len()) {
            let [from, to] = [before, after].map(|all| all.get(index).map(|p| &p.replicas));
            if from != to {
                self.count(to.map_or(&[], Vec::as_slice), 1);
                self.count(from.map_or(&[], Vec::as_slice), -1);
            }
        }
        let update = |list: &mut CowMap<TopicId, Arc<Topic>>, is_listed: fn(&Topic) -> bool| match (
            old, new,
        ) {
            (_, Some(new)) if is_listed(new) => drop(list.insert(new.clone())),
            (Some(old), _) => drop(list.remove(&old.id)),
            (None, _) => {}
        };
        update(&mut self.unsettled, |t| {
            !t.partitions.iter().all(is_settled)
        });
        update(&mut self.growable, automatic_replication::may_grow);
    }

    fn count(&mut self, replicas: &[NodeId], step: isize) {
        let loads = Arc::make_mut(&mut self.loads);
        for (position, node) in replicas.iter().enumerate() {
            let load = loads.entry(*node).or_default();
            load.replicas = load.replicas.wrapping_add_signed(step);
            if position == 0 {
                load.preferred = load.preferred.wrapping_add_signed(step);
            }
            if load.replicas == 0 {
                loads.remove(node);
            }
        }
    }
}
