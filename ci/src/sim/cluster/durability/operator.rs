//! The operator's commands in a durability run.

use super::workload::Topic;
use super::{NODES_MAX, NODES_MIN, Run};
use crate::sim::cluster::admin::{self, departure};
use crate::sim::cluster::client::Client;
use crate::sim::cluster::nodes::machine;
use crate::sim::invariants::{Check, Violation};
use millrace_engine::api::{ClusterRequest, ClusterResponse};
use millrace_meta::operations::BalancerSettings;
use millrace_types::node_id::NodeId;
use millrace_wire::config_codes::{operation, resource};
use millrace_wire::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millrace_wire::elect_leaders::ElectLeadersRequest;
use millrace_wire::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use std::path::Path;

const ALTER_CONFIGS_VERSION: i16 = 1;
const DELETE_RECORDS_VERSION: i16 = 1;
const ELECT_LEADERS_VERSION: i16 = 1;

#[derive(Clone, Copy, Debug)]
pub enum ElectionType {
    Preferred = 0,
    Unclean = 1,
}

fn failed(why: impl ToString) -> Violation {
    Violation::new("a valid operation succeeds", why.to_string())
}

impl Run {
    pub(super) async fn request(
        &self,
        request: ClusterRequest,
    ) -> Result<ClusterResponse, Violation> {
        let response = admin::manage(&self.cluster, &request).await;
        tracing::info!(?request, ?response, "run: cluster request");
        response.map_err(failed)
    }

    pub(super) async fn configure(&self, settings: BalancerSettings) -> Check {
        self.request(ClusterRequest::Configure(settings))
            .await
            .map(drop)
    }

    /// Runs a command that must lose nothing. The node `slow` has slow links.
    pub(super) async fn planned_operation(&mut self, topic: &Topic, slow: NodeId) -> Check {
        let node = self.rng.pick(&self.partition(topic).replicas);
        let nodes = self.cluster.nodes().len();
        match self.rng.below(8) {
            0 if nodes < NODES_MAX => {
                self.add_node().await?;
            }
            1 if nodes > NODES_MIN => {
                let departure = departure(false, None);
                self.request(ClusterRequest::Depart { node, departure })
                    .await?;
                self.pause(0, 3_000).await;
                self.request(ClusterRequest::CancelDeparture { node })
                    .await?;
            }
            2 => {
                self.begin_removal(node).await?;
                self.await_removal(node, slow).await?;
                self.retire(node).await?;
            }
            3 => {
                let request = ClusterRequest::MayStop {
                    node,
                    takes_permit: true,
                };
                if matches!(self.request(request).await?, ClusterResponse::Stop(v) if v.may_stop())
                {
                    self.stop(&[node]).await?;
                    self.start_all().await?;
                }
            }
            4 => {
                self.reassign(topic).await;
                self.pause(0, 500).await;
                self.request(ClusterRequest::CancelReassignments).await?;
                self.request(ClusterRequest::Rebalance).await?;
            }
            _ => {
                self.reassign(topic).await;
                self.pause(0, 1_500).await;
                self.elect(ElectionType::Preferred).await;
            }
        }
        Ok(())
    }

    fn any_running_node(&mut self) -> Option<NodeId> {
        let nodes = self.shuffled(self.cluster.nodes());
        nodes.into_iter().find(|node| self.cluster.is_up(*node))
    }

    /// Requests one to three random replicas. A fault may make the request fail.
    pub(super) async fn reassign(&mut self, topic: &Topic) {
        let mut to = self.shuffled(self.cluster.nodes());
        to.truncate(self.rng.between(1, 3) as usize);
        if let Some(via) = self.any_running_node() {
            let code = admin::reassign_via(via, topic.name, 0, Some(&to)).await;
            tracing::info!(topic = topic.name, ?to, code, "run: reassignment");
        }
    }

    /// Requests elections for all partitions. A fault may make the request fail.
    pub(super) async fn elect(&mut self, election: ElectionType) {
        let request = ElectLeadersRequest {
            election_type: election as i8,
            topic_partitions: None,
            timeout_ms: 800,
        };
        if let Some(via) = self.any_running_node() {
            let response = Client::default()
                .call(via, &request, ELECT_LEADERS_VERSION)
                .await;
            tracing::info!(
                ?election,
                has_response = response.is_ok(),
                "run: ElectLeaders"
            );
        }
    }

    /// Deletes up to half of the log.
    pub(super) async fn delete_records(&mut self, topic: &Topic) {
        let mut client = Client::of(topic.name);
        let Some(end) = client.latest(0).await else {
            return;
        };
        let offset = self.rng.between(0, end as u64 / 2) as i64;
        topic
            .ledger
            .borrow_mut()
            .write_off(|_, entry| entry.offset < offset);
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: topic.name.into(),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: 0,
                    offset,
                }],
            }],
            timeout_ms: 500,
        };
        let response = client
            .call_leader(0, &request, DELETE_RECORDS_VERSION)
            .await;
        tracing::info!(
            topic = topic.name,
            offset,
            has_response = response.is_some(),
            "run: DeleteRecords"
        );
    }

    /// Gives up the copies of records that the logs have lost.
    pub(super) async fn delete_spares(&self) -> Check {
        for topic in &self.topics {
            topic
                .ledger
                .borrow_mut()
                .write_off(|_, entry| !entry.must_be_served);
        }
        self.request(ClusterRequest::DeleteSpares).await.map(drop)
    }

    async fn add_node(&mut self) -> Result<NodeId, Violation> {
        let node = NodeId(self.machines.all.last().expect("nodes have run").0 + 1);
        self.cluster.add(node, &self.cluster.nodes());
        self.start(&[node]).await?;
        Ok(node)
    }

    /// Begins to remove a node, or to replace it by a new one.
    pub(super) async fn begin_removal(&mut self, node: NodeId) -> Check {
        let nodes = self.cluster.nodes().len();
        let is_replaced = nodes == NODES_MIN || nodes < NODES_MAX && self.rng.one_in(4);
        let successor = if is_replaced {
            Some(self.add_node().await?)
        } else {
            None
        };
        let departure = departure(true, successor);
        self.request(ClusterRequest::Depart { node, departure })
            .await
            .map(drop)
    }

    /// A removal may wait for a suspect, provided that it says so. The operator then repairs that node's links.
    async fn await_removal(&self, node: NodeId, slow: NodeId) -> Check {
        let suspect = format!("node {slow} is unfit");
        let is_suspect_named = async || {
            let progress = admin::progress(&self.cluster).await.unwrap_or_default();
            let mut stalled = progress.departures.iter().flat_map(|d| &d.stalled);
            stalled.any(|stalled| {
                stalled.reason.contains(&suspect)
                    || stalled.reason.contains("could take it are unfit")
            })
        };
        let is_removed = async || self.is_removed(node);
        let result = self.until("a removal does not complete", is_removed).await;
        if result.is_ok() || !is_suspect_named().await {
            return result;
        }
        self.heal_links(slow);
        self.until("a removal does not complete after a repair", is_removed)
            .await
    }

    fn is_removed(&self, node: NodeId) -> bool {
        self.cluster
            .newest_image()
            .operations
            .removed
            .contains(&node)
    }

    /// One round of `remove --accept-data-loss`. Returns whether the node is removed.
    pub(super) async fn accept_data_loss(&self, node: NodeId) -> bool {
        self.request(ClusterRequest::AcceptDataLoss { node })
            .await
            .is_ok()
            && self.is_removed(node)
    }

    pub(super) async fn complete_forced_removal(&mut self, node: NodeId) -> Check {
        self.until("a forced removal does not complete", async || {
            self.unblock_leaders(node).await;
            self.accept_data_loss(node).await
        })
        .await?;
        self.retire(node).await
    }

    /// A restarted leader waits for a dead member of a minimal ISR, even with `--accept-data-loss`. Its warning says to lower
    /// `min.insync.replicas`.
    async fn unblock_leaders(&self, dead: NodeId) {
        for topic in &self.topics {
            let partition = self.partition(topic);
            let may_wait = self.cluster.is_up(partition.leader) && partition.isr.contains(&dead);
            let mut client = Client::of(topic.name);
            if !may_wait || client.latest(0).await.is_some() {
                continue;
            }
            let request = IncrementalAlterConfigsRequest {
                resources: vec![AlterConfigsResource {
                    resource_type: resource::TOPIC,
                    resource_name: topic.name.into(),
                    configs: vec![AlterableConfig {
                        name: "min.insync.replicas".into(),
                        config_operation: operation::SET,
                        value: Some("1".into()),
                    }],
                }],
                validate_only: false,
            };
            let response = client
                .call(partition.leader, &request, ALTER_CONFIGS_VERSION)
                .await;
            tracing::info!(
                topic = topic.name,
                has_response = response.is_ok(),
                "run: lowering min.insync.replicas"
            );
        }
    }

    async fn retire(&mut self, node: NodeId) -> Check {
        self.stop(&[node]).await?;
        self.cluster.remove(node);
        self.cluster.replace_seed(node);
        Ok(())
    }

    /// Runs `cluster recover --write` on the stopped survivor with the most recent metadata, and returns that node.
    pub(super) async fn recover_quorum(&self, survivors: &[NodeId]) -> Result<NodeId, Violation> {
        let (sim, dir) = (&self.cluster.sim, Path::new("/data"));
        let mut found = Vec::new();
        for node in survivors {
            let read = sim
                .spawn_on(machine(*node), millrace_meta::offline::read(dir))
                .outcome()
                .await;
            found.extend(read.expect("the machine runs").map_err(failed)?);
        }
        let newest = found
            .into_iter()
            .max_by_key(|stored| (stored.term, stored.image.version));
        let newest = newest.ok_or_else(|| failed("no survivor has metadata"))?;
        let node = newest.node_id;
        tracing::info!(%node, "run: recovering the quorum");
        let writing = async move { millrace_meta::quorum_recovery::recover(dir, &newest).await };
        let written = sim.spawn_on(machine(node), writing).outcome().await;
        written.expect("the machine runs").map_err(failed)?;
        Ok(node)
    }
}
