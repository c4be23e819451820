//! Owns Kafka's settings for TLS, authentication, authorization and policies that change nothing here.
//! Does not know which of them require a missing protection (`unavailable` does).
//! Invariant: one row per setting, sorted by name.

use super::inert;
use crate::meta::config::BrokerConfigDef;
use crate::meta::config::Rule::{Any, AnyCase, AtLeast, Between, OneOf};

pub(super) const SETTINGS: &[BrokerConfigDef] = inert! {
    "alter.config.policy.class.name", Class null, Any, ReadOnly, "A Java class that judges changes of settings.";
    "authorizer.class.name", String "", Any, ReadOnly, "A Java class that decides who may do what.";
    "client.quota.callback.class", Class null, Any, ReadOnly, "A Java class that decides which quota a client has.";
    "create.topic.policy.class.name", Class null, Any, ReadOnly, "A Java class that judges new topics.";
    "delegation.token.expiry.check.interval.ms", Long "3600000", AtLeast(1), ReadOnly,
        "How often expired delegation tokens are looked for.";
    "delegation.token.expiry.time.ms", Long "86400000", AtLeast(1), ReadOnly,
        "How long a delegation token is valid before it has to be renewed.";
    "delegation.token.max.lifetime.ms", Long "604800000", AtLeast(1), ReadOnly, "How long a delegation token may be renewed.";
    "delegation.token.secret.key", Password null, Any, ReadOnly, "The secret that delegation tokens are made with.";
    "early.start.listeners", List null, Any, ReadOnly, "Listeners that accept connections before the authorizer is ready.";
    "principal.builder.class", Class "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder", Any, PerBroker,
        "The Java class that says who a client is.";
    "sasl.client.callback.handler.class", Class null, Any, ReadOnly,
        "A Java class that answers what SASL asks of this broker as a client.";
    "sasl.jaas.config", Password null, Any, PerBroker, "The login context of a SASL mechanism.";
    "sasl.kerberos.kinit.cmd", String "/usr/bin/kinit", Any, PerBroker, "The path of kinit.";
    "sasl.kerberos.min.time.before.relogin", Long "60000", Any, PerBroker, "The shortest time between two logins to Kerberos.";
    "sasl.kerberos.principal.to.local.rules", List "DEFAULT", Any, PerBroker, "How Kerberos principals become short names.";
    "sasl.kerberos.service.name", String null, Any, PerBroker, "The name under which the broker is known to Kerberos.";
    "sasl.kerberos.ticket.renew.jitter", Double "0.05", Any, PerBroker,
        "The random part of the time at which Kerberos tickets are renewed.";
    "sasl.kerberos.ticket.renew.window.factor", Double "0.8", Any, PerBroker,
        "The part of a Kerberos ticket's life after which it is renewed.";
    "sasl.login.callback.handler.class", Class null, Any, ReadOnly, "A Java class that answers what a SASL login asks.";
    "sasl.login.class", Class null, Any, ReadOnly, "A Java class that logs in for SASL.";
    "sasl.login.connect.timeout.ms", Int null, Any, ReadOnly, "How long connecting to an identity provider may take.";
    "sasl.login.read.timeout.ms", Int null, Any, ReadOnly, "How long an answer of an identity provider may take.";
    "sasl.login.refresh.buffer.seconds", Short "300", Any, PerBroker,
        "How long before its end a credential is refreshed at the latest.";
    "sasl.login.refresh.min.period.seconds", Short "60", Any, PerBroker,
        "The shortest time between two refreshes of a credential.";
    "sasl.login.refresh.window.factor", Double "0.8", Any, PerBroker,
        "The part of a credential's life after which it is refreshed.";
    "sasl.login.refresh.window.jitter", Double "0.05", Any, PerBroker,
        "The random part of the time at which a credential is refreshed.";
    "sasl.login.retry.backoff.max.ms", Long "10000", Any, ReadOnly,
        "The longest wait between two tries to reach an identity provider.";
    "sasl.login.retry.backoff.ms", Long "100", Any, ReadOnly, "The wait between two tries to reach an identity provider.";
    "sasl.mechanism.controller.protocol", String "GSSAPI", Any, ReadOnly, "The SASL mechanism towards the controller.";
    "sasl.mechanism.inter.broker.protocol", String "GSSAPI", Any, PerBroker, "The SASL mechanism towards other brokers.";
    "sasl.oauthbearer.allow.unverified.audience", Boolean "false", Any, ReadOnly,
        "Whether OAuth tokens are taken without a check of their audience.";
    "sasl.oauthbearer.allow.unverified.issuer", Boolean "false", Any, ReadOnly,
        "Whether OAuth tokens are taken without a check of their issuer.";
    "sasl.oauthbearer.assertion.algorithm", String "RS256", AnyCase(&["ES256", "RS256"]), ReadOnly,
        "The algorithm that signs assertions for OAuth.";
    "sasl.oauthbearer.assertion.claim.aud", String null, Any, ReadOnly, "The audience in assertions for OAuth.";
    "sasl.oauthbearer.assertion.claim.exp.seconds", Int "300", Between(0, 86400), ReadOnly,
        "How long assertions for OAuth are valid.";
    "sasl.oauthbearer.assertion.claim.iss", String null, Any, ReadOnly, "The issuer in assertions for OAuth.";
    "sasl.oauthbearer.assertion.claim.jti.include", Boolean "false", Any, ReadOnly, "Whether assertions for OAuth have an id.";
    "sasl.oauthbearer.assertion.claim.nbf.seconds", Int "60", Between(0, 3600), ReadOnly,
        "How long before now assertions for OAuth become valid.";
    "sasl.oauthbearer.assertion.claim.sub", String null, Any, ReadOnly, "The subject in assertions for OAuth.";
    "sasl.oauthbearer.assertion.file", String null, Any, ReadOnly, "A file with a finished assertion for OAuth.";
    "sasl.oauthbearer.assertion.private.key.file", String null, Any, ReadOnly,
        "The file of the key that signs assertions for OAuth.";
    "sasl.oauthbearer.assertion.private.key.passphrase", Password null, Any, ReadOnly,
        "The passphrase of the key that signs assertions for OAuth.";
    "sasl.oauthbearer.assertion.template.file", String null, Any, ReadOnly,
        "A file with more headers and claims of assertions for OAuth.";
    "sasl.oauthbearer.client.credentials.client.id", String null, Any, ReadOnly,
        "The id of this broker as a client of an OAuth provider.";
    "sasl.oauthbearer.client.credentials.client.secret", Password null, Any, ReadOnly,
        "The secret of this broker as a client of an OAuth provider.";
    "sasl.oauthbearer.jwt.retriever.class", Class "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever", Any, ReadOnly,
        "A Java class that gets OAuth tokens.";
    "sasl.oauthbearer.jwt.validator.class", Class "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator", Any, ReadOnly,
        "A Java class that checks OAuth tokens.";
    "sasl.oauthbearer.scope", String null, Any, ReadOnly, "The scope this broker asks an OAuth provider for.";
    "sasl.oauthbearer.scope.claim.name", String "scope", Any, ReadOnly, "The claim of an OAuth token that has the scope.";
    "sasl.oauthbearer.token.endpoint.url", String null, Any, ReadOnly, "Where OAuth tokens are got.";
    "sasl.server.callback.handler.class", Class null, Any, ReadOnly, "A Java class that checks what clients say to SASL.";
    "sasl.server.max.receive.size", Int "524288", Any, ReadOnly, "The largest SASL message that a client may send.";
    "security.inter.broker.protocol", String "PLAINTEXT", OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), ReadOnly,
        "The security protocol between brokers.";
    "security.providers", String null, Any, ReadOnly, "Java classes that provide algorithms for security.";
    "ssl.allow.dn.changes", Boolean "false", Any, ReadOnly, "Whether a new key may have another distinguished name.";
    "ssl.allow.san.changes", Boolean "false", Any, ReadOnly, "Whether a new key may have other alternative names.";
    "ssl.cipher.suites", List "", Any, PerBroker, "The cipher suites of TLS.";
    "ssl.endpoint.identification.algorithm", String "https", Any, PerBroker, "How the name of a TLS server is checked.";
    "ssl.engine.factory.class", Class null, Any, PerBroker, "A Java class that makes TLS engines.";
    "ssl.keymanager.algorithm", String "SunX509", Any, PerBroker, "How Java manages keys.";
    "ssl.protocol", String "TLSv1.3", Any, PerBroker, "The version of TLS that is asked for.";
    "ssl.provider", String null, Any, PerBroker, "The Java provider of TLS.";
    "ssl.secure.random.implementation", String null, Any, PerBroker, "The source of random numbers for TLS.";
    "ssl.trustmanager.algorithm", String "PKIX", Any, PerBroker, "How Java checks certificates.";
};
