//! Reads and writes the index files of a segment, and completes an index by scanning the batches that they omit.

use super::{SegmentFiles, corrupt_block};
use crate::log::corruption::invalid_data;
use crate::log::header_scan::HeaderScan;
use crate::log::index::{SegmentIndex, TimeEntry, segment_stem};
use millrace_base::capacity::Capacity;
use millrace_base::unreadable::is_eio;
use millrace_rt as rt;
use std::io;
use std::rc::Rc;

/// An index counts as complete if it omits at most this many intervals at the end: large batches space entries that far apart, and scanning
/// that much is cheap.
const UNINDEXED_INTERVALS_MAX: u64 = 16;
/// Bytes between the entries of a rebuilt index: Kafka's default.
const REBUILT_INDEX_INTERVAL_BYTES: u64 = 4096;
/// A segment has at most one entry per batch, which bounds its index files.
const INDEX_FILE_BYTES_MAX: u64 = 1 << 30;

impl SegmentFiles {
    /// The index of a closed segment, or of the part written before a restart. Read from its files, or rebuilt by scanning the first
    /// `bytes`.
    pub async fn index(&self, bytes: u64, interval: u64) -> io::Result<Rc<SegmentIndex>> {
        if let Some(index) = self.index.borrow().as_ref() {
            return Ok(index.clone());
        }
        let known = self.read_index(bytes).await?;
        let unindexed_max = interval * UNINDEXED_INTERVALS_MAX;
        let (index, _) = self
            .complete_index(known, bytes, interval, unindexed_max)
            .await?;
        Ok(self.cache_index(index))
    }

    /// A thinned index costs a reader one more small read after a seek. Sequential reads resume from their cursors.
    fn cache_index(&self, mut index: SegmentIndex) -> Rc<SegmentIndex> {
        if index.memory_bytes() > Capacity::DenseIndexBytes.get() {
            index.thin();
        }
        self.index.borrow_mut().insert(Rc::new(index)).clone()
    }

    /// The index of all `bytes`, so that entries for later bytes can be appended: a time entry promises that all earlier batches are older.
    /// The flag is false if the index ends early because of corruption.
    pub async fn full_index(&self, bytes: u64, interval: u64) -> io::Result<(SegmentIndex, bool)> {
        let known = self.index.borrow().clone();
        let known = match known {
            Some(known) => (*known).clone(),
            None => self.read_index(bytes).await?,
        };
        self.complete_index(known, bytes, interval, 0).await
    }

    async fn complete_index(
        &self,
        known: SegmentIndex,
        bytes: u64,
        interval: u64,
        unindexed_max: u64,
    ) -> io::Result<(SegmentIndex, bool)> {
        let last = known.last_position().map(u64::from);
        if last.is_some_and(|last| bytes.saturating_sub(last) <= unindexed_max) {
            return Ok((known, true));
        }
        match self.extend_index(known, bytes, interval).await {
            // The last entry of one of the indexes does not point at a batch.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                self.extend_index(SegmentIndex::default(), bytes, interval)
                    .await
            }
            result => result,
        }
    }

    /// Reads the index files. Returns an empty index if they are missing, unreadable or invalid, so that the segment is scanned.
    async fn read_index(&self, bytes: u64) -> io::Result<SegmentIndex> {
        let stem = self.dir.join(segment_stem(self.base));
        let read = |extension: &str| {
            let path = stem.with_extension(extension);
            async move {
                match rt::fs::read(&path, INDEX_FILE_BYTES_MAX).await {
                    Ok(bytes) => Ok(Some(bytes)),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                    Err(error) if is_eio(&error) => {
                        tracing::warn!(path = %path.display(), %error, "cannot read an index; scanning its segment instead");
                        Ok(None)
                    }
                    Err(error) => Err(error),
                }
            }
        };
        let (Some(offsets), Some(times)) = (read("index").await?, read("timeindex").await?) else {
            return Ok(SegmentIndex::default());
        };
        if self.swapped_out.get() {
            return Ok(SegmentIndex::default());
        }
        Ok(SegmentIndex::decode(&offsets, &times, bytes).unwrap_or_default())
    }

    /// Indexes the batches after the last entry. There are many if the index file is missing, or is stale after a crash. Stops at a corrupt
    /// block or at the end of the file and returns false: reads then scan from the last entry and report the corruption.
    pub(in crate::log) async fn extend_index(
        &self,
        mut index: SegmentIndex,
        bytes: u64,
        interval: u64,
    ) -> io::Result<(SegmentIndex, bool)> {
        let from = index.last_position().map(u64::from);
        let mut is_complete = true;
        let mut next_offset = self.base;
        let mut scan = HeaderScan::new(self, from.unwrap_or(0), bytes);
        loop {
            let next = match scan.next().await {
                Err(error) if unreadable_from_here(&error) => {
                    is_complete = false;
                    break;
                }
                next => next?,
            };
            let Some((position, header)) = next else {
                break;
            };
            next_offset = next_offset.max(header.next_offset());
            if from == Some(position) {
                index.resume(header.size as u32);
                continue;
            }
            let relative = header.last_offset().0.checked_sub(self.base.0);
            let Some(relative) = relative.and_then(|r| u32::try_from(r).ok()) else {
                // Stray bytes can claim any offset, and so can the batch that the index points at. In a scan from the start the index ends
                // here, as at a corrupt block.
                if from.is_some() {
                    return Err(invalid_batch_error(self, position));
                }
                is_complete = false;
                break;
            };
            index.add_batch(
                relative,
                position as u32,
                header.size as u32,
                header.max_timestamp,
                interval,
            );
        }
        // After a crash, the index files may be newer than the checkpoint that `bytes` comes from.
        let is_beyond_end = |t: &TimeEntry| i64::from(t.relative) >= next_offset - self.base;
        if is_complete && index.times().last().is_some_and(is_beyond_end) {
            return Err(invalid_batch_error(self, bytes));
        }
        index.finish();
        Ok((index, is_complete))
    }

    pub async fn write_index(&self, index: SegmentIndex) -> io::Result<()> {
        self.write_index_files(&index).await?;
        self.cache_index(index);
        Ok(())
    }

    /// Like `write_index`, for a segment that has its entire index in memory.
    pub(in crate::log) async fn write_index_files(&self, index: &SegmentIndex) -> io::Result<()> {
        self.index.take();
        let stem = self.dir.join(segment_stem(self.base));
        // `extend_index` resumes at the last offset entry, so the time index must never be the older file, not even after a crash.
        rt::fs::write_atomic(&stem.with_extension("timeindex"), &index.encode_times()).await?;
        rt::fs::write_atomic(&stem.with_extension("index"), &index.encode_offsets()).await
    }

    /// Rebuilds the index files from the first `bytes`.
    pub async fn rebuild_index(&self, bytes: u64) -> io::Result<()> {
        let index = self.extend_index(SegmentIndex::default(), bytes, REBUILT_INDEX_INTERVAL_BYTES);
        self.write_index(index.await?.0).await
    }
}

fn invalid_batch_error(files: &SegmentFiles, position: u64) -> io::Error {
    let path = files.log_path();
    let reason = format!(
        "{}: byte {position}: no valid batch of this segment starts here",
        path.display()
    );
    invalid_data(reason)
}

fn unreadable_from_here(error: &io::Error) -> bool {
    corrupt_block(error).is_some() || error.kind() == io::ErrorKind::UnexpectedEof
}
