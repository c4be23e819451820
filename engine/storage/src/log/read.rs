//! Reads the batches for a fetch, from the journal's memory or from the segments.
//!
//! Only complete batches below the given end offset are returned.

use super::cached_reads::CachedReader;
use super::corruption::invalid_data;
use super::index::OffsetEntry;
use super::read_cursors::Cursor;
use super::{PartitionLog, TailEntry, tail_chunk};
use crate::requests::RecordChunk;
use millrace_base::error::PartitionError;
use millrace_records::BatchHeader;
use millrace_rt as rt;
use millrace_types::Offset;
use millrace_types::limits::{BATCH_HEADER_BYTES, IO_BYTES_MAX};
use std::io;

/// A read from one partition.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    pub offset: Offset,
    pub max_bytes: usize,
    /// Bytes to read from disk at once, unless a batch is larger.
    pub disk_read_bytes: usize,
    /// Return a first batch larger than `max_bytes` rather than nothing.
    pub at_least_one: bool,
}

#[derive(Default)]
pub struct ReadBatches {
    pub records: Vec<RecordChunk>,
    pub bytes: usize,
    /// Whether the read had to wait for the disk.
    pub cold: bool,
    /// The size of the first batch, if nothing was read because it exceeds `max_bytes`.
    pub too_large: Option<usize>,
}

/// An estimate of what a read would return.
#[derive(Clone, Copy, Default, Debug)]
pub struct ReadEstimate {
    /// The bytes up to the end offset, counted only until they reach `max_bytes`. `usize::MAX` if the first batch is not in the tail.
    pub bytes: usize,
    /// The most that one read returns, unless its first batch is larger.
    pub read_bytes: usize,
    /// A lower bound, which is exact for a batch in memory.
    pub first_batch_bytes: usize,
    pub is_in_memory: bool,
}

enum ReadPlan {
    Done(ReadBatches),
    Cold { base: Offset, end_position: u64 },
}

/// Reads the batches of a log: recent ones from the journal's memory, and the others from the segments.
#[derive(Clone, Copy)]
pub struct LogReader<'a> {
    pub(super) log: &'a PartitionLog,
    is_throttled: bool,
}

impl PartitionLog {
    #[inline]
    pub fn reader(&self) -> LogReader<'_> {
        LogReader {
            log: self,
            is_throttled: false,
        }
    }

    /// The end of the records whose flush has started or completed. Followers may read up to here, so that they flush in parallel with
    /// this node. Later records are still queued in the journal: see [`LogReader::read_queued`].
    pub fn started_end(&self) -> Offset {
        let started = self.journal.started_sequence();
        let state = self.state.borrow();
        let mut newest_first = state.unflushed.iter().rev();
        let last = newest_first.find(|appends| appends.sequence <= started);
        last.map_or(state.durable_end, |appends| appends.end)
    }
}

impl LogReader<'_> {
    /// Reads from disk in turn with the shard's other throttled readers of that disk.
    pub fn throttled(self, is_throttled: bool) -> Self {
        LogReader {
            is_throttled,
            ..self
        }
    }

    /// Checks that `offset` is in the log, which ends at `end` for this fetch.
    pub fn check_offset(self, offset: Offset, end: Offset) -> Result<(), PartitionError> {
        let state = self.log.state.borrow();
        if let Some(hole) = state.offline_from.filter(|hole| offset >= *hole) {
            let reason = format!("acknowledged records from offset {hole} on are corrupt");
            return Err(PartitionError::Storage(reason));
        }
        if offset < state.log_start || offset > end {
            return Err(PartitionError::OffsetOutOfRange {
                wanted: offset,
                log_start: self.log.tier.client_start(state.log_start),
                end,
            });
        }
        Ok(())
    }

    /// Estimates a read of up to `max_bytes` from `offset` to `end`, without I/O.
    pub fn estimate(self, offset: Offset, end: Offset, max_bytes: usize) -> ReadEstimate {
        if offset >= end {
            return ReadEstimate::default();
        }
        let state = self.log.state.borrow();
        let offset = offset.max(state.local_log_start());
        let at = state.tail_partition_point(|e| e.next_offset() <= offset);
        let Some(first) = state
            .tail
            .get(at)
            .filter(|e| at > 0 || e.base_offset <= offset)
        else {
            // Compaction may have left nothing of the first segment from this offset on.
            let segments = state.segments.iter_from(offset);
            let on_disk: u64 = segments.take(2).map(|segment| segment.bytes).sum();
            return ReadEstimate {
                bytes: usize::MAX,
                read_bytes: on_disk.min(IO_BYTES_MAX as u64) as usize,
                first_batch_bytes: BATCH_HEADER_BYTES,
                is_in_memory: false,
            };
        };
        let below_end = state.tail_partition_point(|e| e.next_offset() <= end);
        if below_end <= at {
            return ReadEstimate::default();
        }
        let last = &state.tail[below_end - 1];
        let slot_of = |entry: &TailEntry| {
            state
                .segments
                .slot_containing(entry.base_offset)
                .unwrap_or_default()
        };
        let (from, to) = (slot_of(first), slot_of(last));
        let skipped = u64::from(first.segment_position);
        let mut through = last.segment_end();
        for segment in state.segments.between(from, to) {
            through += segment.bytes;
            if through.saturating_sub(skipped) >= max_bytes as u64 {
                break;
            }
        }
        let bytes = through.saturating_sub(skipped).max(first.bytes.into()) as usize;
        let is_in_memory = self.log.journal.has_buffer(first.sequence);
        ReadEstimate {
            bytes,
            read_bytes: if is_in_memory {
                bytes
            } else {
                bytes.min(IO_BYTES_MAX)
            },
            first_batch_bytes: first.bytes as usize,
            is_in_memory,
        }
    }

    /// Reads batches from `request.offset` to `end` from memory; None if the disk is needed.
    pub fn read_memory(self, request: ReadRequest, end: Offset) -> Option<ReadBatches> {
        match self.plan_read(self.skip_to_first_segment(request), end) {
            ReadPlan::Done(batches) => Some(batches),
            ReadPlan::Cold { .. } => None,
        }
    }

    /// Copies the batches from `request.offset` on, which is at least [`PartitionLog::started_end`]. Returns none while the journal has
    /// no room for them.
    pub fn read_queued(self, request: ReadRequest) -> ReadBatches {
        let state = self.log.state.borrow();
        let at = state.tail_partition_point(|e| e.next_offset() <= request.offset);
        let mut copy = Vec::new();
        for entry in state.tail.range(at..) {
            let (from, bytes) = (entry.buffer_position as usize, entry.bytes as usize);
            let fits =
                copy.len() + bytes <= request.max_bytes || copy.is_empty() && request.at_least_one;
            let append = |buf: &[u8]| copy.extend_from_slice(&buf[from..from + bytes]);
            let journal = &self.log.journal;
            if !fits || journal.read_queued(entry.sequence, append).is_none() {
                break;
            }
        }
        ReadBatches {
            bytes: copy.len(),
            records: vec![RecordChunk::Owned(copy.into())],
            ..ReadBatches::default()
        }
    }

    /// Reads batches from `request.offset` to `end`. The caller has checked the offset.
    pub async fn read(
        self,
        request: ReadRequest,
        end: Offset,
    ) -> Result<ReadBatches, PartitionError> {
        let mut request = self.skip_to_first_segment(request);
        loop {
            let swap_version = self.log.swaps.version();
            let (base, end_position) = match self.plan_read(request, end) {
                ReadPlan::Done(batches) => return Ok(batches),
                ReadPlan::Cold { base, end_position } => (base, end_position),
            };
            let read = self.read_cold(request, end, base, end_position).await;
            if swap_version != self.log.swaps.version() {
                continue; // the files were replaced after the read was planned
            }
            let read = read.map_err(|error| {
                self.log.corruption().on_read_error(base, &error);
                PartitionError::Storage(error.to_string())
            })?;
            if let Some(batches) = read {
                return Ok(batches);
            }
            // Compaction removed everything from there to the next segment, or to the next batch in memory.
            let next = self.next_segment_after(base, request.offset, end);
            match next.or_else(|| self.next_in_memory(request.offset, end)) {
                Some(next) => request.offset = next,
                None => return Ok(ReadBatches::default()),
            }
        }
    }

    /// A follower's log begins at the first batch that compaction left, which may be far beyond the log start offset.
    fn skip_to_first_segment(self, request: ReadRequest) -> ReadRequest {
        let start = self.log.state.borrow().local_log_start();
        ReadRequest {
            offset: request.offset.max(start),
            ..request
        }
    }

    /// The base offset of the next batch in memory, if a gap separates it from the end of the segments on disk.
    fn next_in_memory(self, offset: Offset, end: Offset) -> Option<Offset> {
        let state = self.log.state.borrow();
        let at = state.tail_partition_point(|e| e.next_offset() <= offset);
        let next = state.tail.get(at)?.base_offset;
        (offset < next && next < end).then_some(next)
    }

    /// Start of the segment after the one at `base`, if it lies between `offset` and `end` and the one at `base` is entirely written back.
    fn next_segment_after(self, base: Offset, offset: Offset, end: Offset) -> Option<Offset> {
        let (segment, next) = self.log.segments().get_with_limit(base)?;
        let is_written_back = segment.disk_bytes == segment.bytes;
        (is_written_back && offset < next && next < end).then_some(next)
    }

    fn plan_read(self, request: ReadRequest, end: Offset) -> ReadPlan {
        let mut out = ReadBatches::default();
        let state = self.log.state.borrow();
        if request.offset >= end {
            return ReadPlan::Done(out);
        }
        let first = state.tail_partition_point(|e| e.next_offset() <= request.offset);
        // Between two batches in memory there is nothing on disk, even where compaction left a gap.
        let follows = |e: &TailEntry| first > 0 || e.base_offset <= request.offset;
        let next = state.tail.get(first);
        let hot = next.is_some_and(|e| follows(e) && self.log.journal.has_buffer(e.sequence));
        if !hot {
            let Some(segment) = self.log.segments().containing(request.offset) else {
                return ReadPlan::Done(out);
            };
            return ReadPlan::Cold {
                base: segment.base,
                end_position: segment.disk_bytes,
            };
        }
        for entry in state.tail.iter().skip(first) {
            let size = entry.bytes as usize;
            let first_too_large = out.records.is_empty() && request.at_least_one;
            if entry.next_offset() > end {
                break;
            }
            if out.bytes + size > request.max_bytes && !first_too_large {
                out.too_large = out.records.is_empty().then_some(size);
                break;
            }
            // The buffer of an earlier batch may be pinned for another log.
            let Some(chunk) = tail_chunk(&self.log.journal, entry) else {
                break;
            };
            out.bytes += size;
            out.records.push(chunk);
        }
        ReadPlan::Done(out)
    }

    /// Returns `None` if the written-back part of the segment ends before the requested offset.
    async fn read_cold(
        self,
        request: ReadRequest,
        end: Offset,
        base: Offset,
        end_position: u64,
    ) -> io::Result<Option<ReadBatches>> {
        let generation = self.log.state.borrow().truncation_generation;
        let relative = |offset: Offset| u32::try_from(offset - base).unwrap_or(u32::MAX);
        // A caller may read gigabytes in a loop, all from the read cache.
        rt::yield_if_needed().await;
        let segments = self.log.segments();
        let files = segments.open(base).await?;
        let entry = segments.entry_before(&files, base, request.offset).await?;
        let cursors = &files.read_cursors;
        let cursor = cursors.before(relative(request.offset), generation);
        let cursor = cursor.map(|cursor| u64::from(cursor.end));
        let mut position = cursor.filter(|at| *at <= end_position).unwrap_or(0);
        let hint = entry.filter(|entry| {
            let at = u64::from(entry.position);
            at > position && at + BATCH_HEADER_BYTES as u64 <= end_position
        });
        let budget = request.max_bytes.min(request.disk_read_bytes);
        let mut reader = CachedReader::new(files.clone(), end_position, budget, self.is_throttled);
        if let Some(hint) = hint {
            // Index files have no checksums, so verify the batch that the entry points at.
            if points_at(&mut reader, base, hint).await? {
                position = u64::from(hint.position);
            } else {
                tracing::error!(segment = %files.log_path().display(), "corrupt offset index; scanning the segment from the start");
            }
        }
        let (mut out, mut last) = (ReadBatches::default(), None);
        let mut needed = BATCH_HEADER_BYTES;
        while position + needed as u64 <= end_position {
            let is_first = out.records.is_empty();
            // Most of a further load would be left over, and may be evicted before this partition's next turn.
            let has_enough = out.bytes + needed > budget || out.bytes >= budget / 2;
            if !is_first && has_enough && !reader.has(position, needed) {
                break;
            }
            let window = match reader.window(position, needed).await {
                // The next read begins here, and reports the error.
                Err(_) if !is_first => break,
                window => window?,
            };
            let rest = ReadRequest {
                max_bytes: request.max_bytes.saturating_sub(out.bytes),
                at_least_one: request.at_least_one && is_first,
                ..request
            };
            let found = match select_batches(window.bytes(), &rest, end, end_position - position) {
                Err(_) if !is_first => break,
                found => found?,
            };
            position += found.range.end as u64;
            if let Some(offset) = found.last {
                last = Some(Cursor {
                    relative: relative(offset),
                    end: position as u32,
                });
            }
            if !found.range.is_empty() {
                out.bytes += found.range.len();
                out.records.push(reader.take(window, found.range));
            }
            match found.next {
                NextBatch::Needs(bytes) => needed = bytes,
                NextBatch::TooLarge(bytes) => {
                    out.too_large = out.records.is_empty().then_some(bytes);
                    break;
                }
                NextBatch::None => break,
            }
        }
        out.cold = reader.has_waited;
        let Some(last) = last else {
            return Ok((position < end_position).then_some(out));
        };
        cursors.advance(relative(request.offset), last, generation);
        if budget > 0 {
            reader.read_ahead(position);
        }
        Ok(Some(out))
    }
}

/// Whether the batch that the index entry names begins at its position. Bytes inside a batch may look like a header.
async fn points_at(
    reader: &mut CachedReader,
    base: Offset,
    entry: OffsetEntry,
) -> io::Result<bool> {
    let window = reader
        .window(entry.position.into(), BATCH_HEADER_BYTES)
        .await?;
    let header = BatchHeader::parse(window.bytes());
    Ok(header.is_ok_and(|h| h.last_offset() == base + i64::from(entry.relative)))
}

/// Why a walk over the batches of a window has ended.
enum NextBatch {
    /// The window ends within this many bytes: a header, or a requested batch.
    Needs(usize),
    /// The next batch has this size, which exceeds the request.
    TooLarge(usize),
    /// The next batch is beyond the end offset, or not entirely written back.
    None,
}

struct SelectedBatches {
    /// The requested batches. Its end is that of the walk, even if it is empty, and may then be beyond the window.
    range: std::ops::Range<usize>,
    /// The last offset of those batches.
    last: Option<Offset>,
    next: NextBatch,
}

/// Walks the batches in a window. `left` bytes of the segment are in use from its start.
fn select_batches(
    window: &[u8],
    request: &ReadRequest,
    end: Offset,
    left: u64,
) -> io::Result<SelectedBatches> {
    let left = left as usize;
    let window = &window[..window.len().min(left)];
    let (mut range, mut last) = (0..0, None);
    let next = loop {
        let at = range.end;
        if at + BATCH_HEADER_BYTES > window.len() {
            break NextBatch::Needs(BATCH_HEADER_BYTES);
        }
        let header = BatchHeader::parse(&window[at..])
            .map_err(|e| invalid_data(format!("invalid batch in segment: {e}")))?;
        let batch_end = at + header.size;
        if header.next_offset() > end || batch_end > left {
            break NextBatch::None;
        }
        if last.is_none() && header.next_offset() <= request.offset {
            range = batch_end..batch_end;
            continue;
        }
        let is_exempt = last.is_none() && request.at_least_one;
        if batch_end - range.start > request.max_bytes && !is_exempt {
            break NextBatch::TooLarge(header.size);
        }
        if batch_end > window.len() {
            break NextBatch::Needs(header.size);
        }
        range.end = batch_end;
        last = Some(header.last_offset());
    };
    Ok(SelectedBatches { range, last, next })
}
