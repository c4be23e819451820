//! Segment age: time-based rolling (`segment.ms`), and the timestamp from which retention counts.
//!
//! Age is derived from record timestamps where there are any, so a restart does not change it.

use super::append::Clock;
use super::index::segment_path;
use super::removal::HumanDuration;
use super::segments::LocalSegments;
use super::{LogState, PartitionLog, Segment};
use millrace_meta::TopicConfig;
use millrace_records::BatchHeader;
use millrace_rt::{self as rt, join_all};
use millrace_types::Offset;
use millrace_types::limits::BATCH_HEADER_BYTES;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The number of files that one blocking task reads in sequence.
const FILES_PER_TASK: usize = 64;

/// A timestamp further ahead of the clock is not explained by clock skew. Kafka's default for `message.timestamp.after.max.ms`.
const CLOCK_SKEW_MS_MAX: i64 = 3_600_000;

/// The largest timestamp of a batch according to its header. Falls back to the base timestamp: some clients omit the maximum, and earlier
/// releases stored such headers unchanged.
pub fn largest_timestamp(header: &BatchHeader) -> i64 {
    if omits_max_timestamp(header) {
        header.base_timestamp
    } else {
        header.max_timestamp
    }
}

/// Whether the records have timestamps, but the header lacks the maximum.
pub fn omits_max_timestamp(header: &BatchHeader) -> bool {
    let has_max = header.max_timestamp > 0 || header.is_log_append_time();
    !has_max && header.base_timestamp > 0 && header.delete_horizon().is_none()
}

impl Segment {
    /// Called before each append. The age of a segment counts from its first batch.
    pub(super) fn update_age(&mut self, config: &TopicConfig, header: &BatchHeader, clock: Clock) {
        if self.bytes == 0 {
            self.opened_at = clock.mono;
            self.first_timestamp_ms = Some(header.max_timestamp);
            self.jitter_ms = jitter_ms(config);
        }
        if header.max_timestamp <= 0 || self.last_modified_ms.is_some() {
            self.last_modified_ms = Some(clock.wall_ms);
        }
    }

    /// Whether this batch is more than `segment.ms` newer than the first one, and so belongs in the next segment.
    pub(super) fn exceeds_segment_ms(
        &self,
        config: &TopicConfig,
        header: &BatchHeader,
        clock: Clock,
    ) -> bool {
        let age_ms = match self.first_timestamp_ms {
            Some(first @ 0..) => header.max_timestamp.saturating_sub(first),
            // The first batch has no timestamp, or could not be read: use the clock.
            Some(..0) | None => {
                let since = clock
                    .mono
                    .as_nanos()
                    .saturating_sub(self.opened_at.as_nanos());
                (since / 1_000_000) as i64
            }
        };
        let max_ms = config.segment_ms.saturating_sub(self.jitter_ms);
        age_ms > i64::try_from(max_ms).unwrap_or(i64::MAX)
    }

    /// The time from which retention counts: the largest timestamp, or the last write if there are no timestamps. `None` if that has yet to
    /// be read from the file.
    pub(super) fn retention_timestamp(&self) -> Option<i64> {
        match self.max_timestamp_ms {
            1.. => Some(self.max_timestamp_ms),
            _ => self.last_modified_ms,
        }
    }
}

/// The random part of `segment.ms`, so that the segments of many partitions are not all rolled at once.
fn jitter_ms(config: &TopicConfig) -> u64 {
    match config.segment_jitter_ms.min(config.segment_ms) {
        0 => 0,
        max_ms => rt::random_u64() % max_ms,
    }
}

impl PartitionLog {
    /// Warns, once for each segment, if a future timestamp holds up retention or compaction.
    pub fn warn_of_future_timestamp(&self) {
        let config = self.config();
        let policy = config.cleanup_policy;
        let (held_up, remedy) = if policy.delete && config.retention_ms.is_some() {
            let remedy = "remove the segment with DeleteRecords or retention.bytes";
            ("retention.ms deletes", remedy)
        } else if policy.compact && config.min_compaction_lag_ms > 0 {
            ("compaction cleans", "set min.compaction.lag.ms=0")
        } else {
            return;
        };
        let (state, now_ms) = (self.state.borrow(), rt::wall_ms());
        let ahead_ms = |segment: &Segment| segment.max_timestamp_ms.saturating_sub(now_ms);
        let mut live = state
            .segments
            .iter()
            .filter(|s| s.next_offset > state.log_start);
        let Some(segment) = live.find(|segment| ahead_ms(segment) > CLOCK_SKEW_MS_MAX) else {
            return;
        };
        if self.future_timestamp_logged.replace(Some(segment.base)) == Some(segment.base) {
            return;
        }
        tracing::warn!(
            "future timestamp in {}: the batch at offset {} has timestamp {}, {} ahead of this node's clock. Until then \
             {held_up} neither its segment (offsets {} to {}) nor any later one. Check the producer's clock and that it sends \
             milliseconds, and {remedy}; message.timestamp.after.max.ms rejects such records",
            self.name(),
            segment.max_timestamp_offset,
            segment.max_timestamp_ms,
            HumanDuration(ahead_ms(segment)),
            segment.base,
            segment.next_offset - 1,
        );
    }
}

impl LocalSegments<'_> {
    /// Loads the segment's last write time from the modification time of its file, unless it is already known.
    pub(super) async fn load_last_modified(self, base: Offset) -> io::Result<()> {
        let stat = async |dir: &Path| rt::fs::modified_ms(&segment_path(dir, base, "log")).await;
        let written_ms = match self.log.dir.read_unlocked(stat).await {
            // The entire segment is journal-only.
            Err(error) if error.kind() == io::ErrorKind::NotFound => rt::wall_ms(),
            modified => modified?,
        };
        if let Some(segment) = self.log.state.borrow_mut().segments.get_mut(base) {
            segment.last_modified_ms.get_or_insert(written_ms);
        }
        Ok(())
    }

    /// Loads the last write time of every segment that has no timestamps.
    pub async fn load_all_last_modified(self) -> io::Result<()> {
        let ageless: Vec<Offset> = {
            let state = self.log.state.borrow();
            let ageless = state
                .segments
                .iter()
                .filter(|s| s.retention_timestamp().is_none());
            ageless.map(|s| s.base).collect()
        };
        for base in ageless {
            self.load_last_modified(base).await?;
        }
        Ok(())
    }

    /// The last write time of a segment without timestamps; `None` for other segments. Any change to the file other than an append must
    /// restore this modification time.
    pub(super) async fn last_modified_ms(self, base: Offset) -> io::Result<Option<i64>> {
        let newest = self
            .log
            .state
            .borrow()
            .segments
            .get(base)
            .map(|s| s.max_timestamp_ms);
        if newest.is_none_or(|newest| newest > 0) {
            return Ok(None);
        }
        self.last_write_ms(base).await
    }

    /// The last write time of a segment; `None` if it was deleted. For a segment with timestamps, a later change to its file may count too.
    pub async fn last_write_ms(self, base: Offset) -> io::Result<Option<i64>> {
        self.load_last_modified(base).await?;
        Ok(self
            .log
            .state
            .borrow()
            .segments
            .get(base)
            .and_then(|s| s.last_modified_ms))
    }

    /// The timestamp of a segment's first batch; -1 if it has none or the segment was deleted. Read from the file if the batch was written
    /// before the last restart.
    pub(super) async fn load_first_timestamp(self, base: Offset) -> io::Result<i64> {
        let segment = self
            .log
            .state
            .borrow()
            .segments
            .get(base)
            .map(|s| s.first_timestamp_ms);
        if let Some(known) = segment.unwrap_or(Some(-1)) {
            return Ok(known);
        }
        let read = async |dir: &Path| {
            rt::fs::read_beginnings(&[segment_path(dir, base, "log")], BATCH_HEADER_BYTES).await
        };
        let read = self.log.dir.read_unlocked(read).await;
        let read = read.into_iter().next().expect("one result per path");
        match self.set_first_timestamp(base, read) {
            // Retention deleted the segment meanwhile.
            Err(_) if !self.log.segments().contains(base) => Ok(-1),
            loaded => loaded,
        }
    }

    /// `read` is the beginning of the segment's file.
    fn set_first_timestamp(self, base: Offset, read: io::Result<Vec<u8>>) -> io::Result<i64> {
        let first = largest_timestamp(&BatchHeader::parse(&read?)?);
        let jitter_ms = jitter_ms(&self.log.config());
        if let Some(segment) = self.log.state.borrow_mut().segments.get_mut(base) {
            segment.first_timestamp_ms = Some(first);
            segment.jitter_ms = jitter_ms;
        }
        Ok(first)
    }
}

impl LogState {
    /// The active segment, if it predates the restart and its first timestamp is not loaded yet.
    fn reopened_segment(&self) -> Option<Offset> {
        let last = self.segments.last()?;
        let is_reopened = !last.closed && last.bytes > 0 && last.first_timestamp_ms.is_none();
        is_reopened.then_some(last.base)
    }
}

/// Loads the first timestamps of the active segments at startup. They are needed before the first append: a quiet partition may get only
/// one append between two restarts.
pub async fn load_first_timestamps(logs: &[Rc<PartitionLog>]) {
    let reopened = logs.iter().filter_map(|log| {
        let base = log.state.borrow().reopened_segment()?;
        Some((log, base))
    });
    let reopened: Vec<(&Rc<PartitionLog>, Offset)> = reopened.collect();
    let groups = reopened.chunks(FILES_PER_TASK).map(|group| async move {
        let paths = group
            .iter()
            .map(|(p, base)| segment_path(&p.dir.path(), *base, "log"));
        let paths: Vec<PathBuf> = paths.collect();
        let read = rt::fs::read_beginnings(&paths, BATCH_HEADER_BYTES).await;
        let loaded = group.iter().zip(read);
        let loaded = loaded.map(|((p, base), read)| p.segments().set_first_timestamp(*base, read));
        loaded.filter_map(Result::err).collect::<Vec<io::Error>>()
    });
    let failed: Vec<io::Error> = join_all(groups).await.into_iter().flatten().collect();
    if let Some(error) = failed.first() {
        tracing::warn!(
            partitions = failed.len(), %error,
            "cannot read the first batch of some active segments; their segment.ms counts from this startup"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_records::build;
    use millrace_rt::Mono;
    use millrace_rt::sim::{Sim, SimConfig};
    use std::collections::BTreeSet;

    const HOUR_MS: i64 = 3_600_000;

    fn header(timestamp_ms: i64) -> BatchHeader {
        BatchHeader::parse(&build::batch(1, b"", timestamp_ms, None)).unwrap()
    }

    fn clock(ms: i64) -> Clock {
        Clock {
            wall_ms: ms,
            mono: Mono(ms as u64 * 1_000_000),
        }
    }

    fn config(segment_jitter_ms: u64) -> TopicConfig {
        TopicConfig {
            segment_ms: HOUR_MS as u64,
            segment_jitter_ms,
            ..TopicConfig::clone(&TopicConfig::defaults())
        }
    }

    /// Whether a batch with timestamp `next`, appended at hour `then`, rolls a segment that began with timestamp `first` at hour 0.
    fn rolls(first: i64, next: i64, then: i64) -> bool {
        let mut segment = Segment::new(Offset::ZERO, clock(0).mono);
        segment.update_age(&config(0), &header(first), clock(0));
        segment.exceeds_segment_ms(&config(0), &header(next), clock(then * HOUR_MS))
    }

    #[test]
    fn jitter_is_random_and_rolls_a_segment_earlier() {
        let sim = Sim::new(1, SimConfig::default());
        let drawn = sim.block_on(async {
            let drawn = (0..9).map(|_| jitter_ms(&config(u64::MAX)));
            drawn.collect::<BTreeSet<u64>>()
        });
        let fits = drawn.iter().all(|ms| *ms < HOUR_MS as u64);
        assert!(drawn.len() > 1 && fits, "{drawn:?}");
        let mut segment = Segment::new(Offset::ZERO, clock(0).mono);
        segment.update_age(&config(0), &header(500), clock(0));
        segment.jitter_ms = 100;
        let exceeds = |at| segment.exceeds_segment_ms(&config(0), &header(at), clock(0));
        assert!(!exceeds(400 + HOUR_MS) && exceeds(401 + HOUR_MS));
    }

    #[test]
    fn segment_rolls_by_record_timestamps() {
        assert!(!rolls(500, 500 + HOUR_MS, 9));
        assert!(rolls(500, 501 + HOUR_MS, 0));
        assert!(
            !rolls(500, -1, 9),
            "a batch without a timestamp does not roll"
        );
        assert!(!rolls(i64::MAX, 0, 9) && !rolls(i64::MAX, -1, 9));
        assert!(rolls(0, i64::MAX, 0));
        // Without a timestamp in the first batch, the clock decides.
        assert!(!rolls(-1, i64::MAX, 1));
        assert!(rolls(-1, -1, 2));
    }

    #[test]
    fn missing_max_timestamp_falls_back_to_base_timestamp() {
        let largest = |max_timestamp, attributes| {
            let header = BatchHeader {
                max_timestamp,
                attributes,
                ..header(700)
            };
            largest_timestamp(&header)
        };
        assert_eq!(
            (largest(900, 0), largest(-1, 0), largest(0, 0)),
            (900, 700, 700)
        );
        // LogAppendTime, and a delete horizon in place of the base timestamp.
        assert_eq!((largest(0, 8), largest(-1, 64)), (0, -1));
        assert_eq!(largest_timestamp(&header(-1)), -1);
    }
}
