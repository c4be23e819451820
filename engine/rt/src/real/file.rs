//! Direct-I/O files on the real runtime.
//!
//! Every operation goes by the descriptor: glommio may not know the file's path (see [`glommio::open`]).

use std::cell::Cell;
use std::io;
use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, RawFd};
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ::glommio::io::{DmaFile, ReadResult};

use super::super::file::{BLOCK, OpenOptions, Overwritable};
use super::blocking_write::{require_whole, write_on_thread};
use super::buf::DirectBuf;
use super::pool::Disk;
use super::{on_disk, succeeded};
use crate::glommio::relay::relayed;
use crate::glommio::{self, dsync_ring, io_error, time_slice};
use crate::tokio::{self, file::PoolFile};
use crate::{Class, spawn_joined};

/// Longest single read. Some kernels hang on direct reads longer than the device's `max_sectors_kb`, so longer reads
/// are split and assembled.
const READ_BYTES_MAX: usize = 1 << 20;

/// Where the lock of a second descriptor begins. Everybody else locks the whole file, and so conflicts with either descriptor.
const SECOND_LOCK_START: i64 = 1 << 62;

/// Extra milliseconds for each flush. 0, except to simulate a slower disk.
static FLUSH_DELAY_MS: AtomicU64 = AtomicU64::new(0);

pub(crate) fn delay_flushes(delay: Duration) {
    let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
    FLUSH_DELAY_MS.store(delay_ms, Ordering::Relaxed);
}

pub(crate) async fn warm(dir: &Path) -> io::Result<()> {
    if tokio::is_current() {
        let owned = dir.to_owned();
        on_disk(dir, move || owned.metadata().map(drop)).await
    } else {
        glommio::open::warm(dir).await
    }
}

/// The data of a read.
#[derive(Debug, Clone)]
pub(crate) enum Bytes {
    Direct(ReadResult),
    /// With the valid length.
    Owned(Rc<DirectBuf>, usize),
}

impl Deref for Bytes {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        match self {
            Bytes::Direct(read) => read,
            Bytes::Owned(buf, len) => &buf[..*len],
        }
    }
}

#[derive(Debug)]
enum Handle {
    Ring(DmaFile),
    Pool(PoolFile),
}

#[derive(Debug)]
pub(crate) struct RealFile {
    file: Handle,
    disk: Rc<Disk>,
    device: u64,
    is_dsync: bool,
    /// Whether the last `O_DSYNC` write was fast enough to block for the next.
    is_fast: Cell<bool>,
}

impl RealFile {
    pub(crate) async fn open(path: &Path, o: OpenOptions) -> io::Result<RealFile> {
        let disk = Disk::of(path);
        let (file, device) = if tokio::is_current() {
            let (file, device) = PoolFile::open(path, o, disk.clone()).await?;
            (Handle::Pool(file), device)
        } else {
            let (file, device) = glommio::open::open(path, o).await?;
            (Handle::Ring(file), device)
        };
        Ok(RealFile {
            file,
            disk,
            device,
            is_dsync: o.direct_sync,
            is_fast: Cell::new(false),
        })
    }

    pub(crate) async fn read_at(&self, pos: u64, len: usize) -> io::Result<Bytes> {
        if len <= READ_BYTES_MAX {
            let r = self.read_once(pos, len).await?;
            if r.len() == len || pos + r.len() as u64 >= self.size()? {
                return Ok(r);
            }
        }
        // A long read or, rarely, one that returned early before the end of the file.
        let mut out = DirectBuf::with_len(len);
        let mut done = 0;
        while done < len {
            let want = (len - done).min(READ_BYTES_MAX);
            let at = pos + done as u64;
            let r = self.read_once(at, want).await?;
            out[done..done + r.len()].copy_from_slice(&r);
            done += r.len();
            if r.is_empty() || !done.is_multiple_of(BLOCK) {
                break;
            }
        }
        Ok(Bytes::Owned(Rc::new(out), done))
    }

    async fn read_once(&self, pos: u64, len: usize) -> io::Result<Bytes> {
        match &self.file {
            Handle::Ring(file) => {
                let read = relayed(file.read_at_aligned(pos, len)).await;
                read.map(Bytes::Direct).map_err(io_error)
            }
            Handle::Pool(file) => file.read_at(pos, len).await,
        }
    }

    pub(crate) async fn write_at(&self, buf: Rc<DirectBuf>, pos: u64) -> io::Result<()> {
        let dsync_started = self.is_dsync.then(Instant::now);
        match &self.file {
            Handle::Ring(file) => {
                let len = buf.len();
                let submitted = (self.is_fast.get() && time_slice::may_block())
                    .then(|| dsync_ring::Write::submit(file.as_raw_fd(), &buf, pos));
                let written = match submitted.flatten() {
                    Some(write) => write.wait().await?,
                    None => {
                        let shared = DirectBuf::into_shared(buf);
                        relayed(file.write_rc_at(shared, pos))
                            .await
                            .map_err(io_error)?
                    }
                };
                require_whole(written, len)?;
            }
            Handle::Pool(file) => file.write_at(buf, pos, false).await?,
        }
        if let Some(started) = dsync_started {
            simulated_delay().await;
            self.is_fast
                .set(started.elapsed() < dsync_ring::BLOCK_TIME_MAX);
        }
        Ok(())
    }

    pub(crate) async fn sync(&self) -> io::Result<()> {
        match &self.file {
            Handle::Ring(file) => relayed(file.fdatasync()).await.map_err(io_error)?,
            Handle::Pool(file) => file.sync().await?,
        }
        simulated_delay().await;
        Ok(())
    }

    /// Uses a thread of the pool for both calls if one is free. The ring would wake this thread in between, only to
    /// request the flush, which a kernel thread performs anyway.
    pub(crate) async fn write_synced(
        self: &Rc<Self>,
        buf: Rc<DirectBuf>,
        pos: u64,
    ) -> io::Result<()> {
        match &self.file {
            Handle::Ring(_) if self.disk.has_free_thread() => {
                let run = |job| self.disk.general.run(job);
                // SAFETY: `run` waits for the job.
                unsafe { write_on_thread(self.clone(), buf, pos, true, run) }.await?;
            }
            Handle::Ring(_) => {
                self.write_at(buf, pos).await?;
                return self.sync().await;
            }
            Handle::Pool(file) => file.write_at(buf, pos, true).await?,
        }
        simulated_delay().await;
        Ok(())
    }

    pub(crate) async fn allocate(&self, len: u64) -> io::Result<()> {
        match &self.file {
            Handle::Ring(file) => relayed(file.pre_allocate(len, false))
                .await
                .map_err(io_error),
            Handle::Pool(file) => file.allocate(len, false).await,
        }
    }

    pub(crate) async fn reserve(&self, len: u64) -> io::Result<()> {
        match &self.file {
            Handle::Ring(file) => relayed(file.pre_allocate(len, true))
                .await
                .map_err(io_error),
            Handle::Pool(file) => file.allocate(len, true).await,
        }
    }

    pub(crate) async fn truncate(self: &Rc<Self>, len: u64) -> io::Result<()> {
        match &self.file {
            Handle::Ring(_) => {
                let this = self.clone();
                // A separate task, so that cancelling the caller does not leak the file.
                spawn_joined(Class::Storage, this.truncate_on_thread(len)).await
            }
            Handle::Pool(file) => file.truncate(len).await,
        }
    }

    /// Lends the descriptor, because a duplicate could fail in a shortage. Dropping the future leaks the file.
    async fn truncate_on_thread(self: Rc<Self>, len: u64) -> io::Result<()> {
        let lent = ManuallyDrop::new(self);
        // SAFETY: `lent` keeps the descriptor open until the job ends, and `borrowed` never closes it.
        let borrowed = ManuallyDrop::new(unsafe { std::fs::File::from_raw_fd(lent.as_raw_fd()) });
        let result = lent.disk.general.run(move || borrowed.set_len(len)).await;
        drop(ManuallyDrop::into_inner(lent));
        result
    }

    /// The pool thread gets a descriptor of its own, because the caller may be cancelled and close this one.
    pub(crate) async fn overwritable(&self) -> io::Result<Overwritable> {
        // SAFETY: `self` keeps the descriptor open.
        let fd = unsafe { BorrowedFd::borrow_raw(self.as_raw_fd()) };
        let file = std::fs::File::from(fd.try_clone_to_owned()?);
        self.disk
            .general
            .run(move || super::overwrite::overwritable(&file))
            .await
    }

    pub(crate) fn device(&self) -> u64 {
        self.device
    }

    /// Uses the descriptor, because glommio's own `file_size` uses the path. An fstat needs no I/O, so it runs in
    /// place.
    pub(crate) fn size(&self) -> io::Result<u64> {
        // SAFETY: an all-zero stat is valid, and fstat fills it for a descriptor that `self` keeps open.
        let st = unsafe {
            let mut st: libc::stat64 = std::mem::zeroed();
            succeeded(libc::fstat64(self.as_raw_fd(), &mut st))?;
            st
        };
        Ok(u64::try_from(st.st_size).expect("the kernel reports sizes from zero up"))
    }

    pub(crate) fn try_lock(&self) -> io::Result<bool> {
        set_lock(self.as_raw_fd(), libc::F_WRLCK, 0)
    }

    pub(crate) fn try_lock_shared(&self) -> io::Result<bool> {
        set_lock(self.as_raw_fd(), libc::F_RDLCK, 0)
    }

    pub(crate) fn extend_lock_to(&self, other: &RealFile) -> io::Result<()> {
        set_lock(self.as_raw_fd(), libc::F_UNLCK, SECOND_LOCK_START)?;
        set_lock(other.as_raw_fd(), libc::F_WRLCK, SECOND_LOCK_START)?
            .ok_or_else(|| io::Error::other("the file is locked by another descriptor"))
    }

    pub(crate) async fn close(self) -> io::Result<()> {
        match self.file {
            Handle::Ring(file) => relayed(file.close()).await.map_err(io_error),
            Handle::Pool(file) => file.close().await,
        }
    }
}

impl AsRawFd for RealFile {
    fn as_raw_fd(&self) -> RawFd {
        match &self.file {
            Handle::Ring(file) => file.as_raw_fd(),
            Handle::Pool(file) => file.fd(),
        }
    }
}

/// Locks or unlocks everything from `start` on. Returns false if another descriptor holds a conflicting lock.
pub(crate) fn set_lock(fd: RawFd, kind: libc::c_int, start: i64) -> io::Result<bool> {
    // SAFETY: an all-zero flock is valid (and l_pid must be zero for OFD locks).
    let mut lock: libc::flock64 = unsafe { std::mem::zeroed() };
    lock.l_type = kind as i16;
    lock.l_whence = libc::SEEK_SET as i16;
    lock.l_start = start;
    // SAFETY: the descriptor is open and `lock` outlives the call.
    let rc = unsafe { libc::fcntl(fd, libc::F_OFD_SETLK, &lock) };
    if rc == 0 {
        return Ok(true);
    }
    let e = io::Error::last_os_error();
    match e.raw_os_error() {
        Some(libc::EAGAIN | libc::EACCES) => Ok(false),
        Some(_) | None => Err(e),
    }
}

/// Delays a flush if a slower disk is simulated.
async fn simulated_delay() {
    let delay_ms = FLUSH_DELAY_MS.load(Ordering::Relaxed);
    if delay_ms > 0 {
        super::sleep(Duration::from_millis(delay_ms)).await;
    }
}
