//! Sends the controller's planned leader changes to the leaders, without delaying its failovers.

use crate::shard::Shard;
use millrace_meta::PartitionChange;
use millrace_rt::{self as rt, Class};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The changes that wait, by current leader. Each entry has a task with one request in flight.
#[derive(Default)]
pub(super) struct HandoverQueue(RefCell<BTreeMap<NodeId, BTreeMap<PartitionId, PartitionChange>>>);

impl HandoverQueue {
    pub fn add(self: &Rc<Self>, shard: &Rc<Shard>, change: PartitionChange) {
        let id = PartitionId::new(change.topic, change.index);
        let Some(leader) = shard.image().partition(id).map(|meta| meta.leader) else {
            return;
        };
        let has_task = self.0.borrow().contains_key(&leader);
        self.0
            .borrow_mut()
            .entry(leader)
            .or_default()
            .insert(id, change);
        if !has_task {
            rt::spawn(Class::Replication, self.clone().run(shard.clone(), leader));
        }
    }

    async fn run(self: Rc<Self>, shard: Rc<Shard>, leader: NodeId) {
        loop {
            let waiting = self.0.borrow_mut().get_mut(&leader).map(std::mem::take);
            let Some(changes) = waiting.filter(|changes| !changes.is_empty()) else {
                break;
            };
            if let Err(error) = shard
                .elections()
                .elect_clean(changes.into_values().collect())
                .await
            {
                tracing::debug!(node = %leader, %error, "cannot change leaders; retrying at the next scan");
            }
        }
        self.0.borrow_mut().remove(&leader);
    }
}
