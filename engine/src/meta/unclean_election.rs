//! Decides unclean leader elections: which partitions need one, and which replica wins.
//!
//! The live replica with the largest (epoch of its last record, log end offset) wins, because it
//! loses the fewest records. This module does no I/O: the caller collects the log ends.

use super::command::PartitionChange;
use super::image::{Image, PartitionMeta, Topic};
use crate::injected_bug::InjectedBug;
use crate::types::{LeaderEpoch, Offset, PartitionId};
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
    if partition.leader >= 0 {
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
    pub candidates: Vec<(i32, u64)>,
    partition_epoch: u32,
    has_offline_replicas: bool,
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
        let is_allowed = trigger == UncleanElectionTrigger::Request
            || automatic_trigger(topic, partition) == Some(trigger);
        let has_clean_candidate = partition.isr.iter().any(|node| image.is_alive(*node));
        let is_awaited = |node: &i32| {
            image.operations.is_awaited(*node) && !InjectedBug::RecoveryElectsEarly.is_active()
        };
        let awaits_replica = trigger == UncleanElectionTrigger::QuorumRecovery
            && partition.replicas.iter().any(is_awaited);
        if !is_allowed || partition.leader >= 0 || has_clean_candidate || awaits_replica {
            return None;
        }
        let live = partition.replicas.iter().filter(|id| image.is_alive(**id));
        let candidates = live.filter_map(|node| Some((*node, image.incarnation(*node)?)));
        let candidates: Vec<_> = candidates.collect();
        (!candidates.is_empty()).then_some(UncleanElection {
            partition: id,
            trigger,
            partition_epoch: partition.version,
            has_offline_replicas: candidates.len() < partition.replicas.len(),
            candidates,
        })
    }

    /// Picks the leader. `ends` has an entry for each candidate: `None` for a node whose release
    /// cannot report log ends, which is preferred only to an empty log. Ties go to the first replica.
    ///
    /// Returns `None` to keep waiting. An operator who replaces a disk accepts losing that disk's records, not those of offline replicas,
    /// so a disk replacement never elects an empty log while a replica is offline.
    pub fn decide(&self, ends: &[Option<LogEnd>]) -> Option<PartitionChange> {
        assert_eq!(ends.len(), self.candidates.len(), "one end per candidate");
        let has_records = |end: Option<LogEnd>| end.is_some_and(|end| end.end > Offset::ZERO);
        let rank = |at: &usize| {
            let end = ends[*at];
            (has_records(end), end.is_none(), end, Reverse(*at))
        };
        let best = if InjectedBug::UncleanElectionTakesFirst.is_active() {
            0
        } else {
            (0..ends.len()).max_by_key(rank)?
        };
        let requires_records =
            self.trigger == UncleanElectionTrigger::DiskReplaced && self.has_offline_replicas;
        if (requires_records && !has_records(ends[best])) || ends[best] == Some(LogEnd::OFFLINE) {
            return None;
        }
        let (leader, incarnation) = self.candidates[best];
        Some(PartitionChange {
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
