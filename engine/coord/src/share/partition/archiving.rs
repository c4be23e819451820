//! Failed records on their way to a dead letter queue (KIP-1191).
//!
//! Such a record is stored as archiving, then its dead letter is written, and only then is it archived. The start offset waits, so
//! another leader writes the dead letter again if need be.

use super::{DeliveryState, DiscardedRecords, InFlightState, SharePartition};
use millrace_types::Offset;

/// Why a record has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailureCause {
    Rejected,
    DeliveryLimit,
}

/// A record whose dead letter is yet to be written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FailedRecord {
    pub offset: Offset,
    pub delivery_count: i16,
    pub cause: FailureCause,
}

impl SharePartition {
    /// Ends the delivery of records that were not accepted.
    pub(super) fn fail(&mut self, first: Offset, last: Offset, count: i16, cause: FailureCause) {
        if self.config.has_dead_letter_queue {
            return self.settle(first, last, DeliveryState::Archiving(cause), count);
        }
        self.settle(first, last, DeliveryState::Archived, count);
        let discarded = self
            .discarded
            .get_or_insert(DiscardedRecords { first, records: 0 });
        discarded.records += (last - first + 1) as u64;
    }

    /// In the order of their offsets.
    pub fn failed_records(&self) -> impl Iterator<Item = FailedRecord> {
        self.archiving()
            .flat_map(|(first, last, delivery_count, cause)| {
                (first.0..=last.0).map(move |offset| FailedRecord {
                    offset: Offset(offset),
                    delivery_count,
                    cause,
                })
            })
    }

    fn archiving(&self) -> impl Iterator<Item = (Offset, Offset, i16, FailureCause)> {
        self.in_flight
            .iter()
            .filter_map(|(first, last, flight)| match flight.delivery {
                DeliveryState::Archiving(cause) => Some((first, last, flight.count, cause)),
                DeliveryState::Available
                | DeliveryState::Acquired { .. }
                | DeliveryState::Acknowledged
                | DeliveryState::Archived => None,
            })
    }

    /// The dead letters of these records are durable.
    pub fn archive(&mut self, records: &[FailedRecord]) {
        for record in records {
            let archived = InFlightState::done(DeliveryState::Archived, record.delivery_count);
            self.put(record.offset, record.offset, archived);
        }
        self.advance();
    }

    /// Discards the failed records if the group no longer has a dead letter queue.
    pub fn discard_without_queue(&mut self) {
        if !self.config.has_dead_letter_queue {
            for (first, last, count, cause) in Vec::from_iter(self.archiving()) {
                self.fail(first, last, count, cause);
            }
            self.advance();
        }
    }

    /// Archives the deleted records, except those that have failed or may yet fail. Returns false, and does nothing, if there is
    /// no such exception.
    pub(super) fn archive_deleted(&mut self, log_start: Offset) -> bool {
        let has_queue = self.config.has_dead_letter_queue;
        let deleted = self.in_flight.within(self.start, log_start - 1);
        let is_needed = |flight: &InFlightState| match flight.delivery {
            DeliveryState::Archiving(_) => true,
            DeliveryState::Acquired { .. } => has_queue,
            DeliveryState::Available | DeliveryState::Acknowledged | DeliveryState::Archived => {
                false
            }
        };
        if !deleted.iter().any(|(_, _, flight)| is_needed(flight)) {
            return false;
        }
        for (first, last, flight) in deleted {
            if flight.delivery == DeliveryState::Available {
                self.settle(first, last, DeliveryState::Archived, flight.count);
            }
        }
        if self.end < log_start {
            self.settle(self.end, log_start - 1, DeliveryState::Archived, 0);
            self.end = log_start;
        }
        self.advance();
        true
    }
}
