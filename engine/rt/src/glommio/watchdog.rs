//! A watchdog thread that wakes any executor that has parked with runnable tasks.
//!
//! glommio 0.9.0 parks despite runnable tasks if its preempt timer fires just before it checks the first queue, which takes a pause of the
//! thread for that timer's whole duration. If the heartbeat task is among those tasks (or was never polled), no timer may be due, and only
//! an external event can wake the executor. The watchdog sends a signal, which merely interrupts the wait for I/O, and repeats it until
//! the heartbeat resumes.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than a heartbeat. A parked executor is woken after two intervals at most.
const CHECK_INTERVAL: Duration = Duration::from_millis(1250);
/// Ignored by default and hardly used. Go's runtime uses it for the same purpose.
const SIGNAL: libc::c_int = libc::SIGURG;

/// The heartbeat of one executor.
struct Heartbeat {
    beats: AtomicU64,
    thread: libc::pid_t,
}

struct Watched {
    pulse: Weak<Heartbeat>,
    beats: u64,
}

static WATCHED: OnceLock<Mutex<Vec<Watched>>> = OnceLock::new();

thread_local! {
    static PULSE: RefCell<Option<Arc<Heartbeat>>> = const { RefCell::new(None) };
}

/// Records a heartbeat of this thread's executor.
pub(super) fn beat() {
    PULSE.with(|p| {
        if let Some(pulse) = p.borrow().as_ref() {
            pulse.beats.fetch_add(1, Ordering::Relaxed);
        }
    });
}

/// Watches the executor that this thread is about to run, until the guard is dropped.
pub(super) fn watch() -> WatchGuard {
    let pulse = Arc::new(Heartbeat {
        beats: AtomicU64::new(0),
        // SAFETY: takes no arguments and cannot fail.
        thread: unsafe { libc::gettid() },
    });
    let all = watched();
    all.lock().expect("nobody panics with it").push(Watched {
        pulse: Arc::downgrade(&pulse),
        beats: 0,
    });
    PULSE.with(|p| *p.borrow_mut() = Some(pulse));
    WatchGuard
}

/// The guard of `watch`.
pub(super) struct WatchGuard;

impl Drop for WatchGuard {
    fn drop(&mut self) {
        PULSE.with(|p| *p.borrow_mut() = None);
    }
}

fn watched() -> &'static Mutex<Vec<Watched>> {
    WATCHED.get_or_init(|| {
        handle_signal();
        std::thread::Builder::new()
            .name("millrace-nudge".into())
            .spawn(run)
            .expect("a thread more can be started");
        Mutex::new(Vec::new())
    })
}

extern "C" fn nothing(_signal: libc::c_int) {}

/// Installs a handler without SA_RESTART, since only then does the signal interrupt a wait.
fn handle_signal() {
    let handler: extern "C" fn(libc::c_int) = nothing;
    // SAFETY: an all-zero sigaction is valid (no flags, empty mask), and the handler touches nothing.
    let failed = unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = handler as libc::sighandler_t;
        libc::sigaction(SIGNAL, &action, std::ptr::null_mut())
    };
    assert_eq!(failed, 0, "the signal exists and can be handled");
}

fn run() {
    loop {
        std::thread::sleep(CHECK_INTERVAL);
        let Some(watched) = WATCHED.get() else {
            continue;
        };
        let mut all = watched.lock().expect("nobody panics with it");
        all.retain_mut(|w| {
            let Some(pulse) = w.pulse.upgrade() else {
                return false;
            };
            w.wake_if_stalled(&pulse);
            true
        });
    }
}

impl Watched {
    /// Wakes the executor if it had no heartbeat since the last check.
    fn wake_if_stalled(&mut self, pulse: &Heartbeat) {
        let beats = pulse.beats.load(Ordering::Relaxed);
        if std::mem::replace(&mut self.beats, beats) != beats {
            return;
        }
        // SAFETY: plain numbers. The thread is alive, since its pulse is; otherwise the call would fail harmlessly.
        let sent = unsafe { libc::syscall(libc::SYS_tgkill, libc::getpid(), pulse.thread, SIGNAL) };
        if sent != 0 {
            let error = std::io::Error::last_os_error();
            tracing::debug!(%error, "cannot signal an unresponsive shard");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The thread is no executor, but sleeps in the same way: only the signal wakes it.
    #[test]
    fn a_thread_whose_heart_does_not_beat_is_interrupted() {
        let _watch = watch();
        for _ in 0..2 {
            // SAFETY: an empty set of descriptors and no timeout: waits until interrupted.
            let woken = unsafe { libc::poll(std::ptr::null_mut(), 0, -1) };
            assert_eq!(woken, -1);
            let error = std::io::Error::last_os_error();
            assert_eq!(error.kind(), std::io::ErrorKind::Interrupted);
        }
    }
}
