//! Probes the host, without knowing the configuration. Every warning or fatal finding includes advice.

pub mod data_dirs;
pub mod disk;
pub mod io_backend;
pub mod kernel;
pub mod limits;
pub mod ownership;
pub mod ports;

/// How a finding affects `serve`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Severity {
    Fine,
    /// `serve` works, with a loss that the advice names.
    Warning,
    /// `serve` would not start.
    Fatal,
}

/// One row of `millrace check`.
#[derive(Clone, Debug)]
pub struct Finding {
    pub item: &'static str,
    pub value: String,
    pub severity: Severity,
    /// What to change; empty where all is fine.
    pub advice: String,
}

impl Finding {
    pub fn fine(item: &'static str, value: impl Into<String>) -> Finding {
        Finding {
            item,
            value: value.into(),
            severity: Severity::Fine,
            advice: String::new(),
        }
    }

    pub fn warning(
        item: &'static str,
        value: impl Into<String>,
        advice: impl Into<String>,
    ) -> Finding {
        Finding {
            item,
            value: value.into(),
            severity: Severity::Warning,
            advice: advice.into(),
        }
    }

    pub fn fatal(
        item: &'static str,
        value: impl Into<String>,
        advice: impl Into<String>,
    ) -> Finding {
        Finding {
            item,
            value: value.into(),
            severity: Severity::Fatal,
            advice: advice.into(),
        }
    }
}

/// What the defaults of the configuration depend on.
#[derive(Clone, Debug)]
pub struct Machine {
    /// CPUs this process may run on, ascending; at least one.
    pub cpus: Vec<usize>,
    /// Cores worth of time it may use (a container's quota may be less than its CPUs).
    pub parallelism: usize,
    /// Memory it may use: the machine's, or its control group's if that is less.
    pub memory_bytes: u64,
}

impl Machine {
    pub fn probe() -> Machine {
        let cpus = millrace_system::cpus::allowed_cpus();
        let parallelism = std::thread::available_parallelism()
            .map_or(1, |n| n.get())
            .min(cpus.len());
        Machine {
            cpus,
            parallelism,
            memory_bytes: limits::memory_bytes(),
        }
    }
}
