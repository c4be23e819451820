//! Appends through a replica, which supplies the leader epoch and is notified when the journal has flushed the batch.

use super::{Replica, Role};
use millrace_base::error::PartitionError;
use millrace_records::BatchHeader;
use millrace_records::framing::Summary;
use millrace_storage::log::append::{AcceptedBatch, Clock};
use millrace_storage::log::follower_append::FollowerAppendError;
use millrace_storage::requests::TxnMarker;
use millrace_types::{JournalSequence, LeaderEpoch};
use std::rc::Rc;

impl Replica {
    /// Appends a validated batch. The caller has called [`Replica::check_writable`] in the same step.
    #[inline]
    pub fn append_as_leader(
        self: &Rc<Self>,
        header: &BatchHeader,
        records: &Summary,
        batch: &[u8],
        clock: Clock,
    ) -> Result<AcceptedBatch, PartitionError> {
        debug_assert_eq!(self.role(), Role::Leader);
        let epoch = self.leader_epoch();
        self.log.append(self, epoch, header, records, batch, clock)
    }

    /// Appends a transaction marker. The caller has called [`Replica::check_writable`] in the same step.
    pub fn append_marker(
        self: &Rc<Self>,
        marker: &TxnMarker,
        clock: Clock,
    ) -> Result<AcceptedBatch, PartitionError> {
        assert_eq!(self.role(), Role::Leader);
        let epoch = self.leader_epoch();
        self.log.append_marker(self, epoch, marker, clock)
    }

    /// Appends a batch that the leader of `epoch` has sent. Returns the journal sequence that makes the batch durable.
    pub fn append_as_follower(
        self: &Rc<Self>,
        epoch: LeaderEpoch,
        header: &BatchHeader,
        batch: &[u8],
        clock: Clock,
    ) -> Result<JournalSequence, FollowerAppendError> {
        let is_follower = matches!(self.role(), Role::Follower { .. });
        if !is_follower || epoch != self.leader_epoch() {
            return Err(FollowerAppendError::NotFollower(epoch));
        }
        let is_in_isr = || self.assignment.is_in_isr(self.assignment.node());
        let appended = self
            .log
            .append_replicated(self, epoch, header, batch, clock, is_in_isr);
        let is_oversized = matches!(appended, Err(FollowerAppendError::TooLarge(_)));
        self.oversized_batch
            .set(is_oversized.then_some(batch.len()));
        appended
    }

    /// The size of the batch at which this follower is stuck, because its journal cannot hold the batch.
    pub fn oversized_batch(&self) -> Option<usize> {
        self.oversized_batch.get()
    }
}
