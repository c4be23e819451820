//! TCP on the real runtime.
//!
//! All I/O is readiness-based: try the system call, and wait only on EAGAIN. Dropping a future therefore loses no data and no connection,
//! and executors can share sockets and listeners.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::net::{SocketAddr, TcpListener as StdListener, TcpStream as StdStream};
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, IntoRawFd, OwnedFd, RawFd};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use ::glommio::net::TcpStream as GlommioStream;
use futures_lite::{AsyncRead, AsyncWrite};

use super::succeeded;
use crate::glommio::{io_error, readiness};
use crate::tokio::{self, net::EpollStream};
use crate::{Peer, TcpStats};

/// Connections that the kernel queues. It caps this at `net.core.somaxconn`.
const BACKLOG: i32 = 4096;
/// Pause after accept ran out of descriptors or memory. It would otherwise fail at once, again and again.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct RealListener(StdListener);

impl RealListener {
    /// Does not set SO_REUSEPORT, unlike glommio's own bind: a second broker on the same port must fail.
    pub(crate) fn bind(addr: SocketAddr) -> io::Result<Self> {
        Self::from_std(StdListener::bind(addr)?)
    }

    pub(crate) fn from_std(l: StdListener) -> io::Result<Self> {
        // SAFETY: the descriptor is an open listener; a second listen only changes the backlog.
        succeeded(unsafe { libc::listen(l.as_raw_fd(), BACKLOG) })?;
        l.set_nonblocking(true)?;
        Ok(RealListener(l))
    }

    pub(crate) fn try_clone(&self) -> io::Result<Self> {
        Ok(RealListener(self.0.try_clone()?))
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Calls accept4 directly. glommio's accept toggles the O_NONBLOCK flag, which other executors that share the
    /// listener would see, and may lose a connection if its future is dropped.
    pub(crate) async fn accept(&self) -> io::Result<(RealStream, SocketAddr)> {
        loop {
            let e = match self.0.accept() {
                Ok((s, peer)) => return Ok((RealStream::new(s)?, peer)),
                Err(e) => e,
            };
            match e.raw_os_error() {
                Some(libc::EAGAIN) if tokio::is_current() => {
                    tokio::net::readable(self.0.as_raw_fd()).await?
                }
                Some(libc::EAGAIN) => readiness::readable(self.0.as_raw_fd()).await?,
                // The peer gave up, or a signal arrived. More connections may wait.
                Some(libc::ECONNABORTED | libc::EINTR) => {}
                Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM) => {
                    super::sleep(ACCEPT_PAUSE).await;
                    return Err(e);
                }
                Some(_) | None => return Err(e),
            }
        }
    }
}

pub(crate) fn duplicate(fd: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: every caller holds the socket that owns `fd`.
    unsafe { BorrowedFd::borrow_raw(fd) }.try_clone_to_owned()
}

/// Shared by both halves. Every borrow ends before its poll returns.
#[derive(Debug)]
pub(crate) enum RealStream {
    Ring(RefCell<GlommioStream>),
    Epoll(EpollStream),
}

impl RealStream {
    fn new(s: StdStream) -> io::Result<Self> {
        s.set_nodelay(true)?;
        if tokio::is_current() {
            return EpollStream::new(s).map(Self::Epoll);
        }
        // SAFETY: the stream takes ownership of the descriptor.
        let s = unsafe { GlommioStream::from_raw_fd(s.into_raw_fd()) };
        Ok(Self::Ring(RefCell::new(s)))
    }

    pub(crate) async fn connect(addr: SocketAddr) -> io::Result<Self> {
        if tokio::is_current() {
            return Self::new(tokio::net::connect(addr).await?);
        }
        let s = GlommioStream::connect(addr).await.map_err(io_error)?;
        s.set_nodelay(true).map_err(io_error)?;
        Ok(Self::Ring(RefCell::new(s)))
    }

    pub(crate) fn from_fd(fd: OwnedFd) -> io::Result<Self> {
        Self::new(StdStream::from(fd))
    }

    /// Detaches the connection from this executor, whose only pending operation on it is a poll.
    pub(crate) fn into_fd(self) -> io::Result<OwnedFd> {
        duplicate(self.fd())
    }

    fn fd(&self) -> RawFd {
        match self {
            Self::Ring(s) => s.borrow().as_raw_fd(),
            Self::Epoll(s) => s.socket().as_raw_fd(),
        }
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Ring(s) => s.borrow().peer_addr().map_err(io_error),
            Self::Epoll(s) => s.socket().peer_addr(),
        }
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Ring(s) => s.borrow().local_addr().map_err(io_error),
            Self::Epoll(s) => s.socket().local_addr(),
        }
    }

    pub(crate) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Ring(s) => Pin::new(&mut *s.borrow_mut()).poll_read(cx, buf),
            Self::Epoll(s) => s.poll_read(cx, buf),
        }
    }

    /// Sends a part of `bytes`. Waits only if the socket is full.
    pub(crate) fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self {
            Self::Ring(s) => Pin::new(&mut *s.borrow_mut()).poll_write(cx, bytes),
            Self::Epoll(s) => s.poll_write(cx, bytes),
        }
    }

    /// Like `poll_write`, for several buffers in one system call.
    pub(crate) fn poll_write_vectored(
        &self,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match send_now(self.fd(), pieces) {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                let Some(first) = pieces.iter().find(|p| !p.is_empty()) else {
                    return Poll::Ready(Ok(0));
                };
                // Sends the first buffer if there is room by now, and otherwise registers the wake-up.
                self.poll_write(cx, first)
            }
            other => Poll::Ready(other),
        }
    }

    pub(crate) fn peer(&self) -> Peer {
        let mut poll = libc::pollfd {
            fd: self.fd(),
            events: libc::POLLRDHUP,
            revents: 0,
        };
        // SAFETY: one open descriptor, and a timeout of zero.
        let ready = unsafe { libc::poll(&mut poll, 1, 0) };
        if ready != 1 {
            Peer::Sending
        } else if poll.revents & (libc::POLLERR | libc::POLLHUP) != 0 {
            Peer::Reset
        } else {
            Peer::Ended
        }
    }

    pub(crate) fn stats(&self) -> io::Result<TcpStats> {
        // Word indexes into the kernel's `tcp_info`, because `libc::tcp_info` ends before `tcpi_dsack_dups`.
        const RTT: usize = 17;
        const TOTAL_RETRANS: usize = 25;
        const DSACK_DUPS: usize = 54;
        let mut info = [0u32; DSACK_DUPS + 1];
        let mut len = size_of_val(&info) as libc::socklen_t;
        let out = info.as_mut_ptr().cast();
        // SAFETY: the descriptor is open, and the kernel writes at most `len` bytes.
        succeeded(unsafe {
            libc::getsockopt(self.fd(), libc::SOL_TCP, libc::TCP_INFO, out, &mut len)
        })?;
        Ok(TcpStats {
            rtt_ms: info[RTT] / 1_000,
            lost_segments: info[TOTAL_RETRANS].saturating_sub(info[DSACK_DUPS]),
        })
    }

    pub(crate) fn shutdown_write(&self) -> io::Result<()> {
        // SAFETY: the descriptor is open.
        succeeded(unsafe { libc::shutdown(self.fd(), libc::SHUT_WR) })
    }
}

pub(crate) fn send_now(fd: RawFd, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
    // SAFETY: an all-zero msghdr is valid.
    let mut msg: libc::msghdr = unsafe { std::mem::zeroed() };
    // IoSlice has the layout of iovec, and sendmsg only reads them.
    msg.msg_iov = pieces.as_ptr().cast_mut().cast();
    msg.msg_iovlen = pieces.len().min(libc::UIO_MAXIOV as usize) as _;
    // SAFETY: `msg` and the pieces outlive the call.
    let n = unsafe { libc::sendmsg(fd, &msg, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL) };
    usize::try_from(n).map_err(|_| io::Error::last_os_error())
}
