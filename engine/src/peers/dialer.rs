//! Opens connections to other nodes.

use super::address_book::AddressBook;
use super::frame::{self, FrameKind};
use super::hello::{Callee, Hello, Purpose};
use super::identity::PeerIdentity;
use super::{HANDSHAKE_TIMEOUT, PeerConnection, PeerError, PeerReader, PeerWriter, tls, transport};
use millrace_rt::{self as rt, TcpStream, dns};
use millrace_types::node_id::NodeId;
use std::io;
use std::net::SocketAddr;

/// Connects to other nodes on behalf of this one.
#[derive(Clone)]
pub struct Dialer {
    hello: Box<Hello>,
    identity: Option<PeerIdentity>,
    addresses: AddressBook,
}

impl Dialer {
    pub fn new(local: Hello, identity: Option<PeerIdentity>) -> Dialer {
        Dialer {
            hello: Box::new(local),
            identity,
            addresses: AddressBook::default(),
        }
    }

    /// Makes [`Dialer::connect_to_node`] also try the addresses in this book.
    pub fn with_addresses(self, addresses: AddressBook) -> Dialer {
        Dialer { addresses, ..self }
    }

    /// Announces the largest batch that this node can replicate.
    pub fn with_batch_bytes_max(mut self, bytes: usize) -> Dialer {
        self.hello.batch_bytes_max = Some(bytes);
        self
    }

    /// Connects to any node at `host:port`. If the name stands for several nodes, another one is preferred to this one.
    ///
    /// # Errors
    /// No node responds, or one of the two nodes rejects the other.
    pub async fn connect(
        &self,
        address: &str,
        purpose: Purpose,
    ) -> Result<PeerConnection, PeerError> {
        let is_other = |them: &Hello| them.incarnation != self.hello.incarnation;
        self.connect_to_name(address, &self.hello.with_purpose(purpose), is_other)
            .await
    }

    /// Exchanges handshakes with the nodes at all addresses concurrently.
    pub async fn probe_all(&self, addresses: &[String]) -> Vec<Result<Hello, PeerError>> {
        let greetings = addresses.iter().map(|address| async move {
            let link = self.connect(address, Purpose::Greeting).await?;
            Ok(link.peer)
        });
        rt::join_all(greetings).await
    }

    /// Connects to a member, whose address in the metadata is `stored`.
    ///
    /// # Errors
    /// The member responds at none of its known addresses. The error is that of the best one.
    pub async fn connect_to_node(
        &self,
        node: NodeId,
        stored: &str,
        purpose: Purpose,
    ) -> Result<PeerConnection, PeerError> {
        let mut local = self.hello.with_purpose(purpose);
        let mut first_error = None;
        for address in self.addresses.candidates(node, stored) {
            local.callee = Some(Callee {
                node,
                address: address.clone(),
            });
            let is_member = |them: &Hello| them.node == node;
            let error = match self.connect_to_name(&address, &local, is_member).await {
                Ok(link) if is_member(&link.peer) => {
                    self.addresses.confirm(node, &address);
                    return Ok(link);
                }
                Ok(link) => {
                    PeerError::Rejected(format!("{address} now belongs to node {}", link.peer.node))
                }
                Err(error) if error.rejects_this_node() => return Err(error),
                Err(error) => error,
            };
            first_error.get_or_insert(error);
        }
        Err(first_error.expect("the stored address is a candidate"))
    }

    /// Tries the addresses of a name in turn. Returns the first node that is `wanted`, or else any other.
    async fn connect_to_name(
        &self,
        name: &str,
        local: &Hello,
        wanted: impl Fn(&Hello) -> bool,
    ) -> Result<PeerConnection, PeerError> {
        let addresses = dns::resolve(name).await?;
        let (mut other, mut errors) = (None, Vec::new());
        for address in addresses {
            match self.connect_to_address(address, local).await {
                Ok(link) if wanted(&link.peer) => return Ok(link),
                Ok(link) => other = Some(link),
                Err(error) => errors.push(error),
            }
        }
        let error = errors.into_iter().max_by_key(significance);
        other.ok_or_else(|| error.expect("a name resolves to at least one address"))
    }

    async fn connect_to_address(
        &self,
        address: SocketAddr,
        local: &Hello,
    ) -> Result<PeerConnection, PeerError> {
        let (mut read, mut write) = self.open_transport(address).await?;
        frame::write(&mut write, FrameKind::Hello, &local.encode(), &[]).await?;
        let response = rt::timeout(HANDSHAKE_TIMEOUT, frame::read(&mut read)).await;
        let response = response.ok_or(PeerError::NoResponse)?;
        let response = response.map_err(tls::classify_io_error)?;
        let response = response.ok_or(PeerError::NoResponse)?;
        match response.kind {
            FrameKind::Hello => {
                let peer = Hello::decode(&response.meta)?;
                peer.check_release()?;
                Ok(PeerConnection { read, write, peer })
            }
            FrameKind::Rejection => {
                let why = String::from_utf8_lossy(&response.meta).into_owned();
                Err(PeerError::Rejected(why))
            }
            FrameKind::Replaced => Err(PeerError::Replaced(local.node)),
            FrameKind::Superseded => Err(PeerError::Superseded(local.node)),
            FrameKind::Removed => Err(PeerError::Removed(local.node)),
            FrameKind::Recovered => Err(PeerError::Recovered),
            FrameKind::Stale => {
                let staleness = serde_json::from_slice(&response.meta).map_err(io::Error::from)?;
                Err(PeerError::Stale(staleness))
            }
            FrameKind::CertificateRequired => Err(PeerError::LocalPlaintext),
            _ => Err(PeerError::Io(frame::unexpected())),
        }
    }

    async fn open_transport(
        &self,
        address: SocketAddr,
    ) -> Result<(PeerReader, PeerWriter), PeerError> {
        let stream = connect(address).await?;
        let Some(identity) = &self.identity else {
            return Ok(transport::split(stream, None));
        };
        let secured = rt::timeout(HANDSHAKE_TIMEOUT, tls::connect(stream, identity)).await;
        match secured.unwrap_or(Err(PeerError::NoResponse)) {
            Err(PeerError::PeerPlaintext) if identity.is_optional() => {
                Ok(transport::split(connect(address).await?, None))
            }
            secured => secured,
        }
    }
}

/// Ranks the errors from the addresses of one name. A refused connection proves that the process is dead only if no other
/// address leaves doubt, and an address family that this machine lacks says nothing.
fn significance(error: &PeerError) -> u8 {
    use io::ErrorKind::{AddrNotAvailable, NetworkUnreachable};
    match error {
        PeerError::Io(io) if matches!(io.kind(), AddrNotAvailable | NetworkUnreachable) => 0,
        PeerError::Io(io) if io.raw_os_error() == Some(libc::EAFNOSUPPORT) => 0,
        error if error.is_connection_refused() => 1,
        PeerError::Io(_) | PeerError::NoResponse => 2,
        _ => 3,
    }
}

async fn connect(address: SocketAddr) -> Result<TcpStream, PeerError> {
    let stream = rt::timeout(HANDSHAKE_TIMEOUT, TcpStream::connect(address)).await;
    Ok(stream.ok_or(PeerError::NoResponse)??)
}
