//! Chooses which records a member acquires, and how many at once.
//!
//! A record on its last delivery attempt is delivered alone, so that no other record is archived with it.

use super::{DeliveryState, InFlightState, SharePartition};
use crate::share::types::Acquired;
use millrace_types::Offset;
use std::rc::Rc;

/// Below this delivery count, records are always delivered together.
const THROTTLE_DELIVERY_COUNT_MIN: i16 = 2;

/// A member's limits for acquiring records.
#[derive(Clone, Copy, Debug)]
pub struct AcquireRequest<'a> {
    pub member: &'a str,
    pub records_max: usize,
    /// Never exceed `records_max`. Otherwise the last range is delivered completely.
    pub strict: bool,
    /// New records that count as delivered together, at least, if there are as many.
    pub batch_size: usize,
}

/// A range of offsets that was read from the log.
#[derive(Clone, Copy, Debug)]
pub struct FetchedRange {
    pub first: Offset,
    pub last: Offset,
    /// False for markers and for records of aborted transactions, which are not delivered.
    pub has_records: bool,
}

/// The records acquired so far for one request.
struct Acquisition<'a> {
    request: AcquireRequest<'a>,
    member: Rc<str>,
    until_ms: u64,
    records_left: usize,
    /// First offset of the new records that are delivered together.
    new_batch: Option<Offset>,
    /// Set if records that failed often were acquired: their batch, and how many more of its records fit.
    failing: Option<(Offset, i64)>,
    is_full: bool,
    acquired: Vec<Acquired>,
}

impl Acquisition<'_> {
    fn delivery(&self) -> DeliveryState {
        DeliveryState::Acquired {
            by: self.member.clone(),
            until_ms: self.until_ms,
        }
    }

    fn add(&mut self, run: Acquired) {
        let records = run.last - run.first + 1;
        self.records_left = self.records_left.saturating_sub(records as usize);
        if let Some((_, left)) = &mut self.failing {
            *left -= records;
            self.is_full |= *left <= 0;
        }
        match self.acquired.last_mut() {
            Some(before)
                if before.last + 1 == run.first && before.delivery_count == run.delivery_count =>
            {
                before.last = run.last;
            }
            Some(_) | None => self.acquired.push(run),
        }
    }
}

impl SharePartition {
    /// The first available record below `end`.
    fn first_available(&self) -> Option<(Offset, &InFlightState)> {
        let mut flights = self.in_flight.iter();
        let first = flights.find(|(_, _, flight)| flight.delivery == DeliveryState::Available);
        first.map(|(first, _, flight)| (first, flight))
    }

    /// The first offset that a member could get, unless too many are in flight.
    pub fn next_offset(&self) -> Option<Offset> {
        match self.first_available() {
            Some((first, _)) => Some(first),
            None => (self.end - self.start < self.config.in_flight_max).then_some(self.end),
        }
    }

    /// Whether the next record is on its last delivery attempt.
    pub fn is_next_on_last_attempt(&self) -> bool {
        let next = self.first_available();
        next.is_some_and(|(_, flight)| self.config.is_last_attempt(flight.count.saturating_add(1)))
    }

    /// Delivers records to a member out of what was read from offset `from` on.
    pub fn deliver(
        &mut self,
        wanted: AcquireRequest,
        from: Offset,
        read: &[FetchedRange],
        now_ms: u64,
    ) -> Vec<Acquired> {
        let mut acquisition = Acquisition {
            request: wanted,
            member: wanted.member.into(),
            until_ms: now_ms + self.config.lock_ms,
            records_left: wanted.records_max,
            new_batch: None,
            failing: None,
            is_full: false,
            acquired: Vec::new(),
        };
        let mut next = from;
        for stretch in read {
            if acquisition.records_left == 0 || acquisition.is_full {
                break;
            }
            if next < stretch.first {
                // These offsets were compacted away.
                self.skip(next, stretch.first - 1);
            }
            next = stretch.last + 1;
            if stretch.has_records {
                self.deliver_range(&mut acquisition, stretch.first.max(from), stretch.last)
            } else {
                self.skip(stretch.first, stretch.last)
            }
        }
        self.advance();
        acquisition.acquired
    }

    fn deliver_range(&mut self, acquisition: &mut Acquisition, first: Offset, last: Offset) {
        let mut room = if acquisition.request.strict {
            i64::try_from(acquisition.records_left).unwrap_or(i64::MAX)
        } else {
            i64::MAX
        };
        for (first, last, flight) in self.in_flight.within(first.max(self.start), last) {
            if flight.delivery != DeliveryState::Available {
                continue;
            }
            let most = self.acquirable_count(&flight, acquisition).min(room);
            if most == 0 {
                acquisition.is_full = true;
                return;
            }
            let last = last.min(first.saturating_add(most - 1));
            room -= last - first + 1;
            let delivery_count = flight.count.saturating_add(1);
            let flight = InFlightState {
                delivery: acquisition.delivery(),
                count: delivery_count,
                batch: flight.batch,
            };
            self.in_flight.set(first, last, flight);
            acquisition.add(Acquired {
                first,
                last,
                delivery_count,
            });
            if acquisition.is_full {
                return;
            }
        }
        let first = first.max(self.end);
        let last = last
            .min(self.start + self.config.in_flight_max - 1)
            .min(first.saturating_add(room) - 1);
        // Records that failed often are not mixed with new ones.
        if first <= last && acquisition.failing.is_none() {
            self.deliver_new(acquisition, first, last);
        }
    }

    fn deliver_new(&mut self, acquisition: &mut Acquisition, first: Offset, last: Offset) {
        if first > self.end {
            // The log no longer has these offsets.
            self.settle(self.end, first - 1, DeliveryState::Archived, 0);
        }
        self.end = last + 1;
        let size = i64::try_from(acquisition.request.batch_size).unwrap_or(i64::MAX);
        let batch = acquisition.new_batch.filter(|batch| first - *batch < size);
        let batch = *acquisition.new_batch.insert(batch.unwrap_or(first));
        let flight = InFlightState {
            delivery: acquisition.delivery(),
            count: 1,
            batch,
        };
        self.in_flight.set(first, last, flight);
        acquisition.add(Acquired {
            first,
            last,
            delivery_count: 1,
        });
    }

    /// How many of these available records may be acquired. After half of the allowed delivery attempts, records are delivered
    /// without others, and after each failure in smaller groups, until the failing record is alone.
    fn acquirable_count(&self, flight: &InFlightState, acquisition: &mut Acquisition) -> i64 {
        let max = self.config.delivery_count_max;
        let fewer_from = (max - max / 2).max(THROTTLE_DELIVERY_COUNT_MIN);
        let is_last = self.config.is_last_attempt(flight.count.saturating_add(1));
        match acquisition.failing {
            Some((batch, left)) if batch == flight.batch && !is_last => left,
            Some(_) => 0,
            None if flight.count < fewer_from => i64::MAX,
            None if !acquisition.acquired.is_empty() => 0,
            None => {
                let halvings = (flight.count - fewer_from + 1).min(62);
                let most = if is_last {
                    1
                } else {
                    (self.batch_len(flight.batch) >> halvings).max(1)
                };
                acquisition.failing = Some((flight.batch, most));
                most
            }
        }
    }

    /// The number of offsets from the start of a batch to its last one that is not done.
    fn batch_len(&self, batch: Offset) -> i64 {
        let of_batch = self.in_flight.iter().rev();
        let mut of_batch = of_batch.filter(|(_, _, f)| f.batch == batch && !f.delivery.is_done());
        of_batch.next().map_or(1, |(_, last, _)| last - batch + 1)
    }

    /// Archives offsets without a record to deliver, except those that a member has.
    fn skip(&mut self, first: Offset, last: Offset) {
        for (first, last, flight) in self.in_flight.within(first.max(self.start), last) {
            if flight.delivery == DeliveryState::Available {
                self.settle(first, last, DeliveryState::Archived, flight.count);
            }
        }
        let last = last.min(self.start + self.config.in_flight_max - 1);
        if first <= self.end && self.end <= last {
            let first = self.end;
            self.end = last + 1;
            self.settle(first, last, DeliveryState::Archived, 0);
        }
    }
}
