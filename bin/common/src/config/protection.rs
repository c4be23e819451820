//! How the listeners are protected, and the check that every request for protection takes effect.

use super::report::Report;
use super::{Config, unknown_variables};
use crate::listener::{Listener, Protocol, unknown_listeners};
use millrace_meta::config::{REPLACE_SECURITY_PLUGIN, is_security_plugin};
use millrace_plumbing::text::edit_distance;
use millrace_security::tls::ClientAuth;

const CLIENT_AUTH: &str = "ssl.client.auth";

/// The settings and variables without which a node starts with less protection, and reports no error.
const PROTECTIONS: [&str; 10] = [
    "MILLRACE_ADMIN_LOGIN",
    "MILLRACE_PEER_IDENTITY",
    "MILLRACE_TIER_KMS_KEY",
    "MILLRACE_TLS_CLIENT_CA",
    "authorizer.class.name",
    "connections.max.reauth.ms",
    "sasl.enabled.mechanisms",
    "ssl.cipher.suites",
    CLIENT_AUTH,
    "ssl.enabled.protocols",
];
/// Covers two swapped letters.
const TYPO_EDITS_MAX: usize = 2;

impl Config {
    /// Whether a listener asks its clients for a certificate.
    pub fn client_auth(&self, listener: &Listener) -> ClientAuth {
        let protocol = listener.protocol;
        // As in Kafka, a SASL listener only follows its own ssl.client.auth.
        match listener.setting(&self.broker_settings, CLIENT_AUTH, protocol.sasl) {
            _ if !protocol.tls => ClientAuth::None,
            Some("required") => ClientAuth::Required,
            Some("requested") => ClientAuth::Requested,
            None if self.tls_client_ca.is_some() && !protocol.sasl => ClientAuth::Required,
            _ => ClientAuth::None,
        }
    }

    /// Whether a listener requires SASL or a client certificate.
    pub fn authenticates(&self, listener: &Listener) -> bool {
        listener.protocol.sasl || self.client_auth(listener) == ClientAuth::Required
    }

    /// Whether any Kafka listener authenticates its clients. The node's other ports then do so too.
    pub fn authenticates_clients(&self) -> bool {
        let mut listeners = self.listeners.iter();
        listeners.any(|listener| self.authenticates(listener))
    }

    /// The listener whose TLS settings the schema registry and records over HTTP use: the first with TLS, or else one of their own.
    pub fn https_listener(&self) -> Option<Listener> {
        let first = self.listeners.iter().find(|one| one.protocol.tls);
        first.cloned().or_else(|| {
            let https = self.http_listeners.iter().find(|one| one.uses_tls)?;
            Some(Listener {
                name: "HTTPS".to_owned(),
                protocol: Protocol {
                    tls: true,
                    sasl: self.listeners.iter().any(|one| one.protocol.sasl),
                },
                addresses: vec![https.at.clone()],
                advertise: None,
            })
        })
    }
}

/// Reports each request for protection that would have no effect. `empty_variables` were set, but had no value.
pub(super) fn check(config: &Config, empty_variables: &[String], report: &mut Report) {
    for (name, value) in &config.broker_settings {
        if is_security_plugin(name, value) {
            report.unmet(
                format!("{name} names a Java class, whose checks Millrace cannot run"),
                REPLACE_SECURITY_PLUGIN,
            );
        }
    }
    let variables = unknown_variables(&[]);
    for name in config.broker_settings.keys().chain(&variables) {
        if let Some(meant) = misspelt_protection(name) {
            report.unmet(
                format!("{name} is unknown, and would protect nothing (did you mean {meant}?)"),
                "Correct the name, or remove it.",
            );
        }
    }
    check_client_certificates(config, report);
    let has_tls = config.https_listener().is_some();
    // Compose substitutes an empty string for a variable that is not set.
    for (variable, is_missed) in [
        (
            "MILLRACE_ADMIN_LOGIN",
            !config.admin_login && config.authenticates_clients(),
        ),
        (
            "MILLRACE_PEER_IDENTITY",
            has_tls && config.cluster.is_some() && config.peer_identity.is_none(),
        ),
        (
            "MILLRACE_TIER_KMS_KEY",
            config
                .tier
                .as_ref()
                .is_some_and(|tier| tier.kms_key.is_none()),
        ),
        (
            "MILLRACE_TLS_CLIENT_CA",
            has_tls && config.tls_client_ca.is_none(),
        ),
    ] {
        if is_missed && empty_variables.iter().any(|name| name == variable) {
            report.unmet(
                format!("the environment variable {variable} is empty, which would turn its protection off"),
                "Give it a value, or remove it.",
            );
        }
    }
}

fn misspelt_protection(name: &str) -> Option<&'static str> {
    let of_listener = name.strip_prefix("listener.name.");
    let name = of_listener
        .and_then(|rest| rest.split_once('.'))
        .map_or(name, |(_, setting)| setting);
    let edits = |known: &str| edit_distance(known, name);
    (PROTECTIONS.into_iter()).find(|known| (1..=TYPO_EDITS_MAX).contains(&edits(known)))
}

/// A placeholder that stayed in a JAAS line would be a password that anyone can guess. Each of `unresolved` begins with its setting.
pub(super) fn check_placeholders(unresolved: &[String], report: &mut Report) {
    for line in unresolved {
        let setting = line.split(':').next();
        if setting.is_some_and(|name| name.ends_with(".plain.sasl.jaas.config")) {
            report.unmet(
                line.clone(),
                "Provide the value, or remove the placeholder.",
            );
        }
    }
}

fn check_client_certificates(config: &Config, report: &mut Report) {
    const FOR_SASL: &str = "Only SSL listeners follow it by themselves. For a SASL_SSL listener, set \
                            listener.name.NAME.ssl.client.auth=required; otherwise remove it.";
    let settings = &config.broker_settings;
    let https = config.https_listener();
    let mut with_tls = config
        .listeners
        .iter()
        .chain(&https)
        .filter(|one| one.protocol.tls);
    let is_followed = with_tls
        .any(|one| !one.protocol.sasl || one.setting(settings, CLIENT_AUTH, true).is_some());
    if config.tls_client_ca.is_some() && !is_followed {
        let what = "tls-client-ca: no listener would ask for a client certificate";
        report.unmet(what.to_owned(), FOR_SASL);
    }
    // Without TLS, the settings for it are leftovers beside a listener that was chosen to be open.
    if https.is_none() {
        return;
    }
    // --peer-identity fulfils the request of such a listener.
    let controllers = settings.get("controller.listener.names");
    let mut controllers = controllers.into_iter().flat_map(|names| names.split(','));
    let has_ssl_controller = controllers.any(|name| {
        Protocol::of_listener(name.trim(), settings).is_ok_and(|one| one.tls && !one.sasl)
    });
    let is_required = |name: &str| settings.get(name).is_some_and(|value| value == "required");
    if is_required(CLIENT_AUTH) && !is_followed && !has_ssl_controller {
        let what = "ssl.client.auth=required: no listener would ask for a client certificate";
        report.unmet(what.to_owned(), FOR_SASL);
    }
    let known = Vec::from_iter(config.listeners.iter().chain(&https).cloned());
    for (setting, listener) in unknown_listeners(&known, settings) {
        if setting.ends_with(CLIENT_AUTH) && is_required(setting) {
            report.unmet(
                format!("{setting}=required: there is no listener {listener}"),
                "Correct the listener's name, or remove the setting.",
            );
        }
    }
}
