//! Owns connections between nodes: their frames, and the greeting by which two nodes know each other.
//! Does not know what travels in the frames.
//! Invariant: nothing is sent to a node, or taken from one, before both have said who they are, and proved it where nodes have
//! certificates.

pub mod frame;
mod handshake;
pub mod heartbeat;
pub mod hello;
pub mod identity;
#[cfg(test)]
mod tests;
mod transport;

use crate::meta::{Image, Staleness};
use crate::rt::{self, TcpStream};
use frame::{Frame, Kind};
use hello::{Hello, Purpose};
use identity::PeerIdentity;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;
pub use transport::{Incoming, Moving, Outgoing};

/// Limit for connecting, for proving who one is, and for each half of the greeting.
pub const GREETING_MAX: Duration = Duration::from_secs(2);

/// A connection to another node, which has said who it is.
pub struct Link {
    pub read: Incoming,
    pub write: Outgoing,
    pub them: Hello,
}

/// Why there is no connection to a node.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("it refuses: {0}")]
    Refused(String),
    #[error("node {0} of the cluster has another data directory by now; with an empty one and a free --node-id this machine can join again")]
    Replaced(i32),
    #[error("it rejects this node's metadata file as an older copy")]
    Stale(Staleness),
    #[error("it does not answer")]
    Silent,
    #[error("it has a certificate of its cluster, and this node has none: make one with `millrace cluster authority`, and name it with --peer-identity")]
    ThisIsPlain,
    #[error("it has no certificate, which the nodes of this cluster need: make one with `millrace cluster authority`, and name it there with --peer-identity")]
    ThatIsPlain,
    #[error("{0}")]
    Untrusted(String),
}

impl LinkError {
    /// Whether nobody listens there, so that the process is dead.
    pub fn is_nobody_there(&self) -> bool {
        matches!(self, LinkError::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Whether an operator has to do something about the certificate of either node.
    pub fn is_of_certificates(&self) -> bool {
        match self {
            LinkError::ThisIsPlain | LinkError::ThatIsPlain | LinkError::Untrusted(_) => true,
            LinkError::Io(_)
            | LinkError::Refused(_)
            | LinkError::Replaced(_)
            | LinkError::Stale(_)
            | LinkError::Silent => false,
        }
    }
}

/// This node, as it calls others.
#[derive(Clone)]
pub struct Caller {
    us: Hello,
    identity: Option<PeerIdentity>,
}

impl Caller {
    pub fn new(us: Hello, identity: Option<PeerIdentity>) -> Caller {
        Caller { us, identity }
    }

    /// Announces the largest batch that this node can replicate.
    pub fn with_batch_bytes_max(mut self, bytes: usize) -> Caller {
        self.us.batch_bytes_max = Some(bytes);
        self
    }

    /// Connects to whatever node is at `host:port`.
    ///
    /// # Errors
    /// Nobody is there, or one of the two nodes refuses the other.
    pub async fn call(&self, address: &str, purpose: Purpose) -> Result<Link, LinkError> {
        let address = resolve(address).await?;
        let (mut read, mut write) = self.reach(address).await?;
        let us = self.us.to(purpose);
        frame::write(&mut write, Kind::Hello, &us.encode(), &[]).await?;
        let answer = rt::timeout(GREETING_MAX, frame::read(&mut read)).await;
        let answer = answer.ok_or(LinkError::Silent)?;
        let answer = answer.map_err(handshake::unveil)?;
        let answer = answer.ok_or(LinkError::Silent)?;
        match answer.kind {
            Kind::Hello => Ok(Link {
                them: Hello::decode(&answer.meta)?,
                read,
                write,
            }),
            Kind::Refusal => {
                let why = String::from_utf8_lossy(&answer.meta).into_owned();
                Err(LinkError::Refused(why))
            }
            Kind::Replaced => Err(LinkError::Replaced(us.node)),
            Kind::Stale => {
                let staleness = serde_json::from_slice(&answer.meta).map_err(io::Error::from)?;
                Err(LinkError::Stale(staleness))
            }
            Kind::Unproven => Err(LinkError::ThisIsPlain),
            _ => Err(LinkError::Io(frame::unexpected())),
        }
    }

    /// Connects to a node of the cluster.
    ///
    /// # Errors
    /// As for any node, and if another one is there.
    pub async fn call_node(
        &self,
        node: i32,
        address: &str,
        purpose: Purpose,
    ) -> Result<Link, LinkError> {
        let link = self.call(address, purpose).await?;
        match link.them.node {
            found if found == node => Ok(link),
            other => Err(LinkError::Refused(format!("{address} is node {other} now"))),
        }
    }

    async fn reach(&self, address: SocketAddr) -> Result<(Incoming, Outgoing), LinkError> {
        let stream = connect(address).await?;
        let Some(identity) = &self.identity else {
            return Ok(transport::split(stream, None));
        };
        let secured = rt::timeout(GREETING_MAX, handshake::call(stream, identity)).await;
        match secured.unwrap_or(Err(LinkError::Silent)) {
            // An earlier version may end the connection without a word.
            Err(LinkError::ThatIsPlain | LinkError::Io(_)) if identity.is_optional() => {
                Ok(transport::split(connect(address).await?, None))
            }
            secured => secured,
        }
    }
}

async fn connect(address: SocketAddr) -> Result<TcpStream, LinkError> {
    let stream = rt::timeout(GREETING_MAX, TcpStream::connect(address)).await;
    Ok(stream.ok_or(LinkError::Silent)??)
}

/// Where a node listens for others, as it registered.
///
/// # Errors
/// There is no such node.
pub fn address_of(node: i32, image: &Image) -> Result<String, LinkError> {
    let peer = image.broker(node).and_then(|broker| broker.peer.as_ref());
    let address = peer.map(|peer| peer.address.clone());
    address.ok_or(LinkError::Silent)
}

/// Reads the greeting of a node that has connected. A node that is refused is told why.
///
/// # Errors
/// It is no node of this cluster, or says nothing.
pub async fn welcome(
    stream: TcpStream,
    identity: Option<&PeerIdentity>,
) -> Result<Link, LinkError> {
    let greeting = rt::timeout(GREETING_MAX, greeted(stream, identity)).await;
    greeting.unwrap_or(Err(LinkError::Silent))
}

async fn greeted(stream: TcpStream, identity: Option<&PeerIdentity>) -> Result<Link, LinkError> {
    let (mut read, mut write) = transport::split(stream, None);
    let head = frame::read_head(&mut read).await?;
    let head = head.ok_or(LinkError::Silent)?;
    let is_plain = head[0] != handshake::TLS_BEGINS;
    let first = match identity {
        Some(identity) if !is_plain => {
            let (stream, _) = transport::unsplit(read, write);
            (read, write) = handshake::answer(stream, identity, &head).await?;
            frame::read(&mut read).await
        }
        Some(identity) if !identity.is_optional() => {
            frame::write(&mut write, Kind::Unproven, &[], &[]).await?;
            handshake::end(transport::unsplit(read, write).0).await;
            return Err(LinkError::ThatIsPlain);
        }
        _ => frame::read_rest(&mut read, &head).await.map(Some),
    };
    let them = first.and_then(|first| match first {
        Some(Frame {
            kind: Kind::Hello,
            meta,
            ..
        }) => Hello::decode(&meta),
        _ => Err(frame::unexpected()),
    });
    match them {
        Ok(them) => Ok(Link { read, write, them }),
        Err(error) => {
            let why = error.to_string();
            frame::write(&mut write, Kind::Refusal, why.as_bytes(), &[]).await?;
            handshake::end(transport::unsplit(read, write).0).await;
            Err(match identity {
                None if !is_plain => LinkError::ThisIsPlain,
                _ => LinkError::Io(error),
            })
        }
    }
}

async fn resolve(address: &str) -> io::Result<SocketAddr> {
    if let Ok(address) = address.parse() {
        return Ok(address);
    }
    let name = address.to_string();
    let found = rt::blocking(move || name.to_socket_addrs().map(|mut all| all.next())).await?;
    found
        .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("{address} has no address")))
}
