//! The broker and the offline commands under the limits of a container.

use super::*;

const IO_URING_CALLS: [libc::c_long; 3] = [
    libc::SYS_io_uring_setup,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
];
const EPERM: u32 = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;

/// Installs a seccomp filter that responds to the system call `number` with `action`.
fn deny(command: &mut Command, number: libc::c_long, action: u32) -> &mut Command {
    let step = |code: u32, jf, k| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf,
        k,
    };
    let mut steps = [
        step(libc::BPF_LD | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ, 1, number as u32),
        step(libc::BPF_RET, 0, action),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
    ];
    // SAFETY: the closure only makes system calls, whose arguments outlive them.
    unsafe {
        command.pre_exec(move || {
            let program = libc::sock_fprog {
                len: steps.len() as u16,
                filter: steps.as_mut_ptr(),
            };
            let mode = u64::from(libc::SECCOMP_MODE_FILTER);
            succeeded(libc::prctl(
                libc::PR_SET_NO_NEW_PRIVS,
                1u64,
                0u64,
                0u64,
                0u64,
            ))?;
            succeeded(libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program))
        })
    }
}

/// Lowers the soft memlock limit to 64 KiB, and with `is_hard` the hard one too.
fn limit_memlock(command: &mut Command, is_hard: bool) -> &mut Command {
    // SAFETY: as in `deny`.
    unsafe {
        command.pre_exec(move || {
            let mut limit: libc::rlimit = std::mem::zeroed();
            succeeded(libc::getrlimit(libc::RLIMIT_MEMLOCK, &mut limit))?;
            limit.rlim_cur = 64 << 10;
            if is_hard {
                limit.rlim_max = limit.rlim_cur;
            }
            succeeded(libc::setrlimit(libc::RLIMIT_MEMLOCK, &limit))
        })
    }
}

fn succeeded(result: libc::c_int) -> std::io::Result<()> {
    match result {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    }
}

fn two_shards(dir: &Dir) -> Command {
    let mut command = serve(&dir.0, "127.0.0.1:0");
    command.args(["--shards", "2"]);
    command
}

fn check(dir: &Dir) -> Command {
    let mut command = millrace();
    command
        .args(["check", "--no-measure"])
        .args(two_shards(dir).get_args().skip(1));
    command
}

fn verify(dir: &Dir) -> Command {
    let mut command = millrace();
    command.args(["log", "verify"]).arg(dir.0.join("data"));
    command
}

fn stdout(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Also returns the lines of the log that mention the fallback.
fn start(dir: &Dir, command: &mut Command) -> (Broker, Vec<String>) {
    let path = dir.0.join("log");
    let broker = Broker::spawn(command.stderr(std::fs::File::create(&path).unwrap()));
    let log = std::fs::read_to_string(path).unwrap();
    let lines = log.lines().filter(|line| line.contains("epoll"));
    (broker.expect(&log), lines.map(String::from).collect())
}

#[test]
fn any_denied_system_call_selects_epoll() {
    let dir = Dir::new("uring-denied");
    for call in IO_URING_CALLS {
        assert!(stdout(deny(&mut check(&dir), call, EPERM)).contains("epoll"));
        let (broker, warnings) = start(&dir, deny(&mut two_shards(&dir), call, EPERM));
        assert!(
            matches!(&warnings[..], [line] if line.contains("forbids io_uring")),
            "{warnings:?}"
        );
        broker.client_ok(&["produce", "t"], "a\n");
        broker.signal(libc::SIGTERM);
        assert_eq!(broker.wait(), Some(0));
        stdout(deny(&mut verify(&dir), call, EPERM));
    }
}

#[test]
fn forced_io_uring_never_falls_back() {
    let dir = Dir::new("uring-forced");
    for mut command in [check(&dir), verify(&dir), two_shards(&dir)] {
        deny(&mut command, libc::SYS_io_uring_setup, EPERM);
        let output = command.args(["--io-backend", "IO-URING"]).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("--io-backend"), "{text}");
    }
}

#[test]
fn only_the_hard_memlock_limit_selects_epoll() {
    let dir = Dir::new("uring-memlock");
    let lacks_io_uring = stdout(&mut check(&dir)).contains("epoll");
    for is_hard in [true, false] {
        let falls_back = is_hard || lacks_io_uring;
        let checked = stdout(limit_memlock(&mut check(&dir), is_hard));
        assert_eq!(checked.contains("epoll"), falls_back, "{checked}");
        let (_broker, warnings) = start(&dir, limit_memlock(&mut two_shards(&dir), is_hard));
        assert_eq!(warnings.len(), usize::from(falls_back), "{warnings:?}");
    }
}

#[test]
fn each_backend_recovers_the_records_of_the_other_after_a_kill() {
    let dir = Dir::new("uring-switch");
    for (round, backend) in ["epoll", "auto", "epoll"].into_iter().enumerate() {
        let mut command = two_shards(&dir);
        if backend == "epoll" {
            deny(
                &mut command,
                libc::SYS_io_uring_setup,
                libc::SECCOMP_RET_KILL_PROCESS,
            );
        }
        let (broker, _) = start(&dir, command.env("MILLRACE_IO_BACKEND", backend));
        broker.client_ok(&["produce", "t"], &numbers(1_000));
        let consumed = broker.client_ok(&["consume", "t", "--exit-at-end"], "");
        assert_eq!(consumed, numbers(1_000).repeat(round + 1));
    }
}

#[test]
fn many_shards_start_under_a_binding_memlock_limit() {
    const CAP_IPC_LOCK: u64 = 14;
    for limit_bytes in [1 << 20, 2 << 20, 8 << 20] {
        let dir = Dir::new("uring-binding");
        let mut command = millrace();
        command.current_dir(&dir.0).args(
            "serve --dev --shards 16 --listen 127.0.0.1:0 --admin-listen 127.0.0.1:0".split(' '),
        );
        // SAFETY: as in `deny`.
        unsafe {
            command.pre_exec(move || {
                if libc::geteuid() == 0 {
                    succeeded(libc::prctl(
                        libc::PR_CAPBSET_DROP,
                        CAP_IPC_LOCK,
                        0u64,
                        0u64,
                        0u64,
                    ))?;
                }
                let mut limit: libc::rlimit = std::mem::zeroed();
                succeeded(libc::getrlimit(libc::RLIMIT_MEMLOCK, &mut limit))?;
                limit.rlim_max = limit.rlim_max.min(limit_bytes);
                limit.rlim_cur = limit.rlim_max;
                succeeded(libc::setrlimit(libc::RLIMIT_MEMLOCK, &limit))
            });
        }
        let (broker, _) = start(&dir, &mut command);
        broker.client_ok(&["produce", "t"], "a\n");
        let log = std::fs::read_to_string(dir.0.join("log")).unwrap();
        assert!(!log.contains("glommio"), "{log}");
    }
}

#[test]
fn shards_run_unpinned_where_pinning_is_denied() {
    let dir = Dir::new("pinning-denied");
    let cpu = millrace_system::cpus::allowed_cpus()[0].to_string();
    for backend in ["auto", "epoll"] {
        let mut command = two_shards(&dir);
        command.args(["--io-backend", backend, "--cpus", &cpu]);
        let (broker, _) = start(&dir, deny(&mut command, libc::SYS_sched_setaffinity, EPERM));
        broker.client_ok(&["produce", "t"], "a\n");
    }
}
