//! Log compaction. This module selects the range to compact and the segments to merge; `filter` decides on records, `pass` runs the steps,
//! and `swap` replaces the files.
//!
//! Nothing at or above the high watermark, the last stable offset or the active segment is compacted.

pub mod filter;
pub mod map;
pub mod pass;
pub mod reader;
pub mod rewrite;
pub mod swap;
#[cfg(test)]
mod tests;
pub mod throttle;

use super::{LogState, PartitionLog, Segment};
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::TopicConfig;
use millrace_types::limits::COMPACTED_SEGMENTS_MAX;
use millrace_types::{JournalSequence, Offset};

/// Bytes of an entry in an offset index.
const INDEX_ENTRY_BYTES: u64 = 8;

/// The range of a log that can be compacted.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct CleanableRange {
    /// First dirty offset: everything below it was compacted before.
    pub from: Offset,
    /// Base offset of the first uncleanable segment.
    pub end: Offset,
    /// A truncation or reset of the log makes the range obsolete.
    pub truncation_generation: u32,
    /// Dirty bytes as a fraction of all bytes below `end`.
    pub dirty_ratio: f64,
    /// Some records are older than `max.compaction.lag.ms`, so the ratio does not matter.
    pub overdue: bool,
}

/// A segment to compact.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SourceSegment {
    pub base: Offset,
    pub bytes: u64,
    pub next_offset: Offset,
}

/// Finds the range to compact; `None` if there is none. `oldest_ms` is the timestamp of the first dirty record, if it is known and
/// matters.
pub fn cleanable_range(
    log: &PartitionLog,
    config: &TopicConfig,
    wall_ms: i64,
    oldest_ms: Option<i64>,
) -> Option<CleanableRange> {
    log.state
        .borrow()
        .cleanable_range(config, wall_ms, oldest_ms)
}

/// Timestamp of the first dirty record, if it can be read.
pub async fn first_dirty_timestamp(log: &PartitionLog) -> Option<i64> {
    let base = {
        let state = log.state.borrow();
        let from = state.compaction.below.max(state.log_start);
        state.segments.iter().find(|s| s.next_offset > from)?.base
    };
    // If reading fails here, the compaction will report the error.
    log.segments().load_first_timestamp(base).await.ok()
}

/// Rolls the last segment if it has the first dirty record, and that is older than `max.compaction.lag.ms`. In a quiet partition no
/// append would roll it. `oldest_ms` is the result of [`first_dirty_timestamp`].
pub fn roll_if_overdue(
    log: &PartitionLog,
    config: &TopicConfig,
    wall_ms: i64,
    oldest_ms: Option<i64>,
) {
    if !is_overdue(config, wall_ms, oldest_ms) {
        return;
    }
    let state = &mut *log.state.borrow_mut();
    let from = state.compaction.below.max(state.log_start);
    // While an earlier segment is dirty, as behind an open transaction, more rolls would only add segments.
    let is_only_dirty = {
        let mut dirty = state.segments.iter().filter(|s| s.next_offset > from);
        dirty.next().is_some() && dirty.next().is_none()
    };
    if is_only_dirty && state.durable_end == state.next_offset && state.offline_from.is_none() {
        let end = state.next_offset;
        state.segments.roll_if_below(end, end, millrace_rt::now());
    }
}

fn is_overdue(config: &TopicConfig, wall_ms: i64, oldest_ms: Option<i64>) -> bool {
    let lag_max = i64::try_from(config.max_compaction_lag_ms).unwrap_or(i64::MAX);
    oldest_ms.is_some_and(|t| t >= 0 && t < wall_ms.saturating_sub(lag_max))
}

/// The journal sequence through which to write back to finalize the segments below `end`; `None` if they are finalized.
pub fn writeback_needed(log: &PartitionLog, end: Offset) -> Option<JournalSequence> {
    let state = log.state.borrow();
    let journal_only = state.tail.iter().skip(state.tail_written_back);
    let last = journal_only.take_while(|e| e.base_offset < end).last();
    let is_needed = state.segments.iter().any(|s| s.base < end && !s.finalized);
    is_needed.then(|| last.map_or(JournalSequence::NONE, |e| e.sequence))
}

/// The leading segments below `end` that are finalized and completely written back.
pub fn finalized_sources(log: &PartitionLog, end: Offset) -> Vec<SourceSegment> {
    let state = log.state.borrow();
    let finalized = state.segments.iter().take_while(|s| s.finalized);
    let written_back = finalized.take_while(|s| s.disk_bytes == s.bytes && s.bytes > 0);
    let count = written_back.count();
    let mut sources = state.compaction_sources(end);
    sources.truncate(count);
    sources
}

impl LogState {
    fn cleanable_range(
        &self,
        config: &TopicConfig,
        wall_ms: i64,
        oldest_ms: Option<i64>,
    ) -> Option<CleanableRange> {
        if self.offline_from.is_some() {
            return None;
        }
        let newest = self.segments.last()?.base;
        let from = self.compaction.below.max(self.log_start).min(newest);
        let stable = if InjectedBug::CompactUnstable.is_active() {
            self.next_offset
        } else {
            self.last_stable().min(self.high_watermark())
        };
        let lag = i64::try_from(config.min_compaction_lag_ms).unwrap_or(i64::MAX);
        let too_young = wall_ms.saturating_sub(lag);
        let is_uncleanable = |s: &&Segment| {
            s.base >= newest
                || s.next_offset > stable
                // The cleaner has already loaded the missing last write times.
                || (lag > 0 && s.retention_timestamp().is_none_or(|from| from > too_young))
        };
        let mut dirty = self.segments.iter().filter(|s| s.next_offset > from);
        let end = dirty
            .clone()
            .find(is_uncleanable)
            .map_or(newest, |s| s.base);
        if end <= from {
            return None;
        }
        let mut bytes = [0u64; 2];
        for segment in self.segments.iter().filter(|s| s.base < end) {
            bytes[usize::from(segment.next_offset > from)] += segment.bytes;
        }
        let [clean, unclean] = bytes;
        let first = dirty.next().filter(|s| s.bytes > 0);
        let oldest = oldest_ms.or(first.and_then(|s| s.first_timestamp_ms));
        let overdue = is_overdue(config, wall_ms, oldest);
        (unclean > 0).then(|| CleanableRange {
            from,
            end,
            dirty_ratio: unclean as f64 / (clean + unclean) as f64,
            overdue,
            truncation_generation: self.truncation_generation,
        })
    }

    /// The segments below `end`, in order.
    fn compaction_sources(&self, end: Offset) -> Vec<SourceSegment> {
        let below = self.segments.iter().take_while(|s| s.next_offset <= end);
        let source = |s: &Segment| SourceSegment {
            base: s.base,
            bytes: s.bytes,
            next_offset: s.next_offset,
        };
        below.map(source).collect()
    }
}

impl CleanableRange {
    /// Whether compaction should start now.
    pub fn is_due(&self, config: &TopicConfig) -> bool {
        self.overdue || self.dirty_ratio > config.min_cleanable_dirty_ratio
    }
}

/// Groups adjacent segments to merge, limited by `segment.bytes`, `segment.index.bytes` and the range of relative offsets.
pub fn group_segments(sources: &[SourceSegment], config: &TopicConfig) -> Vec<Vec<SourceSegment>> {
    let entries = u64::from(config.segment_index_bytes) / INDEX_ENTRY_BYTES;
    let indexed = entries.saturating_mul(u64::from(config.index_interval_bytes).max(1));
    let bytes_max = u64::from(config.segment_bytes).min(indexed);
    let mut groups: Vec<Vec<SourceSegment>> = Vec::new();
    let mut bytes = 0;
    for source in sources {
        let fits = groups.last().is_some_and(|group| {
            let far = source.next_offset - 1 - group[0].base > i64::from(i32::MAX);
            let many = group.len() >= COMPACTED_SEGMENTS_MAX;
            bytes + source.bytes <= bytes_max && !far && !many
        });
        if fits {
            bytes += source.bytes;
            let group = groups.last_mut();
            group.expect("the source fits the last group").push(*source);
        } else {
            bytes = source.bytes;
            groups.push(vec![*source]);
        }
    }
    groups
}
