//! Gives SASL listeners the users of a JAAS file, or of Bitnami's variables.
//!
//! As in Kafka, a listener's own `sasl.jaas.config` comes first. Bitnami's default accounts, whose passwords are public, are never created.

use super::jaas_file::{self, Sections};
use super::{KafkaEnv, Report, read_bounded, tls};
use crate::config::Config;
use crate::failure::Failure;
use crate::listener::Listener;
use crate::user_input::visible_path;
use millrace_meta::Overrides;
use millrace_plumbing::text::{decode, visible};
use millrace_security::jaas;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const JAAS_OPTION: &str = "-Djava.security.auth.login.config=";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const BITNAMI_MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";
const OAUTH_MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";

/// Passwords by user name.
type Users = BTreeMap<String, String>;

pub(super) fn apply(
    env: &KafkaEnv,
    config: &mut Config,
    report: &mut Report,
) -> Result<(), Failure> {
    let sasl = config.listeners.iter().filter(|one| one.protocol.sasl);
    let listeners: Vec<&Listener> = sasl.collect();
    if listeners.is_empty() {
        return check_unused(env, config, report);
    }
    let listed = accounts(env, "KAFKA_CLIENT_USERS", "KAFKA_CLIENT_PASSWORDS", report)?;
    config.first_scram_user = listed.first().map(|(name, _)| name.clone());
    let mut clients = Users::from_iter(listed);
    clients.extend(accounts(
        env,
        "KAFKA_BROKER_USER",
        "KAFKA_BROKER_PASSWORD",
        report,
    )?);
    let broker = inter_broker_account(env)?;
    let file = jaas_path(env)?;
    let is_bitnami = !clients.is_empty()
        || !broker.is_empty()
        || file
            .as_ref()
            .is_some_and(|path| env.mounts.is_bitnamis(path));
    let set = &mut config.broker_settings;
    if is_bitnami {
        let mechanisms = set.entry(MECHANISMS.to_owned());
        mechanisms.or_insert_with(|| BITNAMI_MECHANISMS.to_owned());
    }
    let inter_broker = [
        "inter.broker.listener.name",
        "security.inter.broker.protocol",
    ];
    let inter_broker = inter_broker.iter().find_map(|name| set.get(*name).cloned());
    for listener in listeners {
        let mut users = clients.clone();
        let name = inter_broker.as_deref().unwrap_or("INTERNAL");
        if listener.name.eq_ignore_ascii_case(name) {
            users.extend(broker.clone());
        }
        let enabled = listener.setting(set, MECHANISMS, false).unwrap_or_default();
        let enabled = enabled.to_ascii_uppercase();
        if enabled.contains("SCRAM") {
            // SCRAM users are valid on every listener.
            config.scram_users.extend(clients.clone());
        }
        let has_line = |mechanism: &str| set.contains_key(&line_name(listener, mechanism));
        match &file {
            Some(_) if enabled.split(',').all(has_line) => {}
            Some(path) => add_modules(listener, &read_sections(path, report), set, report),
            None if enabled.contains("PLAIN") && !users.is_empty() => {
                add_line(listener, "plain", plain_line(&users), set);
            }
            None => {}
        }
    }
    let mechanism = set.get("sasl.mechanism.inter.broker.protocol");
    if mechanism.is_some_and(|name| name.to_ascii_uppercase().starts_with("SCRAM")) {
        config.scram_users.extend(broker);
    }
    if let Some(path) = file.filter(|_| !clients.is_empty()) {
        report.warn(format!(
            "KAFKA_CLIENT_USERS only lists SCRAM users beside the JAAS file {}; unlike in Kafka, those may use PLAIN too",
            visible_path(&path)
        ));
    }
    Ok(())
}

/// Without a SASL listener, listed users protect nothing. They are mere leftovers if no listener is open, or if the operator has allowed that.
fn check_unused(env: &KafkaEnv, config: &Config, report: &mut Report) -> Result<(), Failure> {
    if env.variables.get("KAFKA_CLIENT_USERS")?.is_none() {
        return Ok(());
    }
    let mut listeners = config.listeners.iter();
    match listeners.find(|one| !config.authenticates(one)) {
        Some(open) if tls::allows_plaintext(env)? != Some(true) => report.unmet(
            format!(
                "KAFKA_CLIENT_USERS would protect nothing: no listener uses SASL, and {} admits anyone",
                open.name
            ),
            "Give the listener the protocol SASL_SSL or SASL_PLAINTEXT. To keep it open, remove the variable, or set \
             ALLOW_PLAINTEXT_LISTENER=yes.",
        ),
        _ => report.warn("KAFKA_CLIENT_USERS is ignored: no listener uses SASL"),
    }
    Ok(())
}

/// The users in two lists, which Bitnami's image splits at commas, semicolons and spaces.
fn accounts(
    env: &KafkaEnv,
    names_variable: &str,
    passwords_variable: &str,
    report: &mut Report,
) -> Result<Vec<(String, String)>, Failure> {
    let list = |variable: &str| -> Result<Vec<String>, Failure> {
        let text = env.variables.get(variable)?.unwrap_or_default();
        let items = text.split(|c: char| c == ',' || c == ';' || c.is_whitespace());
        Ok(items
            .filter(|item| !item.is_empty())
            .map(str::to_owned)
            .collect())
    };
    let (names, passwords) = (list(names_variable)?, list(passwords_variable)?);
    if names.len() != passwords.len() {
        report.unmet(
            format!(
                "{names_variable} and {passwords_variable} have {} and {} entries",
                names.len(),
                passwords.len()
            ),
            "List one password for each user. Commas, semicolons and spaces separate entries, and there are no default accounts.",
        );
        return Ok(Vec::new());
    }
    Ok(names.into_iter().zip(passwords).collect())
}

/// Nodes do not need this account, but it is often the superuser.
fn inter_broker_account(env: &KafkaEnv) -> Result<Users, Failure> {
    let name = env.variables.get("KAFKA_INTER_BROKER_USER")?;
    let password = env.variables.get("KAFKA_INTER_BROKER_PASSWORD")?;
    Ok(name.zip(password).into_iter().collect())
}

fn plain_line(users: &Users) -> String {
    let quoted = |text: &str| {
        let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
        format!("\"{}\"", escaped.replace('\n', "\\n").replace('\r', "\\r"))
    };
    let options = users.iter().map(|(name, password)| {
        format!(" {}={}", quoted(&format!("user_{name}")), quoted(password))
    });
    format!("{PLAIN_MODULE} required{};", options.collect::<String>())
}

fn line_name(listener: &Listener, mechanism: &str) -> String {
    format!(
        "listener.name.{}.{mechanism}.sasl.jaas.config",
        listener.name
    )
    .to_ascii_lowercase()
}

fn add_line(listener: &Listener, mechanism: &str, line: String, set: &mut Overrides) {
    set.entry(line_name(listener, mechanism)).or_insert(line);
}

/// The JAAS file that the JVM's options name, else Bitnami's.
fn jaas_path(env: &KafkaEnv) -> Result<Option<PathBuf>, Failure> {
    let names = env.variables.names();
    let of_jvm = names.filter(|name| name.starts_with("KAFKA_") && name.ends_with("_OPTS"));
    // In the order of the JVM's command line, where the last option counts.
    let last = ["KAFKA_OPTS", "EXTRA_ARGS"];
    let mut found = None;
    for variable in ["JAVA_TOOL_OPTIONS"].into_iter().chain(of_jvm).chain(last) {
        let options = env.variables.get(variable)?.unwrap_or_default();
        if let Some((_, rest)) = options.rsplit_once(JAAS_OPTION) {
            let word = rest.split_whitespace().next().unwrap_or_default();
            let word = word.trim_start_matches('=').trim_matches(['"', '\'']);
            found = Some(PathBuf::from(word.strip_prefix("file:").unwrap_or(word)));
        }
    }
    // Bitnami's image copies mounted files into its own directory, which the option then names.
    let name = found
        .as_ref()
        .filter(|path| env.mounts.is_bitnamis(path) && !path.exists());
    let name = name.and_then(|path| path.file_name()?.to_str());
    let copied = name.and_then(|name| env.mounts.bitnami_file(name));
    Ok(copied
        .or(found)
        .or_else(|| env.mounts.bitnami_file("kafka_jaas.conf")))
}

/// No sections if the file cannot be used.
fn read_sections(path: &Path, report: &mut Report) -> Sections {
    let parsed = read_bounded(path).and_then(|bytes| jaas_file::parse(&decode(&bytes)?));
    parsed.unwrap_or_else(|why| {
        report.unmet(
            format!("cannot use the JAAS file {}: {why}", visible_path(path)),
            "Mount a valid file that the broker's user can read, or remove java.security.auth.login.config from the JVM's options.",
        );
        Sections::new()
    })
}

fn add_modules(listener: &Listener, sections: &Sections, set: &mut Overrides, report: &mut Report) {
    let own = format!("{}.kafkaserver", listener.name.to_ascii_lowercase());
    let modules = sections.get(&own).or(sections.get("kafkaserver"));
    for module in modules.into_iter().flatten() {
        if let Err(why) = jaas::options(module) {
            report.unmet(
                format!("the KafkaServer section of the JAAS file is invalid: {why}"),
                "Write each login module as `CLASS required name=\"value\" ...;`.",
            );
            continue;
        }
        match module.split_whitespace().next().unwrap_or_default() {
            PLAIN_MODULE => add_line(listener, "plain", module.clone(), set),
            OAUTH_MODULE => add_line(listener, "oauthbearer", module.clone(), set),
            KERBEROS_MODULE => add_line(listener, "gssapi", module.clone(), set),
            // It only holds the broker's own credentials.
            SCRAM_MODULE => {}
            class => report.unmet(
                format!(
                    "the login module {} of the JAAS file is not supported",
                    visible(class)
                ),
                "Remove it, and authenticate clients with SCRAM, PLAIN, OAUTHBEARER, GSSAPI or mTLS.",
            ),
        }
    }
}
