//! Turns the samples of one tick into an assessment. Does no I/O.

use super::disks::{DiskMonitor, DiskWork, STALLED_TICKS};
use super::links::{is_live, reports, LinkMonitor};
use super::ticks;
use crate::meta::fitness::{ClusterFitness, DiskFault, FitnessReport};
use crate::shard::fitness_board::{
    Assessment, NodeFault, PeerSample, PeerSamples, Redirect, ShardSample,
};
use std::path::PathBuf;

/// The controller's session timeout.
const STALE_TICKS: u32 = ticks(3);
/// How long consumers are redirected without evidence that a controller exists.
const UNCONFIRMED_REDIRECT_TICKS: u32 = ticks(10);
/// When clients are disconnected: once the successors should be elected, and again in case that took longer.
const DISCONNECT_TICKS: [u32; 2] = [ticks(2), ticks(5)];

#[derive(Default)]
pub(super) struct Inputs {
    pub shards: Vec<ShardSample>,
    pub peers: PeerSamples,
    /// The number of the append to the metadata log that is in flight.
    pub metadata_append: Option<u64>,
    pub controller: Option<i32>,
    pub voters: Vec<i32>,
}

/// Counts the consecutive ticks at which a condition holds.
#[derive(Clone, Copy, Default)]
struct Streak(u32);

impl Streak {
    fn tick(&mut self, holds: bool) -> u32 {
        self.0 = if holds { self.0.saturating_add(1) } else { 0 };
        self.0
    }
}

#[derive(Default)]
pub(super) struct Assessor {
    node: i32,
    disks: Vec<(PathBuf, DiskMonitor)>,
    /// The disk of each shard's journal.
    homes: Vec<usize>,
    /// The previous sample, and the ticks without progress.
    shards: Vec<(ShardSample, Streak)>,
    metadata: (Option<u64>, Streak),
    links: LinkMonitor,
    without_controller: Streak,
    redirecting: Streak,
    generation: u64,
}

impl Assessor {
    pub fn new(node: i32, disks: Vec<PathBuf>, homes: Vec<usize>) -> Assessor {
        Assessor {
            node,
            disks: disks
                .into_iter()
                .map(|path| (path, DiskMonitor::default()))
                .collect(),
            shards: vec![Default::default(); homes.len()],
            homes,
            ..Assessor::default()
        }
    }

    pub fn assess(&mut self, inputs: &Inputs) -> Assessment {
        self.measure_disks(inputs);
        let shard_faults = self.shard_faults();
        let cluster = self.cluster_fitness(inputs, &shard_faults);
        let is_cut_off = self.is_first_disk_stalled() || cluster.detached.contains(&self.node);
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
        // The controller of an earlier release replaces no leader whose heartbeats arrive.
        let do_all_report = inputs
            .peers
            .values()
            .all(|peer| !is_live(peer) || peer.report.is_some());
        let is_detached = is_stale
            && do_all_report
            && reports(&inputs.peers).any(|(_, report)| report.has_controller);
        let silent = inputs.peers.iter().filter(|(_, peer)| !is_live(peer));
        Assessment {
            node: self.node,
            report: Some(FitnessReport {
                has_controller: is_in_contact && !is_cut_off,
                flush_ms: self
                    .disks
                    .iter()
                    .map(|(_, disk)| disk.peak_ms)
                    .max()
                    .unwrap_or(0),
                shard_faults,
                silent: silent.map(|(node, _)| *node).collect(),
            }),
            faults: self.describe(&cluster),
            cluster,
            is_detached,
            redirect: self.redirect(inputs, is_stale, is_detached),
        }
    }

    fn measure_disks(&mut self, inputs: &Inputs) {
        let mut work = vec![DiskWork::default(); self.disks.len()];
        let append = inputs.metadata_append;
        let is_same_append = std::mem::replace(&mut self.metadata.0, append) == append;
        work[0].waiting_ticks = self.metadata.1.tick(is_same_append && append.is_some());
        for (((previous, waiting), sample), home) in
            self.shards.iter_mut().zip(&inputs.shards).zip(&self.homes)
        {
            let (previous, work) = (std::mem::replace(previous, *sample), &mut work[*home]);
            if previous.number == 0 {
                continue;
            }
            let flushes = sample.journal.flushes - previous.journal.flushes;
            // On ext4, a write to a stalled disk can block the submitting thread.
            let is_waiting = sample.journal.is_waiting || sample.number == previous.number;
            work.waiting_ticks = work
                .waiting_ticks
                .max(waiting.tick(is_waiting && flushes == 0));
            work.flushes += flushes;
            work.flush_ns += sample.journal.flush_ns - previous.journal.flush_ns;
            work.bytes += sample.bytes - previous.bytes;
        }
        let mut peers_ms =
            Vec::from_iter(reports(&inputs.peers).map(|(_, report)| report.flush_ms));
        let has_peers = !peers_ms.is_empty();
        peers_ms.retain(|ms| *ms > 0);
        peers_ms.sort_unstable();
        for ((_, disk), work) in self.disks.iter_mut().zip(work) {
            // An idle peer is no measure for a slow disk, but is better than a stalled one.
            let idle_ms = (has_peers && work.waiting_ticks >= STALLED_TICKS).then_some(0);
            disk.tick(work, peers_ms.get(peers_ms.len() / 2).copied().or(idle_ms));
        }
    }

    /// The first disk has the metadata log, without which no shard learns of a leader change.
    fn is_first_disk_stalled(&self) -> bool {
        self.disks[0].1.fault == Some(DiskFault::Stalled)
    }

    fn shard_faults(&self) -> Vec<Option<DiskFault>> {
        if self.disks.iter().all(|(_, disk)| disk.fault.is_none()) {
            return Vec::new();
        }
        let common = self.is_first_disk_stalled().then_some(DiskFault::Stalled);
        self.homes
            .iter()
            .map(|home| common.or(self.disks[*home].1.fault))
            .collect()
    }

    fn cluster_fitness(&mut self, inputs: &Inputs, own: &[Option<DiskFault>]) -> ClusterFitness {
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
        cluster
    }

    fn redirect(&mut self, inputs: &Inputs, is_stale: bool, is_detached: bool) -> Redirect {
        let is_dead = |node: &i32| {
            reports(&inputs.peers)
                .any(|(_, report)| report.has_controller && report.silent.contains(node))
        };
        let may_have_controller = |(node, peer): &(&i32, &PeerSample)| {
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
            .any(|(_, disk)| disk.fault == Some(DiskFault::Stalled));
        let age = self
            .redirecting
            .tick(is_any_stalled || !successors.is_empty());
        self.generation += u64::from(DISCONNECT_TICKS.contains(&age));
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
            faults.push(NodeFault {
                node: if cluster.detached.contains(receiver) { *receiver } else { *sender },
                kind: "link_broken".to_string(),
                message: format!("the link from node {sender} to node {receiver} is broken: check its firewall, route and MTU"),
            });
        }
        faults
    }
}

fn disk_fault(node: i32, disk: &str, fault: DiskFault) -> NodeFault {
    let (kind, state) = match fault {
        DiskFault::Stalled => ("disk_stalled", "is stalled"),
        DiskFault::Slow => (
            "disk_slow",
            "has been much slower than those of other nodes",
        ),
    };
    NodeFault {
        node,
        kind: kind.to_string(),
        message: format!("{disk} {state}: check the device and `dmesg`"),
    }
}
