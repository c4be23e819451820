//! Classifies I/O errors caused by a resource shortage.
//!
//! Such operations are safe to retry. After any other error, the effect of an operation is unknown.

use std::io;

/// The resource whose shortage made an operation fail. A retry may succeed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ResourceShortage {
    /// File descriptors of this process, or of the whole machine.
    Descriptors,
    /// Kernel memory. Includes interrupted calls: both can be retried at once.
    Memory,
    /// Disk space, or quota.
    Space,
    /// Permission to access a file or directory.
    Permission,
    /// Write access: the file system is read-only. [`ResourceShortage::of`] does not return it.
    WriteAccess,
}

impl ResourceShortage {
    pub const ALL: [ResourceShortage; 5] = [
        ResourceShortage::Descriptors,
        ResourceShortage::Memory,
        ResourceShortage::Space,
        ResourceShortage::Permission,
        ResourceShortage::WriteAccess,
    ];

    /// The resource that this error is about; `None` for all other errors. Those include a read-only file system,
    /// because the kernel makes it read-only after errors.
    pub fn of(error: &io::Error) -> Option<ResourceShortage> {
        match error.raw_os_error() {
            Some(libc::EMFILE | libc::ENFILE) => Some(ResourceShortage::Descriptors),
            Some(libc::ENOMEM | libc::ENOBUFS | libc::EAGAIN | libc::EINTR) => {
                Some(ResourceShortage::Memory)
            }
            Some(libc::ENOSPC | libc::EDQUOT) => Some(ResourceShortage::Space),
            Some(libc::EACCES | libc::EPERM) => Some(ResourceShortage::Permission),
            Some(_) => None,
            // A write ends early if the disk is full.
            None => (error.kind() == io::ErrorKind::WriteZero).then_some(ResourceShortage::Space),
        }
    }

    /// The name for messages.
    pub fn name(self) -> &'static str {
        match self {
            ResourceShortage::Descriptors => "file descriptors",
            ResourceShortage::Memory => "memory",
            ResourceShortage::Space => "disk space",
            ResourceShortage::Permission => "permission for a file or folder",
            ResourceShortage::WriteAccess => "write access to the disk",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_transient_errors_are_shortages() {
        let of = |errno| ResourceShortage::of(&io::Error::from_raw_os_error(errno));
        assert_eq!(of(libc::EMFILE), Some(ResourceShortage::Descriptors));
        assert_eq!(of(libc::ENOSPC), Some(ResourceShortage::Space));
        assert_eq!(of(libc::EACCES), Some(ResourceShortage::Permission));
        for broken in [
            libc::EIO,
            libc::EROFS,
            libc::ENOENT,
            libc::ESTALE,
            libc::EBADF,
        ] {
            assert_eq!(of(broken), None, "{broken}");
        }
        let short = io::Error::from(io::ErrorKind::WriteZero);
        assert_eq!(ResourceShortage::of(&short), Some(ResourceShortage::Space));
        assert_eq!(ResourceShortage::of(&io::Error::other("a checksum")), None);
    }
}
