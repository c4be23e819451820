//! Requests and responses on a connection that belongs to a shard, one at a time.

use bytes::Bytes;
use millrace_client::connection::DetachedConnection;
use millrace_engine::mirror::source::SourceError;
use millrace_rt::{self as rt, ReadHalf, TcpStream, TlsSession, WriteHalf};
use millrace_wire::api_versions::ApiVersion;
use millrace_wire::{Request, Str, frame};
use std::cell::RefCell;
use std::fmt::Display;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::time::{Duration, Instant};

/// A quota at the source can limit the mirror by this ID.
const CLIENT_ID: &str = "millrace-mirror";
/// The longest wait for any progress. A fetch waits a second, and one from Kafka's tiered storage a little longer.
const IO_TIMEOUT: Duration = Duration::from_secs(15);
/// A fetch response may exceed its limit by one batch.
const RESPONSE_BYTES_MAX: usize = 160 << 20;
/// Reading more at once would exceed a time slice.
const READ_BYTES_MAX: usize = 1 << 20;
const TLS_READ_BYTES_MIN: usize = 16 << 10;

pub(crate) struct Transport {
    address: String,
    read: ReadHalf,
    write: WriteHalf,
    tls: Option<RefCell<TlsSession>>,
    renew_at: Option<Instant>,
    apis: Vec<ApiVersion>,
    correlation_id: i32,
}

/// A response whose body has yet to be read.
#[derive(Clone, Copy)]
pub(crate) struct Announced {
    pub size: usize,
    version: i16,
}

impl Transport {
    pub fn attach(
        address: String,
        connection: DetachedConnection,
    ) -> Result<Transport, SourceError> {
        let stream = TcpStream::from_std(connection.socket);
        let (read, write) = stream
            .map_err(|error| {
                SourceError(format!("cannot use the connection to {address}: {error}"))
            })?
            .split();
        Ok(Transport {
            address,
            read,
            write,
            tls: connection.tls.map(|tls| RefCell::new(TlsSession::new(tls))),
            renew_at: connection.renew_at,
            apis: connection.apis,
            correlation_id: 0,
        })
    }

    pub fn error(&self, what: impl Display) -> SourceError {
        SourceError(format!("{}: {what}", self.address))
    }

    /// The highest common version up to `max`.
    pub fn version<R: Request>(&self, max: i16) -> Result<i16, SourceError> {
        let theirs = self.apis.iter().find(|api| api.api_key == R::KEY.code());
        let best = theirs.map(|api| {
            (
                api.max_version.min(R::VERSIONS.1).min(max),
                api.min_version.max(R::VERSIONS.0),
            )
        });
        let best = best
            .filter(|(best, lowest)| best >= lowest)
            .map(|(best, _)| best);
        best.ok_or_else(|| {
            self.error(format!(
                "the broker supports no usable version of {}",
                R::KEY.name()
            ))
        })
    }

    pub async fn call<R: Request>(
        &mut self,
        request: &R,
        version_max: i16,
    ) -> Result<R::Response, SourceError> {
        let announced = self.send(request, version_max).await?;
        self.receive::<R>(announced).await
    }

    /// Sends a request, and waits for the start of its response.
    pub async fn send<R: Request>(
        &mut self,
        request: &R,
        version_max: i16,
    ) -> Result<Announced, SourceError> {
        if self.renew_at.is_some_and(|at| at <= Instant::now()) {
            return Err(
                self.error("the SASL session is about to expire, so the connection is replaced")
            );
        }
        let version = self.version::<R>(version_max)?;
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let bytes = frame::encode_request(
            self.correlation_id,
            Some(Str::from_static(CLIENT_ID)),
            request,
            version,
        );
        let bytes = bytes
            .map_err(|error| self.error(format!("cannot encode {}: {error}", R::KEY.name())))?;
        self.write_all(&bytes).await?;
        let mut prefix = [0; frame::SIZE_PREFIX_BYTES];
        self.read_exact(&mut prefix).await?;
        let size = frame::peek_size(&prefix, RESPONSE_BYTES_MAX).map_err(|error| {
            self.error(format!(
                "cannot read the response to {}: {error}",
                R::KEY.name()
            ))
        })?;
        Ok(Announced {
            size: size.expect("the prefix is complete"),
            version,
        })
    }

    pub async fn receive<R: Request>(
        &mut self,
        Announced { size, version }: Announced,
    ) -> Result<R::Response, SourceError> {
        let mut body = vec![0; size];
        self.read_exact(&mut body).await?;
        let response = frame::decode_response::<R>(Bytes::from(body), self.correlation_id, version);
        response
            .map_err(|error| self.error(format!("invalid response to {}: {error}", R::KEY.name())))
    }

    async fn write_all(&self, mut bytes: &[u8]) -> Result<(), SourceError> {
        while !bytes.is_empty() {
            let pieces = [IoSlice::new(bytes)];
            let write = async {
                match &self.tls {
                    Some(tls) => TlsSession::write_vectored(tls, &self.write, &pieces).await,
                    None => poll_fn(|cx| self.write.poll_write_vectored(cx, &pieces)).await,
                }
            };
            bytes = &bytes[self.progress(write).await?..];
        }
        Ok(())
    }

    async fn read_exact(&self, buffer: &mut [u8]) -> Result<(), SourceError> {
        for mut rest in buffer.chunks_mut(READ_BYTES_MAX) {
            while !rest.is_empty() {
                let read = poll_fn(|cx| match &self.tls {
                    Some(tls) => tls
                        .borrow_mut()
                        .poll_read::<TLS_READ_BYTES_MIN>(&self.read, cx, rest),
                    None => self.read.poll_read(cx, rest),
                });
                let count = self.progress(read).await?;
                rest = &mut rest[count..];
                rt::yield_if_needed().await;
            }
        }
        Ok(())
    }

    async fn progress(
        &self,
        io: impl Future<Output = io::Result<usize>>,
    ) -> Result<usize, SourceError> {
        match rt::timeout(IO_TIMEOUT, io).await {
            Some(Ok(0)) => Err(self.error("the broker has closed the connection")),
            Some(Ok(count)) => Ok(count),
            Some(Err(error)) => Err(self.error(error)),
            None => Err(self.error(format!("no response within {IO_TIMEOUT:?}"))),
        }
    }
}
