//! Readiness of descriptors that are not glommio's own.

use std::future::poll_fn;
use std::io;
use std::os::fd::{FromRawFd, IntoRawFd, RawFd};
use std::pin::Pin;
use std::task::Poll;

use ::glommio::net::TcpStream as GlommioStream;
use futures_lite::AsyncRead;

use crate::real::net::duplicate;

/// Waits until a listener or a ring is readable. glommio has no public way to poll a descriptor, but its stream polls
/// the one it is made from, and its first read completes only after that poll (with an error, since neither has
/// data). Each wait uses such a stream on a duplicate of the descriptor.
pub(crate) async fn readable(fd: RawFd) -> io::Result<()> {
    let dup = duplicate(fd)?;
    // SAFETY: the descriptor was just duplicated, so only the stream owns it.
    let mut waiter = unsafe { GlommioStream::from_raw_fd(dup.into_raw_fd()) };
    poll_fn(
        |cx| match Pin::new(&mut waiter).poll_read(cx, &mut [0u8; 1]) {
            Poll::Ready(Ok(_) | Err(_)) => Poll::Ready(Ok(())),
            Poll::Pending => Poll::Pending,
        },
    )
    .await
}
