//! The delivery state of one share-partition: which records are available, acquired, acknowledged, archiving or archived.
//!
//! Every offset between start and end has exactly one state, so no two members hold the same record.
//!
//! A change takes effect at once, but is acknowledged only when the caller has made it durable. If it cannot be stored, the state
//! machine is discarded and rebuilt from the stored state: acquired records are then delivered again, and none is lost.

pub mod archiving;
pub mod deliver;

use super::records::{
    STATE_ACKNOWLEDGED, STATE_ARCHIVED, STATE_ARCHIVING, STATE_AVAILABLE, StateBatch,
};
use super::runs::OffsetRuns;
use super::types::{AckBatch, AckType, ShareError};
use archiving::FailureCause;
use millrace_types::Offset;
use std::rc::Rc;

/// The settings of one group; the names are those of the group's own settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SharePartitionConfig {
    /// `share.record.lock.duration.ms`
    pub lock_ms: u64,
    /// `share.delivery.count.limit`
    pub delivery_count_max: i16,
    /// `share.partition.max.record.locks`: no new record is delivered while start and end are this far apart.
    pub in_flight_max: i64,
    /// `share.renew.acknowledge.enable`
    pub may_renew: bool,
    /// Whether `errors.deadletterqueue.topic.name` is set.
    pub has_dead_letter_queue: bool,
}

impl SharePartitionConfig {
    /// Whether a record with this delivery count is archived if it fails again. With a limit of two, records are delivered together
    /// until the end.
    pub fn is_last_attempt(&self, delivery_count: i16) -> bool {
        self.delivery_count_max > 2 && delivery_count >= self.delivery_count_max
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum DeliveryState {
    Available,
    Acquired {
        by: Rc<str>,
        until_ms: u64,
    },
    Acknowledged,
    Archiving(FailureCause),
    /// Rejected, delivered too often, deleted from the log, or not a record.
    Archived,
}

impl DeliveryState {
    fn is_done(&self) -> bool {
        matches!(self, DeliveryState::Acknowledged | DeliveryState::Archived)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct InFlightState {
    delivery: DeliveryState,
    /// How often the records were delivered.
    count: i16,
    /// First offset of the records that were first delivered together; 0 once they are done.
    batch: Offset,
}

impl InFlightState {
    fn available(count: i16, batch: Offset) -> InFlightState {
        let delivery = DeliveryState::Available;
        InFlightState {
            delivery,
            count,
            batch,
        }
    }

    fn done(delivery: DeliveryState, count: i16) -> InFlightState {
        InFlightState {
            delivery,
            count,
            batch: Offset::ZERO,
        }
    }
}

/// The changes that have not been stored yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SharePartitionChange {
    pub start: Offset,
    /// Offsets from start on that are done.
    pub done: i32,
    pub batches: Vec<StateBatch>,
}

/// Records that were rejected or reached the delivery count limit, and get no dead letter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiscardedRecords {
    pub first: Offset,
    pub records: u64,
}

/// The state of one partition in a share group.
#[derive(Debug)]
pub struct SharePartition {
    config: SharePartitionConfig,
    start: Offset,
    /// The offset after the last one that was ever delivered.
    end: Offset,
    in_flight: OffsetRuns<InFlightState>,
    /// Changes that are not stored yet: state and delivery count.
    changed: OffsetRuns<(i8, i16)>,
    is_changed: bool,
    discarded: Option<DiscardedRecords>,
}

impl SharePartition {
    /// Restores the stored state. Offsets between start and end that it does not mention are available.
    pub fn new(
        config: SharePartitionConfig,
        start: Offset,
        stored: &[StateBatch],
    ) -> SharePartition {
        let mut flights = OffsetRuns::default();
        let end = stored.iter().map(|b| b.last + 1).fold(start, Offset::max);
        if end > start {
            flights.set(start, end - 1, InFlightState::available(0, start));
        }
        for batch in stored.iter().filter(|batch| batch.last >= start) {
            let first = batch.first.max(start);
            let flight = match batch.state {
                STATE_ACKNOWLEDGED => InFlightState::done(DeliveryState::Acknowledged, batch.count),
                STATE_ARCHIVED => InFlightState::done(DeliveryState::Archived, batch.count),
                STATE_ARCHIVING => {
                    // The cause is not stored.
                    let cause = if batch.count < config.delivery_count_max {
                        FailureCause::Rejected
                    } else {
                        FailureCause::DeliveryLimit
                    };
                    InFlightState::done(DeliveryState::Archiving(cause), batch.count)
                }
                _ => InFlightState::available(batch.count, first),
            };
            flights.set(first, batch.last, flight);
        }
        let mut partition = SharePartition {
            config,
            start,
            end,
            in_flight: flights,
            changed: OffsetRuns::default(),
            is_changed: false,
            discarded: None,
        };
        partition.advance();
        partition
    }

    pub fn configure(&mut self, config: SharePartitionConfig) {
        self.config = config;
    }

    #[cfg(test)]
    pub fn start(&self) -> Offset {
        self.start
    }

    #[cfg(test)]
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Approximate memory, in bytes.
    pub fn bytes(&self) -> usize {
        (self.in_flight.count() + self.changed.count()) * 96 + 256
    }

    /// Whether a member has any of the records, or a dead letter is due.
    pub fn is_in_use(&self) -> bool {
        let acquired = |f: &InFlightState| {
            matches!(
                f.delivery,
                DeliveryState::Acquired { .. } | DeliveryState::Archiving(_)
            )
        };
        self.in_flight.iter().any(|(_, _, flight)| acquired(flight))
    }

    // Acknowledgements -----------------------------------------------------------------------------------------------

    /// Applies a member's acknowledgements, either all of them or none.
    ///
    /// # Errors
    /// The batches are out of order or incomplete, or the member does not have one of the records.
    pub fn acknowledge(
        &mut self,
        member: &str,
        batches: &[AckBatch],
        now_ms: u64,
    ) -> Result<(), ShareError> {
        let mut previous_last = Offset::MIN;
        for batch in batches {
            let ordered = batch.first >= Offset::ZERO
                && batch.first <= batch.last
                && batch.first > previous_last;
            // For ordered batches the difference is not negative, and fits.
            let is_whole = |b: &AckBatch| {
                b.types.len() == 1 || b.types.len() as u64 == (b.last - b.first) as u64 + 1
            };
            if !ordered || !is_whole(batch) {
                let why = "acknowledgement batches are out of order, or their types do not match their offset ranges";
                return Err(ShareError::InvalidRequest(why));
            }
            previous_last = batch.last;
            // Records before the start are done, whatever the member says about them.
            let first = batch.first.max(self.start);
            if batch.last >= self.end {
                return Err(if self.start == self.end {
                    ShareError::InvalidRecordState
                } else {
                    ShareError::InvalidRequest(
                        "the acknowledgements include offsets that were never delivered",
                    )
                });
            }
            if batch.types.contains(&AckType::Renew) && !self.config.may_renew {
                return Err(ShareError::InvalidRecordState);
            }
            let theirs = |flight: &InFlightState| match &flight.delivery {
                DeliveryState::Acquired { by, .. } => &**by == member,
                DeliveryState::Available
                | DeliveryState::Acknowledged
                | DeliveryState::Archiving(_)
                | DeliveryState::Archived => false,
            };
            let parts = self.in_flight.within(first, batch.last);
            if !parts.iter().all(|(_, _, flight)| theirs(flight)) {
                return Err(ShareError::InvalidRecordState);
            }
        }
        for batch in batches {
            match batch.types[..] {
                [one] => self.apply_ack(batch.first, batch.last, one, now_ms),
                ref each => {
                    // Handle consecutive offsets with the same type together.
                    let mut at = batch.first;
                    for run in each.chunk_by(|a, b| a == b) {
                        let last = at + run.len() as i64 - 1;
                        self.apply_ack(at, last, run[0], now_ms);
                        at = last + 1;
                    }
                }
            }
        }
        self.advance();
        Ok(())
    }

    fn apply_ack(&mut self, first: Offset, last: Offset, how: AckType, now_ms: u64) {
        for (first, last, mut flight) in self.in_flight.within(first.max(self.start), last) {
            let count = flight.count;
            match how {
                AckType::Accept => {
                    self.settle(first, last, DeliveryState::Acknowledged, count);
                }
                AckType::Reject => self.fail(first, last, count, FailureCause::Rejected),
                AckType::Gap => {
                    self.settle(first, last, DeliveryState::Archived, count);
                }
                AckType::Release => self.release_or_archive(first, last, count, flight.batch),
                AckType::Renew => {
                    let DeliveryState::Acquired { until_ms, .. } = &mut flight.delivery else {
                        unreachable!("the records were checked before");
                    };
                    *until_ms = now_ms + self.config.lock_ms;
                    self.in_flight.set(first, last, flight);
                }
            }
        }
    }

    /// Makes records available again, or archives them if they have reached the delivery count limit.
    fn release_or_archive(&mut self, first: Offset, last: Offset, count: i16, batch: Offset) {
        if count < self.config.delivery_count_max {
            return self.put(first, last, InFlightState::available(count, batch));
        }
        self.fail(first, last, count, FailureCause::DeliveryLimit);
    }

    /// Releases or archives the acquired records for which `which` holds, given the member ID and the lock's expiry time.
    fn release_where(&mut self, which: impl Fn(&str, u64) -> bool) {
        let had = |flight: &InFlightState| match &flight.delivery {
            DeliveryState::Acquired { by, until_ms } => which(by, *until_ms),
            DeliveryState::Available
            | DeliveryState::Acknowledged
            | DeliveryState::Archiving(_)
            | DeliveryState::Archived => false,
        };
        let all = self.in_flight.iter().filter(|(_, _, flight)| had(flight));
        let all: Vec<_> = all
            .map(|(first, last, flight)| (first, last, flight.count, flight.batch))
            .collect();
        for (first, last, count, batch) in all {
            self.release_or_archive(first, last, count, batch);
        }
        self.advance();
    }

    /// A member is gone. Its records count as delivered: one of them may have crashed it.
    pub fn release(&mut self, member: &str) {
        self.release_where(|by, _| by == member);
    }

    /// Monotonic milliseconds at which the first lock ends.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        let until = |f: &InFlightState| match f.delivery {
            DeliveryState::Acquired { until_ms, .. } => Some(until_ms),
            DeliveryState::Available
            | DeliveryState::Acknowledged
            | DeliveryState::Archiving(_)
            | DeliveryState::Archived => None,
        };
        self.in_flight.iter().filter_map(|(_, _, f)| until(f)).min()
    }

    /// Releases records whose locks have expired.
    pub fn tick(&mut self, now_ms: u64) {
        if self.next_deadline_ms().is_some_and(|due| due <= now_ms) {
            self.release_where(|_, until_ms| until_ms <= now_ms);
        }
    }

    /// Handles a new log start offset: earlier records have been deleted.
    pub fn on_log_start(&mut self, log_start: Offset) {
        if log_start > self.start && !self.archive_deleted(log_start) {
            self.start = log_start;
            self.end = self.end.max(log_start);
            self.in_flight.trim(log_start);
            self.is_changed = true;
            self.advance();
        }
    }

    /// Returns the records discarded since the last call.
    pub fn take_discarded(&mut self) -> Option<DiscardedRecords> {
        self.discarded.take()
    }

    // Storing --------------------------------------------------------------------------------------------------------

    /// Whether there are changes to store.
    pub fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Returns the changes to store since the last call.
    pub fn take_change(&mut self) -> Option<SharePartitionChange> {
        if !std::mem::take(&mut self.is_changed) {
            return None;
        }
        let mut changed = std::mem::take(&mut self.changed);
        changed.trim(self.start);
        let batch = |(first, last, (state, count)): (Offset, Offset, &(i8, i16))| StateBatch {
            first,
            last,
            state: *state,
            count: *count,
        };
        let done = self
            .in_flight
            .iter()
            .filter(|(_, _, f)| f.delivery.is_done());
        let done: i64 = done.map(|(first, last, _)| last - first + 1).sum();
        Some(SharePartitionChange {
            start: self.start,
            done: i32::try_from(done).unwrap_or(i32::MAX),
            batches: changed.iter().map(batch).collect(),
        })
    }

    fn put(&mut self, first: Offset, last: Offset, flight: InFlightState) {
        let state = match flight.delivery {
            DeliveryState::Available => STATE_AVAILABLE,
            DeliveryState::Acknowledged => STATE_ACKNOWLEDGED,
            DeliveryState::Archiving(_) => STATE_ARCHIVING,
            DeliveryState::Archived => STATE_ARCHIVED,
            DeliveryState::Acquired { .. } => unreachable!("acquired records are not stored"),
        };
        self.changed.set(first, last, (state, flight.count));
        self.in_flight.set(first, last, flight);
        self.is_changed = true;
    }

    /// Puts a range into a state from which it is not delivered again.
    fn settle(&mut self, first: Offset, last: Offset, delivery: DeliveryState, count: i16) {
        self.put(first, last, InFlightState::done(delivery, count));
    }

    /// Moves the start past records that are done.
    fn advance(&mut self) {
        let mut start = self.start;
        for (first, last, flight) in self.in_flight.iter() {
            if first != start || !flight.delivery.is_done() {
                break;
            }
            start = last + 1;
        }
        if start > self.start {
            self.start = start;
            self.in_flight.trim(start);
            self.is_changed = true;
        }
        assert!(self.start <= self.end, "the start is not beyond the end");
    }
}
