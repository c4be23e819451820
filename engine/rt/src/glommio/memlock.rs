//! Tests whether executors fit into `RLIMIT_MEMLOCK`.
//!
//! The kernel charges the rings of all of a user's processes to the limit, and exempts only the host's root. Only a trial shows what is left.

use std::io;
use std::ptr::null_mut;

use io_uring::IoUring;

use super::IO_MEMORY_BYTES;
use crate::real::succeeded;
use crate::{BLOCK, IoBackend};

/// Three rings, each with 16 KiB of queues and the registered buffer, and the ring for small commits.
pub(crate) const EXECUTOR_BYTES: usize = 3 * ((16 << 10) + IO_MEMORY_BYTES) + (8 << 10);

/// Fails with `ENOMEM` unless `executors` more can start.
pub(crate) fn check(ring: &IoUring, executors: usize) -> io::Result<()> {
    let limit = limit()?;
    if limit.rlim_cur < IoBackend::IO_URING_MEMLOCK_BYTES_MIN {
        return Err(io::Error::from_raw_os_error(libc::ENOMEM));
    }
    if limit.rlim_cur == libc::RLIM_INFINITY {
        return Ok(());
    }
    match lock_briefly(ring, executors) {
        // An executor starts without its registered buffer, but not without its queues.
        Err(error) if are_queues_charged(limit)? => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn lock_briefly(ring: &IoUring, executors: usize) -> io::Result<()> {
    let len = EXECUTOR_BYTES.next_multiple_of(BLOCK);
    let (access, flags) = (
        libc::PROT_READ | libc::PROT_WRITE,
        libc::MAP_SHARED | libc::MAP_ANONYMOUS,
    );
    // A mapping of its own, because the heap may be in huge pages, which are charged whole.
    // SAFETY: creates a new mapping.
    let base = unsafe { libc::mmap(null_mut(), len, access, flags, -1, 0) };
    if base == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    let buffer = libc::iovec {
        iov_base: base,
        iov_len: len,
    };
    // SAFETY: the ring performs no I/O on the buffers.
    let registered = unsafe { ring.submitter().register_buffers(&vec![buffer; executors]) };
    // Closing the ring would release the memory only asynchronously.
    let result = registered.and_then(|()| ring.submitter().unregister_buffers());
    // SAFETY: nothing refers to the mapping.
    succeeded(unsafe { libc::munmap(base, len) }).and(result)
}

/// Depends on the kernel, and distributions backport io_uring without changing the version.
fn are_queues_charged(limit: libc::rlimit) -> io::Result<bool> {
    set_limit(libc::rlimit {
        rlim_cur: 0,
        ..limit
    })?;
    let are_charged = super::rings::new_ring().is_err();
    set_limit(limit)?;
    Ok(are_charged)
}

fn limit() -> io::Result<libc::rlimit> {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: `limit` outlives the call.
    succeeded(unsafe { libc::getrlimit(libc::RLIMIT_MEMLOCK, &mut limit) })?;
    Ok(limit)
}

fn set_limit(limit: libc::rlimit) -> io::Result<()> {
    // SAFETY: `limit` outlives the call.
    succeeded(unsafe { libc::setrlimit(libc::RLIMIT_MEMLOCK, &limit) })
}
