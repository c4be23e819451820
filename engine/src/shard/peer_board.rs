//! State that the shards of a node share with its heartbeats: each shard's status, and the liveness, clocks and retention of other nodes.

use super::Shard;
use super::fitness_board::FitnessBoard;
use crate::replica::Replica;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::controller::{NodeStatus, SESSION_MS};
use millrace_meta::{StaticRetention, TopicConfig};
use millrace_rt::{self as rt, Mono};
use millrace_types::node_id::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// A wall clock that is further than this from the cluster's median is skewed.
pub const CLOCK_SKEW_MAX_MS: i64 = 60_000;

/// Locked by heartbeats, periodic tasks and control requests, never on the path of a record.
pub struct PeerBoard {
    state: Mutex<State>,
    pub fitness: FitnessBoard,
}

struct State {
    /// By shard.
    shards: Vec<NodeStatus>,
    /// By node ID; only members send heartbeats.
    peers: BTreeMap<NodeId, Peer>,
    /// The nodes that cannot write, including this one.
    disk_full: BTreeSet<NodeId>,
    /// The members whose settings differ from this node's, even if they have gone offline since.
    retention: BTreeMap<NodeId, StaticRetention>,
    /// Never cleared: the wait ends with a stop.
    awaits_stop_permit: bool,
}

struct Peer {
    incarnation: u64,
    /// `None` once the peer's address has refused a connection.
    heartbeat_at: Option<Mono>,
    /// The peer's wall clock minus this node's monotonic clock. Independent of the local wall clock, so a jump of that clock counts as
    /// skew before the next heartbeat.
    clock_base_ms: i64,
    is_returning: bool,
    awaits_stop_permit: bool,
}

impl Peer {
    fn is_live(&self) -> bool {
        self.heartbeat_at
            .is_some_and(|at| rt::now() - at < Duration::from_millis(SESSION_MS))
    }
}

fn mono_ms() -> i64 {
    (rt::now().as_nanos() / 1_000_000) as i64
}

impl PeerBoard {
    pub fn new(shards: usize) -> Arc<PeerBoard> {
        let starting = NodeStatus {
            is_returning: true,
            ..NodeStatus::default()
        };
        Arc::new(PeerBoard {
            fitness: FitnessBoard::new(shards),
            state: Mutex::new(State {
                shards: vec![starting; shards],
                peers: BTreeMap::new(),
                disk_full: BTreeSet::new(),
                retention: BTreeMap::new(),
                awaits_stop_permit: false,
            }),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the lock is not poisoned")
    }

    /// Updates one shard's part of the node's status.
    pub fn report(&self, shard: usize, update: impl FnOnce(&mut NodeStatus)) {
        update(&mut self.state().shards[shard]);
    }

    /// The status of all shards together.
    pub fn status(&self) -> NodeStatus {
        let state = self.state();
        let lagging = state.shards.iter().flat_map(|shard| &shard.lagging);
        NodeStatus {
            is_returning: state.shards.iter().any(|shard| shard.is_returning),
            is_stopping: state.shards.iter().any(|shard| shard.is_stopping),
            wants_fencing: state.shards.iter().any(|shard| shard.wants_fencing),
            lagging: lagging.copied().collect(),
        }
    }

    /// Records a heartbeat.
    pub fn on_heartbeat(
        &self,
        node: NodeId,
        incarnation: u64,
        wall_ms: i64,
        awaits_stop_permit: bool,
    ) {
        let peer = Peer {
            incarnation,
            heartbeat_at: Some(rt::now()),
            clock_base_ms: wall_ms.saturating_sub(mono_ms()),
            is_returning: false,
            awaits_stop_permit,
        };
        self.state().peers.insert(node, peer);
    }

    /// Records the status that came with a node's last heartbeat.
    pub fn on_status(&self, node: NodeId, is_returning: bool, is_disk_full: bool) {
        let mut state = self.state();
        if let Some(peer) = state.peers.get_mut(&node) {
            peer.is_returning = is_returning;
        }
        if is_disk_full {
            state.disk_full.insert(node);
        } else {
            state.disk_full.remove(&node);
        }
    }

    /// Whether a peer has reported that some log has yet to be verified after its restart.
    pub fn is_returning(&self, node: NodeId) -> bool {
        self.state()
            .peers
            .get(&node)
            .is_some_and(|peer| peer.is_returning)
    }

    pub fn is_disk_full(&self, node: NodeId) -> bool {
        self.state().disk_full.contains(&node)
    }

    /// As input for the planner.
    pub fn disk_full_nodes(&self) -> BTreeSet<NodeId> {
        self.state().disk_full.iter().copied().collect()
    }

    /// Forgets a node that was removed from the cluster.
    pub fn forget(&self, node: NodeId) {
        let mut state = self.state();
        state.peers.remove(&node);
        state.disk_full.remove(&node);
        state.retention.remove(&node);
    }

    /// Records a member's settings; `None` if they are this node's. Returns whether they have changed.
    pub fn set_retention(&self, node: NodeId, settings: Option<StaticRetention>) -> bool {
        let mut state = self.state();
        let previous = match settings.clone() {
            Some(settings) => state.retention.insert(node, settings),
            None => state.retention.remove(&node),
        };
        previous != settings
    }

    /// The settings of other members that differ from this node's.
    fn other_retention(&self) -> Vec<StaticRetention> {
        let state = self.state();
        let mut others: Vec<&StaticRetention> = state.retention.values().collect();
        others.dedup();
        others.into_iter().cloned().collect()
    }

    pub fn on_connection_refused(&self, node: NodeId) {
        self.fitness.on_connection_refused(node);
        if let Some(peer) = self.state().peers.get_mut(&node) {
            peer.heartbeat_at = None;
        }
    }

    /// The incarnation (a random ID per startup) of a node that has sent a heartbeat within the session timeout, even if the metadata
    /// does not have that incarnation yet.
    pub fn live_incarnation(&self, node: NodeId) -> Option<u64> {
        let state = self.state();
        let peer = state.peers.get(&node)?;
        peer.is_live().then_some(peer.incarnation)
    }

    pub fn announce_stop(&self) {
        self.state().awaits_stop_permit = true;
    }

    pub fn awaits_stop_permit(&self) -> bool {
        self.state().awaits_stop_permit
    }

    /// Whether some other node is running and is not waiting for the stop permit.
    pub fn has_staying_peer(&self) -> bool {
        let stays = |peer: &Peer| peer.is_live() && !peer.awaits_stop_permit;
        self.state().peers.values().any(stays)
    }

    /// How far this node's wall clock is ahead of the median of all nodes; negative if it is behind.
    pub fn clock_skew_ms(&self) -> i64 {
        let own = rt::wall_ms().saturating_sub(mono_ms());
        let state = self.state();
        let peers = state.peers.values().map(|peer| peer.clock_base_ms);
        let mut clocks: Vec<i64> = peers.chain([own]).collect();
        clocks.sort_unstable();
        // Of two medians the earlier one is safe: it can only delay a deletion.
        own.saturating_sub(clocks[(clocks.len() - 1) / 2])
    }

    /// The time by which data expires: the wall clock, or the cluster's median if this node's clock is skewed ahead of it.
    pub fn expiry_wall_ms(&self) -> i64 {
        let skew_ms = self.clock_skew_ms();
        if skew_ms > CLOCK_SKEW_MAX_MS && !InjectedBug::ExpireByLocalClock.is_active() {
            rt::wall_ms().saturating_sub(skew_ms)
        } else {
            rt::wall_ms()
        }
    }
}

impl Shard {
    pub fn peer_board(&self) -> &PeerBoard {
        self.states.get::<Arc<PeerBoard>>()
    }

    /// The settings by which retention and compaction delete a replica's records. They keep whatever any member would keep.
    pub(crate) fn deletion_config(&self, replica: &Replica) -> Arc<TopicConfig> {
        let mut config = replica.log.config();
        for other in self.peer_board().other_retention() {
            other.extend(
                &mut config,
                &replica.assignment.topic(),
                &self.borrow_image(),
            );
        }
        config
    }

    /// The longest `offsets.retention.minutes` of any member.
    pub(crate) fn offsets_retention_minutes(&self) -> i32 {
        let own = self.borrow_image().broker_config.offsets_retention_minutes;
        let others = self.peer_board().other_retention();
        let others = others
            .iter()
            .map(StaticRetention::offsets_retention_minutes);
        others.fold(own, i32::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_rt::sim::{Sim, SimConfig};

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn expiry_never_runs_ahead_of_the_median_clock() {
        // The offsets of the peers' clocks from this node's, and that of the expiry time.
        let cases: [(&[i64], i64); 7] = [
            (&[], 0),
            (&[-30_000, -50_000], 0),
            (&[-HOUR_MS, -HOUR_MS], -HOUR_MS),
            (&[HOUR_MS, HOUR_MS], 0),
            (&[0, -HOUR_MS], 0),
            (&[-HOUR_MS], -HOUR_MS),
            (&[0, -HOUR_MS, -HOUR_MS, -2 * HOUR_MS], -HOUR_MS),
        ];
        Sim::new(1, SimConfig::default()).block_on(async {
            for (peers, expected) in cases {
                let board = PeerBoard::new(1);
                for (offset, node) in peers.iter().zip((2..).map(NodeId)) {
                    board.on_heartbeat(node, 1, rt::wall_ms() + offset, false);
                }
                let offset = board.expiry_wall_ms() - rt::wall_ms();
                assert_eq!(offset, expected, "{peers:?}");
            }
        });
    }
}
