//! The mutual TLS handshake between two nodes, and the diagnosis of its failures.
//!
//! No application data is read before the peer has authenticated as a node of this cluster.

use super::PeerError;
use super::identity::{PeerIdentity, explain, node_name};
use super::transport::{PeerReader, PeerWriter, split};
use millrace_rt::{self as rt, TcpStream, TlsSession};
use rustls::{
    AlertDescription, ClientConnection, Connection, Error, InvalidMessage, ServerConnection,
};
use std::io;

/// The first byte of a TLS handshake, which no frame begins with.
pub const TLS_FIRST_BYTE: u8 = 0x16;

/// Bytes of a handshake; chains of certificates are the largest part.
const HANDSHAKE_BYTES_MAX: usize = 64 << 10;

const SAME_CA_HINT: &str =
    "create every node's --peer-identity with `millrace cluster authority` in the same directory";

/// Performs the client side of the handshake.
pub(super) async fn connect(
    stream: TcpStream,
    identity: &PeerIdentity,
) -> Result<(PeerReader, PeerWriter), PeerError> {
    let tls = ClientConnection::new(identity.tls_configs().client, node_name());
    let tls = Connection::Client(tls.map_err(|error| classify_tls_error(&error))?);
    run_handshake(stream, tls, &[]).await
}

/// Performs the server side of the handshake. `received` has the bytes that were already read.
pub(super) async fn accept(
    stream: TcpStream,
    identity: &PeerIdentity,
    received: &[u8],
) -> Result<(PeerReader, PeerWriter), PeerError> {
    let tls = ServerConnection::new(identity.tls_configs().server);
    let tls = Connection::Server(tls.map_err(|error| classify_tls_error(&error))?);
    run_handshake(stream, tls, received).await
}

async fn run_handshake(
    mut stream: TcpStream,
    tls: Connection,
    received: &[u8],
) -> Result<(PeerReader, PeerWriter), PeerError> {
    let mut session = Box::new(TlsSession::new(tls));
    session.add(received);
    let mut total = received.len();
    loop {
        // Signing and checking take up to a millisecond, in which the shard serves others.
        let (back, taken, answer) = rt::blocking(move || {
            let taken = process_records(&mut session);
            let mut answer = Vec::new();
            while session.tls.wants_write() && session.tls.write_tls(&mut answer).is_ok() {}
            (session, taken, answer)
        })
        .await;
        session = back;
        // Send even after a failure: the alert tells the peer why.
        let sent = stream.write_all(&answer).await;
        if let Err(error) = taken {
            drain_and_close(stream).await;
            return Err(classify_io_error(error));
        }
        sent?;
        if !session.tls.is_handshaking() {
            return Ok(split(stream, Some(session)));
        }
        let mut block = [0; 4 << 10];
        let count = stream.read(&mut block).await?;
        total += count;
        if count == 0 {
            let why = "the peer closed the connection during the TLS handshake";
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, why).into());
        }
        if total > HANDSHAKE_BYTES_MAX {
            let why = "the peer's TLS handshake is too large";
            return Err(io::Error::new(io::ErrorKind::InvalidData, why).into());
        }
        session.add(&block[..count]);
    }
}

/// Closes a connection after sending a rejection. Drains the input first: unread data would make the kernel reset the connection, and the
/// rejection might be lost.
pub(super) async fn drain_and_close(stream: TcpStream) {
    let (mut read, mut write) = stream.split();
    let mut is_open = write.shutdown().await.is_ok();
    let (mut block, mut total) = ([0; 4 << 10], 0);
    while is_open && total < HANDSHAKE_BYTES_MAX {
        let count = read.read(&mut block).await.unwrap_or(0);
        is_open = count > 0;
        total += count;
    }
}

/// Processes received TLS records up to the end of the handshake.
fn process_records(session: &mut TlsSession) -> io::Result<()> {
    while session.tls.is_handshaking() && session.advance()? {}
    Ok(())
}

/// Extracts the TLS error, if any, from an I/O error. A client may learn only after the handshake that it was rejected.
pub(super) fn classify_io_error(error: io::Error) -> PeerError {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    match inner {
        Some(inner) => classify_tls_error(inner),
        None => PeerError::Io(error),
    }
}

fn classify_tls_error(error: &Error) -> PeerError {
    use AlertDescription as Alert;
    match error {
        // A frame, which has another first byte.
        Error::InvalidMessage(InvalidMessage::InvalidContentType)
        | Error::NoCertificatesPresented => PeerError::PeerPlaintext,
        Error::InvalidCertificate(why) => PeerError::Untrusted(format!(
            "the peer's certificate {}; {SAME_CA_HINT}",
            explain(why)
        )),
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            PeerError::Untrusted(format!(
                "the peer rejected this node's certificate, which was issued by another CA; {SAME_CA_HINT}"
            ))
        }
        Error::AlertReceived(why) => PeerError::Untrusted(format!(
            "the peer rejected this node's certificate: {why:?}"
        )),
        other => PeerError::Io(io::Error::other(format!(
            "TLS with the peer failed: {other}"
        ))),
    }
}
