//! I/O on the metadata file: creation, atomic replacement and appends.
//!
//! The file stays open, so an append needs no new file descriptor. The tail advances only after a write is flushed, so the next write
//! overwrites a failed one.

use super::error::MetaError;
use super::format::{self, Recovered, Tail};
use super::limits;
use super::member::MetaSnapshot;
use super::snapshot;
use millrace_base::unreadable::read_file_with_bad_sector;
use millrace_rt::{self as rt, DirectBuf, File, OpenOptions, ResourceShortage};
use millrace_types::limits::{COMMIT_SYNCED_BYTES_MAX, IO_BYTES_MAX};
use millrace_types::node_id::NodeId;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Growth of the log after which a failed compaction is retried.
const COMPACTION_RETRY_BYTES: u64 = 1 << 20;

/// Disk space reserved beyond the end of the log. More is reserved once half of it is used.
const RESERVED_BYTES: u64 = 1 << 20;

/// A failed operation on the metadata file or its directory.
#[derive(Debug)]
pub struct MetaFileError {
    what: String,
    cause: io::Error,
}

impl MetaFileError {
    /// The resource shortage that caused the error, if any. A read-only disk counts, because consumers can still be served; the first write
    /// of records to it ends the process.
    pub fn shortage(&self) -> Option<ResourceShortage> {
        match self.cause.raw_os_error() {
            Some(libc::EROFS) => Some(ResourceShortage::WriteAccess),
            _ => ResourceShortage::of(&self.cause),
        }
    }
}

impl From<MetaFileError> for MetaError {
    fn from(error: MetaFileError) -> MetaError {
        MetaError::Io {
            what: error.what,
            cause: error.cause.to_string(),
        }
    }
}

/// Adds the file's path to an I/O error.
pub fn with_path<T>(what: &str, path: &Path, result: io::Result<T>) -> Result<T, MetaFileError> {
    result.map_err(|cause| MetaFileError {
        what: format!("cannot {what} {}", path.display()),
        cause,
    })
}

/// An open file, and the position of its next batch.
struct OpenLog {
    file: File,
    tail: Tail,
    /// Whether the file's directory entry is durable.
    is_dir_entry_durable: bool,
    /// The preallocated length, up to which writes succeed even on a full disk.
    reserved_bytes: u64,
}

/// This node's metadata file.
pub struct MetaLogFile {
    dir: PathBuf,
    path: PathBuf,
    /// `None` until the first write.
    open: Option<OpenLog>,
    /// The log size below which no compaction is tried.
    compact_from: u64,
}

impl MetaLogFile {
    pub fn new(dir: &Path) -> MetaLogFile {
        MetaLogFile {
            dir: dir.to_owned(),
            path: dir.join("metadata"),
            open: None,
            compact_from: 0,
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn name(&self) -> String {
        self.path.display().to_string()
    }

    pub async fn exists(&self) -> Result<bool, MetaFileError> {
        with_path("check for", &self.path, rt::fs::exists(&self.path).await)
    }

    /// Free space on the disk of the file.
    pub async fn free_bytes(&self) -> Result<u64, MetaFileError> {
        let space = rt::fs::space(&self.path).await;
        Ok(with_path("read the free space of", &self.path, space)?.free)
    }

    /// Reads the file. Anything after the last complete batch was never acknowledged.
    pub async fn read(&self, node_id: NodeId) -> Result<(Recovered, Vec<u8>), MetaError> {
        let read = read_file_with_bad_sector(&self.path, limits::FILE_BYTES_MAX).await;
        let (bytes, bad_sector) = with_path("read", &self.path, read)?;
        let recovered = format::recover(&bytes, &self.name(), node_id)?;
        format::check_bad_sector(&self.name(), recovered.tail.len, bad_sector)?;
        Ok((recovered, bytes))
    }

    /// Replaces the file with a snapshot, atomically. After an error the old file is still in place.
    pub async fn replace(&mut self, replacement: MetaSnapshot) -> Result<(), MetaFileError> {
        let log_id = rt::random_u64();
        // Encoding may produce megabytes of JSON, so it runs off the shard's thread.
        let (bytes, tail) = rt::blocking(move || {
            let MetaSnapshot {
                metadata,
                hard_state,
                image,
            } = replacement;
            let text = snapshot::encode(&image);
            format::encode_file(image.node_id, log_id, &metadata, &hard_state, &text)
        })
        .await;
        self.replace_with(&bytes, tail).await
    }

    /// Replaces the file with `bytes`, which end at `tail`.
    pub async fn replace_with(&mut self, bytes: &[u8], tail: Tail) -> Result<(), MetaFileError> {
        assert_eq!(bytes.len() as u64, tail.len, "a file ends with its log");
        let new = self.path.with_extension("tmp");
        let file = with_path("write", &new, write_new(&new, bytes).await)?;
        let renamed = rt::fs::rename(&new, &self.path).await;
        with_path("replace", &self.path, renamed)?;
        self.open = Some(OpenLog {
            file,
            tail,
            is_dir_entry_durable: false,
            reserved_bytes: 0,
        });
        self.compact_from = 0;
        self.preallocate().await;
        Ok(())
    }

    /// Flushes the directory entry of a new file, which must precede any append.
    pub async fn sync_dir_entry(&mut self) -> Result<(), MetaFileError> {
        let open = self.open.as_mut().expect("the file is open");
        if !open.is_dir_entry_durable {
            with_path("flush", &self.dir, rt::fs::sync_dir(&self.dir).await)?;
            open.is_dir_entry_durable = true;
        }
        Ok(())
    }

    /// Appends and flushes a batch of records. After an error, retry with the same records: the file may hold a part of them.
    pub async fn append(&mut self, records: &[u8]) -> Result<(), MetaFileError> {
        self.sync_dir_entry().await?;
        let open = self.open.as_mut().expect("the file is open");
        let (bytes, next) = open.tail.batch(records);
        let written = write(&open.file, &bytes, open.tail.len).await;
        with_path("write", &self.path, written)?;
        open.tail = next;
        Ok(())
    }

    /// Preallocates space for the next batches, so that a command that frees space can be written to a full disk.
    pub async fn preallocate(&mut self) {
        let Some(open) = &mut self.open else { return };
        if open.reserved_bytes >= open.tail.len + RESERVED_BYTES / 2 {
            return;
        }
        let target_len = open.tail.len + RESERVED_BYTES;
        match open.file.reserve(target_len).await {
            Ok(()) => open.reserved_bytes = target_len,
            // Without preallocation, writes simply fail once the disk is full.
            Err(error) => {
                tracing::debug!(%error, "failed to preallocate space for the metadata log")
            }
        }
    }

    fn log_bytes(&self) -> u64 {
        self.open.as_ref().map_or(0, |open| open.tail.log_bytes())
    }

    pub fn compaction_due(&self) -> bool {
        let snapshot = self.open.as_ref().map_or(0, |open| open.tail.log_start);
        let log = self.log_bytes();
        let long = log > limits::COMPACT_LOG_BYTES.max(snapshot);
        self.must_compact() || long && log >= self.compact_from
    }

    /// Whether the log is so long that a failed compaction is retried instead of postponed.
    pub fn must_compact(&self) -> bool {
        self.log_bytes() > limits::LOG_BYTES_MAX
    }

    /// Postpones a compaction that failed: the log may grow meanwhile.
    pub fn postpone_compaction(&mut self) {
        self.compact_from = self.log_bytes() + COMPACTION_RETRY_BYTES;
    }
}

/// Writes a durable file, overwriting the remains of an earlier attempt.
async fn write_new(path: &Path, bytes: &[u8]) -> io::Result<File> {
    let options = OpenOptions::new().read(true).write(true).create(true);
    let file = File::open(path, options).await?;
    file.truncate(0).await?;
    write(&file, bytes, 0).await?;
    Ok(file)
}

/// Writes whole blocks and flushes them.
async fn write(file: &File, bytes: &[u8], at: u64) -> io::Result<()> {
    let direct = |part: &[u8]| {
        let mut buf = DirectBuf::with_len(part.len());
        buf.copy_from_slice(part);
        Rc::new(buf)
    };
    if bytes.len() <= COMMIT_SYNCED_BYTES_MAX {
        return file.write_synced(direct(bytes), at).await;
    }
    for (part, at) in bytes.chunks(IO_BYTES_MAX).zip((at..).step_by(IO_BYTES_MAX)) {
        file.write_at(direct(part), at).await?;
    }
    file.sync().await
}
