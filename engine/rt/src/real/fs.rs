//! The real implementation of `rt::fs`. These functions block, and run on the executor's thread pool.

use std::ffi::CString;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use super::super::fs::{DirEntry, Space, Stat, parent, tmp_name};
use super::succeeded;

/// Only the broker's user may enter a directory, which protects every file in it.
const DIR_MODE: u32 = 0o700;
/// For the small files at the top of a data directory, which may be the root of a volume that the broker does not own.
const FILE_MODE: u32 = 0o600;

pub(crate) fn create_dir_all(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = parent(path);
    if parent != path {
        create_dir_all(parent)?;
    }
    match DirBuilder::new().mode(DIR_MODE).create(path) {
        Ok(()) => {}
        // Another shard created it first.
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        Err(e) => return Err(e),
    }
    sync_dir(parent)
}

pub(crate) fn read(path: &Path, max: u64) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    File::open(path)?
        .take(max.saturating_add(1))
        .read_to_end(&mut out)?;
    if out.len() as u64 > max {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(out)
}

pub(crate) fn read_beginnings(paths: &[PathBuf], len: usize) -> Vec<io::Result<Vec<u8>>> {
    paths.iter().map(|path| read_beginning(path, len)).collect()
}

fn read_beginning(path: &Path, len: usize) -> io::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(len);
    File::open(path)?.take(len as u64).read_to_end(&mut out)?;
    Ok(out)
}

pub(crate) fn write_atomic(path: &Path, content: &[u8]) -> io::Result<()> {
    let tmp = tmp_name(path)?;
    let mut f = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(FILE_MODE)
        .open(&tmp)?;
    f.write_all(content)?;
    f.sync_all()?;
    drop(f);
    fs::rename(&tmp, path)?;
    sync_dir(parent(path))
}

pub(crate) fn create_missing(files: &[(PathBuf, Vec<u8>)]) -> io::Result<Vec<bool>> {
    let mut created = Vec::with_capacity(files.len());
    for (path, content) in files {
        DirBuilder::new()
            .recursive(true)
            .mode(DIR_MODE)
            .create(parent(path))?;
        created.push(match File::create_new(path) {
            Ok(mut file) => {
                file.write_all(content)?;
                true
            }
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => false,
            Err(e) => return Err(e),
        });
    }
    Ok(created)
}

pub(crate) fn list_dir(path: &Path) -> io::Result<Vec<DirEntry>> {
    let mut out = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let meta = match entry.metadata() {
            Ok(m) => m,
            // Removed in the meantime.
            Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
            Err(e) => return Err(e),
        };
        out.push(DirEntry {
            name: entry.file_name().to_string_lossy().into_owned(),
            is_dir: meta.is_dir(),
            len: if meta.is_dir() { 0 } else { meta.len() },
        });
    }
    out.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(out)
}

pub(crate) fn stat(path: &Path) -> io::Result<Stat> {
    let meta = fs::symlink_metadata(path)?;
    Ok(Stat {
        len: meta.len(),
        links: meta.nlink(),
    })
}

pub(crate) fn modified_ms(path: &Path) -> io::Result<i64> {
    let meta = fs::metadata(path)?;
    Ok(meta.mtime() * 1_000 + meta.mtime_nsec() / 1_000_000)
}

pub(crate) fn set_modified_ms(path: &Path, ms: i64) -> io::Result<()> {
    let since = Duration::from_millis(ms.unsigned_abs());
    let time = match ms {
        0.. => UNIX_EPOCH + since,
        ..0 => UNIX_EPOCH - since,
    };
    OpenOptions::new()
        .write(true)
        .open(path)?
        .set_modified(time)
}

pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

pub(crate) fn sync_file_system(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    // SAFETY: the descriptor is open during the call.
    succeeded(unsafe { libc::syncfs(file.as_raw_fd()) })
}

pub(crate) fn space(path: &Path) -> io::Result<Space> {
    let device = fs::metadata(path)?.dev();
    let quota = super::quota::tightest(path, device);
    let path = CString::new(path.as_os_str().as_bytes())?;
    // SAFETY: an all-zero statvfs is valid, and the path is a C string.
    let st = unsafe {
        let mut st: libc::statvfs64 = std::mem::zeroed();
        succeeded(libc::statvfs64(path.as_ptr(), &mut st))?;
        st
    };
    let (total, free) = match st.f_blocks {
        0 => (Space::UNKNOWN_BYTES, Space::UNKNOWN_BYTES),
        blocks => (
            blocks.saturating_mul(st.f_frsize),
            st.f_bavail.saturating_mul(st.f_frsize),
        ),
    };
    Ok(Space {
        total: quota.map_or(total, |quota| quota.limit.min(total)),
        free: quota.map_or(free, |quota| quota.free.min(free)),
        device,
    })
}

/// The magic number of the file system that holds `file`.
pub(super) fn file_system_type(file: &impl AsRawFd) -> io::Result<u64> {
    // SAFETY: an all-zero statfs is valid, and the descriptor is open during the call.
    unsafe {
        let mut st: libc::statfs64 = std::mem::zeroed();
        succeeded(libc::fstatfs64(file.as_raw_fd(), &mut st))?;
        Ok(st.f_type as u64)
    }
}

/// Opens the file for writing, and writes nothing. Recent kernels do not set `ST_RDONLY` when ext4 stops writing after an
/// error.
pub(crate) fn is_read_only(file: &Path) -> bool {
    let opened = OpenOptions::new().write(true).open(file);
    opened.is_err_and(|error| error.kind() == io::ErrorKind::ReadOnlyFilesystem)
}

/// The directory entry becomes durable before the first byte is written. A non-empty file therefore needs no further
/// flush of its directory, whatever happened to the process that created it.
pub(crate) fn append_sync(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut o = OpenOptions::new();
    let mut f = o.append(true).create(true).open(path)?;
    if f.metadata()?.len() == 0 {
        sync_dir(parent(path))?;
    }
    f.write_all(content)?;
    f.sync_data()
}

pub(crate) fn truncate_sync(path: &Path, len: u64) -> io::Result<()> {
    let f = OpenOptions::new().write(true).open(path)?;
    f.set_len(len)?;
    f.sync_data()
}
