//! Applies the TLS conventions of Bitnami's image: certificates at fixed paths, one password, and client certificates by default.

use super::{KafkaEnv, Report};
use crate::config::Config;
use crate::failure::Failure;
use millrace_plumbing::text::visible;
use std::path::PathBuf;

pub(super) fn apply(
    env: &KafkaEnv,
    config: &mut Config,
    report: &mut Report,
) -> Result<(), Failure> {
    check_plaintext(env, config, report)?;
    if !config.listeners.iter().any(|one| one.protocol.tls) {
        return Ok(());
    }
    let given_type = env.variables.get("KAFKA_TLS_TYPE")?;
    let extensions: &[&str] = match given_type.as_deref() {
        None => &["jks", "pem"],
        Some(name) if name.eq_ignore_ascii_case("JKS") => &["jks"],
        Some(name) if name.eq_ignore_ascii_case("PEM") => &["pem"],
        Some(other) => {
            let what = format!("KAFKA_TLS_TYPE: `{}` is not supported", visible(other));
            report.unmet(what, "Choose JKS, which also reads PKCS12, or PEM.");
            &["jks", "pem"]
        }
    };
    let find = |store: &str, extensions: &[&str]| {
        let mut names = extensions
            .iter()
            .map(|e| format!("certs/kafka.{store}.{e}"));
        names.find_map(|name| env.mounts.bitnami_file(&name))
    };
    let keystore = find("keystore", extensions);
    let text = |path: PathBuf| path.display().to_string();
    let mut defaults = Vec::new();
    // Bitnami's image applies no default beside a mounted file, and Millrace's flags have their own.
    let is_bitnami = keystore.is_some() || given_type.is_some();
    let has_ssl = config
        .listeners
        .iter()
        .any(|one| one.protocol.tls && !one.protocol.sasl);
    if is_bitnami && has_ssl && env.properties.is_none() && config.tls_cert.is_none() {
        defaults.push(("ssl.client.auth", "required".to_owned()));
    }
    if let Some(truststore) = find("truststore", extensions) {
        defaults.push(("ssl.truststore.location", text(truststore)));
    }
    if let Some(password) = env.variables.get("KAFKA_CERTIFICATE_PASSWORD")? {
        let names = [
            "ssl.key.password",
            "ssl.keystore.password",
            "ssl.truststore.password",
        ];
        defaults.extend(names.map(|name| (name, password.clone())));
    }
    let has_keystore = config.tls_cert.is_some()
        || config.broker_settings.keys().any(|name| {
            name.ends_with("ssl.keystore.location") || name.ends_with("ssl.keystore.key")
        });
    if let Some(keystore) = keystore {
        let is_pem = keystore.extension().is_some_and(|end| end == "pem");
        match find("keystore", &["key"]).filter(|_| is_pem) {
            // Only the flags take a key in a file of its own. They would override a configured keystore.
            Some(key) if !has_keystore => {
                config.tls_cert = Some(keystore);
                config.tls_key.get_or_insert(key);
            }
            Some(_) | None => defaults.push(("ssl.keystore.location", text(keystore))),
        }
    }
    for (name, value) in defaults {
        let setting = config.broker_settings.entry(name.to_owned());
        setting.or_insert_with(|| {
            if name == "ssl.client.auth" {
                report.warn(
                    "SSL listeners require a client certificate, as in Bitnami's image; set KAFKA_TLS_CLIENT_AUTH to \
                     required, requested or none",
                );
            }
            value
        });
    }
    Ok(())
}

/// The value of `ALLOW_PLAINTEXT_LISTENER`; `None` if it is unset.
pub(super) fn allows_plaintext(env: &KafkaEnv) -> Result<Option<bool>, Failure> {
    let value = env.variables.get("ALLOW_PLAINTEXT_LISTENER")?;
    Ok(value.map(|text| ["yes", "true", "1"].contains(&text.to_ascii_lowercase().as_str())))
}

fn check_plaintext(env: &KafkaEnv, config: &Config, report: &mut Report) -> Result<(), Failure> {
    let Some(is_allowed) = allows_plaintext(env)? else {
        return Ok(());
    };
    let mut listeners = config.listeners.iter();
    let open = listeners.find(|one| !one.protocol.tls && !one.protocol.sasl);
    if let Some(open) = open.filter(|_| !is_allowed) {
        report.unmet(
            format!(
                "ALLOW_PLAINTEXT_LISTENER forbids the listener {}",
                open.name
            ),
            "Secure the listener with TLS or SASL, or set ALLOW_PLAINTEXT_LISTENER=yes.",
        );
    }
    Ok(())
}
