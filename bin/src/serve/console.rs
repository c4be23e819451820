//! Derives the protection of the admin port, and the settings of its console, from the broker's configuration.

use super::tls::ListenerTls;
use millrace_common::config::Config;
use millrace_common::host::ports::host_name;
use millrace_common::units::is_loopback;
use millrace_http_admin::Security;
use millrace_http_console::Settings;
use millrace_net::ListenerConfig;
use millrace_security::tls::ClientAuth;

pub fn settings(config: &Config, listeners: &[ListenerConfig]) -> Settings {
    let advertised = listeners
        .iter()
        .map(|listener| listener.advertised_host.clone());
    let hosts = advertised
        .chain(host_name())
        .chain([config.admin_listen.host.clone()])
        .chain(config.http_listeners.iter().map(|one| one.at.host.clone()))
        .chain(config.console_hosts.clone());
    let has_open_listener = config
        .listeners
        .iter()
        .any(|listener| !config.authenticates(listener));
    Settings {
        mode: config.console,
        metrics_labels: config.metrics_labels,
        hosts: hosts
            .map(|host| host.trim_end_matches('.').to_ascii_lowercase())
            .collect(),
        allows_anonymous: !config.admin_login && has_open_listener,
        allows_remote_anonymous: config.console_anonymous,
    }
}

/// `tls` is the result of [`ListenerTls::start_admin`].
pub fn security(config: &Config, tls: Option<&ListenerTls>) -> Security {
    let is_exposed = !is_loopback(&config.admin_listen);
    let first = config.listeners.iter().find(|one| one.protocol.tls);
    let has_two_factors = first
        .is_some_and(|one| one.protocol.sasl && config.client_auth(one) == ClientAuth::Required);
    if is_exposed && first.is_some() && tls.is_none() {
        tracing::warn!(
            "the admin port was given as http://, so passwords and records cross the network in clear text"
        );
    }
    Security {
        tls: tls.map(ListenerTls::for_http),
        needs_login: config.admin_login,
        // Otherwise the login was turned off on purpose.
        applies_acls: is_exposed && !config.authenticates_clients(),
        needs_certificate: is_exposed && config.admin_login && tls.is_some() && has_two_factors,
    }
}
