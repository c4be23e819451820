//! Binds the listeners of the schema registry and of records over HTTP, and derives their security from the Kafka listeners.

use super::tls::ListenerTls;
use millrace_common::config::Config;
use millrace_common::failure::Failure;
use millrace_common::host::ports;
use millrace_http_records::{Endpoint, Security};
use millrace_http_server::auth::Authenticator;
use millrace_net::{ListenerConfig, StaticUsers};
use millrace_plumbing::host_port::HostPort;
use std::collections::BTreeSet;
use std::sync::Arc;

pub fn bind(config: &Config, all: &[HostPort]) -> Result<Vec<Endpoint>, Failure> {
    let endpoints = config.http_listeners.iter().map(|listener| {
        let socket = ports::bind(&listener.at, listener.service.flag(), all)?;
        let address = socket
            .local_addr()
            .map_err(|error| Failure::new(format!("cannot listen on {}: {error}", listener.at)))?;
        Ok(Endpoint {
            service: listener.service,
            uses_tls: listener.uses_tls,
            address,
            socket,
        })
    });
    endpoints.collect()
}

/// JAAS users belong to their listener, which may be an internal one.
pub fn with_selected_jaas_users(
    config: &Config,
    listeners: &[ListenerConfig],
) -> Result<Vec<ListenerConfig>, Failure> {
    let first = listeners
        .iter()
        .find(|listener| listener.uses_sasl())
        .map_or("", |listener| &listener.name);
    let names = config
        .http_jaas_listeners
        .as_deref()
        .unwrap_or(first)
        .split(',')
        .map(str::trim);
    let is_known = |name: &str| {
        name.is_empty()
            || listeners
                .iter()
                .any(|listener| listener.name.eq_ignore_ascii_case(name))
    };
    if let Some(name) = names.clone().find(|name| !is_known(name)) {
        return Err(
            Failure::new(format!("http-jaas-listeners: there is no listener {name}"))
                .with_advice("Use the names of --listen, such as SASL_SSL."),
        );
    }
    let mut listeners = listeners.to_vec();
    for listener in listeners
        .iter_mut()
        .filter(|listener| !listener.static_users.is_empty())
    {
        if !names
            .clone()
            .any(|name| listener.name.eq_ignore_ascii_case(name))
        {
            listener.static_users = StaticUsers::default();
            if config.http_jaas_listeners.is_none() && !config.http_listeners.is_empty() {
                tracing::warn!(
                    "the JAAS users of listener {} cannot authenticate over HTTP; --http-jaas-listeners allows that",
                    listener.name
                );
            }
        }
    }
    Ok(listeners)
}

/// `of_listeners` has the TLS of the Kafka listeners. The ports share the first, if there is one.
pub fn start_tls(
    config: &Config,
    of_listeners: &[ListenerTls],
) -> Result<Option<ListenerTls>, Failure> {
    if let Some(first) = of_listeners.first() {
        return Ok(Some(first.clone()));
    }
    let own = config.https_listener();
    own.map(|own| ListenerTls::start(&own, config)).transpose()
}

/// HTTP requires authentication if any listener does.
pub fn security(
    config: &Config,
    endpoints: &[Endpoint],
    of_listeners: &[ListenerTls],
    authenticator: Arc<Authenticator>,
    hosts: BTreeSet<String>,
) -> Result<Security, Failure> {
    let https = config.https_listener();
    let allows_anonymous =
        !config.authenticates_clients() && !https.is_some_and(|own| config.authenticates(&own));
    for Endpoint {
        address, uses_tls, ..
    } in endpoints
        .iter()
        .filter(|endpoint| !endpoint.address.ip().is_loopback())
    {
        if allows_anonymous {
            tracing::warn!(
                "{address} serves HTTP without authentication, because no Kafka listener requires any"
            );
        } else if !uses_tls {
            tracing::warn!("{address} receives passwords in clear text; use https://{address}");
        }
    }
    Ok(Security {
        tls: start_tls(config, of_listeners)?.map(|tls| tls.for_http()),
        allows_anonymous,
        authenticator,
        hosts,
    })
}
