//! Turns the samples of one tick into an assessment. Does no I/O.

use super::disk_work::WorkMeter;
use super::disks::{DiskMonitor, PeerDisks};
use super::links::{LinkMonitor, UnheardMonitor, is_live, reports};
use super::pauses::PauseMonitor;
use super::slow_links::SlowLinkMonitor;
use super::ticks;
use super::window::{Load, Streak};
use crate::shard::fitness_board::{
    Assessment, NodeFault, PeerSample, PeerSamples, Redirect, ShardSample,
};
use millrace_meta::fitness::{ClusterFitness, DiskFault, FitnessReport};
use millrace_meta::isr_policy::PAUSE_MAX_MS;
use millrace_meta::unreplicated::Unreplicated;
use millrace_types::node_id::NodeId;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The controller's session timeout.
const STALE_TICKS: u32 = ticks(3);
/// How long consumers are redirected without evidence that a controller exists.
const UNCONFIRMED_REDIRECT_TICKS: u32 = ticks(10);
/// When clients are disconnected: once the successors should be elected, and again in case that took longer.
const DISCONNECT_TICKS: [u32; 2] = [ticks(2), ticks(5)];
/// A shard that has not raised its fence this long after the start of a stall is blocked, and acknowledges nothing either.
const FENCE_TICKS: u32 = 2;

#[derive(Default)]
pub(super) struct Inputs {
    pub shards: Vec<ShardSample>,
    pub peers: PeerSamples,
    /// The number of the append to the metadata log that is in flight.
    pub metadata_append: Option<u64>,
    pub controller: Option<NodeId>,
    pub voters: Vec<NodeId>,
    pub is_report_only: bool,
}

#[derive(Default)]
pub(super) struct Assessor {
    node: NodeId,
    disks: Vec<(PathBuf, DiskMonitor)>,
    /// The disk of each shard's journal.
    homes: Vec<usize>,
    work: WorkMeter,
    /// By shard.
    stalls: Vec<Streak>,
    network_load: Load,
    pauses: PauseMonitor,
    links: LinkMonitor,
    unheard: UnheardMonitor,
    slow_links: SlowLinkMonitor,
    without_controller: Streak,
    redirecting: Streak,
    /// The number of shards with blocked leaders at the last tick.
    blocked_shards: usize,
    generation: u64,
}

impl Assessor {
    pub fn new(node: NodeId, disks: Vec<PathBuf>, homes: Vec<usize>) -> Assessor {
        Assessor {
            node,
            work: WorkMeter::new(disks.len(), homes.len()),
            disks: disks
                .into_iter()
                .map(|path| (path, DiskMonitor::default()))
                .collect(),
            stalls: vec![Streak::default(); homes.len()],
            homes,
            ..Assessor::default()
        }
    }

    pub fn assess(&mut self, inputs: &Inputs) -> Assessment {
        let (mut report, stalled_shards) = self.measure(inputs);
        let mut cluster = self.cluster_fitness(inputs, &report.shard_faults, &report.slow_links);
        self.pauses
            .tick(&mut cluster, self.node, &report, &inputs.peers);
        let faults = self.describe(&cluster);
        let is_stalled = self.disks.iter().any(|(_, disk)| disk.is_stalled);
        let unreliable = cluster
            .unfit_nodes()
            .chain(is_stalled.then_some(self.node))
            .collect();
        let acts = !inputs.is_report_only;
        if !acts {
            cluster = ClusterFitness::default();
        }
        let is_cut_off =
            (acts && self.is_first_disk_stalled()) || cluster.detached.contains(&self.node);
        // An observer remembers its last controller even after that node has lost the quorum.
        let is_in_charge = |peer: &PeerSample| {
            peer.silent_ticks <= 1
                && peer
                    .report
                    .as_ref()
                    .is_none_or(|report| report.has_controller)
        };
        let is_in_contact = inputs.controller.is_some_and(|node| {
            node == self.node || inputs.peers.get(&node).is_some_and(is_in_charge)
        });
        let is_stale = self.without_controller.tick(!is_in_contact) >= STALE_TICKS || is_cut_off;
        // A node sends no report during its startup.
        let do_all_report = inputs
            .peers
            .values()
            .all(|peer| !is_live(peer) || peer.report.is_some());
        let is_detached = is_stale
            && acts
            && do_all_report
            && reports(&inputs.peers).any(|(_, report)| report.has_controller);
        report.has_controller = is_in_contact && !is_cut_off;
        let unheard = self.unheard.tick(&inputs.peers);
        // Without enough fit nodes, a load balancer would be left with too few or none.
        let fit = reports(&inputs.peers)
            .filter(|(node, report)| report.has_controller && cluster.is_node_fit(*node));
        let are_others_fit = 2 * fit.count() > inputs.peers.len();
        Assessment {
            node: self.node,
            report: Some(report),
            is_report_only: !acts,
            fenced_shards: if acts {
                stalled_shards
            } else {
                BTreeSet::new()
            },
            unreliable,
            is_unready: is_detached || (are_others_fit && !cluster.is_node_fit(self.node)),
            peer_latencies_ms: reports(&inputs.peers)
                .map(|(node, report)| (node, report.flush_ms))
                .collect(),
            faults,
            should_resign: acts
                && inputs.controller == Some(self.node)
                && should_resign(inputs, &unheard),
            inbound_faults: unheard
                .into_iter()
                .map(|sender| broken_link(self.node, sender, self.node))
                .collect(),
            cluster,
            is_detached,
            redirect: self.redirect(inputs, is_stale, is_detached),
        }
    }

    /// Judges this node's disks and links. Also returns the stalled shards that may only have paused.
    fn measure(&mut self, inputs: &Inputs) -> (FitnessReport, BTreeSet<usize>) {
        let work = self
            .work
            .tick(&inputs.shards, &self.homes, inputs.metadata_append);
        let peers = PeerDisks::of(&inputs.peers);
        for ((_, disk), work) in self.disks.iter_mut().zip(&work) {
            disk.tick(work, peers);
        }
        let (mut shard_faults, mut stalled) = (Vec::new(), BTreeSet::new());
        let (mut unreplicated, mut hung_shards) = (Unreplicated::default(), Vec::new());
        for (shard, sample) in inputs.shards.iter().enumerate() {
            let first = self.is_first_disk_stalled().then_some(&self.disks[0].1);
            let disks = self.disks_of(shard).chain(first);
            let waited_ms = disks
                .filter(|disk| disk.fault == Some(DiskFault::Stalled))
                .map(|disk| disk.waited_ms)
                .max();
            let is_stalled = waited_ms.is_some();
            if waited_ms >= Some(PAUSE_MAX_MS) {
                hung_shards.push(shard as i32);
            } else {
                stalled.extend(is_stalled.then_some(shard));
                unreplicated.merge(&sample.unreplicated);
            }
            // A reported stall causes elections, which must not overtake the shard's last `acks=1` records.
            let is_reported = self.stalls[shard].tick(is_stalled) > FENCE_TICKS
                || (is_stalled && sample.is_fenced);
            let slow = self
                .disks_of(shard)
                .any(|disk| disk.is_suspect)
                .then_some(DiskFault::Slow);
            shard_faults.push(is_reported.then_some(DiskFault::Stalled).or(slow));
        }
        if shard_faults.iter().all(Option::is_none) {
            shard_faults.clear();
        }
        let network_load_kib = self
            .network_load
            .tick(inputs.shards.iter().map(|shard| shard.traffic_bytes).sum());
        let highest = |of: fn(&DiskMonitor) -> u32| {
            self.disks
                .iter()
                .map(|(_, disk)| of(disk))
                .fold(0, u32::max)
        };
        let silent = inputs.peers.iter().filter(|(_, peer)| !is_live(peer));
        let report = FitnessReport {
            network_load_kib,
            disk_load_kib: highest(|disk| disk.load_kib),
            flush_ms: highest(DiskMonitor::usual_ms),
            hung_shards,
            unreplicated,
            shard_faults,
            silent: silent.map(|(node, _)| *node).collect(),
            slow_links: self.slow_links.tick(&inputs.peers, network_load_kib),
            ..FitnessReport::default()
        };
        (report, stalled)
    }

    /// The disk of a shard's journal, and the faulty disks that the shard has waited for.
    fn disks_of(&self, shard: usize) -> impl Iterator<Item = &DiskMonitor> {
        let disks = self.disks.iter().map(|(_, disk)| disk);
        let awaited = disks.filter(move |disk| disk.waiting_shards.contains(&shard));
        awaited.chain([&self.disks[self.homes[shard]].1])
    }

    /// The first disk has the metadata log, without which no shard learns of a leader change.
    fn is_first_disk_stalled(&self) -> bool {
        self.disks[0].1.blocks_logs
    }

    fn cluster_fitness(
        &mut self,
        inputs: &Inputs,
        own: &[Option<DiskFault>],
        own_slow_links: &[NodeId],
    ) -> ClusterFitness {
        let mut cluster = ClusterFitness {
            broken_links: self.links.tick(self.node, &inputs.peers),
            ..ClusterFitness::default()
        };
        let of_peers =
            reports(&inputs.peers).map(|(node, report)| (node, &report.shard_faults[..]));
        for (node, faults) in of_peers.chain([(self.node, own)]) {
            if faults.iter().any(Option::is_some) {
                cluster.shard_faults.insert(node, faults.to_vec());
            }
            if inputs
                .controller
                .is_some_and(|controller| !cluster.are_linked(node, controller))
            {
                cluster.detached.insert(node);
            }
        }
        let of_peers = reports(&inputs.peers).map(|(node, report)| (node, &report.slow_links[..]));
        let mut reported = BTreeSet::new();
        for (node, slow_links) in of_peers.chain([(self.node, own_slow_links)]) {
            for peer in slow_links {
                cluster.slow_links.insert((node, *peer));
                if !reported.insert(*peer) {
                    cluster.slow_nodes.insert(*peer);
                }
            }
        }
        cluster
    }

    fn redirect(&mut self, inputs: &Inputs, is_stale: bool, is_detached: bool) -> Redirect {
        let is_dead = |node: &NodeId| {
            reports(&inputs.peers)
                .any(|(_, report)| report.has_controller && report.silent.contains(node))
        };
        let may_have_controller = |(node, peer): &(&NodeId, &PeerSample)| {
            if is_live(peer) {
                peer.report
                    .as_ref()
                    .is_some_and(|report| report.has_controller)
            } else {
                !peer.is_refusing && !is_dead(node)
            }
        };
        let peers = inputs
            .peers
            .iter()
            .filter(|peer| is_stale && may_have_controller(peer));
        let mut successors = Vec::from_iter(peers.map(|(node, _)| *node));
        let votes = inputs
            .voters
            .iter()
            .filter(|voter| successors.contains(voter));
        if !is_detached && 2 * votes.count() <= inputs.voters.len() {
            successors.clear();
        }
        let is_any_stalled = self
            .disks
            .iter()
            .any(|(_, disk)| disk.fault == Some(DiskFault::Stalled))
            && !inputs.is_report_only;
        let age = self
            .redirecting
            .tick(is_any_stalled || !successors.is_empty());
        let blocked = inputs.shards.iter().filter(|s| s.has_blocked_leaders);
        let blocked = blocked.count();
        let is_newly_blocked = std::mem::replace(&mut self.blocked_shards, blocked) < blocked;
        self.generation += u64::from(DISCONNECT_TICKS.contains(&age) || is_newly_blocked);
        Redirect {
            includes_consumers: !successors.is_empty()
                && (is_detached || age <= UNCONFIRMED_REDIRECT_TICKS),
            successors,
            generation: self.generation,
        }
    }

    fn describe(&self, cluster: &ClusterFitness) -> Vec<NodeFault> {
        let mut faults = Vec::new();
        for (path, disk) in &self.disks {
            let fault = disk.is_stalled.then_some(DiskFault::Stalled).or(disk.fault);
            faults.extend(fault.map(|fault| {
                disk_fault(self.node, &format!("the disk of {}", path.display()), fault)
            }));
        }
        for (node, by_shard) in cluster
            .shard_faults
            .iter()
            .filter(|(node, _)| **node != self.node)
        {
            let worst = by_shard.iter().flatten().max();
            faults.extend(worst.map(|fault| disk_fault(*node, "a disk", *fault)));
        }
        for (sender, receiver) in &cluster.broken_links {
            let node = if cluster.detached.contains(receiver) {
                receiver
            } else {
                sender
            };
            faults.push(broken_link(*node, *sender, *receiver));
        }
        for (reporter, node) in &cluster.slow_links {
            faults.push(NodeFault {
                node: *node,
                kind: "link_slow".to_string(),
                message: format!("the link to node {reporter} has recently been slow, losing packets or down: check its interfaces, cables and route"),
            });
        }
        faults
    }
}

/// A controller that misses several running nodes fences them all, which can leave partitions below `min.insync.replicas`. Any live voter may
/// succeed that controller, so each has to miss fewer nodes. That also rules out a cycle of resignations.
fn should_resign(inputs: &Inputs, unheard: &[NodeId]) -> bool {
    let silent = inputs.peers.values().filter(|peer| !is_live(peer)).count();
    let mut successors = inputs
        .peers
        .iter()
        .filter(|(node, peer)| is_live(peer) && inputs.voters.contains(node));
    let is_better = |report: &FitnessReport| report.has_controller && report.silent.len() < silent;
    unheard.len() > 1 && successors.all(|(_, peer)| peer.report.as_ref().is_some_and(is_better))
}

fn broken_link(node: NodeId, sender: NodeId, receiver: NodeId) -> NodeFault {
    NodeFault {
        node,
        kind: "link_broken".to_string(),
        message: format!(
            "the link from node {sender} to node {receiver} is broken: check its firewall, route and MTU"
        ),
    }
}

fn disk_fault(node: NodeId, disk: &str, fault: DiskFault) -> NodeFault {
    let (kind, state) = match fault {
        DiskFault::Stalled => ("disk_stalled", "is stalled"),
        DiskFault::Slow => (
            "disk_slow",
            "has recently paused, or been much slower than those of other nodes",
        ),
    };
    NodeFault {
        node,
        kind: kind.to_string(),
        message: format!("{disk} {state}: check the device and `dmesg`"),
    }
}
