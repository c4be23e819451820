//! Inter-node frames: a header, checksummed metadata and a payload.
//!
//! The receive buffer grows with the bytes that arrive, never with the length that a header announces.
//!
//! ```text
//! header   kind 1, zero 3, length of meta 4, length of the payload 4, crc of the 12 bytes before and of meta 4
//! meta     covered by the header's crc
//! payload  record batches, which have checksums of their own
//! ```
//! Numbers are little-endian.

use super::transport::{PeerReader, PeerWriter};
use millrace_meta::limits::SNAPSHOT_BYTES_MAX;
use millrace_types::limits::PEER_FRAME_BYTES_MAX;
use std::io;

pub(super) const HEADER_BYTES: usize = 16;
/// The minimum step by which the receive buffer grows towards the announced length.
const STEP_BYTES: usize = 1 << 20;
/// Long messages are split into fragments of this size.
const FRAGMENT_BYTES: usize = 1 << 20;

/// A snapshot of the metadata, and what goes with it.
const LONG_MESSAGE_BYTES_MAX: usize = SNAPSHOT_BYTES_MAX + (1 << 20);

/// The type of a frame. It is encoded by position, so the order must not change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FrameKind {
    Hello,
    /// The connection is rejected, with the reason.
    Rejection,
    /// Another data directory has taken the place of the node's.
    Replaced,
    /// A Raft message, or the snapshot for a joining node.
    Metadata,
    Heartbeat,
    /// A follower subscribes to partitions.
    Subscribe,
    /// The leader's responses to `Subscribe`.
    SubscribeResponse,
    Records,
    /// A follower has flushed everything up to a frame.
    Durable,
    /// Ends the subscription to a partition.
    Unsubscribe,
    /// A part of a long message other than the last.
    Fragment,
    /// A request from one shard to a shard of another node.
    RpcRequest,
    RpcResponse,
    /// The connection ends: nodes of this cluster need a certificate.
    CertificateRequired,
    /// A follower reports durable log start offsets.
    LogStart,
    /// The connection ends: the caller's metadata file is stale. Sent only to nodes that announced its position.
    Stale,
    /// The connection ends: a later startup of the caller's node has registered. Sent only to nodes that announced their registration.
    Superseded,
    /// The connection ends: the caller's node was removed from the cluster. From feature level 3 on, like the next one.
    Removed,
    /// The connection ends: the caller's metadata predates a quorum recovery.
    Recovered,
    /// A follower has appended everything up to a frame, but may not have flushed it.
    Appended,
}

const KINDS: [FrameKind; 20] = [
    FrameKind::Hello,
    FrameKind::Rejection,
    FrameKind::Replaced,
    FrameKind::Metadata,
    FrameKind::Heartbeat,
    FrameKind::Subscribe,
    FrameKind::SubscribeResponse,
    FrameKind::Records,
    FrameKind::Durable,
    FrameKind::Unsubscribe,
    FrameKind::Fragment,
    FrameKind::RpcRequest,
    FrameKind::RpcResponse,
    FrameKind::CertificateRequired,
    FrameKind::LogStart,
    FrameKind::Stale,
    FrameKind::Superseded,
    FrameKind::Removed,
    FrameKind::Recovered,
    FrameKind::Appended,
];

pub struct Frame {
    pub kind: FrameKind,
    pub meta: Vec<u8>,
    pub payload: Vec<u8>,
}

/// A header with a known kind and lengths within the limit.
pub(super) struct Header {
    bytes: [u8; HEADER_BYTES],
    pub kind: FrameKind,
    pub meta_len: usize,
    pub payload_len: usize,
}

impl Header {
    pub fn parse(head: &[u8; HEADER_BYTES]) -> io::Result<Header> {
        let word = |at: usize| u32::from_le_bytes(head[at..at + 4].try_into().expect("four bytes"));
        let (meta_len, payload_len) = (word(4) as usize, word(8) as usize);
        let kind = KINDS.get(usize::from(head[0]).wrapping_sub(1)).copied();
        let kind = kind.ok_or_else(unexpected)?;
        if meta_len.saturating_add(payload_len) > PEER_FRAME_BYTES_MAX {
            return Err(unexpected());
        }
        Ok(Header {
            bytes: *head,
            kind,
            meta_len,
            payload_len,
        })
    }

    /// Checks the checksum over the header and `meta`.
    pub fn verify(&self, meta: &[u8]) -> io::Result<()> {
        let (covered, checksum) = self.bytes.split_at(12);
        if crc(covered, meta).to_le_bytes() != checksum {
            let why = "an inter-node message was corrupted in transit";
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        Ok(())
    }
}

/// The error for a frame that is invalid at this point of the protocol.
pub fn unexpected() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "unexpected inter-node message: the peer may not be a Millrace node of a compatible version",
    )
}

fn crc(head: &[u8], meta: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(head);
    hasher.update(meta);
    hasher.finalize()
}

/// Sends a frame.
pub async fn write(
    to: &mut PeerWriter,
    kind: FrameKind,
    meta: &[u8],
    payload: &[&[u8]],
) -> io::Result<()> {
    let bytes: usize = payload.iter().map(|part| part.len()).sum();
    if meta.len() + bytes > PEER_FRAME_BYTES_MAX {
        let why = format!("a message of {} bytes is too large", meta.len() + bytes);
        return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
    }
    let mut head = [0; HEADER_BYTES];
    head[0] = kind as u8 + 1;
    head[4..8].copy_from_slice(&(meta.len() as u32).to_le_bytes());
    head[8..12].copy_from_slice(&(bytes as u32).to_le_bytes());
    let crc = crc(&head[..12], meta);
    head[12..].copy_from_slice(&crc.to_le_bytes());
    let mut parts = Vec::with_capacity(2 + payload.len());
    parts.extend([&head[..], meta]);
    parts.extend_from_slice(payload);
    to.write_vectored_all(&parts).await
}

/// Sends a message that may be longer than a frame.
pub async fn write_long(to: &mut PeerWriter, kind: FrameKind, message: &[u8]) -> io::Result<()> {
    let last = message.len().saturating_sub(1) / FRAGMENT_BYTES * FRAGMENT_BYTES;
    for piece in message[..last].chunks(FRAGMENT_BYTES) {
        write(to, FrameKind::Fragment, piece, &[]).await?;
    }
    write(to, kind, &message[last..], &[]).await
}

/// Reassembles a long message from its fragments.
#[derive(Default)]
pub struct Reassembler(Vec<u8>);

impl Reassembler {
    /// # Errors
    /// No message is that long.
    pub fn add(&mut self, piece: &[u8]) -> io::Result<()> {
        if self.0.len() + piece.len() > LONG_MESSAGE_BYTES_MAX {
            return Err(unexpected());
        }
        self.0.extend_from_slice(piece);
        Ok(())
    }

    /// Returns the message that ends with `last`.
    pub fn finish(&mut self, last: Vec<u8>) -> Vec<u8> {
        if self.0.is_empty() {
            return last;
        }
        let mut message = std::mem::take(&mut self.0);
        message.extend_from_slice(&last);
        message
    }
}

/// Receives a frame; `None` if the connection has ended between two.
pub async fn read(from: &mut PeerReader) -> io::Result<Option<Frame>> {
    match read_header(from).await? {
        Some(head) => read_body(from, &head).await.map(Some),
        None => Ok(None),
    }
}

/// Reads a frame header without validating it.
pub(super) async fn read_header(from: &mut PeerReader) -> io::Result<Option<[u8; HEADER_BYTES]>> {
    let mut head = [0; HEADER_BYTES];
    let mut have = 0;
    while have < HEADER_BYTES {
        match from.read(&mut head[have..]).await? {
            0 if have == 0 => return Ok(None),
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            n => have += n,
        }
    }
    Ok(Some(head))
}

/// Validates a header and reads the rest of its frame.
pub(super) async fn read_body(
    from: &mut PeerReader,
    head: &[u8; HEADER_BYTES],
) -> io::Result<Frame> {
    let header = Header::parse(head)?;
    let meta = read_bytes(from, header.meta_len).await?;
    header.verify(&meta)?;
    let payload = read_bytes(from, header.payload_len).await?;
    Ok(Frame {
        kind: header.kind,
        meta,
        payload,
    })
}

/// The size of a full receive buffer that holds `have` of `len` announced bytes, after it has grown.
pub(super) fn grown_len(have: usize, len: usize) -> usize {
    len.min(have + STEP_BYTES.max(have))
}

async fn read_bytes(from: &mut PeerReader, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut have = 0;
    while have < len {
        if have == bytes.len() {
            bytes.resize(grown_len(have, len), 0);
        }
        match from.read(&mut bytes[have..]).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            n => have += n,
        }
    }
    Ok(bytes)
}
