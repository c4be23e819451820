//! Checks CPUs, memory and resource limits (memlock, nofile). The only change it makes is to raise soft limits.

use super::Finding;
use crate::units::CpuList;
use millrace_plumbing::byte_size::ByteSize;
use millrace_system::process::field_bytes;
use std::path::Path;

/// Descriptors to start at all: rings, listeners, journals, log files of a few partitions.
const NOFILE_MIN: u64 = 256;

/// Descriptors of one shard's cache of open segments.
const NOFILE_PER_SHARD: u64 = 2_048;

/// Descriptors of one open segment: its log and its checksums.
const NOFILE_PER_SEGMENT: u64 = 2;

/// Descriptors that are in use before anybody connects or produces, and those of the admin HTTP server: of the process, and of
/// each shard.
const NOFILE_OWN: u64 = 96;
const NOFILE_OWN_PER_SHARD: u64 = 32;

/// Storage gets one in so many descriptors of a low limit.
const NOFILE_STORAGE_PART: u64 = 4;

/// Descriptors for connections before a warning is due.
const NOFILE_CONNECTIONS: u64 = 4_096;
const NOFILE_CONNECTIONS_ADVISED: u64 = 20_000;

pub fn cpus(shards: usize, cpus: &[usize], is_pinned: bool) -> Finding {
    let pinning = if is_pinned { "" } else { ", not pinned" };
    let value = format!(
        "{shards} shards on CPUs {}{pinning}",
        CpuList(cpus.to_vec())
    );
    if shards > cpus.len() {
        return Finding::warning(
            "cpus",
            value,
            format!(
                "Several shards share a core: use --shards {} or more --cpus for full speed.",
                cpus.len()
            ),
        );
    }
    Finding::fine("cpus", value)
}

/// Resident memory, relative to the budget.
const RESIDENT_PERCENT_MAX: u64 = 115;

pub fn memory(budget_bytes: u64) -> Finding {
    let have = memory_bytes();
    let value = format!(
        "budget {} of {}",
        ByteSize(budget_bytes).human(),
        ByteSize(have).human()
    );
    if budget_bytes > have {
        Finding::fatal(
            "memory",
            value,
            format!("Set --memory below {}.", ByteSize(have).human()),
        )
    } else if budget_bytes > have / RESIDENT_PERCENT_MAX * 100 {
        Finding::warning(
            "memory",
            value,
            "The broker may use 1.15 times its budget. Set --memory to 85% or less, or the OOM killer may end it.",
        )
    } else {
        Finding::fine("memory", value)
    }
}

/// Memory this process may use, in bytes: the least of the machine's and its control groups'.
pub fn memory_bytes() -> u64 {
    let total = std::fs::read_to_string("/proc/meminfo")
        .ok()
        .and_then(|text| field_bytes(&text, "MemTotal:"))
        .unwrap_or(1 << 30);
    // Without control groups only the machine's own memory limits us.
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = group_files(&groups).into_iter().filter_map(|file| {
        let text = std::fs::read_to_string(file).ok()?;
        text.trim().parse::<u64>().ok()
    });
    limits.fold(total, u64::min)
}

/// Files that may hold a memory limit: of this process' group and of every group above it.
fn group_files(cgroup: &str) -> Vec<std::path::PathBuf> {
    let mut files = Vec::new();
    for line in cgroup.lines() {
        let mut parts = line.splitn(3, ':');
        let (Some(_), Some(controllers), Some(path)) = (parts.next(), parts.next(), parts.next())
        else {
            continue;
        };
        let (root, name) = if controllers.is_empty() {
            ("/sys/fs/cgroup", "memory.max")
        } else if controllers.split(',').any(|c| c == "memory") {
            ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
        } else {
            continue;
        };
        // Inside a container the path is often relative to a root that is not visible: try upwards.
        for ancestor in Path::new(path.trim_start_matches('/')).ancestors() {
            files.push(Path::new(root).join(ancestor).join(name));
        }
    }
    files
}

/// Soft and hard limit; `u64::MAX` where unlimited.
fn limit(resource: libc::__rlimit_resource_t) -> (u64, u64) {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: the kernel fills in the struct it is given.
    let got = unsafe { libc::getrlimit(resource, &mut limit) };
    if got == 0 {
        (limit.rlim_cur, limit.rlim_max)
    } else {
        (0, 0)
    }
}

/// Informational: the probe of io_uring decides whether the limit is enough.
pub fn memlock() -> Finding {
    match limit(libc::RLIMIT_MEMLOCK).0 {
        libc::RLIM_INFINITY => Finding::fine("memlock", "unlimited"),
        bytes => Finding::fine("memlock", ByteSize(bytes).human()),
    }
}

pub fn nofile(shards: usize) -> Finding {
    // `serve` raises the soft limit to the hard one, so the hard one is what counts.
    check_nofile(limit(libc::RLIMIT_NOFILE).1, shards)
}

/// A limit that restricts neither the open segments nor the lowest default of `max.connections`.
fn ample_nofile(shards: u64) -> u64 {
    let storage = NOFILE_PER_SHARD * shards;
    let all = storage + NOFILE_OWN + NOFILE_OWN_PER_SHARD * shards + NOFILE_CONNECTIONS_ADVISED;
    all.max(storage * NOFILE_STORAGE_PART).next_power_of_two()
}

fn check_nofile(hard: u64, shards: usize) -> Finding {
    let want = NOFILE_PER_SHARD * shards as u64 + NOFILE_CONNECTIONS;
    let room = DescriptorBudget::of(hard, shards);
    let advised = ample_nofile(shards as u64);
    let raise = format!(
        "Raise the hard limit to {advised}: `nofile` in /etc/security/limits.conf, LimitNOFILE= under systemd, or \
         `--ulimit nofile={advised}` in Docker."
    );
    let value = if hard == libc::RLIM_INFINITY {
        "unlimited".to_string()
    } else {
        hard.to_string()
    };
    if hard < NOFILE_MIN {
        Finding::fatal("nofile", value, raise)
    } else if hard < want {
        Finding::warning(
            "nofile",
            value,
            format!(
                "The limit allows only {} connections, and {} open segments per shard. {raise}",
                room.connections, room.segments_per_shard
            ),
        )
    } else {
        Finding::fine("nofile", value)
    }
}

/// How the open file limit is divided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DescriptorBudget {
    /// Connections of clients, over all shards.
    pub connections: usize,
    pub segments_per_shard: usize,
}

impl DescriptorBudget {
    /// Divides the limit, so that storage finds its part however many clients connect.
    pub fn of(nofile: u64, shards: usize) -> DescriptorBudget {
        let shards = shards as u64;
        let storage = (nofile / NOFILE_STORAGE_PART).min(NOFILE_PER_SHARD * shards);
        let own = NOFILE_OWN + NOFILE_OWN_PER_SHARD * shards;
        let connections = nofile.saturating_sub(storage + own);
        // A client needs more than one. Where so few descriptors have to do for many shards, storage may have to wait.
        let connections = connections.max(nofile / 4).max(1);
        let segments = storage / shards / NOFILE_PER_SEGMENT;
        DescriptorBudget {
            connections: usize::try_from(connections).unwrap_or(usize::MAX),
            segments_per_shard: segments.max(1) as usize,
        }
    }
}

/// Raises the soft limit of open files to the hard one; gives the limit then in force.
pub fn raise_nofile() -> u64 {
    raise(libc::RLIMIT_NOFILE)
}

pub(super) fn raise_memlock() {
    raise(libc::RLIMIT_MEMLOCK);
}

fn raise(resource: libc::__rlimit_resource_t) -> u64 {
    let (soft, hard) = limit(resource);
    let wanted = libc::rlimit {
        rlim_cur: hard,
        rlim_max: hard,
    };
    // SAFETY: the kernel reads the struct it is given.
    if soft < hard && unsafe { libc::setrlimit(resource, &wanted) } == 0 {
        hard
    } else {
        soft
    }
}

#[cfg(test)]
mod tests {
    use super::super::Severity;
    use super::*;

    #[test]
    fn nofile_is_judged_by_the_hard_limit() {
        assert_eq!(check_nofile(128, 1).severity, Severity::Fatal);
        assert_eq!(check_nofile(1_024, 1).severity, Severity::Warning);
        assert_eq!(check_nofile(1 << 20, 8).severity, Severity::Fine);
    }

    #[test]
    fn advised_limit_restricts_nothing() {
        for shards in [1, 2, 8, 64] {
            let advised = ample_nofile(shards as u64);
            let room = DescriptorBudget::of(advised, shards);
            assert!(room.connections >= 20_000, "{room:?}");
            assert_eq!(room.segments_per_shard, 1_024);
            assert_eq!(check_nofile(advised, shards).severity, Severity::Fine);
        }
    }

    #[test]
    fn storage_has_its_part_of_every_limit() {
        for shards in [1, 2, 16] {
            for nofile in [256, 1_024, 4_096, 1 << 20, u64::MAX] {
                let room = DescriptorBudget::of(nofile, shards);
                let storage = (room.segments_per_shard * shards) as u64 * NOFILE_PER_SEGMENT;
                assert!(room.connections >= 1 && room.segments_per_shard >= 1);
                assert!(
                    storage.saturating_add(room.connections as u64) <= nofile,
                    "{room:?}"
                );
            }
        }
        let plenty = DescriptorBudget::of(1 << 20, 2);
        assert_eq!(plenty.segments_per_shard, 1_024);
        assert!(plenty.connections > 1_000_000);
    }

    #[test]
    fn group_limits_are_looked_up_along_the_path() {
        let v2: Vec<String> = group_files("0::/a/b\n")
            .iter()
            .map(|p| p.display().to_string())
            .collect();
        assert_eq!(
            v2,
            [
                "/sys/fs/cgroup/a/b/memory.max",
                "/sys/fs/cgroup/a/memory.max",
                "/sys/fs/cgroup/memory.max"
            ]
        );
        assert_eq!(group_files("4:cpu,memory:/x\n").len(), 2);
        assert_eq!(group_files("3:cpuset:/x\n").len(), 0);
        assert_eq!(
            field_bytes("MemTotal:       2048 kB\nMemFree: 1 kB\n", "MemTotal:"),
            Some(2 << 20)
        );
    }

    #[test]
    fn this_process_runs_somewhere() {
        assert!(!millrace_system::cpus::allowed_cpus().is_empty());
        assert!(memory_bytes() > 0);
    }
}
