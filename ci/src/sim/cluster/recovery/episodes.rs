//! The faults of a recovery run. Every episode starts and ends with all replicas in the ISR.

use super::workload::{Cleanup, Workload};
use crate::sim::cluster::nodes::{CONVERGENCE_TIMEOUT, Cluster, machine};
use crate::sim::corruption::{self, FileSnapshots};
use crate::sim::invariants::{Check, Violation, liveness};
use crate::sim::run_plan::{CorruptionKind, CorruptionTarget};
use millrace_meta::PartitionMeta;
use millrace_rt as rt;
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

const KEYS: u64 = 6;
const HOUR_MS: i64 = 3_600_000;
const SMALL_VALUE_BYTES: usize = 20;
/// A value size at which a few batches outlast a slow link's window.
const LARGE_VALUE_BYTES: usize = 60_000;
/// The smallest value with frequent write-through: enough for recycled blocks, and four of them for new blocks.
const WRITE_THROUGH_VALUE_BYTES: usize = 9_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Episode {
    ReplaceDisks,
    /// A node returns with an older copy of its directory.
    RestoreOlderCopy,
    /// The same after a power cut, and the node is elected while it still catches up.
    RestoreAndElect,
    /// The same after a power cut that destroys another node's disk.
    RestoreAndLoseDisk,
    /// After a power cut, a disk lacks writes that it had flushed.
    LoseLastWrites,
    Outages,
    Corrupt,
    SkewClock,
    StopWithBacklog,
}

impl Episode {
    pub const ALL: [Episode; 9] = [
        Episode::ReplaceDisks,
        Episode::RestoreOlderCopy,
        Episode::RestoreAndElect,
        Episode::RestoreAndLoseDisk,
        Episode::LoseLastWrites,
        Episode::Outages,
        Episode::Corrupt,
        Episode::SkewClock,
        Episode::StopWithBacklog,
    ];
}

pub struct Episodes<'a> {
    cluster: &'a Cluster,
    min_isr: u64,
    /// In the order of [`Cleanup::ALL`].
    topics: [Workload; 3],
    /// Nodes whose current disk was corrupted on purpose.
    corrupted: BTreeSet<NodeId>,
    pub crashes: u64,
}

impl<'a> Episodes<'a> {
    pub fn new(cluster: &'a Cluster, min_isr: u64) -> Episodes<'a> {
        Episodes {
            cluster,
            min_isr,
            topics: Cleanup::ALL.map(Workload::new),
            corrupted: BTreeSet::new(),
            crashes: 0,
        }
    }

    pub fn acknowledged(&self) -> u64 {
        let counts = self
            .topics
            .iter()
            .map(|topic| topic.model.acknowledged.len());
        counts.sum::<usize>() as u64
    }

    pub async fn run(&mut self, count: usize, kinds: &[Episode]) -> Check {
        self.start_all().await?;
        for topic in &mut self.topics {
            topic.create_topic(self.min_isr).await;
        }
        for cleanup in Cleanup::ALL {
            self.produce(cleanup, SMALL_VALUE_BYTES).await?;
        }
        for _ in 0..count {
            if self.below(2) == 0 {
                self.delete_records().await;
            }
            if self.cluster.write_through.is_frequent() && self.below(2) == 0 {
                self.recycle_segment().await?;
            }
            self.activity().await?;
            self.wait_for_isr().await?;
            let episode = kinds[self.below(kinds.len() as u64) as usize];
            tracing::info!(?episode, "an episode begins");
            match episode {
                Episode::ReplaceDisks => self.replace_disks().await?,
                Episode::RestoreOlderCopy
                | Episode::RestoreAndElect
                | Episode::RestoreAndLoseDisk
                | Episode::LoseLastWrites => self.roll_back_disk(episode).await?,
                Episode::Outages => self.outages().await?,
                Episode::Corrupt => self.corrupt().await?,
                Episode::SkewClock => self.skew_clock().await?,
                Episode::StopWithBacklog => self.stop_with_backlog().await?,
            }
            self.check_replicas().await?;
        }
        Ok(())
    }

    /// Replaces disks one after the other, as the manual describes, and often cuts the power afterwards.
    async fn replace_disks(&mut self) -> Check {
        let mut nodes = self.cluster.nodes();
        let first = self.below(nodes.len() as u64) as usize;
        nodes.rotate_left(first);
        nodes.truncate(1 + self.below(nodes.len() as u64) as usize);
        for node in nodes {
            self.kill(node);
            self.replace_disk(node);
            self.start_all().await?;
            self.wait_for_isr().await?;
        }
        self.activity().await?;
        for _ in 0..self.below(3) {
            self.power_cut();
            self.start_all().await?;
        }
        Ok(())
    }

    /// A node returns with its disk in an earlier state.
    async fn roll_back_disk(&mut self, episode: Episode) -> Check {
        let node = self.any_replica();
        let copy = self.cluster.copy_disk(node);
        match episode {
            Episode::RestoreAndElect => {
                for _ in 0..3 {
                    self.produce(Cleanup::OnRequest, LARGE_VALUE_BYTES).await?;
                }
            }
            Episode::RestoreOlderCopy if self.below(3) == 0 => self.delete_keys().await?,
            _ => self.produce(Cleanup::OnRequest, SMALL_VALUE_BYTES).await?,
        }
        if episode != Episode::LoseLastWrites {
            self.activity().await?;
        }
        self.wait_for_isr().await?;
        let is_power_cut = episode != Episode::RestoreOlderCopy || self.below(2) == 0;
        if is_power_cut {
            self.power_cut()
        } else {
            self.kill(node)
        }
        self.cluster.exchange_disk(node, copy);
        let mut others = self.cluster.nodes();
        others.retain(|other| *other != node);
        // Losing two copies of three takes min.insync.replicas=2 to survive.
        if episode == Episode::RestoreAndLoseDisk && self.min_isr == 2 {
            self.replace_disk(others[self.below(others.len() as u64) as usize]);
        }
        if episode == Episode::RestoreAndElect {
            self.slow_links(node, Duration::from_millis(30 + self.below(100)));
        } else if is_power_cut {
            // The nodes with more data take longer to recover.
            for other in others {
                let disk = self.cluster.sim.disk_of(machine(other));
                disk.latency_spike(
                    Duration::from_millis(self.below(40)),
                    Duration::from_secs(6),
                );
            }
        }
        self.start_all().await?;
        for _ in 0..self.below(8) {
            self.pause(400).await;
            self.cluster
                .propose_leader(Cleanup::OnRequest.topic(), 0, node)
                .await;
        }
        self.heal_links(node);
        Ok(())
    }

    /// As many replicas as the metadata quorum allows go offline and return, while leaders change and records are deleted.
    async fn outages(&mut self) -> Check {
        let cleanup =
            [Cleanup::OnRequest, Cleanup::OnRequest, Cleanup::Retention][self.below(3) as usize];
        let mut offline = Vec::new();
        for _ in 0..self.cluster.nodes().len() / 2 {
            let mut online = self.partition(cleanup).replicas;
            online.retain(|node| !offline.contains(node));
            let node = online[self.below(online.len() as u64) as usize];
            self.kill(node);
            offline.push(node);
            self.cluster.move_leader(cleanup.topic(), 0).await;
            self.produce(cleanup, SMALL_VALUE_BYTES).await?;
            self.activity().await?;
        }
        match cleanup {
            Cleanup::OnRequest if self.below(2) == 0 => self.delete_records().await,
            Cleanup::OnRequest => {
                let end = self.topics[0].model.end();
                self.topics[0].delete_records(end).await;
            }
            Cleanup::Retention | Cleanup::Compaction => self.pause(4_000).await,
        }
        while let Some(node) = offline.pop() {
            let held: Vec<_> = offline
                .iter()
                .map(|other| (*other, self.cluster.hold(*other)))
                .collect();
            self.start_all().await?;
            self.pause(1_000).await;
            self.cluster.propose_leader(cleanup.topic(), 0, node).await;
            for (other, seeds) in held {
                self.cluster.add(other, &seeds);
            }
        }
        Ok(())
    }

    async fn corrupt(&mut self) -> Check {
        let node = self.any_replica();
        self.kill(node);
        let disk = self.cluster.sim.disk_of(machine(node));
        let target = [
            CorruptionTarget::Journal,
            CorruptionTarget::Journal,
            CorruptionTarget::Log,
        ][self.below(3) as usize];
        let choice = self.cluster.sim.random();
        if let Some(done) = corruption::corrupt(
            &disk,
            target,
            CorruptionKind::Bit,
            choice,
            false,
            &FileSnapshots::new(),
        ) {
            tracing::info!(%node, what = done.what, "corruption");
            self.corrupted.insert(node);
        }
        if let Err(why) = self.cluster.start_all().await {
            tracing::info!(why, "a corrupt node does not start, and gets a new disk");
            self.replace_disk(node);
            self.start_all().await?;
        }
        Ok(())
    }

    /// The leader's clock is hours ahead for a while.
    async fn skew_clock(&mut self) -> Check {
        self.produce(Cleanup::OnRequest, SMALL_VALUE_BYTES).await?;
        let leader = machine(self.partition(Cleanup::OnRequest).leader);
        self.cluster
            .sim
            .set_wall_off(leader, HOUR_MS * (1 + self.below(24) as i64));
        self.pause(3_000).await;
        self.cluster.sim.set_wall_off(leader, 0);
        Ok(())
    }

    /// A controlled shutdown of a leader whose followers lag behind records that were acknowledged with `acks=1`.
    async fn stop_with_backlog(&mut self) -> Check {
        // A preferred leader election could truncate such records, so the preferred leader takes them.
        let leader = self.partition(Cleanup::OnRequest).replicas[0];
        self.elect(Cleanup::OnRequest, leader).await?;
        self.topics[0].check().await?;
        let epoch = self.partition(Cleanup::OnRequest).leader_epoch;
        self.slow_links(leader, Duration::from_millis(20 + self.below(100)));
        let mut acknowledged = Vec::new();
        for _ in 0..1 + self.below(2) * self.below(60) {
            acknowledged.extend(
                self.topics[0]
                    .send(&[(0, true)], LARGE_VALUE_BYTES, 1)
                    .await,
            );
        }
        if self.partition(Cleanup::OnRequest).leader_epoch == epoch {
            self.topics[0].promise(acknowledged)?;
        }
        let stopped = self.cluster.stop(leader).await;
        stopped.map_err(|why| Violation::new("a node stops cleanly", why))?;
        self.heal_links(leader);
        self.pause(6_000).await;
        self.start_all().await
    }

    // Client activity

    async fn activity(&mut self) -> Check {
        for _ in 0..self.below(5) {
            match self.below(6) {
                0 | 1 => self.produce(Cleanup::OnRequest, SMALL_VALUE_BYTES).await?,
                2 => self.produce(Cleanup::Retention, SMALL_VALUE_BYTES).await?,
                3 => self.produce(Cleanup::Compaction, SMALL_VALUE_BYTES).await?,
                4 => self.delete_records().await,
                _ => self.pause(1_500).await,
            }
        }
        Ok(())
    }

    /// Fills and deletes a segment of the retained topic, and begins the next one while the pool has the file.
    async fn recycle_segment(&mut self) -> Check {
        let retained = &mut self.topics[Cleanup::OnRequest as usize];
        for _ in 0..2 {
            retained.produce(&[(0, true)], LARGE_VALUE_BYTES).await?;
        }
        let end = retained.model.end();
        retained.delete_records(end).await;
        // Longer than `file.delete.delay.ms`.
        rt::sleep(Duration::from_millis(1_300)).await;
        self.produce(Cleanup::OnRequest, SMALL_VALUE_BYTES).await
    }

    /// Produces a few batches of a few records.
    async fn produce(&mut self, cleanup: Cleanup, mut value_bytes: usize) -> Check {
        if self.cluster.write_through.is_frequent() {
            value_bytes = value_bytes.max(WRITE_THROUGH_VALUE_BYTES);
        }
        for _ in 0..1 + self.below(6) {
            let keys = (0..1 + self.below(4)).map(|_| (self.below(KEYS) as u8, true));
            let keys: Vec<_> = keys.collect();
            self.topics[cleanup as usize]
                .produce(&keys, value_bytes)
                .await?;
        }
        Ok(())
    }

    /// Deletes all records of the retained topic, or up to an offset that is usually inside a batch.
    async fn delete_records(&mut self) {
        let (start, end) = (
            self.topics[0].model.deleted_below,
            self.topics[0].model.end(),
        );
        let offset = match self.below(3) {
            0 => end,
            _ => start + self.below((end - start + 1) as u64) as i64,
        };
        self.topics[0].delete_records(offset).await;
    }

    /// Deletes every key, and rolls segments until compaction has removed the tombstones.
    async fn delete_keys(&mut self) -> Check {
        let compacted = &mut self.topics[Cleanup::Compaction as usize];
        let tombstones: Vec<_> = (0..KEYS).map(|key| (key as u8, false)).collect();
        compacted.produce(&tombstones, 0).await?;
        for _ in 0..5 {
            rt::sleep(Duration::from_millis(400)).await;
            compacted
                .produce(&[(KEYS as u8, true)], SMALL_VALUE_BYTES)
                .await?;
        }
        Ok(())
    }

    // Checks

    /// Checks the current leader of each topic, and then every replica as the leader.
    async fn check_replicas(&mut self) -> Check {
        self.wait_for_isr().await?;
        for cleanup in Cleanup::ALL {
            self.topics[cleanup as usize].check().await?;
            for node in self.partition(cleanup).replicas {
                // A replica that hands leadership on has found corruption, and is repaired meanwhile.
                self.wait_for_isr().await?;
                self.cluster.propose_leader(cleanup.topic(), 0, node).await;
                self.topics[cleanup as usize].check().await?;
            }
        }
        self.wait_for_isr().await?;
        for node in self.cluster.nodes() {
            let files = self.cluster.sim.disk_of(machine(node)).files();
            let kept = files
                .iter()
                .find(|path| path.to_string_lossy().contains("damaged"));
            if let Some(path) = kept.filter(|_| !self.corrupted.contains(&node)) {
                let what = format!("node {node} has kept {}", path.display());
                return Err(Violation::new(
                    "an intact journal is not taken for corrupt",
                    what,
                ));
            }
        }
        Ok(())
    }

    /// Waits until every replica is in the ISR and has the leader's log.
    async fn wait_for_isr(&self) -> Check {
        if !self.cluster.has_all_voters().await {
            return Err(liveness::stuck("the metadata quorum lacks a voter"));
        }
        for topic in &self.topics {
            let name = topic.cleanup.topic();
            if !self
                .cluster
                .until(|| self.cluster.is_fully_replicated(name, 0))
                .await
            {
                let what = format!("{name}: {:?}", self.cluster.partition(name, 0));
                return Err(Violation::new("every replica rejoins the ISR", what));
            }
        }
        Ok(())
    }

    // Nodes

    /// Starts the nodes that do not run, and does what an operator is told to if one is rejected for stale metadata.
    async fn start_all(&self) -> Check {
        let started = async {
            let Err(why) = self.cluster.start_all().await else {
                return Ok(());
            };
            if !why.contains("Move the file away") {
                return Err(why);
            }
            for node in self
                .cluster
                .nodes()
                .into_iter()
                .filter(|node| !self.cluster.is_up(*node))
            {
                let moving = rt::fs::rename(
                    Path::new("/data/meta/metadata"),
                    Path::new("/data/meta/old"),
                );
                let moved = self
                    .cluster
                    .sim
                    .spawn_on(machine(node), moving)
                    .outcome()
                    .await;
                moved
                    .expect("the machine runs")
                    .map_err(|error| error.to_string())?;
            }
            self.cluster.start_all().await
        };
        let started = rt::timeout(2 * CONVERGENCE_TIMEOUT, started).await;
        let started = started.ok_or_else(|| liveness::stuck("a node does not finish starting"))?;
        started.map_err(|why| Violation::new("a node starts again", why))
    }

    async fn elect(&self, cleanup: Cleanup, node: NodeId) -> Check {
        let elected = rt::timeout(
            CONVERGENCE_TIMEOUT,
            self.cluster.lead(cleanup.topic(), 0, node),
        )
        .await;
        elected.ok_or_else(|| liveness::stuck(&format!("node {node} is not elected")))
    }

    fn kill(&mut self, node: NodeId) {
        self.crashes += 1;
        self.cluster
            .kill(node, CrashPolicy::KINDS[self.below(4) as usize]);
    }

    fn power_cut(&mut self) {
        for node in self.cluster.nodes() {
            self.kill(node);
        }
    }

    fn replace_disk(&mut self, node: NodeId) {
        self.cluster.take_disk(node);
        self.corrupted.remove(&node);
    }

    fn slow_links(&self, node: NodeId, latency: Duration) {
        for other in self
            .cluster
            .nodes()
            .into_iter()
            .filter(|other| *other != node)
        {
            self.cluster
                .sim
                .net()
                .slow(machine(node), machine(other), latency);
        }
    }

    fn heal_links(&self, node: NodeId) {
        for other in self.cluster.nodes() {
            self.cluster.sim.net().heal(machine(node), machine(other));
        }
    }

    fn partition(&self, cleanup: Cleanup) -> PartitionMeta {
        let partition = self.cluster.partition(cleanup.topic(), 0);
        partition.expect("the topic exists, and a node runs")
    }

    fn any_replica(&self) -> NodeId {
        let replicas = self.partition(Cleanup::OnRequest).replicas;
        replicas[self.below(replicas.len() as u64) as usize]
    }

    fn below(&self, bound: u64) -> u64 {
        self.cluster.sim.random() % bound
    }

    async fn pause(&self, ms_max: u64) {
        rt::sleep(Duration::from_millis(self.below(ms_max))).await;
    }
}
