//! A Kafka client connection over the simulated network. A response that does not match its request counts as a lost connection.

use bytes::Bytes;
use millrace_rt::{self as rt, TcpStream};
use millrace_wire::{Request, Str, frame};
use std::net::SocketAddr;
use std::time::Duration;

/// How long a client waits for a response before it treats the connection as lost, in virtual time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Largest response a client takes.
const FRAME_BYTES_MAX: usize = 64 << 20;

pub fn address() -> SocketAddr {
    address_at(9092)
}

pub fn address_at(port: u16) -> SocketAddr {
    ([10, 0, 0, 1], port).into()
}

/// The connection was closed or reset, or the request timed out.
#[derive(Debug)]
pub struct ConnectionLost;

pub struct Conn {
    stream: TcpStream,
    next_correlation: i32,
}

impl Conn {
    pub async fn open() -> Result<Conn, ConnectionLost> {
        Conn::open_at(address()).await
    }

    pub async fn open_at(address: SocketAddr) -> Result<Conn, ConnectionLost> {
        let stream = TcpStream::connect(address)
            .await
            .map_err(|_| ConnectionLost)?;
        Ok(Conn {
            stream,
            next_correlation: 1,
        })
    }

    /// Sends a request and gives its correlation id.
    pub async fn send<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<i32, ConnectionLost> {
        let correlation = self.next_correlation;
        self.next_correlation += 1;
        let frame = frame::encode_request(correlation, Some(Str::from("sim")), request, version)
            .expect("clients send what can be encoded");
        match rt::timeout(REQUEST_TIMEOUT, self.stream.write_all(&frame)).await {
            Some(Ok(())) => Ok(correlation),
            Some(Err(_)) | None => Err(ConnectionLost),
        }
    }

    /// Sends the beginning of a request and drops the connection.
    pub async fn send_partial<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        choice: u64,
    ) -> Result<(), ConnectionLost> {
        let frame = frame::encode_request(0, Some(Str::from("sim")), request, version)
            .expect("clients send what can be encoded");
        let part = choice as usize % frame.len();
        // It is lost whether that much could be written or not.
        let _lost = rt::timeout(REQUEST_TIMEOUT, self.stream.write_all(&frame[..part])).await;
        Err(ConnectionLost)
    }

    /// The response to the oldest request that has none yet.
    pub async fn receive<R: Request>(
        &mut self,
        correlation: i32,
        version: i16,
    ) -> Result<R::Response, ConnectionLost> {
        let frame = match rt::timeout(REQUEST_TIMEOUT, self.frame()).await {
            Some(frame) => frame?,
            None => return Err(ConnectionLost),
        };
        let decoded = frame::decode_response::<R>(frame, correlation, version);
        Ok(decoded.expect("the broker answers in the protocol, in order"))
    }

    pub async fn call<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ConnectionLost> {
        let correlation = self.send(request, version).await?;
        self.receive::<R>(correlation, version).await
    }

    /// Resolves when the server has closed the connection, which has no request under way.
    pub async fn closed(&mut self) {
        let end = self.stream.read(&mut [0]).await;
        assert!(!matches!(end, Ok(1..)), "an answer without a request");
    }

    async fn frame(&mut self) -> Result<Bytes, ConnectionLost> {
        let size = self.exactly(4).await?;
        let size = i32::from_be_bytes(size[..].try_into().expect("four bytes"));
        let size = usize::try_from(size).expect("a frame has a size");
        assert!(size <= FRAME_BYTES_MAX, "a response of {size} bytes");
        self.exactly(size).await
    }

    async fn exactly(&mut self, count: usize) -> Result<Bytes, ConnectionLost> {
        let mut bytes = vec![0; count];
        let mut filled = 0;
        while filled < count {
            match self.stream.read(&mut bytes[filled..]).await {
                Ok(0) | Err(_) => return Err(ConnectionLost),
                Ok(read) => filled += read,
            }
        }
        Ok(bytes.into())
    }
}
