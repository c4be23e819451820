//! Accepts connections and distributes them over the shards.
//!
//! When [`serve`] returns, all of its tasks and all connections on the shard have ended.

use crate::admission::{AdmissionError, Handoff, ListenerKind, NetShared};
use crate::config::{ConnectionLimits, NetConfig};
use crate::connections::Connections;
use crate::gateway::Gateway;
use futures_lite::future::BoxedLocal;
use millrace_engine::api::{Broker, Limit};
use millrace_rt::{self as rt, Class};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Connections taken from the mailbox at once.
const HANDOFF_BATCH_MAX: usize = 64;

/// Backoff after a failed accept: long enough for file descriptors to be freed, short enough to go unnoticed.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The sockets that a shard accepts connections on.
pub struct Listeners {
    /// Handles of the *same* bound listeners on every shard: connections are spread, and the number of shards is not
    /// visible from outside.
    pub of_node: Vec<Socket>,
    /// This shard's own sockets, if it is advertised as a separate broker.
    pub of_shard: Vec<Socket>,
}

/// A bound address of a configured listener.
pub struct Socket {
    /// Index into [`NetConfig::listeners`].
    pub listener: usize,
    pub socket: rt::Listener,
}

impl From<rt::Listener> for Socket {
    /// A socket of the first listener.
    fn from(socket: rt::Listener) -> Socket {
        Socket {
            listener: 0,
            socket,
        }
    }
}

impl From<Vec<rt::Listener>> for Listeners {
    fn from(of_node: Vec<rt::Listener>) -> Listeners {
        Listeners {
            of_node: of_node.into_iter().map(Socket::from).collect(),
            of_shard: Vec::new(),
        }
    }
}

/// Serves clients on this shard until the broker stops and every connection has closed.
///
/// Every shard of the process calls this once, with the same `shared`. `on_start` receives the shard's [`Gateway`].
pub async fn serve(
    broker: Broker,
    listeners: impl Into<Listeners>,
    config: Arc<NetConfig>,
    shared: Arc<NetShared>,
    on_start: impl FnOnce(Gateway),
) {
    let connections = Connections::new(broker, config, shared);
    on_start(Gateway::start(connections.clone()));
    run_boxed(connections, listeners.into()).await;
}

/// A future is compiled in the crate that polls it. The box keeps the request path in this crate, which is optimized.
#[inline(never)]
fn run_boxed(connections: Rc<Connections>, listeners: Listeners) -> BoxedLocal<()> {
    Box::pin(run(connections, listeners))
}

async fn run(connections: Rc<Connections>, Listeners { of_node, of_shard }: Listeners) {
    let of_node = of_node.into_iter().map(|l| (l, ListenerKind::Node));
    let of_shard = of_shard.into_iter().map(|l| (l, ListenerKind::Core));
    let mut tasks = Vec::new();
    for (socket, kind) in of_node.chain(of_shard) {
        let accepting = accept_loop(connections.clone(), socket, kind);
        tasks.push(rt::spawn_joined(Class::Network, accepting));
    }
    let receiving = handoff_loop(connections.clone());
    tasks.push(rt::spawn_joined(Class::Network, receiving));
    tasks.extend(connections.spawn_watchers());
    connections.service.engine.stopped().await;
    connections.begin_stop();
    for task in tasks {
        task.await;
    }
    connections.closed().await;
}

/// Waits while connections use all file descriptors not reserved for storage. Returns false if the broker begins to stop.
async fn await_descriptor(connections: &Connections) -> bool {
    let service = &connections.service;
    let max = service.config.connections_by_descriptors;
    while connections.shard.shared.total() >= max {
        service.metrics.set_accept_paused(true);
        service.engine.report_limit(Limit::Connections);
        if service.shortage_log.is_due("file descriptors", rt::now()) {
            tracing::warn!(
                connections = max,
                "no file descriptors are left for new connections, which wait until others close; look for \
                 clients that leak connections, or raise the open file limit (`ulimit -n`, \
                 LimitNOFILE=, --ulimit nofile=)"
            );
        }
        let pause = connections.unless_stopped(rt::sleep(ACCEPT_BACKOFF));
        if pause.await.is_none() {
            return false;
        }
    }
    service.metrics.set_accept_paused(false);
    true
}

async fn accept_loop(connections: Rc<Connections>, from: Socket, kind: ListenerKind) {
    let mut failures = 0u32;
    while await_descriptor(&connections).await {
        let Some(accepted) = connections.unless_stopped(from.socket.accept()).await else {
            return;
        };
        match accepted {
            Ok((stream, peer)) => {
                failures = 0;
                accept(&connections, stream, peer, kind, from.listener);
                // A long accept backlog must not starve established connections.
                rt::yield_if_needed().await;
            }
            Err(error) => {
                // Most likely out of file descriptors: retrying at once would only spin.
                if failures == 0 {
                    tracing::warn!(%error, "cannot accept connections; retrying");
                }
                failures = (failures + 1).min(10);
                let pause = connections.unless_stopped(rt::sleep(ACCEPT_BACKOFF * failures));
                if pause.await.is_none() {
                    return;
                }
            }
        }
    }
}

/// Admits a connection, and serves it here or sends it to its shard.
fn accept(
    connections: &Rc<Connections>,
    stream: rt::TcpStream,
    peer: SocketAddr,
    kind: ListenerKind,
    listener_index: usize,
) {
    let service = &connections.service;
    let shared = &connections.shard.shared;
    let image = service.engine.image();
    if let Some(limit) = image.quotas.for_address(peer.ip()) {
        let window = image.broker_config.quota_window();
        let wait = shared
            .meters
            .record_connection(peer.ip(), limit, window, rt::now());
        if !wait.is_zero() {
            service.metrics.rejected();
            tracing::debug!(%peer, "connection rejected: the client address exceeded its connection rate quota");
            return;
        }
    }
    let limits = ConnectionLimits::of(&image.broker_config, peer.ip());
    let permit = match shared.admit(peer.ip(), service.shard, kind, limits) {
        Ok(permit) => permit.with_listener_index(listener_index),
        Err(refused) => {
            service.metrics.rejected();
            service.engine.report_limit(match refused {
                AdmissionError::TotalLimit(_) => Limit::Connections,
                AdmissionError::AddressLimit(_) => Limit::ConnectionsPerAddress,
            });
            tracing::debug!(%peer, reason = %refused, "connection rejected");
            return;
        }
    };
    service.metrics.accepted();
    if permit.shard() == service.shard {
        let serving = connections.clone().serve(stream, peer, permit, None);
        rt::spawn(Class::Network, serving);
        return;
    }
    match stream.into_raw() {
        Ok(stream) => shared.send(Handoff {
            stream,
            peer,
            permit,
            migrated: None,
        }),
        Err(error) => tracing::warn!(%peer, %error, "connection lost during handoff to its shard"),
    }
}

/// Serves the connections that other shards send here.
async fn handoff_loop(connections: Rc<Connections>) {
    let service = &connections.service;
    let mut mailbox = connections.shard.shared.take_mailbox(service.shard);
    let mut handoffs = Vec::new();
    loop {
        let received =
            connections.unless_stopped(mailbox.recv_many(&mut handoffs, HANDOFF_BATCH_MAX));
        match received.await {
            None | Some(0) => return,
            Some(_) => handoffs.drain(..).for_each(|one| adopt(&connections, one)),
        }
    }
}

fn adopt(connections: &Rc<Connections>, handoff: Handoff) {
    let Handoff {
        stream,
        peer,
        permit,
        migrated,
    } = handoff;
    let service = &connections.service;
    assert_eq!(
        permit.shard(),
        service.shard,
        "handoff sent to the wrong shard"
    );
    match rt::TcpStream::from_detached(stream) {
        Ok(stream) => {
            if migrated.is_some() {
                service.metrics.moved_in();
            }
            let serving = connections.clone().serve(stream, peer, permit, migrated);
            rt::spawn(Class::Network, serving);
        }
        Err(error) => {
            tracing::warn!(%peer, %error, "connection lost during handoff to its shard")
        }
    }
}
