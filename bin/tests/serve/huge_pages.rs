//! The arenas of huge pages in a running broker.

use super::*;
use millrace_system::huge_pages::HugePageMode;

/// The mappings for which a broker with three shards has requested huge pages.
fn arenas(name: &str, address_limit: Option<u64>) -> usize {
    let dir = Dir::new(name);
    let mut command = serve(&dir.0, "127.0.0.1:0");
    command.args(["--shards", "3"]);
    if let Some(bytes) = address_limit {
        let limit = libc::rlimit {
            rlim_cur: bytes,
            rlim_max: bytes,
        };
        // SAFETY: the closure only makes a system call, whose argument outlives it.
        unsafe {
            command.pre_exec(move || match libc::setrlimit(libc::RLIMIT_AS, &limit) {
                0 => Ok(()),
                _ => Err(std::io::Error::last_os_error()),
            });
        }
    }
    let broker = Broker::spawn(&mut command).expect("the broker starts");
    broker.client_ok(&["produce", "t"], "a\n");
    let mappings = std::fs::read_to_string(format!("/proc/{}/smaps", broker.child.id())).unwrap();
    let flags = mappings.lines().filter(|line| line.starts_with("VmFlags:"));
    flags
        .filter(|line| line.split(' ').any(|flag| flag == "hg"))
        .count()
}

#[test]
fn each_shard_has_an_arena_unless_addresses_are_limited() {
    // In other modes the broker may have to disable huge pages altogether.
    let has_huge_pages = HugePageMode::read() == HugePageMode::Madvise;
    let overcommit = std::fs::read_to_string("/proc/sys/vm/overcommit_memory").unwrap();
    let unlimited = arenas("arenas", None);
    if has_huge_pages && overcommit.trim() != "2" {
        assert_eq!(unlimited, 3);
    }
    assert_eq!(arenas("arenas-limited", Some(1 << 40)), 0);
}
