//! The inputs and the result of a node's fitness assessment, shared by its shards and heartbeats.

use millrace_meta::fitness::{ClusterFitness, FitnessReport, OUTLIER_FACTOR};
use millrace_meta::unreplicated::Unreplicated;
use millrace_meta::{Image, PartitionMeta};
use millrace_rt::TcpStats;
use millrace_storage::journal::FlushProgress;
use millrace_storage::log::io_progress::SegmentActivity;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// A disk or link that does not complete its work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFault {
    pub node: NodeId,
    /// `disk_stalled`, `disk_slow`, `link_broken` or `link_slow`.
    pub kind: String,
    /// Names the disk or link, and what to check.
    pub message: String,
}

/// How a node that may have been replaced as a leader without its knowledge sends clients to other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Redirect {
    /// The nodes that may be in contact with a controller; empty while this node is.
    pub(crate) successors: Vec<NodeId>,
    /// False once the quorum may just as well be lost. Consumers would then find no other leader.
    pub includes_consumers: bool,
    /// Incremented when clients have to reconnect: their requests may wait for a stalled disk, or read a log that no longer grows.
    pub generation: u64,
}

impl Redirect {
    /// Whether another node may have been elected for a partition that this node believes it leads.
    pub fn applies_to(&self, partition: &PartitionMeta) -> bool {
        self.successors
            .iter()
            .any(|node| partition.is_in_isr(*node))
    }
}

#[derive(Debug, Default)]
pub struct Assessment {
    pub node: NodeId,
    /// `None` before the first assessment.
    pub report: Option<FitnessReport>,
    /// The faults to act on.
    pub cluster: ClusterFitness,
    /// `fitness.report.only` is set, so `cluster` is empty.
    pub is_report_only: bool,
    /// The shards whose leaders have to stop accepting `acks=1`, because the controller is about to replace them.
    pub fenced_shards: BTreeSet<usize>,
    /// The nodes that cannot stand in for one that stops, even if fitness only reports.
    pub unreliable: BTreeSet<NodeId>,
    /// This node is unfit, and clients are better off with the others.
    pub is_unready: bool,
    /// The recent disk latency of each live peer.
    pub peer_latencies_ms: BTreeMap<NodeId, u32>,
    /// Of all nodes.
    pub faults: Vec<NodeFault>,
    /// The broken links to this node. Only reported: a third node sees both ends, and decides which is unfit.
    pub inbound_faults: Vec<NodeFault>,
    /// Another node is in contact with a controller, and this one is not.
    pub is_detached: bool,
    /// This node is the controller, and the other voters reach more nodes.
    pub should_resign: bool,
    pub redirect: Redirect,
}

impl Assessment {
    /// Whether a peer's disk is slow enough to account for a wait. That peer then judges its disk by itself.
    pub fn explains_wait(&self, node: NodeId, wait: Duration) -> bool {
        let latency_ms = self.peer_latencies_ms.get(&node);
        latency_ms.is_some_and(|ms| Duration::from_millis((*ms).into()) * OUTLIER_FACTOR > wait)
    }

    pub fn own_faults(&self) -> impl Iterator<Item = &NodeFault> {
        self.faults.iter().filter(|fault| fault.node == self.node)
    }

    /// The faults for this node's log, health and metrics.
    pub fn reported_faults(&self) -> Vec<NodeFault> {
        self.own_faults()
            .chain(&self.inbound_faults)
            .cloned()
            .collect()
    }
}

/// A shard's counters since startup.
#[derive(Clone, Debug, Default)]
pub struct ShardSample {
    /// 0 until the shard serves. Stands still while its thread is blocked.
    pub number: u64,
    pub journal: FlushProgress,
    /// The shard rejects all appends, and earlier ones may still hold up their connections.
    pub has_blocked_leaders: bool,
    /// Includes write-through.
    pub journal_bytes: u64,
    /// Written by the journal, fetched, or sent to followers.
    pub traffic_bytes: u64,
    /// The shard's leaders accept no `acks=1` records, so `unreplicated` is exact.
    pub is_fenced: bool,
    pub unreplicated: Unreplicated,
    pub segments: SegmentActivity,
}

#[derive(Clone, Debug, Default)]
pub struct PeerSample {
    pub incarnation: u64,
    /// The number of assessments since the last heartbeat.
    pub silent_ticks: u32,
    /// The peer's process is dead.
    pub is_refusing: bool,
    /// Of the connection that carries this node's heartbeats.
    pub outbound: Option<TcpStats>,
    pub report: Option<FitnessReport>,
}

pub type PeerSamples = BTreeMap<NodeId, PeerSample>;

/// Never locked on the path of a record.
pub struct FitnessBoard(Mutex<State>);

struct State {
    shards: Vec<ShardSample>,
    peers: PeerSamples,
    assessment: Arc<Assessment>,
}

impl FitnessBoard {
    pub fn new(shards: usize) -> FitnessBoard {
        FitnessBoard(Mutex::new(State {
            shards: vec![ShardSample::default(); shards],
            peers: PeerSamples::new(),
            assessment: Arc::default(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("the lock is not poisoned")
    }

    pub fn on_sample(&self, shard: usize, sample: ShardSample) {
        self.state().shards[shard] = sample;
    }

    pub fn on_heartbeat(&self, node: NodeId, incarnation: u64, report: Option<FitnessReport>) {
        let mut state = self.state();
        let peer = state.peers.entry(node).or_default();
        if std::mem::replace(&mut peer.incarnation, incarnation) != incarnation {
            peer.outbound = None;
        }
        (peer.report, peer.silent_ticks, peer.is_refusing) = (report, 0, false);
    }

    /// Records the statistics of the connection to `node`, and returns the report to send on that connection.
    pub fn report_for(&self, node: NodeId, stats: Option<TcpStats>) -> Option<FitnessReport> {
        let mut state = self.state();
        if let Some(peer) = state.peers.get_mut(&node) {
            peer.outbound = stats;
        }
        Some(FitnessReport {
            lost_segments: stats.map_or(0, |stats| stats.lost_segments),
            ..state.assessment.report.clone()?
        })
    }

    /// Records a part of a long message, behind which heartbeats wait.
    pub fn on_traffic(&self, node: NodeId) {
        self.state().peers.entry(node).or_default().silent_ticks = 0;
    }

    pub fn on_connection_refused(&self, node: NodeId) {
        self.state().peers.entry(node).or_default().is_refusing = true;
    }

    /// Returns the inputs of one assessment, with a sample for each other member.
    pub fn tick(&self, image: &Image) -> (Vec<ShardSample>, PeerSamples) {
        let mut state = self.state();
        state.peers.retain(|node, _| image.member(*node).is_some());
        for member in image.other_members() {
            let peer = state.peers.entry(member.node).or_default();
            peer.silent_ticks = peer.silent_ticks.saturating_add(1);
        }
        (state.shards.clone(), state.peers.clone())
    }

    pub fn publish(&self, assessment: Assessment) {
        self.state().assessment = Arc::new(assessment);
    }

    pub fn assessment(&self) -> Arc<Assessment> {
        self.state().assessment.clone()
    }
}
