//! Turns flags, `MILLRACE_*` variables and the configuration file into a checked [`Config`].
//!
//! A value comes from the flag, else the variable, else the file, else the default. `host` checks the result against the machine.

pub mod cluster_label;
mod console;
pub mod data_dirs;
mod dev;
mod file;
mod flags;
mod http;
mod kafka;
mod kafka_env;
pub mod lost_disk;
mod memory;
mod protection;
mod report;
mod standalone;
mod stop;
mod tier;

#[cfg(test)]
mod tests;

pub use console::{ConsoleMode, MetricsLabels};
pub use dev::small_journal;
pub use file::parse_file;
pub use flags::Settings;
pub use http::{HttpListener, HttpService};
pub use tier::{TierConfig, TierLocation};

use crate::failure::Failure;
use crate::host;
use crate::host::io_backend::BackendChoice;
use crate::listener::{self, Listener, NamedAddress};
use crate::seeds;
use crate::units::{CpuList, is_loopback};
use crate::user_input::{check_not_elsewhere, check_path, empty_variables};
use file::read_file;
use kafka_env::{KafkaEnv, Mounts, Variables};
use millrace_engine::api::PeerOptions;
use millrace_meta::Overrides;
use millrace_meta::config::{Note, notes};
use millrace_net::{CoreIds, CoreIdsError};
use millrace_plumbing::byte_size::ByteSize;
use millrace_plumbing::host_port::HostPort;
use millrace_rt::FlushMethod;
use millrace_types::limits::{DISK_RESERVE_BYTES_DEFAULT, POOLED_FILE_BYTES_MIN};
use report::Report;
use standalone::OtherNodes;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Memory a shard needs at the least: one journal commit of the largest batch, read and request
/// buffers, and some tail to serve readers from.
pub const MEMORY_PER_SHARD_BYTES_MIN: u64 = 64 << 20;

/// Default for the budget: half the machine, but no more than this for each shard.
const MEMORY_PER_SHARD_BYTES_DEFAULT_MAX: u64 = 1 << 30;

/// More shards than this is a mistake in a number.
const SHARDS_MAX: usize = 1_024;

/// The default of `--memory` on a machine with `machine_bytes`.
pub fn default_memory_bytes(machine_bytes: u64, shards: usize) -> u64 {
    (machine_bytes / 2).min(MEMORY_PER_SHARD_BYTES_DEFAULT_MAX * shards as u64)
}

/// Every setting with its value; checked by itself, not yet against the machine.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The first data directory, which holds the metadata.
    pub data_dir: PathBuf,
    /// Data directories on further disks.
    pub more_data_dirs: Vec<PathBuf>,
    pub journal_dir: Option<PathBuf>,
    pub write_through: bool,
    /// At least one.
    pub listeners: Vec<Listener>,
    pub tls_cert: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
    pub tls_client_ca: Option<PathBuf>,
    pub first_user: Option<String>,
    pub first_password_file: Option<PathBuf>,
    /// SCRAM users to create or update at startup, with their passwords.
    pub scram_users: BTreeMap<String, String>,
    /// The one of them that is listed first.
    pub first_scram_user: Option<String>,
    /// There are broker ids and ports for the shards, then.
    pub advertise_cores: bool,
    pub shards: usize,
    pub io_backend: BackendChoice,
    /// At least one.
    pub cpus: Vec<usize>,
    /// Whether shard `i` is pinned to `cpus[i % cpus.len()]`.
    pub pins_shards: bool,
    /// See [`small_journal`].
    pub has_small_journal: bool,
    pub memory_bytes: u64,
    pub disk_reserve_bytes: u64,
    /// `None` for the default, which depends on the size of the file system.
    pub segment_pool_bytes: Option<u64>,
    /// `None` without `--tier-url`.
    pub tier: Option<TierConfig>,
    pub node_id: i32,
    /// Otherwise it is only a guess until the data directory, or the cluster, was asked.
    pub is_node_id_given: bool,
    /// None for a node that no other one can join.
    pub cluster: Option<PeerOptions>,
    /// See [`cluster_label`].
    pub cluster_label: Option<String>,
    /// Without `--listen`, a cluster member serves clients on the host of its peer address.
    pub is_listen_given: bool,
    pub peer_identity: Option<PathBuf>,
    pub peer_identity_optional: bool,
    pub allow_plaintext_peers: bool,
    pub allow_plaintext_jwks: bool,
    pub replace_lost_disk: bool,
    /// The flag was given, but is ignored because the previous startup had it too.
    pub is_replace_lost_disk_repeated: bool,
    pub stop_when_safe: bool,
    pub stop_permit_timeout: std::time::Duration,
    pub admin_listen: HostPort,
    pub admin_uses_tls: bool,
    /// As given, or else whether the port is not on loopback and a listener authenticates.
    pub admin_login: bool,
    pub console: ConsoleMode,
    pub console_anonymous: bool,
    pub console_hosts: Vec<String>,
    pub metrics_labels: MetricsLabels,
    pub http_listeners: Vec<HttpListener>,
    pub http_jaas_listeners: Option<String>,
    pub schema_group: Option<String>,
    pub log_level: String,
    /// Longer than a flush takes anyway; 0 but to measure.
    pub debug_flush_delay_ms: u64,
    /// `None` to select the method by its latency.
    pub debug_flush_method: Option<FlushMethod>,
    /// Broker settings by Kafka's names: known ones, with valid values.
    pub broker_settings: Overrides,
    /// Settings that are not honoured as written, and what happens instead.
    pub warnings: Vec<String>,
    /// Where settings came from, if the user did not say so.
    pub infos: Vec<String>,
}

impl Settings {
    /// Reads the file, if one is named, and fills in the defaults.
    pub fn resolve(self) -> Result<Config, Failure> {
        let variables = Variables::new(std::env::vars_os());
        self.resolve_in(&host::Machine::probe(), variables, Mounts::probe)
    }

    /// `mounts` takes the value of `--kafka-mounts`.
    fn resolve_in(
        mut self,
        machine: &host::Machine,
        variables: Variables,
        mounts: impl FnOnce(bool) -> Result<Mounts, Failure>,
    ) -> Result<Config, Failure> {
        if let [value] = self.data_dir.as_slice() {
            self.data_dir = data_dirs::expand(value)?;
        }
        let file = match &self.config {
            Some(path) => {
                check_path("config", path)?;
                read_file(path)?
            }
            None => Settings::default(),
        };
        let mut report = Report::default();
        let has_mounts = self.kafka_mounts.or(file.kafka_mounts) == Some(true);
        let env = match self.kafka_env.or(file.kafka_env) {
            Some(true) => Some(KafkaEnv::new(variables, mounts(has_mounts)?)?),
            Some(false) => None,
            None => {
                if let Some(warning) = variables.unused_warning() {
                    report.warn(warning);
                }
                if let Some(name) = variables.request_for_protection() {
                    report.unmet(
                        format!("{name} has no effect without --kafka-env"),
                        "Add --kafka-env, or --kafka-env=false if the variable is meant for another program.",
                    );
                }
                if has_mounts {
                    report.warn("--kafka-mounts is ignored without --kafka-env");
                }
                None
            }
        };
        let mut settings = match &env {
            Some(env) => env.merge(self, file, &mut report)?,
            None => self.over(file),
        };
        let unresolved = kafka::resolve_placeholders(&mut settings);
        let admin_login = settings.admin_login;
        let (mut config, other_nodes) = settings.into_config(machine).map_err(|failure| {
            // A placeholder that stayed, or a mounted file, is the likely cause of an invalid value.
            let mut hints = unresolved.clone();
            hints.extend(env.as_ref().and_then(KafkaEnv::origin_hint));
            if hints.is_empty() {
                failure
            } else {
                Failure::new(format!("{failure}\n  {}", hints.join("\n  ")))
            }
        })?;
        if let Some(other_nodes) = other_nodes {
            other_nodes.report(&mut report);
        }
        if let Some(env) = &env {
            env.secure(&mut config, &mut report)?;
        }
        // Only now are the listeners' settings complete.
        config.admin_login = admin_login
            .unwrap_or(!is_loopback(&config.admin_listen) && config.authenticates_clients());
        protection::check_placeholders(&unresolved, &mut report);
        protection::check(&config, empty_variables(), &mut report);
        report.finish(&mut config)?;
        let label = env.as_ref().map(KafkaEnv::cluster_id).transpose()?;
        config.cluster_label = cluster_label::resolve(label.flatten(), &config.data_dir)?;
        lost_disk::resolve(&mut config);
        config.warnings.extend(unresolved);
        let empty = empty_variables().iter();
        let empty = empty.map(|name| {
            format!("the environment variable {name} is empty, and is treated as unset")
        });
        config.warnings.extend(empty);
        check_path("data-dir", &config.data_dir)?;
        check_not_elsewhere(&config.data_dir)?;
        let dirs: Vec<PathBuf> = config.data_dirs().map(Path::to_path_buf).collect();
        for dir in &dirs {
            data_dirs::check_not_a_list(dir)?;
        }
        if dirs.len() > 1 {
            data_dirs::check(&dirs, config.journal_dir.is_some())?;
        }
        let commas = dirs.iter().filter_map(|dir| data_dirs::comma_warning(dir));
        config.warnings.extend(commas);
        if let Some(dir) = &config.journal_dir {
            check_path("journal-dir", dir)?;
        }
        Ok(config)
    }

    /// Fills in the defaults and checks every setting by itself.
    pub fn with_defaults(self, machine: &host::Machine) -> Result<Config, Failure> {
        self.into_config(machine).map(|(config, _)| config)
    }

    fn into_config(
        mut self,
        machine: &host::Machine,
    ) -> Result<(Config, Option<OtherNodes>), Failure> {
        let mut warnings = Vec::new();
        let has_small_journal = self.dev == Some(true) && dev::apply(&mut self);
        let (mut broker_settings, other_nodes) = kafka::translate(&mut self, &mut warnings)?;
        if self.kafka_env == Some(true) {
            kafka_env::default_listeners(&mut self, &mut broker_settings, &mut warnings)?;
        }
        let tier = tier::resolve(&self, &mut warnings)?;
        let are_cpus_given = self.cpus.is_some();
        let mut cpus = machine.cpus.clone();
        let mut shards_default = machine.parallelism;
        if let Some(CpuList(wanted)) = self.cpus {
            if let Some(missing) = wanted.iter().find(|cpu| !machine.cpus.contains(cpu)) {
                return Err(Failure::new(format!(
                    "cpus: CPU {missing} is not in this process's CPU affinity"
                ))
                .with_advice(format!("Choose from {}.", CpuList(machine.cpus.clone()))));
            }
            shards_default = wanted.len();
            cpus = wanted;
        }
        let shards = self.shards.unwrap_or(shards_default);
        if shards == 0 || shards > SHARDS_MAX {
            return Err(
                Failure::new(format!("shards: {shards} is out of range")).with_advice(format!(
                    "Choose from 1 to {SHARDS_MAX}; the number of cores is best."
                )),
            );
        }
        let memory_default = default_memory_bytes(machine.memory_bytes, shards);
        let memory_bytes = self.memory.map_or(memory_default, |m| m.0);
        let memory_min = MEMORY_PER_SHARD_BYTES_MIN * shards as u64;
        if memory_bytes < memory_min {
            return Err(Failure::new(format!(
                "memory: {} is too little for --shards {shards}",
                ByteSize(memory_bytes).human()
            ))
            .with_advice(format!(
                "Set at least --memory {}, or use fewer --shards.{}",
                ByteSize(memory_min),
                if memory_bytes <= 100 {
                    " A percentage needs its sign, as in 75%."
                } else {
                    ""
                }
            )));
        }
        let useless_pool = 1..POOLED_FILE_BYTES_MIN * shards as u64;
        let pool = self.segment_pool_bytes;
        if let Some(pool) = pool.filter(|pool| useless_pool.contains(&pool.0)) {
            warnings.push(format!(
                "segment-pool-bytes: {} cannot hold a segment for each of {shards} shards, so no file is reused; \
                 give a unit, such as 10GiB, or 0 to disable the pool",
                pool.human()
            ));
        }
        let cluster = seeds::peer_options(
            &self.cluster_seeds,
            self.peer_listen,
            self.peer_advertise,
            self.advertise.first().map(|first| first.at.host.as_str()),
        )?;
        let node_id = self.node_id.unwrap_or(1);
        if node_id < 0 {
            return Err(Failure::new(format!("node-id: {node_id} is negative"))
                .with_advice("Choose 0 or more."));
        }
        let is_listen_given = !self.listen.is_empty();
        let listen = if self.listen.is_empty() {
            let at = HostPort::new("127.0.0.1", 9092);
            vec![NamedAddress { name: None, at }]
        } else {
            self.listen
        };
        let listeners = listener::gather(listen, self.advertise, &broker_settings)?;
        let http_listeners = http::listeners(self.schema_listen, self.http_listen, &listeners);
        let admin = self.admin_listen.map(|address| address.0);
        let has_tls_listener = listeners.iter().any(|listener| listener.protocol.tls);
        let admin_uses_tls = admin.as_ref().is_some_and(|admin| {
            admin
                .uses_tls
                .unwrap_or(has_tls_listener && !is_loopback(&admin.at))
        });
        let has_tls = admin_uses_tls
            || has_tls_listener
            || http_listeners.iter().any(|listener| listener.uses_tls);
        if self.tls_cert.is_some() && !has_tls {
            return Err(Failure::new("tls-cert: no listener uses TLS").with_advice(
                "Add one, such as --listen SSL://0.0.0.0:9092, or SASL_SSL:// to also authenticate clients with SASL.",
            ));
        }
        let advertise_cores = self.advertise_cores.unwrap_or(false);
        if advertise_cores {
            for listener in &listeners {
                let first = &listener.addresses[0];
                check_cores(node_id, shards, first, listener.advertise.as_ref())?;
            }
        }
        let dirs = self.data_dir.into_iter();
        let mut dirs = dirs.map(|dir| not_empty("data-dir", dir));
        let data_dir = dirs.next().transpose()?;
        let config = Config {
            data_dir: data_dir.unwrap_or_else(|| PathBuf::from(data_dirs::DEFAULT_DIR)),
            more_data_dirs: dirs.collect::<Result<_, _>>()?,
            journal_dir: self
                .journal_dir
                .map(|dir| not_empty("journal-dir", dir))
                .transpose()?,
            listeners,
            tls_cert: self.tls_cert,
            tls_key: self.tls_key,
            tls_client_ca: self.tls_client_ca,
            first_user: self.first_user,
            first_password_file: self.first_password_file,
            scram_users: BTreeMap::new(),
            first_scram_user: None,
            advertise_cores,
            write_through: self.write_through.unwrap_or(true),
            shards,
            io_backend: self.io_backend.unwrap_or_default(),
            // Small brokers that share a machine would all be pinned to its first CPUs.
            pins_shards: are_cpus_given || shards >= cpus.len(),
            has_small_journal,
            cpus,
            memory_bytes,
            disk_reserve_bytes: self
                .disk_reserve
                .map_or(DISK_RESERVE_BYTES_DEFAULT, |r| r.0),
            segment_pool_bytes: self.segment_pool_bytes.map(|bytes| bytes.0),
            tier,
            node_id,
            is_node_id_given: self.node_id.is_some(),
            cluster,
            cluster_label: None,
            is_listen_given,
            peer_identity: self.peer_identity,
            peer_identity_optional: self.peer_identity_optional.unwrap_or(false),
            allow_plaintext_peers: self.allow_plaintext_peers.unwrap_or(false),
            allow_plaintext_jwks: self.allow_plaintext_jwks.unwrap_or(false),
            replace_lost_disk: self.replace_lost_disk.unwrap_or(false),
            is_replace_lost_disk_repeated: false,
            stop_when_safe: self.stop_when_safe.unwrap_or(false),
            stop_permit_timeout: self.stop_permit_timeout.unwrap_or_default().0,
            admin_listen: admin.map_or_else(|| HostPort::new("127.0.0.1", 9644), |admin| admin.at),
            admin_uses_tls,
            admin_login: self.admin_login.unwrap_or(false),
            console: self.console.unwrap_or(ConsoleMode::On),
            console_anonymous: self.console_anonymous.unwrap_or(false),
            console_hosts: self.console_host.map_or_else(Vec::new, |names| names.0),
            metrics_labels: self.metrics_labels.unwrap_or_default(),
            http_listeners,
            http_jaas_listeners: self.http_jaas_listeners,
            schema_group: self.schema_group.filter(|name| !name.is_empty()),
            log_level: self.log_level.unwrap_or_else(|| "info".to_string()),
            debug_flush_delay_ms: self.debug_flush_delay_ms.unwrap_or(0),
            debug_flush_method: self.debug_flush_method,
            broker_settings,
            warnings,
            infos: Vec::new(),
        };
        Ok((config, other_nodes))
    }
}

impl Config {
    /// All data directories, starting with the first.
    pub fn data_dirs(&self) -> impl Iterator<Item = &Path> {
        let all = [&self.data_dir].into_iter().chain(&self.more_data_dirs);
        all.map(PathBuf::as_path)
    }

    /// Notes on the broker settings that were given: which have no effect, and which may be misspelt.
    pub fn notes(&self) -> Vec<Note> {
        let mut notes = notes(self.broker_settings.keys().map(String::as_str));
        let of_nobody = listener::unknown_listener_warnings(&self.listeners, &self.broker_settings);
        notes.extend(of_nobody.into_iter().map(Note::Unknown));
        notes
    }
}

/// Whether each shard can be a broker of its own, on ports after that of the node.
fn check_cores(
    node_id: i32,
    shards: usize,
    listen: &HostPort,
    advertise: Option<&HostPort>,
) -> Result<(), Failure> {
    CoreIds::new(node_id, shards).map_err(|refused| {
        let todo = match refused {
            CoreIdsError::Node(_) => "Choose another --node-id, or omit --advertise-cores.",
            CoreIdsError::Shards(_) => "Choose fewer --shards, or omit --advertise-cores.",
        };
        Failure::new(format!("advertise-cores: {refused}")).with_advice(todo)
    })?;
    let given = [("listen", Some(listen)), ("advertise", advertise)];
    for (name, address) in given {
        let Some(port) = address.map(|at| at.port).filter(|port| *port != 0) else {
            continue;
        };
        if usize::from(port) + shards > usize::from(u16::MAX) {
            return Err(Failure::new(format!(
                "advertise-cores: {shards} ports are needed after {port}, one per shard, which exceeds the port range"
            ))
            .with_advice(format!("Choose a lower port for --{name}.")));
        }
    }
    Ok(())
}

fn not_empty(name: &str, path: PathBuf) -> Result<PathBuf, Failure> {
    if path.as_os_str().is_empty() {
        return Err(Failure::new(format!("{name}: the path is empty"))
            .with_advice("Specify a directory, or omit the setting."));
    }
    Ok(path)
}

/// `MILLRACE_*` variables that nothing reads: most likely misspelt. `known` are those that are read.
pub fn unknown_variables(known: &[String]) -> Vec<String> {
    let mut unknown: Vec<String> = std::env::vars_os()
        .filter_map(|(name, _)| name.into_string().ok())
        .filter(|name| name.starts_with("MILLRACE_") && !known.contains(name))
        .collect();
    unknown.sort();
    unknown
}
