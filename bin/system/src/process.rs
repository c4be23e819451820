//! The memory, CPU time and disk I/O of this process, as the kernel accounts them.

pub fn resident_bytes() -> Option<u64> {
    field_bytes(
        &std::fs::read_to_string("/proc/self/status").ok()?,
        "VmRSS:",
    )
}

/// The value of a line such as `MemTotal: 2048 kB`.
pub fn field_bytes(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = value.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib << 10)
}

/// The CPU time of this process or of the calling thread, depending on `clock`.
pub fn cpu_seconds(clock: libc::clockid_t) -> f64 {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the kernel fills in the struct it is given.
    if unsafe { libc::clock_gettime(clock, &mut time) } != 0 {
        return 0.0;
    }
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// Bytes that all threads together have transferred from and to storage. Includes io_uring and direct I/O.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskIo {
    pub read_bytes: u64,
    pub written_bytes: u64,
}

impl DiskIo {
    /// `None` if the kernel has no I/O accounting.
    pub fn now() -> Option<DiskIo> {
        DiskIo::parse(&std::fs::read_to_string("/proc/self/io").ok()?)
    }

    fn parse(text: &str) -> Option<DiskIo> {
        let field = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name))?;
            value.trim().parse().ok()
        };
        Some(DiskIo {
            read_bytes: field("read_bytes:")?,
            written_bytes: field("write_bytes:")?,
        })
    }

    pub fn since(self, earlier: DiskIo) -> DiskIo {
        DiskIo {
            read_bytes: self.read_bytes.saturating_sub(earlier.read_bytes),
            written_bytes: self.written_bytes.saturating_sub(earlier.written_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_storage_counters_are_read() {
        let text = "rchar: 1\nwchar: 2\nread_bytes: 3\ncancelled_write_bytes: 5\nwrite_bytes: 4\n";
        let io = DiskIo::parse(text).unwrap();
        assert_eq!((io.read_bytes, io.written_bytes), (3, 4));
        assert_eq!(DiskIo::parse("rchar: 1\n"), None);
    }
}
