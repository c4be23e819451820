//! CPU affinity of shards and of helper threads, which run TLS handshakes, password hashing and snapshot encoding.
//!
//! Helper threads are unpinned, so that they do not compete with their shard while another core is idle.

use std::mem::{size_of, zeroed};

pub(crate) fn pin_thread(cpu: usize) -> std::io::Result<()> {
    // SAFETY: zero is a valid set of CPUs, `cpu` is checked against its size, and the call gets that size.
    let result = unsafe {
        let mut cpus: libc::cpu_set_t = zeroed();
        // The kernel rejects an empty set.
        if cpu < libc::CPU_SETSIZE as usize {
            libc::CPU_SET(cpu, &mut cpus);
        }
        libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &cpus)
    };
    if result == 0 {
        return Ok(());
    }
    let error = std::io::Error::last_os_error();
    if !matches!(error.raw_os_error(), Some(libc::EPERM | libc::ENOSYS)) {
        return Err(error);
    }
    tracing::warn!(%error, "cannot pin a shard to CPU {cpu}; for full speed, allow sched_setaffinity in the sandbox");
    Ok(())
}

/// Lets the calling thread use every core of this process. It inherits the affinity of the shard that spawned it.
pub(crate) fn unpin_thread() {
    // SAFETY: a set of CPUs is plain memory for which zero is valid, and both calls get its size. The first reads the set of
    // the main thread, which is pinned to no core.
    let is_free = unsafe {
        let mut cpus: libc::cpu_set_t = zeroed();
        let size = size_of::<libc::cpu_set_t>();
        libc::sched_getaffinity(libc::getpid(), size, &mut cpus) == 0
            && libc::sched_setaffinity(0, size, &cpus) == 0
    };
    if !is_free {
        let error = std::io::Error::last_os_error();
        // Released `--log-level` filters name this target.
        tracing::debug!(target: "millrace_rt::glommio::affinity", %error, "cannot reset the CPU affinity of a helper thread; it stays on the shard's core");
    }
}
