//! Reads the batches for a fetch, from the journal's memory or from a [`SegmentSource`].
//!
//! Only complete batches below the given end offset are returned.

use super::index::OffsetEntry;
use super::segment::corrupt_block;
use super::segments::{LocalSegments, SegmentRead, SegmentSource};
use super::tier::TierLink;
use super::{tail_chunk, LogState, PartitionLog, TailEntry};
use crate::error::PartitionError;
use crate::journal::Journal;
use crate::records::BatchHeader;
use crate::requests::RecordChunk;
use crate::rt::ReadBuf;
use crate::types::limits::{BATCH_HEADER_BYTES, BLOCK_BYTES, IO_BYTES_MAX};
use crate::types::Offset;
use std::cell::RefCell;
use std::io;

const BLOCK: u64 = BLOCK_BYTES as u64;
/// Smallest read from disk: a seek costs as much.
const READ_BYTES_MIN: usize = 64 << 10;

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
    /// Whether the batches were read from disk.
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

/// Reads the batches of a log: recent ones from the journal's memory, and the others from `source`.
#[derive(Clone, Copy)]
pub struct LogReader<'a, S> {
    pub(super) state: &'a RefCell<LogState>,
    pub(super) journal: &'a Journal,
    pub(super) tier: &'a TierLink,
    pub(super) source: S,
}

impl PartitionLog {
    #[inline]
    pub fn reader(&self) -> LogReader<'_, LocalSegments<'_>> {
        LogReader {
            state: &self.state,
            journal: &self.journal,
            tier: &self.tier,
            source: self.segments(),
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

impl<S: SegmentSource> LogReader<'_, S> {
    /// Checks that `offset` is in the log, which ends at `end` for this fetch.
    pub fn check_offset(self, offset: Offset, end: Offset) -> Result<(), PartitionError> {
        let state = self.state.borrow();
        if let Some(hole) = state.offline_from.filter(|hole| offset >= *hole) {
            let reason = format!("acknowledged records from offset {hole} on are corrupt");
            return Err(PartitionError::Storage(reason));
        }
        if offset < state.log_start || offset > end {
            return Err(PartitionError::OffsetOutOfRange {
                wanted: offset,
                log_start: self.tier.client_start(state.log_start),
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
        let state = self.state.borrow();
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
        let is_in_memory = self.journal.has_buffer(first.sequence);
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
        let state = self.state.borrow();
        let at = state.tail_partition_point(|e| e.next_offset() <= request.offset);
        let mut copy = Vec::new();
        for entry in state.tail.range(at..) {
            let (from, bytes) = (entry.buffer_position as usize, entry.bytes as usize);
            let fits =
                copy.len() + bytes <= request.max_bytes || copy.is_empty() && request.at_least_one;
            let append = |buf: &[u8]| copy.extend_from_slice(&buf[from..from + bytes]);
            if !fits || self.journal.read_queued(entry.sequence, append).is_none() {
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
            let swap_version = self.source.version();
            let (base, end_position) = match self.plan_read(request, end) {
                ReadPlan::Done(batches) => return Ok(batches),
                ReadPlan::Cold { base, end_position } => (base, end_position),
            };
            let read = self.read_cold(request, end, base, end_position).await;
            if swap_version != self.source.version() {
                continue; // the files were replaced after the read was planned
            }
            let read = read.map_err(|error| {
                self.source.on_read_error(base, &error);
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
        ReadRequest {
            offset: request.offset.max(self.source.start()),
            ..request
        }
    }

    /// The base offset of the next batch in memory, if a gap separates it from the end of the segments on disk.
    fn next_in_memory(self, offset: Offset, end: Offset) -> Option<Offset> {
        let state = self.state.borrow();
        let at = state.tail_partition_point(|e| e.next_offset() <= offset);
        let next = state.tail.get(at)?.base_offset;
        (offset < next && next < end).then_some(next)
    }

    /// Start of the segment after the one at `base`, if it lies between `offset` and `end` and the one at `base` is entirely written back.
    fn next_segment_after(self, base: Offset, offset: Offset, end: Offset) -> Option<Offset> {
        let (segment, next) = self.source.get_with_limit(base)?;
        let is_written_back = segment.disk_bytes == segment.bytes;
        (is_written_back && offset < next && next < end).then_some(next)
    }

    fn plan_read(self, request: ReadRequest, end: Offset) -> ReadPlan {
        let mut out = ReadBatches::default();
        let state = self.state.borrow();
        if request.offset >= end {
            return ReadPlan::Done(out);
        }
        let first = state.tail_partition_point(|e| e.next_offset() <= request.offset);
        // Between two batches in memory there is nothing on disk, even where compaction left a gap.
        let follows = |e: &TailEntry| first > 0 || e.base_offset <= request.offset;
        let next = state.tail.get(first);
        let hot = next.is_some_and(|e| follows(e) && self.journal.has_buffer(e.sequence));
        if !hot {
            let Some(segment) = self.source.containing(request.offset) else {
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
            let Some(chunk) = tail_chunk(self.journal, entry) else {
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
        let mut out = ReadBatches {
            cold: true,
            ..ReadBatches::default()
        };
        let generation = self.state.borrow().truncation_generation;
        let relative = |offset: Offset| u32::try_from(offset - base).unwrap_or(u32::MAX);
        let files = self.source.open(base).await?;
        // Index files have no checksums, so verify the batch that the entry points at.
        let entry = self
            .source
            .entry_before(&files, base, request.offset)
            .await?;
        let cursor = files
            .cursors()
            .and_then(|cursors| cursors.before(relative(request.offset), generation));
        let mut hint = (entry.into_iter().chain(cursor))
            .filter(|e| u64::from(e.position) < end_position)
            .max_by_key(|e| e.position);
        let mut position = hint.map_or(0, |e| u64::from(e.position));
        let mut budget = request.max_bytes.min(request.disk_read_bytes);
        while position < end_position {
            let want = budget.clamp(READ_BYTES_MIN, IO_BYTES_MAX);
            let buf = read_around(&*files, position, want).await?;
            if hint.take().is_some_and(|e| !points_at(&buf, base, e)) {
                tracing::error!(segment = %files.log_path().display(), "corrupt offset index; scanning the segment from the start");
                position = 0;
                continue;
            }
            let found =
                select_batches(&buf.bytes, buf.skip, &request, end, end_position - position)?;
            if found.range.is_none()
                && found.skipped_bytes == 0
                && found.next_batch_bytes.is_some()
                && buf.short
            {
                return Err(short_read_error(&*files, position, &buf).await);
            }
            if let Some(range) = found.range {
                if let Some((cursors, (at, offset))) = files.cursors().zip(found.last) {
                    let last = OffsetEntry {
                        relative: relative(offset),
                        position: (position + (at - buf.skip) as u64) as u32,
                    };
                    cursors.advance(relative(request.offset), last, generation);
                }
                out.bytes += range.len();
                out.records.push(RecordChunk::Read(buf.bytes, range));
                return Ok(Some(out));
            }
            if found.too_large.is_some() {
                out.too_large = found.too_large;
                return Ok(Some(out));
            }
            position += found.skipped_bytes as u64;
            match found.next_batch_bytes {
                None if position >= end_position => return Ok(None),
                None => return Ok(Some(out)),
                // The requested batch is larger than the read.
                Some(bytes) if bytes > request.max_bytes && !request.at_least_one => {
                    out.too_large = Some(bytes);
                    return Ok(Some(out));
                }
                Some(bytes) if bytes + BLOCK_BYTES > IO_BYTES_MAX => {
                    let batch = read_large(&*files, position, bytes).await?;
                    out.bytes += batch.len();
                    out.records.push(RecordChunk::Owned(batch.into()));
                    return Ok(Some(out));
                }
                Some(bytes) => budget = budget.max(bytes + BLOCK_BYTES),
            }
        }
        Ok(None)
    }
}

struct Window {
    bytes: ReadBuf,
    /// Bytes from the block's start to the requested position.
    skip: usize,
    /// The file ends, or is corrupt, before the requested length.
    short: bool,
}

async fn read_around(files: &impl SegmentRead, position: u64, want: usize) -> io::Result<Window> {
    let start = position / BLOCK * BLOCK;
    let skip = (position - start) as usize;
    let len = (skip + want)
        .next_multiple_of(BLOCK_BYTES)
        .min(IO_BYTES_MAX);
    let first = start / BLOCK;
    let bytes = match files.read(start, len).await {
        Err(error) => match corrupt_block(&error) {
            // The blocks before the corrupt one are intact, and may be all that is needed.
            Some(block) if block > first => {
                let intact_bytes = (block - first) as usize * BLOCK_BYTES;
                files.read(start, intact_bytes).await?
            }
            Some(_) | None => return Err(error),
        },
        read => read?,
    };
    let short = bytes.len() < len;
    Ok(Window { bytes, skip, short })
}

/// Explains a short window: returns the error of the block after it.
async fn short_read_error(files: &impl SegmentRead, position: u64, window: &Window) -> io::Error {
    let next_block = (position / BLOCK * BLOCK + window.bytes.len() as u64) / BLOCK * BLOCK;
    match files.read(next_block, BLOCK_BYTES).await {
        Err(error) => error,
        Ok(_) => truncated_batch_error(files),
    }
}

fn truncated_batch_error(files: &impl SegmentRead) -> io::Error {
    let reason = format!(
        "{}: the file ends in the middle of a batch",
        files.log_path().display()
    );
    io::Error::new(io::ErrorKind::UnexpectedEof, reason)
}

/// Whether the window begins with the batch that the index entry names. Bytes inside a batch may look like a header.
fn points_at(window: &Window, base: Offset, entry: OffsetEntry) -> bool {
    let bytes = window.bytes.get(window.skip..).unwrap_or(&[]);
    BatchHeader::parse(bytes).is_ok_and(|h| h.last_offset() == base + i64::from(entry.relative))
}

async fn read_large(files: &impl SegmentRead, position: u64, bytes: usize) -> io::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(bytes);
    while out.len() < bytes {
        let part = read_around(files, position + out.len() as u64, bytes - out.len()).await?;
        let n = part
            .bytes
            .len()
            .saturating_sub(part.skip)
            .min(bytes - out.len());
        if n == 0 {
            return Err(truncated_batch_error(files));
        }
        out.extend_from_slice(&part.bytes[part.skip..part.skip + n]);
    }
    Ok(out)
}

struct SelectedBatches {
    /// The requested batches in the window.
    range: Option<std::ops::Range<usize>>,
    /// The position in the window, and the last offset, of the last of those batches.
    last: Option<(usize, Offset)>,
    /// Bytes of complete batches before the requested offset.
    skipped_bytes: usize,
    /// Size of the next batch if it did not fit the window; None at the end.
    next_batch_bytes: Option<usize>,
    /// Size of the first requested batch if it is in the window, but exceeds `max_bytes`.
    too_large: Option<usize>,
}

/// Walks the batches in a window, starting at `skip`. `left` bytes of the segment are in use from there.
fn select_batches(
    bytes: &[u8],
    skip: usize,
    request: &ReadRequest,
    end: Offset,
    left: u64,
) -> io::Result<SelectedBatches> {
    let usable = bytes.len().min(skip.saturating_add(left as usize));
    let mut at = skip;
    let (mut start, mut last) = (None, None);
    let mut passed = 0;
    let (mut needs, mut too_large) = (None, None);
    loop {
        if at + BATCH_HEADER_BYTES > usable {
            if (at - skip) as u64 + (BATCH_HEADER_BYTES as u64) <= left {
                needs = Some(BATCH_HEADER_BYTES);
            }
            break;
        }
        let header = BatchHeader::parse(&bytes[at..usable]).map_err(|e| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("invalid batch in segment: {e}"),
            )
        })?;
        if header.next_offset() > end {
            break;
        }
        let is_requested = header.next_offset() > request.offset;
        if at + header.size > usable {
            if start.is_none() && !is_requested && ((at - skip) as u64 + header.size as u64) <= left
            {
                // Skip a large batch before the requested offset.
                passed = at - skip + header.size;
                return Ok(SelectedBatches {
                    range: None,
                    last: None,
                    skipped_bytes: passed,
                    next_batch_bytes: Some(BATCH_HEADER_BYTES),
                    too_large: None,
                });
            }
            needs = ((at - skip) as u64 + header.size as u64 <= left).then_some(header.size);
            break;
        }
        if is_requested {
            let from = start.unwrap_or(at);
            let first = start.is_none() && request.at_least_one;
            if at + header.size - from > request.max_bytes && !first {
                too_large = start.is_none().then_some(header.size);
                break;
            }
            start = Some(from);
            last = Some((at, header.last_offset()));
        }
        at += header.size;
        if start.is_none() {
            passed = at - skip;
        }
    }
    Ok(SelectedBatches {
        range: start.map(|s| s..at),
        last,
        skipped_bytes: passed,
        next_batch_bytes: needs,
        too_large,
    })
}
