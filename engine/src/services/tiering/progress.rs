//! Asks the leaders of all tiered partitions where their logs and their uploads end.

use super::Tiering;
use crate::replica::Role;
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_rt as rt;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const NODE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Progress {
    epoch: LeaderEpoch,
    pub log_end: Offset,
    /// Where the leader's manifest ends; 0 until the leader has read it.
    pub uploaded: Offset,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReadProgress {}

impl Rpc for ReadProgress {
    const NAME: &'static str = "tier-progress";
    type Response = Vec<(PartitionId, Progress)>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let mut node = Vec::new();
        for index in 0..shard.shards {
            let led = shard.invoke_on(index, |shard| async move { of_shard(&shard.tiering()) });
            node.extend(led.await.into_iter().flatten());
        }
        node
    }
}

fn of_shard(tiering: &Tiering) -> Vec<(PartitionId, Progress)> {
    let leaders = tiering.state().leaders.borrow();
    let serving = leaders
        .values()
        .filter(|leader| leader.is_current() && leader.replica.role() == Role::Leader);
    serving
        .map(|leader| {
            let progress = Progress {
                epoch: leader.epoch,
                log_end: leader.replica.log.log_end(),
                uploaded: leader
                    .verified
                    .borrow()
                    .as_ref()
                    .map_or(Offset::ZERO, |manifest| manifest.value.end),
            };
            (leader.replica.id, progress)
        })
        .collect()
}

/// Omits the partitions whose current leader has not responded. Needs feature level 6.
pub(super) async fn of_cluster(tiering: &Tiering) -> BTreeMap<PartitionId, Progress> {
    let (image, remote) = (tiering.shard.image(), tiering.shard.remote());
    let live = image.brokers.iter().filter(|node| image.is_alive(node.id));
    let calls = live.map(|node| remote.call_node_within(node.id, ReadProgress {}, NODE_TIMEOUT));
    let responses = rt::join_all(calls).await.into_iter().flatten();
    responses
        .flatten()
        .filter(|(id, progress)| {
            image
                .partition(*id)
                .is_some_and(|meta| meta.leader_epoch <= progress.epoch)
        })
        .collect()
}
