//! The byte stream of an inter-node connection, in plaintext or over TLS.
//!
//! Both halves share the TLS session, and no buffered byte is lost when a connection moves to another shard.

use millrace_rt::{
    self as rt, DetachedStream, ReadHalf, TcpStats, TcpStream, TlsSession, WriteHalf,
};
use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::rc::Rc;

/// The smallest read from the socket: two TLS records.
const READ_BYTES: usize = 33 << 10;

type SharedSession = Rc<RefCell<TlsSession>>;

/// The read half of a connection.
pub enum PeerReader {
    Plain(ReadHalf),
    Encrypted(ReadHalf, SharedSession),
}

/// The write half of a connection.
pub enum PeerWriter {
    Plain(WriteHalf),
    Encrypted(WriteHalf, SharedSession),
}

pub(super) fn split(
    stream: TcpStream,
    session: Option<Box<TlsSession>>,
) -> (PeerReader, PeerWriter) {
    let (read, write) = stream.split();
    match session {
        None => (PeerReader::Plain(read), PeerWriter::Plain(write)),
        Some(session) => {
            let shared = Rc::new(RefCell::new(*session));
            let incoming = PeerReader::Encrypted(read, shared.clone());
            (incoming, PeerWriter::Encrypted(write, shared))
        }
    }
}

/// The opposite of [`split`].
///
/// # Panics
/// If the halves are of different links.
pub(super) fn unsplit(read: PeerReader, write: PeerWriter) -> (TcpStream, Option<Box<TlsSession>>) {
    match (read, write) {
        (PeerReader::Plain(read), PeerWriter::Plain(write)) => {
            (TcpStream::unsplit(read, write), None)
        }
        (PeerReader::Encrypted(read, one), PeerWriter::Encrypted(write, other)) => {
            drop(one);
            let session = Rc::into_inner(other).expect("the halves are of one link");
            let session = Box::new(session.into_inner());
            (TcpStream::unsplit(read, write), Some(session))
        }
        _ => panic!("the halves are of one link"),
    }
}

/// A connection that is being moved to another shard.
pub struct DetachedConnection {
    stream: DetachedStream,
    session: Option<Box<TlsSession>>,
}

impl DetachedConnection {
    /// Detaches a connection from this shard.
    pub fn detach(read: PeerReader, write: PeerWriter) -> io::Result<DetachedConnection> {
        let (stream, session) = unsplit(read, write);
        let stream = stream.into_raw()?;
        Ok(DetachedConnection { stream, session })
    }

    /// Attaches the connection to this shard.
    pub fn attach(self) -> io::Result<(PeerReader, PeerWriter)> {
        let stream = TcpStream::from_detached(self.stream)?;
        Ok(split(stream, self.session))
    }
}

impl PeerReader {
    /// Reads available data: at least one byte unless `buf` is empty, and 0 bytes at the end of the stream.
    pub async fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self {
            PeerReader::Plain(half) => half.read(buf).await,
            PeerReader::Encrypted(half, session) => {
                // A long message takes a while to decrypt.
                rt::yield_if_needed().await;
                poll_fn(|cx| session.borrow_mut().poll_read::<READ_BYTES>(half, cx, buf)).await
            }
        }
    }
}

impl PeerWriter {
    pub fn stats(&self) -> io::Result<TcpStats> {
        let (PeerWriter::Plain(half) | PeerWriter::Encrypted(half, _)) = self;
        half.stats()
    }

    /// Writes all buffers in order. If the future is dropped, any part may have been written.
    pub async fn write_vectored_all(&mut self, pieces: &[&[u8]]) -> io::Result<()> {
        let (half, session) = match self {
            PeerWriter::Plain(half) => return half.write_vectored_all(pieces).await,
            PeerWriter::Encrypted(half, session) => (half, session),
        };
        let mut slices: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
        let mut rest = &mut slices[..];
        // Leaves out what is empty.
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            let taken = TlsSession::write_vectored(session, half, rest).await?;
            IoSlice::advance_slices(&mut rest, taken);
            rt::yield_if_needed().await;
        }
        Ok(())
    }
}
