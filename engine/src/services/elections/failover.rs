//! Makes a failover elect the ISR member with the longest log.
//!
//! Every member has the committed records, but only some may have those that were acknowledged with `acks=1`. The comparison is best
//! effort: a failover never waits long for it.

use super::Elections;
use super::log_ends::LogEndsRequest;
use millrace_meta::PartitionChange;
use millrace_meta::controller::Alternatives;
use millrace_rt as rt;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// The delay of a failover if a second node has failed unnoticed.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

impl Elections {
    /// Replaces each elected leader with the alternative that has the longest log, if that is known to be longer.
    pub(crate) async fn prefer_longest_logs(
        &self,
        changes: &mut [PartitionChange],
        alternatives: &Alternatives,
    ) {
        let id_of = |change: &PartitionChange| PartitionId::new(change.topic, change.index);
        let mut by_node: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for change in changes.iter() {
            if let Some(others) = alternatives.get(&id_of(change)) {
                for node in others.iter().map(|(node, _)| *node).chain([change.leader]) {
                    by_node.entry(node).or_default().push(id_of(change));
                }
            }
        }
        let remote = &self.shard.remote();
        let requests = by_node.into_iter().map(|(node, partitions)| async move {
            let request = LogEndsRequest { partitions };
            let ends = remote
                .call_node_within(node, request, REQUEST_TIMEOUT)
                .await;
            // A node that does not report is left out of the comparison.
            let ends = ends.unwrap_or_default();
            ends.into_iter().map(move |(id, end)| ((id, node), end))
        });
        let ends: BTreeMap<_, _> = rt::join_all(requests).await.into_iter().flatten().collect();
        let image = self.shard.image();
        for change in changes {
            let id = id_of(change);
            let Some(meta) = image.partition(id) else {
                continue;
            };
            for &(node, incarnation) in alternatives.get(&id).into_iter().flatten() {
                let both = ends.get(&(id, node)).zip(ends.get(&(id, change.leader)));
                if both.is_some_and(|(other, elected)| other > elected) {
                    change.leader = node;
                    // This node may have to verify its log against the failed members. The next scan removes them otherwise.
                    change.isr.clone_from(&meta.isr);
                    change.judged = vec![(node, incarnation)];
                }
            }
        }
    }
}
