//! Looks up offsets by timestamp, for ListOffsets. Only records below the given end offset are considered.

use super::age::{largest_timestamp, omits_max_timestamp};
use super::header_scan::HeaderScan;
use super::index::TimeEntry;
use super::read::ReadRequest;
use super::{LogState, PartitionLog};
use crate::error::PartitionError;
use crate::injected_bug::InjectedBug;
use crate::records::search::{self, RecordTime, TimestampQuery};
use crate::requests::RecordChunk;
use crate::types::Offset;
use std::io;

/// Searches a log for records by timestamp.
#[derive(Clone, Copy)]
pub struct TimeSearch<'a> {
    log: &'a PartitionLog,
}

impl PartitionLog {
    pub fn time_search(&self) -> TimeSearch<'_> {
        TimeSearch { log: self }
    }
}

impl TimeSearch<'_> {
    /// Finds the first record at or after `timestamp_ms` and below `end`.
    pub async fn find_at_or_after(
        self,
        timestamp_ms: i64,
        end: Offset,
    ) -> Result<Option<RecordTime>, PartitionError> {
        loop {
            let swap_version = self.log.swap_version.get();
            let found = self.try_find_at_or_after(timestamp_ms, end).await;
            // Compaction swapped segments during the search, so positions may be wrong: start over.
            if swap_version == self.log.swap_version.get() {
                return found.map_err(|e| PartitionError::Storage(e.to_string()));
            }
        }
    }

    /// Finds the record with the largest timestamp below `end`.
    pub async fn find_newest(self, end: Offset) -> Result<Option<RecordTime>, PartitionError> {
        loop {
            let swap_version = self.log.swap_version.get();
            let found = self.try_find_newest(end).await;
            if swap_version == self.log.swap_version.get() {
                return found.map_err(|e| PartitionError::Storage(e.to_string()));
            }
        }
    }

    async fn try_find_newest(self, end: Offset) -> io::Result<Option<RecordTime>> {
        let (start, mut candidates) = {
            let state = self.log.state.borrow();
            (state.log_start, state.newest_batches(end))
        };
        candidates.sort_by_key(|c| (std::cmp::Reverse(c.timestamp_ms), c.batch));
        let mut best: Option<RecordTime> = None;
        for candidate in candidates {
            if best.is_some_and(|best| best.timestamp_ms >= candidate.timestamp_ms) {
                break;
            }
            let found = match candidate.segment_to_scan {
                None => {
                    self.find_in_batch(candidate.batch, TimestampQuery::Newest, start, end)
                        .await?
                }
                Some((base, disk_bytes)) => {
                    self.newest_remaining(base, disk_bytes, start, end).await?
                }
            };
            let best_ms = best.map_or(i64::MIN, |best| best.timestamp_ms);
            best = found.filter(|f| f.timestamp_ms > best_ms).or(best);
            // The records have timestamps although the batch headers report none, so the candidates' order means nothing.
            if candidate.timestamp_ms <= 0 && best.is_some_and(|best| best.timestamp_ms > 0) {
                return Ok(self.newest_by_base_timestamp(start, end).await?.or(best));
            }
        }
        Ok(best)
    }

    /// Finds the newest record of a log whose batch headers omit the largest timestamp: that of the batch with the
    /// largest base timestamp in the last segment on disk.
    async fn newest_by_base_timestamp(
        self,
        start: Offset,
        end: Offset,
    ) -> io::Result<Option<RecordTime>> {
        let last = {
            let state = self.log.state.borrow();
            let last = state.segments.iter().rfind(|s| s.disk_bytes > 0);
            last.map(|s| (s.base, s.disk_bytes))
        };
        let Some((base, disk_bytes)) = last else {
            return Ok(None);
        };
        let files = self.log.open_segment(base).await?;
        let mut scan = HeaderScan::new(&files, 0, disk_bytes);
        let mut newest = (i64::MIN, base);
        while let Some((_, header)) = scan.next().await? {
            let in_range = header.last_offset() >= start && header.base_offset < end;
            if in_range && largest_timestamp(&header) > newest.0 {
                newest = (largest_timestamp(&header), header.base_offset);
            }
        }
        self.find_in_batch(newest.1, TimestampQuery::Newest, start, end)
            .await
    }

    /// Finds the record that `query` selects in one batch, if it is between `start` and `end`.
    async fn find_in_batch(
        self,
        batch: Offset,
        query: TimestampQuery,
        start: Offset,
        end: Offset,
    ) -> io::Result<Option<RecordTime>> {
        let bytes = self.read_batch(batch.max(start), end).await;
        let Some(bytes) = bytes.map_err(io::Error::other)? else {
            return Ok(None);
        };
        let found = search::find_time(bytes.as_ref(), start, query).await?;
        Ok(found.filter(|found| found.offset < end))
    }

    /// Finds the newest remaining record on disk, in a segment whose newest record was deleted.
    async fn newest_remaining(
        self,
        base: Offset,
        disk_bytes: u64,
        start: Offset,
        end: Offset,
    ) -> io::Result<Option<RecordTime>> {
        let files = self.log.open_segment(base).await?;
        let mut scan = HeaderScan::new(&files, 0, disk_bytes);
        let mut best: Option<RecordTime> = None;
        while let Some((_, header)) = scan.next().await? {
            let best_ms = best.map_or(i64::MIN, |best| best.timestamp_ms);
            if header.last_offset() >= start && header.max_timestamp > best_ms {
                let found =
                    self.find_in_batch(header.base_offset, TimestampQuery::Newest, start, end);
                let found = found.await?;
                best = found.filter(|f| f.timestamp_ms > best_ms).or(best);
            }
        }
        Ok(best)
    }

    async fn try_find_at_or_after(
        self,
        timestamp_ms: i64,
        end: Offset,
    ) -> io::Result<Option<RecordTime>> {
        let candidates: Vec<(Offset, bool)> = {
            let state = self.log.state.borrow();
            let segments = state
                .segments
                .iter()
                .filter(|s| s.bytes > 0 && s.next_offset > state.log_start);
            let max_timestamps =
                segments.map(|s| (s.base, s.max_timestamp_ms > 0, s.max_timestamp_ms));
            let may_hold =
                max_timestamps.filter(|(_, has_max, newest)| !has_max || *newest >= timestamp_ms);
            may_hold.map(|(base, has_max, _)| (base, has_max)).collect()
        };
        for (base, has_max) in candidates {
            if !has_max && self.log.first_timestamp(base).await? <= 0 {
                continue; // there are no timestamps
            }
            let mut searched_bytes = None;
            // Position up to which the segment's file was searched.
            let mut position = 0;
            // Batches may be written back during the search: repeat until the size on disk is stable.
            while searched_bytes != self.disk_bytes(base) {
                searched_bytes = self.disk_bytes(base);
                let Some(disk_bytes) = searched_bytes else {
                    break;
                };
                if disk_bytes > 0 {
                    let found;
                    (found, position) = self
                        .find_in_segment(base, position, disk_bytes, timestamp_ms, end)
                        .await?;
                    if found.is_some() {
                        return Ok(found);
                    }
                }
                let found = self.find_in_tail(base, timestamp_ms, end).await?;
                if found.is_some() && searched_bytes == self.disk_bytes(base) {
                    return Ok(found);
                }
            }
        }
        Ok(None)
    }

    /// The segment's bytes on disk; `None` once it was deleted.
    fn disk_bytes(self, base: Offset) -> Option<u64> {
        let state = self.log.state.borrow();
        state.segment(base).map(|s| s.disk_bytes)
    }

    /// Searches a segment's file from the batch at `begin` on; everything before it was searched already. Also returns
    /// the position after the last complete batch.
    async fn find_in_segment(
        self,
        base: Offset,
        begin: u64,
        disk_bytes: u64,
        timestamp_ms: i64,
        end: Offset,
    ) -> io::Result<(Option<RecordTime>, u64)> {
        let files = self.log.open_segment(base).await?;
        // `None` if the index in memory does not cover the segment; `Some(None)` to scan from the segment's start.
        let entry_in_memory = {
            let state = self.log.state.borrow();
            state
                .segment(base)
                .and_then(|s| match (s.max_timestamp_ms, s.index_from) {
                    // The segment's batch headers have no timestamps to index.
                    (..=0, _) => Some(None),
                    (_, 0) => Some(s.index.before_time(timestamp_ms)),
                    _ => None,
                })
        };
        let interval = u64::from(self.log.config().index_interval_bytes);
        let time_entry = match entry_in_memory {
            _ if begin > 0 => None,
            Some(time_entry) => time_entry,
            None => files
                .index(disk_bytes, interval)
                .await?
                .before_time(timestamp_ms),
        };
        let hinted = |hint: TimeEntry| base + i64::from(hint.relative);
        let position = match time_entry {
            Some(time_entry) => {
                let entry = self
                    .log
                    .reader()
                    .entry_before(&files, base, hinted(time_entry))
                    .await?;
                entry.map_or(0, |e| u64::from(e.position))
            }
            None => begin,
        };
        // Index files have no checksums, so verify the batch that the entry points at.
        let mut hint = time_entry.filter(|_| entry_in_memory.is_none());
        let log_start = self.log.state.borrow().log_start;
        let mut scan = HeaderScan::new(&files, position, disk_bytes);
        let mut off_by_one = InjectedBug::TimeLookupOffByOne.is_active();
        let query = TimestampQuery::AtOrAfter(timestamp_ms);
        // The last batch whose first record is too old, but whose last one may not be: the header omits the largest
        // timestamp.
        let mut possible_match = None;
        loop {
            let next = scan.next().await;
            let is_index_corrupt = match (&next, hint) {
                (_, None) => false,
                (Ok(Some((_, header))), Some(hint)) if header.last_offset() >= hinted(hint) => {
                    header.base_offset > hinted(hint) || header.max_timestamp != hint.timestamp_ms
                }
                (Ok(Some(_)), Some(_)) => continue,
                (Ok(None), Some(_)) => true,
                (Err(error), Some(_)) => error.kind() == io::ErrorKind::InvalidData,
            };
            hint = None;
            if is_index_corrupt {
                tracing::error!(segment = %files.log_path().display(), "corrupt index; scanning the entire segment for the timestamp");
                scan = HeaderScan::new(&files, 0, disk_bytes);
                continue;
            }
            let Some((_, header)) = next? else { break };
            if header.base_offset >= end {
                break;
            }
            if header.last_offset() < log_start {
                continue;
            }
            if omits_max_timestamp(&header) && header.base_timestamp < timestamp_ms {
                possible_match = Some(header.base_offset);
                continue;
            }
            if largest_timestamp(&header) < timestamp_ms || std::mem::take(&mut off_by_one) {
                continue;
            }
            for batch in possible_match
                .take()
                .into_iter()
                .chain([header.base_offset])
            {
                let found = self.find_in_batch(batch, query, log_start, end);
                if let Some(found) = found.await? {
                    return Ok((Some(found), scan.position()));
                }
            }
        }
        let found = match possible_match {
            Some(batch) => self.find_in_batch(batch, query, log_start, end).await?,
            None => None,
        };
        Ok((found, scan.position()))
    }

    async fn find_in_tail(
        self,
        base: Offset,
        timestamp_ms: i64,
        end: Offset,
    ) -> io::Result<Option<RecordTime>> {
        let mut from = base;
        while let Some((next, start, chunk)) = self.next_in_tail(base, from, timestamp_ms, end) {
            from = next;
            let query = TimestampQuery::AtOrAfter(timestamp_ms);
            let found = search::find_time(chunk.as_ref(), start, query).await?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The first batch in memory of the segment at `base`, from offset `from` on, that may hold records at or after `timestamp_ms`. Returns
    /// the offset after the batch, the log start offset and the batch.
    fn next_in_tail(
        self,
        base: Offset,
        from: Offset,
        timestamp_ms: i64,
        end: Offset,
    ) -> Option<(Offset, Offset, RecordChunk)> {
        let state = self.log.state.borrow();
        // If the segment was deleted meanwhile, the following entries belong to other segments.
        let next = state.segments.get(state.segment_index_by_base(base)? + 1);
        let limit = next.map_or(end, |s| s.base.min(end));
        let first = state.tail.partition_point(|e| e.base_offset < from);
        state
            .tail
            .iter()
            .skip(first)
            .take_while(|e| e.next_offset() <= limit)
            .filter(|e| e.max_timestamp_ms >= timestamp_ms && e.next_offset() > state.log_start)
            .find_map(|e| {
                let chunk = super::tail_chunk(&self.log.journal, e)?;
                Some((e.next_offset(), state.log_start, chunk))
            })
    }

    /// Reads the batch that holds `offset`, or the next one if compaction removed it.
    async fn read_batch(
        self,
        offset: Offset,
        end: Offset,
    ) -> Result<Option<RecordChunk>, PartitionError> {
        let request = ReadRequest {
            offset,
            max_bytes: 0,
            disk_read_bytes: 0,
            at_least_one: true,
        };
        let read = self.log.reader().read(request, end).await?;
        Ok(read.records.into_iter().next())
    }
}

/// A batch that may hold the newest record.
struct NewestCandidate {
    timestamp_ms: i64,
    /// Base offset of the batch.
    batch: Offset,
    /// Set if the batch is below the log start: the base offset and size on disk of its segment, which must be scanned instead.
    segment_to_scan: Option<(Offset, u64)>,
}

impl LogState {
    /// The newest written-back batch of each segment, and every journal-only batch below `end`.
    fn newest_batches(&self, end: Offset) -> Vec<NewestCandidate> {
        let mut found = Vec::new();
        for segment in self
            .segments
            .iter()
            .filter(|s| s.next_offset > self.log_start)
        {
            let (timestamp_ms, batch) = segment.disk_max_timestamp;
            if segment.disk_bytes > 0 {
                // Without timestamps, the first remaining record counts as the newest, as in Kafka.
                let deleted = timestamp_ms > 0 && batch < self.log_start;
                found.push(NewestCandidate {
                    timestamp_ms,
                    batch,
                    segment_to_scan: deleted.then_some((segment.base, segment.disk_bytes)),
                });
            }
        }
        let tail = self.tail.iter().skip(self.tail_written_back);
        let in_range = tail.filter(|e| e.next_offset() > self.log_start && e.next_offset() <= end);
        found.extend(in_range.map(|e| NewestCandidate {
            timestamp_ms: e.max_timestamp_ms,
            batch: e.base_offset,
            segment_to_scan: None,
        }));
        found
    }
}
