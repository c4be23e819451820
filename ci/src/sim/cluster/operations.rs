//! The operations of a simulation run: reassignments, new, drained, removed and replaced nodes, rack failures and an upgrade.
//!
//! An operation only starts here. The run injects its faults while the cluster works on it.

use super::admin::{self, departure};
use super::faults::FaultInjector;
use super::nodes::{ADDRESSES, Cluster, NODES, machine};
use crate::sim::invariants::{Check, Violation, liveness};
use millrace_engine::api::{ClusterRequest, ClusterResponse};
use millrace_meta::operations::Departure;
use millrace_meta::{FeatureLevel, Image, QuorumRole};
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use std::cell::Cell;
use std::time::Duration;

const RACKS: i32 = 3;
const REPLICAS: usize = 3;
const NODES_MAX: usize = 5;
/// Clients bootstrap from [`ADDRESSES`], so this many of those nodes stay.
const BOOTSTRAP_NODES_MIN: usize = 2;
const OLD_LEVELS: [FeatureLevel; 3] = [FeatureLevel::V0, FeatureLevel::V1, FeatureLevel::V2];

pub struct Operator {
    cluster: Cluster,
    needs_upgrade: Cell<bool>,
    next_node: Cell<i32>,
}

fn failed(why: String) -> Violation {
    Violation::new("a valid operation succeeds", why)
}

fn is_reassigning(image: &Image) -> bool {
    image
        .topics()
        .flat_map(|topic| &topic.partitions)
        .any(|p| p.reassignment.is_some())
}

impl Operator {
    /// Chooses the racks and the release of a cluster that has not started.
    pub fn new(cluster: &Cluster) -> Operator {
        let this = Operator {
            cluster: cluster.clone(),
            needs_upgrade: Cell::new(cluster.sim.random().is_multiple_of(4)),
            next_node: Cell::new(NODES.len() as i32 + 1),
        };
        if this.below(2) == 0 {
            cluster.set_racks(RACKS);
        }
        if this.needs_upgrade.get() {
            let level = this.any(&OLD_LEVELS);
            NODES
                .into_iter()
                .for_each(|node| cluster.limit_feature_level(node, level));
        }
        this
    }

    fn below(&self, n: usize) -> usize {
        self.cluster.sim.random() as usize % n
    }

    fn any<T: Clone>(&self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    /// Starts, redirects or cancels the reassignment of a random partition. Faults may make the request fail.
    pub async fn reassign_one(&self) {
        rt::sleep(Duration::from_millis(self.below(1_200) as u64)).await;
        let Some(image) = self.cluster.images().pop() else {
            return;
        };
        let topics: Vec<_> = image.topics().cloned().collect();
        let mut nodes = self.staying(&image);
        if nodes.len() < REPLICAS || topics.is_empty() {
            return;
        }
        let topic = self.any(&topics);
        let (via, index) = (self.any(&nodes), self.below(topic.partitions.len()) as i32);
        let count = (REPLICAS + usize::from(self.below(4) == 0)).min(nodes.len());
        let to: Vec<NodeId> = (0..count)
            .map(|_| nodes.swap_remove(self.below(nodes.len())))
            .collect();
        let code = admin::reassign_via(via, &topic.name, index, Some(&to)).await;
        tracing::info!(
            topic = topic.name,
            index,
            ?to,
            code,
            "requested a reassignment"
        );
        if self.below(3) == 0 {
            rt::sleep(Duration::from_millis(self.below(150) as u64)).await;
            let original = &topic.partitions[index as usize].replicas;
            admin::reassign_via(
                via,
                &topic.name,
                index,
                [None, Some(&original[..])][self.below(2)],
            )
            .await;
        }
    }

    fn staying(&self, image: &Image) -> Vec<NodeId> {
        let nodes = image.brokers.iter().map(|broker| broker.id);
        nodes
            .filter(|node| !image.operations.is_departing(*node))
            .collect()
    }

    /// Starts one operation.
    pub async fn start_one(&self, faults: &FaultInjector<'_>) -> Check {
        if self.needs_upgrade.replace(false) {
            self.upgrade().await?;
        }
        self.await_departures().await?;
        let image = self.cluster.newest_image();
        let staying = self.staying(&image);
        let bootstraps = |node: &NodeId| {
            staying
                .iter()
                .filter(|n| *n != node && ADDRESSES.contains(n))
                .count()
                >= BOOTSTRAP_NODES_MIN
        };
        let removable: Vec<NodeId> = staying.iter().copied().filter(bootstraps).collect();
        let (node, has_surplus) = (self.any(&removable), staying.len() > REPLICAS);
        let kind = self.below(8);
        tracing::info!(kind, %node, "an operation begins");
        match kind {
            0 if has_surplus => self.depart(node, departure(false, None)).await,
            1 | 2 if has_surplus => self.depart(node, departure(true, None)).await,
            3 => {
                let successor = self.add_node().await?;
                self.depart(node, departure(true, Some(successor))).await
            }
            4 => {
                let successor = self.add_node().await?;
                self.await_redundancy().await?;
                self.cluster.remove(node);
                self.depart(node, departure(true, Some(successor))).await?;
                // A fault on top of the lost node could cost the quorum for good.
                self.await_departures().await?;
                self.await_redundancy().await
            }
            5 if self.cluster.rack(node).is_some() => {
                let rack = self
                    .cluster
                    .nodes()
                    .into_iter()
                    .filter(|other| self.cluster.rack(*other) == self.cluster.rack(node));
                rack.for_each(|node| faults.kill(node));
                rt::sleep(Duration::from_millis(self.below(8_000) as u64)).await;
                self.cluster.start_all().await.map_err(failed)
            }
            6 => self.restart_with_permit(node).await,
            _ if staying.len() < NODES_MAX => self.add_node().await.map(drop),
            _ => self.request(ClusterRequest::Rebalance).await,
        }
    }

    async fn request(&self, request: ClusterRequest) -> Check {
        admin::manage(&self.cluster, &request)
            .await
            .map(drop)
            .map_err(failed)
    }

    async fn depart(&self, node: NodeId, departure: Departure) -> Check {
        // Some partitions have four replicas.
        let departure = Departure {
            allows_fewer_replicas: true,
            ..departure
        };
        self.request(ClusterRequest::Depart { node, departure })
            .await
    }

    async fn add_node(&self) -> Result<NodeId, Violation> {
        let node = NodeId(self.next_node.replace(self.next_node.get() + 1));
        self.cluster.add(node, &self.cluster.nodes());
        self.cluster.start_all().await.map_err(failed)?;
        Ok(node)
    }

    async fn upgrade(&self) -> Check {
        for node in NODES {
            self.cluster.stop(node).await.map_err(failed)?;
            self.cluster.limit_feature_level(node, FeatureLevel::LATEST);
            self.cluster.start_all().await.map_err(failed)?;
            self.await_redundancy().await?;
        }
        let upgrades = self.cluster.broker(NODES[0]).upgrades;
        let raising = async move { upgrades.raise(FeatureLevel::LATEST, &[], false).await };
        let raised = self
            .cluster
            .sim
            .spawn_on(machine(NODES[0]), raising)
            .outcome()
            .await;
        raised
            .expect("the node runs")
            .map_err(|error| failed(error.to_string()))
    }

    async fn restart_with_permit(&self, node: NodeId) -> Check {
        let request = ClusterRequest::MayStop {
            node,
            takes_permit: true,
        };
        let verdict = admin::manage(&self.cluster, &request)
            .await
            .map_err(failed)?;
        if matches!(verdict, ClusterResponse::Stop(verdict) if verdict.may_stop()) {
            self.cluster.stop(node).await.map_err(failed)?;
        }
        self.cluster.start_all().await.map_err(failed)
    }

    async fn until(&self, what: &str, is_done: impl Fn(&Image) -> bool) -> Check {
        if self
            .cluster
            .until(|| is_done(&self.cluster.newest_image()))
            .await
        {
            return Ok(());
        }
        let (image, progress) = (
            self.cluster.newest_image(),
            admin::progress(&self.cluster).await,
        );
        let unsettled = image
            .summary()
            .unsettled_topics()
            .flat_map(|topic| topic.partitions.iter().map(|p| (&topic.name, p)));
        let unsettled: Vec<_> = unsettled
            .filter(|(_, p)| p.isr.len() < p.replicas.len() || p.reassignment.is_some())
            .take(3)
            .collect();
        let seats: Vec<_> = image
            .members
            .iter()
            .map(|member| (member.node, member.seat))
            .collect();
        Err(liveness::stuck(&format!(
            "{what}; {unsettled:?}; {seats:?}; {progress:?}"
        )))
    }

    /// Waits until the cluster survives the loss of any disk.
    pub async fn await_redundancy(&self) -> Check {
        let is_redundant = |image: &Image| {
            let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
            let voters = image
                .members
                .iter()
                .filter(|member| member.seat == QuorumRole::Voter);
            voters.count() >= NODES.len()
                && partitions.all(|p| p.leader != NodeId::NONE && p.isr.len() >= REPLICAS)
        };
        self.until("the cluster does not regain its redundancy", is_redundant)
            .await
    }

    /// Waits for the departure in progress. Stops a removed node, and lets a drained one take replicas again.
    async fn await_departures(&self) -> Check {
        let has_departed = |image: &Image| {
            let mut departures = image.operations.departures.iter();
            departures.all(|(node, departure)| {
                !departure.removes && image.summary().load(*node).replicas == 0
            })
        };
        self.until("a departure does not complete", has_departed)
            .await?;
        let operations = self.cluster.newest_image().operations.clone();
        for node in self
            .cluster
            .nodes()
            .into_iter()
            .filter(|node| operations.removed.contains(node))
        {
            self.cluster.remove(node);
        }
        for node in &operations.removed {
            self.cluster.replace_seed(*node);
        }
        for node in operations.departures.keys() {
            self.request(ClusterRequest::CancelDeparture { node: *node })
                .await?;
        }
        Ok(())
    }

    /// Requires that all operations complete, and that every node deletes the replicas that it no longer has.
    pub async fn finish(&self) -> Check {
        self.await_departures().await?;
        self.until("a reassignment does not complete", |image| {
            !is_reassigning(image) && image.operations.rebalance.is_none()
        })
        .await?;
        self.await_redundancy().await?;
        for topic in self.cluster.newest_image().topics() {
            for (index, partition) in topic.partitions.iter().enumerate() {
                for node in self
                    .cluster
                    .nodes()
                    .into_iter()
                    .filter(|node| !partition.replicas.contains(node))
                {
                    let what = format!("node {node} keeps its spare of {}-{index}", topic.name);
                    self.until(&what, |_| !self.cluster.has_files(node, &topic.name, index))
                        .await?;
                }
            }
        }
        Ok(())
    }
}
