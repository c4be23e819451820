//! The faults of a durability run, each with its remedy. An episode aims at the replicas of one topic, and starts and ends healthy.

use super::ledger::Stage;
use super::operator::ElectionType;
use super::workload::Topic;
use super::{NODES_MIN, Run};
use crate::sim::cluster::nodes::machine;
use crate::sim::cluster::tiering;
use crate::sim::invariants::{Check, Violation};
use millrace_engine::api::ClusterRequest;
use millrace_meta::operations::BalancerSettings;
use millrace_types::node_id::NodeId;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Episode {
    /// Planned operations while followers lag.
    Maintenance,
    /// The replicas go offline one by one, and return in any order.
    Outages,
    /// The same, and an operator requests unclean elections.
    UncleanElection,
    /// A leader loses its followers, and may then crash.
    Isolation,
    BitRot,
    /// Replicas are offline for longer than `--rebuild-after`, and return intact.
    Rebuild,
    /// `--replace-lost-disk`.
    LostDisk,
    /// `cluster remove --accept-data-loss`.
    LostNode,
    /// `cluster recover`.
    LostQuorum,
}

impl Episode {
    pub const ALL: [Episode; 9] = [
        Episode::Maintenance,
        Episode::Outages,
        Episode::UncleanElection,
        Episode::Isolation,
        Episode::BitRot,
        Episode::Rebuild,
        Episode::LostDisk,
        Episode::LostNode,
        Episode::LostQuorum,
    ];
}

impl Run {
    pub(super) async fn run_episode(&mut self, episode: Episode) -> Check {
        self.start_all().await?;
        self.settle().await?;
        let topic = &self.shuffled(self.topics.clone())[0];
        let before: Vec<_> = self.topics.iter().map(|t| self.partition(t)).collect();
        tracing::info!(?episode, topic = topic.name, partitions = ?before, "run: an episode begins");
        match self.rng.below(8) {
            0 | 1 if !topic.settings.compact => self.delete_records(topic).await,
            2 => self.delete_spares().await?,
            _ => {}
        }
        self.set_producing(true);
        self.pause(100, 600).await;
        match episode {
            Episode::Maintenance => self.maintenance(topic).await?,
            Episode::Outages => self.outages(topic, ElectionType::Preferred).await?,
            Episode::UncleanElection => self.outages(topic, ElectionType::Unclean).await?,
            Episode::Isolation => self.isolation(topic).await,
            Episode::BitRot => self.bit_rot(topic).await?,
            Episode::Rebuild => self.rebuild(topic).await?,
            Episode::LostDisk => self.lost_disk(topic).await?,
            Episode::LostNode => self.lost_node(topic).await?,
            Episode::LostQuorum => self.lost_quorum().await?,
        }
        self.start_all().await?;
        self.settle().await?;
        for (topic, before) in self.topics.iter().zip(before) {
            // An unclean election may choose a replica that fell behind in this episode, but not one that was added or emptied.
            let is_allowed = topic.settings.unclean || episode == Episode::UncleanElection;
            if is_allowed && self.partition(topic).unclean != before.unclean {
                let mut ledger = topic.ledger.borrow_mut();
                ledger.accept_loss(|_, entry| entry.stage < Stage::OnAllReplicas);
            }
            self.check_log(topic).await?;
        }
        if episode == Episode::BitRot {
            self.check_every_replica(topic).await?;
        }
        if self.cluster.sim.random().is_multiple_of(4) {
            // What the remedy has repaired, copied or set aside has to be durable.
            for node in self.cluster.nodes() {
                self.kill(node).await;
            }
            self.start_all().await?;
            self.check_served().await?;
        }
        Ok(())
    }

    async fn maintenance(&mut self, topic: &Topic) -> Check {
        let (slow, net) = (self.partition(topic).leader, self.cluster.sim.net());
        let latency = Duration::from_millis(self.rng.between(1, 120));
        for other in self.nodes_except(&[slow]) {
            net.slow(machine(slow), machine(other), latency);
        }
        let throttle = self.rng.pick(&[None, Some(1 << 20)]);
        self.configure(BalancerSettings {
            throttle,
            ..Default::default()
        })
        .await?;
        for _ in 0..2 {
            self.planned_operation(topic, slow).await?;
            self.pause(300, 2_000).await;
        }
        self.heal_links(slow);
        Ok(())
    }

    pub(super) fn heal_links(&self, node: NodeId) {
        for other in self.machines.all.iter().filter(|other| **other != node) {
            self.cluster.sim.net().heal(machine(node), machine(*other));
        }
    }

    async fn outages(&mut self, topic: &Topic, election: ElectionType) -> Check {
        let replicas = self.shuffled(self.partition(topic).replicas);
        if matches!(election, ElectionType::Preferred) && self.rng.one_in(2) {
            self.reassign(topic).await;
        }
        let gap_ms_max = self.rng.pick(&[0, 1_500, 1_500]);
        for node in &replicas {
            self.stop_or_kill(*node).await?;
            self.pause(0, gap_ms_max).await;
        }
        for node in self.shuffled(replicas) {
            self.begin_start(node);
            self.pause(0, 4_500).await;
            self.elect(election).await;
            self.pause(0, 500).await;
        }
        Ok(())
    }

    async fn isolation(&mut self, topic: &Topic) {
        let (leader, net) = (self.partition(topic).leader, self.cluster.sim.net());
        tracing::info!(node = %leader, "run: isolating a node");
        for other in self.nodes_except(&[leader]) {
            net.partition(machine(leader), machine(other));
        }
        self.pause(300, 5_000).await;
        if self.rng.one_in(2) {
            self.kill(leader).await;
        }
        for other in self.nodes_except(&[leader]) {
            net.heal(machine(leader), machine(other));
        }
        // The node accepts `acks=1` records until it learns of its successor.
        self.pause(2_000, 2_000).await;
        for topic in &self.topics {
            let mut ledger = topic.ledger.borrow_mut();
            ledger.write_off(|_, entry| entry.stage == Stage::OnLeader);
        }
    }

    /// Corrupts several replicas, so that each record stays intact on one. That one may be offline at first, or be reassigned.
    async fn bit_rot(&mut self, topic: &Topic) -> Check {
        let replicas = self.shuffled(self.partition(topic).replicas);
        // A restart writes the records back, and empties the caches.
        self.stop(&replicas).await?;
        let records = self.shuffled(topic.ledger.borrow().replicated());
        let count = self.rng.between(2, 4) as usize;
        for (id, intact) in records.into_iter().zip(replicas.iter().cycle()).take(count) {
            for node in replicas.iter().filter(|node| *node != intact) {
                if !self.rng.one_in(4) {
                    self.flip_bit(*node, topic, id);
                }
            }
        }
        let late = usize::from(self.rng.one_in(3));
        self.start(&replicas[late..]).await?;
        if self.rng.one_in(3) {
            self.reassign(topic).await;
        }
        for _ in 0..self.rng.below(8) {
            let is_readable = topic.read().await.is_some();
            tracing::info!(is_readable, "run: reading a corrupt log");
            self.pause(200, 1_200).await;
        }
        Ok(())
    }

    /// Reads from each replica in turn until all are repaired, so that no corruption is left for the next episode.
    async fn check_every_replica(&self, topic: &Topic) -> Check {
        for node in self.partition(topic).replicas {
            self.until("a corrupt replica is not repaired", async || {
                self.cluster.propose_leader(topic.name, 0, node).await;
                let elected = self.partition(topic);
                let serves = elected.leader == node
                    && topic.read().await.is_some()
                    && self.partition(topic) == elected;
                serves || !elected.replicas.contains(&node)
            })
            .await?;
            self.check_log(topic).await?;
        }
        Ok(())
    }

    async fn rebuild(&mut self, topic: &Topic) -> Check {
        let rebuild_after_ms = self.rng.between(1_000, 2_000);
        self.configure(BalancerSettings {
            rebuild_after_ms,
            ..Default::default()
        })
        .await?;
        for node in self.shuffled(self.partition(topic).replicas) {
            if self.has_quorum_without(&[node]) {
                self.stop_or_kill(node).await?;
                self.pause(0, 2_500).await;
            }
        }
        self.pause(3_000, 8_000).await;
        self.start_all().await?;
        self.configure(BalancerSettings::default()).await
    }

    /// Destroys the leader's disk, often while followers are offline and behind. Returns the node, once the others have a quorum.
    async fn lose_leader(&mut self, topic: &Topic) -> Result<NodeId, Violation> {
        let partition = self.partition(topic);
        let mut offline = Vec::new();
        for node in self.shuffled(partition.replicas) {
            if node != partition.leader && self.has_quorum_without(&[node]) && !self.rng.one_in(4) {
                self.stop_or_kill(node).await?;
                offline.push(node);
                self.pause(300, 2_000).await;
            }
        }
        self.kill(partition.leader).await;
        self.destroy_disk(partition.leader);
        if !self.has_quorum_without(&[]) {
            self.start(&offline).await?;
        }
        Ok(partition.leader)
    }

    async fn lost_disk(&mut self, topic: &Topic) -> Check {
        let node = self.lose_leader(topic).await?;
        self.start(&[node]).await?;
        self.pause(0, 4_000).await;
        Ok(())
    }

    async fn lost_node(&mut self, topic: &Topic) -> Check {
        let node = self.lose_leader(topic).await?;
        self.begin_removal(node).await?;
        for _ in 0..self.rng.below(6) {
            self.pause(500, 1_500).await;
            self.accept_data_loss(node).await;
        }
        self.start(&self.nodes_except(&[node])).await?;
        self.complete_forced_removal(node).await
    }

    async fn lost_quorum(&mut self) -> Check {
        let mut lost = self.shuffled(self.voters());
        let most = lost.len().min(self.cluster.nodes().len() - 1);
        lost.truncate(self.rng.between(lost.len() as u64 / 2 + 1, most as u64) as usize);
        for node in &lost {
            self.kill(*node).await;
            self.destroy_disk(*node);
            self.pause(0, 500).await;
        }
        let survivors = self.nodes_except(&lost);
        self.stop(&survivors).await?;
        let recovered = self.recover_quorum(&survivors).await?;
        self.start(&[recovered]).await?;
        self.start(&survivors).await?;
        let abandoned =
            (self.cluster.nodes().len() > NODES_MIN && self.rng.one_in(3)).then(|| lost.remove(0));
        let restarted = self.rng.pick(&survivors);
        if restarted != recovered && self.has_quorum_without(&[restarted]) {
            self.stop(&[restarted]).await?;
        }
        for node in lost {
            if abandoned.is_some() {
                // Empty seeds that know no member wait for each other.
                let seeds: Vec<NodeId> = self
                    .cluster
                    .hold(node)
                    .into_iter()
                    .filter(|seed| *seed != recovered)
                    .chain([recovered])
                    .collect();
                self.cluster.add(node, &seeds);
            }
            self.begin_start(node);
        }
        self.pause(0, 5_000).await;
        self.start(&survivors).await?;
        tiering::reclaim_bucket(&self.cluster).await?;
        if let Some(node) = abandoned {
            self.request(ClusterRequest::StopAwaiting).await?;
            self.begin_removal(node).await?;
            self.complete_forced_removal(node).await?;
        }
        Ok(())
    }
}
