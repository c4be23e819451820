//! The scan of batch headers with its released type, which has no parameter for the source of the segment.

use crate::log::header_scan::HeaderScan;
use crate::log::segment::SegmentFiles;
use crate::records::BatchHeader;
use std::io;

/// Walks the batch headers of a segment, starting at the position of a batch.
pub struct SegmentScan<'a>(HeaderScan<'a, SegmentFiles>);

impl<'a> SegmentScan<'a> {
    pub fn new(files: &'a SegmentFiles, position: u64, end: u64) -> SegmentScan<'a> {
        SegmentScan(HeaderScan::new(files, position, end))
    }

    /// The position and header of the next batch; `None` at the end.
    pub async fn next(&mut self) -> io::Result<Option<(u64, BatchHeader)>> {
        self.0.next().await
    }

    /// The start of the next batch, which may be incomplete.
    pub fn position(&self) -> u64 {
        self.0.position()
    }
}
