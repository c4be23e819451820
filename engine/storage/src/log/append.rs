//! Appends produced batches on the leader.
//!
//! An append is one synchronous step, so offsets are assigned without gaps in the order of the calls. The engine's `PendingAck`
//! decides when to acknowledge it.

use super::producers::SequenceCheck;
use super::validate::{RecordValidator, max_timestamp};
use super::{LogState, PartitionLog, TailEntry, UnflushedAppends};
use crate::journal::DurabilityListener;
use crate::journal::entry::{EntryHeader, EntryKind};
use crate::requests::Appended;
use millrace_base::error::{PartitionError, SizeLimit};
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::TopicConfig;
use millrace_meta::config::TimestampType;
use millrace_records::framing::Summary;
use millrace_records::{self as records, BatchHeader, Compression};
use millrace_rt::{self as rt, Mono};
use millrace_types::limits::BATCH_BYTES_MAX;
use millrace_types::prefetch::prefetch;
use millrace_types::{JournalSequence, LeaderEpoch, Offset};
use std::rc::Rc;

/// An appended batch. It is durable once journal sequence `sequence` is.
#[derive(Clone, Copy, Debug)]
pub struct AcceptedBatch {
    pub appended: Appended,
    /// The offset after its last record.
    pub end: Offset,
    pub sequence: JournalSequence,
    /// `write.caching` allows the acknowledgement before the flush.
    pub cached: bool,
}

/// The current time: wall time to set and validate timestamps, monotonic time to measure intervals.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    pub wall_ms: i64,
    pub mono: Mono,
}

impl Clock {
    /// Milliseconds of the monotonic clock.
    pub fn mono_ms(&self) -> i64 {
        (self.mono.as_nanos() / 1_000_000) as i64
    }
}

/// Prefetches the state that appends to `logs` will use. Each pass follows the pointers that the previous one has loaded, so the cache
/// misses of all logs overlap.
pub fn prefetch_logs<'a>(logs: impl Iterator<Item = &'a PartitionLog> + Clone) {
    logs.clone().for_each(prefetch);
    for log in logs.clone() {
        let state = log.state.borrow();
        state.segments.last().into_iter().for_each(prefetch);
        state.tail.back().into_iter().for_each(prefetch);
        state.unflushed.back().into_iter().for_each(prefetch);
        state.epochs.prefetch();
    }
    for log in logs {
        if let Some(active) = log.state.borrow().segments.last() {
            active.index.prefetch();
        }
    }
}

impl PartitionLog {
    /// Validates and appends a batch whose framing was checked. `records` is the summary of its records. The journal notifies `owner` of
    /// the flush.
    pub fn append(
        &self,
        owner: &Rc<impl DurabilityListener + 'static>,
        leader_epoch: LeaderEpoch,
        header: &BatchHeader,
        records: &Summary,
        bytes: &[u8],
        clock: Clock,
    ) -> Result<AcceptedBatch, PartitionError> {
        // Borrow instead of cloning the `Arc`: an atomic increment waits until the stores of earlier appends have drained.
        let config = self.config.borrow();
        let config = &**config;
        let mut state = self.state.borrow_mut();
        if state.offline_from.is_some() {
            return Err(PartitionError::Storage(
                "acknowledged records of this partition are corrupt".into(),
            ));
        }
        check_size(config, bytes.len(), self.journal.payload_bytes_max())?;
        match header.codec() {
            Ok(Compression::None) => {
                RecordValidator::of(config, clock.wall_ms).check(header, records, bytes)?
            }
            // The records were validated during decompression, but the topic may have become compacted since.
            _ if config.cleanup_policy.compact && !records.all_keyed => {
                return Err(PartitionError::InvalidRecord(
                    "a compacted topic requires a key in every record",
                ));
            }
            _ => {}
        }
        let mut header = *header;
        header.drop_broker_attributes();
        header.max_timestamp = max_timestamp(&header, records);
        if header.has_producer()
            && let SequenceCheck::Duplicate(stored) = state.producers.check(&header)?
        {
            return Ok(AcceptedBatch {
                appended: Appended {
                    base_offset: stored.base_offset,
                    // As in Kafka, even if the producer set this timestamp.
                    log_append_time_ms: stored.timestamp_ms,
                    log_start: self.tier.client_start(state.log_start),
                },
                end: stored.last_offset + 1,
                sequence: if InjectedBug::DuplicateAnsweredEarly.is_active() {
                    JournalSequence::NONE
                } else {
                    state.sequence_of(stored.last_offset)
                },
                cached: false,
            });
        }
        let is_known = state.producers.contains(header.producer_id);
        state.transactions.check(&header, is_known)?;
        if header.has_producer() && !is_known {
            let (state, now_ms) = (&mut *state, clock.mono_ms());
            let producers = &mut state.producers;
            producers.admit(&header, now_ms, state.high_watermark, &state.transactions)?;
            producers.check_first(&header, now_ms)?;
        }
        header.leader_epoch = leader_epoch;
        Ok(self.append_validated(owner, &mut state, header, None, bytes, clock))
    }

    /// Appends a validated batch in the leader epoch of `header`. For a transaction marker, `marker` is true for COMMIT and false for
    /// ABORT.
    pub(super) fn append_validated(
        &self,
        owner: &Rc<impl DurabilityListener + 'static>,
        state: &mut LogState,
        header: BatchHeader,
        marker: Option<bool>,
        bytes: &[u8],
        clock: Clock,
    ) -> AcceptedBatch {
        let config = self.config.borrow();
        let config = &**config;
        let stamp_time = config.message_timestamp_type == TimestampType::LogAppendTime;
        let log_append_time_ms = if stamp_time { clock.wall_ms } else { -1 };
        let mut header = header;
        header.base_offset = state.next_offset;
        if InjectedBug::LeaderNotesNoEpoch.is_active() {
            header.leader_epoch = state.epochs.latest().unwrap_or(header.leader_epoch);
        }
        if stamp_time {
            header.set_append_time(clock.wall_ms);
        }
        state.roll_if_due(config, &header, clock);
        let entry = EntryHeader {
            kind: EntryKind::Append,
            partition: self.id,
            leader_epoch: header.leader_epoch,
            truncation_generation: state.truncation_generation,
            base_offset: header.base_offset,
            skipped: 0,
            payload_bytes: bytes.len() as u32,
        };
        // Registering once per journal commit is enough.
        let registered = state.unflushed.back().map(|p| p.sequence);
        let location = self.journal.append(
            &entry,
            bytes,
            |copy| {
                records::stamp(copy, header.base_offset, header.leader_epoch);
                records::restamp(copy, &header);
            },
            |sequence| (registered != Some(sequence)).then(|| owner.clone() as _),
        );
        state.track_batch(
            &header,
            location.sequence,
            location.position,
            u64::from(config.index_interval_bytes),
            clock.mono,
        );
        if header.has_producer() {
            let committed = state.high_watermark();
            state.update_producer_state(&header, marker, clock.mono_ms(), committed);
        }
        // A commit must not outlive any of its records.
        let cached = config.write_caching
            && !header.is_transactional()
            && state.is_within_caching_bounds(config, clock);
        if cached {
            rt::suspend_blocking();
        }
        let appended = Appended {
            base_offset: header.base_offset,
            log_append_time_ms,
            log_start: self.tier.client_start(state.log_start),
        };
        state.assert_offset_order();
        AcceptedBatch {
            appended,
            end: state.next_offset,
            sequence: location.sequence,
            cached,
        }
    }

    /// Records that a batch was rejected with a retriable error. The client will retry it, possibly after later batches that were already
    /// in flight.
    pub fn record_rejected(&self, header: &BatchHeader, clock: Clock) {
        if header.has_producer() {
            let mut state = self.state.borrow_mut();
            state.producers.record_rejected(header, clock.mono_ms());
        }
    }
}

impl LogState {
    /// Updates the producer and transaction state for an appended or replayed batch. Records below `committed` are never truncated.
    pub(super) fn update_producer_state(
        &mut self,
        header: &BatchHeader,
        marker: Option<bool>,
        now_ms: i64,
        committed: Offset,
    ) {
        self.producers
            .observe(header, now_ms, committed, &self.transactions);
        match marker {
            Some(commit) => self.transactions.on_marker(
                header.producer_id,
                header.base_offset,
                commit,
                committed,
                self.log_start,
            ),
            // Compaction may leave the batch of a marker without its record.
            None if header.is_transactional() && !header.is_control() => {
                self.transactions.on_batch(header)
            }
            None => {}
        }
    }

    /// Adds a batch that was just appended to the journal, live or during replay, to the active segment, the tail and the epoch history.
    pub(super) fn track_batch(
        &mut self,
        header: &BatchHeader,
        sequence: JournalSequence,
        position: u32,
        index_interval: u64,
        now: Mono,
    ) {
        assert_eq!(header.base_offset, self.next_offset);
        let segment = self.segments.last_mut().expect("a segment was opened");
        assert!(!segment.closed);
        let segment_position = segment.bytes as u32;
        let last_relative = (header.last_offset() - segment.base) as u32;
        segment.index.add_batch(
            last_relative,
            segment_position,
            header.size as u32,
            header.max_timestamp,
            index_interval,
        );
        segment.bytes += header.size as u64;
        segment.next_offset = header.next_offset();
        if header.max_timestamp > segment.max_timestamp_ms {
            segment.max_timestamp_ms = header.max_timestamp;
            segment.max_timestamp_offset = header.base_offset;
        }
        self.tail.push_back(TailEntry {
            base_offset: header.base_offset,
            max_timestamp_ms: header.max_timestamp,
            sequence,
            buffer_position: position,
            bytes: header.size as u32,
            segment_position,
            last_offset_delta: header.last_offset_delta as u32,
        });
        self.next_offset = header.next_offset();
        self.epochs.observe(header.leader_epoch, header.base_offset);
        match self.unflushed.back_mut() {
            Some(last) if last.sequence == sequence => last.end = self.next_offset,
            Some(_) | None => self.unflushed.push_back(UnflushedAppends {
                sequence,
                end: self.next_offset,
                since: now,
            }),
        }
    }

    /// Whether the unflushed records are few and recent enough for `write.caching` to acknowledge before the flush.
    fn is_within_caching_bounds(&self, config: &TopicConfig, clock: Clock) -> bool {
        let (records_max, ms_max) = config.write_caching_bounds();
        let records = self.next_offset - self.durable_end;
        let oldest = self.unflushed.front().map_or(clock.mono, |p| p.since);
        let ms = (clock.mono - oldest).as_millis();
        let within = records as u64 <= records_max && ms <= u128::from(ms_max);
        within || InjectedBug::CachingUnbounded.is_active()
    }

    /// Rolls a new segment if there is none, or if this batch must not go into the last one.
    pub(super) fn roll_if_due(&mut self, config: &TopicConfig, header: &BatchHeader, clock: Clock) {
        let should_roll = self.segments.last().is_none_or(|last| {
            let full = || last.bytes + header.size as u64 > u64::from(config.segment_bytes);
            let offset_overflows = || header.last_offset() - last.base > i64::from(i32::MAX);
            let index_full = || last.index.is_full(config.segment_index_bytes);
            let old = || last.exceeds_segment_ms(config, header, clock);
            last.closed
                || (last.bytes > 0 && (full() || offset_overflows() || index_full() || old()))
        });
        if should_roll && InjectedBug::DropProducersAtRoll.is_active() {
            self.producers = Default::default()
        }
        if should_roll {
            self.segments.roll(self.next_offset, clock.mono);
        }
        let last = self
            .segments
            .last_mut()
            .expect("the log has an active segment");
        last.update_age(config, header, clock);
    }

    /// Returns the journal sequence that makes the batch ending at `last_offset` durable; 0 if it already is.
    pub(super) fn sequence_of(&self, last_offset: Offset) -> JournalSequence {
        self.unflushed
            .iter()
            .find(|p| p.end > last_offset)
            .map_or(JournalSequence::NONE, |p| p.sequence)
    }
}

/// Checks the size of a batch against the limits of the topic and of the journal.
pub fn check_size(
    config: &TopicConfig,
    size: usize,
    journal_max: usize,
) -> Result<(), PartitionError> {
    let topic_max = config.max_message_bytes as usize;
    let (limit, max) = match journal_max.min(BATCH_BYTES_MAX) {
        journal_max if journal_max <= topic_max => (SizeLimit::Journal, journal_max),
        _ => (SizeLimit::Topic, topic_max),
    };
    if size > max {
        return Err(PartitionError::TooLarge { size, max, limit });
    }
    let max = config.segment_bytes as usize;
    if size > max {
        let limit = SizeLimit::Segment;
        return Err(PartitionError::TooLarge { size, max, limit });
    }
    Ok(())
}
