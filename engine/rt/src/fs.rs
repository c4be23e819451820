//! Operations on small files and directories.
//!
//! An operation that is documented as durable has flushed its data and directory entries by the time it completes.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::dispatch::sim_or_real;
use super::real;
use super::real::pool::Disk;

/// One entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirEntry {
    /// Name inside the directory; bytes that are not UTF-8 appear as U+FFFD.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Length in bytes; 0 for a directory.
    pub len: u64,
}

/// The attributes of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stat {
    /// Length in bytes.
    pub len: u64,
    /// Number of hard links.
    pub links: u64,
}

/// Size of a file system in bytes, capped by the [`Quota`] that applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    pub total: u64,
    /// Bytes that an ordinary user may still allocate.
    pub free: u64,
    /// Identifies the file system.
    pub device: u64,
}

impl Space {
    /// The assumed size and free space of a file system that reports neither, such as ramfs and some FUSE file systems.
    pub const UNKNOWN_BYTES: u64 = (1 << 40) - 1;
}

/// A limit on the disk space of this user, its group, or a btrfs subvolume; in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    pub limit: u64,
    pub free: u64,
}

/// Runs the simulated operation, or the real one on a thread of the disk that holds the first argument.
macro_rules! dispatch {
    (|$fs:ident| $sim:expr, |$path:ident $(, $arg:ident)*| $real:expr) => {
        sim_or_real!(
            |core| {
                let $fs = super::sim::SimFs::new(core);
                $sim
            },
            {
                let disk = Disk::of($path);
                let $path = $path.to_owned();
                $(let $arg = $arg.to_owned();)*
                disk.general.run(move || $real).await
            }
        )
    };
}

/// Gives each directory its own threads on this executor, so that a disk that hangs delays only the operations below its directory.
/// Paths are compared by name, and need not exist. Files that are already open are not affected.
pub fn isolate_disks(dirs: &[&Path]) {
    sim_or_real!(|_core| (), real::isolate_disks(dirs))
}

/// Runs `job` for each series of consecutive items on one disk, on a thread of that disk.
async fn by_disk<I: Clone + Send + 'static, T: Send + 'static>(
    items: &[I],
    path: fn(&I) -> &PathBuf,
    job: impl Fn(&[I]) -> T + Copy + Send + 'static,
) -> Vec<T> {
    let mut results = Vec::new();
    for series in items.chunk_by(|a, b| Rc::ptr_eq(&Disk::of(path(a)), &Disk::of(path(b)))) {
        let owned = series.to_vec();
        results.push(real::on_disk(path(&series[0]), move || job(&owned)).await);
    }
    results
}

/// Creates `path` and its missing parents, durably.
pub async fn create_dir_all(path: &Path) -> io::Result<()> {
    dispatch!(|sim| sim.create_dir_all(path).await, |path| {
        real::fs::create_dir_all(&path)
    })
}

/// Reads a whole file.
///
/// # Errors
/// `FileTooLarge` if it is longer than `max` bytes.
pub async fn read(path: &Path, max: u64) -> io::Result<Vec<u8>> {
    dispatch!(|sim| sim.read(path, max).await, |path| {
        real::fs::read(&path, max)
    })
}

/// Reads the first `len` bytes of each file, or all of a shorter one. Much cheaper for many files than reading them one
/// by one.
pub async fn read_beginnings(paths: &[PathBuf], len: usize) -> Vec<io::Result<Vec<u8>>> {
    sim_or_real!(
        |core| super::sim::SimFs::new(core)
            .read_beginnings(paths, len)
            .await,
        {
            let read = by_disk(
                paths,
                |path| path,
                move |paths| real::fs::read_beginnings(paths, len),
            );
            read.await.into_iter().flatten().collect()
        }
    )
}

/// Replaces the content of `path`, durably and atomically: after a crash it is the old or the new one. Writes
/// `<name>.tmp` in the same directory first, so there must be only one writer at a time, and a crash may leave that
/// file.
pub async fn write_atomic(path: &Path, content: &[u8]) -> io::Result<()> {
    dispatch!(
        |sim| sim.write_atomic(path, content).await,
        |path, content| { real::fs::write_atomic(&path, &content) }
    )
}

/// Like [`write_atomic`], without copying `content`.
pub async fn write_atomic_owned(path: &Path, content: Vec<u8>) -> io::Result<()> {
    dispatch!(|sim| sim.write_atomic(path, &content).await, |path| {
        real::fs::write_atomic(&path, &content)
    })
}

/// Creates the files that are missing, with their missing parents, and returns for each whether it did. Not durable:
/// after a crash before a [`sync_file_system`], any part of them may exist.
pub async fn create_missing(files: &[(PathBuf, Vec<u8>)]) -> io::Result<Vec<bool>> {
    sim_or_real!(
        |core| super::sim::SimFs::new(core).create_missing(files).await,
        {
            let created = by_disk(files, |(path, _)| path, real::fs::create_missing).await;
            Ok(created
                .into_iter()
                .collect::<io::Result<Vec<_>>>()?
                .concat())
        }
    )
}

/// Renames; durable after [`sync_dir`] of both directories.
pub async fn rename(from: &Path, to: &Path) -> io::Result<()> {
    dispatch!(|sim| sim.rename(from, to).await, |from, to| {
        std::fs::rename(from, to)
    })
}

/// Removes a file; durable after [`sync_dir`].
pub async fn remove_file(path: &Path) -> io::Result<()> {
    dispatch!(|sim| sim.remove_file(path).await, |path| {
        std::fs::remove_file(path)
    })
}

/// Removes a directory and everything in it; durable after [`sync_dir`] of its parent.
pub async fn remove_dir_all(path: &Path) -> io::Result<()> {
    dispatch!(|sim| sim.remove_dir_all(path).await, |path| {
        std::fs::remove_dir_all(path)
    })
}

/// The entries of a directory, sorted by name.
pub async fn list_dir(path: &Path) -> io::Result<Vec<DirEntry>> {
    dispatch!(|sim| sim.list_dir(path).await, |path| {
        real::fs::list_dir(&path)
    })
}

/// Like [`list_dir`], with no entries for a missing directory.
pub async fn list_if_exists(path: &Path) -> io::Result<Vec<DirEntry>> {
    Ok(unless_missing(list_dir(path).await)?.unwrap_or_default())
}

/// Turns the error for a missing file or directory into `None`.
pub fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Whether something has this name.
pub async fn exists(path: &Path) -> io::Result<bool> {
    dispatch!(|sim| sim.exists(path).await, |path| path.try_exists())
}

/// The attributes of a file. Does not follow a symbolic link.
pub async fn stat(path: &Path) -> io::Result<Stat> {
    dispatch!(|sim| sim.stat(path).await, |path| real::fs::stat(&path))
}

/// The time of the last change of a file's content, in milliseconds since 1970 by the wall clock.
pub async fn modified_ms(path: &Path) -> io::Result<i64> {
    dispatch!(|sim| sim.modified_ms(path).await, |path| {
        real::fs::modified_ms(&path)
    })
}

/// Sets the time that [`modified_ms`] returns, until the content changes again.
pub async fn set_modified_ms(path: &Path, ms: i64) -> io::Result<()> {
    dispatch!(|sim| sim.set_modified_ms(path, ms).await, |path| {
        real::fs::set_modified_ms(&path, ms)
    })
}

/// Makes the entries of a directory durable: files created in it, renamed into or out of it, removed from it.
pub async fn sync_dir(path: &Path) -> io::Result<()> {
    dispatch!(|sim| sim.sync_dir(path).await, |path| {
        real::fs::sync_dir(&path)
    })
}

/// Makes everything durable that was written to the file system of `path` before this call, names included. Cheaper
/// than syncing many files one by one, but it also waits for the unwritten bytes of other processes. Some file systems
/// (xfs) do not flush the device's cache for blocks that were only overwritten: sync one file afterwards.
pub async fn sync_file_system(path: &Path) -> io::Result<()> {
    dispatch!(|sim| sim.sync_file_system(path).await, |path| {
        real::fs::sync_file_system(&path)
    })
}

/// Total and free space of the file system of `path`.
pub async fn space(path: &Path) -> io::Result<Space> {
    sim_or_real!(|core| super::sim::SimFs::new(core).space(path).await, {
        // The kernel has the figures in memory, so they need not wait behind a deletion or a flush.
        let (disk, path) = (Disk::of(path), path.to_owned());
        disk.data.run(move || real::fs::space(&path)).await
    })
}

/// Like [`space`], for threads without a runtime.
pub fn space_blocking(path: &Path) -> io::Result<Space> {
    real::fs::space(path)
}

/// The tightest quota on the real file system of `path`. Blocks, so it is for threads without a runtime: [`space`]
/// includes it.
pub fn quota_blocking(path: &Path) -> io::Result<Option<Quota>> {
    Ok(real::quota::tightest(path, path.metadata()?.dev()))
}

/// Whether the file system of an existing `file` is known to reject writes as read-only.
pub async fn is_read_only(file: &Path) -> bool {
    dispatch!(|sim| sim.is_read_only(), |file| {
        real::fs::is_read_only(&file)
    })
}

/// Appends to a small log and creates it, with a durable directory entry, if it is missing. Durable on completion;
/// after an earlier crash any part of `content` may be there.
pub async fn append_sync(path: &Path, content: &[u8]) -> io::Result<()> {
    dispatch!(
        |sim| sim.append_sync(path, content).await,
        |path, content| { real::fs::append_sync(&path, &content) }
    )
}

/// Sets the length of an existing file, durably.
pub async fn truncate_sync(path: &Path, len: u64) -> io::Result<()> {
    dispatch!(|sim| sim.truncate_sync(path, len).await, |path| {
        real::fs::truncate_sync(&path, len)
    })
}

/// The directory that holds `path`; `.` for a bare name.
pub(super) fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(p) if !p.as_os_str().is_empty() => p,
        Some(_) | None => Path::new("."),
    }
}

/// The temporary file of [`write_atomic`].
pub(super) fn tmp_name(path: &Path) -> io::Result<PathBuf> {
    let Some(name) = path.file_name() else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let mut name = name.to_owned();
    name.push(".tmp");
    Ok(path.with_file_name(name))
}
