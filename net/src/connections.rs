//! The open connections of one shard, and the tasks that watch them all: timeouts, memory pressure and shutdown.
//!
//! A connection is listed exactly as long as its task runs.

use crate::admission::{ConnectionPermit, MigratedState, NetShared};
use crate::audit;
use crate::client_stats::ConnectionInfo;
use crate::config::NetConfig;
use crate::conn::close::CloseReason;
use crate::conn::{Conn, ShardState};
use crate::quotas::METERS_MAX;
use crate::request_memory::PRESSURE_TICK;
use crate::service::Service;
use futures_lite::future::or;
use millrace_engine::api::{Broker, Limit};
use millrace_rt::{self as rt, Class};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const LIMIT_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// An unauthenticated client that has been silent for less may be about to send, or be waiting for a response.
const SILENCE_MIN: Duration = Duration::from_secs(1);

pub(crate) struct Connections {
    /// The first listener's service, for state that does not depend on the listener.
    pub(crate) service: Rc<Service>,
    services: Vec<Rc<Service>>,
    pub(crate) shard: Rc<ShardState>,
    /// Notified when the broker begins to stop.
    stop: rt::Notify,
    /// Notified whenever a connection leaves the list.
    removed: rt::Notify,
    /// In order of arrival, so that iteration is deterministic in simulation runs.
    list: RefCell<BTreeMap<u64, Rc<Conn>>>,
    next_id: Cell<u64>,
    /// Connections that were unauthenticated on arrival. Some may have authenticated or closed since.
    unauthenticated: RefCell<Vec<u64>>,
}

impl Connections {
    pub(crate) fn new(
        engine: Broker,
        config: Arc<NetConfig>,
        shared: Arc<NetShared>,
    ) -> Rc<Connections> {
        let metrics = shared.metrics(engine.shard());
        let services = Service::new(engine, config, metrics, shared.meters.clone());
        let service = services.first().expect("there is a listener").clone();
        Rc::new(Connections {
            shard: ShardState::new(&service, shared),
            service,
            services,
            stop: rt::Notify::new(),
            removed: rt::Notify::new(),
            list: RefCell::default(),
            next_id: Cell::new(0),
            unauthenticated: RefCell::default(),
        })
    }

    /// Serves a connection that has just arrived on this shard, until it closes or moves on.
    pub(crate) async fn serve(
        self: Rc<Self>,
        stream: rt::TcpStream,
        peer: SocketAddr,
        permit: ConnectionPermit,
        migrated: Option<Box<MigratedState>>,
    ) {
        let service = self.services[permit.listener_index()].clone();
        let shard = self.shard.clone();
        let mut migrated = migrated;
        let tls = migrated.as_mut().and_then(|migrated| migrated.tls.take());
        let (conn, received) = Conn::new(service, shard, &stream, peer, permit, migrated);
        let id = self.next_id.get();
        self.next_id.set(id + 1);
        self.list.borrow_mut().insert(id, conn.clone());
        if conn.is_authenticating() {
            self.limit_unauthenticated(id);
        }
        self.service.metrics.opened();
        conn.run(stream, received, tls).await;
        let removed = self.list.borrow_mut().remove(&id);
        assert!(removed.is_some(), "a connection is removed once");
        self.service.metrics.closed();
        self.removed.notify_all();
    }

    /// Tracks an unauthenticated connection. If there are too many, closes the one that has been silent longest.
    fn limit_unauthenticated(&self, id: u64) {
        let mut unauthenticated = self.unauthenticated.borrow_mut();
        unauthenticated.push(id);
        let (tracked, max) = (unauthenticated.len(), self.unauthenticated_max());
        drop(unauthenticated);
        if tracked <= max || self.count_unauthenticated() <= max {
            return;
        }
        let (unauthenticated, list, now) =
            (self.unauthenticated.borrow(), self.list.borrow(), rt::now());
        let conns = unauthenticated.iter().filter_map(|id| list.get(id));
        let silent = conns.max_by_key(|conn| conn.silent_for(now));
        if let Some(conn) = silent.filter(|conn| conn.silent_for(now) >= SILENCE_MIN) {
            conn.abort(CloseReason::AuthenticationTimeout);
            self.service.engine.report_limit(Limit::Authentications);
        }
    }

    fn unauthenticated_max(&self) -> usize {
        let (config, image) = (&self.service.config, self.service.engine.image());
        let of_node = config.unauthenticated_max(&image.broker_config);
        of_node.div_ceil(self.service.shards)
    }

    fn count_unauthenticated(&self) -> usize {
        let (mut unauthenticated, list) = (self.unauthenticated.borrow_mut(), self.list.borrow());
        unauthenticated.retain(|id| list.get(id).is_some_and(|conn| conn.is_authenticating()));
        unauthenticated.len()
    }

    fn report_shard_limits(&self) {
        let engine = &self.service.engine;
        engine.report_usage(
            Limit::Authentications,
            self.count_unauthenticated(),
            self.unauthenticated_max(),
        );
        let mut sessions = self.service.fetch_sessions.borrow_mut();
        if let Some((used, max)) = sessions.usage(rt::now()) {
            if sessions.take_rejected() {
                engine.report_limit(Limit::FetchSessions);
            }
            engine.report_usage(Limit::FetchSessions, used, max);
        }
    }

    fn report_node_limits(&self) {
        let (engine, shared) = (&self.service.engine, &self.shard.shared);
        let image = engine.image();
        let settings = &image.broker_config;
        let limit = |count: i32| usize::try_from(count).unwrap_or(0);
        let max =
            limit(settings.max_connections).min(self.service.config.connections_by_descriptors);
        engine.report_usage(Limit::Connections, shared.total(), max);
        let overrides = &settings.max_connections_per_ip_overrides;
        let most =
            shared.most_per_address(|address| !overrides.contains_key(&address.to_canonical()));
        engine.report_usage(
            Limit::ConnectionsPerAddress,
            most,
            limit(settings.max_connections_per_ip),
        );
        let meters = shared.meters.count(rt::now());
        if meters >= METERS_MAX {
            engine.report_limit(Limit::QuotaMeters);
        }
        engine.report_usage(Limit::QuotaMeters, meters, METERS_MAX);
    }

    /// Calls `f` for every connection. They may close meanwhile.
    fn for_each(&self, f: impl Fn(&Conn)) {
        let conns: Vec<Rc<Conn>> = self.list.borrow().values().cloned().collect();
        for conn in conns {
            f(&conn);
        }
    }

    pub(crate) async fn describe(&self) -> Vec<(ConnectionInfo, Option<i16>)> {
        let ids: Vec<u64> = self.list.borrow().keys().copied().collect();
        let mut described = Vec::with_capacity(ids.len());
        for id in ids {
            described.extend(self.list.borrow().get(&id).map(|conn| conn.describe()));
            rt::yield_if_needed().await;
        }
        described
    }

    /// Stops reading requests. Connections close once they have sent their pending responses, or when the grace period ends.
    pub(crate) fn begin_stop(&self) {
        self.shard.stopping.set(true);
        self.stop.notify_all();
        self.for_each(Conn::wake);
    }

    /// Waits until every connection has closed, aborting those that outlast the grace period.
    pub(crate) async fn closed(&self) {
        let deadline = rt::now() + self.service.config.stop_grace;
        let mut aborted = false;
        loop {
            let left = self.removed.notified();
            if self.list.borrow().is_empty() {
                return;
            }
            if aborted {
                left.await;
                continue;
            }
            let remaining = deadline.since(rt::now());
            if remaining.is_zero() || rt::timeout(remaining, left).await.is_none() {
                self.for_each(|conn| conn.abort(CloseReason::CloseTimeout));
                aborted = true;
            }
        }
    }

    /// The result of `f`, or `None` as soon as the broker begins to stop.
    pub(crate) async fn unless_stopped<T>(&self, f: impl Future<Output = T>) -> Option<T> {
        let stop = self.stop.notified();
        if self.shard.stopping.get() {
            return None;
        }
        or(
            async {
                stop.await;
                None
            },
            async { Some(f.await) },
        )
        .await
    }

    /// Spawns the tasks that watch all connections until the broker stops.
    pub(crate) fn spawn_watchers(self: &Rc<Self>) -> [rt::Joined<()>; 5] {
        [
            rt::spawn_joined(Class::Network, watch_timeouts(self.clone())),
            rt::spawn_joined(Class::Network, watch_fetches(self.clone())),
            rt::spawn_joined(Class::Network, watch_request_pressure(self.clone())),
            rt::spawn_joined(Class::Network, watch_response_pressure(self.clone())),
            rt::spawn_joined(Class::Background, watch_limits(self.clone())),
        ]
    }
}

/// Applies the timeouts, checking four times per shortest timeout (but every 10 ms to 5 s), and the engine's redirect.
async fn watch_timeouts(connections: Rc<Connections>) {
    let config = &connections.service.config;
    let shortest = config
        .idle_timeout
        .min(config.frame_timeout)
        .min(config.write_timeout)
        .min(config.stop_grace);
    let tick = (shortest / 4).clamp(Duration::from_millis(10), Duration::from_secs(5));
    let engine = &connections.service.engine;
    let mut generation = engine.redirect().generation;
    let next_check = || or(rt::sleep(tick), engine.redirecting());
    while connections.unless_stopped(next_check()).await.is_some() {
        let previous = std::mem::replace(&mut generation, engine.redirect().generation);
        let now = rt::now();
        connections.for_each(|conn| {
            conn.check_redirect(generation != previous);
            conn.check_timeouts(now);
        });
    }
}

/// Reports how much of the network layer's limits is in use. Shard 0 reports those of the node, and what the audit log has only counted.
async fn watch_limits(connections: Rc<Connections>) {
    let mut flushed = rt::now();
    loop {
        connections.report_shard_limits();
        if connections.service.shard == 0 {
            connections.report_node_limits();
            if rt::now().since(flushed) >= audit::FLUSH_INTERVAL {
                flushed = rt::now();
                audit::flush();
            }
        }
        if connections
            .unless_stopped(rt::sleep(LIMIT_CHECK_INTERVAL))
            .await
            .is_none()
        {
            return;
        }
    }
}

/// Signals memory pressure while fetches wait for response memory.
async fn watch_fetches(connections: Rc<Connections>) {
    let engine = &connections.service.engine;
    let pressure = &connections.shard.response_pressure;
    while let Some(()) = connections.unless_stopped(engine.responses_short()).await {
        pressure.signal(rt::now());
        let pause = connections.unless_stopped(rt::sleep(PRESSURE_TICK));
        if pause.await.is_none() {
            return;
        }
    }
}

/// While request memory is short, closes connections whose incomplete frames arrive slowly, and completes waiting fetches early.
async fn watch_request_pressure(connections: Rc<Connections>) {
    let pressure = &connections.shard.request_memory.pressure;
    while let Some(()) = connections.unless_stopped(pressure.signaled()).await {
        connections.service.complete_fetches.notify_all();
        let now = rt::now();
        connections.for_each(|conn| conn.check_incomplete_frame(now));
    }
}

/// While response memory is short, closes connections whose clients have stopped reading.
async fn watch_response_pressure(connections: Rc<Connections>) {
    let pressure = &connections.shard.response_pressure;
    while let Some(()) = connections.unless_stopped(pressure.signaled()).await {
        let now = rt::now();
        connections.for_each(|conn| conn.check_stalled_write(now));
    }
}
