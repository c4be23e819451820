//! Derives the settings of the console and the HTTP API from the broker's configuration.

use super::tls::ListenerTls;
use millrace_common::config::Config;
use millrace_common::host::ports::host_name;
use millrace_http_console::Settings;
use millrace_net::ListenerConfig;

pub fn settings(config: &Config, listeners: &[ListenerConfig], tls: &[ListenerTls]) -> Settings {
    let advertised = listeners
        .iter()
        .map(|listener| listener.advertised_host.clone());
    let hosts = advertised
        .chain(host_name())
        .chain([config.admin_listen.host.clone()])
        .chain(config.console_hosts.clone());
    let has_plaintext = listeners
        .iter()
        .any(|listener| listener.mechanisms.is_empty() && listener.tls.is_none());
    Settings {
        mode: config.console,
        metrics_labels: config.metrics_labels,
        hosts: hosts
            .map(|host| host.trim_end_matches('.').to_ascii_lowercase())
            .collect(),
        allows_anonymous: !config.admin_login
            && (has_plaintext || tls.iter().any(ListenerTls::allows_anonymous)),
    }
}
