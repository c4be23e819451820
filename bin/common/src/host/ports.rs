//! Binds listening sockets, and identifies the process that holds a port in use.
//!
//! SO_REUSEPORT is not set, so a second broker fails to bind. The advice never tells a process to stop itself.

use crate::failure::Failure;
use millrace_plumbing::host_port::HostPort;
use millrace_system::ports::listening_processes;
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

/// The kernel closes the sockets of a killed process's io_uring a moment after the process is gone:
/// a port without an owner that can be seen is waited for.
const DYING_OWNER_MAX: Duration = Duration::from_secs(5);
const DYING_OWNER_POLL: Duration = Duration::from_millis(20);

/// Connections that the kernel queues; what serves clients asks for more.
const BACKLOG: i32 = 128;

/// The process that already listens on a port.
#[derive(Debug, PartialEq)]
enum PortOwner {
    /// This process, for another of its addresses.
    Ourselves,
    /// Another process, by its name and id.
    Other(String),
}

/// Binds and listens. `flag` is the setting that named the address, for the advice; `all` are the addresses of all settings.
pub fn bind(wanted: &HostPort, flag: &str, all: &[HostPort]) -> Result<TcpListener, Failure> {
    let address = wanted.resolve().map_err(|error| {
        Failure::new(format!("cannot listen on {wanted}: {error}"))
            .with_advice(format!("Check the host given to --{flag}."))
    })?;
    // An IPv6 socket takes IPv4 connections as well, unless another one is to have those.
    let of_ipv4 = |other: &HostPort| {
        other.port == address.port() && other.resolve().is_ok_and(|other| other.is_ipv4())
    };
    let only_v6 = address.is_ipv6() && address.port() != 0 && all.iter().any(of_ipv4);
    let given_up = Instant::now() + DYING_OWNER_MAX;
    loop {
        match listen(address, only_v6) {
            Ok(listener) => return Ok(listener),
            Err(error) => {
                let dying = error.kind() == io::ErrorKind::AddrInUse
                    && port_owner(address.port()).is_none();
                if !dying || Instant::now() >= given_up {
                    return Err(bind_failure(wanted, address, flag, &error));
                }
                std::thread::sleep(DYING_OWNER_POLL);
            }
        }
    }
}

fn listen(address: SocketAddr, only_v6: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if only_v6 {
        socket.set_only_v6(true)?;
    }
    // To start again at once after a stop. Never SO_REUSEPORT.
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

fn bind_failure(wanted: &HostPort, address: SocketAddr, flag: &str, error: &io::Error) -> Failure {
    let port = address.port();
    let failed =
        |why: &dyn std::fmt::Display| Failure::new(format!("cannot listen on {wanted}: {why}"));
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            let who = match port_owner(port) {
                Some(PortOwner::Ourselves) => {
                    return failed(&"another address of this broker already uses the port").with_advice(format!(
                        "Give --listen, --admin-listen, --schema-listen and --http-listen distinct ports, or omit --{flag} {wanted}."
                    ));
                }
                Some(PortOwner::Other(who)) => format!("the port is used by {who}"),
                None => format!(
                    "the port is used by another process (`ss -ltnp 'sport = :{port}'` shows which)"
                ),
            };
            let free = HostPort::new(&wanted.host, 0);
            failed(&who).with_advice(format!(
                "Stop that process, or choose another address: --{flag} {free}"
            ))
        }
        io::ErrorKind::PermissionDenied => failed(error).with_advice(format!(
            "Ports below 1024 need privileges: choose a higher one with --{flag}."
        )),
        io::ErrorKind::AddrNotAvailable => failed(error).with_advice(format!(
            "The address does not belong to this machine: set --{flag} to one that `ip addr` shows."
        )),
        _ => failed(error).with_advice(format!("Choose another --{flag}.")),
    }
}

/// Who listens on the port, as far as this user may see it; another process before this one.
fn port_owner(port: u16) -> Option<PortOwner> {
    let mut found = None;
    for pid in listening_processes(port) {
        if pid == std::process::id() {
            found = Some(PortOwner::Ourselves);
            continue;
        }
        // Its name is an extra: its number is what one needs to find it.
        return Some(PortOwner::Other(
            match std::fs::read_to_string(format!("/proc/{pid}/comm")) {
                Ok(name) => format!("{} (process {pid})", name.trim()),
                Err(_) => format!("process {pid}"),
            },
        ));
    }
    found
}

/// Name of this machine for the outside, where it has one.
pub fn host_name() -> Option<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    let name = name.trim();
    (!name.is_empty() && name != "(none)").then(|| name.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_this_process_has_is_not_blamed_on_it() {
        let first = bind(&HostPort::new("127.0.0.1", 0), "listen", &[]).unwrap();
        let taken = HostPort::new("127.0.0.1", first.local_addr().unwrap().port());
        let message = bind(&taken, "listen", &[]).unwrap_err().to_string();
        assert!(
            message.contains("another address of this broker"),
            "{message}"
        );
        assert!(
            message.contains("--listen") && !message.contains("process"),
            "{message}"
        );
    }

    #[test]
    fn both_families_have_a_port_where_both_are_listed() {
        if TcpListener::bind("[::]:0").is_err() {
            return; // this machine has no IPv6
        }
        let v4 = bind(&HostPort::new("0.0.0.0", 0), "listen", &[]).unwrap();
        let port = v4.local_addr().unwrap().port();
        let (all, v6) = (HostPort::new("0.0.0.0", port), HostPort::new("::", port));
        let both = [all, v6.clone()];
        let bound = bind(&v6, "listen", &both).unwrap();
        assert_eq!(bound.local_addr().unwrap().port(), port);
        // By itself it is for both, as ever.
        drop((v4, bound));
        let alone = bind(&v6, "listen", std::slice::from_ref(&v6)).unwrap();
        assert!(std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
        drop(alone);
    }
}
