//! Checks the kernel version, the availability of io_uring and the transparent huge page mode.

use super::{Finding, Severity, limits};
use millrace_plumbing::byte_size::ByteSize;
use millrace_rt::IoBackend;
use millrace_system::huge_pages::HUGE_PAGES;
use millrace_system::huge_pages::HugePageMode;

/// Older kernels lack io_uring operations that the runtime uses.
const KERNEL_MIN: (u32, u32, u32) = (5, 8, 0);
/// From here on, io_uring's workers are threads of the process, and see its `/proc/self`.
const KERNEL_SUPPORTED: (u32, u32, u32) = (5, 12, 0);
/// The long-term series 5.10 got those workers with this release.
const KERNEL_BACKPORT: (u32, u32, u32) = (5, 10, 162);
const REQUIREMENT: &str = "Linux 5.12 or newer (or 5.10 from 5.10.162)";

/// Only io_uring needs a recent kernel.
pub fn version(backend: IoBackend) -> Finding {
    // Judged as an unknown version where it cannot be read.
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    if backend == IoBackend::IoUring {
        check_version(release.trim())
    } else {
        Finding::fine("kernel", release.trim())
    }
}

fn check_version(release: &str) -> Finding {
    let mut numbers = release
        .split(|c: char| !c.is_ascii_digit())
        .map(|n| n.parse::<u32>().unwrap_or(0));
    let mut next = || numbers.next().unwrap_or(0);
    let have = (next(), next(), next());
    if have >= KERNEL_SUPPORTED || (KERNEL_BACKPORT..(5, 11, 0)).contains(&have) {
        Finding::fine("kernel", release)
    } else if have >= KERNEL_MIN {
        // Not a stop: distributions backport without changing the version.
        let advice = format!(
            "Millrace supports {REQUIREMENT}: older io_uring cannot open files through /proc/self, and the fallback is \
             untested there. Boot a newer kernel, unless `uname -v` shows that this one is."
        );
        Finding::warning("kernel", release, advice)
    } else if have == (0, 0, 0) {
        let advice = format!("Cannot read /proc/sys/kernel/osrelease; {REQUIREMENT} is needed.");
        Finding::warning("kernel", "unknown", advice)
    } else {
        let advice = format!("{REQUIREMENT} is needed for io_uring: boot a newer kernel.");
        Finding::fatal("kernel", release, advice)
    }
}

/// Checks that io_uring can run `executors` at once.
pub fn io_uring(executors: usize) -> Finding {
    let kernel = version(IoBackend::IoUring);
    if kernel.severity == Severity::Fatal {
        return Finding::fatal(
            "io_uring",
            format!("Linux {} is too old", kernel.value),
            kernel.advice,
        );
    }
    let Err(error) = IoBackend::probe_io_uring(executors) else {
        return Finding::fine("io_uring", "available");
    };
    if error.raw_os_error() == Some(libc::ENOMEM) {
        let needed = IoBackend::IO_URING_MEMLOCK_BYTES_PER_EXECUTOR * executors as u64;
        let needed = ByteSize(needed.max(IoBackend::IO_URING_MEMLOCK_BYTES_MIN)).human();
        let limit = limits::memlock().value;
        return Finding::fatal(
            "io_uring",
            format!(
                "needs {needed} of the memlock limit, which is {limit} for all of this user's processes"
            ),
            "Raise the hard limit: `memlock` in /etc/security/limits.conf, LimitMEMLOCK=infinity under systemd, or \
             `--ulimit memlock=-1` in Docker.",
        );
    }
    // Kernels before 6.6 have no such switch.
    let disabled =
        std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled").unwrap_or_default();
    explain_io_uring_error(
        error.raw_os_error().unwrap_or(0),
        disabled.trim(),
        &error.to_string(),
    )
}

fn explain_io_uring_error(code: i32, disabled: &str, text: &str) -> Finding {
    let advice = match (code, disabled) {
        (libc::EPERM, "1" | "2") => format!(
            "The kernel forbids io_uring (kernel.io_uring_disabled = {disabled}): `sudo sysctl -w kernel.io_uring_disabled=0`."
        ),
        (libc::EPERM | libc::EACCES, _) => "A sandbox forbids io_uring: in Docker or Podman allow it with \
             `--security-opt seccomp=FILE`, a profile with io_uring_setup, io_uring_enter and io_uring_register such as \
             Millrace's bin/image/seccomp.json; under systemd check SystemCallFilter=."
            .to_string(),
        (libc::ENOSYS, _) => format!(
            "This kernel has no io_uring, or a sandbox such as gVisor hides it: run on {REQUIREMENT}, built with \
             CONFIG_IO_URING."
        ),
        (libc::EMFILE | libc::ENFILE, _) => "No file descriptor is left: raise `ulimit -n`.".to_string(),
        _ => "io_uring_setup failed unexpectedly; check `dmesg`.".to_string(),
    };
    Finding::fatal("io_uring", text, advice)
}

pub fn huge_pages() -> Finding {
    match HugePageMode::read() {
        HugePageMode::Always => Finding::fine("huge pages", "always"),
        HugePageMode::Madvise => Finding::fine("huge pages", "madvise"),
        HugePageMode::Never => Finding::warning(
            "huge pages",
            "never",
            format!(
                "Large writes use more CPU without huge pages: `echo madvise | sudo tee {HUGE_PAGES}`."
            ),
        ),
        HugePageMode::Unknown => Finding::fine("huge pages", "unknown"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_versions_are_compared_as_numbers() {
        for (release, verdict) in [
            ("6.18.44-fc-v657", Severity::Fine),
            ("5.12", Severity::Fine),
            ("5.11.22", Severity::Warning),
            ("5.10.162", Severity::Fine),
            ("5.10.161", Severity::Warning),
            ("5.10.0-33-amd64", Severity::Warning),
            ("5.8", Severity::Warning),
            ("5.4.0-150-generic", Severity::Fatal),
            ("4.19", Severity::Fatal),
            ("", Severity::Warning),
        ] {
            assert_eq!(check_version(release).severity, verdict, "{release}");
        }
    }

    #[test]
    fn the_advice_fits_the_reason() {
        assert!(
            explain_io_uring_error(libc::EPERM, "2", "x")
                .advice
                .contains("sysctl")
        );
        assert!(
            explain_io_uring_error(libc::EPERM, "0", "x")
                .advice
                .contains("seccomp")
        );
        assert!(
            explain_io_uring_error(libc::ENOSYS, "", "x")
                .advice
                .contains("CONFIG_IO_URING")
        );
    }
}
