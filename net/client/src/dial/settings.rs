//! Reads the TLS and SASL settings from a Kafka client properties file.
//!
//! A security setting that cannot be honored is rejected, never ignored.

use super::tls::{Identity, Pem, TlsSettings, certificates};
use super::tokens::{ClientCredentials, TokenSource};
use super::{ActionableError, read_file};
use millrace_plumbing::properties;
use millrace_security::config_providers;
use millrace_security::jaas;
use millrace_security::kerberos::{self, ClientIdentity, Initiator};
use millrace_security::mechanism::Mechanism;
use millrace_security::oauth::{Authorities, ProviderLocation};
use millrace_security::tls::keystore::Passwords;
use std::collections::BTreeMap;
use std::path::Path;

/// The TLS and SASL settings of a client properties file.
#[derive(Default)]
pub(super) struct ClientSecurity {
    pub(super) tls: Option<TlsSettings>,
    pub(super) needs_sasl: bool,
    pub(super) mechanism: Option<Mechanism>,
    /// Name and password.
    pub(super) login: Option<(String, String)>,
    /// With OAUTHBEARER, instead.
    pub(super) tokens: Option<TokenSource>,
    /// With GSSAPI, instead.
    pub(super) kerberos: Option<Initiator>,
}

/// Values by name, without the blanks around them; an empty one is none.
struct Values {
    file: String,
    values: BTreeMap<String, String>,
}

impl Values {
    fn get(&self, name: &str) -> Option<&str> {
        let value = self.values.get(name).map(|value| value.trim());
        value.filter(|value| !value.is_empty())
    }

    fn reject<T>(
        &self,
        what: impl AsRef<str>,
        todo: impl Into<String>,
    ) -> Result<T, ActionableError> {
        Err(ActionableError::new(
            format!("{}: {}", self.file, what.as_ref()),
            todo,
        ))
    }
}

/// Reads a file as Kafka's tools take it with `--command-config`.
pub(super) fn read(path: &Path) -> Result<ClientSecurity, ActionableError> {
    let file = path.display().to_string();
    let values = properties::parse(&read_file(path)?).map_err(|why| {
        ActionableError::new(
            format!("{file}: {why}"),
            "Each line must be NAME=VALUE in UTF-8; escape a backslash in a value by doubling it.",
        )
    })?;
    of_values(Values { file, values })
}

fn of_values(mut values: Values) -> Result<ClientSecurity, ActionableError> {
    if let Some(unresolved) = config_providers::resolve(&mut values.values).first() {
        return values.reject(
            unresolved,
            "Check config.providers, or put the literal value in the file.",
        );
    }
    let has_more = [
        "sasl.jaas.config",
        "sasl.mechanism",
        "ssl.truststore.location",
    ];
    let (has_tls, needs_login) = match values.get("security.protocol") {
        Some(name) => match name.to_ascii_uppercase().as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => {
                return values.reject(
                    format!("unknown security.protocol `{name}`"),
                    "Use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL.",
                );
            }
        },
        None if has_more.iter().any(|name| values.get(name).is_some()) => return values.reject(
            "security.protocol is missing, so the other security settings would be ignored",
            "Add security.protocol=SASL_SSL, SASL_PLAINTEXT or SSL to match the broker's listener.",
        ),
        None => (false, false),
    };
    let mut settings = ClientSecurity {
        tls: has_tls.then(|| tls(&values)).transpose()?,
        needs_sasl: needs_login,
        ..ClientSecurity::default()
    };
    if needs_login && uses_kerberos(&values) {
        settings.kerberos = Some(initiator(&values)?);
    } else if needs_login {
        settings.mechanism = mechanism(&values)?;
        if settings.mechanism == Some(Mechanism::OAuthBearer) {
            settings.tokens = Some(tokens(&values)?);
            return Ok(settings);
        }
        settings.login = login(&values)?;
        if settings.login.is_some() && settings.mechanism.is_none() {
            return values.reject(
                "sasl.mechanism is missing, and its default, GSSAPI (Kerberos), takes no password",
                "Add sasl.mechanism=SCRAM-SHA-512, or the mechanism that the user's password was set for.",
            );
        }
    }
    Ok(settings)
}

fn mechanism(values: &Values) -> Result<Option<Mechanism>, ActionableError> {
    let Some(name) = values.get("sasl.mechanism") else {
        return Ok(None);
    };
    match Mechanism::from_name(name) {
        Some(mechanism) => Ok(Some(mechanism)),
        None => values.reject(
            format!("sasl.mechanism is `{name}`, which this client does not support"),
            format!("Supported mechanisms: {}.", Mechanism::names()),
        ),
    }
}

/// The options of the login module, if there is one.
fn login_options(
    values: &Values,
    example: &str,
) -> Result<Option<BTreeMap<String, String>>, ActionableError> {
    let options = values.get("sasl.jaas.config").map(jaas::options);
    match options.transpose() {
        Ok(options) => Ok(options),
        Err(why) => values.reject(format!("sasl.jaas.config: {why}"), example),
    }
}

/// GSSAPI is Kafka's default, but here a file without a mechanism may leave the user to `--user`.
fn uses_kerberos(values: &Values) -> bool {
    let line = values.get("sasl.jaas.config").unwrap_or_default();
    let module = line.split_whitespace().next().unwrap_or_default();
    values.get("sasl.mechanism").map_or_else(
        || module.ends_with("Krb5LoginModule"),
        |name| name == kerberos::MECHANISM,
    )
}

/// Takes the options of Java's login module, or librdkafka's settings.
fn initiator(values: &Values) -> Result<Initiator, ActionableError> {
    const EXAMPLE: &str = "Write it as sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \
                           keyTab=\"FILE\" principal=\"NAME@REALM\"; or omit it to use the tickets of kinit.";
    let options = login_options(values, EXAMPLE)?.unwrap_or_default();
    if options.contains_key("password") {
        return values.reject(
            "sasl.mechanism is `GSSAPI`, which takes no password",
            EXAMPLE,
        );
    }
    let one = |option: &str, setting: &str| {
        let set = values.get(&format!("sasl.kerberos.{setting}"));
        options.get(option).cloned().or(set.map(str::to_owned))
    };
    let skips_keytab = options
        .get("useKeyTab")
        .is_some_and(|value| value.eq_ignore_ascii_case("false"));
    let identity = match (
        one("keyTab", "keytab").filter(|_| !skips_keytab),
        one("principal", "principal"),
    ) {
        (Some(path), Some(principal)) => ClientIdentity::Keytab { path, principal },
        (Some(_), None) => return values.reject("the keytab needs a principal", EXAMPLE),
        (None, principal) => ClientIdentity::TicketCache {
            path: options.get("ticketCache").cloned(),
            principal,
        },
    };
    let service = one("serviceName", "service.name").unwrap_or_else(|| "kafka".to_owned());
    Ok(Initiator::new(identity, service)?)
}

/// Where the tokens for OAUTHBEARER come from: a file, or a provider that knows this client.
fn tokens(values: &Values) -> Result<TokenSource, ActionableError> {
    const URL: &str = "sasl.oauthbearer.token.endpoint.url";
    const EXAMPLE: &str = "Write it as sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule \
                           required clientId=\"ID\" clientSecret=\"SECRET\";";
    const OURS: [&str; 3] = [
        "DefaultJwtRetriever",
        "ClientCredentialsJwtRetriever",
        "FileJwtRetriever",
    ];
    let retriever = values.get("sasl.oauthbearer.jwt.retriever.class");
    if let Some(class) = retriever.filter(|class| !OURS.iter().any(|our| class.ends_with(our))) {
        return values.reject(
            format!(
                "sasl.oauthbearer.jwt.retriever.class is {class}, which this client cannot run"
            ),
            "This client obtains tokens with a client ID and secret, or reads them from a file.",
        );
    }
    let Some(url) = values.get(URL) else {
        return values.reject(
            format!("{URL} is missing"),
            "Set it to the identity provider's token endpoint, or to file:///PATH for a file that contains a token.",
        );
    };
    let at = match ProviderLocation::parse(url) {
        Ok(at) => at,
        Err(why) => return values.reject(format!("{URL} {why}"), "Check the URL."),
    };
    if matches!(at, ProviderLocation::File(_)) {
        return Ok(TokenSource::new(at, Authorities::System, None));
    }
    let options = login_options(values, EXAMPLE)?.unwrap_or_default();
    let option = |name: &str| options.get(name).filter(|value| !value.is_empty());
    let one = |setting: &str, option_name: &str| {
        let set = values.get(&format!("sasl.oauthbearer.{setting}"));
        set.map(str::to_string).or(option(option_name).cloned())
    };
    let id = one("client.credentials.client.id", "clientId");
    let secret = one("client.credentials.client.secret", "clientSecret");
    let (Some(client_id), Some(client_secret)) = (id, secret) else {
        return values.reject(
            "the OAuth client ID or secret is missing",
            "Set sasl.oauthbearer.client.credentials.client.id and .secret, or clientId and clientSecret in sasl.jaas.config.",
        );
    };
    let encoded = values.get("sasl.oauthbearer.header.urlencode");
    let grant = ClientCredentials {
        client_id,
        client_secret,
        scope: one("scope", "scope"),
        is_encoded: encoded.is_some_and(|value| value.eq_ignore_ascii_case("true")),
    };
    // As in Kafka, the provider's CA is a JAAS option: the top-level truststore is for brokers.
    let authorities = match option("ssl.truststore.location") {
        None => Authorities::System,
        Some(path) => {
            let password = option("ssl.truststore.password").map(String::as_str);
            Authorities::Own(certificates(&Pem::File(path.into()), password)?)
        }
    };
    Ok(TokenSource::new(at, authorities, Some(grant)))
}

fn login(values: &Values) -> Result<Option<(String, String)>, ActionableError> {
    const EXAMPLE: &str = "Write it as sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
                           username=\"NAME\" password=\"PASSWORD\";";
    let Some(mut options) = login_options(values, EXAMPLE)? else {
        return Ok(None);
    };
    if options
        .get("tokenauth")
        .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    {
        return values.reject(
            "sasl.jaas.config uses a delegation token, which this client does not support",
            "Use a user name and password.",
        );
    }
    let mut take = |name: &str| options.remove(name).filter(|value| !value.is_empty());
    match (take("username"), take("password")) {
        (Some(user), Some(password)) => Ok(Some((user, password))),
        (None, _) => values.reject("sasl.jaas.config has no username", EXAMPLE),
        (Some(_), None) => values.reject("sasl.jaas.config has no password", EXAMPLE),
    }
}

fn tls(values: &Values) -> Result<TlsSettings, ActionableError> {
    let algorithm = values.values.get("ssl.endpoint.identification.algorithm");
    let skips_host_name = match algorithm.map(|value| value.trim()) {
        None => false,
        Some("") => true,
        Some(name) if name.eq_ignore_ascii_case("https") => false,
        Some(name) => {
            return values.reject(
                format!(
                    "ssl.endpoint.identification.algorithm is `{name}`, which is not supported"
                ),
                "Set it to https, or leave it empty to skip host name verification.",
            );
        }
    };
    let store = |kind: &str| {
        let path = values.get(&format!("ssl.{kind}.location"))?;
        Some(Pem::File(path.into()))
    };
    let password = |name: &str| values.get(name).map(str::to_string);
    let inline = |name: &'static str| {
        let text = values.get(name)?;
        Some(Pem::Inline(name, text.to_string()))
    };
    let own = match store("keystore") {
        Some(pem) => Some((pem.clone(), pem)),
        None => inline("ssl.keystore.certificate.chain").zip(inline("ssl.keystore.key")),
    };
    Ok(TlsSettings {
        trusted_cas: store("truststore").or_else(|| inline("ssl.truststore.certificates")),
        truststore_password: password("ssl.truststore.password"),
        skips_host_name,
        identity: own.map(|(chain, key)| Identity {
            chain,
            key,
            passwords: Passwords {
                store: password("ssl.keystore.password"),
                key: password("ssl.key.password"),
            },
        }),
        versions: versions(values)?,
    })
}

fn versions(
    values: &Values,
) -> Result<Vec<&'static rustls::SupportedProtocolVersion>, ActionableError> {
    let Some(names) = values.get("ssl.enabled.protocols") else {
        return Ok(Vec::new());
    };
    let known = names.split(',').filter_map(|name| match name.trim() {
        "TLSv1.2" => Some(&rustls::version::TLS12),
        "TLSv1.3" => Some(&rustls::version::TLS13),
        _ => None,
    });
    let known: Vec<_> = known.collect();
    if known.is_empty() {
        return values.reject(
            format!("ssl.enabled.protocols is `{names}`, none of which this client supports"),
            "Supported protocols: TLSv1.2 and TLSv1.3.",
        );
    }
    Ok(known)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_types::credentials::ScramHash;

    fn read_text(text: &str) -> Result<ClientSecurity, String> {
        let values = properties::parse(text.as_bytes()).unwrap();
        let file = "client.properties".to_string();
        of_values(Values { file, values }).map_err(|trouble| {
            assert!(!trouble.todo.is_empty());
            trouble.what
        })
    }

    const LOGIN: &str = "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n  \
                         username=\"ann\" password=\"secret\";\n";

    #[test]
    fn the_protocol_decides_what_counts() {
        let all = format!("{LOGIN}sasl.mechanism=SCRAM-SHA-256\nssl.truststore.location=ca.pem\n");
        for (protocol, tls, login) in [
            ("PLAINTEXT", false, false),
            ("ssl", true, false),
            ("SASL_PLAINTEXT", false, true),
            ("SASL_SSL ", true, true),
        ] {
            let settings = read_text(&format!("{all}security.protocol={protocol}\n")).unwrap();
            assert_eq!(settings.tls.is_some(), tls, "{protocol}");
            let found = settings.login.zip(settings.mechanism);
            let expected = (
                ("ann".to_string(), "secret".to_string()),
                Mechanism::Scram(ScramHash::Sha256),
            );
            assert_eq!(found, login.then_some(expected), "{protocol}");
        }
        assert!(read_text("client.id=x\n").unwrap().login.is_none());
    }

    #[test]
    fn unsupported_settings_are_rejected_without_leaking_secrets() {
        let sasl = format!("{LOGIN}security.protocol=SASL_PLAINTEXT\n");
        let ssl = "security.protocol=SSL\n";
        for (text, why) in [
            (LOGIN.to_string(), "security.protocol is missing"),
            (format!("{LOGIN}security.protocol=TLS"), "`TLS`"),
            (sasl.clone(), "sasl.mechanism is missing"),
            (format!("{sasl}sasl.mechanism=GSSAPI"), "`GSSAPI`"),
            (
                format!("{sasl}sasl.mechanism=PLAIN\nsasl.jaas.config=M required password=secret;"),
                "no username",
            ),
            (
                format!("{sasl}sasl.mechanism=PLAIN\nsasl.jaas.config=M required username=a;"),
                "no password",
            ),
            (
                format!(
                    "{sasl}sasl.mechanism=PLAIN\nsasl.jaas.config=M required username=\"a password=secret;"
                ),
                "unterminated quote",
            ),
            (
                format!("{ssl}ssl.endpoint.identification.algorithm=none"),
                "`none`",
            ),
            (
                format!("{ssl}ssl.enabled.protocols=TLSv1.1"),
                "none of which",
            ),
            (
                format!("{ssl}config.providers=file\nssl.key.password=${{file:a:b}}"),
                "config.providers.file.class",
            ),
        ] {
            let Err(error) = read_text(&text) else {
                panic!("{text} was read");
            };
            assert!(
                error.starts_with("client.properties: ") && error.contains(why),
                "{text}: {error}"
            );
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
