//! Reads the batch headers of a segment.

use super::corruption::invalid_data;
use super::segment::SegmentFiles;
use millrace_base::unreadable::unreadable_block;
use millrace_records::BatchHeader;
use millrace_rt::{self as rt, ReadBuf};
use millrace_types::limits::{BATCH_HEADER_BYTES, BLOCK_BYTES, IO_BYTES_MAX};
use std::io;

const BLOCK: u64 = BLOCK_BYTES as u64;

/// Walks the batch headers of a segment, starting at the position of a batch.
pub struct HeaderScan<'a> {
    files: &'a SegmentFiles,
    position: u64,
    end: u64,
    window: Option<(u64, ReadBuf)>,
}

impl<'a> HeaderScan<'a> {
    pub fn new(files: &'a SegmentFiles, position: u64, end: u64) -> HeaderScan<'a> {
        HeaderScan {
            files,
            position,
            end,
            window: None,
        }
    }

    /// Position and header of the next batch; None at the end.
    pub async fn next(&mut self) -> io::Result<Option<(u64, BatchHeader)>> {
        rt::yield_if_needed().await;
        if self.position + BATCH_HEADER_BYTES as u64 > self.end {
            return Ok(None);
        }
        let mut header_bytes = [0u8; BATCH_HEADER_BYTES];
        self.copy(self.position, &mut header_bytes).await?;
        let header = BatchHeader::parse(&header_bytes).map_err(|error| {
            let path = self.files.log_path();
            let at = self.position;
            invalid_data(format!("{}: byte {at}: {error}", path.display()))
        })?;
        let position = self.position;
        let batch_end = position + header.size as u64;
        if batch_end > self.end {
            return Ok(None);
        }
        self.position = batch_end;
        Ok(Some((position, header)))
    }

    /// Start of the next batch, which may be incomplete.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Stops before a bad sector, which the scan may never reach.
    async fn read_window(&self, start: u64) -> io::Result<ReadBuf> {
        let read = self.files.read(start, IO_BYTES_MAX).await;
        match read.as_ref().err().and_then(unreadable_block) {
            Some(block) if block * BLOCK > start => {
                self.files
                    .read(start, (block * BLOCK - start) as usize)
                    .await
            }
            Some(_) | None => read,
        }
    }

    async fn copy(&mut self, position: u64, out: &mut [u8]) -> io::Result<()> {
        let mut done = 0;
        while done < out.len() {
            let at = position + done as u64;
            let inside = |w: &(u64, ReadBuf)| at >= w.0 && at < w.0 + w.1.len() as u64;
            if !self.window.as_ref().is_some_and(inside) {
                let start = at / BLOCK * BLOCK;
                self.window = Some((start, self.read_window(start).await?));
            }
            let (start, bytes) = self.window.as_ref().expect("just set");
            let from = (at - start) as usize;
            if from >= bytes.len() {
                let path = self.files.log_path();
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    format!("{}: ends at byte {at}", path.display()),
                ));
            }
            let n = (bytes.len() - from).min(out.len() - done);
            out[done..done + n].copy_from_slice(&bytes[from..from + n]);
            done += n;
        }
        Ok(())
    }
}
