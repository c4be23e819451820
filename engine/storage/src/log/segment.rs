//! The files of one segment: the log file, its block checksums and its indexes.
//!
//! [`SegmentFiles::read`] verifies the checksum of every block that it returns, except for blocks beyond those in use.

mod index_files;

use super::checksums::{
    ResidentChecksums, block_checksum, checksums_in_full_blocks, encode_checksums, load_checksums,
    load_page, page_position,
};
use super::corruption::invalid_data;
use super::index::{SegmentIndex, segment_stem};
use super::io_progress::DiskIo;
use super::read_cache::{CachedFile, ReadCache};
use super::read_cursors::ReadCursors;
use millrace_base::injected_bug::InjectedBug;
use millrace_base::unreadable::{LossyFile, blame_block, read_blocks, unreadable_block};
use millrace_rt::fs::unless_missing;
use millrace_rt::{
    self as rt, DirectBuf, File, OpenOptions, Overwritable, ReadBuf, Semaphore, join_all,
};
use millrace_types::Offset;
use millrace_types::limits::{BLOCK_BYTES, IO_BYTES_MAX};
use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

pub use super::checksums::UnsavedChecksums;

const BLOCK: u64 = BLOCK_BYTES as u64;
/// Space to preallocate beyond a write, as a multiple of its size, and its limit in bytes.
const PREALLOCATE_FACTOR: u64 = 7;
const PREALLOCATE_BYTES_MAX: u64 = 8 << 20;
/// A file also grows by at least this fraction of its size. Each `fallocate` adds an extent and walks all earlier ones.
const PREALLOCATE_SIZE_DIVISOR: u64 = 4;

/// The open files of a segment; closed when the last clone of the `Rc` is dropped.
pub struct SegmentFiles {
    dir: PathBuf,
    base: Offset,
    log: File,
    io: Rc<DiskIo>,
    /// Opened on first use.
    checksum_file: RefCell<Option<File>>,
    /// One checksum per block in use. The first `checksums_saved` are durable in the checksum file, the checkpoint stores
    /// the others. While the segment grows, `checksums_saved` ends at a block of the checksum file: a torn write must not
    /// destroy a checksum that only the file has.
    checksums: RefCell<ResidentChecksums>,
    checksums_saved: Cell<usize>,
    /// Checksums written to the file, durable by the next sync.
    checksums_written: Cell<usize>,
    /// The directory has not been flushed since these files were created.
    needs_dir_sync: Cell<bool>,
    /// Length of the log file, including space allocated beyond the bytes in use.
    allocated_bytes: Cell<u64>,
    /// Limit of the preallocated space, in bytes.
    preallocate_max: Cell<u64>,
    /// Writes started plus writes ended: odd while one is in flight.
    writes: Cell<u64>,
    index: RefCell<Option<Rc<SegmentIndex>>>,
    /// Compaction has swapped this segment out, so its file names may belong to the new segment.
    swapped_out: Cell<bool>,
    /// Set while the log file is prepared for write-through.
    overwritable: Cell<Option<Overwritable>>,
    /// Serializes flushes of the log file, because only one of several concurrent flushes reports an error.
    flush_lock: Semaphore,
    /// A failed flush of the log file may have dropped any write before it, including those of other writers.
    failed_flushes: Cell<u32>,
    /// `write` has written blocks since the last `sync`.
    has_unflushed_blocks: Cell<bool>,
    pub(super) read_cursors: ReadCursors,
    /// Has only blocks that match their current checksums, or are not in use.
    pub(super) cached: CachedFile,
}

impl SegmentFiles {
    /// Opens or creates the files of segment `base`, of which `disk_bytes` are in use. Any later bytes are leftovers of a crash and are
    /// ignored.
    pub async fn open(
        dir: &Path,
        base: Offset,
        disk_bytes: u64,
        unsaved: &UnsavedChecksums,
        create: bool,
    ) -> io::Result<SegmentFiles> {
        let (files, file) =
            SegmentFiles::open_files(dir, base, disk_bytes, unsaved, create).await?;
        let sums = unsaved
            .load(file, base, disk_bytes.div_ceil(BLOCK) as usize)
            .await?;
        files.checksums.replace(ResidentChecksums::new(0, sums));
        if disk_bytes == 0 && files.allocated_bytes.replace(0) > 0 {
            files.log.truncate(0).await?;
        }
        Ok(files)
    }

    /// Like `open`, but loads the earlier checksums only as reads need them, so the segment cannot be shortened. Keeps the blocks of a log
    /// file that has no bytes in use: it is recycled, or was written through.
    pub(super) async fn open_lazily(
        dir: &Path,
        base: Offset,
        disk_bytes: u64,
        unsaved: &UnsavedChecksums,
        create: bool,
    ) -> io::Result<SegmentFiles> {
        let (files, file) =
            SegmentFiles::open_files(dir, base, disk_bytes, unsaved, create).await?;
        let sums = match file {
            Some(file) => unsaved.load_last(&file, base, disk_bytes).await?,
            None => {
                let blocks = disk_bytes.div_ceil(BLOCK) as usize;
                ResidentChecksums::new(0, unsaved.load(None, base, blocks).await?)
            }
        };
        files.checksums.replace(sums);
        Ok(files)
    }

    /// Also returns the checksum file, if it has checksums in use.
    async fn open_files(
        dir: &Path,
        base: Offset,
        disk_bytes: u64,
        unsaved: &UnsavedChecksums,
        create: bool,
    ) -> io::Result<(SegmentFiles, Option<File>)> {
        let stem = dir.join(segment_stem(base));
        let log = open_file(&stem.with_extension("log"), create).await?;
        let allocated = log.size().await?;
        let files = SegmentFiles::assemble(dir, base, log);
        files.needs_dir_sync.set(create);
        files.allocated_bytes.set(allocated);
        let saved = unsaved.saved.min(disk_bytes.div_ceil(BLOCK) as usize);
        let file = match saved {
            0 => None,
            _ => Some(files.open_checksum_file().await?),
        };
        files.checksums_saved.set(saved);
        Ok((files, file))
    }

    fn assemble(dir: &Path, base: Offset, log: File) -> SegmentFiles {
        SegmentFiles {
            dir: dir.to_path_buf(),
            base,
            log,
            io: Rc::default(),
            checksum_file: RefCell::new(None),
            checksums: RefCell::default(),
            checksums_saved: Cell::new(0),
            checksums_written: Cell::new(0),
            needs_dir_sync: Cell::new(false),
            allocated_bytes: Cell::new(0),
            preallocate_max: Cell::new(0),
            writes: Cell::new(0),
            index: RefCell::new(None),
            swapped_out: Cell::new(false),
            overwritable: Cell::new(None),
            flush_lock: Semaphore::new(1),
            failed_flushes: Cell::new(0),
            has_unflushed_blocks: Cell::new(false),
            read_cursors: ReadCursors::default(),
            cached: CachedFile::new(Rc::default()),
        }
    }

    /// Counts the I/O of the log file in `io`.
    pub(super) fn counted_in(mut self, io: Rc<DiskIo>) -> SegmentFiles {
        self.io = io;
        self
    }

    pub(super) fn cached_in(mut self, cache: Rc<ReadCache>) -> SegmentFiles {
        self.cached = CachedFile::new(cache);
        self
    }

    pub(super) fn io(&self) -> &DiskIo {
        &self.io
    }

    /// Stops using the file names, which now belong to another segment. Open descriptors stay valid.
    pub fn mark_swapped_out(&self) {
        self.swapped_out.set(true);
    }

    async fn open_checksum_file(&self) -> io::Result<File> {
        if let Some(file) = self.checksum_file.borrow().as_ref() {
            return Ok(file.clone());
        }
        let path = self.log_path().with_extension("sum");
        let file = open_file(&path, true).await?;
        if self.checksums_saved.get() == 0 {
            // The file may be new, and any contents are stale.
            self.needs_dir_sync.set(true);
        }
        self.checksum_file.replace(Some(file.clone()));
        Ok(file)
    }

    /// Opens a segment with corrupt checksums and recomputes them from its first `bytes`. Only for repair, after the batches were verified,
    /// and for replaying a truncation. The new checksums are not in their file yet.
    pub async fn with_recomputed_checksums(
        dir: &Path,
        base: Offset,
        bytes: u64,
    ) -> io::Result<SegmentFiles> {
        let stem = dir.join(segment_stem(base));
        let options = OpenOptions::new().read(true).write(true);
        let log = File::open(&stem.with_extension("log"), options).await?;
        let lossy = LossyFile::new(log.clone(), stem.with_extension("log"));
        let mut sums = Vec::new();
        let mut position = 0;
        while position < bytes {
            let read = lossy.read(position, IO_BYTES_MAX).await?;
            let blocks = read.chunks(BLOCK_BYTES).zip(position / BLOCK..);
            sums.extend(blocks.map(|(block, number)| block_checksum(base, number, block)));
            position += read.len() as u64;
            if read.len() < IO_BYTES_MAX {
                break; // the file ends here, maybe within a block
            }
        }
        sums.truncate(bytes.div_ceil(BLOCK) as usize);
        let files = SegmentFiles::assemble(dir, base, log);
        files.checksums.replace(ResidentChecksums::new(0, sums));
        Ok(files)
    }

    fn block_checksum(&self, block: u64, bytes: &[u8]) -> u32 {
        block_checksum(self.base, block, bytes)
    }

    /// Writes whole blocks at a block boundary and records their checksums. Does not flush.
    pub async fn write(&self, position: u64, buf: Rc<DirectBuf>) -> io::Result<()> {
        assert!(position.is_multiple_of(BLOCK) && buf.len().is_multiple_of(BLOCK_BYTES));
        let in_flight = self.io.writes.begin();
        self.preallocate(position, buf.len() as u64).await;
        self.has_unflushed_blocks.set(true);
        self.writes.set(self.writes.get() + 1);
        let written = self.log.write_at(buf.clone(), position).await;
        in_flight.complete(buf.len());
        self.writes.set(self.writes.get() + 1);
        written?;
        let blocks = (position / BLOCK..).zip(buf.as_chunks::<BLOCK_BYTES>().0);
        let sums: Vec<u32> = blocks
            .map(|(number, block)| self.block_checksum(number, block))
            .collect();
        self.set_checksums(position, &sums);
        Ok(())
    }

    /// Makes the blocks from `position` on, which have the checksums `new`, the last ones in use.
    pub(super) fn set_checksums(&self, position: u64, new: &[u32]) {
        let first = (position / BLOCK) as usize;
        self.cached.invalidate(position);
        self.checksums.borrow_mut().set(first, new);
        self.checksums_saved.update(|saved| saved.min(first));
    }

    /// Frees the memory of the saved checksums among the first `settled` blocks, which no longer change.
    pub(super) fn release_checksums(&self, settled: usize) {
        let settled = settled.min(self.checksums_saved.get());
        self.checksums.borrow_mut().release(settled);
    }

    /// Writes consecutive buffers beyond the blocks in use, concurrently.
    pub(super) async fn write_through(
        &self,
        position: u64,
        buffers: Vec<Rc<DirectBuf>>,
        flush: bool,
    ) -> io::Result<()> {
        self.preallocate(position, buffers.iter().map(|buf| buf.len() as u64).sum())
            .await;
        let (mut next, failed_flushes) = (position, self.failed_flushes());
        let writes = buffers.into_iter().map(|buf| {
            let position = next;
            next += buf.len() as u64;
            async move {
                let in_flight = self.io.writes.begin();
                let written = self.log.write_at(buf, position).await;
                // The journal counts these bytes.
                in_flight.complete(0);
                written
            }
        });
        join_all(writes)
            .await
            .into_iter()
            .collect::<io::Result<()>>()?;
        if flush {
            self.flush_log().await?;
        }
        self.check_flushes_since(failed_flushes)
    }

    pub(super) fn failed_flushes(&self) -> u32 {
        self.failed_flushes.get()
    }

    /// Fails if a flush has failed since `failed_flushes` returned `count`.
    pub(super) fn check_flushes_since(&self, count: u32) -> io::Result<()> {
        if self.failed_flushes.get() == count {
            return Ok(());
        }
        let path = self.log_path();
        Err(io::Error::other(format!(
            "{}: a concurrent flush has failed",
            path.display()
        )))
    }

    /// Whether `sync` has anything to do.
    pub fn needs_sync(&self) -> bool {
        self.has_unflushed_blocks.get()
            || self.needs_dir_sync.get()
            || self.checksums_written.get() > 0
    }

    /// Flushes the log file alone.
    pub async fn flush_log(&self) -> io::Result<()> {
        let _one_at_a_time = self.flush_lock.acquire(1).await;
        let in_flight = self.io.writes.begin();
        let flushed = self.log.sync().await;
        in_flight.complete(0);
        flushed.inspect_err(|_| self.failed_flushes.update(|count| count.wrapping_add(1)))
    }

    /// Asks the file system which blocks of the log file were written before.
    pub(super) async fn overwritable(&self) -> io::Result<Overwritable> {
        self.log.overwritable().await
    }

    /// `None` unless the log file is prepared for write-through.
    pub(super) fn prepared_overwritable(&self) -> Option<Overwritable> {
        self.overwritable.get()
    }

    pub(super) fn set_overwritable(&self, overwritable: Option<Overwritable>) {
        self.overwritable.set(overwritable);
    }

    /// Limits the space preallocated beyond the written bytes; 0 if the disk is nearly full.
    pub fn set_preallocation_limit(&self, bytes: u64) {
        self.preallocate_max.set(bytes.min(PREALLOCATE_BYTES_MAX));
    }

    /// Preallocates space for several writes, because io_uring hands every write that extends a file to a worker thread. Ignores a full
    /// disk, which the write itself reports.
    async fn preallocate(&self, position: u64, bytes: u64) {
        let end = position + bytes;
        if end <= self.allocated_bytes.get() {
            return;
        }
        let ahead = (bytes * PREALLOCATE_FACTOR)
            .max((end / PREALLOCATE_SIZE_DIVISOR).next_multiple_of(BLOCK))
            .min(self.preallocate_max.get());
        if ahead == 0 {
            return;
        }
        match self.log.allocate(end + ahead).await {
            Ok(()) => self.allocated_bytes.update(|known| known.max(end + ahead)),
            Err(error) => {
                tracing::debug!(path = %self.log_path().display(), %error, "cannot preallocate the segment file")
            }
        }
    }

    /// The checksum that a block should have; `None` if the block is not in use.
    pub fn stored_checksum(&self, block: u64) -> Option<u32> {
        self.checksums
            .borrow()
            .starting_at(block as usize)?
            .first()
            .copied()
    }

    /// Checksums that are not durable in their file.
    pub fn unsaved_checksums(&self) -> UnsavedChecksums {
        let saved = self.checksums_saved.get();
        UnsavedChecksums {
            saved,
            sums: self.checksums.borrow().last_from(saved).to_vec(),
        }
    }

    /// The checksums that the checkpoint must store for the active segment: all except those in full blocks of the checksum file, whose
    /// last block will be rewritten. The segment's first `settled` blocks no longer change.
    pub fn unsaved_checksums_of_active(&self, settled: usize) -> UnsavedChecksums {
        let saved = checksums_in_full_blocks(self.checksums_saved.get().min(settled));
        UnsavedChecksums {
            saved,
            sums: self.checksums.borrow().last_from(saved).to_vec(),
        }
    }

    /// Writes the checksums of the first `settled` blocks, which will not change any more, as far as they fill whole
    /// blocks of the checksum file. Durable by the next sync.
    pub async fn write_settled_checksums(&self, settled: usize) -> io::Result<()> {
        self.write_checksums(checksums_in_full_blocks(settled))
            .await
    }

    /// Writes all checksums to their file; durable by the next sync.
    pub async fn write_all_checksums(&self) -> io::Result<()> {
        let all = self.checksums.borrow().blocks();
        self.write_checksums(all).await
    }

    async fn write_checksums(&self, count: usize) -> io::Result<()> {
        let (start, bytes) = {
            let sums = self.checksums.borrow();
            let saved = self.checksums_saved.get();
            if count <= saved {
                return Ok(());
            }
            let first = checksums_in_full_blocks(saved);
            let page = &sums.last_from(first)[..count - first];
            (
                page_position(first),
                encode_checksums(self.base, page, first),
            )
        };
        let buf = DirectBuf::padded(&bytes);
        let file = self.open_checksum_file().await?;
        file.write_at(Rc::new(buf), start).await?;
        self.checksums_written.set(count);
        Ok(())
    }

    /// Makes everything written through this handle durable.
    pub async fn sync(&self) -> io::Result<()> {
        if InjectedBug::CheckpointBeforeSegmentSync.is_active() {
            self.mark_synced();
            return Ok(());
        }
        if self.has_unflushed_blocks.get() || self.needs_dir_sync.get() {
            self.flush_log().await?;
        }
        let sum = self.checksum_file.borrow().clone();
        if let Some(file) = sum.filter(|_| self.checksums_written.get() > 0) {
            file.sync().await?;
        }
        if self.needs_dir_sync.get() && !InjectedBug::ForgetFileNameSync.is_active() {
            rt::fs::sync_dir(&self.dir).await?;
        }
        self.mark_synced();
        Ok(())
    }

    /// Records that the files were flushed after the last write, possibly by a flush of the entire file system.
    pub fn mark_synced(&self) {
        let written = self.checksums_written.replace(0);
        self.checksums_saved
            .set(self.checksums_saved.get().max(written));
        self.needs_dir_sync.set(false);
        self.has_unflushed_blocks.set(false);
    }

    /// Reads `[position, position + len)`, which must be block-aligned, and checks every block in use. Returns less at the end
    /// of the file.
    pub async fn read(&self, position: u64, len: usize) -> io::Result<ReadBuf> {
        self.read_unreported(position, len)
            .await
            .inspect_err(|error| {
                if let Some(CorruptBlock { path, block }) =
                    error.get_ref().and_then(|e| e.downcast_ref())
                {
                    tracing::error!(%path, block, "corrupt block: checksum does not match");
                }
            })
    }

    /// Like `read`, but does not log a corrupt block.
    pub(super) async fn read_unreported(&self, position: u64, len: usize) -> io::Result<ReadBuf> {
        assert!(
            position.is_multiple_of(BLOCK)
                && len.is_multiple_of(BLOCK_BYTES)
                && len <= IO_BYTES_MAX
        );
        loop {
            let writes = self.writes.get();
            let name = || self.log_path().display().to_string();
            let in_flight = self.io.reads.begin();
            let read = async {
                let bytes = read_blocks(&self.log, position, len, name).await?;
                let block = self.first_corrupt_block(position, &bytes).await?;
                io::Result::Ok((bytes, block))
            };
            let read = read.await;
            in_flight.complete(len);
            let (bytes, block) = read?;
            let Some(block) = block else {
                return Ok(bytes);
            };
            // The last block may have been rewritten during the read: retry until no write interferes.
            if writes.is_multiple_of(2) && self.writes.get() == writes {
                return Err(self.corrupt_block_error(block));
            }
            rt::yield_now().await;
        }
    }

    /// The first corrupt block in `bytes`. Blocks beyond those in use are not checked.
    async fn first_corrupt_block(&self, position: u64, bytes: &[u8]) -> io::Result<Option<u64>> {
        if InjectedBug::SkipBlockChecksum.is_active() {
            return Ok(None);
        }
        let mut blocks = (position / BLOCK..)
            .zip(bytes.chunks(BLOCK_BYTES))
            .peekable();
        while let Some(next) = blocks.peek().map(|(number, _)| *number) {
            {
                let checksums = self.checksums.borrow();
                if let Some(sums) = checksums.starting_at(next as usize) {
                    let mut pairs = sums.iter().zip(blocks.by_ref());
                    let corrupt = pairs.find(|(sum, (number, block))| {
                        self.block_checksum(*number, block) != **sum
                    });
                    if corrupt.is_some() || next as usize >= checksums.first() {
                        return Ok(corrupt.map(|(_, (number, _))| number));
                    }
                    continue;
                }
            }
            // Boxed, to keep the future of a fetch small.
            Box::pin(self.load_checksums_of(next)).await?;
        }
        Ok(None)
    }

    async fn load_checksums_of(&self, block: u64) -> io::Result<()> {
        let first = checksums_in_full_blocks(block as usize);
        let end = checksums_in_full_blocks(first + BLOCK_BYTES / size_of::<u32>());
        let page = load_page(&self.open_checksum_file().await?, self.base, first..end).await;
        let page = page.map_err(|error| blame_block(error, block))?;
        self.checksums.borrow_mut().add_page(first, page);
        Ok(())
    }

    fn corrupt_block_error(&self, block: u64) -> io::Error {
        let path = self.log_path();
        invalid_data(CorruptBlock {
            path: path.display().to_string(),
            block,
        })
    }

    pub fn log_path(&self) -> PathBuf {
        self.dir.join(segment_stem(self.base)).with_extension("log")
    }

    /// Restores the start of a possibly torn block from bytes that the journal kept.
    pub async fn restore_block(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let mut buf = DirectBuf::zeroed(BLOCK_BYTES);
        buf[..bytes.len()].copy_from_slice(bytes);
        self.write(position, Rc::new(buf)).await?;
        self.write_all_checksums().await?;
        self.sync().await
    }

    /// Truncates the segment to `bytes`, as Kafka's tools expect of closed files, and updates the last checksum. Can be repeated after a
    /// crash, because the new checksum is durable before the truncation. Returns false if the last block is corrupt; reads of it then keep
    /// failing.
    pub async fn truncate(&self, bytes: u64) -> io::Result<bool> {
        self.overwritable.set(None);
        let block_start = bytes / BLOCK * BLOCK;
        let number = (block_start / BLOCK) as usize;
        let keep = (bytes - block_start) as usize;
        let mut last = None;
        let mut is_intact = true;
        if keep > 0 {
            let name = || self.log_path().display().to_string();
            let block = read_blocks(&self.log, block_start, BLOCK_BYTES, name).await?;
            if block.len() < keep {
                let reason = format!("{}: ends before byte {bytes}", self.log_path().display());
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, reason));
            }
            let truncated_sum = self.block_checksum(number as u64, &block[..keep]);
            let stored_sum = self.stored_checksum(number as u64);
            is_intact = stored_sum == Some(truncated_sum)
                || stored_sum == Some(self.block_checksum(number as u64, &block))
                || self.read_checksum(number).await? == Some(truncated_sum);
            last = Some(truncated_sum);
            if !is_intact {
                tracing::error!(path = %self.log_path().display(), block = number, "corrupt block: checksum does not match");
                last = Some(stored_sum.unwrap_or(!truncated_sum));
            }
        }
        let blocks = self.checksums.borrow().blocks();
        if self.stored_checksum(number as u64) != last || blocks != number + usize::from(keep > 0) {
            self.set_checksums(block_start, last.as_slice());
        }
        self.write_all_checksums().await?;
        self.sync().await?;
        self.log.truncate(bytes).await?;
        self.cached.invalidate(bytes);
        self.allocated_bytes.set(bytes);
        self.log.sync().await?;
        Ok(is_intact)
    }

    /// Frees the unused blocks from the block boundary `bytes` on.
    pub(super) async fn trim(&self, bytes: u64) -> io::Result<()> {
        if self.log.size().await? <= bytes {
            return Ok(());
        }
        self.log.truncate(bytes).await?;
        self.cached.invalidate(bytes);
        self.allocated_bytes.set(bytes);
        self.flush_log().await
    }

    /// Reads a block's checksum from the file, even if it is not known to be valid.
    async fn read_checksum(&self, number: usize) -> io::Result<Option<u32>> {
        let sums = load_checksums(&self.open_checksum_file().await?, self.base, number + 1).await;
        match sums {
            Ok(sums) => Ok(sums.last().copied()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Approximate memory: the checksums, and the index once it is loaded.
    pub fn memory_bytes(&self) -> usize {
        let index = self.index.borrow();
        size_of::<SegmentFiles>()
            + self.dir.capacity()
            + self.checksums.borrow().memory_bytes()
            + index.as_ref().map_or(0, |index| index.memory_bytes())
    }

    pub fn base(&self) -> Offset {
        self.base
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The device that holds the files.
    pub fn device(&self) -> u64 {
        self.log.device()
    }
}

/// Opens a file for reading and writing, or only for reading if the file system has become read-only, so that fetches keep working.
async fn open_file(path: &Path, create: bool) -> io::Result<File> {
    let to_read = OpenOptions::new().read(true);
    match File::open(path, to_read.write(true).create(create)).await {
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
            File::open(path, to_read).await.or(Err(error))
        }
        opened => opened,
    }
}

#[derive(thiserror::Error, Debug)]
#[error("{path}: block {block} is corrupt (checksum does not match)")]
struct CorruptBlock {
    path: String,
    block: u64,
}

/// The number of the corrupt block, if a checksum mismatch or a bad sector caused the error.
pub fn corrupt_block(error: &io::Error) -> Option<u64> {
    let inner = error.get_ref()?.downcast_ref::<CorruptBlock>();
    inner.map(|inner| inner.block).or(unreadable_block(error))
}

/// Extensions of the files of one segment.
pub const SEGMENT_EXTENSIONS: [&str; 4] = ["log", "sum", "index", "timeindex"];

/// Parses the base offset from the name of any file of a segment.
pub fn base_of_file(name: &str) -> Option<Offset> {
    let (stem, extension) = name.split_once('.')?;
    stem.parse()
        .ok()
        .filter(|_| SEGMENT_EXTENSIONS.contains(&extension))
}

/// Deletes every file of a segment, ignoring missing ones.
pub async fn remove_files(dir: &Path, base: Offset) -> io::Result<()> {
    let stem = dir.join(segment_stem(base));
    for extension in SEGMENT_EXTENSIONS {
        unless_missing(rt::fs::remove_file(&stem.with_extension(extension)).await)?;
    }
    Ok(())
}
