//! Starts and joins the shard threads, and connects the engine, the network layer and the control thread.
//!
//! Clients are served only after every shard has recovered. At shutdown, a shard is flushed only after its connections have closed.

use crate::serve::cluster::Peering;
use crate::serve::console;
use crate::serve::dynamic_settings;
use crate::serve::first_user::FirstUser;
use crate::serve::http;
use crate::serve::logins;
use crate::serve::net_limits;
use crate::serve::tier::CLAIM_WAIT;
use crate::serve::tls::ListenerTls;
use millrace_common::config::{Config, small_journal};
use millrace_common::dirs;
use millrace_common::failure::Failure;
use millrace_common::host::limits::DescriptorBudget;
use millrace_common::listener::Listener;
use millrace_common::sockets::{AdvertisedListener, BoundAddress, Listeners};
use millrace_engine::api::{self, EngineConfig, EngineHandle, Mailboxes, OnFatal};
use millrace_http_admin::metrics::Sample;
use millrace_http_admin::{Control, FoundUsers, MetricsFuture, Shards, readings};
use millrace_http_console::Api;
use millrace_http_monitor::Monitor;
use millrace_http_records::{self as web, Endpoint, Schemas};
use millrace_http_server::auth::Authenticator;
use millrace_memory as memory;
use millrace_meta::Overrides;
use millrace_net::{ListenerConfig, Loggers, NetConfig, NetShared, Socket, StaticUsers};
use millrace_registry::Store;
use millrace_registry::validation::Validator;
use millrace_rt::{self as rt, ShardThreads};
use millrace_security::mechanism::Mechanism;
use millrace_tier::TierOptions;
use millrace_types::node_id::NodeId;
use std::sync::Arc;
use std::time::Duration;

/// Creating a shard's thread and its rings takes milliseconds; recovery comes after.
const THREADS_START_MAX: Duration = Duration::from_secs(60);

/// The running shards, until they end.
pub struct Broker {
    threads: ShardThreads<Result<(), ShardError>>,
}

/// Why a shard ended.
enum ShardError {
    Own(String),
    /// Another shard could not start.
    Induced(String),
}

/// A startup event that a shard thread sends to the main thread.
enum ShardEvent {
    Started,
    Serving,
}

/// The state that every shard thread needs.
struct ShardContext {
    arenas: memory::BufferArenas,
    first_user: FirstUser,
    engine: EngineConfig,
    boxes: Arc<Mailboxes>,
    listeners: Listeners,
    tls: Vec<ListenerTls>,
    net: Arc<NetConfig>,
    monitor: Arc<Monitor>,
    schemas: Arc<Store>,
    shared: Arc<NetShared>,
}

/// Starts the shards and waits until all of them serve.
pub fn start(
    config: &Config,
    room: DescriptorBudget,
    listeners: &Listeners,
    endpoints: &[Endpoint],
    (control, admin_tls): (&Control, Option<ListenerTls>),
    loggers: Loggers,
    (peering, tier): (Peering, Option<Arc<TierOptions>>),
) -> Result<Broker, Failure> {
    let failed = |error: std::io::Error| Failure::new(format!("cannot start the shards: {error}"));
    // One executor on trial: its error says more than a thread that does not come up.
    rt::run_one(async {}).map_err(|error| {
        Failure::new(format!("cannot start an executor: {error}"))
            .with_advice("`millrace check` shows what to change; the usual causes are the memlock and nofile limits.")
    })?;
    let first_user = FirstUser::of(config)?;
    let advertised = listeners.advertised(config)?;
    let of_flags = settings_of_flags(config, listeners, &advertised)?;
    let mut engine = engine_config(config, &advertised);
    peering.configure(&mut engine, config, &advertised);
    let state = Arc::clone(&control.state);
    engine.on_removed = Some(OnFatal::new(move |_| state.mark_removed()));
    engine.open_segments_max = room.segments_per_shard;
    let journal_root = engine.journal_root();
    dirs::create_private(&journal_root, dirs::is_journal).map_err(|error| {
        Failure::new(format!(
            "cannot create the journal directory {}: {error}",
            journal_root.display()
        ))
        .with_advice("Create it for this user, or choose another --journal-dir.")
    })?;
    let mut tls = Vec::new();
    let net_listeners = net_listeners(config, advertised, &mut tls)?;
    engine.requires_authentication =
        (config.listeners.iter()).all(|listener| config.authenticates(listener));
    engine.other_principals = logins::other_principals(config, &net_listeners);
    engine.has_first_user = config.first_user.is_some();
    let http_connections = web::connections_max(room.connections, config.memory_bytes);
    let mut net = NetConfig {
        loggers,
        admin: Some(control.address),
        connections_by_descriptors: room
            .connections
            .saturating_sub(endpoints.len() * http_connections)
            .max(1),
        listeners: net_listeners,
        validators: tls.iter().map(ListenerTls::validator).collect(),
        ..NetConfig::default()
    };
    net.scale_connection_limits(config.memory_bytes);
    engine.broker_settings = net.broker_settings();
    engine
        .broker_settings
        .extend(config.broker_settings.clone());
    engine.broker_settings.extend(of_flags);
    net.follow(&engine.broker_settings)
        .map_err(|error| Failure::new(format!("set: {error}")))?;
    net_limits::scale(&mut net, config.shards);
    let threads = (0..config.shards).map(|id| rt::ShardConfig {
        id,
        cpu: config
            .pins_shards
            .then(|| config.cpus[id % config.cpus.len()]),
        name: format!("millrace-{id}"),
        dirs: vec![config.data_dir.clone(), journal_root.clone()],
        drain: false,
    });
    let boxes = Mailboxes::new(config.shards);
    if let Some(tier) = tier {
        boxes.set_tier(tier);
    }
    boxes.set_mirror_source(Arc::new(millrace_mirror::KafkaSource::default()));
    let handle = boxes.handle();
    let shared = NetShared::new(config.shards);
    if config.debug_flush_delay_ms > 0 {
        tracing::warn!(
            "debug-flush-delay-ms is set: every flush is delayed by {} ms",
            config.debug_flush_delay_ms
        );
        rt::delay_flushes(Duration::from_millis(config.debug_flush_delay_ms));
    }
    if let Some(method) = config.debug_flush_method {
        assert!(method.pin_for_process(), "a process starts one broker");
    }
    let monitor = Monitor::new(
        NodeId(config.node_id),
        config.shards,
        config.memory_bytes,
        Arc::clone(&shared),
        control.runtime.clone(),
    );
    let schemas = Schemas::new(Arc::clone(&monitor), config);
    let console = console::settings(config, &net.listeners);
    let accepted = http::with_selected_jaas_users(config, &net.listeners)?;
    let authenticator = Arc::new(Authenticator::new(accepted, Arc::clone(&monitor)));
    let security = http::security(
        config,
        endpoints,
        &tls,
        Arc::clone(&authenticator),
        console.hosts.clone(),
    )?;
    // Only to follow dynamic settings.
    tls.extend(admin_tls);
    let api = Api::new(Arc::clone(&monitor), Arc::clone(&schemas), console);
    let parts = Arc::new(ShardContext {
        arenas: memory::BufferArenas::new(config.memory_bytes, config.shards),
        monitor,
        schemas: Arc::clone(&schemas.store),
        first_user,
        engine,
        boxes,
        listeners: listeners.try_clone().map_err(failed)?,
        tls,
        net: Arc::new(net),
        shared: Arc::clone(&shared),
    });
    // Each shard says at most two things.
    let (events_tx, events_rx) = flume::bounded(2 * config.shards);
    let threads = rt::run_shards(threads.collect(), move |id| {
        run_shard(Arc::clone(&parts), id, events_tx.clone())
    })
    .map_err(failed)?;
    let broker = Broker { threads };
    for _ in 0..config.shards {
        match events_rx.recv_timeout(THREADS_START_MAX) {
            Ok(ShardEvent::Started) => {}
            Ok(ShardEvent::Serving) => unreachable!("no shard serves before all have recovered"),
            Err(flume::RecvTimeoutError::Disconnected) => {
                return Err(broker.startup_failure(config));
            }
            Err(flume::RecvTimeoutError::Timeout) => {
                return Err(Failure::new("a shard thread failed to start").with_advice(
                    "Its io_uring rings probably exceed a resource limit: `millrace check` shows what to change.",
                ));
            }
        }
    }
    for _ in 0..config.shards {
        if events_rx.recv().is_err() {
            // Others may serve already, and would for ever.
            handle.stop();
            return Err(broker.startup_failure(config));
        }
    }
    api.monitor.start_sampling();
    control
        .runtime
        .spawn(Arc::clone(&schemas).follow(!endpoints.is_empty()));
    web::start(config, endpoints, security, schemas, http_connections)
        .map_err(|error| Failure::new(format!("cannot start the HTTP server: {error}")))?;
    // Not before: a signal during recovery ends the process at once, which recovery is made for.
    control.state.attach(Arc::new(RunningShards {
        handle,
        shared,
        api,
        authenticator,
    }));
    Ok(broker)
}

/// One shard's life, on its own thread.
async fn run_shard(
    parts: Arc<ShardContext>,
    id: usize,
    events_tx: flume::Sender<ShardEvent>,
) -> Result<(), ShardError> {
    // The main thread may have given up; its end is the end of the process.
    let report = |what| drop(events_tx.send(what));
    parts.arenas.attach();
    report(ShardEvent::Started);
    let text = |error: std::io::Error| ShardError::Own(error.to_string());
    let broker = api::Broker::start(parts.engine.clone(), id, Arc::clone(&parts.boxes)).await;
    let broker = broker.map_err(|error| match error {
        api::StartError::Other(_) => ShardError::Induced(error.to_string()),
        _ => ShardError::Own(error.to_string()),
    })?;
    let handle = |bound: &BoundAddress| {
        Ok::<_, std::io::Error>(Socket {
            listener: bound.listener,
            socket: rt::Listener::from_std(bound.socket.try_clone()?)?,
        })
    };
    if let Err(why) = parts.first_user.prepare(&broker).await {
        drop(events_tx);
        parts.boxes.handle().stop();
        broker.stopped().await;
        broker.close().await.map_err(text)?;
        return Err(ShardError::Own(why));
    }
    broker.tiering().wait_ready(CLAIM_WAIT).await;
    let of_node = parts.listeners.of_node.iter().map(handle);
    let of_shard = parts.listeners.of_shards.get(id).into_iter().flatten();
    let listeners = millrace_net::Listeners {
        of_node: of_node.collect::<Result<_, _>>().map_err(text)?,
        of_shard: of_shard
            .map(handle)
            .collect::<Result<_, _>>()
            .map_err(text)?,
    };
    let follower = (id == 0).then(|| {
        let follow = dynamic_settings::follow(broker.clone(), parts.tls.clone());
        rt::spawn_joined(rt::Class::Background, follow)
    });
    let upgrade = (id == 0).then(|| {
        let follow = parts.first_user.clone().follow_upgrade(broker.clone());
        rt::spawn_joined(rt::Class::Background, follow)
    });
    report(ShardEvent::Serving);
    drop(events_tx);
    let mut monitoring = None;
    millrace_net::serve(
        broker.clone(),
        listeners,
        Arc::clone(&parts.net),
        Arc::clone(&parts.shared),
        |gateway| {
            gateway.set_schema_checker(Box::new(Validator::new(Arc::clone(&parts.schemas))));
            monitoring = Some(rt::spawn_joined(
                rt::Class::Network,
                Arc::clone(&parts.monitor).serve_shard(gateway),
            ))
        },
    )
    .await;
    for task in follower.into_iter().chain(upgrade).chain(monitoring) {
        task.await;
    }
    broker.close().await.map_err(text)
}

/// Completes the commands that a message advises. Without a path, they would work on `./data`.
pub fn naming_data_dir(message: String, config: &Config) -> Failure {
    if !message.contains("log repair") && !message.contains("log verify") {
        return Failure::new(message);
    }
    Failure::new(message).with_advice(format!(
        "Add the data directory to that command: {}",
        config.data_dir.display()
    ))
}

impl Broker {
    /// Waits for the shards to end, which they do when the broker is stopped.
    pub fn join(self) -> Result<(), Failure> {
        match self.first_error() {
            None => Ok(()),
            Some(error) => Err(
                Failure::new(format!("the broker did not stop cleanly: {error}")).with_advice(
                    "The next startup recovers from the journals; no acknowledged record is lost.",
                ),
            ),
        }
    }

    fn startup_failure(self, config: &Config) -> Failure {
        match self.first_error() {
            None => Failure::new("the broker stopped while it was starting"),
            Some(error) => naming_data_dir(format!("cannot start: {error}"), config),
        }
    }

    /// The error of the shard that failed; the others only say that another one did.
    fn first_error(self) -> Option<String> {
        let mut induced = None;
        for ended in self.threads.join() {
            match ended {
                Ok(Ok(())) => {}
                Ok(Err(ShardError::Induced(why))) => induced = induced.or(Some(why)),
                Ok(Err(ShardError::Own(why))) => return Some(why),
                Err(error) => return Some(error.to_string()),
            }
        }
        induced
    }
}

/// The listeners as the network side sees them. Adds those with TLS to `tls`.
pub(super) fn net_listeners(
    config: &Config,
    advertised: Vec<AdvertisedListener>,
    tls: &mut Vec<ListenerTls>,
) -> Result<Vec<ListenerConfig>, Failure> {
    let one = |(listener, told): (&Listener, AdvertisedListener)| {
        let own_tls = listener
            .protocol
            .tls
            .then(|| ListenerTls::start(listener, config));
        let own_tls = own_tls.transpose()?;
        tls.extend(own_tls.clone());
        let mechanisms = logins::mechanisms(listener, config)?;
        logins::warn_of_cleartext(listener, &mechanisms);
        let static_users = logins::static_users(listener, config).unwrap_or_else(|why| {
            tracing::warn!("{why}");
            StaticUsers::default()
        });
        let takes_tickets = mechanisms.contains(&Mechanism::Gssapi);
        let kerberos = takes_tickets.then(|| super::kerberos::acceptor(listener, config));
        let kerberos = kerberos.transpose()?.map(Arc::new);
        let takes_tokens = mechanisms.contains(&Mechanism::OAuthBearer);
        let tokens = takes_tokens.then(|| logins::tokens(listener, config));
        Ok(ListenerConfig {
            name: listener.name.clone(),
            advertised_host: told.node.host,
            advertised_port: told.node.port,
            core_ports: told.core_ports,
            login_lifetimes: logins::lifetimes(listener, config, &mechanisms)?,
            mechanisms,
            tokens: tokens.transpose()?,
            kerberos,
            static_users,
            tls: own_tls.map(|own| own.identity),
        })
    };
    config.listeners.iter().zip(advertised).map(one).collect()
}

fn engine_config(config: &Config, advertised: &[AdvertisedListener]) -> EngineConfig {
    let mut engine = EngineConfig::new(config.data_dir.clone());
    engine.more_data_dirs = config.more_data_dirs.clone();
    engine.accepts_lost_data_dirs = config.replace_lost_disk;
    engine.journal_dir = config.journal_dir.clone();
    engine.cluster_label = config.cluster_label.clone();
    engine.write_through = config.write_through;
    engine.node_id = NodeId(config.node_id);
    engine.advertised_host = advertised[0].node.host.clone();
    engine.advertised_port = advertised[0].node.port;
    engine.memory_bytes = memory::without_fixed(config.memory_bytes);
    engine.small = config
        .has_small_journal
        .then(|| small_journal(&engine, config.shards));
    engine.disk_reserve_bytes = config.disk_reserve_bytes;
    engine.segment_pool_bytes = config.segment_pool_bytes;
    engine.on_fatal = OnFatal::new(|reason| {
        // Nothing is acknowledged any more: the one way back is to start again and recover.
        eprintln!(
            "millrace: storage failed: {reason}\n  \
                   Check the disk and `dmesg`, then restart the broker to run recovery."
        );
        std::process::exit(1);
    });
    engine.on_rejected = Some(OnFatal::new(|reason| {
        eprintln!("millrace: {reason}");
        std::process::exit(1);
    }));
    engine
}

/// What has a flag of its own, by Kafka's names: tools are shown it as given at the start.
fn settings_of_flags(
    config: &Config,
    listeners: &Listeners,
    advertised: &[AdvertisedListener],
) -> Result<Overrides, Failure> {
    let mut settings = listeners.settings(config, advertised)?;
    for name in ["node.id", "broker.id"] {
        settings.insert(name.to_string(), config.node_id.to_string());
    }
    // As in DescribeLogDirs. Without a working directory it is shown as it was given.
    let dirs = config.data_dirs().map(|dir| {
        let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_path_buf());
        let dir: std::path::PathBuf = dir.components().collect();
        dir.display().to_string()
    });
    settings.insert("log.dirs".to_string(), dirs.collect::<Vec<_>>().join(","));
    const TIERING: &str = "remote.log.storage.system.enable";
    if config.tier.is_some() || config.broker_settings.contains_key(TIERING) {
        settings.insert(TIERING.to_string(), config.tier.is_some().to_string());
    }
    const CLIENT_AUTH: &str = "ssl.client.auth";
    if config.tls_client_ca.is_some() && !config.broker_settings.contains_key(CLIENT_AUTH) {
        settings.insert(CLIENT_AUTH.to_string(), "required".to_string());
    }
    Ok(settings)
}

/// The shards as the control thread sees them.
struct RunningShards {
    handle: EngineHandle,
    api: Arc<Api>,
    authenticator: Arc<Authenticator>,
    shared: Arc<NetShared>,
}

impl Shards for RunningShards {
    fn count(&self) -> usize {
        self.handle.shards()
    }

    fn request_metrics(&self, shard: usize) -> MetricsFuture {
        let handle = self.handle.clone();
        Box::pin(async move {
            let mut samples = readings::engine_samples(&handle.metrics(shard).await?);
            let saturated = handle.disk_saturated_time(shard).await?;
            samples.push(readings::disk_saturation_sample(saturated));
            Some(samples)
        })
    }

    fn shared_metrics(&self) -> Vec<Vec<Sample>> {
        self.shared
            .snapshot()
            .iter()
            .map(readings::net_samples)
            .collect()
    }

    fn users(&self) -> FoundUsers {
        let handle = self.handle.clone();
        Box::pin(async move { handle.users().await })
    }

    fn authenticator(&self) -> &Authenticator {
        &self.authenticator
    }

    fn engine(&self) -> Option<EngineHandle> {
        Some(self.handle.clone())
    }

    fn api(&self) -> Option<&Arc<Api>> {
        Some(&self.api)
    }

    fn stop(&self) {
        self.handle.stop();
    }
}
