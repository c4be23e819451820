//! The validated settings of the network layer. The binary builds them from flags, files and environment variables.
//!
//! Every limit has a finite value; nothing here means "unlimited".

use crate::loggers::Loggers;
use crate::static_users::StaticUsers;
use millrace_meta::config::Layers;
use millrace_meta::{BrokerConfig, ConfigEdit, ConfigError, Image, Overrides};
use millrace_rt as rt;
use millrace_security::kerberos::Acceptor;
use millrace_security::mechanism::Mechanism;
use millrace_security::oauth::TokenCheck;
use millrace_security::tls::TlsIdentity;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Stands for a negative `connections.max.idle.ms`: finite, but longer than any uptime.
const IDLE_FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The connection limits never lower `NetConfig::logging_in_max` below this.
const LOGGING_IN_DEFAULT: usize = 1_024;

/// Linux's default ceiling on the file descriptors of one process.
const DESCRIPTORS_MAX: usize = 1 << 20;

/// The connections that a broker allows however little memory it has.
const CONNECTIONS_MIN: usize = 20_000;

/// Fixed cost of a connection: its task, socket, request queue and smallest buffers.
const CONNECTION_BYTES: usize = 24 << 10;
/// Additional cost of a TLS session and its buffers.
const TLS_BYTES: usize = 64 << 10;

/// The memory of an idle connection.
pub(crate) fn connection_bytes(has_tls: bool) -> usize {
    CONNECTION_BYTES + usize::from(has_tls) * TLS_BYTES
}

/// A listener in Kafka's sense: where clients connect, and how they authenticate.
#[derive(Clone, Debug)]
pub struct ListenerConfig {
    pub name: String,
    /// Host and port that clients are told to connect to.
    pub advertised_host: String,
    pub advertised_port: u16,
    /// The port of each shard, if shards are advertised as separate brokers; otherwise empty. Requires that [`CoreIds`](crate::CoreIds)
    /// accepts this node ID and shard count.
    pub core_ports: Vec<u16>,
    /// The enabled SASL mechanisms; empty if the listener does not use SASL.
    pub mechanisms: Vec<Mechanism>,
    /// Validates tokens if `mechanisms` includes OAUTHBEARER.
    pub tokens: Option<TokenCheck>,
    /// Validates tickets. Required if `mechanisms` includes GSSAPI.
    pub kerberos: Option<Arc<Acceptor>>,
    /// Users that may authenticate with PLAIN in addition to those of the cluster.
    pub static_users: StaticUsers,
    /// Set if the listener uses TLS.
    pub tls: Option<TlsIdentity>,
    /// The SASL session lifetime by mechanism. Zero, or no entry, means that sessions do not expire.
    pub login_lifetimes: Vec<(Mechanism, Duration)>,
}

impl ListenerConfig {
    /// Whether clients have to authenticate with SASL.
    pub fn uses_sasl(&self) -> bool {
        !self.mechanisms.is_empty()
    }
}

impl Default for ListenerConfig {
    fn default() -> ListenerConfig {
        ListenerConfig {
            name: "PLAINTEXT".to_owned(),
            advertised_host: "127.0.0.1".to_owned(),
            advertised_port: 9092,
            core_ports: Vec::new(),
            mechanisms: Vec::new(),
            tokens: None,
            kerberos: None,
            static_users: StaticUsers::default(),
            tls: None,
            login_lifetimes: Vec::new(),
        }
    }
}

/// Checks a node's dynamic settings against its machine, which a metadata command cannot do: whether a new keystore exists,
/// for example.
pub trait SettingsValidator: fmt::Debug + Send + Sync {
    /// May block.
    ///
    /// # Errors
    /// Why `proposed` cannot replace `current`, for the client.
    fn validate(&self, current: &Overrides, proposed: &Overrides) -> Result<(), String>;
}

/// Settings of all listeners of one broker process.
#[derive(Clone, Debug)]
pub struct NetConfig {
    /// At least one.
    pub listeners: Vec<ListenerConfig>,
    /// How long a client has to authenticate, and the delay before a failed authentication is reported.
    pub login_timeout: Duration,
    pub failed_login_delay: Duration,
    /// The largest frame accepted before authentication.
    pub login_bytes_max: usize,
    /// With more unauthenticated connections than this on the node, silent ones are closed. Above the default, it is capped at half
    /// of the connection limits.
    pub logging_in_max: usize,
    /// The loggers whose levels admin tools can describe and alter.
    pub loggers: Loggers,
    /// Consulted before the dynamic settings of this node change.
    pub validators: Vec<Arc<dyn SettingsValidator>>,
    /// The admin address, logged as a hint when an HTTP request arrives on a Kafka port.
    pub admin: Option<SocketAddr>,
    /// Largest request frame without its size prefix. The limit is lower if a shard has less memory for requests.
    pub request_bytes_max: usize,
    /// A connection without in-flight requests is closed after this long without traffic.
    pub idle_timeout: Duration,
    /// A frame must be complete this long after it began, plus its size divided by `frame_bytes_per_second_min`.
    pub frame_timeout: Duration,
    pub frame_bytes_per_second_min: usize,
    /// Replaces `frame_timeout` for a frame that holds memory which other requests wait for.
    pub frame_grace_pressed: Duration,
    /// A client that stops reading a response for this long is disconnected.
    pub write_timeout: Duration,
    /// Replaces `write_timeout` while unread responses exhaust the response memory.
    pub write_grace_pressed: Duration,
    /// How long a connection may take to send its last responses once the broker stops.
    pub stop_grace: Duration,
    /// The most connections, in total and from one address. The cluster's settings replace both while the broker runs:
    /// see [`NetConfig::broker_settings`].
    pub connections_max: usize,
    pub connections_per_address_max: usize,
    /// The most connections that the file descriptors not reserved for storage allow. At this limit, new connections are accepted only as
    /// others close.
    pub connections_by_descriptors: usize,
    /// The most in-flight requests per connection.
    pub requests_in_flight_max: usize,
    /// The most bytes of in-flight requests and unsent responses per connection. A larger request or response is served on its own.
    pub connection_bytes_max: usize,
    /// The most record bytes in a fetch response. The first batch may exceed this.
    pub fetch_bytes_max: usize,
    /// The most incremental fetch sessions on the node, and the most partitions that they cache.
    pub fetch_sessions_max: usize,
    pub fetch_session_partitions_max: usize,
    /// A connection moves to another shard after this many consecutive requests for partitions of that shard only.
    pub move_after_requests: u32,
}

impl Default for NetConfig {
    fn default() -> Self {
        NetConfig {
            listeners: vec![ListenerConfig::default()],
            login_timeout: Duration::from_secs(10),
            failed_login_delay: Duration::from_millis(100),
            login_bytes_max: 64 << 10,
            logging_in_max: LOGGING_IN_DEFAULT,
            loggers: Loggers::default(),
            validators: Vec::new(),
            admin: None,
            request_bytes_max: 100 << 20,
            idle_timeout: Duration::from_secs(600),
            frame_timeout: Duration::from_secs(30),
            frame_bytes_per_second_min: 64 << 10,
            frame_grace_pressed: Duration::from_secs(1),
            write_timeout: Duration::from_secs(60),
            write_grace_pressed: Duration::from_secs(2),
            stop_grace: Duration::from_secs(5),
            connections_max: 16_384,
            connections_per_address_max: 8_192,
            connections_by_descriptors: DESCRIPTORS_MAX,
            requests_in_flight_max: 128,
            connection_bytes_max: 64 << 20,
            fetch_bytes_max: 55 << 20,
            fetch_sessions_max: 1_000,
            fetch_session_partitions_max: 500_000,
            move_after_requests: 64,
        }
    }
}

impl NetConfig {
    /// A configuration with one plaintext listener, advertised at this host and these ports.
    pub fn advertising(host: impl Into<String>, port: u16, core_ports: Vec<u16>) -> NetConfig {
        let listener = ListenerConfig {
            advertised_host: host.into(),
            advertised_port: port,
            core_ports,
            ..ListenerConfig::default()
        };
        NetConfig {
            listeners: vec![listener],
            ..NetConfig::default()
        }
    }

    /// Sets the connection limits to what fits in 3/16 of the broker's memory, which is within the overhead limit of any shard. One
    /// address may have half of the connections for which there are file descriptors.
    pub fn scale_connection_limits(&mut self, memory_bytes: u64) {
        let has_tls = self.listeners.iter().any(|listener| listener.tls.is_some());
        let fitting = memory_bytes / 16 * 3 / connection_bytes(has_tls) as u64;
        // The settings have 32 bits.
        let fitting = fitting.min(i32::MAX as u64) as usize;
        self.connections_max = fitting.max(CONNECTIONS_MIN);
        let usable = fitting.min(self.connections_by_descriptors);
        self.connections_per_address_max = usable.max(CONNECTIONS_MIN) / 2;
    }

    /// The initial values of the dynamic settings, to start the engine with. From then on the network layer reads them from the engine.
    pub fn broker_settings(&self) -> Overrides {
        let setting = |name: &str, count: usize| (name.to_owned(), count.to_string());
        Overrides::from([
            setting("max.connections", self.connections_max),
            setting("max.connections.per.ip", self.connections_per_address_max),
        ])
    }

    /// `logging_in_max`, capped so that silent clients leave room for others, even behind the one address of a proxy.
    pub(crate) fn unauthenticated_max(&self, settings: &BrokerConfig) -> usize {
        let limit = settings
            .max_connections
            .min(settings.max_connections_per_ip);
        let limit = usize::try_from(limit)
            .unwrap_or(0)
            .min(self.connections_by_descriptors);
        self.logging_in_max.min(LOGGING_IN_DEFAULT.max(limit / 2))
    }

    /// Runs the validators on an edit of this node's dynamic settings.
    ///
    /// # Errors
    /// The error of the first validator that rejects the edit.
    pub async fn validate_node_edit(&self, image: &Image, edit: &ConfigEdit) -> Result<(), String> {
        if self.validators.is_empty() {
            return Ok(());
        }
        let current = image.layers().node.clone();
        // The metadata rejects an invalid edit, with Kafka's message.
        let Ok(proposed) = edit.apply_to_broker(&current, false) else {
            return Ok(());
        };
        let validators = self.validators.clone();
        rt::blocking(move || {
            let mut validators = validators.iter();
            validators.try_for_each(|validator| validator.validate(&current, &proposed))
        })
        .await
    }

    /// Applies the static broker settings, given by their Kafka names.
    pub fn follow(&mut self, settings: &Overrides) -> Result<(), ConfigError> {
        let none = Overrides::new();
        let settings = BrokerConfig::resolve(Layers {
            node: &none,
            cluster: &none,
            fixed: settings,
        })?;
        let count = |number: i32| usize::try_from(number).expect("validated as non-negative");
        self.idle_timeout = match u64::try_from(settings.connections_max_idle_ms) {
            Ok(ms) => Duration::from_millis(ms),
            Err(_) => IDLE_FOREVER,
        };
        let delay = settings.connection_failed_authentication_delay_ms;
        // Failing authentication must not hold a connection longer than staying silent would.
        self.failed_login_delay =
            Duration::from_millis(delay.unsigned_abs()).min(self.login_timeout);
        self.fetch_bytes_max = count(settings.fetch_max_bytes);
        self.request_bytes_max = count(settings.socket_request_max_bytes);
        self.fetch_sessions_max = count(settings.max_incremental_fetch_session_cache_slots);
        Ok(())
    }
}

/// The connection limits that currently apply to one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    pub(crate) total: usize,
    pub(crate) per_address: usize,
}

impl ConnectionLimits {
    pub(crate) fn of(settings: &BrokerConfig, address: IpAddr) -> ConnectionLimits {
        let cap = |count: i32| usize::try_from(count).unwrap_or(0);
        let overrides = &settings.max_connections_per_ip_overrides;
        let per_address = match overrides.get(&address.to_canonical()) {
            Some(count) => *count as usize,
            None => cap(settings.max_connections_per_ip),
        };
        // A limit of zero only applies while some address can still connect to raise it.
        let is_reachable =
            settings.max_connections_per_ip > 0 || overrides.values().any(|count| *count > 0);
        ConnectionLimits {
            total: cap(settings.max_connections).max(1),
            per_address: per_address.max(usize::from(!is_reachable)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_types::node_id::NodeId;

    #[test]
    fn connection_limits_grow_with_the_memory() {
        for (memory_mib, connections_by_descriptors, expected) in [
            (256, 1 << 20, (20_000, 10_000)),
            (64 << 10, 1 << 20, (524_288, 262_144)),
            (64 << 10, 60_000, (524_288, 30_000)),
        ] {
            let mut net = NetConfig {
                connections_by_descriptors,
                ..NetConfig::default()
            };
            net.scale_connection_limits(memory_mib << 20);
            assert_eq!(
                (net.connections_max, net.connections_per_address_max),
                expected
            );
        }
    }

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    #[test]
    fn overrides_replace_the_limit_of_their_address() {
        let limit = |default: &str, overrides: &str, address: &str| {
            let settings = [
                ("max.connections.per.ip", default),
                ("max.connections.per.ip.overrides", overrides),
            ];
            let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let image =
                Image::new("c".into(), NodeId(1), Overrides::from(settings).into()).unwrap();
            ConnectionLimits::of(&image.broker_config, address.parse().unwrap()).per_address
        };
        assert_eq!(limit("5", "10.0.0.1:100", "10.0.0.1"), 100);
        assert_eq!(limit("5", "10.0.0.1:100", "::ffff:10.0.0.1"), 100);
        assert_eq!(limit("5", "10.0.0.1:100", "10.0.0.2"), 5);
        assert_eq!(limit("5", "10.0.0.1:0", "10.0.0.1"), 0, "a deny list");
        assert_eq!(limit("0", "10.0.0.1:9", "10.0.0.2"), 0, "an allow list");
        assert_eq!(limit("0", "proxy:9", "10.0.0.2"), 1, "no lockout");
    }

    #[test]
    fn unauthenticated_connections_take_at_most_half_of_the_connection_limits() {
        for (total, per_address, descriptors, expected) in [
            (16_384, 8_192, 1 << 20, 4_096),
            (4_000, 8_192, 1 << 20, 2_000),
            (200_000, 200_000, 10_000, 5_000),
            (200_000, 200_000, 1 << 20, 65_536),
            (16_384, 10, 1 << 20, 1_024),
        ] {
            let net = NetConfig {
                logging_in_max: 65_536,
                connections_max: total,
                connections_per_address_max: per_address,
                connections_by_descriptors: descriptors,
                ..NetConfig::default()
            };
            let image = Image::new("c".into(), NodeId(1), net.broker_settings().into()).unwrap();
            assert_eq!(net.unauthenticated_max(&image.broker_config), expected);
        }
    }

    #[test]
    fn reported_kafka_settings_match_the_effective_config() {
        let net = NetConfig::default();
        let image = Image::new("c".into(), NodeId(1), net.broker_settings().into()).unwrap();
        let shown = image.broker_config;
        assert_eq!(
            ConnectionLimits::of(&shown, CLIENT),
            ConnectionLimits {
                total: net.connections_max,
                per_address: net.connections_per_address_max
            }
        );
        let fixed = |net: &NetConfig| {
            (
                net.idle_timeout,
                net.failed_login_delay,
                net.fetch_bytes_max,
                net.request_bytes_max,
                net.fetch_sessions_max,
            )
        };
        let mut same = NetConfig::default();
        same.follow(&net.broker_settings()).unwrap();
        assert_eq!(fixed(&same), fixed(&net), "Kafka's defaults are ours");
        let set = [
            ("connections.max.idle.ms", "-1"),
            ("connection.failed.authentication.delay.ms", "7"),
            ("fetch.max.bytes", "2048"),
            ("socket.request.max.bytes", "4096"),
            ("max.incremental.fetch.session.cache.slots", "0"),
        ];
        let set = set.map(|(name, value)| (name.to_owned(), value.to_owned()));
        same.follow(&Overrides::from(set)).unwrap();
        let delay = Duration::from_millis(7);
        assert_eq!(fixed(&same), (IDLE_FOREVER, delay, 2_048, 4_096, 0));
        let none = BrokerConfig {
            max_connections: 0,
            ..(*shown).clone()
        };
        assert_eq!(ConnectionLimits::of(&none, CLIENT).total, 1);
    }
}
