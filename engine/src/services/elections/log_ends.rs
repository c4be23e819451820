//! The RPC with which an election learns where the logs of its candidates end.

use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_meta::controller::SESSION_MS;
use millrace_meta::unclean_election::{LogEnd, UncleanElection};
use millrace_rt as rt;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// A node that stays silent for longer is about to be fenced.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(SESSION_MS);

/// Asks a node for the ends of its replicas, on whichever shards they are.
#[derive(Serialize, Deserialize)]
pub(super) struct LogEndsRequest {
    pub partitions: Vec<PartitionId>,
}

impl Rpc for LogEndsRequest {
    const NAME: &'static str = "log-ends";
    /// Omits the partitions of shards that are stopping.
    type Response = Vec<(PartitionId, LogEnd)>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let mut by_shard: BTreeMap<usize, Vec<PartitionId>> = BTreeMap::new();
        for id in self.partitions {
            by_shard.entry(shard.owner_of(id)).or_default().push(id);
        }
        let calls = by_shard.into_iter().map(|(owner, ids)| {
            shard.invoke_on(owner, move |owner| async move {
                let ends = ids.into_iter().map(|id| (id, log_end(&owner, id)));
                ends.collect::<Vec<_>>()
            })
        });
        let ends = rt::join_all(calls).await;
        ends.into_iter().flatten().flatten().collect()
    }
}

fn log_end(shard: &Rc<Shard>, id: PartitionId) -> LogEnd {
    // Any other shard would report an empty log.
    assert!(
        shard.owns(id),
        "log end of {id} requested from shard {}",
        shard.index
    );
    if shard.partitions().disk_failure().is_offline(id) {
        return LogEnd::OFFLINE;
    }
    let Some(partition) = shard.partitions().find(id) else {
        return LogEnd::EMPTY;
    };
    let corrupt_from = partition.log.corrupt_from();
    let end = partition.log.log_end();
    let intact_end = corrupt_from.map_or(end, |from| from.min(end));
    LogEnd {
        last_epoch: partition.log.epoch_at(intact_end - 1),
        intact_end,
        end,
    }
}

/// The responses by node and partition.
pub(crate) struct LogEnds(BTreeMap<(NodeId, PartitionId), LogEnd>);

impl LogEnds {
    /// Sends one request to each node that is a candidate in any of the elections.
    pub async fn collect(shard: &Rc<Shard>, elections: &[UncleanElection]) -> LogEnds {
        let mut by_node: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for election in elections {
            for (node, _) in &election.candidates {
                by_node.entry(*node).or_default().push(election.partition);
            }
        }
        let remote = shard.remote();
        let requests = by_node.iter().map(|(node, partitions)| {
            let partitions = partitions.clone();
            remote.call_node_within(*node, LogEndsRequest { partitions }, REQUEST_TIMEOUT)
        });
        let responses = rt::join_all(requests).await;
        let mut all = BTreeMap::new();
        for (node, response) in by_node.into_keys().zip(responses) {
            // The caller postpones the elections that lack an entry.
            let ends = response.unwrap_or_default();
            all.extend(ends.into_iter().map(|(id, end)| ((node, id), end)));
        }
        LogEnds(all)
    }

    /// The log end of each candidate, or `None` if any of them has not responded.
    pub fn of(&self, election: &UncleanElection) -> Option<Vec<LogEnd>> {
        let end = |node| self.0.get(&(node, election.partition)).copied();
        election
            .candidates
            .iter()
            .map(|(node, _)| end(*node))
            .collect()
    }
}
