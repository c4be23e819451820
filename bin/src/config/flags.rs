//! The settings of `serve`. Each field defines a flag, a `MILLRACE_*` variable and a TOML key at once.

use crate::listener::{self, advertised_all, NamedAddress};
use crate::seeds::{self, deserialize_advertised};
use crate::units::{
    name_values, peer_address, peer_addresses, ByteSize, CpuList, HostPort, NameValues,
};
use serde::Deserialize;
use std::path::PathBuf;

/// What a person may write; everything is optional. One struct serves as flags, variables and file.
#[derive(clap::Args, Deserialize, Clone, Debug, Default)]
// A help text is about the settings, not about what is set where it is read.
#[command(mut_args(|arg| arg.hide_env_values(true)))]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Settings {
    /// Reads settings from a file: Kafka's server.properties, or TOML whose keys are these flags without the leading dashes
    #[arg(long, env = "MILLRACE_CONFIG", value_name = "FILE")]
    #[serde(skip)]
    pub config: Option<PathBuf>,

    /// Directory of everything that is stored [default: ./data]
    #[arg(long, env = "MILLRACE_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// Directory of the journals, for a device of their own [default: in the data directory]
    #[arg(long, env = "MILLRACE_JOURNAL_DIR", value_name = "DIR")]
    pub journal_dir: Option<PathBuf>,

    /// Address to serve Kafka clients on; repeat it for more; port 0 picks a free one and prints it. A name says how clients are
    /// let in: SASL_SSL, SSL, SASL_PLAINTEXT, or PLAINTEXT for everybody [default: 127.0.0.1:9092]
    #[arg(
        long,
        env = "MILLRACE_LISTEN",
        value_name = "[NAME://]HOST:PORT",
        value_delimiter = ','
    )]
    #[serde(deserialize_with = "listener::addresses")]
    pub listen: Vec<NamedAddress>,

    /// Address that clients are told to connect to; port 0 means the port listened on. One for each name of --listen
    /// [default: the first address listened on]
    #[arg(
        long,
        env = "MILLRACE_ADVERTISE",
        value_name = "[NAME://]HOST[:PORT]",
        value_delimiter = ',',
        value_parser = listener::advertised
    )]
    #[serde(deserialize_with = "advertised_all")]
    pub advertise: Vec<NamedAddress>,

    /// Makes every shard a broker of its own to clients, with its own id and port, so that they connect to the core that has
    /// the partition. The ports follow the first one listened on (and advertised): 9093 and up for 9092. For few clients with
    /// much traffic; each makes a connection to every shard
    #[arg(
        long,
        env = "MILLRACE_ADVERTISE_CORES",
        value_name = "BOOL",
        value_parser = clap::builder::BoolishValueParser::new(),
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub advertise_cores: Option<bool>,

    /// This broker's TLS certificate chain (PEM), or a PKCS12 or JKS keystore. The file is reloaded when it changes
    #[arg(long, env = "MILLRACE_TLS_CERT", value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,

    /// Private key of its certificate (PEM) [default: in the same file]
    #[arg(long, env = "MILLRACE_TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<PathBuf>,

    /// CA certificates for mutual TLS (PEM, PKCS12 or JKS). SSL listeners then require a client certificate
    #[arg(long, env = "MILLRACE_TLS_CLIENT_CA", value_name = "FILE")]
    pub tls_client_ca: Option<PathBuf>,

    /// Makes a user who may do everything, if there is no user at all
    #[arg(long, env = "MILLRACE_FIRST_USER", value_name = "NAME")]
    pub first_user: Option<String>,

    /// File with the password of the first user
    #[arg(long, env = "MILLRACE_FIRST_PASSWORD_FILE", value_name = "FILE")]
    pub first_password_file: Option<PathBuf>,

    /// Number of shards, each a thread pinned to one core [default: all cores]
    #[arg(long, env = "MILLRACE_SHARDS", value_name = "N")]
    pub shards: Option<usize>,

    /// CPUs to pin the shards to, as in 0-3,8 [default: those this process may run on]
    #[arg(long, env = "MILLRACE_CPUS", value_name = "LIST")]
    pub cpus: Option<CpuList>,

    /// The whole memory budget, as in 512MiB [default: half the memory, at most 1GiB a shard]
    #[arg(long, env = "MILLRACE_MEMORY", value_name = "BYTES")]
    pub memory: Option<ByteSize>,

    /// Disk space that stays free, beyond what is needed to store what was accepted: before it is touched, produces are
    /// refused [default: 256MiB]
    #[arg(long, env = "MILLRACE_DISK_RESERVE", value_name = "BYTES")]
    pub disk_reserve: Option<ByteSize>,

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

    /// Address to listen on for other nodes [default: the one of this machine among the cluster-seeds; without those, none]
    #[arg(
        long,
        env = "MILLRACE_PEER_LISTEN",
        value_name = "HOST[:PORT]",
        value_parser = peer_address
    )]
    pub peer_listen: Option<HostPort>,

    /// Address that other nodes are told to connect to, for published ports and NAT [default: this node's entry in
    /// --cluster-seeds, else --peer-listen, else the host of --advertise]
    #[arg(
        long,
        env = "MILLRACE_PEER_ADVERTISE",
        value_name = "HOST[:PORT]",
        value_parser = seeds::advertised
    )]
    #[serde(deserialize_with = "deserialize_advertised")]
    pub peer_advertise: Option<HostPort>,

    /// File that proves to other nodes that this one is of their cluster, made by `millrace cluster authority`. Links between
    /// nodes are encrypted then, and nodes without one are refused. The file is read again when it changes
    #[arg(long, env = "MILLRACE_PEER_IDENTITY", value_name = "FILE")]
    pub peer_identity: Option<PathBuf>,

    /// Also talks to nodes that have no such file yet, without encryption: while a cluster that runs is given them
    #[arg(
        long,
        env = "MILLRACE_PEER_IDENTITY_OPTIONAL",
        value_name = "BOOL",
        value_parser = clap::builder::BoolishValueParser::new(),
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub peer_identity_optional: Option<bool>,

    /// Lets an empty data directory take the place of a node's lost one, even if that had the only in-sync copy of some records:
    /// they are given up
    #[arg(
        long,
        env = "MILLRACE_REPLACE_LOST_DISK",
        value_name = "BOOL",
        value_parser = clap::builder::BoolishValueParser::new(),
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub replace_lost_disk: Option<bool>,

    /// ID of this node [default: the one in the data directory, else that of the member with the same host name, else the
    /// position in --cluster-seeds, else the next unused one]
    #[arg(long, env = "MILLRACE_NODE_ID", value_name = "N")]
    pub node_id: Option<i32>,

    /// Address of the admin HTTP server: /health and /metrics [default: 127.0.0.1:9644]
    #[arg(long, env = "MILLRACE_ADMIN_LISTEN", value_name = "HOST:PORT")]
    pub admin_listen: Option<HostPort>,

    /// Shows /metrics only to users who can log in, by HTTP's basic authentication; /health stays open
    #[arg(
        long,
        env = "MILLRACE_ADMIN_LOGIN",
        value_name = "BOOL",
        value_parser = clap::builder::BoolishValueParser::new(),
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub admin_login: Option<bool>,

    /// Broker setting by its Kafka name, as in auto.create.topics.enable=false; repeat it for more
    #[arg(long, env = "MILLRACE_SET", value_name = "NAME=VALUE")]
    #[serde(deserialize_with = "name_values")]
    pub set: Vec<NameValues>,

    /// Makes every flush take so much longer, as on a slower disk: to measure with
    #[arg(
        long,
        env = "MILLRACE_DEBUG_FLUSH_DELAY_MS",
        value_name = "MS",
        hide = true
    )]
    pub debug_flush_delay_ms: Option<u64>,

    /// How much to log: error, warn, info, debug, trace, or filters by module [default: info]
    #[arg(long, env = "MILLRACE_LOG_LEVEL", value_name = "LEVEL")]
    pub log_level: Option<String>,
}

impl Settings {
    /// What is set here, else what is set in `file`.
    pub(super) fn over(self, file: Settings) -> Settings {
        Settings {
            config: self.config,
            data_dir: self.data_dir.or(file.data_dir),
            journal_dir: self.journal_dir.or(file.journal_dir),
            listen: if self.listen.is_empty() {
                file.listen
            } else {
                self.listen
            },
            advertise: match self.advertise.is_empty() {
                true => file.advertise,
                false => self.advertise,
            },
            tls_cert: self.tls_cert.or(file.tls_cert),
            tls_key: self.tls_key.or(file.tls_key),
            tls_client_ca: self.tls_client_ca.or(file.tls_client_ca),
            first_user: self.first_user.or(file.first_user),
            first_password_file: self.first_password_file.or(file.first_password_file),
            advertise_cores: self.advertise_cores.or(file.advertise_cores),
            shards: self.shards.or(file.shards),
            cpus: self.cpus.or(file.cpus),
            memory: self.memory.or(file.memory),
            disk_reserve: self.disk_reserve.or(file.disk_reserve),
            cluster_seeds: match self.cluster_seeds.is_empty() {
                true => file.cluster_seeds,
                false => self.cluster_seeds,
            },
            peer_listen: self.peer_listen.or(file.peer_listen),
            peer_advertise: self.peer_advertise.or(file.peer_advertise),
            peer_identity: self.peer_identity.or(file.peer_identity),
            peer_identity_optional: self.peer_identity_optional.or(file.peer_identity_optional),
            replace_lost_disk: self.replace_lost_disk.or(file.replace_lost_disk),
            node_id: self.node_id.or(file.node_id),
            admin_listen: self.admin_listen.or(file.admin_listen),
            admin_login: self.admin_login.or(file.admin_login),
            log_level: self.log_level.or(file.log_level),
            debug_flush_delay_ms: self.debug_flush_delay_ms.or(file.debug_flush_delay_ms),
            // The last one of a name counts.
            set: file.set.into_iter().chain(self.set).collect(),
        }
    }
}
