//! Copies a log's written-back bytes to another data directory, and verifies their checksums on the way.
//!
//! Journal-only batches are not copied: writeback puts them into the new directory after the switch. The log must not be compacted during
//! the copy. A truncation or reset restarts the copy.

use super::{FUTURE_SUFFIX, MoveError, PLACEMENT_FILE, moved_dir, read_placement, remove_dir};
use crate::log::aborted::ABORTED_DIR;
use crate::log::directory::{METADATA_FILE, partition_metadata, with_suffix};
use crate::log::index::{base_of_log, segment_stem};
use crate::log::segment::{SegmentFiles, remove_files};
use crate::log::{PartitionLog, Segment};
use millrace_base::injected_bug::InjectedBug;
use millrace_base::unreadable::read_file;
use millrace_rt::fs::unless_missing;
use millrace_rt::{self as rt, DirectBuf, File, OpenOptions};
use millrace_types::Offset;
use millrace_types::limits::{BLOCK_BYTES, IO_BYTES_MAX};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

const BLOCK: u64 = BLOCK_BYTES as u64;
/// The files of a segment other than its log file.
const AUXILIARY_EXTENSIONS: [&str; 3] = ["sum", "index", "timeindex"];
/// Copying and flushing those files takes about as long as this many bytes of a log file.
const AUXILIARY_COST_BYTES: u64 = IO_BYTES_MAX as u64;

/// How much of a log has been copied.
#[derive(Clone, Copy, Default, Debug)]
pub struct CopyProgress {
    pub bytes: u64,
    /// The end of the last segment that was copied entirely.
    pub end: Option<Offset>,
}

#[derive(Clone, Copy, Default)]
struct CopiedSegment {
    /// The length of the log file, which consists of whole blocks until the copy is complete.
    bytes: u64,
    is_complete: bool,
}

/// The copy of a log in another data directory: Kafka's *future replica*.
pub struct FutureLog<'a> {
    pub(super) log: &'a PartitionLog,
    pub(super) dir: PathBuf,
    /// The log's directory after the move.
    pub(super) destination: PathBuf,
    /// The log's version for which `copied` is valid.
    swap_version: u64,
    /// Has every segment that may have files in `dir`.
    copied: BTreeMap<Offset, CopiedSegment>,
    /// The names of the files of aborted transactions that were copied.
    copied_aborted: BTreeSet<String>,
    progress: &'a Cell<CopyProgress>,
}

impl<'a> FutureLog<'a> {
    pub fn new(
        log: &'a PartitionLog,
        data_dir: &Path,
        progress: &'a Cell<CopyProgress>,
    ) -> FutureLog<'a> {
        let destination = data_dir.join("topics").join(log.name());
        FutureLog {
            log,
            dir: with_suffix(&destination, log.id.topic, FUTURE_SUFFIX),
            destination,
            swap_version: log.swaps.version(),
            copied: BTreeMap::new(),
            copied_aborted: BTreeSet::new(),
            progress,
        }
    }

    /// Creates the directory of the copy, and removes the remains of earlier moves whose cleanup failed.
    pub async fn create(&self) -> Result<(), MoveError> {
        let moved = moved_dir(&self.log.dir.path(), self.log.id.topic);
        remove_dir(&moved).await.map_err(MoveError::Source)?;
        self.remove().await.map_err(MoveError::Destination)?;
        rt::fs::create_dir_all(&self.dir)
            .await
            .map_err(MoveError::Destination)
    }

    /// Removes the copy, unless the log has switched to it.
    pub async fn remove(&self) -> io::Result<()> {
        remove_dir(&self.dir).await
    }

    /// The work that [`FutureLog::copy_settled`] would do now, in bytes.
    pub fn pending_bytes(&self) -> u64 {
        if self.swap_version != self.log.swaps.version() {
            return u64::MAX;
        }
        let pending = |segment: &Segment| {
            let copied = self.copied_of(segment.base);
            let is_due = segment.finalized && segment.disk_bytes > 0 && !copied.is_complete;
            let settled = segment.disk_bytes / BLOCK * BLOCK;
            settled.saturating_sub(copied.bytes) + u64::from(is_due) * AUXILIARY_COST_BYTES
        };
        let state = self.log.state.borrow();
        state.segments.iter().map(pending).sum()
    }

    /// Copies and flushes the bytes that writeback will not change. Awaits `pace` with the size of each read; `pace` returns the size
    /// that it allows, in whole blocks. The caller does not hold `files_lock`.
    pub async fn copy_settled(
        &mut self,
        pace: &impl AsyncFn(usize) -> Result<usize, MoveError>,
    ) -> Result<(), MoveError> {
        for base in self.begin_round().await? {
            match self.copy_segment(base, false, pace).await {
                Err(MoveError::Source(error)) => {
                    // A truncation changes the files before it changes the version.
                    let _files_guard = self.log.files_lock.acquire(1).await;
                    if self.is_current(base) {
                        self.log.corruption().on_read_error(base, &error);
                        return Err(MoveError::Source(error));
                    }
                }
                copied => copied?,
            }
            rt::yield_if_needed().await;
        }
        self.copy_aborted().await
    }

    /// Completes and flushes the copy. The caller holds `files_lock` from here until the switch.
    pub async fn copy_rest(&mut self) -> Result<(), MoveError> {
        let log = self.log;
        // Recovery looks for referenced bytes on the journal's disk, and the copy omits those that are not written back.
        log.release_references(Offset::MAX)
            .await
            .map_err(|error| MoveError::Impossible(error.to_string()))?;
        // The commit renames the source, so even an empty log needs a directory.
        log.claim_directory().await.map_err(MoveError::Source)?;
        let unthrottled = async |bytes: usize| Ok::<usize, MoveError>(bytes);
        let is_last_round = !InjectedBug::MoveSkipsLastCopy.is_active();
        for base in self.begin_round().await? {
            let copied = self.copy_segment(base, is_last_round, &unthrottled).await;
            if let Err(MoveError::Source(error)) = &copied {
                log.corruption().on_read_error(base, error);
            }
            copied?;
        }
        self.copy_aborted().await?;
        let placement = read_placement(&log.dir.path()).await;
        if let Some(placement) = placement.map_err(MoveError::Source)? {
            let written = rt::fs::write_atomic(&self.dir.join(PLACEMENT_FILE), &placement).await;
            written.map_err(MoveError::Destination)?;
        }
        // Written last, as it marks the copy as complete. This also flushes the names of all other files.
        let identity = partition_metadata(log.id.topic);
        let written = rt::fs::write_atomic(&self.dir.join(METADATA_FILE), &identity).await;
        written.map_err(MoveError::Destination)
    }

    /// Whether the source has segments that a reset has discarded. They are not copied, but the latest checkpoint may still list them.
    pub async fn omits_discarded_segments(&self) -> Result<bool, MoveError> {
        let entries = rt::fs::list_dir(&self.log.dir.path()).await;
        let entries = unless_missing(entries)
            .map_err(MoveError::Source)?
            .unwrap_or_default();
        let (segments, dropped) = (self.log.segments(), &self.log.dropped_segments);
        let mut bases = entries.iter().filter_map(|entry| base_of_log(&entry.name));
        Ok(bases.any(|base| !segments.contains(base) && !dropped.contains(base)))
    }

    /// Copies the new files of aborted transactions, including those that only the latest checkpoint still lists.
    async fn copy_aborted(&mut self) -> Result<(), MoveError> {
        let (from, to) = (self.log.dir.join(ABORTED_DIR), self.dir.join(ABORTED_DIR));
        let entries = unless_missing(rt::fs::list_dir(&from).await);
        for entry in entries.map_err(MoveError::Source)?.unwrap_or_default() {
            if entry.name.ends_with(".tmp") || self.copied_aborted.contains(&entry.name) {
                continue;
            }
            let read = unless_missing(read_file(&from.join(&entry.name), entry.len).await);
            let Some(content) = read.map_err(MoveError::Source)? else {
                continue;
            };
            let created = rt::fs::create_dir_all(&to).await;
            created.map_err(MoveError::Destination)?;
            let written = rt::fs::write_atomic_owned(&to.join(&entry.name), content).await;
            written.map_err(MoveError::Destination)?;
            self.copied_aborted.insert(entry.name);
        }
        Ok(())
    }

    fn copied_of(&self, base: Offset) -> CopiedSegment {
        self.copied.get(&base).copied().unwrap_or_default()
    }

    /// Whether the bytes that were copied of a segment are still part of the log.
    fn is_current(&self, base: Offset) -> bool {
        self.swap_version == self.log.swaps.version()
            && !self.log.status.is_deleted()
            && self.log.segments().contains(base)
    }

    /// Removes the copies that are no longer current, and returns the segments that have bytes on disk.
    async fn begin_round(&mut self) -> Result<Vec<Offset>, MoveError> {
        let bases = self.copied.keys().copied();
        let stale: Vec<Offset> = bases.filter(|base| !self.is_current(*base)).collect();
        if self.swap_version != self.log.swaps.version() {
            self.swap_version = self.log.swaps.version();
            self.progress.set(CopyProgress::default());
        }
        for base in stale {
            remove_files(&self.dir, base)
                .await
                .map_err(MoveError::Destination)?;
            self.copied.remove(&base);
        }
        let bytes = self.copied.values().map(|copied| copied.bytes).sum();
        self.progress
            .update(|progress| CopyProgress { bytes, ..progress });
        let state = self.log.state.borrow();
        let on_disk = state.segments.iter().filter(|s| s.disk_bytes > 0);
        Ok(on_disk.map(|s| s.base).collect())
    }

    /// Continues the copy of a segment. The last block and the auxiliary files can change until the segment is finalized, so they are
    /// left to the last round.
    async fn copy_segment(
        &mut self,
        base: Offset,
        is_last_round: bool,
        pace: &impl AsyncFn(usize) -> Result<usize, MoveError>,
    ) -> Result<(), MoveError> {
        let (log, copied) = (self.log, self.copied_of(base));
        if copied.is_complete || !self.is_current(base) {
            return Ok(());
        }
        let (completes, disk_bytes, next_offset, checksums, carried) = {
            let state = log.state.borrow();
            let segment = state.segments.get(base).expect("the segment is current");
            (
                segment.finalized || is_last_round,
                segment.disk_bytes,
                segment.next_offset,
                segment.checksums.clone(),
                // A failed writeback may have torn the last block.
                segment.carry_over.clone().filter(|_| is_last_round),
            )
        };
        let end = if completes && carried.is_none() {
            disk_bytes
        } else {
            disk_bytes / BLOCK * BLOCK
        };
        if !completes && end <= copied.bytes {
            return Ok(());
        }
        // A handle of its own verifies the checksums with which the log will open the copy.
        let source_dir = log.dir.path();
        let open = SegmentFiles::open_lazily(&source_dir, base, disk_bytes, &checksums, false);
        let source = log.deletions.open_files().track(log.id, base, open).await;
        let source = source.map_err(MoveError::Source)?;
        self.copied.insert(base, copied);
        let path = self.dir.join(segment_stem(base)).with_extension("log");
        let file = create_file(&path).await?;
        let mut position = copied.bytes;
        while position < end {
            let left = (end - position).next_multiple_of(BLOCK);
            let len = pace(left.min(IO_BYTES_MAX as u64) as usize).await?;
            if !self.is_current(base) {
                return Ok(());
            }
            let read = source
                .read(position, len)
                .await
                .map_err(MoveError::Source)?;
            let bytes = read.len() as u64;
            if read.len() < len && position + bytes < end {
                let reason = format!("{}: ends before byte {end}", source.log_path().display());
                return Err(MoveError::Source(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    reason,
                )));
            }
            write_padded(&file, position, &read).await?;
            position += bytes;
            self.progress.update(|progress| CopyProgress {
                bytes: progress.bytes + bytes,
                ..progress
            });
        }
        if let Some(carried) = carried {
            write_padded(&file, carried.block_position, &carried.bytes).await?;
        }
        if completes {
            trim_padding(&file, position).await?;
            // Records without timestamps age from the modification time.
            let modified_ms = rt::fs::modified_ms(&source.log_path()).await;
            let modified_ms = modified_ms.map_err(MoveError::Source)?;
            rt::fs::set_modified_ms(&path, modified_ms)
                .await
                .map_err(MoveError::Destination)?;
            for extension in AUXILIARY_EXTENSIONS {
                let from = source.log_path().with_extension(extension);
                copy_file(&from, &path.with_extension(extension)).await?;
            }
            self.progress.update(|progress| CopyProgress {
                end: Some(next_offset),
                ..progress
            });
        }
        flush(&file).await?;
        let copied = CopiedSegment {
            bytes: position,
            is_complete: completes,
        };
        self.copied.insert(base, copied);
        Ok(())
    }
}

/// Copies and flushes a file, if it exists.
async fn copy_file(from: &Path, to: &Path) -> Result<(), MoveError> {
    let source = File::open(from, OpenOptions::new().read(true)).await;
    let Some(source) = unless_missing(source).map_err(MoveError::Source)? else {
        return Ok(());
    };
    let size = source.size().await.map_err(MoveError::Source)?;
    let file = create_file(to).await?;
    for position in (0..size).step_by(IO_BYTES_MAX) {
        let len = (size - position)
            .next_multiple_of(BLOCK)
            .min(IO_BYTES_MAX as u64);
        let read = source
            .read_at(position, len as usize)
            .await
            .map_err(MoveError::Source)?;
        if read.is_empty() {
            return Err(MoveError::Source(io::ErrorKind::UnexpectedEof.into()));
        }
        write_padded(&file, position, &read).await?;
    }
    trim_padding(&file, size).await?;
    flush(&file).await
}

async fn create_file(path: &Path) -> Result<File, MoveError> {
    let options = OpenOptions::new().write(true).create(true);
    File::open(path, options)
        .await
        .map_err(MoveError::Destination)
}

async fn write_padded(file: &File, position: u64, bytes: &[u8]) -> Result<(), MoveError> {
    let buf = DirectBuf::padded(bytes);
    file.write_at(Rc::new(buf), position)
        .await
        .map_err(MoveError::Destination)
}

async fn trim_padding(file: &File, size: u64) -> Result<(), MoveError> {
    if size.is_multiple_of(BLOCK) {
        return Ok(());
    }
    file.truncate(size).await.map_err(MoveError::Destination)
}

async fn flush(file: &File) -> Result<(), MoveError> {
    if InjectedBug::MoveNotFlushed.is_active() {
        return Ok(());
    }
    file.sync().await.map_err(MoveError::Destination)
}
