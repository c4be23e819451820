//! The balancer: runs the planner on the controller whenever it has a cause, and proposes the planned reassignments.

use super::Operations;
use millrace_meta::operations::Operation;
use millrace_meta::planner::{self, Plan, PlanInputs};
use millrace_meta::{Command, Image, MetaError};
use millrace_rt::{self as rt, Mono};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long disk usage stays valid, and how soon a plan is made again although the metadata has not changed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Long enough for a full node to delete the replicas of the previous round and to report the free space.
const RELIEF_INTERVAL: Duration = Duration::from_secs(30);
/// How long a node is full or unresponsive before the replicas that it is receiving go elsewhere.
const REDIRECT_AFTER: Duration = Duration::from_secs(15);
/// The balancer pauses this many times as long as planning took, which limits its share of a core.
const PAUSE_FACTOR: u32 = 4;

/// Whether a reassignment in progress removes a replica from `node`.
fn has_outgoing(image: &Image, node: NodeId) -> bool {
    let mut partitions = image
        .summary()
        .unsettled_topics()
        .flat_map(|topic| &topic.partitions);
    partitions.any(|p| p.replicas.contains(&node) && !p.target().contains(&node))
}

impl Operations {
    pub(super) async fn run_balancer(self) {
        let mut inputs = PlanInputs::default();
        let (mut planned_version, mut refresh_at) = (0, rt::now());
        let mut relieve_at: BTreeMap<NodeId, Mono> = BTreeMap::new();
        let mut impaired_since: BTreeMap<NodeId, Mono> = BTreeMap::new();
        while !self.shard.stopping.get() {
            rt::sleep_until(rt::aligned_deadline(POLL_INTERVAL)).await;
            if !self.is_in_charge() {
                continue;
            }
            let (image, now) = (self.shard.image(), rt::now());
            inputs.planned.retain(|id, to| {
                image
                    .partition(*id)
                    .is_some_and(|p| p.reassignment.is_some() && p.target() == to)
            });
            inputs.full = self.shard.peer_board().disk_full_nodes();
            relieve_at.retain(|node, _| inputs.full.contains(node));
            for node in &inputs.full {
                if has_outgoing(&image, *node) {
                    relieve_at.insert(*node, now + RELIEF_INTERVAL);
                }
            }
            let is_due = |node: &NodeId| relieve_at.get(node).is_none_or(|at| now >= *at);
            inputs.relieves = inputs.full.iter().copied().filter(is_due).collect();
            let lacks_usage =
                |node: NodeId| image.is_alive(node) && !inputs.disks.contains_key(&node);
            let is_stale =
                now >= refresh_at || image.brokers.iter().any(|broker| lacks_usage(broker.id));
            if !is_stale && image.version == planned_version {
                continue;
            }
            if !planner::has_cause(&image, &inputs) {
                impaired_since.clear();
                inputs.failed.clear();
                continue;
            }
            if is_stale {
                self.refresh_disk_usage(&mut inputs).await;
                refresh_at = rt::now() + REFRESH_INTERVAL;
            }
            let (image, began) = (self.shard.image(), rt::now());
            planned_version = image.version;
            let since = |node: &NodeId| (*node, impaired_since.get(node).copied().unwrap_or(began));
            impaired_since = inputs.full.union(&inputs.unresponsive).map(since).collect();
            let stalled = impaired_since
                .iter()
                .filter(|(_, since)| began - **since >= REDIRECT_AFTER);
            inputs.stalled = stalled.map(|(node, _)| *node).collect();
            let plan = plan(image.clone(), inputs.clone()).await;
            let pause = (rt::now() - began) * PAUSE_FACTOR;
            let targets = plan
                .requests
                .iter()
                .filter_map(|r| Some((PartitionId::new(r.topic, r.index), r.replicas.clone()?)));
            inputs.planned.extend(targets);
            if let Err(error) = self.execute(&image, &inputs, plan).await {
                tracing::debug!(%error, "cannot start the planned reassignments; retrying");
            }
            rt::sleep(pause).await;
        }
    }

    async fn execute(
        &self,
        image: &Image,
        inputs: &PlanInputs,
        plan: Plan,
    ) -> Result<(), MetaError> {
        let operations = &image.operations;
        if plan.violates_racks && operations.rebalance.is_none() && operations.balancer.is_automatic
        {
            self.operate(Operation::StartRebalance).await?;
        }
        if !plan.requests.is_empty() {
            tracing::debug!(
                partitions = plan.requests.len(),
                "starting planned reassignments"
            );
            let partitions = plan.requests;
            // Planning takes time, during which an operator may have cancelled the cause.
            if self.shard.image().operations == image.operations || plan.violates_racks {
                self.propose(Command::Reassign { partitions }).await?;
            }
        } else if let Some(cause) = operations.rebalance.filter(|_| plan.is_balanced) {
            self.operate(Operation::EndRebalance { cause }).await?;
            let nodes = planner::nodes_without_room(image, inputs);
            if nodes.is_empty() {
                tracing::info!("the rebalance is complete");
            } else {
                tracing::warn!(
                    ?nodes,
                    "the rebalance has ended early: nodes lack the disk space for their share. Add space, then run `millrace cluster balance`"
                );
            }
        }
        Ok(())
    }
}

/// Plans on a helper thread, since it takes time in proportion to all partitions.
pub(super) async fn plan(image: Arc<Image>, inputs: PlanInputs) -> Plan {
    rt::blocking(move || planner::plan(&image, &inputs)).await
}
