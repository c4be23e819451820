//! The state of one partition: its metadata, its replicas, and the messages in flight.
//!
//! Partition epochs and incarnations are only ever compared for equality. Flags stand in for them, so that runs which differ only in those
//! counters reach the same state.

use crate::log::{Epoch, Log, Offset, Record};
use crate::properties::History;
use crate::scenarios::Scenario;
use crate::set::Set;
use std::ops::{Index, IndexMut};

pub type NodeId = u8;

pub const NODES_MAX: usize = 4;

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Partition {
    pub leader: Option<NodeId>,
    pub epoch: Epoch,
    /// The leader epoch of the last unclean election.
    pub unclean_epoch: Epoch,
    pub isr: Set,
    /// During a reassignment, includes the original and the target replicas.
    pub replicas: Set,
    pub original: Set,
    pub target: Set,
}

impl Partition {
    pub fn is_reassigning(&self) -> bool {
        self.replicas != self.target
    }
}

/// A proposal on its way to the metadata log. It outlives its proposer.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Change {
    pub kind: ChangeKind,
    pub isr: Set,
    /// The nodes whose restart voids the change.
    pub judged: Set,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum ChangeKind {
    Isr,
    Elect(NodeId),
    CompleteReassignment,
    /// Changes only the partition epoch, which voids any election in flight.
    LiftFence,
}

/// The state of a leader, for one leader epoch.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Leadership {
    pub epoch_start: Offset,
    /// The end of the last append with `acks=1`.
    pub acknowledged_end: Offset,
    /// The followers that have reported in this epoch, and their durable ends.
    pub reported: Set,
    pub ends: [Offset; NODES_MAX],
    /// The followers whose report is from an earlier incarnation.
    pub restarted: Set,
    /// The members of the maximal ISR whose addition is in flight.
    pub joining: Set,
    /// While verifying: the members whose logs are not ahead, and those whose logs are.
    pub compared: Set,
    pub ahead: Set,
    pub is_handing_over: bool,
    pub fence: Fence,
}

impl Leadership {
    pub fn end_of(&self, follower: NodeId) -> Offset {
        self.ends[usize::from(follower)]
    }
}

/// For how long a leader rejects `acks=1`, because it may be replaced at any moment.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fence {
    #[default]
    Lowered,
    UntilNextChange,
    UntilLifted,
}

/// A truncation, a reset or the deletion of a spare, from its request until it runs.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Discard {
    pub from: Offset,
    /// The records from `from` up to this offset have a proof.
    pub proven_end: Offset,
    pub verifiers: Set,
    /// The log afterwards. `None` after a leader change, until the new leader requests the discard too.
    pub result: Option<Log>,
}

/// The state that a crash loses.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Process {
    pub is_running: bool,
    /// The node acts on its own copy of the metadata.
    pub view: Partition,
    pub is_view_current: bool,
    /// The log is known to have every committed record. A leader without this is verifying.
    pub is_complete: bool,
    /// The durable end at which a subscribed follower becomes complete.
    pub complete_at: Offset,
    pub is_subscribed: bool,
    pub leadership: Leadership,
    /// The epoch in which this process last led, and the offset from which it acknowledged nothing.
    pub unacknowledged: Option<(Epoch, Offset)>,
    pub discard: Option<Discard>,
    pub disk: DiskState,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum DiskState {
    #[default]
    Working,
    Paused,
    /// Paused for 30 seconds or more.
    Hung,
}

/// What the controller last received from a node with a stalled disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct StallReport {
    pub epoch: Epoch,
    /// The followers that may lack `acks=1` records.
    pub lagging: Set,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Node {
    pub log: Log,
    /// The metadata does not know this directory yet.
    pub has_new_disk: bool,
    pub process: Process,
    pub proposal: Option<Change>,
    pub stall_report: Option<StallReport>,
}

/// A replication message with one record.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Frame {
    pub follower: NodeId,
    pub epoch: Epoch,
    pub offset: Offset,
    pub record: Record,
}

/// How many events of each kind may still happen.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Budget {
    pub records: u8,
    pub faults: u8,
    pub handovers: u8,
    pub reassignments: u8,
    pub deletions: u8,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct State {
    pub partition: Partition,
    pub nodes: [Node; NODES_MAX],
    pub controller_proposal: Option<Change>,
    pub delayed_frame: Option<Frame>,
    pub budget: Budget,
    pub history: History,
}

impl State {
    /// A new partition on the first nodes, whose followers have subscribed to node 0.
    pub fn new(scenario: &Scenario) -> State {
        let replicas: Set = (0..scenario.replicas).collect();
        let partition = Partition {
            leader: Some(0),
            epoch: 1,
            unclean_epoch: 0,
            isr: replicas,
            replicas,
            original: replicas,
            target: replicas,
        };
        let mut state = State {
            partition,
            budget: scenario.budget,
            ..State::default()
        };
        for node in 0..scenario.nodes {
            state[node] = Process {
                is_running: true,
                view: partition,
                is_view_current: true,
                is_complete: replicas.contains(node),
                is_subscribed: replicas.without(0).contains(node),
                ..Process::default()
            };
        }
        state[0].leadership.reported = replicas.without(0);
        state
    }

    pub fn node(&self, node: NodeId) -> &Node {
        &self.nodes[usize::from(node)]
    }

    pub fn node_mut(&mut self, node: NodeId) -> &mut Node {
        &mut self.nodes[usize::from(node)]
    }

    pub fn log(&self, node: NodeId) -> &Log {
        &self.node(node).log
    }

    pub fn log_mut(&mut self, node: NodeId) -> &mut Log {
        &mut self.node_mut(node).log
    }

    /// By the node's own view, which may be stale.
    pub fn leads(&self, node: NodeId) -> bool {
        self[node].view.leader == Some(node)
    }

    pub fn is_active_leader(&self, node: NodeId) -> bool {
        self.leads(node) && self[node].is_complete
    }

    /// The active leader of the latest epoch.
    pub fn current_leader(&self) -> Option<NodeId> {
        self.partition.leader.filter(|leader| {
            self.is_active_leader(*leader) && self[*leader].view.epoch == self.partition.epoch
        })
    }

    /// The other node that `node` takes for the leader, if that leads in the same epoch.
    pub fn leader_of(&self, node: NodeId) -> Option<NodeId> {
        let view = &self[node].view;
        view.leader.filter(|leader| {
            *leader != node && self.leads(*leader) && self[*leader].view.epoch == view.epoch
        })
    }

    pub fn is_stalled(&self, node: NodeId) -> bool {
        self[node].disk != DiskState::Working
    }

    pub fn can_write(&self, node: NodeId) -> bool {
        self[node].is_running && !self.is_stalled(node)
    }

    pub fn maximal_isr(&self, leader: NodeId) -> Set {
        self[leader].view.isr.union(self[leader].leadership.joining)
    }

    /// A proposal on a stale partition epoch would be ignored.
    pub fn can_propose(&self, node: NodeId) -> bool {
        self[node].is_view_current && self.node(node).proposal.is_none()
    }
}

impl Index<NodeId> for State {
    type Output = Process;

    fn index(&self, node: NodeId) -> &Process {
        &self.node(node).process
    }
}

impl IndexMut<NodeId> for State {
    fn index_mut(&mut self, node: NodeId) -> &mut Process {
        &mut self.node_mut(node).process
    }
}
