//! The choice between the two real runtimes.

use std::io;
use std::sync::OnceLock;

use io_uring::{Probe, opcode};

use super::glommio::{memlock, rings};

static SELECTED: OnceLock<IoBackend> = OnceLock::new();

#[cfg(test)]
thread_local! {
    /// Overrides the selection for the executors that this thread starts.
    pub(super) static OVERRIDE: std::cell::Cell<Option<IoBackend>> = const { std::cell::Cell::new(None) };
}

/// How executors perform I/O. Durability and file formats are the same with each backend.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IoBackend {
    /// glommio.
    IoUring,
    /// Tokio's single-threaded runtime, and a thread pool for files.
    Epoll,
}

impl IoBackend {
    /// glommio rejects a lower `RLIMIT_MEMLOCK`, even in a process that is exempt from the limit.
    pub const IO_URING_MEMLOCK_BYTES_MIN: u64 = 512 << 10;
    /// What each executor charges to `RLIMIT_MEMLOCK`, provided that the allocator does not use huge pages while the executor starts.
    pub const IO_URING_MEMLOCK_BYTES_PER_EXECUTOR: u64 = memlock::EXECUTOR_BYTES as u64;

    /// Selects this backend for all executors of the process. Returns false if another backend is selected already. Without a call, the
    /// first executor selects io_uring if [`IoBackend::probe_io_uring`] succeeds.
    pub fn select_for_process(self) -> bool {
        *SELECTED.get_or_init(|| self) == self
    }

    /// Tries all three system calls of io_uring. glommio would panic or exit if a sandbox denied one of them.
    ///
    /// # Errors
    /// The kernel's error, `ENOSYS` if the kernel lacks operations, or `ENOMEM` if the memlock limit has no room for `executors`.
    pub fn probe_io_uring(executors: usize) -> io::Result<()> {
        let ring = rings::new_ring()?;
        let mut probe = Probe::new();
        ring.submitter().register_probe(&mut probe)?;
        ring.submit()?;
        // The newest operation that glommio requires.
        if !probe.is_supported(opcode::Recv::CODE) {
            return Err(io::Error::from_raw_os_error(libc::ENOSYS));
        }
        memlock::check(&ring, executors)
    }

    pub(super) fn selected() -> IoBackend {
        #[cfg(test)]
        if let Some(backend) = OVERRIDE.get() {
            return backend;
        }
        *SELECTED.get_or_init(|| match Self::probe_io_uring(1) {
            Ok(()) => IoBackend::IoUring,
            Err(error) => {
                tracing::warn!(%error, "io_uring is unavailable; using epoll");
                IoBackend::Epoll
            }
        })
    }
}

/// For the tests of glommio's internals, which cannot run where io_uring is denied.
#[cfg(test)]
pub(super) fn skip_without_io_uring() -> bool {
    let skips = IoBackend::selected() != IoBackend::IoUring;
    if skips {
        eprintln!("skipped: io_uring is unavailable");
    }
    skips
}
