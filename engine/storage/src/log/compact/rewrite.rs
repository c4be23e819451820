//! Rewrites the retained records of adjacent segments into one new segment.
//!
//! The new segment is flushed before [`rewrite_segments`] returns, and ends at the same offset as its sources.

use super::SourceSegment;
use super::filter::{BatchAction, CompactionFilter};
use super::reader::BatchReader;
use super::throttle::CompactionThrottle;
use crate::log::aborted::AbortedWindow;
use crate::log::corruption::invalid_data;
use crate::log::index::SegmentIndex;
use crate::log::max_timestamp::MaxTimestamp;
use crate::log::segment::{SegmentFiles, UnsavedChecksums};
use crate::log::state::SegmentState;
use millrace_records::BatchHeader;
use millrace_rt::{self as rt, DirectBuf};
use millrace_types::Offset;
use millrace_types::limits::IO_BYTES_MAX;
use std::io;
use std::path::Path;
use std::rc::Rc;

/// The result of rewriting a group of segments.
pub struct RewrittenSegment {
    pub segment: SegmentState,
    /// False for a single segment from which nothing was removed or changed.
    pub changed: bool,
}

/// The new segment while it is written.
pub struct SegmentBuilder<'a> {
    files: SegmentFiles,
    base: Offset,
    index: SegmentIndex,
    interval: u64,
    newest: MaxTimestamp,
    bytes: u64,
    next_offset: Offset,
    /// Bytes that are not written yet.
    buffered: Vec<u8>,
    throttle: Option<&'a CompactionThrottle<'a>>,
}

/// Filters `group`, whose open files are `from`, into a new segment in the directory `to`.
pub async fn rewrite_segments(
    group: &[SourceSegment],
    from: &[Rc<SegmentFiles>],
    to: &Path,
    interval: u64,
    filter: &mut CompactionFilter<'_>,
    mut aborted: AbortedWindow<'_>,
    pace: &CompactionThrottle<'_>,
) -> io::Result<RewrittenSegment> {
    let base = group[0].base;
    let end = group[group.len() - 1].next_offset;
    // Stop if the partition was deleted: its directory may soon belong to another partition.
    pace.record_io(0).await?;
    let mut out = SegmentBuilder::create(to, base, interval, Some(pace)).await?;
    let mut changed = group.len() > 1;
    for (n, (source, files)) in group.iter().zip(from).enumerate() {
        let mut batches = BatchReader::new(files.clone(), source.bytes);
        let mut read = 0;
        while let Some(header) = batches.next().await? {
            pace.record_io(batches.bytes_read() - read).await?;
            read = batches.bytes_read();
            let last = n + 1 == group.len() && batches.at_end();
            let is_aborted = aborted.contains(&header).await?;
            let fate = filter
                .next(&header, batches.batch(), is_aborted, last)
                .await?;
            changed |= fate != BatchAction::Keep;
            match fate {
                BatchAction::Keep => out.append(&header, batches.batch()).await?,
                BatchAction::Replace(batch) => {
                    let header = BatchHeader::parse(&batch)?;
                    assert!(header.crc_matches(&batch));
                    out.append(&header, &batch).await?;
                }
                BatchAction::Remove => {}
            }
        }
    }
    // In an adopted Kafka log a segment may end before the next one begins.
    assert!(out.next_offset <= end && out.bytes > 0);
    let segment = out.finish(end).await?;
    Ok(RewrittenSegment { segment, changed })
}

impl<'a> SegmentBuilder<'a> {
    pub async fn create(
        dir: &Path,
        base: Offset,
        interval: u64,
        throttle: Option<&'a CompactionThrottle<'a>>,
    ) -> io::Result<SegmentBuilder<'a>> {
        rt::fs::create_dir_all(dir).await?;
        Ok(SegmentBuilder {
            files: SegmentFiles::open(dir, base, 0, &UnsavedChecksums::default(), true).await?,
            base,
            index: SegmentIndex::default(),
            interval,
            newest: MaxTimestamp::none(base),
            bytes: 0,
            next_offset: base,
            buffered: Vec::new(),
            throttle,
        })
    }

    pub async fn append(&mut self, header: &BatchHeader, batch: &[u8]) -> io::Result<()> {
        assert!(
            header.base_offset >= self.next_offset,
            "offsets must increase"
        );
        let relative = header.last_offset() - self.base;
        let position = u32::try_from(self.bytes).ok();
        let (Ok(relative), Some(position)) = (i32::try_from(relative), position) else {
            return Err(io::Error::other("the compacted segment would be too large"));
        };
        self.index.add_batch(
            relative as u32,
            position,
            header.size as u32,
            header.max_timestamp,
            self.interval,
        );
        self.newest.observe(header);
        self.bytes += batch.len() as u64;
        self.next_offset = header.next_offset();
        self.buffered.extend_from_slice(batch);
        while self.buffered.len() >= IO_BYTES_MAX {
            self.write(IO_BYTES_MAX).await?;
        }
        Ok(())
    }

    /// Writes the first `bytes` of `buffered`.
    async fn write(&mut self, bytes: usize) -> io::Result<()> {
        let position = self.bytes - self.buffered.len() as u64;
        let buf = DirectBuf::padded(&self.buffered[..bytes]);
        self.buffered.drain(..bytes);
        let Some(throttle) = self.throttle else {
            return self.files.write(position, Rc::new(buf)).await;
        };
        let in_flight = throttle.acquire_write(bytes as u64).await;
        self.files.write(position, Rc::new(buf)).await?;
        drop(in_flight);
        throttle.record_io(bytes as u64).await
    }

    pub async fn finish(mut self, end: Offset) -> io::Result<SegmentState> {
        if !self.buffered.is_empty() {
            self.write(self.buffered.len()).await?;
        }
        self.index.finish();
        self.files.write_all_checksums().await?;
        self.files.sync().await?;
        if !self.files.truncate(self.bytes).await? {
            let what = format!(
                "{}: read-back verification failed: the data differs from what was written",
                self.files.log_path().display()
            );
            return Err(invalid_data(what));
        }
        self.files.write_index(self.index).await?;
        Ok(SegmentState::finalized(
            self.base,
            self.bytes,
            end,
            self.newest,
        ))
    }
}
