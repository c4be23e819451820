//! Decides whether a record belongs to the history of a leader, which may no longer have the record itself.
//!
//! An offset alone proves nothing: after a leader change, two logs can have different records there. Only one node appends in a leader
//! epoch, so the epoch and the offset together identify a record. The discard gate and the removal of spares both rely on this.

use crate::replica::Replica;
use millrace_storage::log::PartitionLog;
use millrace_types::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lineage {
    /// The leader has the record, or has had it.
    Shared,
    /// The leader has never had the record.
    Diverged,
    /// The leader's history does not reach back that far, or has gaps there.
    Unknown,
}

/// The leader epochs of a leader's log, including those below its log start offset. The field names are part of the inter-node protocol.
#[derive(Serialize, Deserialize)]
pub(crate) struct LeaderHistory {
    /// The start offset of each epoch, in ascending order.
    epochs: Vec<(LeaderEpoch, Offset)>,
    /// Below this offset an epoch may be missing or start too late, because the log was replicated from a compacted one.
    gaps_below: Offset,
    log_end: Offset,
}

impl LeaderHistory {
    pub fn of(log: &PartitionLog) -> LeaderHistory {
        let summary = log.summary();
        LeaderHistory {
            epochs: log.epoch_starts(),
            gaps_below: summary.compaction.gaps_below,
            log_end: summary.log_end,
        }
    }

    /// If the leader has provably had the replica's record of `epoch` at `offset`, an offset up to which that holds for the epoch.
    pub fn shared_end(
        &self,
        replica: &Replica,
        epoch: LeaderEpoch,
        offset: Offset,
    ) -> Option<Offset> {
        let log = &replica.log;
        let end = match self.lineage(epoch, offset) {
            (Lineage::Shared, end) => return Some(end),
            (Lineage::Diverged, _) => return None,
            (Lineage::Unknown, end) => end,
        };
        // Logs that share a record also share all records before it.
        if end < log.log_end() && self.lineage(log.epoch_at(end), end).0 == Lineage::Shared {
            return Some(end);
        }
        // Clean elections pass every committed record on. The high watermark is not stored, so relying on it within the gaps
        // would make a restarted replica set aside all that compaction has removed.
        let committed_end = log.high_watermark().max(self.gaps_below);
        (offset < committed_end && !replica.predates_unclean_election())
            .then_some(end.min(committed_end))
    }

    /// The lineage of the record at `offset` that was written in `epoch`, and an offset up to which the later records of that epoch
    /// have the same.
    pub fn lineage(&self, epoch: LeaderEpoch, offset: Offset) -> (Lineage, Offset) {
        if offset >= self.log_end {
            return (Lineage::Diverged, Offset::MAX);
        }
        let next = self.epochs.partition_point(|(_, start)| *start <= offset);
        let end = self
            .epochs
            .get(next)
            .map_or(self.log_end, |(_, start)| *start);
        let theirs = self.epochs[..next]
            .last()
            .filter(|_| epoch != LeaderEpoch::NONE);
        match theirs.map(|(theirs, _)| *theirs) {
            None => (Lineage::Unknown, end),
            Some(theirs) if theirs > epoch => (Lineage::Diverged, end),
            Some(_) if offset < self.gaps_below => (Lineage::Unknown, end.min(self.gaps_below)),
            Some(theirs) if theirs == epoch => (Lineage::Shared, end),
            Some(_) => (Lineage::Diverged, end),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Lineage::{Diverged, Shared, Unknown};
    use super::*;

    #[test]
    fn lineage_needs_both_the_epoch_and_the_offset() {
        let history = LeaderHistory {
            epochs: vec![(LeaderEpoch(2), Offset(10)), (LeaderEpoch(5), Offset(30))],
            gaps_below: Offset(20),
            log_end: Offset(40),
        };
        for (epoch, offset, lineage, end) in [
            (1, 9, Unknown, 10),
            (1, 10, Diverged, 30),
            (2, 19, Unknown, 20),
            (3, 19, Unknown, 20),
            (2, 20, Shared, 30),
            (3, 20, Diverged, 30),
            (-1, 20, Unknown, 30),
            (2, 30, Diverged, 40),
            (5, 39, Shared, 40),
            (5, 40, Diverged, Offset::MAX.0),
        ] {
            let found = history.lineage(LeaderEpoch(epoch), Offset(offset));
            assert_eq!(
                found,
                (lineage, Offset(end)),
                "epoch {epoch}, offset {offset}"
            );
        }
    }
}
