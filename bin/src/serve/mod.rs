//! `millrace serve`: the startup and shutdown sequence. All validation happens before anything is stored or served.

mod banner;
mod broker;
mod cluster;
mod console;
mod dynamic_settings;
mod first_user;
mod http;
pub mod kerberos;
mod library_log;
mod log_levels;
mod log_output;
mod logging;
mod logins;
mod net_limits;
mod peers;
pub mod preflight;
#[cfg(test)]
mod reference_server;
mod tier;
mod tls;
mod watched;

use millrace_common::config::{Config, Settings, cluster_label, lost_disk, unknown_variables};
use millrace_common::failure::Failure;
use millrace_common::host::limits::{self, DescriptorBudget};
use millrace_common::host::{Severity, ports};
use millrace_common::lock;
use millrace_common::sockets::{self, Listeners};
use millrace_http_admin as admin;
use millrace_memory as memory;
use millrace_meta::config::Note;

/// How soon a node that was removed from its cluster notices a signal.
const REMOVED_POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);

/// Runs a broker until a signal stops it. `variables` are the environment variables that are read.
pub fn run(settings: Settings, variables: &[String]) -> Result<(), Failure> {
    let mut config = settings.resolve()?;
    let log = logging::start(&config.log_level)?;
    for name in unknown_variables(variables) {
        tracing::warn!(
            "the environment variable {name} is not a Millrace setting; is it misspelt?"
        );
    }
    for note in config.notes() {
        match note {
            Note::WithoutEffect(line) => tracing::info!("{line}"),
            Note::Unknown(line) => tracing::warn!("{line}"),
        }
    }
    for info in &config.infos {
        tracing::info!("{info}");
    }
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    check_host(&config)?;
    let nofile = limits::raise_nofile();
    tracing::debug!("the open file limit is {nofile}");

    memory::purge::keep_within(config.memory_bytes).map_err(|error| {
        Failure::new(format!("cannot start a thread: {error}"))
            .with_advice("Raise the limit of processes and threads (`ulimit -u`).")
    })?;
    let mut locks = lock::NodeLocks::acquire(&config)?;
    if let Err(failure) = lost_disk::reset(&config) {
        tracing::warn!("{failure}");
    }
    let peer_identity = peers::identity(&config)?;
    // A node may wait long for its seeds: port conflicts are reported before that, and /health responds meanwhile.
    let is_listen_known = config.is_listen_given || config.cluster.is_none();
    let listeners = is_listen_known.then(|| Listeners::bind(&config));
    let listeners = listeners.transpose()?;
    let all = sockets::all_addresses(&config);
    let admin = ports::bind(&config.admin_listen, "admin-listen", &all)?;
    let endpoints = http::bind(&config, &all)?;
    let admin_tls = tls::ListenerTls::start_admin(&config)?;
    let control = admin::start(admin, console::security(&config, admin_tls.as_ref()))?;
    if config.stop_when_safe {
        control.state.stop_when_safe(config.stop_permit_timeout);
    }
    let tier = tier::open(&config)?;
    let peering = cluster::locate(&mut config, peer_identity)?;
    let listeners = listeners.map_or_else(|| Listeners::bind(&config), Ok)?;
    let room = DescriptorBudget::of(nofile - tier::descriptors(&config, nofile), config.shards);
    let broker = broker::start(
        &config,
        room,
        &listeners,
        &endpoints,
        (&control, admin_tls),
        log,
        (peering, tier),
    )?;
    locks.acquire_deferred();
    if let Err(failure) = cluster_label::store(&config) {
        // A node with a full disk still has to serve its consumers. The next startup tries again.
        tracing::warn!("{failure}");
    }
    if let Err(failure) = lost_disk::store(&config) {
        tracing::warn!("{failure}");
    }
    if let Err(error) = banner::announce(&config, &listeners, &endpoints, &control) {
        // Whoever started us may not want to read this; clients are served all the same.
        tracing::warn!("cannot write to standard output: {error}");
    }
    let result = broker.join();
    millrace_net::audit::flush();
    drop((locks, listeners));
    log_output::flush();
    // A supervisor would restart a process that exits, and the restart would fail.
    while control.state.is_removed() && !control.state.stopping() {
        std::thread::sleep(REMOVED_POLL_INTERVAL);
    }
    result
}

/// Logs the warnings; refuses where something stops us, naming all of it at once.
fn check_host(config: &Config) -> Result<(), Failure> {
    let mut stops = Vec::new();
    for finding in millrace_common::preflight::findings(config) {
        match finding.severity {
            Severity::Fine => tracing::debug!("{}: {}", finding.item, finding.value),
            Severity::Warning => {
                tracing::warn!("{}: {}. {}", finding.item, finding.value, finding.advice)
            }
            Severity::Fatal => stops.push(format!(
                "{}: {}\n    {}",
                finding.item, finding.value, finding.advice
            )),
        }
    }
    if stops.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "this machine cannot run a broker yet\n  {}",
        stops.join("\n  ")
    ))
    .with_advice("`millrace check` shows the result of every check."))
}
