//! Chooses the I/O backend. `serve`, `check` and the offline commands all decide here, so that they agree.

use super::{Finding, Severity, kernel, limits};
use crate::failure::Failure;
use millrace_rt::IoBackend;
use std::str::FromStr;

/// The kernel frees the rings of short-lived executors asynchronously, so they may still count when the shards start.
const STARTUP_EXECUTORS: usize = 2;

/// The value of `--io-backend`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum BackendChoice {
    #[default]
    Auto,
    IoUring,
    Epoll,
}

impl FromStr for BackendChoice {
    type Err = String;

    fn from_str(name: &str) -> Result<BackendChoice, String> {
        match name.trim().to_ascii_lowercase().as_str() {
            "auto" => Ok(BackendChoice::Auto),
            "io_uring" | "io-uring" => Ok(BackendChoice::IoUring),
            "epoll" => Ok(BackendChoice::Epoll),
            _ => Err(format!(
                "{name:?} is not an I/O backend: use auto, io_uring or epoll"
            )),
        }
    }
}

impl BackendChoice {
    /// Raises the soft limits, and selects the backend of this process.
    pub(crate) fn select(self, shards: usize) -> (IoBackend, Finding) {
        limits::raise_nofile();
        let (backend, finding) = self.decide(shards);
        assert!(
            backend.select_for_process(),
            "an executor ran before the backend was selected"
        );
        (backend, finding)
    }

    fn decide(self, shards: usize) -> (IoBackend, Finding) {
        // No probe: a sandbox may kill the process for the attempt.
        if self == BackendChoice::Epoll {
            let finding = Finding::fine("io_uring", "not used (--io-backend epoll)");
            return (IoBackend::Epoll, finding);
        }
        limits::raise_memlock();
        let mut finding = kernel::io_uring(shards + STARTUP_EXECUTORS);
        if finding.severity == Severity::Fine {
            (IoBackend::IoUring, finding)
        } else if self == BackendChoice::IoUring {
            finding.advice += " With --io-backend auto, Millrace falls back to epoll.";
            (IoBackend::IoUring, finding)
        } else {
            finding.severity = Severity::Warning;
            finding.value += "; using the slower epoll backend";
            (IoBackend::Epoll, finding)
        }
    }
}

// The flag of the offline commands. A doc comment would replace their help texts.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct BackendArgs {
    /// I/O backend: io_uring, epoll, or auto for io_uring where it is available
    #[arg(
        long,
        env = "MILLRACE_IO_BACKEND",
        value_name = "BACKEND",
        default_value = "auto",
        global = true,
        hide_env_values = true
    )]
    io_backend: BackendChoice,
}

impl BackendArgs {
    /// Falls back without a warning, which would only clutter the output of a command.
    pub fn select(&self) -> Result<(), Failure> {
        let (_, finding) = self.io_backend.select(1);
        if finding.severity == Severity::Fatal {
            let message = format!("cannot set up io_uring: {}", finding.value);
            return Err(Failure::new(message).with_advice(finding.advice));
        }
        Ok(())
    }
}
