//! Checks a directory's file system, and measures its fsync latency and bandwidth.

use super::{Finding, Severity};
use millrace_plumbing::byte_size::ByteSize;
use millrace_rt::fs::{Quota, Space, quota_blocking, space_blocking};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const BLOCK_BYTES: usize = 4096;

/// Less than this, beyond what is needed, is soon used up.
const FREE_BYTES_LOW: u64 = 4 << 30;

const FLUSH_FILE_BYTES: u64 = 16 << 20;
const FLUSHES_MAX: usize = 4_000;
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);

const BANDWIDTH_FILE_BYTES: u64 = 512 << 20;
const BANDWIDTH_WRITE_BYTES: usize = 1 << 20;
const BANDWIDTH_WRITERS: u64 = 4;
const BANDWIDTH_TIME_MAX: Duration = Duration::from_secs(3);

/// The free space below which a broker rejects produce requests, and whether a broker has used the directory before. In that case it may
/// start with less, to serve fetches and deletions.
#[derive(Clone, Copy, Debug)]
pub struct SpaceRequirement {
    pub bytes: u64,
    pub used: bool,
}

/// What the directory allows. A directory that does not exist yet is judged by its nearest parent.
pub fn findings(item: &'static str, dir: &Path, room: SpaceRequirement) -> Vec<Finding> {
    let place = match existing(dir) {
        Ok(place) => place,
        Err(error) => {
            let advice = match error.kind() {
                io::ErrorKind::PermissionDenied => {
                    "This user cannot access the path: choose a directory that the user owns."
                }
                _ => "Choose another directory.",
            };
            return vec![Finding::fatal(
                item,
                format!("{}: {error}", dir.display()),
                advice,
            )];
        }
    };
    let shown = if place == dir {
        dir.display().to_string()
    } else {
        format!("{} (to be created)", dir.display())
    };
    if !place.is_dir() {
        let advice = format!(
            "{} is not a directory: choose another path.",
            place.display()
        );
        return vec![Finding::fatal(item, shown, advice)];
    }
    let system = file_system(&place);
    let mut all = vec![match direct_io(dir, &place, &system) {
        Ok(_) if matches!(system.as_str(), "tmpfs" | "ramfs") => Finding::warning(
            item,
            format!("{shown} on {system}"),
            format!("{system} is memory-backed: all data is lost when the machine stops."),
        ),
        Ok(false) => Finding::warning(
            item,
            format!("{shown} on {system}, without direct I/O"),
            "Writes go through the page cache, which --memory does not cover. For full speed, use ext4 or xfs on a local disk.",
        ),
        Ok(true) => Finding::fine(item, format!("{shown} on {system}, direct I/O works")),
        Err(advice) => Finding::fatal(item, format!("{shown} on {system}"), advice),
    }];
    all.push(free_space(&place, room));
    all
}

/// The directory itself or the nearest parent that exists.
pub fn existing(dir: &Path) -> io::Result<PathBuf> {
    let absolute = std::path::absolute(dir)?;
    for place in absolute.ancestors() {
        match place.metadata() {
            Ok(_) if place == absolute => return Ok(dir.to_path_buf()),
            Ok(_) => return Ok(place.to_path_buf()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        }
    }
    Err(io::Error::from(io::ErrorKind::NotFound))
}

fn free_space(place: &Path, room: SpaceRequirement) -> Finding {
    match free_bytes(place) {
        Ok((Space::UNKNOWN_BYTES, None)) => Finding::warning(
            "free space",
            "not reported by the file system",
            "Producers cannot be paused before the space runs out: set retention.bytes on topics.",
        ),
        Ok((free, None)) => check_free_space(free, place, room),
        Ok((free, Some(quota))) => {
            let mut found = check_free_space(free, place, room);
            found.value += &format!(" of a quota of {}", ByteSize(quota.limit).human());
            if found.severity != Severity::Fine {
                found.advice += " The limit is the disk quota, not the disk size: raising the quota also helps.";
            }
            found
        }
        Err(error) => Finding::warning(
            "free space",
            error.to_string(),
            "Check the free space with `df`.",
        ),
    }
}

fn check_free_space(free: u64, place: &Path, room: SpaceRequirement) -> Finding {
    let value = ByteSize(free).human();
    let wanted = ByteSize(room.bytes).human();
    if free < room.bytes && room.used {
        let advice = format!(
            "Produce requests may be rejected until about {wanted} are free; fetching and deleting still work. If startup fails for lack \
             of space, free that much."
        );
        return Finding::warning("free space", value, advice);
    }
    if free < room.bytes {
        let advice = format!(
            "Free at least {wanted} on {}; fewer --shards, less --memory, a smaller --disk-reserve or --dev need less.",
            place.display()
        );
        return Finding::fatal("free space", value, advice);
    }
    if free - room.bytes < FREE_BYTES_LOW {
        return Finding::warning(
            "free space",
            value,
            "Disk space is low: set retention.bytes on topics, or add space.",
        );
    }
    Finding::fine("free space", value)
}

/// Bytes that this user may still write, and the quota if that is what limits them.
fn free_bytes(place: &Path) -> io::Result<(u64, Option<Quota>)> {
    let free = space_blocking(place)?.free;
    Ok((
        free,
        quota_blocking(place)?.filter(|quota| quota.free <= free),
    ))
}

/// The name of the file system that holds `place`.
fn file_system(place: &Path) -> String {
    let full = place.canonicalize().unwrap_or_else(|_| place.to_path_buf());
    // Without the list of mounts the file system is unknown, which is what is said then.
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    file_system_at(&mounts, &full).unwrap_or_else(|| "an unknown file system".to_string())
}

/// Type of the longest mount point that holds `path`; a later mount hides an earlier one.
fn file_system_at(mountinfo: &str, path: &Path) -> Option<String> {
    let mounts = mountinfo.lines().filter_map(|line| {
        let (left, right) = line.split_once(" - ")?;
        let point = left.split(' ').nth(4)?.replace("\\040", " ");
        Some((point, right.split(' ').next()?))
    });
    let above = mounts.filter(|(point, _)| path.starts_with(point));
    let (_, kind) = above.max_by_key(|(point, _)| point.len())?;
    Some(kind.to_string())
}

/// Creates a file, for direct I/O if possible, and unlinks it at once, so that a kill leaves no data behind.
fn probe_file(dir: &Path) -> io::Result<File> {
    // Not the process ID, which is the same at every start of a container.
    let path = dir.join(format!(".millrace-probe-{}", uuid::Uuid::new_v4()));
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .open(&path)?;
    std::fs::remove_file(&path)?;
    enable_direct_io(&file)?;
    Ok(file)
}

/// Returns false if the file system has no direct I/O.
fn enable_direct_io(file: &File) -> io::Result<bool> {
    // SAFETY: the descriptor is open.
    if unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETFL, libc::O_DIRECT) } == 0 {
        return Ok(true);
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        Some(libc::EINVAL | libc::EOPNOTSUPP) => Ok(false),
        Some(_) | None => Err(error),
    }
}

/// Memory aligned for direct I/O, filled with zeros.
struct Aligned(Vec<u8>);

impl Aligned {
    fn zeroed(len: usize) -> Aligned {
        Aligned(vec![0; len + BLOCK_BYTES])
    }

    fn as_slice(&self) -> &[u8] {
        let start = self.0.as_ptr().align_offset(BLOCK_BYTES);
        &self.0[start..][..self.0.len() - BLOCK_BYTES]
    }
}

/// Writes one aligned block as the journal does. Returns whether that used direct I/O, or what to change.
fn direct_io(dir: &Path, place: &Path, system: &str) -> Result<bool, String> {
    let advise = |error: io::Error| advise_direct(&error, dir, place, system);
    let probe = probe_file(place).map_err(advise)?;
    let block = Aligned::zeroed(BLOCK_BYTES);
    if let Err(error) = probe.write_all_at(block.as_slice(), 0) {
        let is_misaligned = error.raw_os_error() == Some(libc::EINVAL);
        return Err(match direct_alignment(&probe) {
            Some(bytes) if is_misaligned && bytes > BLOCK_BYTES as u64 => format!(
                "The device requires direct I/O in blocks of {bytes} bytes, but Millrace writes blocks of \
                 {BLOCK_BYTES}: use a device, or format an NVMe namespace, with a logical block size of at most \
                 {BLOCK_BYTES}."
            ),
            Some(_) | None => advise(error),
        });
    }
    probe.sync_data().map_err(advise)?;
    enable_direct_io(&probe).map_err(advise)
}

/// The block size that direct I/O on `file` requires, if the kernel reports it (Linux 6.1 and newer).
fn direct_alignment(file: &File) -> Option<u64> {
    // SAFETY: a statx is plain numbers, for which all zeros is a valid value.
    let mut stat: libc::statx = unsafe { std::mem::zeroed() };
    let (fd, mask) = (file.as_raw_fd(), libc::STATX_DIOALIGN);
    // SAFETY: the descriptor is open, the path is an empty C string, and the kernel fills in `stat`.
    let result = unsafe { libc::statx(fd, c"".as_ptr(), libc::AT_EMPTY_PATH, mask, &mut stat) };
    (result == 0 && stat.stx_mask & mask != 0).then_some(u64::from(stat.stx_dio_offset_align))
}

fn advise_direct(error: &io::Error, dir: &Path, place: &Path, system: &str) -> String {
    let uid = super::ownership::this_user();
    match error.raw_os_error() {
        Some(libc::EINVAL | libc::EOPNOTSUPP) => format!(
            "{system} rejects aligned writes or fdatasync, which durable acknowledgements require: put --data-dir \
             on ext4 or xfs on a local disk."
        ),
        Some(libc::EACCES | libc::EPERM) if dir != place => format!(
            "This user may not create {0}: create it for the user (`sudo install -d -o $(id -un) {0}`) or choose \
             another directory. In a container, make the volume at {1} writable for UID {uid}.",
            dir.display(),
            place.display()
        ),
        Some(libc::EACCES | libc::EPERM) => format!(
            "This user may not write to {}: change its owner (`sudo chown $(id -un) {0}`) or choose another directory. \
             In a container, make the volume writable for UID {uid}.",
            place.display()
        ),
        Some(libc::EROFS) => format!(
            "{} is read-only: remount it read-write or choose another directory. If `dmesg` shows file system errors, \
             repair the file system first.",
            place.display()
        ),
        Some(libc::ENOSPC) => format!("No space is left on {}: free some.", place.display()),
        Some(libc::EDQUOT) => format!(
            "The disk quota for {} is exhausted: raise it.",
            place.display()
        ),
        _ => format!(
            "Writing a probe file to {} failed ({error}): check the disk and `dmesg`.",
            place.display()
        ),
    }
}

/// A device's performance, measured through its file system.
pub struct DiskPerformance {
    /// Latency of one 4 KiB direct write plus fdatasync into blocks written before.
    pub flush_p50: Duration,
    pub flush_p99: Duration,
    pub flushes: usize,
    /// Sequential direct writes of 1 MiB, four at a time, one flush at the end.
    pub write_bytes_per_second: f64,
}

/// Measures for at most about six seconds, writing at most 528 MiB and a quarter of the free space.
pub fn measure(dir: &Path) -> io::Result<DiskPerformance> {
    let place = existing(dir)?;
    let room = free_bytes(&place)?.0 / 4;
    let mut latencies = flush_latencies(&place, FLUSH_FILE_BYTES.min(room))?;
    latencies.sort_unstable();
    let at = |q: f64| latencies[((latencies.len() - 1) as f64 * q) as usize];
    Ok(DiskPerformance {
        flush_p50: at(0.50),
        flush_p99: at(0.99),
        flushes: latencies.len(),
        write_bytes_per_second: bandwidth(&place, BANDWIDTH_FILE_BYTES.min(room))?,
    })
}

/// At least one latency. The file is written once before, as a recycled journal file is.
fn flush_latencies(place: &Path, file_bytes: u64) -> io::Result<Vec<Duration>> {
    let blocks = (file_bytes / BLOCK_BYTES as u64).max(1);
    let probe = probe_file(place)?;
    let chunk = Aligned::zeroed(BANDWIDTH_WRITE_BYTES);
    let mut written = 0;
    while written < blocks * BLOCK_BYTES as u64 {
        let len = (blocks * BLOCK_BYTES as u64 - written).min(chunk.as_slice().len() as u64);
        probe.write_all_at(&chunk.as_slice()[..len as usize], written)?;
        written += len;
    }
    probe.sync_all()?;
    let started = Instant::now();
    let mut latencies = Vec::with_capacity(FLUSHES_MAX);
    while latencies.is_empty()
        || (latencies.len() < FLUSHES_MAX && started.elapsed() < FLUSH_TIME_MAX)
    {
        let begun = Instant::now();
        let block = latencies.len() as u64 % blocks;
        probe.write_all_at(&chunk.as_slice()[..BLOCK_BYTES], block * BLOCK_BYTES as u64)?;
        probe.sync_data()?;
        latencies.push(begun.elapsed());
    }
    Ok(latencies)
}

/// Bytes per second of new data, as segments are written.
fn bandwidth(place: &Path, file_bytes: u64) -> io::Result<f64> {
    let probe = probe_file(place)?;
    let writes = (file_bytes / BANDWIDTH_WRITE_BYTES as u64).max(1);
    let started = Instant::now();
    let file = &probe;
    let done: Vec<io::Result<u64>> = std::thread::scope(|scope| {
        let writers: Vec<_> = (0..BANDWIDTH_WRITERS)
            .map(|writer| {
                scope.spawn(move || {
                    let chunk = Aligned::zeroed(BANDWIDTH_WRITE_BYTES);
                    let mut done = 0;
                    for n in (writer..writes).step_by(BANDWIDTH_WRITERS as usize) {
                        if started.elapsed() > BANDWIDTH_TIME_MAX {
                            break;
                        }
                        file.write_all_at(chunk.as_slice(), n * BANDWIDTH_WRITE_BYTES as u64)?;
                        done += BANDWIDTH_WRITE_BYTES as u64;
                    }
                    Ok(done)
                })
            })
            .collect();
        writers
            .into_iter()
            .map(|w| w.join().expect("a writer does not panic"))
            .collect()
    });
    let bytes = done.into_iter().sum::<io::Result<u64>>()?;
    probe.sync_data()?;
    Ok(bytes as f64 / started.elapsed().as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_mount_point_wins() {
        let mounts =
            "1 0 8:1 / / rw - ext4 /dev/sda rw\n2 1 0:3 / /tmp rw shared:1 - tmpfs tmpfs rw\n";
        assert_eq!(
            file_system_at(mounts, Path::new("/tmp/x")).as_deref(),
            Some("tmpfs")
        );
        assert_eq!(
            file_system_at(mounts, Path::new("/tmpx")).as_deref(),
            Some("ext4")
        );
    }

    const NO_ROOM: SpaceRequirement = SpaceRequirement {
        bytes: 0,
        used: false,
    };

    #[test]
    fn too_little_room_stops_only_a_new_broker() {
        let check = |free, used, expected| {
            let room = SpaceRequirement {
                bytes: 1 << 30,
                used,
            };
            let found = check_free_space(free, Path::new("/x"), room);
            assert_eq!(found.severity, expected, "{found:?}");
        };
        check((1 << 30) - 1, false, Severity::Fatal);
        check((1 << 30) - 1, true, Severity::Warning);
        check(1 << 30, false, Severity::Warning);
        check(6 << 30, false, Severity::Fine);
    }

    #[test]
    fn a_directory_to_be_created_is_judged_by_its_parent_and_left_alone() {
        let dir = std::env::temp_dir().join(format!("millrace-disk-{}", std::process::id()));
        std::fs::create_dir(&dir).unwrap();
        let wanted = dir.join("a/b");
        let found = findings("data directory", &wanted, NO_ROOM);
        assert!(
            found[0].value.contains("to be created"),
            "{}",
            found[0].value
        );
        assert!(!wanted.exists());
        assert_eq!(
            std::fs::read_dir(&dir).unwrap().count(),
            0,
            "a probe was left behind"
        );
        std::fs::remove_dir(&dir).unwrap();
    }

    #[test]
    fn probe_of_a_killed_process_does_not_block_startup() {
        let dir = std::env::temp_dir().join(format!("millrace-killed-{}", std::process::id()));
        std::fs::create_dir(&dir).unwrap();
        let _open = probe_file(&dir).unwrap();
        assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 0);
        // The name that releases up to b729c33 use.
        let leftover = dir.join(format!(".millrace-probe-{}", std::process::id()));
        std::fs::write(leftover, "").unwrap();
        let found = findings("data directory", &dir, NO_ROOM);
        assert_ne!(found[0].severity, Severity::Fatal, "{found:?}");
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn a_file_in_the_way_stops() {
        let path = std::env::temp_dir().join(format!("millrace-file-{}", std::process::id()));
        std::fs::write(&path, "x").unwrap();
        assert_eq!(
            findings("data directory", &path, NO_ROOM)[0].severity,
            Severity::Fatal
        );
        std::fs::remove_file(&path).unwrap();
    }

    #[test]
    fn the_advice_names_the_reason() {
        let advise = |code| {
            advise_direct(
                &io::Error::from_raw_os_error(code),
                Path::new("/x"),
                Path::new("/x"),
                "tmpfs",
            )
        };
        assert!(advise(libc::EINVAL).contains("tmpfs rejects aligned writes"));
        assert!(advise(libc::EACCES).contains("chown"));
        assert!(advise(libc::EROFS).contains("read-only"));
        assert!(advise(libc::EDQUOT).contains("quota"));
    }
}
