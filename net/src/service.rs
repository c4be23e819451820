//! The shard-local state that request handlers use: the engine, settings, metrics and client sessions.

use crate::advertised::AdvertisedBrokers;
use crate::config::{ListenerConfig, NetConfig};
use crate::log_limit::LogLimit;
use crate::metrics::ShardMetrics;
use crate::quotas::Meters;
use crate::request_memory;
use crate::sasl::SaslConfig;
use crate::schema_check::SchemaChecker;
use crate::sessions::fetch::{FetchSessions, PARTITION_BYTES};
use crate::sessions::share::LinkIds;
use millrace_engine::api::{Broker, Charge, OverheadKind};
use millrace_meta::Image;
use millrace_rt as rt;
use millrace_wire::ApiKey;
use std::cell::{OnceCell, RefCell};
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

/// The broker as the clients of one listener see it.
pub(crate) struct Service {
    listener: usize,
    shared: Rc<ShardService>,
}

impl Deref for Service {
    type Target = ShardService;

    fn deref(&self) -> &ShardService {
        &self.shared
    }
}

/// State that all listeners of a shard share.
pub(crate) struct ShardService {
    /// This shard's index, and the number of shards.
    pub(crate) shard: usize,
    pub(crate) shards: usize,
    pub(crate) engine: Broker,
    pub(crate) config: Arc<NetConfig>,
    pub(crate) metrics: Arc<ShardMetrics>,
    pub(crate) meters: Arc<Meters>,
    /// The largest request that the configuration and this shard's memory allow.
    pub(crate) request_bytes_max: usize,
    pub(crate) fetch_sessions: RefCell<FetchSessions>,
    fetch_session_memory: Charge,
    pub(crate) share_links: LinkIds,
    pub(crate) schema_checker: OnceCell<Box<dyn SchemaChecker>>,
    /// Notified when waiting fetches must complete early because other requests need their memory.
    pub(crate) complete_fetches: rt::Notify,
    /// Rate-limits log lines about resource shortages, by resource name.
    pub(crate) shortage_log: LogLimit<&'static str>,
    kerberos_turn: rt::Semaphore,
}

impl ShardService {
    /// Updates the charge for fetch sessions after they have changed.
    pub(crate) fn charge_fetch_sessions(&self) {
        let bytes = self.fetch_sessions.borrow().memory_bytes();
        self.fetch_session_memory.set(bytes);
    }
}

impl Service {
    /// Creates one service per listener.
    pub(crate) fn new(
        engine: Broker,
        config: Arc<NetConfig>,
        metrics: Arc<ShardMetrics>,
        meters: Arc<Meters>,
    ) -> Vec<Rc<Service>> {
        let listeners = config.listeners.len();
        let shard = engine.shard();
        let shards = engine.shards();
        // Clients work without fetch sessions, so sessions leave most of the memory to connections and partitions.
        let affordable = engine.overhead_bytes_max() / 4 / PARTITION_BYTES;
        let fetch_sessions = FetchSessions::new(
            shard,
            shards,
            config.fetch_sessions_max.div_ceil(shards),
            config
                .fetch_session_partitions_max
                .div_ceil(shards)
                .min(affordable),
        );
        let shared = Rc::new(ShardService {
            shard,
            shards,
            fetch_session_memory: engine.charge(OverheadKind::Connections, 0),
            request_bytes_max: request_memory::size_max(&engine, config.request_bytes_max),
            engine,
            config,
            metrics,
            meters,
            fetch_sessions: RefCell::new(fetch_sessions),
            share_links: LinkIds::new(shard, shards),
            schema_checker: OnceCell::new(),
            complete_fetches: rt::Notify::new(),
            shortage_log: LogLimit::default(),
            kerberos_turn: rt::Semaphore::new(1),
        });
        let one = |listener| {
            Rc::new(Service {
                listener,
                shared: shared.clone(),
            })
        };
        (0..listeners).map(one).collect()
    }

    pub(crate) fn listener(&self) -> &ListenerConfig {
        &self.config.listeners[self.listener]
    }

    pub(crate) fn sasl_config(&self) -> SaslConfig<'_> {
        SaslConfig {
            listener: self.listener(),
            kerberos_turn: &self.kerberos_turn,
        }
    }

    /// The brokers of an image as clients see them.
    pub(crate) fn advertised<'a>(&'a self, image: &'a Image) -> AdvertisedBrokers<'a> {
        AdvertisedBrokers::new(self.listener(), self.shards, image)
            .with_unreachable(self.engine.broken_links())
            .with_offline_replicas(&self.engine)
    }

    /// Counts a request if any of its partitions lives on another shard.
    pub(crate) fn record_owners(&self, key: ApiKey, mut owners: impl Iterator<Item = usize>) {
        if owners.any(|owner| owner != self.shard) {
            self.metrics.record_cross_shard(key);
        }
    }
}
