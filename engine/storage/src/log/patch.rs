//! Repairs a corrupt segment in place, with batches from other copies of the log.
//!
//! A block is overwritten only if it does not match its stored checksum, and only with bytes that do. A source therefore need not be
//! trusted or in sync, and a crash during a repair harms no intact block.

use super::PartitionLog;
use super::checksums::{block_checksum, encode_checksums};
use super::corruption::{invalid_data, is_corrupt_or_unreadable};
use super::index::segment_path;
use super::intact::{IntactBatch, RawSegment};
use super::segment::UnsavedChecksums;
use millrace_rt::{self as rt, DirectBuf, File, OpenOptions, Permit};
use millrace_types::Offset;
use millrace_types::limits::{BATCH_BYTES_MAX, BLOCK_BYTES, IO_BYTES_MAX};
use std::io;
use std::ops::Range;
use std::rc::Rc;

const BLOCK: u64 = BLOCK_BYTES as u64;

/// Another copy of a log.
pub trait BatchSource {
    /// The first intact batch that begins at or after `offset`.
    async fn batch_from(&mut self, offset: Offset) -> Option<IntactBatch>;
}

/// Where a batch begins in a segment. Its base offset may be higher if the segment is compacted.
#[derive(Clone, Copy, PartialEq, Eq)]
struct BatchStart {
    position: u64,
    offset: Offset,
}

impl BatchStart {
    fn after(position: u64, batch: &IntactBatch) -> BatchStart {
        BatchStart {
            position: position + batch.bytes.len() as u64,
            offset: batch.header.next_offset(),
        }
    }
}

/// Repairs segment `base`, and returns the number of bytes that it replaced.
///
/// # Errors
/// `InvalidData` if corruption remains. The blocks that the sources could supply are repaired all the same.
pub async fn repair_segment(
    log: &PartitionLog,
    base: Offset,
    sources: &mut [impl BatchSource],
) -> io::Result<u64> {
    let (mut repair, sums) = SegmentRepair::open(log, base).await?;
    let patched = match sums {
        Some(sums) => repair.patch_blocks(&sums, sources).await,
        None => Err(invalid_data("the block checksums are missing or corrupt")),
    };
    if patched.as_ref().is_err_and(is_corrupt_or_unreadable) {
        // The checksums may be what is corrupt.
        let (mut repair, _) = SegmentRepair::open(log, base).await?;
        if repair.is_finalized
            && repair.has_only_intact_batches().await?
            && repair.matches(sources).await?
        {
            return repair.rebuild_checksums().await;
        }
    }
    patched
}

fn segment_changed() -> io::Error {
    io::Error::new(
        io::ErrorKind::Interrupted,
        "the segment changed during the repair",
    )
}

struct SegmentRepair<'a> {
    log: &'a PartitionLog,
    base: Offset,
    raw: RawSegment,
    swap_version: u64,
    is_finalized: bool,
    /// The last lookup of a batch in `raw`, which each block of a large batch would repeat.
    local: Option<(u64, Option<IntactBatch>)>,
}

impl<'a> SegmentRepair<'a> {
    /// Also returns the block checksums, unless their file is missing or invalid.
    async fn open(
        log: &'a PartitionLog,
        base: Offset,
    ) -> io::Result<(SegmentRepair<'a>, Option<Vec<u32>>)> {
        let _no_writeback = log.files_lock.acquire(1).await;
        let (end, bytes, unsaved, is_finalized) = {
            let state = log.state.borrow();
            let segment = state.segments.get(base).ok_or_else(segment_changed)?;
            (
                segment.next_offset,
                segment.disk_bytes,
                segment.checksums.clone(),
                segment.finalized,
            )
        };
        let dir = log.dir.path();
        let load = async {
            let path = segment_path(&dir, base, "sum");
            let file = match unsaved.saved {
                0 => None,
                _ => Some(File::open(&path, OpenOptions::new().read(true)).await?),
            };
            unsaved
                .load(file, base, bytes.div_ceil(BLOCK) as usize)
                .await
        };
        let sums = match load.await {
            Err(error) if is_corrupt_or_unreadable(&error) => None,
            sums => Some(sums?),
        };
        let raw = RawSegment::open(&dir, base..end, bytes).await?;
        let swap_version = log.swaps.version();
        Ok((
            SegmentRepair {
                log,
                base,
                raw,
                swap_version,
                is_finalized,
                local: None,
            },
            sums,
        ))
    }

    fn block_range(&self, block: u64) -> Range<u64> {
        block * BLOCK..self.raw.bytes.min((block + 1) * BLOCK)
    }

    async fn patch_blocks(
        &mut self,
        sums: &[u32],
        sources: &mut [impl BatchSource],
    ) -> io::Result<u64> {
        let mut start = BatchStart {
            position: 0,
            offset: self.base,
        };
        // The first intact batch from `start` on ends here or later.
        let mut next_end = 0;
        let (mut run_position, mut run) = (0, Vec::new());
        let (mut replaced, mut unrepaired) = (0, None);
        for (block, sum) in (0..).zip(sums) {
            let range = self.block_range(block);
            let stored = self.raw.block(block).await?;
            if stored.len() as u64 >= range.end - range.start
                && block_checksum(self.base, block, &stored) == *sum
            {
                continue;
            }
            while next_end <= range.start {
                let found = self.raw.find(start.position).await?;
                let next = found.map(|(at, batch)| BatchStart::after(at, &batch));
                next_end = next.map_or(u64::MAX, |next| next.position);
                start = next
                    .filter(|next| next.position <= range.start)
                    .unwrap_or(start);
            }
            let Some((bytes, next)) = self.rebuild_block(block, *sum, start, sources).await? else {
                unrepaired.get_or_insert(start.offset);
                continue;
            };
            start = next;
            if run_position + run.len() as u64 != range.start || run.len() >= IO_BYTES_MAX {
                self.write(run_position, &std::mem::take(&mut run)).await?;
                run_position = range.start;
            }
            replaced += bytes.len() as u64;
            run.extend(bytes);
        }
        self.write(run_position, &run).await?;
        if let Some(offset) = unrepaired {
            return Err(invalid_data(format!(
                "no reachable replica has the same batch at offset {offset} intact"
            )));
        }
        if replaced == 0 && self.is_finalized && !self.has_only_intact_batches().await? {
            return Err(invalid_data(
                "a batch is corrupt although the block checksums match",
            ));
        }
        Ok(replaced)
    }

    /// Assembles a block that matches `sum` from the batches from `start` on. Also returns the start of the batch that the next block
    /// begins with.
    async fn rebuild_block(
        &mut self,
        block: u64,
        sum: u32,
        start: BatchStart,
        sources: &mut [impl BatchSource],
    ) -> io::Result<Option<(Vec<u8>, BatchStart)>> {
        let range = self.block_range(block);
        // Bounds the work for each block of a long range that no source has.
        if range.start - start.position > BATCH_BYTES_MAX as u64 {
            return Ok(None);
        }
        // Sources disagree if one has diverged, is compacted differently, or has a corrupt batch header.
        for preferred in [None].into_iter().chain((0..sources.len()).map(Some)) {
            let (mut at, mut bytes) = (start, Vec::with_capacity(BLOCK_BYTES));
            while let Some(batch) = self.candidate(at, preferred, sources).await? {
                let next = BatchStart::after(at.position, &batch);
                let index = |position: u64| {
                    (position.clamp(at.position, next.position) - at.position) as usize
                };
                bytes.extend_from_slice(&batch.bytes[index(range.start)..index(range.end)]);
                if next.position <= range.end {
                    at = next;
                }
                if next.position >= range.end {
                    if block_checksum(self.base, block, &bytes) == sum {
                        return Ok(Some((bytes, at)));
                    }
                    break;
                }
            }
        }
        Ok(None)
    }

    /// The likeliest batch at `at`. `preferred` is the source to try first; `None` stands for the segment itself.
    async fn candidate(
        &mut self,
        mut at: BatchStart,
        preferred: Option<usize>,
        sources: &mut [impl BatchSource],
    ) -> io::Result<Option<IntactBatch>> {
        if self
            .local
            .as_ref()
            .is_none_or(|(position, _)| *position != at.position)
        {
            self.local = Some((at.position, self.raw.batch_at(at.position).await?));
        }
        let local = self.local.as_ref().and_then(|(_, batch)| batch.clone());
        let highest = at.offset.max(self.log.state.borrow().compaction.gaps_below);
        if preferred.is_none() {
            if local.is_some() {
                return Ok(local);
            }
            // A source may still have the batches of a gap, and only the corrupt batch's header shows where the gap ends.
            let header = self.raw.read(at.position, size_of::<i64>()).await?;
            let claimed = header
                .first_chunk()
                .map(|bytes| Offset(i64::from_be_bytes(*bytes)));
            at.offset = claimed
                .filter(|offset| (at.offset..=highest).contains(offset))
                .unwrap_or(at.offset);
        }
        let mut candidates =
            Vec::from_iter(local.filter(|batch| batch.header.base_offset >= at.offset));
        let (later, first) = sources.split_at_mut(preferred.unwrap_or(0));
        for source in first.iter_mut().chain(later) {
            match source.batch_from(at.offset).await {
                Some(batch) if batch.header.base_offset == at.offset => return Ok(Some(batch)),
                after_gap => candidates.extend(after_gap),
            }
        }
        candidates.retain(|batch| batch.header.base_offset <= highest);
        Ok(candidates
            .into_iter()
            .min_by_key(|batch| batch.header.base_offset))
    }

    /// Locks the log's files, provided that they still are those that this repair has read.
    async fn lock(&self) -> io::Result<Permit> {
        let guard = self.log.files_lock.acquire(1).await;
        let is_current = self.log.has_same_files(self.base, self.swap_version);
        is_current.then_some(guard).ok_or_else(segment_changed)
    }

    async fn write(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let _no_writeback = self.lock().await?;
        let (end, is_padded) = (
            position + bytes.len() as u64,
            !bytes.len().is_multiple_of(BLOCK_BYTES),
        );
        let may_grow = {
            let state = self.log.state.borrow();
            let segment = state.segments.get(self.base).ok_or_else(segment_changed)?;
            // Writeback rewrites a padded block.
            if is_padded && (segment.disk_bytes != end || segment.carry_over.is_some()) {
                return Err(segment_changed());
            }
            !segment.finalized && segment.write_through.is_some()
        };
        let dir = self.log.dir.path();
        let path = segment_path(&dir, self.base, "log");
        let file = File::open(
            &path,
            OpenOptions::new()
                .read(true)
                .write(true)
                .create(self.is_finalized),
        )
        .await?;
        let (size, modified_ms) = (file.size().await?, rt::fs::modified_ms(&path).await?);
        let buf = DirectBuf::padded(bytes);
        file.write_at(Rc::new(buf), position).await?;
        if is_padded && size <= end && !may_grow {
            file.truncate(end).await?;
        }
        file.sync().await?;
        // A disk without spare sectors may accept the write, and still fail the read.
        file.read_at(position, bytes.len().next_multiple_of(BLOCK_BYTES))
            .await?;
        if size == 0 {
            rt::fs::sync_dir(&dir).await?;
        }
        // Retention counts from the last write if the records have no timestamps.
        rt::fs::set_modified_ms(&path, modified_ms).await?;
        self.close_cached_files();
        Ok(())
    }

    /// The cached handle may be that of a deleted file, or have corrupt checksums or an index that ends at the corruption.
    fn close_cached_files(&self) {
        if let Some(segment) = self
            .log
            .state
            .borrow_mut()
            .segments
            .get_mut(self.base)
            .filter(|s| s.finalized)
        {
            segment.files = None;
        }
    }

    async fn has_only_intact_batches(&mut self) -> io::Result<bool> {
        let mut position = 0;
        while let Some(batch) = self.raw.batch_at(position).await? {
            position += batch.bytes.len() as u64;
        }
        Ok(position == self.raw.bytes)
    }

    /// Whether each batch equals that of a source. This covers the header fields that the CRC-32C omits.
    async fn matches(&mut self, sources: &mut [impl BatchSource]) -> io::Result<bool> {
        let mut position = 0;
        'batches: while let Some(batch) = self.raw.batch_at(position).await? {
            position += batch.bytes.len() as u64;
            for source in sources.iter_mut() {
                let theirs = source.batch_from(batch.header.base_offset).await;
                if theirs.is_some_and(|theirs| theirs.bytes == batch.bytes) {
                    continue 'batches;
                }
            }
            return Ok(false);
        }
        Ok(position == self.raw.bytes)
    }

    async fn rebuild_checksums(&mut self) -> io::Result<u64> {
        let mut sums = Vec::new();
        for block in 0..self.raw.bytes.div_ceil(BLOCK) {
            sums.push(block_checksum(
                self.base,
                block,
                &self.raw.read(block * BLOCK, BLOCK_BYTES).await?,
            ));
        }
        let mut content = encode_checksums(self.base, &sums, 0);
        content.resize(content.len().next_multiple_of(BLOCK_BYTES), 0);
        let _no_writeback = self.lock().await?;
        let path = segment_path(&self.log.dir.path(), self.base, "log");
        rt::fs::write_atomic(&path.with_extension("sum"), &content).await?;
        // A segment that was finalized while it was corrupt may be longer, and a read verifies the entire last block.
        if rt::fs::stat(&path).await?.len > self.raw.bytes {
            rt::fs::truncate_sync(&path, self.raw.bytes).await?;
        }
        if let Some(segment) = self.log.state.borrow_mut().segments.get_mut(self.base) {
            segment.checksums = UnsavedChecksums::none(self.raw.bytes);
        }
        self.close_cached_files();
        Ok(content.len() as u64)
    }
}
