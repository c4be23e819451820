//! Tells a node that may only have paused from one that has failed, by how long its stall, silence or broken link has lasted.

use super::TICK_MS;
use super::links::LATE_TICKS;
use crate::shard::fitness_board::PeerSamples;
use millrace_meta::fitness::{ClusterFitness, DiskFault, FitnessReport};
use millrace_meta::isr_policy::PAUSE_MAX_MS;
use millrace_types::node_id::NodeId;
use std::collections::BTreeMap;

/// By sender and receiver, the consecutive ticks at which a link was broken.
#[derive(Default)]
pub(super) struct PauseMonitor(BTreeMap<(NodeId, NodeId), u32>);

impl PauseMonitor {
    /// Fills in [`ClusterFitness::paused`] and [`ClusterFitness::hung`].
    pub fn tick(
        &mut self,
        cluster: &mut ClusterFitness,
        local: NodeId,
        own: &FitnessReport,
        peers: &PeerSamples,
    ) {
        let age = |link| self.0.get(link).map_or(1, |ticks| ticks.saturating_add(1));
        let broken = cluster.broken_links.iter();
        self.0 = broken.map(|link| (*link, age(link))).collect();
        let running = peers.iter().filter(|(_, peer)| !peer.is_refusing);
        let reports = running
            .filter_map(|(node, peer)| Some((*node, peer.report.as_ref()?, peer.silent_ticks)));
        for (node, report, silent_ticks) in reports.chain([(local, own, 0)]) {
            let is_newly_cut = self.0.iter().any(|((a, b), ticks)| {
                [*a, *b].contains(&node) && ticks.saturating_mul(TICK_MS) < PAUSE_MAX_MS
            });
            cluster.hung.extend(
                report
                    .hung_shards
                    .iter()
                    .map(|shard| (node, *shard as usize)),
            );
            let stalled = report
                .shard_faults
                .iter()
                .filter(|fault| **fault == Some(DiskFault::Stalled));
            let is_stalled = stalled.count() > report.hung_shards.len();
            let is_paused = if silent_ticks > LATE_TICKS {
                (silent_ticks - LATE_TICKS).saturating_mul(TICK_MS) < PAUSE_MAX_MS
            } else {
                is_stalled || is_newly_cut
            };
            if is_paused && report.unreplicated.as_bytes().is_some() {
                cluster.paused.insert(node, report.unreplicated.clone());
            }
        }
    }
}
