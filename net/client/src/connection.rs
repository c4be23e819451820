//! A connection to one broker: version negotiation, framing and in-order responses. `dial` provides TLS and SASL.

use super::RESPONSE_TIMEOUT;
use super::error::{ClientError, IoFailure, IoPhase};
use crate::dial::{Access, DialError, Stream, Timeouts};
use bytes::Bytes;
use millrace_plumbing::host_port::HostPort;
use millrace_wire::api_versions::{ApiVersion, ApiVersionsRequest};
use millrace_wire::{ApiKey, ErrorCode, Request, Str, frame};
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::ToSocketAddrs;
use std::time::Duration;

pub(super) const DEFAULT_TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_secs(5),
    answer: RESPONSE_TIMEOUT,
};

/// The last version of Produce and Fetch that identifies topics by name.
const NAMES_VERSION_MAX: i16 = 12;

/// How a connection identifies itself, and its limits.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionOptions {
    /// Also sent as the client software name.
    pub client_id: &'static str,
    /// The version of the first ApiVersions request. Version 0 is the fallback.
    pub api_versions_version: i16,
    pub response_bytes_max: usize,
    /// The timeout that is set on the stream, for error messages.
    pub response_timeout: Duration,
}

/// A blocking connection to a broker. It must not be reused after an I/O or protocol error.
pub struct Connection {
    stream: Stream,
    access: Access,
    at: HostPort,
    options: ConnectionOptions,
    /// Whether the broker has responded to a request other than ApiVersions, which needs no authentication.
    has_served: bool,
    broker_apis: Vec<ApiVersion>,
    correlation_id: i32,
    /// The API key, version and correlation ID of each in-flight request, oldest first.
    in_flight: VecDeque<(ApiKey, i16, i32)>,
}

/// The parts of an idle connection, for a caller that continues it without blocking.
pub struct DetachedConnection {
    pub socket: std::net::TcpStream,
    pub tls: Option<rustls::Connection>,
    /// When the SASL session has to be renewed.
    pub renew_at: Option<std::time::Instant>,
    pub apis: Vec<ApiVersion>,
}

impl Connection {
    pub fn detach(self) -> DetachedConnection {
        assert!(self.in_flight.is_empty(), "a response would be lost");
        let renew_at = self.stream.renew_at();
        let (socket, tls) = self.stream.into_parts();
        DetachedConnection {
            socket,
            tls,
            renew_at,
            apis: self.broker_apis,
        }
    }

    /// Connects, authenticates if configured, and negotiates API versions.
    pub fn open(
        at: &HostPort,
        access: &Access,
        timeouts: Timeouts,
    ) -> Result<Connection, ClientError> {
        let options = ConnectionOptions {
            client_id: "millrace",
            // Supported since Kafka 2.4.
            api_versions_version: 3,
            // Far above the size that a fetch requests.
            response_bytes_max: 160 << 20,
            response_timeout: timeouts.answer,
        };
        let stream = connect(at, access, timeouts)?;
        let mut conn = Connection::from_stream(stream, at.clone(), access.clone(), options);
        conn.negotiate()?;
        Ok(conn)
    }

    /// Wraps a blocking stream that `access` has opened. Call [`Self::negotiate`] before any other request.
    pub fn from_stream(
        stream: Stream,
        at: HostPort,
        access: Access,
        options: ConnectionOptions,
    ) -> Connection {
        Connection {
            stream,
            access,
            at,
            options,
            has_served: false,
            broker_apis: Vec::new(),
            correlation_id: 0,
            in_flight: VecDeque::new(),
        }
    }

    /// Changes the client ID of later requests.
    pub(super) fn set_client_id(&mut self, client_id: &'static str) {
        self.options.client_id = client_id;
    }

    pub(super) fn set_response_timeout(&mut self, timeout: Duration) -> Result<(), ClientError> {
        if timeout != self.options.response_timeout {
            self.stream
                .set_timeout(timeout)
                .map_err(|source| self.io(IoPhase::Send { timeout }, source))?;
            self.options.response_timeout = timeout;
        }
        Ok(())
    }

    pub(super) fn has_served(&self) -> bool {
        self.has_served
    }

    pub fn address(&self) -> &HostPort {
        &self.at
    }

    /// Requests the API versions that the broker supports.
    pub fn negotiate(&mut self) -> Result<(), ClientError> {
        let request = self.api_versions_request();
        for version in [self.options.api_versions_version, 0] {
            self.send_at(&request, version)?;
            let (_, _, correlation_id) =
                self.in_flight.pop_front().expect("a request was just sent");
            let bytes = self.read_frame()?;
            let (response, _) = frame::decode_api_versions(bytes, correlation_id, version)
                .map_err(|source| self.protocol(source))?;
            if response.error_code == ErrorCode::UnsupportedVersion.code() && version > 0 {
                continue;
            }
            ClientError::check(
                || format!("{} rejected the ApiVersions request", self.at),
                response.error_code,
                None,
            )?;
            self.broker_apis = response.api_keys;
            return Ok(());
        }
        Err(ClientError::broker(
            format!("{} rejected the ApiVersions request", self.at),
            ErrorCode::UnsupportedVersion.code(),
            None,
        ))
    }

    pub(super) fn api_versions_request(&self) -> ApiVersionsRequest {
        ApiVersionsRequest {
            client_software_name: Str::from_static(self.options.client_id),
            client_software_version: Str::from_static(env!("CARGO_PKG_VERSION")),
            ..Default::default()
        }
    }

    /// The lowest and the highest version of an API that the broker supports.
    pub fn broker_versions(&self, key: ApiKey) -> Result<(i16, i16), ClientError> {
        let row = self
            .broker_apis
            .iter()
            .find(|row| row.api_key == key.code());
        let row = row.ok_or_else(|| ClientError::UnsupportedApi {
            at: self.at.clone(),
            api: key.name(),
        })?;
        Ok((row.min_version, row.max_version))
    }

    /// The highest common version. Produce and Fetch are capped at the versions that identify topics by name.
    pub fn version<R: Request>(&self) -> Result<i16, ClientError> {
        let ids_come_later = [ApiKey::Produce, ApiKey::Fetch].contains(&R::KEY);
        self.version_up_to::<R>(if ids_come_later {
            NAMES_VERSION_MAX
        } else {
            i16::MAX
        })
    }

    /// The highest common version up to `max`.
    pub fn version_up_to<R: Request>(&self, max: i16) -> Result<i16, ClientError> {
        let api = R::KEY.name();
        let ours = (R::VERSIONS.0, R::VERSIONS.1.min(max));
        let theirs = self.broker_versions(R::KEY)?;
        let best = ours.1.min(theirs.1);
        if best < ours.0.max(theirs.0) {
            return Err(ClientError::UnsupportedVersion {
                at: self.at.clone(),
                api,
                theirs,
                ours,
            });
        }
        Ok(best)
    }

    /// Sends a request in the highest common version. [`Self::receive`] returns the response.
    pub fn send<R: Request>(&mut self, request: &R) -> Result<(), ClientError> {
        self.send_at(request, self.version::<R>()?)
    }

    /// Sends a request that has no response (Produce with acks=0).
    pub fn send_without_response<R: Request>(&mut self, request: &R) -> Result<(), ClientError> {
        self.send(request)?;
        self.in_flight.pop_back();
        Ok(())
    }

    fn send_at<R: Request>(&mut self, request: &R, version: i16) -> Result<(), ClientError> {
        if self.in_flight.is_empty() {
            let kept = self.access.keep(&mut self.stream);
            kept.map_err(|error| dial_error(&self.at, &self.access, error))?;
        }
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let bytes = frame::encode_request(
            self.correlation_id,
            Some(Str::from_static(self.options.client_id)),
            request,
            version,
        )
        .map_err(ClientError::Encode)?;
        let timeout = self.options.response_timeout;
        self.stream
            .write_all(&bytes)
            .map_err(|source| self.io(IoPhase::Send { timeout }, source))?;
        self.in_flight
            .push_back((R::KEY, version, self.correlation_id));
        Ok(())
    }

    /// Reads the response to the oldest in-flight request, which must be an `R`.
    pub fn receive<R: Request>(&mut self) -> Result<R::Response, ClientError> {
        let (key, version, correlation_id) =
            self.in_flight.pop_front().expect("a request is in flight");
        assert_eq!(key, R::KEY, "responses are read in request order");
        let bytes = self.read_frame()?;
        self.has_served = true;
        frame::decode_response::<R>(bytes, correlation_id, version)
            .map_err(|source| self.protocol(source))
    }

    pub fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        self.send(request)?;
        self.receive::<R>()
    }

    /// Like [`Self::call`], in the given version.
    pub fn call_at<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        self.send_at(request, version)?;
        self.receive::<R>()
    }

    fn read_frame(&mut self) -> Result<Bytes, ClientError> {
        let timeout = self.options.response_timeout;
        let phase = IoPhase::Receive { timeout };
        let mut prefix = [0; frame::SIZE_PREFIX_BYTES];
        self.stream
            .read_exact(&mut prefix)
            .map_err(|source| self.io(phase, source))?;
        let size = frame::peek_size(&prefix, self.options.response_bytes_max)
            .map_err(|source| self.protocol(source))?
            .expect("the prefix is complete");
        // Grows as bytes arrive, so that a bogus size prefix allocates nothing.
        let mut body = Vec::new();
        (&mut self.stream)
            .take(size as u64)
            .read_to_end(&mut body)
            .map_err(|source| self.io(phase, source))?;
        if body.len() < size {
            return Err(self.io(phase, io::ErrorKind::UnexpectedEof.into()));
        }
        Ok(Bytes::from(body))
    }

    fn io(&self, phase: IoPhase, source: io::Error) -> ClientError {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        let is_closed = matches!(source.kind(), UnexpectedEof | ConnectionReset | BrokenPipe);
        ClientError::Io(IoFailure {
            at: self.at.clone(),
            source,
            phase,
            may_require_sasl: is_closed && !self.has_served && !self.access.has_login(),
            uses_tls: self.access.is_secure(),
        })
    }

    fn protocol(&self, source: millrace_wire::WireError) -> ClientError {
        ClientError::Protocol {
            at: self.at.clone(),
            source,
        }
    }
}

fn connect(at: &HostPort, access: &Access, timeouts: Timeouts) -> Result<Stream, ClientError> {
    let failed = |source| ClientError::Connect {
        at: at.clone(),
        source,
    };
    let mut last = io::Error::other(format!("{} does not resolve to an address", at.host));
    let addresses = (at.host.as_str(), at.port).to_socket_addrs();
    for address in addresses.map_err(failed)? {
        match access.open(&at.host, address, timeouts) {
            Ok(stream) => return Ok(stream),
            Err(DialError::Connect(source)) => last = source,
            Err(error @ (DialError::Lost(_) | DialError::Refused(_))) => {
                return Err(dial_error(at, access, error));
            }
        }
    }
    Err(failed(last))
}

fn dial_error(at: &HostPort, access: &Access, error: DialError) -> ClientError {
    let at = at.clone();
    match error {
        DialError::Connect(source) => ClientError::Connect { at, source },
        DialError::Lost(source) => ClientError::Io(IoFailure {
            at,
            source,
            phase: IoPhase::Handshake,
            may_require_sasl: false,
            uses_tls: access.is_secure(),
        }),
        DialError::Refused(trouble) => ClientError::Handshake { at, trouble },
    }
}
