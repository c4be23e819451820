//! Starts, stops and kills the nodes of a durability run and damages their disks. Each fault writes off what it has destroyed itself.

use super::Run;
use super::copies::{Copies, RecordId};
use super::ledger::{Entry, Stage};
use super::workload::Topic;
use crate::sim::cluster::nodes::{CONVERGENCE_TIMEOUT, machine};
use crate::sim::invariants::{Check, Violation, liveness};
use millrace_meta::QuorumRole;
use millrace_rt::sim::CrashPolicy;
use millrace_rt::{self as rt, Class, Joined};
use millrace_types::node_id::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Lets the responses that a node has sent reach the producers.
const RESPONSES_IN_FLIGHT: Duration = Duration::from_millis(5);

#[derive(Default)]
pub struct Machines {
    pub crashes: u64,
    /// Every node that was ever started. A removed node keeps its disk.
    pub all: BTreeSet<NodeId>,
    /// Nodes whose last stop was clean, so that their journals hold nothing that counts.
    pub stopped: BTreeSet<NodeId>,
    starting: BTreeMap<NodeId, Joined<Result<(), String>>>,
    /// Nodes that have not started since they lost their disks.
    emptied: BTreeSet<NodeId>,
    /// By node and topic, as of the node's last crash.
    durable_ends: BTreeMap<(NodeId, &'static str), Option<i64>>,
    /// By topic, as of the last crash.
    replicas: BTreeMap<&'static str, Vec<NodeId>>,
}

impl Run {
    /// Starts a node in the background, since it may have to wait for a quorum.
    pub(super) fn begin_start(&mut self, node: NodeId) {
        if self.cluster.is_up(node) || self.machines.starting.contains_key(&node) {
            return;
        }
        let shards = if self.rng.one_in(30) {
            8
        } else {
            self.rng.pick(&[1, 1, 2])
        };
        tracing::info!(%node, shards, "run: starting a node");
        let (cluster, seeds) = (self.cluster.clone(), self.cluster.hold(node));
        cluster.add(node, &seeds);
        cluster.set_shards(node, shards);
        self.machines.all.insert(node);
        self.machines.stopped.remove(&node);
        let is_empty = self.machines.emptied.remove(&node);
        let starting = async move {
            match cluster.start_only(node, &seeds).await {
                Err(why) if is_empty && why.contains("--replace-lost-disk") => {
                    tracing::info!(%node, "run: starting with --replace-lost-disk");
                    cluster.kill(node, CrashPolicy::Process);
                    cluster
                        .replacing_lost_disks()
                        .start_only(node, &seeds)
                        .await
                }
                result => result,
            }
        };
        let starting = rt::spawn_joined(Class::Background, starting);
        self.machines.starting.insert(node, starting);
    }

    /// Starts these nodes, and waits for every startup in progress.
    pub(super) async fn start(&mut self, nodes: &[NodeId]) -> Check {
        nodes.iter().for_each(|node| self.begin_start(*node));
        while let Some((node, starting)) = self.machines.starting.pop_first() {
            rt::timeout(2 * CONVERGENCE_TIMEOUT, starting)
                .await
                .ok_or_else(|| liveness::stuck(&format!("node {node} does not finish starting")))?
                .map_err(|why| {
                    Violation::new("a node starts again", format!("node {node}: {why}"))
                })?;
        }
        Ok(())
    }

    pub(super) async fn start_all(&mut self) -> Check {
        self.start(&self.cluster.nodes()).await
    }

    /// Stops those of the nodes that run, all at once and as SIGTERM does.
    pub(super) async fn stop(&mut self, nodes: &[NodeId]) -> Check {
        tracing::info!(?nodes, "run: stopping nodes");
        let mut abandoned = Vec::new();
        if nodes.iter().any(|node| self.cluster.is_up(*node)) && !self.has_quorum_without(&[]) {
            // Without a quorum, a stopping leader cannot remove its offline followers from the ISR.
            abandoned.extend(self.topics.iter().filter(|topic| {
                let partition = self.partition(topic);
                nodes.contains(&partition.leader)
                    && partition.isr.iter().any(|node| !self.cluster.is_up(*node))
            }));
        }
        let running = nodes.iter().filter(|node| self.cluster.is_up(**node));
        self.machines.stopped.extend(running);
        let stopping = rt::join_all(nodes.iter().map(|node| self.cluster.stop(*node)));
        let results = rt::timeout(CONVERGENCE_TIMEOUT, stopping).await;
        for topic in abandoned {
            let mut ledger = topic.ledger.borrow_mut();
            ledger.accept_loss(|_, entry| entry.stage == Stage::OnLeader);
        }
        let results = results.ok_or_else(|| liveness::stuck("a node does not finish stopping"))?;
        let result: Result<(), String> = results.into_iter().collect();
        result.map_err(|why| Violation::new("a node stops cleanly", why))
    }

    /// Kills a running node, or cuts its power.
    pub(super) async fn kill(&mut self, node: NodeId) {
        let policy = self.rng.pick(&CrashPolicy::KINDS);
        tracing::info!(%node, ?policy, "run: killing a node");
        let partitions: Vec<_> = self.topics.iter().map(|t| self.partition(t)).collect();
        for topic in &self.topics {
            let end = self.cluster.durable_end(node, topic.name, 0);
            self.machines.durable_ends.insert((node, topic.name), end);
        }
        self.machines.crashes += 1;
        self.cluster.kill(node, policy);
        rt::sleep(RESPONSES_IN_FLIGHT).await;
        for (topic, partition) in self.topics.iter().zip(partitions) {
            if partition.isr.contains(&node) {
                let mut ledger = topic.ledger.borrow_mut();
                ledger.write_off(|_, entry| entry.stage == Stage::OnLeader);
                let was_last = !partition.isr.iter().any(|other| self.cluster.is_up(*other));
                if let Some(unflushed) = topic.settings.unflushed_max().filter(|_| was_last) {
                    ledger.write_off(|_, entry| rt::now() - entry.since <= unflushed);
                }
            }
            self.machines
                .replicas
                .insert(topic.name, partition.replicas);
        }
    }

    pub(super) async fn stop_or_kill(&mut self, node: NodeId) -> Check {
        if self.rng.one_in(2) {
            return self.stop(&[node]).await;
        }
        self.kill(node).await;
        Ok(())
    }

    pub(super) fn copies(&self, node: NodeId, topic: &Topic) -> Copies {
        Copies::scan(&self.cluster.sim.disk_of(machine(node)), topic.name)
    }

    /// Gives a node that was just killed an empty disk.
    pub(super) fn destroy_disk(&mut self, node: NodeId) {
        tracing::info!(%node, "run: destroying a disk");
        for topic in &self.topics {
            let scan = |node: &NodeId| (*node, self.copies(*node, topic));
            let mut disks: BTreeMap<NodeId, Copies> = self.machines.all.iter().map(scan).collect();
            let destroyed = disks.remove(&node).expect("the node has run").traces;
            let replicas = &self.machines.replicas[topic.name];
            let is_in_a_replica = |id: RecordId, entry: &Entry| {
                let mut logs = disks.iter().filter(|(other, _)| replicas.contains(other));
                logs.any(|(other, copies)| {
                    copies.in_segments.contains_key(&id)
                        || copies.in_journals.contains(&id)
                            && self.replayed_end(*other, topic) > Some(entry.offset)
                })
            };
            let is_lost =
                |id, entry: &Entry| destroyed.contains(&id) && !is_in_a_replica(id, entry);
            let mut ledger = topic.ledger.borrow_mut();
            ledger.accept_loss(is_lost);
            ledger.write_off(|id, entry| {
                is_lost(id, entry) && !disks.values().any(|disk| disk.has_intact(id))
            });
        }
        self.cluster.take_disk(node);
        self.machines.emptied.insert(node);
    }

    /// The offset below which the records in a node's journals are known to belong to its log.
    fn replayed_end(&self, node: NodeId, topic: &Topic) -> Option<i64> {
        if self.cluster.is_up(node) {
            self.cluster.durable_end(node, topic.name, 0)
        } else if self.machines.stopped.contains(&node) {
            None
        } else {
            *self.machines.durable_ends.get(&(node, topic.name))?
        }
    }

    /// Flips a bit in a record's batch, if a segment of the node has it.
    pub(super) fn flip_bit(&mut self, node: NodeId, topic: &Topic, id: RecordId) {
        if let Some((path, batch)) = self.copies(node, topic).in_segments.remove(&id) {
            let byte = self.rng.between(batch.start as u64, batch.end as u64 - 1);
            tracing::info!(%node, ?path, ?batch, byte, "run: flipping a bit");
            let disk = self.cluster.sim.disk_of(machine(node));
            disk.flip_bit(&path, byte, self.rng.below(8) as u8);
        }
    }

    pub(super) fn voters(&self) -> Vec<NodeId> {
        let image = self.cluster.newest_image();
        let voters = image.members.iter().filter(|m| m.seat == QuorumRole::Voter);
        voters.map(|member| member.node).collect()
    }

    pub(super) fn has_quorum_without(&self, nodes: &[NodeId]) -> bool {
        let voters = self.voters();
        let stays = |voter: &&NodeId| self.cluster.is_up(**voter) && !nodes.contains(voter);
        2 * voters.iter().filter(stays).count() > voters.len()
    }

    pub(super) fn nodes_except(&self, excluded: &[NodeId]) -> Vec<NodeId> {
        let mut nodes = self.cluster.nodes();
        nodes.retain(|node| !excluded.contains(node));
        nodes
    }
}
