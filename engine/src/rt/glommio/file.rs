//! Direct-I/O files on the real runtime.
//!
//! Every operation goes by the descriptor: glommio may not know the file's path (see [`super::open`]).

use std::cell::Cell;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ::glommio::io::{DmaFile, ReadResult};

use super::super::file::{OpenOptions, Overwritable, BLOCK};
use super::buf::DirectBuf;
use super::{blocking, dsync_ring, has_free_thread, io_error, time_slice};

pub(in crate::rt) use super::open::warm;

/// Longest single read. Some kernels hang on direct reads longer than the device's `max_sectors_kb`, so longer reads
/// are split and assembled.
const READ_BYTES_MAX: usize = 1 << 20;

/// Where the lock of a second descriptor begins. Everybody else locks the whole file, and so conflicts with either descriptor.
const SECOND_LOCK_START: i64 = 1 << 62;

/// Extra milliseconds for each flush. 0, except to simulate a slower disk.
static FLUSH_DELAY_MS: AtomicU64 = AtomicU64::new(0);

pub(in crate::rt) fn delay_flushes(delay: Duration) {
    let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
    FLUSH_DELAY_MS.store(delay_ms, Ordering::Relaxed);
}

/// The data of a read.
#[derive(Debug, Clone)]
pub(in crate::rt) enum Bytes {
    Direct(ReadResult),
    /// Assembled from several reads, with the valid length.
    Joined(Rc<DirectBuf>, usize),
}

#[derive(Debug)]
pub(in crate::rt) struct RealFile {
    file: DmaFile,
    device: u64,
    is_dsync: bool,
    /// Whether the last `O_DSYNC` write was fast enough to block for the next.
    is_fast: Cell<bool>,
}

impl RealFile {
    pub(in crate::rt) async fn open(path: &Path, o: OpenOptions) -> io::Result<RealFile> {
        let (file, device) = super::open::open(path, o).await?;
        Ok(RealFile {
            file,
            device,
            is_dsync: o.direct_sync,
            is_fast: Cell::new(false),
        })
    }

    pub(in crate::rt) async fn read_at(&self, pos: u64, len: usize) -> io::Result<Bytes> {
        if len <= READ_BYTES_MAX {
            let r = self
                .file
                .read_at_aligned(pos, len)
                .await
                .map_err(io_error)?;
            if r.len() == len || pos + r.len() as u64 >= self.size()? {
                return Ok(Bytes::Direct(r));
            }
        }
        // A long read or, rarely, one that returned early before the end of the file.
        let mut out = DirectBuf::with_len(len);
        let mut done = 0;
        while done < len {
            let want = (len - done).min(READ_BYTES_MAX);
            let at = pos + done as u64;
            let r = self
                .file
                .read_at_aligned(at, want)
                .await
                .map_err(io_error)?;
            out[done..done + r.len()].copy_from_slice(&r);
            done += r.len();
            if r.is_empty() || !done.is_multiple_of(BLOCK) {
                break;
            }
        }
        Ok(Bytes::Joined(Rc::new(out), done))
    }

    pub(in crate::rt) async fn write_at(&self, buf: Rc<DirectBuf>, pos: u64) -> io::Result<()> {
        let len = buf.len();
        let dsync_started = self.is_dsync.then(Instant::now);
        let submitted = (self.is_fast.get() && time_slice::may_block())
            .then(|| dsync_ring::Write::submit(self.file.as_raw_fd(), &buf, pos));
        let n = match submitted.flatten() {
            Some(write) => write.wait().await?,
            None => {
                let shared = DirectBuf::into_shared(buf);
                self.file.write_rc_at(shared, pos).await.map_err(io_error)?
            }
        };
        if n != len {
            return Err(short_write(n, len));
        }
        if let Some(started) = dsync_started {
            simulated_delay().await;
            self.is_fast
                .set(started.elapsed() < dsync_ring::BLOCK_TIME_MAX);
        }
        Ok(())
    }

    pub(in crate::rt) async fn sync(&self) -> io::Result<()> {
        self.file.fdatasync().await.map_err(io_error)?;
        simulated_delay().await;
        Ok(())
    }

    /// Uses a thread of the pool for both calls if one is free. The ring would wake this thread in between, only to
    /// request the flush, which a kernel thread performs anyway.
    pub(in crate::rt) async fn write_synced(
        self: &Rc<Self>,
        buf: Rc<DirectBuf>,
        pos: u64,
    ) -> io::Result<()> {
        if !has_free_thread() {
            self.write_at(buf, pos).await?;
            return self.sync().await;
        }
        let (fd, memory, len) = (self.file.as_raw_fd(), Memory(buf.as_ptr()), buf.len());
        let mut lent = InFlightWrite {
            resources: ManuallyDrop::new((self.clone(), buf)),
            completed: false,
        };
        let written = blocking(move || {
            // SAFETY: descriptor and memory are lent until this closure returns.
            unsafe { write_and_flush(fd, memory, len, pos) }
        });
        let result = written.await;
        lent.completed = true;
        result?;
        simulated_delay().await;
        Ok(())
    }

    pub(in crate::rt) async fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.pre_allocate(len, false).await.map_err(io_error)
    }

    pub(in crate::rt) async fn reserve(&self, len: u64) -> io::Result<()> {
        self.file.pre_allocate(len, true).await.map_err(io_error)
    }

    pub(in crate::rt) async fn truncate(&self, len: u64) -> io::Result<()> {
        super::on_pool(|| self.file.truncate(len))
            .await
            .map_err(io_error)
    }

    /// The pool thread gets a descriptor of its own, because the caller may be cancelled and close this one.
    pub(in crate::rt) async fn overwritable(&self) -> io::Result<Overwritable> {
        // SAFETY: `self` keeps the descriptor open.
        let fd = unsafe { BorrowedFd::borrow_raw(self.file.as_raw_fd()) };
        let file = std::fs::File::from(fd.try_clone_to_owned()?);
        blocking(move || super::overwrite::overwritable(&file)).await
    }

    pub(in crate::rt) fn device(&self) -> u64 {
        self.device
    }

    /// Uses the descriptor, because glommio's own `file_size` uses the path. An fstat needs no I/O, so it runs in
    /// place.
    pub(in crate::rt) fn size(&self) -> io::Result<u64> {
        // SAFETY: an all-zero stat is valid, and fstat fills it for a descriptor that `self` keeps open.
        let st = unsafe {
            let mut st: libc::stat64 = std::mem::zeroed();
            if libc::fstat64(self.file.as_raw_fd(), &mut st) != 0 {
                return Err(io::Error::last_os_error());
            }
            st
        };
        Ok(u64::try_from(st.st_size).expect("the kernel reports sizes from zero up"))
    }

    pub(in crate::rt) fn try_lock(&self) -> io::Result<bool> {
        self.set_lock(libc::F_WRLCK, 0)
    }

    pub(in crate::rt) fn try_lock_shared(&self) -> io::Result<bool> {
        self.set_lock(libc::F_RDLCK, 0)
    }

    pub(in crate::rt) fn extend_lock_to(&self, other: &RealFile) -> io::Result<()> {
        self.set_lock(libc::F_UNLCK, SECOND_LOCK_START)?;
        if other.set_lock(libc::F_WRLCK, SECOND_LOCK_START)? {
            Ok(())
        } else {
            Err(io::Error::other("the file is locked by another descriptor"))
        }
    }

    /// Locks or unlocks everything from `start` on. Returns false if another descriptor holds a conflicting lock.
    fn set_lock(&self, kind: libc::c_int, start: i64) -> io::Result<bool> {
        // SAFETY: an all-zero flock is valid (and l_pid must be zero for OFD locks).
        let mut lock: libc::flock64 = unsafe { std::mem::zeroed() };
        lock.l_type = kind as i16;
        lock.l_whence = libc::SEEK_SET as i16;
        lock.l_start = start;
        // SAFETY: the descriptor is open and `lock` outlives the call.
        let rc = unsafe { libc::fcntl(self.file.as_raw_fd(), libc::F_OFD_SETLK, &lock) };
        if rc == 0 {
            return Ok(true);
        }
        let e = io::Error::last_os_error();
        match e.raw_os_error() {
            Some(libc::EAGAIN | libc::EACCES) => Ok(false),
            Some(_) | None => Err(e),
        }
    }

    pub(in crate::rt) async fn close(self) -> io::Result<()> {
        self.file.close().await.map_err(io_error)
    }
}

/// Delays a flush if a slower disk is simulated.
async fn simulated_delay() {
    let delay_ms = FLUSH_DELAY_MS.load(Ordering::Relaxed);
    if delay_ms > 0 {
        ::glommio::timer::sleep(Duration::from_millis(delay_ms)).await;
    }
}

/// A file and memory in use by a pool thread. The waiting future may be dropped meanwhile, for example when a shard
/// ends. They are then leaked, because nothing reports that the thread has finished with them.
struct InFlightWrite {
    resources: ManuallyDrop<(Rc<RealFile>, Rc<DirectBuf>)>,
    completed: bool,
}

impl Drop for InFlightWrite {
    fn drop(&mut self) {
        if self.completed {
            // SAFETY: nothing uses it afterwards.
            unsafe { ManuallyDrop::drop(&mut self.resources) };
        }
    }
}

/// The start of the memory to write.
struct Memory(*const u8);

// SAFETY: only read from, and lent for the whole write.
unsafe impl Send for Memory {}

/// # Safety
/// `fd` stays open, and the `len` bytes at `memory` stay unchanged, until this returns.
unsafe fn write_and_flush(fd: RawFd, memory: Memory, len: usize, pos: u64) -> io::Result<()> {
    let at = i64::try_from(pos).map_err(io::Error::other)?;
    // SAFETY: guaranteed by the caller.
    let written = retried(|| unsafe { libc::pwrite64(fd, memory.0.cast(), len, at) })?;
    if written as usize != len {
        return Err(short_write(written as usize, len));
    }
    // SAFETY: guaranteed by the caller.
    retried(|| unsafe { libc::fdatasync(fd) as isize })?;
    Ok(())
}

/// Repeats a system call that a signal interrupted.
fn retried(call: impl Fn() -> isize) -> io::Result<isize> {
    loop {
        let result = call();
        if result >= 0 {
            return Ok(result);
        }
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
}

fn short_write(written: usize, len: usize) -> io::Error {
    let what = format!("{written} of {len} bytes written");
    io::Error::new(io::ErrorKind::WriteZero, what)
}
