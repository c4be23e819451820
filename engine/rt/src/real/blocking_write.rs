//! Writes a shard's buffer on a pool thread, without a copy.

use std::fs::File;
use std::future::Future;
use std::io;
use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::FileExt;
use std::rc::Rc;

use super::buf::DirectBuf;

type Job = Box<dyn FnOnce() -> io::Result<()> + Send>;

/// Writes all of `buf`, and with `flush` calls fdatasync. Dropping the future leaks `file` and `buf`, because nothing then reports that
/// the thread has finished with them.
///
/// # Safety
/// The future of `run` completes only after the job has returned or has been dropped.
pub(crate) async unsafe fn write_on_thread<F: Future<Output = io::Result<()>>>(
    file: impl Deref<Target: AsRawFd>,
    buf: Rc<DirectBuf>,
    pos: u64,
    flush: bool,
    run: impl FnOnce(Job) -> F,
) -> io::Result<()> {
    // SAFETY: `lent` keeps the descriptor open until the job ends, and `borrowed` never closes it.
    let borrowed = ManuallyDrop::new(unsafe { File::from_raw_fd(file.as_raw_fd()) });
    // SAFETY: `lent` keeps the memory allocated and shared, so unchanged, until the job ends.
    let bytes: &'static [u8] = unsafe { std::slice::from_raw_parts(buf.as_ptr(), buf.len()) };
    let lent = ManuallyDrop::new((file, buf));
    let result = run(Box::new(move || {
        require_whole(retried(|| borrowed.write_at(bytes, pos))?, bytes.len())?;
        if flush {
            borrowed.sync_data()?;
        }
        Ok(())
    }))
    .await;
    drop(ManuallyDrop::into_inner(lent));
    result
}

/// Repeats a system call that a signal interrupted.
pub(crate) fn retried<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

pub(super) fn require_whole(written: usize, len: usize) -> io::Result<()> {
    if written == len {
        return Ok(());
    }
    let what = format!("{written} of {len} bytes written");
    Err(io::Error::new(io::ErrorKind::WriteZero, what))
}
