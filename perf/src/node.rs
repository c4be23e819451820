//! A broker's address and its TLS and SASL settings. Brokers discovered through metadata inherit those settings.

use crate::error::PerfError;
use millrace_client::dial::{Access, DialError, Stream, Timeouts};
use millrace_plumbing::text::bare;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A broker to connect to.
#[derive(Clone, Debug)]
pub struct Node {
    pub address: SocketAddr,
    /// As it was named, which is what a certificate is for.
    host: Arc<str>,
    pub access: Access,
    /// Whether the address came from a broker, not from the user.
    is_advertised: bool,
}

impl Node {
    /// Finds the first address behind `HOST:PORT`.
    pub fn find(text: &str, access: &Access) -> Result<Node, PerfError> {
        let text = bare(text);
        let host = text.rsplit_once(':').map_or(text, |(host, _)| host);
        Ok(Node {
            address: resolve(text)?,
            host: host.trim_matches(['[', ']']).into(),
            access: access.clone(),
            is_advertised: false,
        })
    }

    /// A broker without TLS or SASL.
    pub fn plaintext(address: SocketAddr) -> Node {
        Node {
            address,
            host: address.ip().to_string().into(),
            access: Access::default(),
            is_advertised: false,
        }
    }

    /// Another broker of the same cluster.
    pub fn sibling(&self, host: &str, port: i32) -> Result<Node, PerfError> {
        let named = if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        match Node::find(&named, &self.access) {
            Ok(node) => Ok(Node {
                is_advertised: true,
                ..node
            }),
            Err(error) => Err(unreachable_advertised(error.to_string())),
        }
    }

    /// Connects and logs in.
    pub fn connect(&self, patience: Timeouts) -> Result<Stream, PerfError> {
        let opened = self.access.open(&self.host, self.address, patience);
        opened.map_err(|error| self.failed(error))
    }

    pub(crate) fn failed(&self, error: DialError) -> PerfError {
        let at = self.address;
        match error {
            DialError::Connect(source) if self.is_advertised => {
                unreachable_advertised(format!("cannot connect to {at}: {source}"))
            }
            DialError::Connect(source) => PerfError::io(format!("cannot connect to {at}"))(source),
            DialError::Lost(source) => {
                PerfError::io(format!("the connection to {at} failed"))(source)
            }
            DialError::Refused(trouble) => PerfError::Access {
                what: format!("cannot use {at}: {}", trouble.what),
                todo: trouble.todo,
            },
        }
    }
}

fn unreachable_advertised(what: String) -> PerfError {
    let todo = "The cluster advertises this address for a broker. If that broker is running, correct its --advertise \
        (advertised.listeners).";
    PerfError::Access {
        what,
        todo: todo.into(),
    }
}

/// Finds the address behind `HOST:PORT`: of several, the first that accepts a connection.
pub fn resolve(address: &str) -> Result<SocketAddr, PerfError> {
    let found = address
        .to_socket_addrs()
        .map_err(PerfError::io(format!("cannot resolve {address}")))?;
    first_reachable(found.as_slice())
        .ok_or_else(|| PerfError::Usage(format!("{address} resolves to no address")))
}

/// `localhost` often resolves to `::1` first, while the broker listens on IPv4. If all fail, the caller's connection reports why.
fn first_reachable(addresses: &[SocketAddr]) -> Option<SocketAddr> {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let accepts = |address: &&SocketAddr| {
        addresses.len() == 1 || std::net::TcpStream::connect_timeout(address, TIMEOUT).is_ok()
    };
    addresses
        .iter()
        .find(accepts)
        .or(addresses.first())
        .copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_that_refuses_connections_is_skipped() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (closed, open) = (
            "127.0.0.1:0".parse().unwrap(),
            listener.local_addr().unwrap(),
        );
        assert_eq!(first_reachable(&[closed, open]), Some(open));
        assert_eq!(first_reachable(&[closed, closed]), Some(closed));
    }

    #[test]
    fn hosts_are_kept_as_they_were_named() {
        let found = Node::find("localhost:9092", &Access::default()).expect("there is one");
        assert_eq!(&*found.host, "localhost");
        let other = found.sibling("::1", 9093).expect("is an address");
        assert_eq!((&*other.host, other.address.port()), ("::1", 9093));
    }
}
