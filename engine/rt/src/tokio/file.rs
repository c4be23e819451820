//! File I/O with blocking system calls on the executor's thread pool.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, IntoRawFd, RawFd};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use ::tokio::task::{spawn_blocking, spawn_local};

use crate::real::blocking_write::{retried, write_on_thread};
use crate::real::file::Bytes;
use crate::real::open::{enable_direct_io, open_plain};
use crate::{DirectBuf, OpenOptions};

/// Each operation holds the descriptor, and so its locks, until the system call returns.
#[derive(Debug)]
pub(crate) struct PoolFile(Arc<File>);

impl PoolFile {
    /// Returns the file and its device.
    pub(crate) async fn open(path: &Path, o: OpenOptions) -> io::Result<(PoolFile, u64)> {
        let path = path.to_owned();
        on_pool(move || {
            let (fd, device) = open_plain(&path, o)?;
            enable_direct_io(&fd)?;
            Ok((PoolFile(Arc::new(fd.into())), device))
        })
        .await
    }

    pub(crate) fn fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }

    pub(crate) async fn read_at(&self, pos: u64, len: usize) -> io::Result<Bytes> {
        let (file, mut buf) = (self.0.clone(), DirectBuf::with_len(len));
        let read = on_pool(move || Ok((retried(|| file.read_at(&mut buf, pos))?, buf)));
        let (len, buf) = read.await?;
        Ok(Bytes::Owned(Rc::new(buf), len))
    }

    pub(crate) async fn write_at(
        &self,
        buf: Rc<DirectBuf>,
        pos: u64,
        flush: bool,
    ) -> io::Result<()> {
        // SAFETY: `on_pool` joins the job.
        let write = unsafe { write_on_thread(self.0.clone(), buf, pos, flush, on_pool) };
        // A separate task, so that cancelling the caller does not leak the buffer.
        spawn_local(write).await?
    }

    pub(crate) async fn sync(&self) -> io::Result<()> {
        let file = self.0.clone();
        on_pool(move || file.sync_data()).await
    }

    pub(crate) async fn allocate(&self, len: u64, keep_size: bool) -> io::Result<()> {
        let (file, len) = (self.0.clone(), len.try_into().map_err(io::Error::other)?);
        let mode = if keep_size {
            libc::FALLOC_FL_KEEP_SIZE
        } else {
            0
        };
        // SAFETY: `file` keeps the descriptor open.
        let allocate = move || check(unsafe { libc::fallocate64(file.as_raw_fd(), mode, 0, len) });
        on_pool(move || retried(allocate)).await
    }

    pub(crate) async fn truncate(&self, len: u64) -> io::Result<()> {
        let file = self.0.clone();
        on_pool(move || file.set_len(len)).await
    }

    pub(crate) async fn close(self) -> io::Result<()> {
        match Arc::into_inner(self.0) {
            // SAFETY: the descriptor has no other owner.
            Some(file) => on_pool(move || check(unsafe { libc::close(file.into_raw_fd()) })).await,
            // A cancelled operation closes the descriptor when it completes.
            None => Ok(()),
        }
    }
}

async fn on_pool<T: Send + 'static>(
    job: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(job).await?
}

fn check(result: libc::c_int) -> io::Result<()> {
    match result {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
