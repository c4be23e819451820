//! Owns on which cores the threads run that work beside the shards: handshakes of TLS, hashing of passwords, encoding of
//! snapshots.
//! Does not know that work.
//! Invariant: they do not compete with the shard that they work for while another core is free.

use std::cell::Cell;
use std::mem::{size_of, zeroed};

thread_local! {
    static IS_FREE: Cell<bool> = const { Cell::new(false) };
}

/// Lets the calling thread use every core of this process. It was made by a shard, and so begins on that one's core. Does so
/// once for each thread.
pub(super) fn leave_core() {
    if IS_FREE.replace(true) {
        return;
    }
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
        tracing::debug!(%error, "cannot reset the CPU affinity of a helper thread; it stays on the shard's core");
    }
}
