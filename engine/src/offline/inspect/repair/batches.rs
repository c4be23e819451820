//! Reads the intact batches of a segment file without its block checksums and indexes, and finds the next one after corrupt bytes.

use millrace_base::unreadable::LossyFile;
use millrace_records::BatchHeader;
use millrace_types::Offset;
use millrace_types::limits::{BATCH_BYTES_MAX, BATCH_HEADER_BYTES, BLOCK_BYTES, IO_BYTES_MAX};
use std::io;
use std::ops::Range;
use std::path::Path;

const BLOCK: u64 = BLOCK_BYTES as u64;
/// Bounds the memory that a corrupt length can claim. Compaction may have made a batch larger than it was produced.
const STORED_BATCH_BYTES_MAX: usize = 4 * BATCH_BYTES_MAX;

pub(super) struct IntactBatches {
    file: LossyFile,
    /// The bytes of the file that may hold batches.
    pub size: u64,
    /// The end of the batch that was returned last.
    pub position: u64,
    /// The offsets that the remaining batches may have.
    offsets: Range<Offset>,
    window: Vec<u8>,
    window_start: u64,
}

impl IntactBatches {
    pub async fn open(
        path: &Path,
        bytes_max: u64,
        offsets: Range<Offset>,
    ) -> io::Result<IntactBatches> {
        let file = LossyFile::open(path).await?;
        let size = file.file.size().await?.min(bytes_max);
        Ok(IntactBatches {
            file,
            size,
            position: 0,
            offsets,
            window: Vec::new(),
            window_start: 0,
        })
    }

    /// The next intact batch, however many corrupt bytes precede it.
    pub async fn next(&mut self) -> io::Result<Option<(BatchHeader, &[u8])>> {
        let Some((position, header)) = self.find().await? else {
            return Ok(None);
        };
        self.position = position + header.size as u64;
        self.offsets.start = header.next_offset();
        Ok(Some((header, self.read(position, header.size).await?)))
    }

    /// Whether the segment's own bytes seem to end here. They are followed by zeros up to a block boundary, and in an `is_active` segment
    /// then by the stale content of a recycled file.
    pub async fn is_at_end(&mut self, is_active: bool) -> io::Result<bool> {
        let (position, expected) = (self.position, self.offsets.start);
        if self
            .header_at(position)
            .await?
            .is_some_and(|header| header.base_offset == expected)
        {
            return Ok(false);
        }
        let padding = position.next_multiple_of(BLOCK) - position;
        let len = if is_active {
            padding as usize
        } else {
            BATCH_HEADER_BYTES
        };
        Ok(self
            .read(position, len)
            .await?
            .iter()
            .all(|byte| *byte == 0))
    }

    async fn find(&mut self) -> io::Result<Option<(u64, BatchHeader)>> {
        let start = self.position;
        if let Some(header) = self.intact_at(start).await? {
            return Ok(Some((start, header)));
        }
        // A record may contain a batch, so search within the corrupt one only if its header does not lead to its successor.
        if let Some(corrupt) = self.header_at(start).await? {
            let end = start + corrupt.size as u64;
            if let Some(header) = self
                .intact_at(end)
                .await?
                .filter(|next| next.base_offset == corrupt.next_offset())
            {
                return Ok(Some((end, header)));
            }
        }
        let mut from = start + 1;
        while from + BATCH_HEADER_BYTES as u64 <= self.size {
            let mut candidates = self
                .read(from, BLOCK_BYTES)
                .await?
                .windows(BATCH_HEADER_BYTES);
            let count = candidates.len();
            let Some(skip) = candidates.position(|bytes| BatchHeader::parse(bytes).is_ok()) else {
                from += count as u64;
                continue;
            };
            from += skip as u64;
            if let Some(header) = self.intact_at(from).await? {
                return Ok(Some((from, header)));
            }
            from += 1;
        }
        Ok(None)
    }

    async fn intact_at(&mut self, position: u64) -> io::Result<Option<BatchHeader>> {
        let Range { start, end } = self.offsets;
        let is_plausible = |h: &BatchHeader| {
            h.base_offset >= start
                && h.last_offset_delta >= 0
                && h.next_offset() <= end
                && h.size <= STORED_BATCH_BYTES_MAX
        };
        let Some(header) = self.header_at(position).await?.filter(is_plausible) else {
            return Ok(None);
        };
        if !header.crc_matches(self.read(position, header.size).await?) {
            return Ok(None);
        }
        if header.base_offset == start {
            return Ok(Some(header));
        }
        // The CRC does not cover the base offset. One that was raised overlaps the next batch.
        let next = self.header_at(position + header.size as u64).await?;
        let overlaps = next.is_some_and(|next| {
            start < next.base_offset && next.base_offset < header.next_offset()
        });
        Ok((!overlaps).then_some(header))
    }

    async fn header_at(&mut self, position: u64) -> io::Result<Option<BatchHeader>> {
        Ok(BatchHeader::parse(self.read(position, BATCH_HEADER_BYTES).await?).ok())
    }

    /// Returns less than `len` only at the end.
    async fn read(&mut self, position: u64, len: usize) -> io::Result<&[u8]> {
        let end = self.size.min(position + len as u64);
        if end <= position {
            return Ok(&[]);
        }
        if position < self.window_start || end > self.window_start + self.window.len() as u64 {
            self.window_start = position / BLOCK * BLOCK;
            let bytes = ((end - self.window_start) as usize).next_multiple_of(IO_BYTES_MAX);
            self.window = self.file.read(self.window_start, bytes).await?;
        }
        let range = (position - self.window_start) as usize..(end - self.window_start) as usize;
        self.window
            .get(range)
            .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}
