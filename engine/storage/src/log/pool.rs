//! A shard's pool of deleted segment files, which new segments overwrite. A write to blocks that were written before changes no file
//! system metadata, so it is much cheaper to make durable. The pool is in the shard's home directory, and serves only the logs there.
//!
//! A file is never reachable under the names of two segments: its old name is durably gone before it can be taken. Its name in the pool
//! may survive a crash, so files that startup finds there are only ever unlinked.

use millrace_base::injected_bug::InjectedBug;
use millrace_rt::{self as rt, Mono, Notified, Notify};
use millrace_types::limits::{POOLED_FILE_BYTES_MIN, POOLED_FILES_MAX};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Below each data directory, shared by the shards whose home that is.
const POOL_DIR: &str = "pool";
const EXTENSION: &str = ".pooled";
/// A file is not used for a segment that is smaller by more than this factor.
const OVERSIZE_FACTOR_MAX: u64 = 2;

/// A file in the pool's directory.
pub(super) struct PooledFile {
    path: PathBuf,
    bytes: u64,
    since: Mono,
}

/// Names files `g<generation>-s<shard>-<number>.pooled`.
struct Location {
    dir: PathBuf,
    generation_prefix: String,
    shard: usize,
}

/// Accepts no files until it has a location and a capacity.
#[derive(Default)]
pub struct SegmentPool {
    location: OnceCell<Location>,
    capacity_bytes: Cell<u64>,
    /// Files that can be taken, oldest first.
    available: RefCell<VecDeque<PooledFile>>,
    /// Files that wait to be unlinked.
    evicted: RefCell<VecDeque<PooledFile>>,
    /// The size of the available and the evicted files, and of those that are being unlinked.
    bytes: Cell<u64>,
    next_number: Cell<u64>,
    recycled_segments: Cell<u64>,
    changed: Notify,
}

impl SegmentPool {
    /// Sets the location, once recovery has ended.
    pub fn open(&self, data_dir: &Path, generation: u64, shard: usize) {
        let location = Location {
            dir: data_dir.join(POOL_DIR),
            generation_prefix: format!("g{generation}-"),
            shard,
        };
        assert!(
            self.location.set(location).is_ok(),
            "the pool is already open"
        );
    }

    /// Disk space that the pool takes.
    pub fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    pub fn has_file_up_to(&self, bytes_max: u64) -> bool {
        self.available
            .borrow()
            .iter()
            .any(|file| file.bytes <= bytes_max)
    }

    /// The number of files that were taken since startup.
    pub fn recycled_segments(&self) -> u64 {
        self.recycled_segments.get()
    }

    /// Completes when a file is added or evicted.
    pub fn changed(&self) -> Notified {
        self.changed.notified()
    }

    /// Renames the file of at most `bytes_max` whose size is closest to `segment_bytes` to `to`, replacing any file of that name. Returns
    /// when the file entered the pool; `None` if there is no suitable file. The caller must flush the directory of `to` before it relies
    /// on the file.
    pub async fn take(&self, to: &Path, segment_bytes: u64, bytes_max: u64) -> Option<Mono> {
        let file = self.remove_best_fit(segment_bytes, bytes_max)?;
        let moved = async {
            // Records without timestamps age from the modification time, which an overwrite does not make durable.
            rt::fs::set_modified_ms(&file.path, rt::wall_ms()).await?;
            rt::fs::rename(&file.path, to).await
        };
        if let Err(error) = moved.await {
            tracing::warn!(file = %file.path.display(), to = %to.display(), %error, "cannot recycle a segment file");
            self.evict([file]);
            return None;
        }
        self.bytes.set(self.bytes.get() - file.bytes);
        self.recycled_segments.set(self.recycled_segments.get() + 1);
        Some(file.since)
    }

    fn remove_best_fit(&self, segment_bytes: u64, bytes_max: u64) -> Option<PooledFile> {
        let bytes_max = bytes_max.min(segment_bytes.saturating_mul(OVERSIZE_FACTOR_MAX));
        let mut available = self.available.borrow_mut();
        let (best, _) = available
            .iter()
            .enumerate()
            .filter(|(_, file)| file.bytes <= bytes_max)
            .min_by_key(|(_, file)| file.bytes.abs_diff(segment_bytes))?;
        available.remove(best)
    }

    fn accepts(&self, bytes: u64) -> bool {
        let files = self.available.borrow().len() + self.evicted.borrow().len();
        bytes >= POOLED_FILE_BYTES_MIN
            && files < POOLED_FILES_MAX
            && self.bytes.get() + bytes <= self.capacity_bytes.get()
    }

    /// Moves the log file of a deleted segment of `bytes` into the pool's directory, if the pool has room. The result must be passed to
    /// [`SegmentPool::admit`].
    pub(super) async fn move_in(&self, from: &Path, bytes: u64) -> Option<PooledFile> {
        let location = self.location.get().filter(|_| self.accepts(bytes))?;
        let number = self.next_number.replace(self.next_number.get() + 1);
        let (prefix, shard) = (&location.generation_prefix, location.shard);
        let path = location
            .dir
            .join(format!("{prefix}s{shard}-{number}{EXTENSION}"));
        let moved = async {
            rt::fs::create_dir_all(&location.dir).await?;
            rt::fs::rename(from, &path).await
        };
        if let Err(error) = moved.await {
            // A partition directory may be a link to another file system.
            if error.kind() != io::ErrorKind::CrossesDevices {
                tracing::warn!(file = %from.display(), %error, "cannot move a deleted segment to the pool; removing it");
            }
            return None;
        }
        let since = rt::now();
        Some(PooledFile { path, bytes, since })
    }

    /// Makes a file that was moved out of `old_dir` available, or evicts it if it is unsuitable.
    pub(super) async fn admit(&self, mut file: PooledFile, old_dir: &Path) {
        let is_reusable = file.prepare(old_dir).await.unwrap_or_else(|error| {
            tracing::warn!(file = %file.path.display(), %error, "cannot prepare a segment file for reuse; removing it");
            false
        });
        let is_admitted = is_reusable && self.accepts(file.bytes);
        self.bytes.set(self.bytes.get() + file.bytes);
        if is_admitted {
            self.available.borrow_mut().push_back(file);
            self.changed.notify_all();
        } else {
            self.evict([file]);
        }
    }

    fn evict(&self, files: impl IntoIterator<Item = PooledFile>) {
        self.evicted.borrow_mut().extend(files);
        self.changed.notify_all();
    }

    /// Evicts every available file.
    pub fn evict_all(&self) {
        let available = self.available.take();
        if !available.is_empty() {
            self.evict(available);
        }
    }

    /// Forgets all files without unlinking them, and accepts no more. For a pool whose disk has failed.
    pub fn abandon(&self) {
        self.capacity_bytes.set(0);
        let files = self.available.take().into_iter().chain(self.evicted.take());
        let bytes: u64 = files.map(|file| file.bytes).sum();
        self.bytes.set(self.bytes.get() - bytes);
    }

    /// Limits the size of the pool. A pool that exceeds the limit is emptied.
    pub fn set_capacity(&self, bytes: u64) {
        self.capacity_bytes.set(bytes);
        if self.bytes.get() > bytes {
            self.evict_all();
        }
    }

    /// Evicts the files that have been unused for `lifetime`. Returns when the next one expires.
    pub fn evict_expired(&self, lifetime: Duration) -> Option<Mono> {
        let now = rt::now();
        let mut available = self.available.borrow_mut();
        let expired = available.partition_point(|file| file.since + lifetime <= now);
        if expired > 0 {
            self.evict(available.drain(..expired));
        }
        available.front().map(|file| file.since + lifetime)
    }

    /// Evicts the files that any shard of an earlier generation left behind.
    pub async fn evict_leftovers(&self) -> io::Result<()> {
        let location = self.location.get().expect("the pool is open");
        let entries = rt::fs::list_if_exists(&location.dir).await?;
        for entry in entries {
            if entry.name.ends_with(EXTENSION)
                && !entry.name.starts_with(&location.generation_prefix)
            {
                self.bytes.set(self.bytes.get() + entry.len);
                self.evict([PooledFile {
                    path: location.dir.join(&entry.name),
                    bytes: entry.len,
                    since: rt::now(),
                }]);
            }
        }
        Ok(())
    }

    pub fn has_evicted(&self) -> bool {
        !self.evicted.borrow().is_empty()
    }

    /// Unlinks one evicted file, and returns its size. A file that cannot be unlinked is left to the next startup.
    pub async fn unlink_evicted(&self) -> Option<u64> {
        let file = self.evicted.borrow_mut().pop_front()?;
        match rt::fs::remove_file(&file.path).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(file = %file.path.display(), %error, "cannot remove a pooled segment file");
            }
            Ok(()) | Err(_) => {}
        }
        self.bytes.set(self.bytes.get() - file.bytes);
        Some(file.bytes)
    }
}

impl PooledFile {
    /// Reads the size of the file and makes the removal of its old name durable. Returns false if the file must not be overwritten.
    async fn prepare(&mut self, old_dir: &Path) -> io::Result<bool> {
        // Links are counted after the rename, when a backup can no longer add one under the segment's name.
        let stat = rt::fs::stat(&self.path).await?;
        self.bytes = stat.len;
        if stat.links > 1 {
            return Ok(false);
        }
        if !InjectedBug::PooledFileKeepsOldName.is_active() {
            rt::fs::sync_dir(old_dir).await?;
        }
        Ok(true)
    }
}
