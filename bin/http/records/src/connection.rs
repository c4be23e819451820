//! Accepts connections, and runs TLS and HTTP/1.1 on them.

use super::{Endpoint, Server};
use axum::body::Body;
use axum::serve::Listener;
use hyper_util::rt::{TokioIo, TokioTimer};
use millrace_common::config::HttpService;
use millrace_http_server::listener::{BoundedConnection, BoundedListener};
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Includes the idle time before a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Also limits the URL and the headers.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// What a connection tells about its client.
pub struct Peer {
    pub service: HttpService,
    pub address: IpAddr,
    pub is_loopback_listener: bool,
    /// The user of the client's certificate, or why that names none.
    pub certificate_user: Option<Result<String, String>>,
    /// The client sent plain HTTP to a TLS port, and gets only an error.
    pub lacks_tls: bool,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(super) fn listen(
    server: Arc<Server>,
    endpoint: &Endpoint,
    connections_max: usize,
) -> io::Result<()> {
    endpoint.socket.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(endpoint.socket.try_clone()?)?;
    let mut listener = BoundedListener {
        listener,
        permits: Arc::new(Semaphore::new(connections_max)),
    };
    let (service, lacks_tls, is_loopback_listener) = (
        endpoint.service,
        endpoint.uses_tls,
        endpoint.address.ip().is_loopback(),
    );
    tokio::spawn(async move {
        loop {
            let ((connection, address), server) = (listener.accept().await, server.clone());
            let peer = Peer {
                service,
                address: address.ip().to_canonical(),
                is_loopback_listener,
                certificate_user: None,
                lacks_tls,
            };
            tokio::spawn(async move {
                if let Err(error) = serve(server, connection, peer).await {
                    tracing::debug!(%address, %error, "HTTP connection closed");
                }
            });
        }
    });
    Ok(())
}

async fn serve(
    server: Arc<Server>,
    connection: BoundedConnection,
    mut peer: Peer,
) -> io::Result<()> {
    let security = &server.auth.security;
    let stream: Box<dyn Stream> = match &security.tls {
        Some(identity) if peer.lacks_tls && connection.starts_with_tls().await? => {
            let stream = tokio::time::timeout(
                HANDSHAKE_TIMEOUT,
                TlsAcceptor::from(identity.config()).accept(connection),
            )
            .await??;
            let certificate = stream
                .get_ref()
                .1
                .peer_certificates()
                .and_then(<[_]>::first)
                .filter(|_| security.uses_certificate_principal);
            peer.certificate_user = certificate.map(|certificate| {
                identity
                    .principal(certificate)
                    .map_err(|error| error.to_string())
            });
            peer.lacks_tls = false;
            Box::new(stream)
        }
        _ => Box::new(connection),
    };
    let peer = Arc::new(peer);
    let service =
        hyper::service::service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
            let response = server.clone().handle(peer.clone(), request.map(Body::new));
            async move { Ok::<_, Infallible>(response.await) }
        });
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(BUFFER_BYTES_MAX);
    http.serve_connection(TokioIo::new(stream), service)
        .await
        .map_err(io::Error::other)
}
