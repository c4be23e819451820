//! Owns replicas that are not sound: damaged ones leave the in-sync replicas and are copied again, and leaders that returned from a start
//! make way for nodes that have more.
//! Does not know how damage is found, or how logs are compared.
//! Invariant: nothing is given up that no other node in sync has.

use super::in_sync::change;
use super::Replication;
use crate::log::cut::Reason;
use crate::log::Partition;
use crate::meta::{Image, PartitionChange};
use crate::replica::Role;
use crate::rt::{self, Class};
use crate::types::Offset;
use std::rc::Rc;
use std::time::Duration;

/// Pause after a failure.
const AGAIN: Duration = Duration::from_secs(1);

impl Replication {
    /// Looks at all replicas. Returns the changes that some of them need, and begins to copy what was given up.
    pub(super) fn care(&self) -> Vec<PartitionChange> {
        let image = self.shard.image();
        let mut changes = Vec::new();
        for partition in self.shard.partitions().all() {
            if let Some(ahead) = partition.settle(|node| image.is_alive(node)) {
                tracing::warn!(partition = %partition.dir.display(), node = ahead.0, "another replica has more records, and leads from here on");
                changes.extend(succession(&partition, ahead));
                continue;
            }
            let Some(from) = partition.damaged_from() else {
                continue;
            };
            if partition.is_in_sync(image.node_id) {
                changes.extend(resignation(&image, &partition));
            } else if matches!(partition.role(), Role::Follower { .. }) {
                let copying = self.clone().copy_again(partition, from);
                rt::spawn(Class::Replication, copying);
            }
        }
        changes
    }

    async fn copy_again(self, partition: Rc<Partition>, from: Offset) {
        let to = from.max(partition.log.borrow().log_start);
        tracing::warn!(partition = %partition.dir.display(), from = %to, "this replica is damaged, and is copied again from its leader");
        if let Err(error) = self.shorten(&partition, to, Reason::GivenUp).await {
            tracing::error!(partition = %partition.dir.display(), %error, "a damaged replica cannot be replaced; it is tried again");
            partition.suspend();
            rt::sleep(AGAIN).await;
            partition.resume();
        }
    }
}

/// Has another node lead.
fn succession(partition: &Partition, next: (i32, u64)) -> Option<PartitionChange> {
    let change = change(partition, |_| {})?;
    Some(PartitionChange {
        leader: next.0,
        judged: vec![next],
        ..change
    })
}

/// Leaves a partition to the others in sync, if one of them is alive.
fn resignation(image: &Image, partition: &Partition) -> Option<PartitionChange> {
    let us = image.node_id;
    let change = change(partition, |isr| isr.retain(|node| *node != us))?;
    let heir = change.isr.iter().find(|node| image.is_alive(**node))?;
    let peer = image.broker(*heir)?.peer.as_ref()?;
    let judged = vec![(*heir, peer.incarnation)];
    tracing::warn!(partition = %partition.dir.display(), "this replica is damaged, and is not in sync any more");
    let leader = match change.leader == us {
        true => *heir,
        false => change.leader,
    };
    Some(PartitionChange {
        leader,
        judged,
        ..change
    })
}
