//! Decides unclean leader elections: which partitions need one, and which replica wins.
//!
//! The live replica with the largest (epoch of its last record, log end offset) wins, because it
//! loses the fewest records. This module does no I/O: the caller collects the log ends.
//!
//! A replica that was added or emptied proves nothing about the partition's records. While only such replicas are live, every election
//! waits for the offline ones, unless an operator has accepted their loss.

use super::command::PartitionChange;
use super::image::{Image, PartitionMeta, QuorumRole, Topic};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// Where a replica's log ends. The order of the fields is the order of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogEnd {
    /// The leader epoch of the record before `intact_end`.
    pub last_epoch: LeaderEpoch,
    /// The log end offset, or the first corrupt offset if there is one.
    pub intact_end: Offset,
    /// The log end offset. Breaks ties, since records after a corrupt block may still be readable.
    pub end: Offset,
}

impl LogEnd {
    /// A log that has never had a record.
    pub const EMPTY: LogEnd = LogEnd {
        last_epoch: LeaderEpoch::NONE,
        intact_end: Offset::ZERO,
        end: Offset::ZERO,
    };

    /// A replica on a failed disk. It ranks below every log, and is never elected.
    pub const OFFLINE: LogEnd = LogEnd {
        last_epoch: LeaderEpoch::NONE,
        intact_end: Offset::NONE,
        end: Offset::NONE,
    };
}

fn has_records(end: LogEnd) -> bool {
    end.end > Offset::ZERO
}

/// The reason why a partition may be led by a replica outside its ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UncleanElectionTrigger {
    /// An ElectLeaders request.
    Request,
    /// The topic's `unclean.leader.election.enable`.
    TopicConfig,
    /// The disk of the only ISR member was replaced, which left the ISR empty.
    DiskReplaced,
    /// `millrace cluster recover` has emptied the ISR, because the metadata may have been outdated.
    QuorumRecovery,
    /// `millrace cluster recover --stop-waiting`, which accepts the loss of all offline replicas.
    StopWaiting,
    /// `millrace cluster remove --accept-data-loss`, which accepts the loss of the nodes that are being removed, and of no other.
    Removal,
}

/// Why an election has no winner yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwaitedReplicas(pub Vec<NodeId>);

impl std::fmt::Display for AwaitedReplicas {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let nodes: Vec<String> = self.0.iter().map(NodeId::to_string).collect();
        write!(
            f,
            "the offline replicas on node(s) {} may have records that the others lack: start those nodes. If one is gone for good, \
             run `millrace cluster remove NODE --accept-data-loss`",
            nodes.join(",")
        )
    }
}

/// Whether a node is offline and being removed.
pub fn is_gone(image: &Image, node: NodeId) -> bool {
    image.operations.is_leaving(node) && !image.is_alive(node)
}

/// Whether the first election after a quorum recovery waits for a node: it has not returned yet, or has stopped again.
fn recovery_awaits(image: &Image, node: NodeId) -> bool {
    let mut members = image.members.iter();
    let has_returned = members.any(|m| m.node == node && m.seat != QuorumRole::Invited);
    image.operations.is_awaited(node) || (has_returned && !image.is_alive(node))
}

/// The partitions that have had no leader since a quorum recovery.
pub fn recovering_partitions(image: &Image) -> impl Iterator<Item = PartitionId> + use<> {
    let due = due_elections(image).into_iter();
    due.filter_map(|(id, trigger)| {
        (trigger == UncleanElectionTrigger::QuorumRecovery).then_some(id)
    })
}

/// The nodes that a quorum recovery waits for.
pub fn awaited_by_recovery(image: &Image) -> Vec<NodeId> {
    let Some(recovery) = &image.operations.recovery else {
        return Vec::new();
    };
    let partitions = recovering_partitions(image).filter_map(|id| image.partition(id));
    let mut nodes = recovery.awaited.clone();
    nodes.extend(partitions.flat_map(|partition| &partition.replicas));
    nodes.retain(|node| recovery_awaits(image, *node));
    nodes.into_iter().collect()
}

/// The partitions that are due for an unclean election without an ElectLeaders request.
pub fn due_elections(image: &Image) -> Vec<(PartitionId, UncleanElectionTrigger)> {
    let mut due = Vec::new();
    for topic in image.summary().unsettled_topics() {
        for (partition, index) in topic.partitions.iter().zip(0..) {
            if let Some(trigger) = automatic_trigger(topic, partition) {
                due.push((PartitionId::new(topic.id, index), trigger));
            }
        }
    }
    due
}

fn automatic_trigger(topic: &Topic, partition: &PartitionMeta) -> Option<UncleanElectionTrigger> {
    if partition.leader != NodeId::NONE {
        None
    } else if partition.isr.is_empty() && partition.unclean == partition.leader_epoch {
        Some(UncleanElectionTrigger::QuorumRecovery)
    } else if topic.config.unclean_leader_election_enable {
        Some(UncleanElectionTrigger::TopicConfig)
    } else {
        partition
            .isr
            .is_empty()
            .then_some(UncleanElectionTrigger::DiskReplaced)
    }
}

/// An election in progress. Its result is valid only while [`UncleanElection::begin`] returns an equal value for the latest image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UncleanElection {
    pub partition: PartitionId,
    pub trigger: UncleanElectionTrigger,
    /// The live replicas with their incarnations, in the order of the assignment.
    pub candidates: Vec<(NodeId, u64)>,
    partition_epoch: u32,
    /// The replicas that were added or emptied.
    rebuilding: Vec<NodeId>,
    /// The offline replicas whose loss no operator has accepted.
    offline: Vec<NodeId>,
}

impl UncleanElection {
    /// Returns `None` if the partition has a leader or a live ISR member, if it has no live replica,
    /// or if `trigger` no longer applies.
    pub fn begin(
        image: &Image,
        id: PartitionId,
        trigger: UncleanElectionTrigger,
    ) -> Option<UncleanElection> {
        let topic = image.topic_by_id(id.topic)?;
        let partition = topic.partitions.get(usize::try_from(id.index).ok()?)?;
        use UncleanElectionTrigger::*;
        let is_allowed = match trigger {
            Request | Removal => true,
            StopWaiting => automatic_trigger(topic, partition) == Some(QuorumRecovery),
            TopicConfig | DiskReplaced | QuorumRecovery => {
                automatic_trigger(topic, partition) == Some(trigger)
            }
        };
        let has_clean_candidate = partition.isr.iter().any(|node| image.is_alive(*node));
        let replicas = || partition.replicas.iter().copied();
        let awaits_replica =
            trigger == QuorumRecovery && replicas().any(|node| recovery_awaits(image, node));
        if !is_allowed || partition.leader != NodeId::NONE || has_clean_candidate || awaits_replica
        {
            return None;
        }
        let is_loss_accepted = |node: NodeId| match trigger {
            Request | Removal => is_gone(image, node),
            QuorumRecovery | StopWaiting => true,
            TopicConfig | DiskReplaced => false,
        };
        let history = image.replica_history.get(id);
        let is_rebuilding = |node: &NodeId| {
            partition.is_new_replica(*node) || history.is_some_and(|h| h.emptied.contains(node))
        };
        let live = partition.replicas.iter().filter(|id| image.is_alive(**id));
        let candidates = live.filter_map(|node| Some((*node, image.incarnation(*node)?)));
        let candidates: Vec<_> = candidates.collect();
        (!candidates.is_empty()).then_some(UncleanElection {
            partition: id,
            trigger,
            partition_epoch: partition.version,
            rebuilding: replicas().filter(is_rebuilding).collect(),
            offline: replicas()
                .filter(|node| !image.is_alive(*node) && !is_loss_accepted(*node))
                .collect(),
            candidates,
        })
    }

    pub fn has_offline_replicas(&self) -> bool {
        !self.offline.is_empty()
    }

    /// The offline replicas, including those on a failed disk, without which no leader may be elected.
    fn awaited(&self, ends: &[LogEnd]) -> Vec<NodeId> {
        use UncleanElectionTrigger::*;
        let reports = || {
            self.candidates
                .iter()
                .map(|(node, _)| *node)
                .zip(ends.iter().copied())
        };
        let is_established = |(node, end): (NodeId, LogEnd)| {
            // Below feature level 5, only its empty log shows that a replica was emptied.
            let may_be_emptied = self.trigger == DiskReplaced && !has_records(end);
            end != LogEnd::OFFLINE && !self.rebuilding.contains(&node) && !may_be_emptied
        };
        let may_elect = match self.trigger {
            Request | TopicConfig | DiskReplaced => reports().any(is_established),
            Removal | QuorumRecovery => false,
            StopWaiting => true,
        };
        if may_elect {
            return Vec::new();
        }
        let failed = reports().filter(|(_, end)| *end == LogEnd::OFFLINE);
        self.offline
            .iter()
            .copied()
            .chain(failed.map(|(node, _)| node))
            .collect()
    }

    /// Picks the leader. `ends` has an entry for each candidate. Ties go to the first replica.
    ///
    /// # Errors
    /// The election has to wait for offline replicas.
    pub fn decide(&self, ends: &[LogEnd]) -> Result<PartitionChange, AwaitedReplicas> {
        assert_eq!(ends.len(), self.candidates.len(), "one end per candidate");
        let awaited = self.awaited(ends);
        if !awaited.is_empty() {
            return Err(AwaitedReplicas(awaited));
        }
        let rank = |at: &usize| {
            let end = ends[*at];
            (has_records(end), end, Reverse(*at))
        };
        let best = (0..ends.len())
            .max_by_key(rank)
            .expect("an election has a candidate");
        let (leader, incarnation) = self.candidates[best];
        if ends[best] == LogEnd::OFFLINE {
            return Err(AwaitedReplicas(vec![leader]));
        }
        Ok(PartitionChange {
            topic: self.partition.topic,
            index: self.partition.index,
            version: self.partition_epoch,
            leader,
            isr: vec![leader],
            replicas: Vec::new(),
            unclean: true,
            judged: vec![(leader, incarnation)],
        })
    }
}
