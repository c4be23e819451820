//! Planned elections, which replace a live leader: has that leader [hand over](crate::services::replication::handover).

use super::{BATCH_PARTITIONS_MAX, Elections};
use crate::services::remote::Rpc;
use crate::services::replication::handover::{HANDOVER_TIMEOUT, Handover, hand_over};
use crate::shard::Shard;
use millrace_meta::{Command, MetaError, PartitionChange, limits};
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, PartitionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Serialize, Deserialize)]
pub(super) struct HandoverRequest {
    handovers: Vec<Handover>,
}

impl Rpc for HandoverRequest {
    const NAME: &'static str = "hand-over";
    type Response = Result<(), String>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let mut by_shard: BTreeMap<usize, Vec<Handover>> = BTreeMap::new();
        for handover in self.handovers {
            by_shard
                .entry(shard.owner_of(handover.partition))
                .or_default()
                .push(handover);
        }
        let calls = by_shard.into_iter().map(|(owner, handovers)| {
            shard.invoke_on(owner, move |owner| hand_over(owner, handovers))
        });
        let outcome: Result<(), MetaError> =
            rt::join_all(calls).await.into_iter().flatten().collect();
        outcome.map_err(|error| error.to_string())
    }
}

impl Elections {
    /// Elects the ISR members that `changes` name, without losing acknowledged records. The image shows afterwards which of them
    /// lead: a live leader stays if it does not respond, or if its successor does not catch up in time. Stale changes are ignored.
    ///
    /// # Errors
    /// The metadata quorum is unavailable. Some of the elections may have taken effect.
    pub async fn elect_clean(&self, changes: Vec<PartitionChange>) -> Result<(), MetaError> {
        let image = self.shard.image();
        let mut by_leader: BTreeMap<NodeId, Vec<(LeaderEpoch, PartitionChange)>> = BTreeMap::new();
        for change in changes {
            let meta = image.partition(PartitionId::new(change.topic, change.index));
            if let Some(meta) = meta.filter(|meta| meta.version == change.version) {
                by_leader
                    .entry(meta.leader)
                    .or_default()
                    .push((meta.leader_epoch, change));
            }
        }
        if by_leader.is_empty() {
            return Ok(());
        }
        let replace = |(leader, changes): (NodeId, Vec<_>)| async move {
            for batch in changes.chunks(BATCH_PARTITIONS_MAX) {
                self.replace_leader(leader, batch).await?;
            }
            Ok::<(), MetaError>(())
        };
        let outcomes = rt::join_all(by_leader.into_iter().map(replace)).await;
        outcomes.into_iter().collect::<Result<(), _>>()?;
        self.shard
            .metadata()
            .catch_up(limits::LEADER_PATIENCE)
            .await
    }

    async fn replace_leader(
        &self,
        leader: NodeId,
        changes: &[(LeaderEpoch, PartitionChange)],
    ) -> Result<(), MetaError> {
        if leader != NodeId::NONE && self.shard.image().is_alive(leader) {
            let handovers = changes.iter().map(|(epoch, change)| Handover {
                partition: PartitionId::new(change.topic, change.index),
                epoch: *epoch,
                successor: change.leader,
            });
            let (remote, handovers) = (self.shard.remote(), handovers.collect());
            let request = HandoverRequest { handovers };
            match remote
                .call_node_within(leader, request, HANDOVER_TIMEOUT)
                .await
            {
                Ok(Ok(())) => return Ok(()),
                // The leader may have no room for metadata either. It would reject writes for as long as it leads.
                _ if self.shard.peer_board().is_disk_full(leader) => {
                    tracing::warn!(
                        node = %leader,
                        "replacing a leader whose disk is full and that cannot hand over"
                    );
                }
                Ok(Err(error)) => {
                    log_postponed(leader, &error);
                    return Ok(());
                }
                Err(error) => {
                    log_postponed(leader, &error.to_string());
                    return Ok(());
                }
            }
        }
        let partitions = changes.iter().map(|(_, change)| change.clone()).collect();
        let command = Command::ChangePartitions {
            nodes: Vec::new(),
            partitions,
        };
        self.shard.metadata().propose(command).await.map(|_| ())
    }
}

fn log_postponed(node: NodeId, error: &str) {
    tracing::info!(
        %node,
        error,
        "leader changes postponed: the leader did not hand over"
    );
}
