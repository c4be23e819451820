//! Connection timeouts: detects clients that are idle, too slow, or stalled while holding memory.
//!
//! The checks run periodically and under memory pressure. Time for which the broker itself makes a client wait does not count against the
//! client.

use super::{CloseReason, Conn};
use millrace_rt as rt;
use std::cell::Cell;
use std::io;
use std::time::Duration;

/// How long an idle connection keeps its buffers.
const SHRINK_AFTER: Duration = Duration::from_secs(10);

/// An incomplete frame that holds request memory: since when, the bytes received since, and the grace period before the minimum rate
/// applies.
#[derive(Clone, Copy)]
pub(super) struct HeldFrame {
    pub(super) since: rt::Mono,
    pub(super) bytes: usize,
    pub(super) grace: Duration,
}

/// The recent activity of a connection, which its timeouts are based on.
#[derive(Default)]
pub(super) struct Activity {
    /// When the current authentication or re-authentication began.
    authentication_begun: Cell<Option<rt::Mono>>,
    /// The TLS handshake is in progress.
    pub(super) in_tls_handshake: Cell<bool>,
    /// When bytes were last read or written, or the broker last stopped making the client wait.
    pub(super) last_active: Cell<rt::Mono>,
    /// A read is pending, so EOF is noticed immediately.
    pub(super) reading: Cell<bool>,
    /// A request has arrived and waits for memory.
    pub(super) waits_for_room: Cell<bool>,
    /// The client is throttled by a quota.
    pub(super) throttled: Cell<bool>,
    /// When the incoming frame began, and its size (0 if not known yet).
    pub(super) frame_begun: Cell<Option<(rt::Mono, usize)>>,
    /// Set while an incomplete frame holds request memory.
    pub(super) held_frame: Cell<Option<HeldFrame>>,
    /// The last frame that held memory while incomplete arrived quickly.
    pub(super) sends_fast: Cell<bool>,
    /// When the response being written last made progress.
    pub(super) write_begun: Cell<Option<rt::Mono>>,
    /// The value of `write_begun` when the write was last found stalled.
    stalled_since: Cell<Option<rt::Mono>>,
    /// When the client half-closed or the read loop ended. Only pending responses are left to send.
    pub(super) finish_begun: Cell<Option<rt::Mono>>,
    /// The connection's buffers should be released.
    pub(super) shrink: Cell<bool>,
}

impl Activity {
    pub(super) fn new(now: rt::Mono) -> Activity {
        Activity {
            authentication_begun: Cell::new(Some(now)),
            last_active: Cell::new(now),
            ..Activity::default()
        }
    }

    /// Records the start of a frame of `size` bytes; 0 while the size is unknown.
    pub(super) fn begin_frame(&self, size: usize) {
        match self.frame_begun.get() {
            None => self.frame_begun.set(Some((rt::now(), size))),
            Some((since, 0)) => self.frame_begun.set(Some((since, size))),
            Some(_) => {}
        }
    }

    pub(super) fn end_frame(&self) {
        self.frame_begun.set(None);
        self.held_frame.set(None);
    }

    pub(super) fn received(&self, count: usize) {
        if let Some(held) = self.held_frame.get() {
            let bytes = held.bytes + count;
            self.held_frame.set(Some(HeldFrame { bytes, ..held }));
        }
        self.last_active.set(rt::now());
    }
}

impl Conn {
    /// Under memory pressure, closes the connection if its client has stopped reading. Only the second consecutive check counts: after a
    /// pause of this process, the socket may have been writable for a long time.
    pub(crate) fn check_stalled_write(&self, now: rt::Mono) {
        let activity = &self.activity;
        let grace = self.service.config.write_grace_pressed;
        let begun = activity.write_begun.get();
        let stuck = begun.filter(|begun| now.since(*begun) > grace);
        if stuck.is_some() && activity.stalled_since.replace(stuck) == stuck {
            self.abort(CloseReason::WriteTimeout);
        }
    }

    /// Under memory pressure, closes the connection if its incomplete frame arrives too slowly. Again only the second check counts: the
    /// bytes may be waiting in the socket.
    pub(crate) fn check_incomplete_frame(&self, now: rt::Mono) {
        let Some(held) = self.activity.held_frame.get() else {
            return;
        };
        let late = now.since(held.since).saturating_sub(held.grace);
        let rate = self.service.config.frame_bytes_per_second_min as u128;
        if held.bytes as u128 >= late.as_millis() * rate / 1000 {
            return;
        }
        if held.grace.is_zero() {
            return self.abort(CloseReason::ReadTimeout);
        }
        self.activity.held_frame.set(Some(HeldFrame {
            since: now,
            bytes: 0,
            grace: Duration::ZERO,
        }));
    }

    /// Whether SASL authentication or the TLS handshake is still incomplete.
    pub(crate) fn is_authenticating(&self) -> bool {
        !self.client.authenticator.is_complete() || self.activity.in_tls_handshake.get()
    }

    /// Time since the connection was last active.
    pub(crate) fn silent_for(&self, now: rt::Mono) -> Duration {
        now.since(self.activity.last_active.get())
    }

    /// Applies the timeouts. Called periodically.
    pub(crate) fn check_timeouts(&self, now: rt::Mono) {
        let config = &self.service.config;
        let activity = &self.activity;
        let is_past = |begun: &Cell<Option<rt::Mono>>, allowed| {
            begun.get().is_some_and(|begun| now.since(begun) > allowed)
        };
        if is_past(&activity.finish_begun, config.stop_grace) {
            return self.abort(CloseReason::CloseTimeout);
        }
        let begun = activity.authentication_begun.get().unwrap_or(now);
        activity
            .authentication_begun
            .set(self.is_authenticating().then_some(begun));
        if is_past(&activity.authentication_begun, config.login_timeout) {
            return self.abort(CloseReason::AuthenticationTimeout);
        }
        let authenticator = &self.client.authenticator;
        if !authenticator.is_valid(&self.service.engine.image()) {
            return self.abort(CloseReason::NotAuthenticated);
        }
        if is_past(&activity.write_begun, config.write_timeout) {
            return self.abort(CloseReason::WriteTimeout);
        }
        if let Some((begun, size)) = activity.frame_begun.get() {
            let seconds = size / config.frame_bytes_per_second_min.max(1);
            let allowed = config.frame_timeout + Duration::from_secs(seconds as u64);
            if now.since(begun) > allowed {
                return self.abort(CloseReason::ReadTimeout);
            }
        }
        // Without a pending read, the connection would not notice that the client has disconnected.
        if !activity.reading.get() {
            match self.pulse.peer() {
                rt::Peer::Sending => {}
                // After a half-close the client may still read pending responses, so it gets a grace period.
                rt::Peer::Ended => {
                    let begun = activity.finish_begun.get().unwrap_or(now);
                    activity.finish_begun.set(Some(begun));
                }
                rt::Peer::Reset => {
                    return self.abort(io::Error::from(io::ErrorKind::ConnectionReset).into());
                }
            }
        }
        let is_idle = self.is_drained()
            && self.request_bytes.get() == 0
            && !activity.waits_for_room.get()
            && !activity.throttled.get()
            && activity.frame_begun.get().is_none();
        if is_idle {
            let idle = now.since(activity.last_active.get());
            if idle > config.idle_timeout {
                return self.abort(CloseReason::Idle);
            }
            if idle > SHRINK_AFTER && !activity.shrink.get() {
                activity.shrink.set(true);
                self.wake();
            }
        }
    }
}
