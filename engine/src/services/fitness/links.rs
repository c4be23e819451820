//! Tells broken links from dead nodes: a link is broken if one running node receives no heartbeats from another.

use super::ticks;
use crate::shard::fitness_board::{PeerSample, PeerSamples};
use millrace_meta::fitness::FitnessReport;
use millrace_types::node_id::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// A working link delivers several heartbeats in this time.
pub(super) const LATE_TICKS: u32 = ticks(1);
const SILENT_TICKS: u32 = ticks(2);
/// Nodes notice the failure or the return of a peer at different times.
const BROKEN_TICKS: u32 = ticks(2);
/// Also allows for the backoff of a peer that reconnects to this node.
const UNHEARD_TICKS: u32 = ticks(3);

pub(super) fn is_live(peer: &PeerSample) -> bool {
    peer.silent_ticks <= SILENT_TICKS && !peer.is_refusing
}

/// The reports of the live peers.
pub(super) fn reports(peers: &PeerSamples) -> impl Iterator<Item = (NodeId, &FitnessReport)> {
    let live = peers.iter().filter(|(_, peer)| is_live(peer));
    live.filter_map(|(node, peer)| Some((*node, peer.report.as_ref()?)))
}

/// By sender and receiver, the consecutive ticks at which a link was reported.
#[derive(Default)]
pub(super) struct LinkMonitor(BTreeMap<(NodeId, NodeId), u32>);

impl LinkMonitor {
    /// Returns the broken links, by sender and receiver.
    pub fn tick(&mut self, local: NodeId, peers: &PeerSamples) -> BTreeSet<(NodeId, NodeId)> {
        let (previous, mut broken) = (std::mem::take(&mut self.0), BTreeSet::new());
        let is_running = |node: &&NodeId| **node == local || peers.get(node).is_some_and(is_live);
        for (receiver, report) in reports(peers) {
            for sender in report.silent.iter().filter(is_running) {
                let link = (*sender, receiver);
                let count = previous
                    .get(&link)
                    .map_or(1, |count| count.saturating_add(1));
                self.0.insert(link, count);
                broken.extend((count >= BROKEN_TICKS).then_some(link));
            }
        }
        broken
    }
}

/// By peer, the consecutive ticks at which its heartbeats reached another node but not this one.
///
/// A fault in either direction stops TCP in both, so neither end of a link gets the other's report.
#[derive(Default)]
pub(super) struct UnheardMonitor(BTreeMap<NodeId, u32>);

impl UnheardMonitor {
    /// Returns the running peers whose link to this node is broken.
    pub fn tick(&mut self, peers: &PeerSamples) -> Vec<NodeId> {
        // A node without a controller may not know all members.
        let is_running = |node: &NodeId| {
            reports(peers).any(|(_, report)| report.has_controller && !report.silent.contains(node))
        };
        let unheard = peers
            .iter()
            .filter(|(node, peer)| !is_live(peer) && is_running(node));
        let count = |node: &NodeId| self.0.get(node).map_or(1, |count| count.saturating_add(1));
        self.0 = unheard.map(|(node, _)| (*node, count(node))).collect();
        self.0
            .iter()
            .filter(|(_, count)| **count >= UNHEARD_TICKS)
            .map(|(node, _)| *node)
            .collect()
    }
}
