//! Finds the links of this node that are slow, lose packets or keep going down, by the rule of the [window](super::window).
//!
//! Round trips and losses are the kernel's measurements, so a busy CPU does not count against a link. A round trip is compared with the
//! link's own past, so a distant node stays in the ISR. A link is an outlier only beside much better ones: otherwise this node's interface
//! is at fault, or the entire network.

use super::links::{LATE_TICKS, reports};
use super::window::{SLOW_MS, SUSPECT_TICKS, Window, is_busier};
use crate::shard::fitness_board::{PeerSample, PeerSamples};
use millrace_meta::fitness::OUTLIER_FACTOR;
use millrace_types::node_id::NodeId;
use std::collections::BTreeMap;

/// The most bad ticks for one outage, however long. A single outage is no reason to expect another.
const OUTAGE_TICKS_MAX: u32 = SUSPECT_TICKS / 2;

#[derive(Default)]
struct Link {
    incarnation: u64,
    best_ms: Option<u32>,
    /// The link works, and its round trip is far from being bad.
    is_fast: bool,
    /// Outbound and inbound, at the previous tick. `None` during an outage, whose retransmissions say nothing about the time after it.
    lost_segments: Option<[u32; 2]>,
    window: Window,
}

impl Link {
    /// Returns whether the tick is bad. `others_kib` is the load of the busiest node besides the peer.
    fn measure(&mut self, peer: &PeerSample, others_kib: u32) -> bool {
        self.is_fast = false;
        let before = self.lost_segments.take();
        let (Some(outbound), Some(report), false) = (peer.outbound, &peer.report, peer.is_refusing)
        else {
            return false;
        };
        if peer.silent_ticks > LATE_TICKS {
            return peer.silent_ticks - LATE_TICKS <= OUTAGE_TICKS_MAX;
        }
        let lost = *self
            .lost_segments
            .insert([outbound.lost_segments, report.lost_segments]);
        let has_lost = before.is_some_and(|before| lost[0] > before[0] || lost[1] > before[1]);
        let ms = outbound.rtt_ms;
        let best_ms = *self.best_ms.insert(self.best_ms.unwrap_or(ms).min(ms));
        let slow_ms = SLOW_MS.max(best_ms.saturating_mul(OUTLIER_FACTOR));
        self.is_fast = ms < slow_ms / 2;
        // A saturated interface queues and drops packets too.
        (has_lost || ms >= slow_ms) && !is_busier(report.network_load_kib, others_kib)
    }
}

#[derive(Default)]
pub(super) struct SlowLinkMonitor(BTreeMap<NodeId, Link>);

impl SlowLinkMonitor {
    /// Returns the peers behind a suspect link. `own_kib` is this node's network load.
    pub fn tick(&mut self, peers: &PeerSamples, own_kib: u32) -> Vec<NodeId> {
        self.0.retain(|node, _| peers.contains_key(node));
        for (node, peer) in peers {
            let link = self.0.entry(*node).or_default();
            if link.incarnation != peer.incarnation {
                // The peer may have moved.
                *link = Link {
                    incarnation: peer.incarnation,
                    ..Link::default()
                };
            }
            let others = reports(peers).filter(|(other, _)| other != node);
            let is_bad = link.measure(
                peer,
                others
                    .map(|(_, report)| report.network_load_kib)
                    .fold(own_kib, u32::max),
            );
            link.window.record(is_bad);
        }
        let fast = self.0.values().filter(|link| link.is_fast);
        let mut bad_ticks = Vec::from_iter(fast.map(|link| link.window.bad_ticks()));
        bad_ticks.sort_unstable();
        // Half of the links have at most this many.
        let usual = bad_ticks.get(reports(peers).count().saturating_sub(1) / 2);
        let suspects = self.0.iter_mut().filter_map(|(node, link)| {
            let is_outlier =
                usual.is_some_and(|usual| link.window.bad_ticks() / OUTLIER_FACTOR >= *usual);
            // A silent peer stays listed, or it would rejoin the ISRs between its return and the next tick.
            (link.window.judge(is_outlier) && !peers[node].is_refusing).then_some(*node)
        });
        suspects.collect()
    }
}
