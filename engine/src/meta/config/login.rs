//! Owns Kafka's settings for TLS and logins that a broker follows from its start on, for all listeners or for one.
//! Does not know what follows from them: the network side reads them.
//! Invariant: types, defaults and scopes are Kafka's.

use super::{BrokerConfigDef, ConfigDef, ConfigType, Rule, Scope};

/// Rows of the form `"name", Type default, scope, "description";`, with a rule for the values after the scope if there is one.
macro_rules! rows {
    ($($name:literal, $kind:ident $default:expr, $scope:ident $(($rule:expr))?, $doc:literal;)*) => {
        &[$(BrokerConfigDef {
            def: ConfigDef {
                name: $name,
                kind: ConfigType::$kind,
                default: $default,
                rule: rows!(@rule $($rule)?),
                doc: $doc,
            },
            scope: Scope::$scope,
            topic: None,
            effect: true,
            hidden: false,
        }),*]
    };
    (@rule) => { Rule::Any };
    (@rule $rule:expr) => { $rule };
}

pub(super) const SETTINGS: &[BrokerConfigDef] = rows! {
    "connections.max.reauth.ms", Long Some("0"), ReadOnly, "How long a client stays authenticated before it has to do so again.";
    "listener.security.protocol.map", String Some("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT"), PerBroker,
        "The security protocol of each named listener.";
    "sasl.enabled.mechanisms", List Some("GSSAPI"), PerBroker,
        "The SASL mechanisms by which clients may authenticate: SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER.";
    "sasl.oauthbearer.clock.skew.seconds", Int Some("30"), ReadOnly, "How far the clock of an OAuth provider may be off.";
    "sasl.oauthbearer.expected.audience", List Some(""), ReadOnly, "The audiences that OAuth tokens may be for.";
    "sasl.oauthbearer.expected.issuer", String None, ReadOnly, "The issuer that OAuth tokens have to be of.";
    "sasl.oauthbearer.jwks.endpoint.refresh.ms", Long Some("3600000"), ReadOnly,
        "How often the keys of an OAuth provider are fetched.";
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long Some("10000"), ReadOnly,
        "The longest wait between two tries to fetch the keys of an OAuth provider.";
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long Some("100"), ReadOnly,
        "The wait between two tries to fetch the keys of an OAuth provider.";
    "sasl.oauthbearer.jwks.endpoint.url", String None, ReadOnly, "Where the keys of an OAuth provider are.";
    "sasl.oauthbearer.sub.claim.name", String Some("sub"), ReadOnly, "The claim of an OAuth token that has the subject.";
    "ssl.client.auth", String Some("none"), PerBroker (Rule::OneOf(&["required", "requested", "none"])),
        "Whether TLS clients need a certificate.";
    "ssl.enabled.protocols", List Some("TLSv1.2,TLSv1.3"), PerBroker, "The versions of TLS that are allowed.";
    "ssl.key.password", Password None, PerListener, "The password of the private key.";
    "ssl.keystore.certificate.chain", Password None, PerListener, "The certificates of this broker.";
    "ssl.keystore.key", Password None, PerListener, "The private key of this broker.";
    "ssl.keystore.location", String None, PerListener, "The file with this broker's key and certificates.";
    "ssl.keystore.password", Password None, PerListener, "The password of the keystore.";
    "ssl.keystore.type", String Some("JKS"), PerListener, "The format of the file with this broker's key.";
    "ssl.principal.mapping.rules", String Some("DEFAULT"), ReadOnly,
        "How the name in a client's certificate becomes a short one.";
    "ssl.truststore.certificates", Password None, PerListener, "The certificates that are trusted.";
    "ssl.truststore.location", String None, PerListener, "The file with the certificates that are trusted.";
    "ssl.truststore.password", Password None, PerListener, "The password of the truststore.";
    "ssl.truststore.type", String Some("JKS"), PerListener,
        "The format of the file with the certificates that are trusted.";
};

/// Whether a setting for one listener is honoured. A JAAS line holds the users of PLAIN, or the CA of an identity provider.
pub(super) fn is_followed(name: &str, row: &BrokerConfigDef) -> bool {
    SETTINGS.iter().any(|own| own.def.name == row.def.name)
        || name.ends_with(".oauthbearer.sasl.jaas.config")
        || name.ends_with(".plain.sasl.jaas.config")
}
