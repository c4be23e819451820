//! Resolves host names and tells which addresses belong to this machine.

use super::blocking;
use super::dispatch::sim_or_real;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};

/// Further addresses of a name are ignored, which bounds the time of a connection attempt.
const ADDRESSES_MAX: usize = 8;

/// Splits `host:port`, and removes the brackets of an IPv6 address.
pub fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port.parse().ok()?))
}

/// The opposite of [`split`].
pub fn join(host: &str, port: u16) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Whether two `host:port` addresses are equal, apart from letter case and a trailing dot. Resolves nothing.
pub fn is_same(a: &str, b: &str) -> bool {
    let normalize = |address| {
        split(address).map(|(host, port)| (host.trim_end_matches('.').to_ascii_lowercase(), port))
    };
    normalize(a).is_some_and(|a| Some(a) == normalize(b))
}

/// Resolves `host:port` to at least one address, IPv4 first. Nothing is cached.
///
/// # Errors
/// The name does not resolve.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let mut found: Vec<SocketAddr> = sim_or_real!(
        |core| {
            let (host, port) = split(address).ok_or(io::ErrorKind::InvalidInput)?;
            let ips = core.net_resolve(host).into_iter();
            ips.map(|ip| SocketAddr::new(ip, port)).collect()
        },
        {
            let name = address.to_string();
            blocking(move || name.to_socket_addrs().map(Iterator::collect)).await?
        }
    );
    // /etc/hosts may repeat an address, and a listener can bind it only once.
    found.sort_unstable();
    found.dedup();
    found.truncate(ADDRESSES_MAX);
    if found.is_empty() {
        let why = "the host name resolves to no address";
        return Err(io::Error::new(io::ErrorKind::NotFound, why));
    }
    Ok(found)
}

/// Whether this machine has the address.
pub fn is_local(ip: IpAddr) -> bool {
    sim_or_real!(
        |core| core.net_local_addresses().contains(&ip),
        TcpListener::bind((ip, 0)).is_ok()
    )
}

/// The source address of this machine's route to `destination`, if there is a route.
pub fn source_for(destination: SocketAddr) -> Option<IpAddr> {
    sim_or_real!(
        |core| {
            let mut local = core.net_local_addresses().into_iter();
            local.find(|ip| ip.is_ipv4() == destination.is_ipv4())
        },
        kernel_source_for(destination)
    )
}

fn kernel_source_for(destination: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match destination {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    // Connecting a UDP socket only looks up the route.
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(destination).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_compared_as_dns_compares_names() {
        assert!(is_same("One.Example.:9191", "one.example:9191"));
        assert!(is_same(&join("::1", 7), "[::1]:7"));
        assert!(!is_same("one.example:9191", "one.example:9192"));
        assert!(!is_same("no-port", "no-port"));
    }
}
