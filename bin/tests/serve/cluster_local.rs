//! `millrace cluster local`.

use super::*;

fn local(dir: &Dir, port: u16) -> Command {
    let mut command = millrace();
    command.args("cluster local --admin-port 0 --peer-port 0 --port".split(' '));
    command.arg(port.to_string()).arg("--data-dir").arg(&dir.0);
    command
}

fn kill(pid: i32, signal: i32) -> bool {
    // SAFETY: signals a process that this test has started.
    unsafe { libc::kill(pid, signal) == 0 }
}

#[test]
fn occupied_port_fails_before_any_node_starts() {
    let dir = Dir::new("local-occupied");
    let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
    let error = refusal(&mut local(&dir, occupied.local_addr().unwrap().port()));
    assert!(error.contains("another --port"), "{error}");
    assert_eq!(dir.0.read_dir().unwrap().count(), 0);
}

#[test]
fn node_that_cannot_start_stops_the_others() {
    let dir = Dir::new("local-failed");
    std::fs::write(dir.0.join("node2"), "").unwrap();
    let error = refusal(&mut local(&dir, 0));
    assert!(error.contains("did not start: node 2 exited"), "{error}");
}

#[test]
fn cluster_survives_a_killed_node_and_stops_on_sigint() {
    let dir = Dir::new("local-running");
    let mut child = local(&dir, 0).stdout(Stdio::piped()).spawn().unwrap();
    let mut out = BufReader::new(child.stdout.take().unwrap());
    let lines = out.by_ref().lines().map(Result::unwrap);
    let lines: Vec<String> = lines
        .take_while(|line| !line.starts_with("Ctrl-C"))
        .collect();
    let values = |label: &str| -> Vec<&str> {
        lines
            .iter()
            .filter_map(|line| line.split_once(label)?.1.split(',').next())
            .collect()
    };
    let pids: Vec<i32> = values("PID ")
        .iter()
        .map(|pid| pid.parse().unwrap())
        .collect();
    let cluster = Broker {
        child,
        _out: out,
        kafka: values("clients on ")[0].into(),
        admin: values("http://")[0].into(),
        cores: Vec::new(),
        said: String::new(),
    };
    assert!(cluster.get("/health").contains("status"));
    cluster.client_ok(&["produce", "t"], "a\n");
    assert!(kill(pids[2], libc::SIGKILL));
    cluster.client_ok(&["produce", "t"], "b\n");
    cluster.signal(libc::SIGINT);
    assert_eq!(cluster.wait(), Some(0));
    assert!(!pids.iter().any(|pid| kill(*pid, 0)));
}
