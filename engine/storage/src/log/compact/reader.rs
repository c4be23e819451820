//! Reads the batches of a finalized segment in order, and verifies the CRC-32C of each. Holds at most one batch and one read in memory.

use crate::log::corruption::invalid_data;
use crate::log::segment::SegmentFiles;
use millrace_records::BatchHeader;
use millrace_types::limits::{BATCH_BYTES_MAX, BATCH_HEADER_BYTES, BLOCK_BYTES, IO_BYTES_MAX};
use std::io;
use std::rc::Rc;

pub struct BatchReader {
    files: Rc<SegmentFiles>,
    /// Size of the segment.
    bytes: u64,
    /// Bytes read so far.
    bytes_read: u64,
    buf: Vec<u8>,
    /// Start and end in `buf` of the batch that was returned last.
    start: usize,
    end: usize,
}

impl BatchReader {
    pub fn new(files: Rc<SegmentFiles>, bytes: u64) -> BatchReader {
        BatchReader {
            files,
            bytes,
            bytes_read: 0,
            buf: Vec::new(),
            start: 0,
            end: 0,
        }
    }

    /// Reads the next batch and returns its header; `None` at the end. [`BatchReader::batch`] has its bytes.
    ///
    /// # Errors
    /// A block or a batch is corrupt, or a batch exceeds the maximum size.
    pub async fn next(&mut self) -> io::Result<Option<BatchHeader>> {
        self.start = self.end;
        if self.at_end() {
            return Ok(None);
        }
        self.fill(BATCH_HEADER_BYTES).await?;
        let header = BatchHeader::parse(&self.buf[self.start..])?;
        if header.size > BATCH_BYTES_MAX {
            return Err(self.corrupt("a batch exceeds the maximum batch size"));
        }
        self.fill(header.size).await?;
        self.end = self.start + header.size;
        if !header.crc_matches(self.batch()) {
            return Err(self.corrupt("a batch does not match its CRC-32C"));
        }
        Ok(Some(header))
    }

    pub fn batch(&self) -> &[u8] {
        &self.buf[self.start..self.end]
    }

    /// Whether the batch that was returned last is the final one.
    pub fn at_end(&self) -> bool {
        self.bytes_read == self.bytes && self.end == self.buf.len()
    }

    /// Bytes read so far.
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    async fn fill(&mut self, need: usize) -> io::Result<()> {
        if self.buf.len() - self.start >= need {
            return Ok(());
        }
        self.buf.drain(..self.start);
        (self.start, self.end) = (0, 0);
        while self.buf.len() < need {
            let left = usize::try_from(self.bytes - self.bytes_read).unwrap_or(usize::MAX);
            let want = left.min(IO_BYTES_MAX).next_multiple_of(BLOCK_BYTES);
            let part = match left {
                0 => return Err(self.corrupt("the segment ends in the middle of a batch")),
                _ => self.files.read(self.bytes_read, want).await?,
            };
            let taken = part.len().min(left);
            self.buf.extend_from_slice(&part[..taken]);
            self.bytes_read += taken as u64;
            if taken < want.min(left) {
                return Err(self.corrupt("the segment file is shorter than its recorded size"));
            }
        }
        Ok(())
    }

    fn corrupt(&self, what: &str) -> io::Error {
        let path = self.files.log_path();
        invalid_data(format!("{}: {what}", path.display()))
    }
}
