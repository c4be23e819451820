//! The disk I/O of this process, as the kernel accounts it.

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
