//! Injects faults into a simulated cluster, one at a time. The cluster must survive each.
//!
//! When a fault ends, the cluster is healthy again, except that replicas may still be catching up.

use super::client::TOPIC;
use super::nodes::{Cluster, machine};
use crate::sim::corruption::{self, FileSnapshots};
use crate::sim::run_plan::{CorruptionKind, CorruptionTarget};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, MachineId};
use millrace_types::node_id::NodeId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

/// Where the clients run.
const CLIENTS: MachineId = MachineId::FIRST;

/// How far a wall clock may be off. Records of clients are refused by a broker that is an hour behind them.
const BEHIND_MS: u64 = 3_000_000;
const AHEAD_MS: u64 = 86_400_000;

/// What may be damaged.
const TARGETS: [CorruptionTarget; 7] = [
    CorruptionTarget::Log,
    CorruptionTarget::Sum,
    CorruptionTarget::Index,
    CorruptionTarget::Journal,
    CorruptionTarget::Checkpoint,
    CorruptionTarget::Manifest,
    CorruptionTarget::Meta,
];

/// Injects faults into a cluster.
pub struct FaultInjector<'a> {
    pub cluster: &'a Cluster,
    pub crashes: &'a Cell<u64>,
    /// The nodes that started with a corrupt file.
    pub corrupted: RefCell<BTreeSet<NodeId>>,
}

impl FaultInjector<'_> {
    fn below(&self, n: u64) -> u64 {
        self.cluster.sim.random() % n
    }

    async fn pause(&self, ms_max: u64) {
        rt::sleep(Duration::from_millis(self.below(ms_max))).await;
    }

    fn any_node(&self) -> NodeId {
        let nodes = self.cluster.nodes();
        nodes[self.below(nodes.len() as u64) as usize]
    }

    pub fn kill(&self, node: NodeId) {
        self.crashes.set(self.crashes.get() + 1);
        let policy = CrashPolicy::KINDS[self.below(4) as usize];
        self.cluster.kill(node, policy);
    }

    /// Injects one fault, and waits for its end.
    pub async fn inject_one(&self) -> Result<(), String> {
        self.pause(400).await;
        let (node, other) = (self.any_node(), self.any_node());
        let (here, there) = (machine(node), machine(other));
        let net = self.cluster.sim.net();
        let kind = self.below(18);
        tracing::info!(kind, %node, %other, "a fault begins");
        match kind {
            0 => {
                self.cluster
                    .nodes()
                    .into_iter()
                    .for_each(|node| self.kill(node));
                let pause = || Duration::from_millis(self.below(4_000));
                return self.cluster.start_in_turn(pause).await;
            }
            1 | 2 if node != other => {
                match self.below(2) {
                    0 => net.partition(here, there),
                    _ => net.cut(here, there),
                }
                self.pause(6_000).await;
                net.heal(here, there);
            }
            3 if node != other => {
                net.slow(here, there, Duration::from_millis(self.below(300)));
                self.pause(4_000).await;
                net.heal(here, there);
            }
            4 => {
                self.cluster.sim.freeze(here);
                self.pause(8_000).await;
                self.cluster.sim.thaw(here);
            }
            5 => self.die_silently(node).await,
            6 => {
                let off = self.below(BEHIND_MS + AHEAD_MS) as i64 - BEHIND_MS as i64;
                self.cluster.sim.set_wall_off(here, off);
            }
            // Otherwise another disk may lack what only the lost one has.
            7 if self.cluster.wait_for_full_isr(TOPIC).await => {
                self.kill(node);
                self.cluster.take_disk(node);
            }
            8 | 9 => {
                net.slow(here, there, Duration::from_millis(self.below(100)));
                for _ in 0..self.below(12) {
                    self.cluster
                        .move_leader(TOPIC, self.below(2) as usize)
                        .await;
                    self.pause(60).await;
                }
                if self.below(2) == 0 {
                    self.kill(self.any_node());
                }
                net.heal(here, there);
            }
            10 => self.cluster.stop(node).await?,
            11 if self.cluster.wait_for_full_isr(TOPIC).await => return self.corrupt(node).await,
            _ => self.kill(node),
        }
        tracing::info!("the fault ends");
        self.pause(1_500).await;
        self.cluster.start_all().await
    }

    /// Corrupts a file of a node while the node is down.
    async fn corrupt(&self, node: NodeId) -> Result<(), String> {
        self.kill(node);
        let disk = self.cluster.sim.disk_of(machine(node));
        let target = TARGETS[self.below(TARGETS.len() as u64) as usize];
        let harm = [CorruptionKind::Bit, CorruptionKind::Misdirected][self.below(2) as usize];
        let choice = self.cluster.sim.random();
        let done = corruption::corrupt(&disk, target, harm, choice, false, &FileSnapshots::new());
        let Some(done) = done else {
            return self.cluster.start_all().await;
        };
        tracing::info!(what = done.what, "damage");
        if let Err(why) = self.cluster.start_all().await {
            // What an operator does then.
            tracing::info!(
                why,
                "a node with damage does not start, and gets an empty disk"
            );
            self.cluster.take_disk(node);
            return self.cluster.start_all().await;
        }
        self.corrupted.borrow_mut().insert(node);
        Ok(())
    }

    /// The machine loses its power: nobody hears of it.
    async fn die_silently(&self, node: NodeId) {
        let net = self.cluster.sim.net();
        let others = self
            .cluster
            .nodes()
            .into_iter()
            .filter(|other| *other != node);
        let others: Vec<MachineId> = others.map(machine).chain([CLIENTS]).collect();
        others
            .iter()
            .for_each(|other| net.partition(machine(node), *other));
        self.kill(node);
        self.pause(6_000).await;
        others
            .iter()
            .for_each(|other| net.heal(machine(node), *other));
    }
}
