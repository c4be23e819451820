//! Authenticates HTTP clients as the users of the Kafka listeners: by password, OAuth token or client certificate.

use crate::audit;
use crate::basic_auth::{self, VerifiedUser};
use crate::error::{ApiError, ApiResult};
use aws_lc_rs::digest::{SHA256, digest};
use millrace_http_monitor::{Monitor, lock};
use millrace_net::ListenerConfig;
use millrace_net::audit::{Field, Outcome};
use millrace_rt::Class;
use millrace_security::mechanism::Mechanism;
use millrace_types::credentials::Users;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const VERIFIED_MAX: usize = 4_096;
/// After this, a token is checked against the provider's current keys.
const TOKEN_CACHE_TIME: Duration = Duration::from_secs(60);

/// What a connection tells about its client.
#[derive(Clone)]
pub struct Client {
    /// The name of the port in the audit log.
    pub service: &'static str,
    pub address: IpAddr,
    /// The client speaks plain HTTP to a TLS port.
    pub lacks_tls: bool,
    pub has_certificate: bool,
    /// The user of the client's certificate, or why that names none.
    pub certificate_user: Option<Result<String, String>>,
}

impl Client {
    /// The address and the service, for the audit log.
    pub fn origin(&self) -> (IpAddr, &'static str) {
        (self.address, self.service)
    }
}

#[derive(Clone)]
enum Verified {
    Password(VerifiedUser),
    Token(String, Instant),
}

/// Shared by all HTTP ports of a node.
pub struct Authenticator {
    listeners: Vec<ListenerConfig>,
    monitor: Arc<Monitor>,
    /// By the hash of the `Authorization` header, as verifying takes far longer than a request. Also by address and port, so that the
    /// audit log shows each place where a credential is used.
    verified: Mutex<HashMap<CacheKey, Verified>>,
}

type CacheKey = (Vec<u8>, (IpAddr, &'static str));

fn unauthorized(message: impl Into<String>) -> ApiError {
    ApiError::with_code(401, message)
}

/// The error for a request without credentials.
pub fn missing_credentials() -> ApiError {
    unauthorized(
        "authentication required: use the same password, token or certificate as with Kafka clients",
    )
}

impl Authenticator {
    /// Accepts the JAAS users and the tokens of `listeners`, beside the cluster's users.
    pub fn new(listeners: Vec<ListenerConfig>, monitor: Arc<Monitor>) -> Authenticator {
        Authenticator {
            listeners,
            monitor,
            verified: Mutex::default(),
        }
    }

    /// The user of the `Authorization` header, or else of the certificate. `None` if the request has neither.
    pub async fn identify(
        &self,
        client: &Client,
        authorization: Option<&str>,
        users: &Users,
    ) -> ApiResult<Option<String>> {
        match authorization {
            Some(authorization) => self.user_of(authorization, client, users).await.map(Some),
            None => client
                .certificate_user
                .clone()
                .transpose()
                .map_err(unauthorized),
        }
    }

    async fn user_of(
        &self,
        authorization: &str,
        client: &Client,
        users: &Users,
    ) -> ApiResult<String> {
        let hash = digest(&SHA256, authorization.as_bytes()).as_ref().to_vec();
        let origin = client.origin();
        let key = (hash, origin);
        match lock(&self.verified).get(&key) {
            Some(Verified::Password(user)) if user.is_current(users) => {
                return Ok(user.name.clone());
            }
            Some(Verified::Token(user, until)) if Instant::now() < *until => {
                return Ok(user.clone());
            }
            _ => {}
        }
        let verified = match (
            basic_auth::read(authorization.as_bytes()),
            authorization.split_once(' '),
        ) {
            (Some((name, password)), _) => {
                let mut plain = self
                    .listeners
                    .iter()
                    .filter(|listener| listener.mechanisms.contains(&Mechanism::Plain));
                if plain.any(|listener| listener.static_users.authenticates(&name, &password)) {
                    audit::authentication(Outcome::Authenticated, &name, origin, "password").log();
                    return Ok(name);
                }
                let user = basic_auth::verify(users, name, password, origin).await;
                Verified::Password(user.ok_or_else(|| unauthorized("wrong user name or password"))?)
            }
            (None, Some((scheme, token))) if scheme.eq_ignore_ascii_case("bearer") => {
                self.verify_token(token.trim(), client).await?
            }
            _ => {
                let error = unauthorized(
                    "the Authorization header is neither Basic with USER:PASSWORD in base64, nor Bearer",
                );
                audit::log_refusal(origin, &error);
                return Err(error);
            }
        };
        let mut cache = lock(&self.verified);
        if cache.len() >= VERIFIED_MAX {
            cache.clear();
        }
        cache.insert(key, verified.clone());
        let (Verified::Password(VerifiedUser { name, .. }) | Verified::Token(name, _)) = verified;
        Ok(name)
    }

    async fn verify_token(&self, token: &str, client: &Client) -> ApiResult<Verified> {
        let mut why = "no listener has the mechanism OAUTHBEARER".to_owned();
        for listener in &self.listeners {
            let (Some(check), token) = (listener.tokens.clone(), token.to_owned()) else {
                continue;
            };
            match self
                .monitor
                .shards
                .run(0, Class::Background, |_| async move {
                    check.check_bearer(&token).await
                })
                .await?
            {
                Ok((user, lifetime)) => {
                    audit::authentication(Outcome::Authenticated, &user, client.origin(), "token")
                        .log();
                    return Ok(Verified::Token(
                        user,
                        Instant::now() + lifetime.min(TOKEN_CACHE_TIME),
                    ));
                }
                Err(cause) => why = cause,
            }
        }
        audit::authentication(Outcome::AuthenticationFailed, "", client.origin(), "token")
            .with(Field::Reason, why)
            .log();
        Err(unauthorized(
            "the token was rejected; the broker's log has the reason",
        ))
    }
}
