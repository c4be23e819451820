//! Builds a listener's SASL configuration from Kafka's settings. OAuth tokens are always checked for issuer and audience.

use super::kerberos;
use millrace_common::config::Config;
use millrace_common::failure::Failure;
use millrace_common::listener::Listener;
use millrace_net::{ListenerConfig, StaticUsers};
use millrace_security::jaas;
use millrace_security::kerberos::MECHANISM as GSSAPI;
use millrace_security::mechanism::Mechanism;
use millrace_security::oauth::{
    Authorities, KeySource, ProviderKeys, ProviderLocation, TokenCheck, TokenRules,
};
use millrace_security::tls::ClientAuth;
use millrace_security::tls::keystore::trusted_pem;
use std::time::Duration;

/// The enabled mechanisms. Unless the settings name them, PLAIN is enabled only with TLS, and OAUTHBEARER never.
pub fn mechanisms(listener: &Listener, config: &Config) -> Result<Vec<Mechanism>, Failure> {
    const SETTING: &str = "sasl.enabled.mechanisms";
    if !listener.protocol.sasl {
        return Ok(Vec::new());
    }
    let given = listener.setting(&config.broker_settings, SETTING, false);
    let gssapi = kerberos::is_enabled(listener, config).then_some(Mechanism::Gssapi);
    // With a keytab, passwords are only added for a first user, and only if no mechanism is named.
    let has_passwords = gssapi.is_none() || (given.is_none() && config.first_user.is_some());
    let Some(given) = given.filter(|given| *given != GSSAPI) else {
        let usual = Mechanism::BY_PASSWORD.into_iter();
        let fits =
            |one: &Mechanism| has_passwords && (listener.protocol.tls || *one != Mechanism::Plain);
        return Ok(usual.filter(fits).chain(gssapi).collect());
    };
    let one = |name: &str| {
        Mechanism::from_name(name.trim()).ok_or_else(|| {
            let names = Mechanism::names();
            Failure::new(format!("set: {SETTING}: {name} is not supported"))
                .with_advice(format!("Choose from {names}."))
        })
    };
    given
        .split(',')
        .filter(|name| name.trim() != GSSAPI)
        .map(one)
        .chain(gssapi.map(Ok))
        .collect()
}

/// How long a login by each of these mechanisms lasts.
pub fn lifetimes(
    listener: &Listener,
    config: &Config,
    mechanisms: &[Mechanism],
) -> Result<Vec<(Mechanism, Duration)>, Failure> {
    let one = |one: &Mechanism| {
        let settings = Settings {
            listener,
            config,
            mechanism: one.name(),
        };
        let ms = settings.number("connections.max.reauth.ms", 0)?;
        Ok((*one, Duration::from_millis(ms)))
    };
    mechanisms.iter().map(one).collect()
}

/// Whether users of the cluster log in, so that there has to be one.
pub fn has_users(listener: &Listener, config: &Config) -> Result<bool, Failure> {
    let mechanisms = mechanisms(listener, config)?;
    let has_static_users = static_users(listener, config).is_ok_and(|users| !users.is_empty());
    if has_static_users && config.first_user.is_none() {
        return Ok(false);
    }
    Ok(mechanisms
        .iter()
        .any(|one| Mechanism::BY_PASSWORD.contains(one)))
}

/// The principals that can authenticate without being users of the cluster yet. Certificates, tokens and tickets may have any name.
pub fn other_principals(config: &Config, listeners: &[ListenerConfig]) -> Vec<String> {
    let takes_any_name = |(listener, net): (&Listener, &ListenerConfig)| {
        let takes_certificates =
            !listener.protocol.sasl && config.client_auth(listener) != ClientAuth::None;
        takes_certificates || net.tokens.is_some() || kerberos::is_enabled(listener, config)
    };
    if config.listeners.iter().zip(listeners).any(takes_any_name) {
        return vec!["User:*".to_string()];
    }
    let of_jaas = listeners.iter().flat_map(|net| net.static_users.names());
    let names = of_jaas.chain(config.scram_users.keys());
    names.map(|name| format!("User:{name}")).collect()
}

/// The users in a listener's JAAS line for PLAIN.
///
/// # Errors
/// A warning about why the line is ignored.
pub fn static_users(listener: &Listener, config: &Config) -> Result<StaticUsers, String> {
    const SETTING: &str = "plain.sasl.jaas.config";
    let line = listener.setting(&config.broker_settings, SETTING, true);
    let Some(line) = line.filter(|line| !line.is_empty()) else {
        return Ok(StaticUsers::default());
    };
    let ignored = |why: &str| {
        let name = listener.name.to_ascii_lowercase();
        format!("the users in listener.name.{name}.{SETTING} cannot authenticate: {why}")
    };
    if !mechanisms(listener, config).is_ok_and(|enabled| enabled.contains(&Mechanism::Plain)) {
        return Err(ignored(
            "PLAIN is not enabled on that listener; see sasl.enabled.mechanisms",
        ));
    }
    StaticUsers::parse(line).map_err(ignored)
}

/// Warns of mechanisms that send a reusable secret over a listener without TLS.
pub fn warn_of_cleartext(listener: &Listener, mechanisms: &[Mechanism]) {
    for (mechanism, secret) in [
        (Mechanism::Plain, "passwords"),
        (Mechanism::OAuthBearer, "tokens"),
    ] {
        if !listener.protocol.tls && mechanisms.contains(&mechanism) {
            tracing::warn!(
                "listener {} accepts {} without TLS, so {secret} cross the network in clear text; use SASL_SSL",
                listener.name,
                mechanism.name()
            );
        }
    }
}

/// A listener's settings for a mechanism.
struct Settings<'a> {
    listener: &'a Listener,
    config: &'a Config,
    mechanism: &'a str,
}

impl<'a> Settings<'a> {
    /// That for the mechanism counts before that for the listener, and that before the one for all.
    fn get(&self, name: &str) -> Option<&'a str> {
        let set = &self.config.broker_settings;
        let of_mechanism = format!("{}.{name}", self.mechanism.to_ascii_lowercase());
        let own = self.listener.setting(set, &of_mechanism, true);
        let value = own.or_else(|| self.listener.setting(set, name, false));
        value.map(str::trim).filter(|value| !value.is_empty())
    }

    fn required(&self, name: &str, what: &str, example: &str) -> Result<&'a str, Failure> {
        self.get(name).ok_or_else(|| {
            let listener = &self.listener.name;
            Failure::new(format!(
                "listener {listener} enables OAUTHBEARER, but {name} is not set: {what}"
            ))
            .with_advice(format!("Set it, for example --set {name}={example}"))
        })
    }

    fn number(&self, name: &str, usual: u64) -> Result<u64, Failure> {
        let Some(value) = self.get(name) else {
            return Ok(usual);
        };
        let number = value.parse();
        number.map_err(|_| {
            Failure::new(format!(
                "set: {name}: `{value}` is not a non-negative integer"
            ))
        })
    }

    /// The authorities that may vouch for the provider: an option of the login module, as in Kafka.
    fn authorities(&self) -> Result<Authorities, Failure> {
        const SETTING: &str = "sasl.jaas.config";
        let set = &self.config.broker_settings;
        let text = self
            .listener
            .setting(set, &format!("oauthbearer.{SETTING}"), true);
        let Some(text) = text.filter(|text| !text.trim().is_empty()) else {
            return Ok(Authorities::System);
        };
        let options = jaas::options(text);
        let options = options.map_err(|why| Failure::new(format!("set: {SETTING}: {why}")))?;
        let Some(path) = options.get("ssl.truststore.location") else {
            return Ok(Authorities::System);
        };
        let unread = |why: String| {
            Failure::new(format!(
                "set: {SETTING}: ssl.truststore.location: {path}: {why}"
            ))
            .with_advice("Specify a PEM, PKCS12 or JKS file with the identity provider's CA, and set ssl.truststore.password \
                   in the same JAAS line.")
        };
        let store = std::fs::read(path).map_err(|error| unread(error.to_string()))?;
        let password = options.get("ssl.truststore.password").map(String::as_str);
        let pem = trusted_pem(&store, password).map_err(|error| unread(error.to_string()))?;
        Authorities::from_pem(&pem).map_err(unread)
    }
}

/// What tokens are checked with. From then on the keys of the provider are kept up to date.
pub fn tokens(listener: &Listener, config: &Config) -> Result<TokenCheck, Failure> {
    const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
    let settings = Settings {
        listener,
        config,
        mechanism: Mechanism::OAuthBearer.name(),
    };
    let url = settings.required(
        URL,
        "it locates the identity provider's signing keys (JWKS)",
        "https://id.example/jwks.json",
    )?;
    let issuer = settings.required(
        "sasl.oauthbearer.expected.issuer",
        "tokens from any issuer with a key in the JWKS would be accepted",
        "https://id.example",
    )?;
    let audiences = settings.required(
        "sasl.oauthbearer.expected.audience",
        "tokens issued for other services would be accepted",
        "kafka",
    )?;
    let rules = TokenRules {
        issuer: issuer.to_string(),
        audiences: audiences
            .split(',')
            .map(|one| one.trim().to_string())
            .collect(),
        subject_claim: settings
            .get("sasl.oauthbearer.sub.claim.name")
            .unwrap_or("sub")
            .to_string(),
        clock_skew: Duration::from_secs(
            settings.number("sasl.oauthbearer.clock.skew.seconds", 30)?,
        ),
    };
    let at =
        ProviderLocation::parse(url).map_err(|why| Failure::new(format!("set: {URL} {why}")))?;
    if at.is_unprotected() {
        let risk = format!(
            "the JWKS at {at} has no TLS, so an attacker on the network path can authenticate as any user"
        );
        if !config.allow_plaintext_jwks {
            return Err(Failure::new(format!("set: {URL}: {risk}")).with_advice(
                "Use https:// or file:///. If the network is trusted, add --allow-plaintext-jwks, or set \
                 MILLRACE_ALLOW_PLAINTEXT_JWKS=true.",
            ));
        }
        tracing::warn!("{risk}");
    }
    let ms = |name: &str, usual| {
        let ms = settings.number(&format!("sasl.oauthbearer.jwks.endpoint.{name}"), usual);
        ms.map(Duration::from_millis)
    };
    let source = KeySource {
        at,
        authorities: settings.authorities()?,
        refresh: ms("refresh.ms", 3_600_000)?,
        retry: ms("retry.backoff.ms", 100)?,
        retry_max: ms("retry.backoff.max.ms", 10_000)?,
    };
    let keys = ProviderKeys::keep(source).map_err(|why| {
        Failure::new(format!("set: {URL}: {url}: {why}")).with_advice(
            "The content must be a JSON Web Key Set (JWKS), as published by the identity provider.",
        )
    })?;
    Ok(TokenCheck::new(rules, keys))
}
