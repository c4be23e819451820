//! File I/O with blocking system calls on the threads of the file's disk.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, IntoRawFd, RawFd};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use ::tokio::task::spawn_local;

use crate::real::blocking_write::{retried, write_on_thread};
use crate::real::file::{Bytes, set_lock};
use crate::real::open::{enable_direct_io, open_plain};
use crate::real::pool::Disk;
use crate::real::succeeded;
use crate::{DirectBuf, OpenOptions};

/// Each operation holds the descriptor, and so its locks, until the system call returns.
#[derive(Debug)]
pub(crate) struct PoolFile {
    /// `None` once it is being closed.
    file: Option<Arc<File>>,
    disk: Rc<Disk>,
}

impl PoolFile {
    /// Returns the file and its device.
    pub(crate) async fn open(
        path: &Path,
        o: OpenOptions,
        disk: Rc<Disk>,
    ) -> io::Result<(PoolFile, u64)> {
        let path = path.to_owned();
        let open = move || {
            let (fd, device) = open_plain(&path, o)?;
            enable_direct_io(&fd).map(|()| (fd, device))
        };
        let (fd, device) = disk.data.run(open).await?;
        let file = Some(Arc::new(fd.into()));
        Ok((PoolFile { file, disk }, device))
    }

    fn file(&self) -> &Arc<File> {
        self.file.as_ref().expect("the file is open")
    }

    pub(crate) fn fd(&self) -> RawFd {
        self.file().as_raw_fd()
    }

    pub(crate) async fn read_at(&self, pos: u64, len: usize) -> io::Result<Bytes> {
        let (file, mut buf) = (self.file().clone(), DirectBuf::with_len(len));
        let read = self
            .disk
            .data
            .run(move || retried(|| file.read_at(&mut buf, pos)).map(|len| (len, buf)));
        let (len, buf) = read.await?;
        Ok(Bytes::Owned(Rc::new(buf), len))
    }

    pub(crate) async fn write_at(
        &self,
        buf: Rc<DirectBuf>,
        pos: u64,
        flush: bool,
    ) -> io::Result<()> {
        let disk = self.disk.clone();
        let run = move |job| async move { disk.data.run(job).await };
        // SAFETY: `run` waits for the job.
        let write = unsafe { write_on_thread(self.file().clone(), buf, pos, flush, run) };
        // A separate task, so that cancelling the caller does not leak the buffer.
        spawn_local(write).await?
    }

    pub(crate) async fn sync(&self) -> io::Result<()> {
        let file = self.file().clone();
        self.disk.data.run(move || file.sync_data()).await
    }

    pub(crate) async fn allocate(&self, len: u64, keep_size: bool) -> io::Result<()> {
        let (file, len) = (
            self.file().clone(),
            len.try_into().map_err(io::Error::other)?,
        );
        let mode = if keep_size {
            libc::FALLOC_FL_KEEP_SIZE
        } else {
            0
        };
        // SAFETY: `file` keeps the descriptor open.
        let allocate =
            move || succeeded(unsafe { libc::fallocate64(file.as_raw_fd(), mode, 0, len) });
        self.disk.data.run(move || retried(allocate)).await
    }

    pub(crate) async fn truncate(&self, len: u64) -> io::Result<()> {
        let file = self.file().clone();
        self.disk.data.run(move || file.set_len(len)).await
    }

    pub(crate) async fn close(mut self) -> io::Result<()> {
        match self.file.take().and_then(Arc::into_inner) {
            // SAFETY: the descriptor has no other owner.
            Some(file) => {
                self.disk
                    .data
                    .run(move || succeeded(unsafe { libc::close(file.into_raw_fd()) }))
                    .await
            }
            // A cancelled operation closes the descriptor when it completes.
            None => Ok(()),
        }
    }
}

impl Drop for PoolFile {
    /// Closing may wait for the disk, so only the locks are released in place.
    fn drop(&mut self) {
        if let Some(file) = self.file.take().and_then(Arc::into_inner) {
            let _released_by_close_anyway = set_lock(file.as_raw_fd(), libc::F_UNLCK, 0);
            self.disk.data.close_later(file);
        }
    }
}
