//! Owns the judgement whether a connection is too slow, idle, or holds memory for nothing.
//! Does not know when it is called: every now and then, and when others wait for memory.
//! Invariant: a connection that is served as fast as it may be is never closed; the broker's own pauses do not count
//! against the client.

use super::{CloseReason, Conn};
use millrace_engine::rt;
use std::cell::Cell;
use std::io;
use std::time::Duration;

/// How long a quiet connection keeps its read buffer.
const SHRINK_AFTER: Duration = Duration::from_secs(10);

/// Since when an unfinished frame has held memory, the bytes that came since, and the time before they are counted.
#[derive(Clone, Copy)]
pub(super) struct HeldFrame {
    pub(super) since: rt::Mono,
    pub(super) bytes: usize,
    pub(super) grace: Duration,
}

/// What a connection did last, as far as timeouts depend on it.
pub(super) struct Activity {
    /// Since when the client has been logging in: for the first time, or again.
    login_begun: Cell<Option<rt::Mono>>,
    /// The handshake of TLS is not over.
    pub(super) greeting: Cell<bool>,
    /// When bytes last came or went, or the broker last had what the client waits for.
    pub(super) last_active: Cell<rt::Mono>,
    /// The connection reads now, so the end of its stream shows at once.
    pub(super) reading: Cell<bool>,
    /// A request has arrived and waits for memory.
    pub(super) waits_for_room: Cell<bool>,
    /// The client has to wait for its quotas.
    pub(super) held_back: Cell<bool>,
    /// When the frame that arrives now began, and its size; 0 if not known yet.
    pub(super) frame_begun: Cell<Option<(rt::Mono, usize)>>,
    /// Set while an unfinished frame holds memory of the shard.
    pub(super) held_frame: Cell<Option<HeldFrame>>,
    /// The last frame that held memory while it arrived did so briefly.
    pub(super) sends_fast: Cell<bool>,
    /// When the client last took something of the response being written.
    pub(super) write_begun: Cell<Option<rt::Mono>>,
    /// The value of `write_begun` when the client was last found to take nothing.
    unread_since: Cell<Option<rt::Mono>>,
    /// When the client's side ended, or reading did: only the responses due are left to send.
    pub(super) finish_begun: Cell<Option<rt::Mono>>,
    /// The read buffer is to be given back.
    pub(super) shrink: Cell<bool>,
}

impl Activity {
    pub(super) fn new(now: rt::Mono) -> Activity {
        Activity {
            login_begun: Cell::new(Some(now)),
            greeting: Cell::new(false),
            last_active: Cell::new(now),
            reading: Cell::new(false),
            waits_for_room: Cell::new(false),
            held_back: Cell::new(false),
            frame_begun: Cell::new(None),
            held_frame: Cell::new(None),
            sends_fast: Cell::new(false),
            write_begun: Cell::new(None),
            unread_since: Cell::new(None),
            finish_begun: Cell::new(None),
            shrink: Cell::new(false),
        }
    }

    /// Notes that a frame of `size` bytes has begun to arrive; 0 while the size is unknown.
    pub(super) fn begin_frame(&self, size: usize) {
        match self.frame_begun.get() {
            None => self.frame_begun.set(Some((rt::now(), size))),
            Some((since, 0)) => self.frame_begun.set(Some((since, size))),
            Some(_) => {}
        }
    }

    /// Notes that the frame is complete.
    pub(super) fn end_frame(&self) {
        self.frame_begun.set(None);
        self.held_frame.set(None);
    }

    /// Notes that `count` bytes were read.
    pub(super) fn received(&self, count: usize) {
        if let Some(held) = self.held_frame.get() {
            let bytes = held.bytes + count;
            self.held_frame.set(Some(HeldFrame { bytes, ..held }));
        }
        self.last_active.set(rt::now());
    }
}

impl Conn {
    /// Ends the connection if its client takes nothing of a response whose memory others need. Only the second look in a
    /// row counts: after a pause of this process, the client may have made room long ago.
    pub(crate) fn check_unread(&self, now: rt::Mono) {
        let activity = &self.activity;
        let grace = self.service.config.write_grace_pressed;
        let begun = activity.write_begun.get();
        let stuck = begun.filter(|begun| now.since(*begun) > grace);
        if stuck.is_some() && activity.unread_since.replace(stuck) == stuck {
            self.abort(CloseReason::SlowReader);
        }
    }

    /// Ends the connection if its unfinished frame holds memory that others wait for and arrives too slowly. Here, too, only
    /// the second look counts: the bytes may have arrived before this process came to read them.
    pub(crate) fn check_unfinished(&self, now: rt::Mono) {
        let Some(held) = self.activity.held_frame.get() else {
            return;
        };
        let late = now.since(held.since).saturating_sub(held.grace);
        let rate = self.service.config.frame_bytes_per_second_min as u128;
        if held.bytes as u128 >= late.as_millis() * rate / 1000 {
            return;
        }
        if held.grace.is_zero() {
            return self.abort(CloseReason::SlowRequest);
        }
        self.activity.held_frame.set(Some(HeldFrame {
            since: now,
            bytes: 0,
            grace: Duration::ZERO,
        }));
    }

    /// Whether the client is about to log in, or to do the handshake of TLS.
    pub(crate) fn is_logging_in(&self) -> bool {
        !self.client.login.is_over() || self.activity.greeting.get()
    }

    /// How long a client has said nothing that is about to log in.
    pub(crate) fn silent_for(&self, now: rt::Mono) -> Duration {
        now.since(self.activity.last_active.get())
    }

    /// Applies the timeouts. Called every now and then.
    pub(crate) fn check_timeouts(&self, now: rt::Mono) {
        let config = &self.service.config;
        let activity = &self.activity;
        let is_past = |begun: &Cell<Option<rt::Mono>>, allowed| {
            begun.get().is_some_and(|begun| now.since(begun) > allowed)
        };
        if is_past(&activity.finish_begun, config.stop_grace) {
            return self.abort(CloseReason::SlowEnd);
        }
        let begun = activity.login_begun.get().unwrap_or(now);
        activity
            .login_begun
            .set(self.is_logging_in().then_some(begun));
        if is_past(&activity.login_begun, config.login_timeout) {
            return self.abort(CloseReason::SlowLogin);
        }
        let login = &self.client.login;
        if !login.is_valid(&self.service.engine.image()) {
            return self.abort(CloseReason::NotLoggedIn);
        }
        if is_past(&activity.write_begun, config.write_timeout) {
            return self.abort(CloseReason::SlowReader);
        }
        if let Some((begun, size)) = activity.frame_begun.get() {
            let seconds = size / config.frame_bytes_per_second_min.max(1);
            let allowed = config.frame_timeout + Duration::from_secs(seconds as u64);
            if now.since(begun) > allowed {
                return self.abort(CloseReason::SlowRequest);
            }
        }
        // While the connection waits for something else than bytes, it does not notice that the client is gone.
        if !activity.reading.get() {
            match self.pulse.peer() {
                rt::Peer::Sending => {}
                // The client may still read what is due. If it is gone, nobody needs that.
                rt::Peer::Ended => {
                    let begun = activity.finish_begun.get().unwrap_or(now);
                    activity.finish_begun.set(Some(begun));
                }
                rt::Peer::Reset => {
                    return self.abort(io::Error::from(io::ErrorKind::ConnectionReset).into())
                }
            }
        }
        let is_idle = self.is_quiet()
            && self.request_bytes.get() == 0
            && !activity.waits_for_room.get()
            && !activity.held_back.get()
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
