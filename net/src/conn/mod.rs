//! A client connection: reads requests, dispatches them, and writes the responses in request order.
//!
//! In-flight requests and unsent responses are bounded. At either limit the connection stops reading.

pub(crate) mod close;
mod memory;
mod oversized;
mod read;
mod timeouts;
mod transport;
mod write;

use crate::admission::{ConnectionPermit, Handoff, MigratedState, NetShared};
use crate::audit::{Field, Outcome};
use crate::client_context::ClientContext;
use crate::client_stats::ConnectionInfo;
use crate::placement::Placement;
use crate::receive_buffer::ReceiveBuffer;
use crate::request_memory::{MemoryPressure, RequestMemory};
use crate::sasl::Authenticator;
use crate::send_buffer::SendBuffer;
use crate::service::Service;
use crate::sessions::share::ShareLink;
use close::{CloseLog, CloseReason};
use memory::ConnMemory;
use millrace_rt::{self as rt, TlsSession};
use millrace_security::tls::TlsIdentity;
use read::ReadEnd;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use timeouts::Activity;
use transport::{Incoming, Outgoing};
use write::InFlight;

/// State that the connections of one shard share, apart from the [`Service`].
pub(crate) struct ShardState {
    pub(crate) shared: Arc<NetShared>,
    pub(crate) request_memory: RequestMemory,
    /// Signals that response memory is short, so that connections whose clients have stopped reading are closed.
    pub(crate) response_pressure: MemoryPressure,
    /// The broker is stopping: no more requests are read.
    pub(crate) stopping: Cell<bool>,
    pub(crate) close_log: CloseLog,
}

impl ShardState {
    pub(crate) fn new(service: &Service, shared: Arc<NetShared>) -> Rc<ShardState> {
        Rc::new(ShardState {
            shared,
            request_memory: RequestMemory::new(&service.engine, service.request_bytes_max),
            response_pressure: MemoryPressure::new(),
            stopping: Cell::new(false),
            close_log: CloseLog::default(),
        })
    }
}

/// A connection on its current shard. It runs in a single task; timeouts and shutdown change its state and wake that task.
pub(crate) struct Conn {
    service: Rc<Service>,
    shard: Rc<ShardState>,
    client: ClientContext,
    peer: SocketAddr,
    permit: RefCell<Option<ConnectionPermit>>,
    queue: RefCell<VecDeque<InFlight>>,
    out: RefCell<SendBuffer>,
    /// Double buffering: one buffer is written to the socket while the other is filled.
    spare: RefCell<SendBuffer>,
    writing_bytes: Cell<usize>,
    request_bytes: Cell<usize>,
    /// Response bytes reserved for in-flight fetches.
    reserved_bytes: Cell<usize>,
    /// No more requests are read, but pending responses are still sent.
    finishing: Cell<bool>,
    /// Set when the connection must close immediately.
    abort_reason: RefCell<Option<CloseReason>>,
    /// The write loop changed something that the read loop may be waiting for.
    repoll: Cell<bool>,
    /// The read or write loop is yielding, so other tasks must run before it is polled again.
    yielding: Cell<bool>,
    waker: RefCell<Option<Waker>>,
    pulse: rt::Pulse,
    activity: Activity,
    memory: ConnMemory,
}

impl Conn {
    /// Sets up a connection that was accepted by or moved to this shard. Also returns the bytes that it has already received.
    pub(crate) fn new(
        service: Rc<Service>,
        shard: Rc<ShardState>,
        stream: &rt::TcpStream,
        peer: SocketAddr,
        permit: ConnectionPermit,
        migrated: Option<Box<MigratedState>>,
    ) -> (Rc<Conn>, ReceiveBuffer) {
        let activity = Activity::new(rt::now());
        let needs_handshake = migrated.is_none() && service.listener().tls.is_some();
        activity.in_tls_handshake.set(needs_handshake);
        let new_client = |authenticator| {
            ClientContext::new(&service, peer.ip(), permit.listener(), authenticator)
        };
        let (received, client) = match migrated {
            None => {
                let authenticator = Authenticator::new(service.listener().uses_sasl());
                (ReceiveBuffer::new(), new_client(authenticator))
            }
            Some(migrated) => {
                let mut sessions = service.fetch_sessions.borrow_mut();
                let session = migrated.fetch_session;
                let session = session.and_then(|session| sessions.adopt(session, rt::now()));
                let placement = Placement::new(
                    service.shard,
                    migrated.moves,
                    service.config.move_after_requests,
                );
                let client = ClientContext {
                    fetch_session: Cell::new(session),
                    share_link: ShareLink::new(migrated.share_sessions),
                    placement: RefCell::new(placement),
                    stats: migrated.stats,
                    ..new_client(migrated.authenticator)
                };
                (migrated.received, client)
            }
        };
        let conn = Rc::new(Conn {
            memory: ConnMemory::new(&service),
            service,
            shard,
            client,
            peer,
            permit: RefCell::new(Some(permit)),
            queue: RefCell::default(),
            out: RefCell::default(),
            spare: RefCell::default(),
            writing_bytes: Cell::new(0),
            request_bytes: Cell::new(0),
            reserved_bytes: Cell::new(0),
            finishing: Cell::new(false),
            abort_reason: RefCell::new(None),
            repoll: Cell::new(false),
            yielding: Cell::new(false),
            waker: RefCell::new(None),
            pulse: stream.pulse(),
            activity,
        });
        (conn, received)
    }

    /// Serves the connection until it closes or moves to another shard.
    pub(crate) async fn run(
        &self,
        mut stream: rt::TcpStream,
        mut received: ReceiveBuffer,
        mut tls: Option<Box<TlsSession>>,
    ) {
        if let Some(identity) = self
            .service
            .listener()
            .tls
            .as_ref()
            .filter(|_| tls.is_none())
        {
            match self.tls_handshake(&mut stream, identity).await {
                Ok(session) => tls = Some(session),
                Err(reason) => return self.log_close(&ReadEnd::Close(reason)),
            }
        }
        let (mut incoming, mut outgoing) = transport::split(stream, tls);
        let end = self
            .serve(&mut incoming, &mut outgoing, &mut received)
            .await;
        self.client.ended.notify_all();
        self.queue.borrow_mut().clear();
        match end {
            ReadEnd::Move(to) if self.abort_reason.borrow().is_none() => {
                let (stream, tls) = transport::unsplit(incoming, outgoing);
                self.hand_off(to, stream, received, tls);
            }
            ReadEnd::Move(_) | ReadEnd::Close(_) | ReadEnd::Aborted => self.log_close(&end),
        }
        // A connection that moved took its sessions along, so there is nothing to close.
        if let Some(session) = self.client.fetch_session.take() {
            self.service.fetch_sessions.borrow_mut().remove(session);
        }
        self.service.charge_fetch_sessions();
        self.client.share_link.end(&self.service.engine);
    }

    /// Performs the TLS handshake, unless the connection is aborted or the broker stops first.
    async fn tls_handshake(
        &self,
        stream: &mut rt::TcpStream,
        identity: &TlsIdentity,
    ) -> Result<Box<TlsSession>, CloseReason> {
        // On a SASL listener the principal comes from SASL, never from the certificate.
        let use_certificate_principal = self.client.authenticator.is_sasl_disabled;
        let mut handshake = pin!(transport::server_handshake(
            stream,
            identity,
            use_certificate_principal
        ));
        let outcome = poll_fn(|cx| {
            self.register_waker(cx);
            if self.is_aborted() || self.shard.stopping.get() {
                return Poll::Ready(Err(CloseReason::Stopping));
            }
            handshake.as_mut().poll(cx)
        });
        let entry = |outcome| self.client.authentication(&self.service, outcome, "TLS");
        let (session, principal) = outcome.await.inspect_err(|reason| {
            if let CloseReason::Handshake(why) = reason {
                entry(Outcome::AuthenticationFailed)
                    .with(Field::Reason, why)
                    .log();
            }
        })?;
        self.activity.in_tls_handshake.set(false);
        if let Some(name) = principal {
            self.client.authenticator.set_certificate_principal(&name);
            entry(Outcome::Authenticated).log();
        }
        Ok(session)
    }

    fn hand_off(
        &self,
        to: usize,
        stream: rt::TcpStream,
        received: ReceiveBuffer,
        tls: Option<Box<TlsSession>>,
    ) {
        let mut sessions = self.service.fetch_sessions.borrow_mut();
        let session = self.client.fetch_session.take();
        let fetch_session = session.and_then(|id| sessions.remove(id));
        let permit = self.permit.borrow_mut().take();
        let permit = permit.expect("held until the connection ends");
        match stream.into_raw() {
            Ok(stream) => {
                tracing::debug!(peer = %self.peer, from = self.service.shard, to, "moving connection to another shard");
                let migrated = MigratedState {
                    authenticator: self.client.authenticator.take(),
                    tls,
                    received,
                    moves: self.client.placement.borrow().moves() + 1,
                    fetch_session,
                    stats: self.client.stats.clone(),
                    share_sessions: self.client.share_link.take(),
                };
                self.shard.shared.send(Handoff {
                    stream,
                    peer: self.peer,
                    permit,
                    migrated: Some(Box::new(migrated)),
                });
            }
            Err(error) => {
                tracing::warn!(peer = %self.peer, %error, "connection lost while moving to another shard")
            }
        }
    }

    fn log_close(&self, end: &ReadEnd) {
        let aborted = self.abort_reason.borrow();
        let reason = match (end, &*aborted) {
            // The client closed the connection, even if its last responses could not be written.
            (ReadEnd::Close(reason @ CloseReason::Eof), _) => reason,
            (_, Some(reason)) => reason,
            (ReadEnd::Close(reason), None) => reason,
            (ReadEnd::Move(_) | ReadEnd::Aborted, None) => {
                unreachable!("an aborted connection has a close reason")
            }
        };
        let log = &self.shard.close_log;
        log.closed(self.peer, reason, &self.service.metrics);
    }

    /// Runs the read and write loops until both have ended.
    async fn serve(
        &self,
        read: &mut Incoming,
        write: &mut Outgoing,
        received: &mut ReceiveBuffer,
    ) -> ReadEnd {
        let mut reading = pin!(self.read_loop(read, received));
        let mut writing = pin!(self.write_loop(write));
        let mut end = None;
        let mut written = false;
        let mut poll_loops = |cx: &mut Context<'_>| {
            self.register_waker(cx);
            loop {
                self.repoll.set(false);
                if end.is_none()
                    && let Poll::Ready(ended) = reading.as_mut().poll(cx)
                {
                    self.finishing.set(true);
                    self.activity.finish_begun.set(Some(rt::now()));
                    end = Some(ended);
                }
                if !written && writing.as_mut().poll(cx).is_ready() {
                    written = true;
                    self.repoll.set(true);
                }
                if written && end.is_some() {
                    return Poll::Ready(());
                }
                if end.is_some() || self.yielding.get() || !self.repoll.get() {
                    return Poll::Pending;
                }
            }
        };
        poll_fn(|cx| {
            let begun = self.client.quotas.start_timer();
            let served = poll_loops(cx);
            self.client.quotas.stop_timer(begun);
            served
        })
        .await;
        end.expect("reading has ended")
    }

    /// With the latest error code.
    pub(crate) fn describe(&self) -> (ConnectionInfo, Option<i16>) {
        let (service, principal) = (&self.service, self.client.authenticator.principal());
        let info = self.client.stats.describe(
            self.peer,
            &service.listener().name,
            service.shard,
            &principal,
        );
        (info, self.client.stats.last_error())
    }

    fn register_waker(&self, cx: &Context<'_>) {
        let mut task = self.waker.borrow_mut();
        match task.as_mut() {
            Some(waker) => waker.clone_from(cx.waker()),
            None => *task = Some(cx.waker().clone()),
        }
    }

    /// Wakes the connection's task so that it re-checks its state.
    pub(crate) fn wake(&self) {
        let task = self.waker.borrow_mut().take();
        if let Some(task) = task {
            task.wake();
        }
    }

    /// Closes the connection without sending pending responses.
    pub(crate) fn abort(&self, reason: CloseReason) {
        let mut aborted = self.abort_reason.borrow_mut();
        if aborted.is_none() {
            *aborted = Some(reason);
        }
        drop(aborted);
        self.wake();
    }

    /// Closes the connection if its client has to ask another node: clients request metadata over the connections that they have.
    pub(crate) fn check_redirect(&self, is_new_generation: bool) {
        if self.client.is_redirected.get() || (is_new_generation && self.client.depends_on_leader())
        {
            self.abort(CloseReason::Redirected);
        }
    }

    fn is_aborted(&self) -> bool {
        self.abort_reason.borrow().is_some()
    }

    /// The shard to move to, if recent requests were all for that shard and the move keeps the shards balanced. The connection counts
    /// against that shard from then on.
    fn next_shard(&self) -> Option<usize> {
        if !self.client.authenticator.is_complete() {
            return None;
        }
        let mut placement = self.client.placement.borrow_mut();
        let to = placement.target()?;
        placement.reset();
        let mut permit = self.permit.borrow_mut();
        let permit = permit.as_mut().expect("held until the connection ends");
        permit.move_to(to).then_some(to)
    }
}
