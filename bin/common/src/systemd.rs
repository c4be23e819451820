//! Reports the broker's state to systemd (`Type=notify`). Does nothing unless `NOTIFY_SOCKET` is set.
//!
//! The service is ready once the broker serves clients, however long recovery takes. The exception is a node that waits for its
//! peers: an operator may start those only after `systemctl start` has returned, and a boot must not hang on them. Such a node is
//! reported as ready once its startup has been idle for a while.

use crate::failure::Failure;
use millrace_plumbing::byte_size::ByteSize;
use millrace_system::process::DiskIo;
use sd_notify::NotifyState;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Consecutive checks without disk activity after which startup counts as waiting.
const IDLE_CHECKS_MAX: u32 = 10;

/// Recovery transfers more than this between two checks. Raft elections and log lines take less.
const ACTIVE_BYTES_MIN: u64 = 128 << 10;

const WAITING: &str = "not serving yet: startup is waiting, usually for other nodes; see the log";

/// Whether startup is over. Held while notifying, so that a status of the startup cannot overwrite a later one.
static IS_STARTED: Mutex<bool> = Mutex::new(false);

fn is_started() -> MutexGuard<'static, bool> {
    IS_STARTED.lock().unwrap_or_else(PoisonError::into_inner)
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!("cannot notify systemd through NOTIFY_SOCKET: {error}");
    }
}

/// Reports the progress of startup until [`ready`] or [`stopping`] is called.
pub fn starting() -> Result<(), Failure> {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return Ok(());
    }
    let thread = std::thread::Builder::new().name("millrace-notify".into());
    thread.spawn(watch_startup).map(drop).map_err(|error| {
        Failure::new(format!("cannot start a thread: {error}"))
            .with_advice("Raise TasksMax in the systemd unit.")
    })
}

/// Reports that clients are served.
pub fn ready() {
    let mut is_started = is_started();
    *is_started = true;
    notify(&[NotifyState::Ready, NotifyState::Status("serving")]);
}

/// Reports that a clean shutdown has begun.
pub fn stopping() {
    let mut is_started = is_started();
    *is_started = true;
    notify(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

fn watch_startup() {
    let mut startup = Startup::default();
    loop {
        std::thread::sleep(CHECK_INTERVAL);
        let is_started = is_started();
        if *is_started {
            return;
        }
        let io = DiskIo::now().unwrap_or_default();
        match startup.check(io) {
            Phase::Working => {
                let read = ByteSize(io.read_bytes).human();
                notify(&[NotifyState::Status(&format!("starting: {read} read"))]);
            }
            Phase::Idle => {}
            Phase::Waiting => notify(&[NotifyState::Ready, NotifyState::Status(WAITING)]),
        }
    }
}

#[derive(Debug, PartialEq)]
enum Phase {
    Working,
    Idle,
    /// Has just reached `IDLE_CHECKS_MAX`.
    Waiting,
}

/// Tells recovery from waiting by the disk I/O of the process.
#[derive(Default)]
struct Startup {
    io: DiskIo,
    idle_checks: u32,
}

impl Startup {
    fn check(&mut self, io: DiskIo) -> Phase {
        let recent = io.since(std::mem::replace(&mut self.io, io));
        if recent.read_bytes + recent.written_bytes >= ACTIVE_BYTES_MIN {
            self.idle_checks = 0;
            return Phase::Working;
        }
        self.idle_checks = self.idle_checks.saturating_add(1);
        if self.idle_checks == IDLE_CHECKS_MAX {
            Phase::Waiting
        } else {
            Phase::Idle
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_recovery_is_not_mistaken_for_waiting() {
        let (mut startup, mut io) = (Startup::default(), DiskIo::default());
        for _ in 0..100 {
            io.read_bytes += 1 << 20;
            assert_eq!(startup.check(io), Phase::Working);
            for _ in 1..IDLE_CHECKS_MAX {
                io.written_bytes += 4096;
                assert_eq!(startup.check(io), Phase::Idle);
            }
        }
        assert_eq!(startup.check(io), Phase::Waiting);
        assert_eq!(startup.check(io), Phase::Idle, "it is reported once");
    }
}
