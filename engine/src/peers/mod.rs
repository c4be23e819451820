//! Inter-node connections: framing, TLS, and the handshake in which two nodes identify themselves.
//!
//! No other frame is exchanged before the handshake has completed, which includes mutual TLS if the nodes have certificates.

pub mod access;
pub mod address_book;
mod dialer;
pub mod frame;
pub mod frame_reader;
pub mod heartbeat;
pub mod hello;
pub mod identity;
#[cfg(test)]
mod tests;
mod tls;
mod transport;

pub use dialer::Dialer;
use frame::{Frame, FrameKind};
use hello::Hello;
use identity::PeerIdentity;
use millrace_meta::{Image, Staleness};
use millrace_rt::{self as rt, TcpStream};
use millrace_types::node_id::NodeId;
use std::io;
use std::time::Duration;
pub use transport::{DetachedConnection, PeerReader, PeerWriter};

/// Timeout for connecting, for the TLS handshake, and for each direction of the `Hello` exchange.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection to another node that has completed the handshake.
pub struct PeerConnection {
    pub read: PeerReader,
    pub write: PeerWriter,
    pub peer: Hello,
}

/// Why there is no connection to a node.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("rejected by the peer: {0}")]
    Rejected(String),
    #[error(
        "node {0} now has another data directory in the cluster. To return to this directory, stop the other node and restart this one"
    )]
    Replaced(NodeId),
    #[error(
        "node {0} was started elsewhere with a copy of this data directory. Run only one of them; empty the directory of the other to add a new node"
    )]
    Superseded(NodeId),
    #[error("the peer rejected this node's metadata file as an older copy")]
    Stale(Staleness),
    #[error("{}", millrace_meta::ApplyError::NodeRemoved(*.0))]
    Removed(NodeId),
    #[error(
        "the cluster was recovered from another node's metadata with `millrace cluster recover`. Restart this node to rejoin with its partitions"
    )]
    Recovered,
    /// Both nodes log this.
    #[error(
        "node {0} runs a release before 0.3.0, which cannot work beside a release after 0.3.0. Upgrade every node to 0.3.0 \
     first, or stop all nodes and then start them with the new release"
    )]
    OldRelease(NodeId),
    #[error("the peer did not respond")]
    NoResponse,
    #[error(
        "the peer uses a cluster certificate, but this node has none: create one with `millrace cluster authority` and pass \
     it with --peer-identity"
    )]
    LocalPlaintext,
    #[error(
        "the peer has no certificate, which this cluster requires: create one with `millrace cluster authority` and pass it \
     to that node with --peer-identity"
    )]
    PeerPlaintext,
    #[error("{0}")]
    Untrusted(String),
    #[error(
        "this port is for other nodes; Kafka clients and --bootstrap-controller need a client listener"
    )]
    KafkaClient,
}

impl PeerError {
    /// Whether nothing listens at the address, which means that the process is dead.
    pub fn is_connection_refused(&self) -> bool {
        matches!(self, PeerError::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Whether a member has rejected this node's data directory, which no other address would change.
    fn rejects_this_node(&self) -> bool {
        matches!(
            self,
            PeerError::Replaced(_)
                | PeerError::Superseded(_)
                | PeerError::Stale(_)
                | PeerError::Removed(_)
                | PeerError::Recovered
        )
    }

    /// Whether the operator has to fix the certificate of either node.
    pub fn is_certificate_error(&self) -> bool {
        match self {
            PeerError::LocalPlaintext | PeerError::PeerPlaintext | PeerError::Untrusted(_) => true,
            PeerError::Io(_)
            | PeerError::Rejected(_)
            | PeerError::Replaced(_)
            | PeerError::Superseded(_)
            | PeerError::Stale(_)
            | PeerError::Removed(_)
            | PeerError::Recovered
            | PeerError::OldRelease(_)
            | PeerError::KafkaClient
            | PeerError::NoResponse => false,
        }
    }
}

/// The address of a member in the metadata.
///
/// # Errors
/// There is no such member.
pub fn address_of(node: NodeId, image: &Image) -> Result<String, PeerError> {
    let address = image.member(node).map(|member| member.address.clone());
    address.ok_or(PeerError::NoResponse)
}

/// Reads the handshake of an inbound connection. A rejected peer is sent the reason.
///
/// # Errors
/// The peer is not a node of this cluster, or times out.
pub async fn accept(
    stream: TcpStream,
    identity: Option<&PeerIdentity>,
) -> Result<PeerConnection, PeerError> {
    let greeting = rt::timeout(HANDSHAKE_TIMEOUT, read_handshake(stream, identity)).await;
    greeting.unwrap_or(Err(PeerError::NoResponse))
}

async fn read_handshake(
    stream: TcpStream,
    identity: Option<&PeerIdentity>,
) -> Result<PeerConnection, PeerError> {
    let (mut read, mut write) = transport::split(stream, None);
    let head = frame::read_header(&mut read).await?;
    let head = head.ok_or(PeerError::NoResponse)?;
    // A Kafka request begins with its length; no frame has the kind 0.
    if head[0] == 0 {
        return Err(PeerError::KafkaClient);
    }
    let is_plain = head[0] != tls::TLS_FIRST_BYTE;
    let needs_certificate = || is_plain && identity.is_some_and(|own| !own.is_optional());
    let first = match identity {
        Some(identity) if !is_plain => {
            let (stream, _) = transport::unsplit(read, write);
            (read, write) = tls::accept(stream, identity, &head).await?;
            frame::read(&mut read).await
        }
        _ if needs_certificate() => Ok(None),
        _ => frame::read_body(&mut read, &head).await.map(Some),
    };
    // Again after the body: a node that starts learns from its metadata that certificates are required.
    if needs_certificate() {
        frame::write(&mut write, FrameKind::CertificateRequired, &[], &[]).await?;
        tls::drain_and_close(transport::unsplit(read, write).0).await;
        return Err(PeerError::PeerPlaintext);
    }
    let peer = first.and_then(|first| match first {
        Some(Frame {
            kind: FrameKind::Hello,
            meta,
            ..
        }) => Hello::decode(&meta),
        _ => Err(frame::unexpected()),
    });
    let peer = peer.map_err(PeerError::Io);
    match peer.and_then(|peer| peer.check_release().map(|()| peer)) {
        Ok(peer) => Ok(PeerConnection { read, write, peer }),
        Err(error) => {
            let why = error.to_string();
            frame::write(&mut write, FrameKind::Rejection, why.as_bytes(), &[]).await?;
            tls::drain_and_close(transport::unsplit(read, write).0).await;
            Err(match identity {
                None if !is_plain => PeerError::LocalPlaintext,
                _ => error,
            })
        }
    }
}
