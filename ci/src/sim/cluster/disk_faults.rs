//! Gives the nodes of a cluster run several data directories, moves replicas between them, and adds and fails devices.
//!
//! A device fails only while every ISR is complete, so it never holds the only copy of an acknowledged record.

use super::client::{Client, TOPIC};
use super::faults::FaultInjector;
use super::invariants::{self, Acknowledged};
use super::nodes::{CONVERGENCE_TIMEOUT, Cluster, client_address, machine};
use crate::sim::disks::mover::ReplicaMover;
use crate::sim::disks::{DATA_DIRS, SharedDiskCounts, UPGRADE_ONE_IN, mount_devices};
use crate::sim::invariants::{Check, Violation, data_dirs, liveness};
use millrace_meta::{FeatureLevel, Image, PartitionMeta};
use millrace_rt as rt;
use millrace_rt::sim::SimDisk;
use millrace_types::node_id::NodeId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// More records than were in flight when a device failed.
const PROGRESS_RECORDS: i64 = 16;

#[derive(Clone, Copy, Debug)]
enum DiskFault {
    AddDataDir,
    CrashDuringMove,
    FailDevice { is_wiped: bool },
    ChangeShards,
}

/// A run goes through these in turn.
const FAULTS: [DiskFault; 6] = [
    DiskFault::AddDataDir,
    DiskFault::CrashDuringMove,
    DiskFault::FailDevice { is_wiped: false },
    DiskFault::ChangeShards,
    DiskFault::FailDevice { is_wiped: true },
    DiskFault::CrashDuringMove,
];

pub struct DiskFaults {
    cluster: Cluster,
    /// Of the run's topic.
    partitions: i32,
    pub counts: SharedDiskCounts,
    movers: BTreeMap<NodeId, ReplicaMover>,
    /// The number of data directories, by node.
    dir_counts: RefCell<BTreeMap<NodeId, usize>>,
    needs_upgrade: Cell<bool>,
    next_fault: Cell<usize>,
}

impl DiskFaults {
    /// Configures the founders, which must not have started, and one node that may join later.
    pub fn new(cluster: &Cluster, partitions: i32) -> DiskFaults {
        let nodes = (1..=cluster.nodes().len() as i32 + 1).map(NodeId);
        let counts = SharedDiskCounts::default();
        let mover = |node| ReplicaMover::new(&cluster.sim, client_address(node), &counts);
        let movers = nodes.clone().map(|node| (node, mover(node))).collect();
        let needs_upgrade = cluster.sim.random().is_multiple_of(UPGRADE_ONE_IN);
        let disks = DiskFaults {
            cluster: cluster.clone(),
            partitions,
            counts,
            movers,
            dir_counts: RefCell::default(),
            needs_upgrade: Cell::new(needs_upgrade),
            next_fault: Cell::new(0),
        };
        for node in nodes {
            if needs_upgrade {
                cluster.limit_feature_level(node, FeatureLevel::V1);
                disks.set_dir_count(node, 1);
            } else {
                // Node 1 has both a device that can fail and room for another.
                let count = if node == NodeId(1) {
                    2
                } else {
                    1 + disks.below(DATA_DIRS.len())
                };
                disks.set_dir_count(node, count);
            }
        }
        // An upgrade comes in the second round, when the logs have records of the old level.
        let first = if needs_upgrade {
            FAULTS.len() - 1
        } else {
            disks.below(FAULTS.len())
        };
        disks.next_fault.set(first);
        disks
    }

    /// Requests moves on some node, and pauses.
    pub async fn move_some(&self) -> Check {
        let node = self.any_of(&self.cluster.nodes());
        self.movers[&node].move_some().await?;
        self.pause(600).await;
        Ok(())
    }

    /// Injects the next fault, and waits for its end.
    pub async fn inject_one(&self, faults: &FaultInjector<'_>) -> Check {
        self.start_all().await?;
        self.pause(400).await;
        let fault = FAULTS[self.next_fault.replace(self.next_fault.get() + 1) % FAULTS.len()];
        tracing::info!(?fault, "a disk fault begins");
        match fault {
            DiskFault::AddDataDir if self.needs_upgrade.take() => {
                self.upgrade().await?;
                for node in self.cluster.nodes() {
                    self.add_data_dir(faults, node).await?;
                }
            }
            DiskFault::AddDataDir => {
                let node = self.any_node_with(|dirs| dirs < DATA_DIRS.len());
                self.add_data_dir(faults, node).await?;
            }
            DiskFault::CrashDuringMove => {
                let node = self.any_of(&self.cluster.nodes());
                self.movers[&node].move_some().await?;
                self.pause(20).await;
                faults.kill(node);
                let disk = self.disk(node);
                self.counts.borrow_mut().count_interrupted_move(&disk);
            }
            DiskFault::FailDevice { is_wiped } => self.fail_device(faults, is_wiped).await?,
            DiskFault::ChangeShards => {
                let node = self.any_of(&self.cluster.nodes());
                self.shut_down(faults, node).await?;
                self.cluster.set_shards(node, 1 + self.below(4));
            }
        }
        self.start_all().await
    }

    /// Checks the moves and the files of every node, and then every replica. The load must have stopped.
    pub async fn final_check(
        &self,
        faults: &FaultInjector<'_>,
        acknowledged: &Acknowledged,
    ) -> Check {
        for node in self.cluster.nodes() {
            self.wait_for_full_isrs().await?;
            // Corruption may be in a file that only a move or the verification reads.
            if faults.corrupted.borrow().contains(&node) {
                continue;
            }
            self.movers[&node].move_and_wait(&self.disk(node)).await?;
            self.stop(node).await?;
            data_dirs::verify_offline(&self.cluster.sim, machine(node)).await?;
            self.start_all().await?;
        }
        // A rebalance could remove the replica that is to be elected.
        let is_balanced = |image: &Arc<Image>| image.operations.rebalance.is_none();
        if !self
            .cluster
            .until(|| self.cluster.images().iter().all(is_balanced))
            .await
        {
            return Err(liveness::stuck("the rebalance does not end"));
        }
        let mut client = Client::default();
        for index in 0..self.partitions {
            let first = client.read(index).await?;
            let partition = self.cluster.partition(TOPIC, index as usize);
            for node in partition.expect("the topic exists").replicas {
                self.wait_for_full_isrs().await?;
                let electing = self.cluster.lead(TOPIC, index as usize, node);
                in_time("a replica is not elected", electing).await?;
                let found = client.read(index).await?;
                invariants::survives(acknowledged, index, &found)?;
                invariants::replicas_agree(index, &first, &found)?;
            }
        }
        Ok(())
    }

    async fn add_data_dir(&self, faults: &FaultInjector<'_>, node: NodeId) -> Check {
        self.shut_down(faults, node).await?;
        self.set_dir_count(node, self.dir_count(node) + 1);
        self.counts.borrow_mut().added_dirs += 1;
        self.start_all().await
    }

    /// Restarts the nodes in turn with the new release, and raises the feature level.
    async fn upgrade(&self) -> Check {
        for node in self.movers.keys() {
            self.stop(*node).await?;
            self.cluster
                .limit_feature_level(*node, FeatureLevel::LATEST);
            self.start_all().await?;
        }
        let is_raised = |image: &Arc<Image>| image.feature_level == FeatureLevel::LATEST;
        let raising = async {
            loop {
                let upgrades = self.cluster.broker(NodeId(1)).upgrades;
                let request = async move { upgrades.raise(FeatureLevel::LATEST, &[], false).await };
                let raised = self
                    .cluster
                    .sim
                    .spawn_on(machine(NodeId(1)), request)
                    .outcome()
                    .await;
                tracing::info!(?raised, "requested the upgrade");
                if raised == Some(Ok(())) && self.cluster.images().iter().all(is_raised) {
                    return;
                }
                rt::sleep(RETRY_BACKOFF).await;
            }
        };
        in_time("the feature level is not raised", raising).await?;
        self.counts.borrow_mut().upgrades += 1;
        Ok(())
    }

    async fn fail_device(&self, faults: &FaultInjector<'_>, is_wiped: bool) -> Check {
        self.wait_for_full_isrs().await?;
        let node = self.any_node_with(|dirs| dirs > 1);
        let dir = Path::new(DATA_DIRS[1 + self.below(self.dir_count(node) - 1)]);
        if self.below(2) == 0 {
            self.movers[&node].move_some().await?;
            self.pause(20).await;
        }
        tracing::info!(%node, ?dir, is_wiped, "a device fails");
        self.disk(node).fail_device(dir);
        self.counts.borrow_mut().failed_devices += 1;
        if self.below(3) == 0 {
            // The node may still be in the ISRs when it crashes.
            self.pause(50).await;
            faults.kill(node);
        } else {
            let what = "a failed device stops a partition";
            in_time(what, self.wait_for_progress()).await?;
            if self.below(2) == 0 {
                faults.kill(node);
            } else if let Err(why) =
                in_time("a node does not stop", self.cluster.stop(node)).await?
            {
                tracing::info!(why, "the stop reports the failed device");
            }
        }
        if is_wiped {
            self.disk(node).wipe_device(dir);
            self.counts.borrow_mut().wiped_devices += 1;
        } else {
            self.disk(node).repair_device(dir);
        }
        self.start_all().await?;
        // The next fault may take another copy.
        self.wait_for_full_isrs().await
    }

    /// Waits until every partition has committed new records.
    async fn wait_for_progress(&self) {
        let mut client = Client::default();
        for index in 0..self.partitions {
            let mut first = None;
            loop {
                if let Some(latest) = client.latest(index).await
                    && latest >= *first.get_or_insert(latest) + PROGRESS_RECORDS
                {
                    break;
                }
                rt::sleep(RETRY_BACKOFF).await;
            }
        }
    }

    /// Waits until every node sees a full ISR for every partition, including those of the internal topics.
    async fn wait_for_full_isrs(&self) -> Check {
        let is_full =
            |p: &PartitionMeta| p.leader != NodeId::NONE && p.isr.len() == p.replicas.len();
        let find_incomplete = || {
            self.cluster.images().iter().find_map(|image| {
                image.topics().find_map(|topic| {
                    let partition = topic.partitions.iter().find(|p| !is_full(p))?;
                    Some(format!("{}: {partition:?}", topic.name))
                })
            })
        };
        if !self.cluster.has_all_voters().await {
            return Err(liveness::stuck("the metadata quorum lacks a voter"));
        }
        self.cluster.until(|| find_incomplete().is_none()).await;
        let violation = |what| Violation::new("every replica rejoins the ISR", what);
        find_incomplete().map(violation).map_or(Ok(()), Err)
    }

    async fn shut_down(&self, faults: &FaultInjector<'_>, node: NodeId) -> Check {
        if self.below(2) == 0 {
            return self.stop(node).await;
        }
        faults.kill(node);
        Ok(())
    }

    async fn stop(&self, node: NodeId) -> Check {
        let stopped = in_time("a node does not stop", self.cluster.stop(node)).await?;
        stopped.map_err(|why| Violation::new("a node stops cleanly", why))
    }

    async fn start_all(&self) -> Check {
        let started = in_time("a node does not finish starting", self.cluster.start_all()).await?;
        started.map_err(|why| Violation::new("a node starts again", why))
    }

    fn disk(&self, node: NodeId) -> SimDisk {
        self.cluster.sim.disk_of(machine(node))
    }

    fn dir_count(&self, node: NodeId) -> usize {
        self.dir_counts.borrow()[&node]
    }

    fn set_dir_count(&self, node: NodeId, count: usize) {
        mount_devices(&self.disk(node));
        self.cluster.set_more_data_dirs(node, &DATA_DIRS[1..count]);
        self.dir_counts.borrow_mut().insert(node, count);
    }

    fn any_node_with(&self, has_dirs: impl Fn(usize) -> bool) -> NodeId {
        let mut nodes = self.cluster.nodes();
        nodes.retain(|node| has_dirs(self.dir_count(*node)));
        self.any_of(&nodes)
    }

    fn any_of(&self, nodes: &[NodeId]) -> NodeId {
        nodes[self.below(nodes.len())]
    }

    fn below(&self, bound: usize) -> usize {
        self.cluster.sim.random() as usize % bound
    }

    async fn pause(&self, ms_max: usize) {
        rt::sleep(Duration::from_micros(self.below(ms_max * 1_000) as u64)).await;
    }
}

async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> Result<T, Violation> {
    let output = rt::timeout(2 * CONVERGENCE_TIMEOUT, future).await;
    output.ok_or_else(|| liveness::stuck(what))
}
