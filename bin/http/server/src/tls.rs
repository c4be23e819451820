//! The TLS handshake of an HTTP connection.

use crate::audit;
use crate::auth::Client;
use crate::listener::BoundedConnection;
use millrace_net::audit::{Field, Outcome};
use millrace_security::tls::TlsIdentity;
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The error for a request whose connection [lacks TLS](Client::lacks_tls).
pub const NEEDS_TLS: &str = "this port uses TLS; connect with https://";

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The TLS of a port, which is that of a Kafka listener.
#[derive(Clone)]
pub struct PortTls {
    pub identity: TlsIdentity,
    /// As in Kafka, a certificate names no user on a SASL listener.
    pub uses_certificate_principal: bool,
}

/// Runs the handshake, and writes its outcome to the audit log. `tls` is `None` on a port without TLS.
pub async fn accept(
    connection: BoundedConnection,
    tls: Option<&PortTls>,
    origin: (IpAddr, &'static str),
) -> io::Result<(Box<dyn Stream>, Client)> {
    let mut client = Client {
        service: origin.1,
        address: origin.0,
        lacks_tls: tls.is_some(),
        has_certificate: false,
        certificate_user: None,
    };
    let tls = match tls {
        Some(tls) if connection.starts_with_tls().await? => tls,
        _ => return Ok((Box::new(connection), client)),
    };
    let log_failure = |why: String| {
        audit::authentication(Outcome::AuthenticationFailed, "", origin, "TLS")
            .with(Field::Reason, why)
            .log();
    };
    let handshake = TlsAcceptor::from(tls.identity.config()).accept(connection);
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await?;
    let stream = stream.inspect_err(|error| {
        // The other kinds are those of the socket.
        if error.kind() == io::ErrorKind::InvalidData {
            log_failure(error.to_string());
        }
    })?;
    let certificate = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(<[_]>::first);
    client.lacks_tls = false;
    client.has_certificate = certificate.is_some();
    client.certificate_user =
        certificate
            .filter(|_| tls.uses_certificate_principal)
            .map(|certificate| {
                let user = tls.identity.principal(certificate);
                user.map_err(|error| error.to_string())
            });
    match &client.certificate_user {
        Some(Ok(user)) => audit::authentication(Outcome::Authenticated, user, origin, "TLS").log(),
        Some(Err(why)) => log_failure(why.clone()),
        None => {}
    }
    Ok((Box::new(stream), client))
}
