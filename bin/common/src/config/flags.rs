//! The settings of `serve`. Each field defines a flag, a `MILLRACE_*` variable and a TOML key at once.

use super::console::{ConsoleMode, HostNames, MetricsLabels, from_toml};
use super::http::{AdminAddress, HttpAddress};
use super::memory::{deserialize_memory, parse_memory};
use super::stop::PermitTimeout;
use super::tier::{TierDeleteDelay, TierInterval};
use crate::host::io_backend::BackendChoice;
use crate::listener::{self, NamedAddress, advertised_all};
use crate::seeds::{self, deserialize_advertised};
use crate::units::{CpuList, NameValues, name_values, peer_address, peer_addresses};
use millrace_plumbing::byte_size::ByteSize;
use millrace_plumbing::host_port::HostPort;
use millrace_rt::FlushMethod;
use serde::Deserialize;
use std::path::PathBuf;

/// Broker settings, all optional. Each is a flag, an environment variable and a key of the configuration file.
#[derive(clap::Args, Deserialize, Clone, Debug, Default)]
// A help text is about the settings, not about what is set where it is read.
#[command(mut_args(|arg| arg.hide_env_values(true)))]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Settings {
    /// Read settings from a file: Kafka's server.properties, or TOML whose keys are these flags without the leading
    /// dashes
    #[arg(long, env = "MILLRACE_CONFIG", value_name = "FILE")]
    #[serde(skip)]
    pub config: Option<PathBuf>,

    /// Use defaults for development and tests: one shard, 256MiB of memory, little disk space and no initial rebalance delay
    #[arg(long, env = "MILLRACE_DEV", switch())]
    pub dev: Option<bool>,

    /// Data directory: logs, metadata and, by default, journals. Repeat it for several disks (JBOD); the first holds the
    /// metadata. The variable takes several as an array, such as ["/mnt/a", "/mnt/b"] [default: ./data]
    #[arg(long, env = "MILLRACE_DATA_DIR", value_name = "DIR")]
    #[serde(deserialize_with = "super::data_dirs::deserialize")]
    pub data_dir: Vec<PathBuf>,

    /// Journal (write-ahead log) directory; a dedicated device lowers fsync latency [default: in the data directory]
    #[arg(long, env = "MILLRACE_JOURNAL_DIR", value_name = "DIR")]
    pub journal_dir: Option<PathBuf>,

    /// Write large batches once, straight to their segments, instead of to the journal first. Has no effect with
    /// --journal-dir [default: true]
    #[arg(
        long,
        env = "MILLRACE_WRITE_THROUGH",
        value_name = "BOOL",
        value_parser = clap::builder::BoolishValueParser::new()
    )]
    pub write_through: Option<bool>,

    /// Listener address for Kafka clients (repeatable); port 0 picks a free port and prints it. NAME selects the
    /// security protocol: SASL_SSL, SSL, SASL_PLAINTEXT, or PLAINTEXT (no TLS, no authentication)
    /// [default: 127.0.0.1:9092]
    #[arg(
        long,
        env = "MILLRACE_LISTEN",
        value_name = "[NAME://]HOST:PORT",
        value_delimiter = ','
    )]
    #[serde(deserialize_with = "listener::addresses")]
    pub listen: Vec<NamedAddress>,

    /// Address advertised to clients (advertised.listeners), one per listener name; port 0 means the bound port
    /// [default: the listener's first address]
    #[arg(
        long,
        env = "MILLRACE_ADVERTISE",
        value_name = "[NAME://]HOST[:PORT]",
        value_delimiter = ',',
        value_parser = listener::advertised
    )]
    #[serde(deserialize_with = "advertised_all")]
    pub advertise: Vec<NamedAddress>,

    /// Advertise each shard as a separate broker with its own ID and port, so that clients connect directly to the core
    /// that owns a partition. The ports follow the first bound (and advertised) port: 9093 and up for 9092. Suits a few
    /// high-throughput clients, as each connects to every shard
    #[arg(long, env = "MILLRACE_ADVERTISE_CORES", switch())]
    pub advertise_cores: Option<bool>,

    /// This broker's TLS certificate chain (PEM), or a PKCS12 or JKS keystore. The file is reloaded when it changes
    #[arg(long, env = "MILLRACE_TLS_CERT", value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,

    /// Private key of the TLS certificate (PEM) [default: read from the --tls-cert file]
    #[arg(long, env = "MILLRACE_TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<PathBuf>,

    /// CA certificates for mutual TLS (mTLS), as PEM, PKCS12 or JKS. SSL listeners then require a client certificate
    #[arg(long, env = "MILLRACE_TLS_CLIENT_CA", value_name = "FILE")]
    pub tls_client_ca: Option<PathBuf>,

    /// Create this SASL superuser and enable authorization: other clients then need ACLs. Applies once per cluster
    #[arg(long, env = "MILLRACE_FIRST_USER", value_name = "NAME")]
    pub first_user: Option<String>,

    /// File containing the password of --first-user
    #[arg(long, env = "MILLRACE_FIRST_PASSWORD_FILE", value_name = "FILE")]
    pub first_password_file: Option<PathBuf>,

    /// Number of shards, each a thread for one core [default: all cores]
    #[arg(long, env = "MILLRACE_SHARDS", value_name = "N")]
    pub shards: Option<usize>,

    /// CPUs to pin the shards to, such as 0-3,8 [default: the process's CPU affinity if the shards use all of it, else no pinning]
    #[arg(long, env = "MILLRACE_CPUS", value_name = "LIST")]
    pub cpus: Option<CpuList>,

    /// I/O backend: io_uring, epoll, or auto for io_uring where it is available [default: auto]
    #[arg(long, env = "MILLRACE_IO_BACKEND", value_name = "BACKEND")]
    #[serde(deserialize_with = "from_toml")]
    pub io_backend: Option<BackendChoice>,

    /// Total memory budget, such as 512MiB or 75% [default: half of the machine's memory, at most 1GiB per shard]
    #[arg(long, env = "MILLRACE_MEMORY", value_name = "BYTES", value_parser = parse_memory)]
    #[serde(deserialize_with = "deserialize_memory")]
    pub memory: Option<ByteSize>,

    /// Disk space to keep free, in addition to the space needed for records already accepted. Produce requests are
    /// rejected before the reserve is used [default: 256MiB]
    #[arg(long, env = "MILLRACE_DISK_RESERVE", value_name = "BYTES")]
    pub disk_reserve: Option<ByteSize>,

    /// Disk space for deleted segment files that new segments overwrite, which speeds up large batches. 0 disables
    /// the pool [default: a tenth of the file system]
    #[arg(long, env = "MILLRACE_SEGMENT_POOL_BYTES", value_name = "BYTES")]
    pub segment_pool_bytes: Option<ByteSize>,

    /// Bucket for tiered storage, the same on every node: s3://BUCKET[/PREFIX], gs://BUCKET[/PREFIX], or file:///PATH on one machine.
    /// Topics opt in with remote.storage.enable=true
    #[arg(long, env = "MILLRACE_TIER_URL", value_name = "URL")]
    pub tier_url: Option<String>,

    /// Address of the store, such as https://s3.example:9000 [default: AWS_ENDPOINT_URL, else Amazon S3; for gs://, Google Cloud Storage]
    #[arg(long, env = "MILLRACE_TIER_ENDPOINT", value_name = "URL")]
    pub tier_endpoint: Option<String>,

    /// Region of an S3 bucket [default: AWS_REGION, else us-east-1]
    #[arg(long, env = "MILLRACE_TIER_REGION", value_name = "REGION")]
    pub tier_region: Option<String>,

    /// Encrypt new objects with this KMS key: its ID, alias or ARN in AWS, or its resource name in Google Cloud
    /// [default: the bucket's default encryption]
    #[arg(long, env = "MILLRACE_TIER_KMS_KEY", value_name = "KEY")]
    pub tier_kms_key: Option<String>,

    /// File with the bucket's aws_access_key_id and aws_secret_access_key, or a Google service account's JSON key. The file is reloaded when
    /// it changes [default: the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or GOOGLE_APPLICATION_CREDENTIALS]
    #[arg(long, env = "MILLRACE_TIER_CREDENTIALS", value_name = "FILE")]
    pub tier_credentials: Option<PathBuf>,

    /// Access the bucket with the IAM role or Google service account of this machine, task or pod, which queries the cloud's metadata service
    #[arg(long, env = "MILLRACE_TIER_INSTANCE_CREDENTIALS", switch())]
    pub tier_instance_credentials: Option<bool>,

    /// How long committed records may wait for their upload, and so how much the loss of the entire cluster costs [default: 10m]
    #[arg(long, env = "MILLRACE_TIER_INTERVAL", value_name = "DURATION")]
    #[serde(deserialize_with = "from_toml")]
    pub tier_interval: Option<TierInterval>,

    /// How long deleted and expired records stay in the bucket at least [default: log.segment.delete.delay.ms if that is set, else 1d]
    #[arg(long, env = "MILLRACE_TIER_DELETE_DELAY", value_name = "DURATION")]
    #[serde(deserialize_with = "from_toml")]
    pub tier_delete_delay: Option<TierDeleteDelay>,

    /// Never change the bucket: for trying out a restore or a backup while the bucket's cluster runs
    #[arg(long, env = "MILLRACE_TIER_READ_ONLY", switch())]
    pub tier_read_only: Option<bool>,

    /// Nodes to contact at startup. The three or five nodes of the list bootstrap a cluster; any other node joins their cluster
    /// [default: none, a single-node cluster]
    #[arg(
        long,
        env = "MILLRACE_CLUSTER_SEEDS",
        value_name = "HOST[:PORT]",
        value_delimiter = ',',
        value_parser = peer_address
    )]
    #[serde(deserialize_with = "peer_addresses")]
    pub cluster_seeds: Vec<HostPort>,

    /// Listener address for inter-node traffic: replication and the metadata quorum [default: this machine's entry in
    /// --cluster-seeds; without seeds, none]
    #[arg(
        long,
        env = "MILLRACE_PEER_LISTEN",
        value_name = "HOST[:PORT]",
        value_parser = peer_address
    )]
    pub peer_listen: Option<HostPort>,

    /// Address advertised to other nodes, for published ports and NAT [default: this node's entry in --cluster-seeds,
    /// else --peer-listen, else the host of --advertise]
    #[arg(
        long,
        env = "MILLRACE_PEER_ADVERTISE",
        value_name = "HOST[:PORT]",
        value_parser = seeds::advertised
    )]
    #[serde(deserialize_with = "deserialize_advertised")]
    pub peer_advertise: Option<HostPort>,

    /// Certificate file for mutual TLS (mTLS) between nodes, created by `millrace cluster authority`. Inter-node
    /// traffic is then encrypted, and nodes without a certificate from the cluster's CA are rejected. The file is
    /// reloaded when it changes
    #[arg(long, env = "MILLRACE_PEER_IDENTITY", value_name = "FILE")]
    pub peer_identity: Option<PathBuf>,

    /// Also allow unencrypted connections with nodes that have no --peer-identity yet, until every node of a
    /// running cluster has one
    #[arg(long, env = "MILLRACE_PEER_IDENTITY_OPTIONAL", switch())]
    pub peer_identity_optional: Option<bool>,

    /// Accept nodes without a certificate although clients use TLS or SASL. Only for a network that protects the
    /// inter-node port: anyone who reaches it can read all records and change ACLs
    #[arg(long, env = "MILLRACE_ALLOW_PLAINTEXT_PEERS", switch())]
    pub allow_plaintext_peers: Option<bool>,

    /// Fetch an identity provider's signing keys from another machine over http://. Only for a trusted network: anyone
    /// on the path can authenticate as any user
    #[arg(long, env = "MILLRACE_ALLOW_PLAINTEXT_JWKS", switch())]
    pub allow_plaintext_jwks: Option<bool>,

    /// Start without a lost data directory, or with an empty one in its place, even if it held the last in-sync replica
    /// (ISR member) of some partitions. Records that only it held are lost
    #[arg(long, env = "MILLRACE_REPLACE_LOST_DISK", switch())]
    pub replace_lost_disk: Option<bool>,

    /// On SIGTERM, keep serving until the cluster stays available without this node
    #[arg(long, env = "MILLRACE_STOP_WHEN_SAFE", switch())]
    pub stop_when_safe: Option<bool>,

    /// How long --stop-when-safe waits before the node stops anyway; the service manager has to allow a minute more [default: 20s]
    #[arg(long, env = "MILLRACE_STOP_PERMIT_TIMEOUT", value_name = "DURATION")]
    #[serde(deserialize_with = "from_toml")]
    pub stop_permit_timeout: Option<PermitTimeout>,

    /// ID of this node [default: the one in the data directory, else that of the member with the same host name, else the
    /// position in --cluster-seeds, else the next unused one]
    #[arg(long, env = "MILLRACE_NODE_ID", value_name = "N")]
    pub node_id: Option<i32>,

    /// Address of the admin HTTP server: the web console, /api/v1, /health, /ready, /may-stop and /metrics. Without http:// or
    /// https://, it uses TLS if a Kafka listener does and the address is not loopback [default: 127.0.0.1:9644]
    #[arg(long, env = "MILLRACE_ADMIN_LISTEN", value_name = "HOST:PORT")]
    #[serde(deserialize_with = "from_toml")]
    pub admin_listen: Option<AdminAddress>,

    /// Require a user's password, token or certificate for /metrics and /may-stop; /health and /ready stay open [default: true if a
    /// listener authenticates and --admin-listen is not loopback]
    #[arg(long, env = "MILLRACE_ADMIN_LOGIN", switch())]
    pub admin_login: Option<bool>,

    /// The web console and /api/v1: on, read-only or off [default: on]
    #[arg(long, env = "MILLRACE_CONSOLE", value_name = "MODE")]
    #[serde(deserialize_with = "from_toml")]
    pub console: Option<ConsoleMode>,

    /// Until a user exists, serve the console to other machines too, such as the host of a container. Has no effect once a
    /// listener authenticates
    #[arg(long, env = "MILLRACE_CONSOLE_ANONYMOUS", switch())]
    pub console_anonymous: Option<bool>,

    /// Further host names under which browsers reach the HTTP ports, such as that of a reverse proxy
    #[arg(long, env = "MILLRACE_CONSOLE_HOST", value_name = "NAME,...")]
    #[serde(deserialize_with = "from_toml")]
    pub console_host: Option<HostNames>,

    /// Labels of the topic and group metrics in /metrics: topic, group, both, or none [default: topic,group]
    #[arg(long, env = "MILLRACE_METRICS_LABELS", value_name = "LABEL,...")]
    #[serde(deserialize_with = "from_toml")]
    pub metrics_labels: Option<MetricsLabels>,

    /// Serve the schema registry here, usually on port 8081. Without http:// or https://, it uses TLS if a Kafka listener does
    #[arg(long, env = "MILLRACE_SCHEMA_LISTEN", value_name = "HOST:PORT")]
    #[serde(deserialize_with = "from_toml")]
    pub schema_listen: Option<HttpAddress>,

    /// The group of another registry that uses _schemas; nothing is written while it has members [default: the group of any registry]
    #[arg(long, env = "MILLRACE_SCHEMA_GROUP", value_name = "NAME")]
    pub schema_group: Option<String>,

    /// Produce and read records over HTTP here, usually on port 8082; TLS as for --schema-listen
    #[arg(long, env = "MILLRACE_HTTP_LISTEN", value_name = "HOST:PORT")]
    #[serde(deserialize_with = "from_toml")]
    pub http_listen: Option<HttpAddress>,

    /// The listeners whose JAAS users may authenticate on the HTTP ports [default: the first SASL listener]
    #[arg(long, env = "MILLRACE_HTTP_JAAS_LISTENERS", value_name = "NAME,...")]
    pub http_jaas_listeners: Option<String>,

    /// Broker setting by its Kafka name, such as default.replication.factor=3 or min.insync.replicas=2 (repeatable)
    #[arg(long, env = "MILLRACE_SET", value_name = "NAME=VALUE")]
    #[serde(deserialize_with = "name_values")]
    pub set: Vec<NameValues>,

    /// Read KAFKA_* variables as broker settings, and listen on all addresses by default, as Kafka's container images do
    #[arg(long, env = "MILLRACE_KAFKA_ENV", switch())]
    pub kafka_env: Option<bool>,

    /// With --kafka-env, also use the server.properties, certificates and data volume at the paths of Kafka's container images
    #[arg(long, env = "MILLRACE_KAFKA_MOUNTS", switch())]
    pub kafka_mounts: Option<bool>,

    /// Add this delay to every flush (fsync), to simulate a slower disk in benchmarks
    #[arg(
        long,
        env = "MILLRACE_DEBUG_FLUSH_DELAY_MS",
        value_name = "MS",
        hide = true
    )]
    pub debug_flush_delay_ms: Option<u64>,

    /// Flush small journal commits with fdatasync or dsync [default: whichever is currently faster]
    #[arg(
        long,
        env = "MILLRACE_DEBUG_FLUSH_METHOD",
        value_name = "METHOD",
        hide = true
    )]
    pub debug_flush_method: Option<FlushMethod>,

    /// Log level: error, warn, info, debug, trace, or per-module filters [default: info]
    #[arg(long, env = "MILLRACE_LOG_LEVEL", value_name = "LEVEL")]
    pub log_level: Option<String>,
}

/// Adds `switch()` to the attributes of `#[arg]`.
trait Switch {
    /// A boolean whose value may be omitted: `--dev` means `--dev=true`.
    fn switch(self) -> Self;
}

impl Switch for clap::Arg {
    fn switch(self) -> Self {
        self.value_name("BOOL")
            .value_parser(clap::builder::BoolishValueParser::new())
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
    }
}

fn or_if_empty<T>(list: Vec<T>, other: Vec<T>) -> Vec<T> {
    if list.is_empty() { other } else { list }
}

impl Settings {
    /// What is set here, else what is set in `file`.
    pub(super) fn over(self, file: Settings) -> Settings {
        Settings {
            config: self.config,
            dev: self.dev.or(file.dev),
            kafka_env: self.kafka_env.or(file.kafka_env),
            kafka_mounts: self.kafka_mounts.or(file.kafka_mounts),
            data_dir: or_if_empty(self.data_dir, file.data_dir),
            journal_dir: self.journal_dir.or(file.journal_dir),
            write_through: self.write_through.or(file.write_through),
            listen: or_if_empty(self.listen, file.listen),
            advertise: or_if_empty(self.advertise, file.advertise),
            tier_url: self.tier_url.or(file.tier_url),
            tier_endpoint: self.tier_endpoint.or(file.tier_endpoint),
            tier_region: self.tier_region.or(file.tier_region),
            tier_kms_key: self.tier_kms_key.or(file.tier_kms_key),
            tier_credentials: self.tier_credentials.or(file.tier_credentials),
            tier_instance_credentials: self
                .tier_instance_credentials
                .or(file.tier_instance_credentials),
            tier_interval: self.tier_interval.or(file.tier_interval),
            tier_delete_delay: self.tier_delete_delay.or(file.tier_delete_delay),
            tier_read_only: self.tier_read_only.or(file.tier_read_only),
            tls_cert: self.tls_cert.or(file.tls_cert),
            tls_key: self.tls_key.or(file.tls_key),
            tls_client_ca: self.tls_client_ca.or(file.tls_client_ca),
            first_user: self.first_user.or(file.first_user),
            first_password_file: self.first_password_file.or(file.first_password_file),
            advertise_cores: self.advertise_cores.or(file.advertise_cores),
            shards: self.shards.or(file.shards),
            cpus: self.cpus.or(file.cpus),
            io_backend: self.io_backend.or(file.io_backend),
            memory: self.memory.or(file.memory),
            disk_reserve: self.disk_reserve.or(file.disk_reserve),
            segment_pool_bytes: self.segment_pool_bytes.or(file.segment_pool_bytes),
            cluster_seeds: or_if_empty(self.cluster_seeds, file.cluster_seeds),
            peer_listen: self.peer_listen.or(file.peer_listen),
            peer_advertise: self.peer_advertise.or(file.peer_advertise),
            peer_identity: self.peer_identity.or(file.peer_identity),
            peer_identity_optional: self.peer_identity_optional.or(file.peer_identity_optional),
            allow_plaintext_peers: self.allow_plaintext_peers.or(file.allow_plaintext_peers),
            allow_plaintext_jwks: self.allow_plaintext_jwks.or(file.allow_plaintext_jwks),
            replace_lost_disk: self.replace_lost_disk.or(file.replace_lost_disk),
            stop_when_safe: self.stop_when_safe.or(file.stop_when_safe),
            stop_permit_timeout: self.stop_permit_timeout.or(file.stop_permit_timeout),
            node_id: self.node_id.or(file.node_id),
            admin_listen: self.admin_listen.or(file.admin_listen),
            admin_login: self.admin_login.or(file.admin_login),
            console: self.console.or(file.console),
            console_anonymous: self.console_anonymous.or(file.console_anonymous),
            console_host: self.console_host.or(file.console_host),
            metrics_labels: self.metrics_labels.or(file.metrics_labels),
            schema_listen: self.schema_listen.or(file.schema_listen),
            schema_group: self.schema_group.or(file.schema_group),
            http_listen: self.http_listen.or(file.http_listen),
            http_jaas_listeners: self.http_jaas_listeners.or(file.http_jaas_listeners),
            log_level: self.log_level.or(file.log_level),
            debug_flush_delay_ms: self.debug_flush_delay_ms.or(file.debug_flush_delay_ms),
            debug_flush_method: self.debug_flush_method.or(file.debug_flush_method),
            // The last one of a name counts.
            set: file.set.into_iter().chain(self.set).collect(),
        }
    }
}
