//! The transport of a connection: plaintext or TLS.
//!
//! The read and write halves share one TLS session, which moves with the connection to another shard without losing buffered bytes.

use super::CloseReason;
use millrace_rt::{self as rt, TlsSession};
use millrace_security::tls::TlsIdentity;
use rustls::{HandshakeKind, ServerConnection};
use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::task::Context;

/// The smallest read from the socket: one TLS record with its header.
const READ_BYTES: usize = 17 << 10;
/// Size limit of a handshake, most of which is certificate chains.
const HANDSHAKE_BYTES_MAX: usize = 128 << 10;

/// The TLS session, shared by both halves.
type Session = Rc<RefCell<TlsSession>>;

pub(super) struct Incoming {
    half: rt::ReadHalf,
    session: Option<Session>,
}

pub(super) struct Outgoing {
    half: rt::WriteHalf,
    session: Option<Session>,
}

/// Splits a plaintext connection, or one whose TLS handshake is complete.
pub(super) fn split(
    stream: rt::TcpStream,
    session: Option<Box<TlsSession>>,
) -> (Incoming, Outgoing) {
    let (read, write) = stream.split();
    let session = session.map(|session| Rc::new(RefCell::new(*session)));
    let incoming = Incoming {
        half: read,
        session: session.clone(),
    };
    let outgoing = Outgoing {
        half: write,
        session,
    };
    (incoming, outgoing)
}

/// The opposite of [`split`].
pub(super) fn unsplit(
    incoming: Incoming,
    outgoing: Outgoing,
) -> (rt::TcpStream, Option<Box<TlsSession>>) {
    drop(incoming.session);
    let session = outgoing.session.map(|session| {
        let only = Rc::into_inner(session).expect("the read half has dropped its reference");
        Box::new(only.into_inner())
    });
    (
        rt::TcpStream::unsplit(incoming.half, outgoing.half),
        session,
    )
}

impl Incoming {
    /// Reads available data: at least one byte unless `buf` is empty, and 0 bytes at the end of the stream.
    pub(super) async fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match &self.session {
            None => self.half.read(buf).await,
            Some(session) => {
                let read = |cx: &mut Context<'_>| {
                    session
                        .borrow_mut()
                        .poll_read::<READ_BYTES>(&self.half, cx, buf)
                };
                poll_fn(read).await
            }
        }
    }
}

/// Feeds handshake bytes to rustls. An empty slice means EOF.
fn feed_handshake(session: &mut ServerConnection, mut bytes: &[u8]) -> io::Result<()> {
    loop {
        session.read_tls(&mut bytes)?;
        session.process_new_packets().map_err(io::Error::other)?;
        if bytes.is_empty() {
            return Ok(());
        }
    }
}

impl Outgoing {
    /// Writes a prefix of the buffers, and returns its size. If the future is dropped, any part may have been written.
    pub(super) async fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        match &self.session {
            None => poll_fn(|cx| self.half.poll_write_vectored(cx, pieces)).await,
            Some(session) => TlsSession::write_vectored(session, &self.half, pieces).await,
        }
    }
}

/// Performs the server side of the TLS handshake. Returns the session and, if `use_certificate_principal`, the principal of the client's
/// certificate.
pub(super) async fn server_handshake(
    stream: &mut rt::TcpStream,
    identity: &TlsIdentity,
    use_certificate_principal: bool,
) -> Result<(Box<TlsSession>, Option<String>), CloseReason> {
    let handshake_error = |error: rustls::Error| CloseReason::Handshake(error.to_string());
    let mut session = Box::new(ServerConnection::new(identity.config()).map_err(handshake_error)?);
    let mut total = 0;
    while session.is_handshaking() {
        let mut block = vec![0; 4 << 10];
        let count = stream.read(&mut block).await?;
        block.truncate(count);
        total += count;
        if count == 0 {
            return Err(CloseReason::Eof);
        }
        if total > HANDSHAKE_BYTES_MAX {
            return Err(CloseReason::Handshake(
                "the handshake exceeds the size limit".to_string(),
            ));
        }
        // Signing takes up to a millisecond, so it runs off the shard.
        let (back, processed, output) = rt::blocking(move || {
            let mut session = session;
            let processed = feed_handshake(&mut session, &block);
            let mut output = Vec::new();
            while session.wants_write() && session.write_tls(&mut output).is_ok() {}
            (session, processed, output)
        })
        .await;
        session = back;
        // Sent even on failure: it carries the TLS alert.
        stream.write_all(&output).await?;
        processed.map_err(|error| CloseReason::Handshake(error.to_string()))?;
    }
    let certificate = session.peer_certificates().and_then(|chain| chain.first());
    let certificate = certificate.filter(|_| use_certificate_principal);
    let principal = certificate.map(|certificate| identity.principal(certificate));
    let principal = principal
        .transpose()
        .map_err(|error| CloseReason::Handshake(error.to_string()))?;
    tracing::trace!(
        resumed = session.handshake_kind() == Some(HandshakeKind::Resumed),
        "a TLS handshake is over"
    );
    Ok((Box::new(TlsSession::new((*session).into())), principal))
}
