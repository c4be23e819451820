//! Reads the disk quotas that `statvfs` does not reflect: those of users and groups, and of btrfs subvolumes.
//!
//! Project quotas on ext4 and xfs, and ZFS dataset quotas, need nothing here: the kernel applies them to `statvfs`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use super::super::fs::Quota;

// From linux/quota.h.
const USRQUOTA: libc::c_int = 0;
const GRPQUOTA: libc::c_int = 1;
const QUOTA_BLOCK_BYTES: u64 = 1024;

// From linux/btrfs.h and linux/btrfs_tree.h.
const BTRFS_IOC_INO_LOOKUP: libc::Ioctl = libc::_IOWR::<InodeLookup>(0x94, 18);
const BTRFS_IOC_FS_INFO: libc::Ioctl = libc::_IOR::<FsInfo>(0x94, 31);
const BTRFS_SUBVOLUME_ROOT: u64 = 256;
/// The bit in `limit_flags`, the file with the limit, and the file with the usage.
const QGROUP_LIMITS: [(u64, &str, &str); 2] = [
    (1, "max_referenced", "referenced"),
    (2, "max_exclusive", "exclusive"),
];

#[repr(C)]
struct InodeLookup {
    tree: u64,
    object: u64,
    name: [u8; 4080],
}

#[repr(C)]
struct FsInfo {
    devices: [u64; 2],
    id: [u8; 16],
    rest: [u8; 992],
}

/// Where to read a quota.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Source {
    /// The sysfs directory of a subvolume's qgroup. It exists only while quotas are enabled.
    Qgroup(PathBuf),
    User,
    Group,
}

#[derive(Clone)]
struct Device {
    sources: Vec<Source>,
    last: Option<Quota>,
}

/// One entry for each device that holds a data or journal directory.
static DEVICES: Mutex<BTreeMap<u64, Device>> = Mutex::new(BTreeMap::new());

/// Returns the quota with the least room among those that apply to `path`, which is on `device`.
///
/// If a quota cannot be read, for example for a shortage of descriptors, the previous result stands.
pub(crate) fn tightest(path: &Path, device: u64) -> Option<Quota> {
    let devices = || DEVICES.lock().unwrap_or_else(PoisonError::into_inner);
    let known = devices().get(&device).cloned();
    let previous = known.as_ref().and_then(|known| known.last);
    let sources = known.map_or_else(|| sources(path, device), |known| Ok(known.sources));
    let read = sources.and_then(|sources| {
        let mut quotas = Vec::new();
        for source in &sources {
            quotas.extend(source.read(path)?);
        }
        let last = quotas.into_iter().min_by_key(|quota| quota.free);
        devices().insert(device, Device { sources, last });
        Ok(last)
    });
    read.unwrap_or_else(|error| {
        // Released `--log-level` filters name this target.
        tracing::debug!(target: "millrace_rt::glommio::quota", path = %path.display(), %error, "cannot read the disk quota");
        previous
    })
}

fn sources(path: &Path, device: u64) -> io::Result<Vec<Source>> {
    let file = File::open(path)?;
    if super::fs::file_system_type(&file)? == libc::BTRFS_SUPER_MAGIC as u64 {
        return Ok(vec![Source::Qgroup(qgroup_dir(&file)?)]);
    }
    // Mount options tell whether limits are enforced. They also spare other file systems the quotactl call, for which a
    // seccomp filter may kill the process.
    let mounts = fs::read("/proc/self/mountinfo")?;
    Ok(enforced(&String::from_utf8_lossy(&mounts), device))
}

/// The quotas that `device` is mounted with.
fn enforced(mountinfo: &str, device: u64) -> Vec<Source> {
    let numbers = format!("{}:{}", libc::major(device), libc::minor(device));
    let mut lines = mountinfo.lines();
    let mount = lines.find(|line| line.split(' ').nth(2) == Some(&numbers));
    let options = mount.and_then(|line| line.rsplit(' ').next());
    let source = |option: &str| match option.split('=').next() {
        Some("usrquota" | "usrjquota") => Some(Source::User),
        Some("grpquota" | "grpjquota") => Some(Source::Group),
        Some(_) | None => None,
    };
    let options = options.into_iter().flat_map(|options| options.split(','));
    options.filter_map(source).collect()
}

fn qgroup_dir(file: &File) -> io::Result<PathBuf> {
    let mut info = FsInfo {
        devices: [0; 2],
        id: [0; 16],
        rest: [0; 992],
    };
    // With these arguments the lookup needs no privilege, and returns the ID of the file's subvolume.
    let mut lookup = InodeLookup {
        tree: 0,
        object: BTRFS_SUBVOLUME_ROOT,
        name: [0; 4080],
    };
    // SAFETY: the descriptor is open, and each request number encodes the size of the structure that it is given.
    let failed = unsafe {
        libc::ioctl(file.as_raw_fd(), BTRFS_IOC_FS_INFO, &raw mut info) != 0
            || libc::ioctl(file.as_raw_fd(), BTRFS_IOC_INO_LOOKUP, &raw mut lookup) != 0
    };
    if failed {
        return Err(io::Error::last_os_error());
    }
    let id = uuid::Uuid::from_bytes(info.id);
    Ok(format!("/sys/fs/btrfs/{id}/qgroups/0_{}", lookup.tree).into())
}

impl Source {
    fn read(&self, path: &Path) -> io::Result<Option<Quota>> {
        // SAFETY: neither call has arguments, or can fail.
        let (user, group) = unsafe { (libc::geteuid(), libc::getegid()) };
        match self {
            Source::Qgroup(dir) => match read_qgroup(dir) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                read => read,
            },
            // Limits are not enforced on root, and xfs stores its default limits under ID 0.
            Source::User | Source::Group if user == 0 => Ok(None),
            Source::Group if group == 0 => Ok(None),
            Source::User => read_id(path, USRQUOTA, user),
            Source::Group => read_id(path, GRPQUOTA, group),
        }
    }
}

fn read_qgroup(dir: &Path) -> io::Result<Option<Quota>> {
    let number = |name: &str| -> io::Result<u64> {
        let text = fs::read_to_string(dir.join(name))?;
        text.trim().parse().map_err(io::Error::other)
    };
    let flags = number("limit_flags")?;
    let mut quotas = Vec::new();
    for (_, limit, used) in QGROUP_LIMITS.iter().filter(|(bit, ..)| flags & bit != 0) {
        // Writes count as reservations until btrfs commits its transaction.
        let reserved =
            number("rsv_data")? + number("rsv_meta_pertrans")? + number("rsv_meta_prealloc")?;
        quotas.push(quota(number(limit)?, number(used)? + reserved));
    }
    Ok(quotas.into_iter().min_by_key(|quota| quota.free))
}

fn read_id(path: &Path, kind: libc::c_int, id: u32) -> io::Result<Option<Quota>> {
    let file = File::open(path)?;
    // SAFETY: all zeros is a valid dqblk.
    let mut usage: libc::dqblk = unsafe { std::mem::zeroed() };
    let command = libc::QCMD(libc::Q_GETQUOTA, kind);
    let fd = file.as_raw_fd();
    // SAFETY: the descriptor is open, and Q_GETQUOTA writes one dqblk.
    if unsafe { libc::syscall(libc::SYS_quotactl_fd, fd, command, id, &raw mut usage) } == 0 {
        return Ok(of_usage(&usage));
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        // Quotas are off, the ID has none, or the kernel is older than 5.14.
        Some(libc::ESRCH | libc::ENOENT | libc::ENOSYS) => Ok(None),
        Some(_) | None => Err(error),
    }
}

/// A soft limit counts as well, because it becomes hard after its grace period.
fn of_usage(usage: &libc::dqblk) -> Option<Quota> {
    let limits = [usage.dqb_bhardlimit, usage.dqb_bsoftlimit];
    let blocks = limits.into_iter().filter(|limit| *limit > 0).min()?;
    let limit = blocks.saturating_mul(QUOTA_BLOCK_BYTES);
    Some(quota(limit, usage.dqb_curspace))
}

fn quota(limit: u64, used: u64) -> Quota {
    Quota {
        limit,
        free: limit.saturating_sub(used),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_enforced_quotas_are_read() {
        let mounts = "1 0 8:1 / / rw - ext4 /dev/sda1 rw,quota,usrquota\n\
            2 1 8:2 / /a rw shared:1 - xfs /dev/sda2 rw,uqnoenforce,grpquota\n\
            3 1 8:3 / /b rw - ext4 /dev/sda3 rw,jqfmt=vfsv1,usrjquota=aquota.user\n\
            4 1 8:4 / /usrquota rw - xfs /dev/sda4 rw,noquota\n";
        let of = |minor| enforced(mounts, libc::makedev(8, minor));
        assert_eq!(of(1), [Source::User]);
        assert_eq!(of(2), [Source::Group]);
        assert_eq!(of(3), [Source::User]);
        assert_eq!(of(4), []);
        assert_eq!(of(5), []);
    }

    #[test]
    fn the_lower_of_soft_and_hard_limit_applies() {
        let of = |dqb_bhardlimit, dqb_bsoftlimit| {
            let usage = libc::dqblk {
                dqb_bhardlimit,
                dqb_bsoftlimit,
                dqb_curspace: 3_000,
                // SAFETY: all zeros is a valid dqblk.
                ..unsafe { std::mem::zeroed() }
            };
            of_usage(&usage).map(|quota| (quota.limit, quota.free))
        };
        assert_eq!(of(0, 0), None);
        assert_eq!(of(10, 0), Some((10_240, 7_240)));
        assert_eq!(of(10, 4), Some((4_096, 1_096)));
        assert_eq!(of(0, 2), Some((2_048, 0)));
    }
}
