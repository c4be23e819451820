//! Looks up offsets by timestamp, for ListOffsets. Only records below the given end offset are considered.

use super::age::{largest_timestamp, omits_max_timestamp};
use super::header_scan::HeaderScan;
use super::index::TimeEntry;
use super::read::{LogReader, ReadRequest};
use crate::requests::RecordChunk;
use millrace_base::error::PartitionError;
use millrace_base::injected_bug::InjectedBug;
use millrace_records::search::{self, RecordTime, TimestampQuery};
use millrace_types::Offset;
use std::io;

/// Searches the records of a log below `end` by timestamp.
#[derive(Clone, Copy)]
pub struct TimeSearch<'a> {
    reader: LogReader<'a>,
    end: Offset,
}

impl<'a> TimeSearch<'a> {
    pub fn new(reader: LogReader<'a>, end: Offset) -> TimeSearch<'a> {
        TimeSearch { reader, end }
    }

    /// Finds the first record at or after `timestamp_ms` and below `end`.
    pub async fn find_at_or_after(
        self,
        timestamp_ms: i64,
    ) -> Result<Option<RecordTime>, PartitionError> {
        loop {
            let swap_version = self.reader.log.swaps.version();
            let found = self.try_find_at_or_after(timestamp_ms).await;
            // Compaction swapped segments during the search, so positions may be wrong: start over.
            if swap_version == self.reader.log.swaps.version() {
                return found.map_err(|e| PartitionError::Storage(e.to_string()));
            }
        }
    }

    /// Finds the record with the largest timestamp below `end`.
    pub async fn find_newest(self) -> Result<Option<RecordTime>, PartitionError> {
        loop {
            let swap_version = self.reader.log.swaps.version();
            let found = self.try_find_newest().await;
            if swap_version == self.reader.log.swaps.version() {
                return found.map_err(|e| PartitionError::Storage(e.to_string()));
            }
        }
    }

    async fn try_find_newest(self) -> io::Result<Option<RecordTime>> {
        let start = self.reader.log.log_start();
        let mut candidates = self.newest_batches();
        candidates.sort_by_key(|c| (std::cmp::Reverse(c.timestamp_ms), c.batch));
        let mut best: Option<RecordTime> = None;
        for candidate in candidates {
            if best.is_some_and(|best| best.timestamp_ms >= candidate.timestamp_ms) {
                break;
            }
            let found = match candidate.segment_to_scan {
                None => {
                    self.find_in_batch(candidate.batch, TimestampQuery::Newest, start)
                        .await?
                }
                Some((base, disk_bytes)) => self.newest_remaining(base, disk_bytes, start).await?,
            };
            let best_ms = best.map_or(i64::MIN, |best| best.timestamp_ms);
            best = found.filter(|f| f.timestamp_ms > best_ms).or(best);
            // The records have timestamps although the batch headers report none, so the candidates' order means nothing.
            if candidate.timestamp_ms <= 0 && best.is_some_and(|best| best.timestamp_ms > 0) {
                return Ok(self.newest_by_base_timestamp(start).await?.or(best));
            }
        }
        Ok(best)
    }

    /// Finds the newest record of a log whose batch headers omit the largest timestamp: that of the batch with the
    /// largest base timestamp in the last segment on disk.
    async fn newest_by_base_timestamp(self, start: Offset) -> io::Result<Option<RecordTime>> {
        let mut segments = self.reader.log.segments().list().into_iter();
        let last = segments
            .rfind(|s| s.disk_bytes > 0)
            .map(|s| (s.base, s.disk_bytes));
        let Some((base, disk_bytes)) = last else {
            return Ok(None);
        };
        let files = self.reader.log.segments().open(base).await?;
        let mut scan = HeaderScan::new(&files, 0, disk_bytes);
        let mut newest = (i64::MIN, base);
        while let Some((_, header)) = scan.next().await? {
            let in_range = header.last_offset() >= start && header.base_offset < self.end;
            if in_range && largest_timestamp(&header) > newest.0 {
                newest = (largest_timestamp(&header), header.base_offset);
            }
        }
        self.find_in_batch(newest.1, TimestampQuery::Newest, start)
            .await
    }

    /// Finds the record that `query` selects in one batch, if it is between `start` and `end`.
    async fn find_in_batch(
        self,
        batch: Offset,
        query: TimestampQuery,
        start: Offset,
    ) -> io::Result<Option<RecordTime>> {
        let bytes = self.read_batch(batch.max(start)).await;
        let Some(bytes) = bytes.map_err(io::Error::other)? else {
            return Ok(None);
        };
        let found = search::find_time(bytes.as_ref(), start, query).await?;
        Ok(found.filter(|found| found.offset < self.end))
    }

    /// Finds the newest remaining record on disk, in a segment whose newest record was deleted.
    async fn newest_remaining(
        self,
        base: Offset,
        disk_bytes: u64,
        start: Offset,
    ) -> io::Result<Option<RecordTime>> {
        let files = self.reader.log.segments().open(base).await?;
        let mut scan = HeaderScan::new(&files, 0, disk_bytes);
        let mut best: Option<RecordTime> = None;
        while let Some((_, header)) = scan.next().await? {
            let best_ms = best.map_or(i64::MIN, |best| best.timestamp_ms);
            if header.last_offset() >= start && header.max_timestamp > best_ms {
                let found = self.find_in_batch(header.base_offset, TimestampQuery::Newest, start);
                let found = found.await?;
                best = found.filter(|f| f.timestamp_ms > best_ms).or(best);
            }
        }
        Ok(best)
    }

    async fn try_find_at_or_after(self, timestamp_ms: i64) -> io::Result<Option<RecordTime>> {
        let candidates: Vec<(Offset, bool)> = {
            let log_start = self.reader.log.log_start();
            let segments = self.reader.log.segments().list().into_iter();
            let segments = segments.filter(|s| s.bytes > 0 && s.next_offset > log_start);
            let max_timestamps =
                segments.map(|s| (s.base, s.max_timestamp_ms > 0, s.max_timestamp_ms));
            let may_hold =
                max_timestamps.filter(|(_, has_max, newest)| !has_max || *newest >= timestamp_ms);
            may_hold.map(|(base, has_max, _)| (base, has_max)).collect()
        };
        let segments = self.reader.log.segments();
        for (base, has_max) in candidates {
            if !has_max && segments.load_first_timestamp(base).await? <= 0 {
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
                        .find_in_segment(base, position, disk_bytes, timestamp_ms)
                        .await?;
                    if found.is_some() {
                        return Ok(found);
                    }
                }
                let found = self.find_in_tail(base, timestamp_ms).await?;
                if found.is_some() && searched_bytes == self.disk_bytes(base) {
                    return Ok(found);
                }
            }
        }
        Ok(None)
    }

    /// The segment's bytes on disk; `None` once it was deleted.
    fn disk_bytes(self, base: Offset) -> Option<u64> {
        self.reader.log.segments().get(base).map(|s| s.disk_bytes)
    }

    /// Searches a segment's file from the batch at `begin` on; everything before it was searched already. Also returns
    /// the position after the last complete batch.
    async fn find_in_segment(
        self,
        base: Offset,
        begin: u64,
        disk_bytes: u64,
        timestamp_ms: i64,
    ) -> io::Result<(Option<RecordTime>, u64)> {
        let segments = self.reader.log.segments();
        let files = segments.open(base).await?;
        let time_hint = match begin {
            0 => {
                segments
                    .time_hint(&files, base, disk_bytes, timestamp_ms)
                    .await?
            }
            _ => None,
        };
        let hinted = |hint: TimeEntry| base + i64::from(hint.relative);
        let position = match time_hint {
            Some(hint) => {
                let entry = segments
                    .entry_before(&files, base, hinted(hint.entry))
                    .await?;
                entry.map_or(0, |e| u64::from(e.position))
            }
            None => begin,
        };
        // Index files have no checksums, so verify the batch that the entry points at.
        let mut hint = time_hint
            .filter(|hint| hint.is_unverified)
            .map(|hint| hint.entry);
        let log_start = self.reader.log.log_start();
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
            if header.base_offset >= self.end {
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
                let found = self.find_in_batch(batch, query, log_start);
                if let Some(found) = found.await? {
                    return Ok((Some(found), scan.position()));
                }
            }
        }
        let found = match possible_match {
            Some(batch) => self.find_in_batch(batch, query, log_start).await?,
            None => None,
        };
        Ok((found, scan.position()))
    }

    async fn find_in_tail(self, base: Offset, timestamp_ms: i64) -> io::Result<Option<RecordTime>> {
        let mut from = base;
        while let Some((next, start, chunk)) = self.next_in_tail(base, from, timestamp_ms) {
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
    ) -> Option<(Offset, Offset, RecordChunk)> {
        let state = self.reader.log.state.borrow();
        // If the segment was deleted meanwhile, the following entries belong to other segments.
        let (_, limit) = self.reader.log.segments().get_with_limit(base)?;
        let limit = limit.min(self.end);
        let first = state.tail.partition_point(|e| e.base_offset < from);
        state
            .tail
            .iter()
            .skip(first)
            .take_while(|e| e.next_offset() <= limit)
            .filter(|e| e.max_timestamp_ms >= timestamp_ms && e.next_offset() > state.log_start)
            .find_map(|e| {
                let chunk = super::tail_chunk(&self.reader.log.journal, e)?;
                Some((e.next_offset(), state.log_start, chunk))
            })
    }

    /// Reads the batch that holds `offset`, or the next one if compaction removed it.
    async fn read_batch(self, offset: Offset) -> Result<Option<RecordChunk>, PartitionError> {
        let request = ReadRequest {
            offset,
            max_bytes: 0,
            disk_read_bytes: 0,
            at_least_one: true,
        };
        let read = self.reader.read(request, self.end).await?;
        Ok(read.records.into_iter().next())
    }

    /// The newest written-back batch of each segment, and every journal-only batch below `end`.
    fn newest_batches(self) -> Vec<NewestCandidate> {
        let segments = self.reader.log.segments().list();
        let state = self.reader.log.state.borrow();
        let mut found = Vec::new();
        for segment in segments.iter().filter(|s| s.next_offset > state.log_start) {
            let (timestamp_ms, batch) = segment.disk_max_timestamp;
            if segment.disk_bytes > 0 {
                // Without timestamps, the first remaining record counts as the newest, as in Kafka.
                let deleted = timestamp_ms > 0 && batch < state.log_start;
                found.push(NewestCandidate {
                    timestamp_ms,
                    batch,
                    segment_to_scan: deleted.then_some((segment.base, segment.disk_bytes)),
                });
            }
        }
        let tail = state.tail.iter().skip(state.tail_written_back);
        let in_range =
            tail.filter(|e| e.next_offset() > state.log_start && e.next_offset() <= self.end);
        found.extend(in_range.map(|e| NewestCandidate {
            timestamp_ms: e.max_timestamp_ms,
            batch: e.base_offset,
            segment_to_scan: None,
        }));
        found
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
