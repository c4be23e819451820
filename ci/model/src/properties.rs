//! The properties, and the history that the safety properties are judged by. No node reads that history.

use crate::log::{Log, Offset, Record};
use crate::set::Set;
use crate::state::{NodeId, State};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Property {
    /// The current leader has every committed record, as does each ISR member whose disk has not failed.
    CommittedRecordsStay,
    /// Consumers never see two records at one offset.
    OneRecordPerOffset,
    /// No node discards the last copy of a record that was acknowledged or committed, and not deleted.
    LastCopyStays,
    /// Until a node fails, the current leader has every record that was acknowledged with `acks=1`.
    AcksOneRecordsStay,
    /// No log diverges.
    NoTruncation,
    /// Only acknowledged or committed records are set aside.
    NoNeedlessSetAside,
    /// Once faults end, the partition can accept writes again, with a full ISR and no reassignment left.
    Recovers,
    /// If only one node has failed, the partition can accept writes without it.
    FailsOver,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// The records that any high watermark has covered.
    pub committed: Log,
    /// IDs of records: those produced with `acks=1`, and those acknowledged or committed.
    pub acks_one: Set,
    pub promised: Set,
    /// The records that need no copy in a log: set aside, deleted on request, or destroyed by a fault after their verification.
    pub released: Set,
    /// Only tracked for the properties that need it. Suspicion and short pauses do not count.
    pub failed_nodes: Set,
    pub failed_disks: Set,
    /// A disk has lost a record without a trace. With `min.insync.replicas=1`, the topic survives that only if no verification times out.
    pub has_undetected_loss: bool,
    /// The faults exceed what the topic is meant to survive. Only `LastCopyStays` still applies.
    pub is_loss_accepted: bool,
    /// The property that the last step violated.
    pub violation: Option<Property>,
}

impl History {
    pub fn accept_loss(&mut self) {
        self.is_loss_accepted = true;
        self.committed = Log::default();
        self.failed_disks = Set::EMPTY;
    }
}

impl State {
    pub fn advance_high_watermark(&mut self, node: NodeId, to: Offset) {
        for offset in self.log(node).high_watermark..to {
            self.log_mut(node).high_watermark = offset + 1;
            let (record, history) = (self.log(node).at(offset), &mut self.history);
            history.promised.insert(record.id);
            if history.is_loss_accepted {
                continue;
            }
            if offset == history.committed.end {
                history.committed.append(record);
            } else if history.committed.at(offset) != record {
                history.violation = Some(Property::OneRecordPerOffset);
            }
        }
    }

    /// Called after a node has discarded an intact record.
    pub fn check_copy_remains(&mut self, offset: Offset, record: Record) {
        let is_needed = self
            .history
            .promised
            .difference(self.history.released)
            .contains(record.id);
        if is_needed
            && !self
                .nodes
                .iter()
                .any(|node| node.log.has_intact(offset, record))
        {
            self.history.violation = Some(Property::LastCopyStays);
        }
    }

    pub fn has_committed_records(&self) -> bool {
        let committed = &self.history.committed;
        let members = self.partition.isr.difference(self.history.failed_disks);
        let mut logs = members
            .iter()
            .chain(self.current_leader())
            .map(|node| self.log(node));
        logs.all(|log| log.starts_with(committed) && log.durable_end >= committed.end)
    }

    pub fn has_acks_one_records(&self) -> bool {
        let has_all = |log: &Log| {
            self.history
                .promised
                .is_subset((0..log.end).map(|offset| log.at(offset).id).collect())
        };
        !self.history.failed_nodes.is_empty()
            || self
                .current_leader()
                .is_none_or(|leader| has_all(self.log(leader)))
    }
}
