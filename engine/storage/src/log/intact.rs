//! Reads the intact batches of a log that may be corrupt.
//!
//! A fetch rejects every batch in a block whose checksum does not match. These scans judge each batch by its own CRC-32C instead, and
//! resume after corruption. That CRC omits the base offset and the leader epoch, so the caller needs other evidence for those.

use super::index::segment_path;
use super::{PartitionLog, tail_chunk};
use bytes::Bytes;
use millrace_base::unreadable::LossyFile;
use millrace_records::BatchHeader;
use millrace_rt::{self as rt, File, OpenOptions};
use millrace_types::Offset;
use millrace_types::limits::{BATCH_BYTES_MAX, BATCH_HEADER_BYTES, BLOCK_BYTES};
use std::io;
use std::ops::Range;
use std::path::Path;

const BLOCK: u64 = BLOCK_BYTES as u64;
const READ_BYTES: u64 = 256 << 10;

/// A batch that matches its CRC-32C.
#[derive(Clone)]
pub struct IntactBatch {
    pub header: BatchHeader,
    pub bytes: Bytes,
}

/// The log file of a segment, read without its block checksums.
pub(super) struct RawSegment {
    /// `None` if the file is missing.
    file: Option<LossyFile>,
    pub offsets: Range<Offset>,
    /// The size that the segment should have.
    pub bytes: u64,
    /// Less than `bytes` if the file is too short.
    readable: u64,
    window: (u64, Bytes),
}

impl RawSegment {
    pub async fn open(dir: &Path, offsets: Range<Offset>, bytes: u64) -> io::Result<RawSegment> {
        let path = segment_path(dir, offsets.start, "log");
        let (size, file) = match File::open(&path, OpenOptions::new().read(true)).await {
            Ok(file) => (file.size().await?, Some(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (0, None),
            Err(error) => return Err(error),
        };
        Ok(RawSegment {
            file: file.map(|file| LossyFile::new(file, path)),
            offsets,
            bytes,
            readable: size.min(bytes),
            window: (0, Bytes::new()),
        })
    }

    /// The `len` bytes at `position`, or fewer at the end.
    pub async fn read(&mut self, position: u64, len: usize) -> io::Result<Bytes> {
        let end = self.readable.min(position + len as u64);
        let Some(file) = self.file.as_mut().filter(|_| position < end) else {
            return Ok(Bytes::new());
        };
        if position < self.window.0 || end > self.window.0 + self.window.1.len() as u64 {
            let (start, mut window) = (position / BLOCK * BLOCK, Vec::new());
            for at in (start..end).step_by(READ_BYTES as usize) {
                let want = READ_BYTES.min((self.readable - at).next_multiple_of(BLOCK)) as usize;
                let read = file.read_into(at, want, &mut window).await?;
                if read < want {
                    self.readable = self.readable.min(at + read as u64);
                    break;
                }
            }
            self.window = (start, window.into());
        }
        let (start, window) = &self.window;
        let index = |at: u64| window.len().min((at - start) as usize);
        Ok(window.slice(index(position)..index(end)))
    }

    /// A block as a fetch verifies it: the last one with its padding.
    pub async fn block(&mut self, number: u64) -> io::Result<Bytes> {
        match self
            .file
            .as_mut()
            .filter(|_| (number + 1) * BLOCK > self.bytes)
        {
            Some(file) => {
                let mut block = Vec::new();
                file.read_into(number * BLOCK, BLOCK_BYTES, &mut block)
                    .await?;
                Ok(block.into())
            }
            None => self.read(number * BLOCK, BLOCK_BYTES).await,
        }
    }

    /// The batch at `position`, if it is intact.
    pub async fn batch_at(&mut self, position: u64) -> io::Result<Option<IntactBatch>> {
        rt::yield_if_needed().await;
        let header = BatchHeader::parse(&self.read(position, BATCH_HEADER_BYTES).await?);
        let Some(header) = header.ok().filter(|header| {
            self.offsets.contains(&header.base_offset)
                && self.offsets.contains(&header.last_offset())
                && header.size <= BATCH_BYTES_MAX
        }) else {
            return Ok(None);
        };
        let bytes = self.read(position, header.size).await?;
        Ok(header
            .crc_matches(&bytes)
            .then_some(IntactBatch { header, bytes }))
    }

    /// The first intact batch that begins at or after `position`, and its position.
    pub async fn find(&mut self, mut position: u64) -> io::Result<Option<(u64, IntactBatch)>> {
        while position < self.readable {
            if let Some(batch) = self.batch_at(position).await? {
                return Ok(Some((position, batch)));
            }
            let rest = self.read(position + 1, BLOCK_BYTES).await?;
            let headers = rest.windows(BATCH_HEADER_BYTES);
            position += 1 + headers
                .take_while(|bytes| BatchHeader::parse(bytes).is_err())
                .count() as u64;
        }
        Ok(None)
    }
}

struct SegmentCursor {
    segment: RawSegment,
    position: u64,
    swap_version: u64,
    /// Batches that end at or below this offset are skipped.
    from: Offset,
}

/// Scans the durable batches of a log, and reports the corruption that it skips to the log. A batch that has been written back is read
/// from its segment, because the copy in memory proves nothing about the disk.
pub struct IntactScan<'a> {
    log: &'a PartitionLog,
    offset: Offset,
    cursor: Option<SegmentCursor>,
}

impl<'a> IntactScan<'a> {
    pub fn new(log: &'a PartitionLog, from: Offset) -> IntactScan<'a> {
        IntactScan {
            log,
            offset: from,
            cursor: None,
        }
    }

    /// Does nothing if the scan has passed `offset`.
    pub fn skip_to(&mut self, offset: Offset) {
        if offset > self.offset {
            *self = IntactScan::new(self.log, offset);
        }
    }

    pub async fn next(&mut self) -> io::Result<Option<IntactBatch>> {
        loop {
            if self.log.swaps.has_failed() {
                // A swap in progress looks the same until it releases the lock.
                drop(self.log.files_lock.acquire(1).await);
            }
            if self.log.status.is_deleted()
                || self.log.status.has_disk_failed()
                || self.log.swaps.has_failed()
            {
                return Err(io::Error::new(
                    io::ErrorKind::Interrupted,
                    "the replica is offline, deleted or being compacted",
                ));
            }
            let mut cursor = match self.cursor.take() {
                Some(cursor) => cursor,
                None => match self.next_written_back() {
                    Some((offsets, bytes)) => self.seek(offsets, bytes).await?,
                    None => return self.next_journal_only(),
                },
            };
            let found = cursor.segment.find(cursor.position).await?;
            let base = cursor.segment.offsets.start;
            if cursor.swap_version != self.log.swaps.version()
                || !self.log.segments().contains(base)
            {
                continue; // the file was replaced or recycled
            }
            if found.as_ref().map_or(cursor.segment.bytes, |(at, _)| *at) != cursor.position {
                self.log
                    .corruption()
                    .on_read_error(base, &io::ErrorKind::InvalidData.into());
            }
            let Some((at, batch)) = found else {
                self.offset = cursor.segment.offsets.end;
                continue;
            };
            cursor.position = at + batch.bytes.len() as u64;
            let is_wanted = batch.header.next_offset() > cursor.from;
            self.cursor = Some(cursor);
            if is_wanted {
                self.offset = batch.header.next_offset();
                return Ok(Some(batch));
            }
        }
    }

    /// The offsets and size of the written-back part of the next segment.
    fn next_written_back(&self) -> Option<(Range<Offset>, u64)> {
        let state = self.log.state.borrow();
        let mut segments = state.segments.iter_from(self.offset);
        let segment = segments.find(|s| s.next_offset > self.offset && s.bytes > 0)?;
        let (end, bytes) = match state.tail.get(state.tail_written_back) {
            Some(entry) if entry.base_offset < segment.next_offset => {
                (entry.base_offset, entry.segment_position.into())
            }
            Some(_) | None => (segment.next_offset, segment.bytes),
        };
        (self.offset.max(segment.base) < end && bytes > 0).then_some((segment.base..end, bytes))
    }

    async fn seek(&self, offsets: Range<Offset>, bytes: u64) -> io::Result<SegmentCursor> {
        let (log, base) = (self.log, offsets.start);
        let swap_version = log.swaps.version();
        log.dir.wait_for_switch().await;
        let mut segment = RawSegment::open(&log.dir.path(), offsets, bytes).await?;
        let mut position = 0;
        if self.offset > base {
            let entry = async {
                let files = log.segments().open(base).await?;
                log.segments().entry_before(&files, base, self.offset).await
            };
            // Without a usable index, the scan begins at the first byte.
            if let Ok(Some(entry)) = entry.await {
                let batch = segment.batch_at(entry.position.into()).await?;
                if batch.is_some_and(|batch| {
                    batch.header.last_offset() == base + i64::from(entry.relative)
                }) {
                    position = entry.position.into();
                }
            }
        }
        Ok(SegmentCursor {
            segment,
            position,
            swap_version,
            from: self.offset,
        })
    }

    fn next_journal_only(&mut self) -> io::Result<Option<IntactBatch>> {
        let state = self.log.state.borrow();
        let index = state
            .tail
            .partition_point(|entry| entry.next_offset() <= self.offset);
        let entry = state.tail.get(index.max(state.tail_written_back));
        let Some(entry) = entry.filter(|entry| entry.next_offset() <= state.durable_end) else {
            return Ok(None);
        };
        let chunk =
            tail_chunk(&self.log.journal, entry).expect("journal-only buffers are retained");
        let bytes = Bytes::copy_from_slice(chunk.as_ref());
        self.offset = entry.next_offset();
        Ok(Some(IntactBatch {
            header: BatchHeader::parse(&bytes)?,
            bytes,
        }))
    }
}
