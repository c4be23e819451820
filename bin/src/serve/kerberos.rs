//! Builds a listener's Kerberos acceptor from Kafka's settings.

use millrace_common::config::Config;
use millrace_common::failure::Failure;
use millrace_common::host::Finding;
use millrace_common::listener::Listener;
use millrace_security::jaas;
use millrace_security::kerberos::{Acceptor, MECHANISM, ShortNameRules};

const JAAS: &str = "gssapi.sasl.jaas.config";
const RULES: &str = "sasl.kerberos.principal.to.local.rules";
const REPLAY_CACHE: &str = "kerberos-replay-cache";
const EXAMPLE: &str = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \
                       keyTab=\"/etc/kafka.keytab\" principal=\"kafka/HOST@REALM\";";

fn jaas_line<'a>(listener: &Listener, config: &'a Config) -> Option<&'a str> {
    let line = listener.setting(&config.broker_settings, JAAS, true);
    line.filter(|line| !line.trim().is_empty())
}

/// GSSAPI is Kafka's default. Alone and without a JAAS line, it stands for no choice.
pub fn is_enabled(listener: &Listener, config: &Config) -> bool {
    let mechanisms = listener.setting(&config.broker_settings, "sasl.enabled.mechanisms", false);
    listener.protocol.sasl
        && match mechanisms.unwrap_or(MECHANISM) {
            MECHANISM => jaas_line(listener, config).is_some(),
            list => list.split(',').any(|name| name.trim() == MECHANISM),
        }
}

pub fn acceptor(listener: &Listener, config: &Config) -> Result<Acceptor, Failure> {
    let setting = format!(
        "listener.name.{}.{JAAS}",
        listener.name.to_ascii_lowercase()
    );
    let invalid = |why: &str| {
        Failure::new(format!(
            "listener {} enables GSSAPI, but {setting} {why}",
            listener.name
        ))
        .with_advice(format!("Set it as in Kafka: {EXAMPLE}"))
    };
    let line = jaas_line(listener, config).ok_or_else(|| invalid("is not set"))?;
    let options = jaas::options(line).map_err(|why| invalid(&format!("is invalid: {why}")))?;
    let option = |name: &str| {
        options
            .get(name)
            .ok_or_else(|| invalid(&format!("has no {name}")))
    };
    let rules = listener.setting(&config.broker_settings, &format!("gssapi.{RULES}"), true);
    let rules = rules.or_else(|| listener.setting(&config.broker_settings, RULES, false));
    let rules = ShortNameRules::parse(rules.unwrap_or("DEFAULT"));
    let rules = rules.map_err(|why| Failure::new(format!("set: {RULES}: {why}")))?;
    let replay_cache = config.data_dir.join(REPLAY_CACHE);
    let acceptor = Acceptor::new(
        option("principal")?,
        option("keyTab")?,
        &replay_cache,
        rules,
    );
    acceptor.map_err(|error| {
        Failure::new(format!("listener {}: {error}", listener.name)).with_advice(error.todo)
    })
}

/// Tries each listener's keytab with the KDC. A failure is a warning, as a broker starts without the KDC.
pub fn findings(config: &Config) -> Vec<Finding> {
    let listeners = config
        .listeners
        .iter()
        .filter(|listener| is_enabled(listener, config));
    // The check of the settings reports these errors.
    let acceptors = listeners.filter_map(|listener| acceptor(listener, config).ok());
    let finding = |acceptor: Acceptor| match acceptor.verify_with_kdc() {
        Ok(()) => Finding::fine(
            "kerberos",
            format!("{} accepts the KDC's tickets", acceptor.principal()),
        ),
        Err(error) => Finding::warning("kerberos", error.what, error.todo),
    };
    acceptors.map(finding).collect()
}
