//! TCP listeners and streams on either runtime. A connection can move to another core.
//!
//! Reads are cancel-safe, and a connection closes when both of its halves are dropped.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};

use super::dispatch::{delegate, sim_or_real};
use super::real::net::{RealListener, RealStream};
#[cfg(feature = "sim")]
use super::sim::{DetachedSim, SimListener, SimStream};

/// Buffers given to the kernel in one call.
const PIECES_MAX: usize = 64;

/// A bound, listening address.
#[derive(Debug)]
pub struct Listener(ListenerKind);

#[derive(Debug)]
enum ListenerKind {
    Real(RealListener),
    #[cfg(feature = "sim")]
    Sim(SimListener),
}

impl Listener {
    /// Binds and listens, without SO_REUSEPORT. Port 0 picks a free port.
    ///
    /// # Errors
    /// `AddrInUse` and similar errors.
    pub fn bind(addr: SocketAddr) -> io::Result<Listener> {
        Ok(Listener(sim_or_real!(
            |core| ListenerKind::Sim(SimListener::bind(core, addr)?),
            ListenerKind::Real(RealListener::bind(addr)?)
        )))
    }

    /// Wraps a listener that was bound before the shards started. Each shard takes a `try_clone` of it. (Real runtime
    /// only.)
    pub fn from_std(l: std::net::TcpListener) -> io::Result<Listener> {
        #[cfg(feature = "sim")]
        assert!(
            super::sim::current().is_none(),
            "a real socket inside the simulator"
        );
        Ok(Listener(ListenerKind::Real(RealListener::from_std(l)?)))
    }

    /// Another handle for the same socket. The first handle to accept gets the connection.
    pub fn try_clone(&self) -> io::Result<Listener> {
        Ok(Listener(match &self.0 {
            ListenerKind::Real(l) => ListenerKind::Real(l.try_clone()?),
            #[cfg(feature = "sim")]
            ListenerKind::Sim(l) => ListenerKind::Sim(l.clone()),
        }))
    }

    /// The address that it is bound to.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        delegate!(&self.0, ListenerKind, |l| l.local_addr())
    }

    /// Accepts the next connection. Dropping the future loses no connection.
    ///
    /// # Errors
    /// A shortage of descriptors or memory, after a pause, so that a loop can simply retry.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match &self.0 {
            ListenerKind::Real(l) => {
                let (s, peer) = l.accept().await?;
                Ok((TcpStream::new(Kind::Real(s)), peer))
            }
            #[cfg(feature = "sim")]
            ListenerKind::Sim(l) => {
                let (s, peer) = l.accept().await?;
                Ok((TcpStream::new(Kind::Sim(s)), peer))
            }
        }
    }
}

#[derive(Debug)]
enum Kind {
    Real(RealStream),
    #[cfg(feature = "sim")]
    Sim(SimStream),
}

impl Kind {
    fn poll_read(&self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        delegate!(self, Kind, |s| s.poll_read(cx, buf))
    }

    fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        delegate!(self, Kind, |s| s.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        &self,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self, Kind, |s| s.poll_write_vectored(cx, pieces))
    }
}

/// A TCP connection, with TCP_NODELAY.
#[derive(Debug)]
pub struct TcpStream(Rc<Kind>);

/// Observes whether a connection still exists, without reading, writing or keeping it open.
#[derive(Debug)]
pub struct Pulse(Weak<Kind>);

/// The state of the other end, regardless of whether its data has been read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    Sending,
    /// Its stream has ended. It may still read, or be gone: only a write can tell.
    Ended,
    /// The connection no longer exists.
    Reset,
}

impl Pulse {
    /// The state that the system knows.
    pub fn peer(&self) -> Peer {
        match self.0.upgrade().as_deref() {
            Some(kind) => delegate!(kind, Kind, |s| s.peer()),
            None => Peer::Reset,
        }
    }
}

/// A connection that moves to another core and belongs to no runtime.
#[derive(Debug)]
pub struct DetachedStream(Detached);

#[derive(Debug)]
enum Detached {
    Real(OwnedFd),
    #[cfg(feature = "sim")]
    Sim(DetachedSim),
}

impl TcpStream {
    fn new(kind: Kind) -> Self {
        TcpStream(Rc::new(kind))
    }

    /// Connects. Wrap it in `timeout` for a limit shorter than the system's.
    pub async fn connect(addr: SocketAddr) -> io::Result<TcpStream> {
        Ok(TcpStream::new(sim_or_real!(
            |core| Kind::Sim(SimStream::connect(core, addr).await?),
            Kind::Real(RealStream::connect(addr).await?)
        )))
    }

    /// Attaches a socket that another thread has connected. (Real runtime only.)
    pub fn from_std(socket: std::net::TcpStream) -> io::Result<TcpStream> {
        socket.set_nonblocking(true)?;
        TcpStream::from_detached(DetachedStream(Detached::Real(socket.into())))
    }

    /// Creates an observer of the connection.
    pub fn pulse(&self) -> Pulse {
        Pulse(Rc::downgrade(&self.0))
    }

    /// Splits the stream into its two directions, each for its own task.
    pub fn split(self) -> (ReadHalf, WriteHalf) {
        (ReadHalf(self.0.clone()), WriteHalf(self.0))
    }

    /// The address of the other end.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        delegate!(&*self.0, Kind, |s| s.peer_addr())
    }

    /// The address of this end.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        delegate!(&*self.0, Kind, |s| s.local_addr())
    }

    /// Reads available data: at least one byte unless `buf` is empty, and 0 bytes at the end of the stream.
    pub async fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        poll_fn(|cx| self.0.poll_read(cx, buf)).await
    }

    /// Writes all of `bytes`.
    pub async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        write_all(&self.0, bytes).await
    }

    /// Detaches the connection from this core. No received data is lost.
    pub fn into_raw(self) -> io::Result<DetachedStream> {
        let kind = Rc::into_inner(self.0).expect("an unsplit stream has one owner");
        Ok(DetachedStream(match kind {
            Kind::Real(s) => Detached::Real(s.into_fd()?),
            #[cfg(feature = "sim")]
            Kind::Sim(s) => Detached::Sim(s.detach()),
        }))
    }

    /// Attaches a connection to this core.
    pub fn from_detached(d: DetachedStream) -> io::Result<TcpStream> {
        Ok(TcpStream::new(match d.0 {
            Detached::Real(fd) => Kind::Real(RealStream::from_fd(fd)?),
            #[cfg(feature = "sim")]
            Detached::Sim(d) => Kind::Sim(SimStream::attach(d)),
        }))
    }

    /// Joins the two halves of a connection.
    ///
    /// # Panics
    /// If the halves belong to different connections.
    pub fn unsplit(r: ReadHalf, w: WriteHalf) -> TcpStream {
        assert!(Rc::ptr_eq(&r.0, &w.0), "halves of different connections");
        drop(r);
        TcpStream(w.0)
    }
}

/// The reading direction.
#[derive(Debug)]
pub struct ReadHalf(Rc<Kind>);

impl ReadHalf {
    /// As [`ReadHalf::read`], for a caller that has a buffer only when there is something to read.
    pub fn poll_read(&self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        self.0.poll_read(cx, buf)
    }

    /// Reads available data: at least one byte unless `buf` is empty, and 0 bytes at the end of the stream.
    pub async fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        poll_fn(|cx| self.0.poll_read(cx, buf)).await
    }
}

/// The kernel's measurements of the data that one end of a connection has sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TcpStats {
    /// Smoothed. Includes up to 40 ms by which a busy receiver delays its acknowledgements.
    pub rtt_ms: u32,
    /// Retransmitted segments, except those that the receiver has reported as duplicates.
    pub lost_segments: u32,
}

/// The writing direction.
#[derive(Debug)]
pub struct WriteHalf(Rc<Kind>);

impl WriteHalf {
    pub fn stats(&self) -> io::Result<TcpStats> {
        delegate!(&*self.0, Kind, |s| s.stats())
    }

    /// Writes a part of the buffers, for a caller that makes them only when there is room.
    pub fn poll_write_vectored(
        &self,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_write_vectored(cx, pieces)
    }

    /// Writes all of `bytes`. If the future is dropped, any part may have been written.
    pub async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        write_all(&self.0, bytes).await
    }

    /// Writes all buffers in order, up to 64 of them in one system call. If the future is dropped, any part may have
    /// been written.
    pub async fn write_vectored_all(&mut self, pieces: &[&[u8]]) -> io::Result<()> {
        let mut first = 0;
        let mut skip = 0;
        loop {
            while first < pieces.len() && skip == pieces[first].len() {
                first += 1;
                skip = 0;
            }
            if first == pieces.len() {
                return Ok(());
            }
            let mut n = poll_fn(|cx| {
                let mut batch = [IoSlice::new(&[]); PIECES_MAX];
                let rest = &pieces[first..pieces.len().min(first + PIECES_MAX)];
                for (slot, piece) in batch.iter_mut().zip(rest) {
                    *slot = IoSlice::new(piece);
                }
                batch[0] = IoSlice::new(&rest[0][skip..]);
                self.0.poll_write_vectored(cx, &batch[..rest.len()])
            })
            .await?;
            if n == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            while n > 0 {
                let left = pieces[first].len() - skip;
                if n < left {
                    skip += n;
                    break;
                }
                n -= left;
                first += 1;
                skip = 0;
            }
        }
    }

    /// Ends this direction: the peer reads the end of the stream after the data written so far.
    pub async fn shutdown(&mut self) -> io::Result<()> {
        delegate!(&*self.0, Kind, |s| s.shutdown_write())
    }

    /// The address of the other end.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        delegate!(&*self.0, Kind, |s| s.peer_addr())
    }
}

async fn write_all(kind: &Kind, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        let n = poll_fn(|cx| kind.poll_write(cx, bytes)).await?;
        if n == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        bytes = &bytes[n..];
    }
    Ok(())
}
