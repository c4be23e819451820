//! `millrace cluster local`: runs a test cluster on one machine. No node outlives the command.

use millrace_common::config::MEMORY_PER_SHARD_BYTES_MIN;
use millrace_common::failure::Failure;
use millrace_common::user_input::visible_path;
use millrace_engine::api::PEER_PORT;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

const CLIENT_PORT: u16 = 9092;
const ADMIN_PORT: u16 = 9644;
const MEMORY_BYTES: u64 = 256 << 20;

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    millrace cluster local\n  \
    millrace cluster local --nodes 5 --data-dir /tmp/five --port 19092 --admin-port 0\n\n\
    Further nodes use the following ports; 0 picks free ones. The nodes inherit variables such as\n\
    MILLRACE_SET, MILLRACE_SHARDS and MILLRACE_MEMORY.")]
pub struct Args {
    /// Number of nodes: 3 or 5
    #[arg(long, value_name = "N", default_value = "3", value_parser = ["3", "5"])]
    nodes: String,

    /// Parent directory of the nodes' data directories
    #[arg(long, value_name = "DIR", default_value = "./data")]
    data_dir: PathBuf,

    /// The first node's port for Kafka clients
    #[arg(long, value_name = "PORT", default_value_t = CLIENT_PORT)]
    port: u16,

    /// The first node's port for the web console and metrics
    #[arg(long, value_name = "PORT", default_value_t = ADMIN_PORT)]
    admin_port: u16,

    /// The first node's port for inter-node traffic
    #[arg(long, value_name = "PORT", default_value_t = PEER_PORT)]
    peer_port: u16,
}

/// The addresses of each kind, by node.
struct Addresses {
    clients: Vec<String>,
    admins: Vec<String>,
    peers: Vec<String>,
}

enum Event {
    Serving(Box<Child>),
    Exited(ExitStatus),
}

/// Runs the nodes until all have exited, or a signal stops them.
pub fn run(args: &Args) -> Result<(), Failure> {
    let addresses = Addresses::choose(args)?;
    let next = args
        .data_dir
        .join(format!("node{}", addresses.peers.len() + 1));
    if next.exists() {
        eprintln!(
            "millrace: warning: the node in {} is not started, so its partitions may be offline; add --nodes 5",
            visible_path(&next)
        );
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let failure = runtime.and_then(|runtime| runtime.block_on(supervise(args, &addresses)));
    match failure.map_err(|error| Failure::new(format!("cannot run the nodes: {error}")))? {
        None => Ok(()),
        Some(what) => Err(Failure::new(what).with_advice("See the log above for the cause.")),
    }
}

impl Addresses {
    /// Binds all ports at once, so that a conflict is reported with this command's flag, before any node has stored something.
    fn choose(args: &Args) -> Result<Addresses, Failure> {
        let nodes: u16 = args.nodes.parse().expect("one of the possible values");
        let mut bound = Vec::new();
        let mut bind = |flag: &str, first: u16| -> Result<Vec<String>, Failure> {
            let failed = |what: String| {
                Failure::new(what)
                    .with_advice(format!("Choose another --{flag}, or 0 for free ports."))
            };
            let bind_one = |index: u16| {
                let port = first.checked_add(if first == 0 { 0 } else { index });
                let port = port.ok_or_else(|| {
                    failed(format!("{nodes} ports from {first} exceed the port range"))
                })?;
                let wanted = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
                let unusable = |error| failed(format!("cannot listen on {wanted}: {error}"));
                let listener = TcpListener::bind(wanted).map_err(unusable)?;
                let address = listener.local_addr().map_err(unusable)?;
                bound.push(listener);
                Ok(address.to_string())
            };
            (0..nodes).map(bind_one).collect()
        };
        Ok(Addresses {
            clients: bind("port", args.port)?,
            admins: bind("admin-port", args.admin_port)?,
            peers: bind("peer-port", args.peer_port)?,
        })
    }
}

/// Settings of the nodes that the caller's environment overrides.
fn defaults() -> [(&'static str, String); 2] {
    // The nodes report an invalid number.
    let shards =
        std::env::var("MILLRACE_SHARDS").map_or(1, |shards| shards.parse::<u16>().unwrap_or(1));
    let memory = MEMORY_BYTES.max(u64::from(shards) * MEMORY_PER_SHARD_BYTES_MIN);
    [
        ("MILLRACE_SHARDS", "1".into()),
        ("MILLRACE_MEMORY", memory.to_string()),
    ]
}

fn start(args: &Args, addresses: &Addresses, node: usize) -> io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command
        .arg("serve")
        .args(["--cluster-seeds", &addresses.peers.join(",")])
        .args(["--peer-listen", &addresses.peers[node - 1]])
        .args(["--listen", &addresses.clients[node - 1]])
        .args(["--admin-listen", &addresses.admins[node - 1]])
        .arg("--data-dir")
        .arg(args.data_dir.join(format!("node{node}")))
        .envs(
            defaults()
                .into_iter()
                .filter(|(name, _)| std::env::var_os(name).is_none()),
        )
        // Ctrl-C would otherwise reach a node twice, and a second signal skips the clean shutdown.
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    // SAFETY: asks for a signal, which is safe between fork and exec. A node would stay alone if this process were killed.
    unsafe {
        command.pre_exec(
            || match libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM) {
                0 => Ok(()),
                _ => Err(io::Error::last_os_error()),
            },
        );
    }
    command.spawn()
}

/// A node prints its banner once it serves. Its port accepts connections earlier.
async fn wait_until_serving(mut child: Child) -> io::Result<Event> {
    let mut banner = BufReader::new(child.stdout.as_mut().expect("piped at startup"));
    if banner.fill_buf().await?.is_empty() {
        child.wait().await.map(Event::Exited)
    } else {
        Ok(Event::Serving(Box::new(child)))
    }
}

/// Returns what went wrong, if anything. Killing some nodes of a running cluster is an expected experiment.
async fn supervise(args: &Args, addresses: &Addresses) -> io::Result<Option<String>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let (mut events, mut pids) = (JoinSet::new(), BTreeMap::new());
    for node in 1..=addresses.peers.len() {
        let child = start(args, addresses, node)?;
        pids.insert(node, child.id().expect("the child has not been awaited"));
        events.spawn(async move { (node, wait_until_serving(child).await) });
    }
    let (mut starting, mut is_stopping, mut failure) = (pids.len(), false, None);
    while !pids.is_empty() {
        let event = tokio::select! {
            _ = interrupt.recv() => None,
            _ = terminate.recv() => None,
            event = events.join_next() => event.transpose()?,
        };
        let Some((node, event)) = event else {
            is_stopping = true;
            stop(&pids);
            continue;
        };
        match event? {
            Event::Serving(mut child) => {
                events.spawn(async move { (node, child.wait().await.map(Event::Exited)) });
                starting -= 1;
                if starting == 0 && !is_stopping {
                    announce(args, addresses, &pids)?;
                }
            }
            Event::Exited(status) => {
                pids.remove(&node);
                let exited = format!("node {node} exited ({status})");
                if is_stopping {
                    if starting == 0 && !status.success() {
                        failure
                            .get_or_insert(format!("the cluster did not stop cleanly: {exited}"));
                    }
                } else if starting > 0 {
                    failure = Some(format!("the cluster did not start: {exited}"));
                    is_stopping = true;
                    stop(&pids);
                } else if pids.is_empty() && !status.success() {
                    failure = Some(format!("no node is left: {exited}"));
                } else {
                    eprintln!("millrace: {exited}");
                }
            }
        }
    }
    Ok(failure)
}

fn stop(pids: &BTreeMap<usize, u32>) {
    for pid in pids.values() {
        // SAFETY: signals a child process, which at worst has just exited.
        unsafe { libc::kill(*pid as i32, libc::SIGTERM) };
    }
}

fn announce(args: &Args, addresses: &Addresses, pids: &BTreeMap<usize, u32>) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let (nodes, dir) = (pids.len(), visible_path(&args.data_dir));
    writeln!(out, "a cluster of {nodes} nodes, data in {dir}")?;
    for (node, pid) in pids {
        let (client, admin) = (&addresses.clients[node - 1], &addresses.admins[node - 1]);
        writeln!(
            out,
            "node {node}: PID {pid}, clients on {client}, web console on http://{admin}"
        )?;
    }
    let brokers = addresses.clients.join(",");
    writeln!(out, "brokers: {brokers}")?;
    let flag = match args.port {
        CLIENT_PORT => String::new(),
        _ => format!(" --bootstrap {brokers}"),
    };
    writeln!(
        out,
        "a first message: echo hello | millrace produce topic1{flag}"
    )?;
    writeln!(out, "Ctrl-C stops all nodes")?;
    out.flush()
}
