//! SASL authentication of a connection: the state machine, the principal and the session lifetime.
//!
//! The principal is ANONYMOUS until SASL or a client certificate sets it. A SASL listener serves only ApiVersions and the SASL requests
//! before authentication.

use crate::config::ListenerConfig;
use crate::static_users::StaticUsers;
use millrace_meta::Image;
use millrace_meta::access::ANONYMOUS;
use millrace_rt::{self as rt, Mono};
use millrace_security::kerberos::{self, Acceptor, KerberosError, ServerStep};
use millrace_security::mechanism::Mechanism;
use millrace_security::oauth::OAuthError;
use millrace_security::oauth::message::{ERROR_ACK, INVALID_TOKEN};
use millrace_security::scram::{self, Claim, ServerExchange};
use millrace_types::credentials::{ScramHash, Secret};
use millrace_wire::{ApiKey, ErrorCode};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

/// Minimum time before re-authentication, unless half the session lifetime is shorter.
const REAUTHENTICATION_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The credential that a session was authenticated with.
#[derive(Clone)]
enum Credential {
    /// The SCRAM stored key. The session ends if the password changes.
    Password(ScramHash, Secret),
    /// An OAuth token or a Kerberos ticket. Valid until the session expires, since the broker is not told of revocations.
    Token,
    /// A password in the listener's configuration, which cannot change while the broker runs.
    Static,
}

/// An authenticated SASL session.
#[derive(Clone)]
struct Session {
    mechanism: Mechanism,
    user: String,
    credential: Credential,
    since: Mono,
    until: Option<Mono>,
}

impl Session {
    fn may_reauthenticate(&self) -> bool {
        self.until.is_some_and(|until| {
            let soonest = REAUTHENTICATION_INTERVAL_MIN.min((until - self.since) / 2);
            rt::now() - self.since >= soonest
        })
    }

    fn is_valid(&self, image: &Image) -> bool {
        let Credential::Password(hash, stored) = &self.credential else {
            return true;
        };
        let user = image.users.get(&self.user);
        let keys = user.and_then(|user| user.keys.get(hash));
        keys.is_some_and(|keys| keys.stored_key == *stored)
    }
}

/// The state of a multi-step SASL exchange.
enum Exchange {
    Scram(ScramHash, ServerExchange),
    /// The client was sent an invalid-token challenge, for this reason.
    TokenRejected(String),
    Kerberos(kerberos::ServerExchange),
}

enum SaslState {
    /// The listener does not use SASL.
    Disabled,
    /// SaslHandshake is expected.
    AwaitingHandshake,
    Authenticating {
        mechanism: Mechanism,
        exchange: Option<Exchange>,
        /// Tokens arrive without request headers (SaslHandshake v0).
        is_bare: bool,
        /// The current session, during re-authentication.
        renews: Option<Session>,
    },
    Authenticated(Session),
    Failed,
}

/// The server's response to one SASL token.
pub(crate) struct SaslStep {
    pub(crate) token: Vec<u8>,
    pub(crate) lifetime: Duration,
    /// Why authentication will fail after this response. The response itself does not give the reason.
    pub(crate) pending_failure: Option<String>,
}

impl SaslStep {
    fn challenge(token: Vec<u8>) -> SaslStep {
        SaslStep {
            token,
            lifetime: Duration::ZERO,
            pending_failure: None,
        }
    }
}

/// Why a SASL token was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SaslError {
    pub(crate) code: ErrorCode,
    pub(crate) message: String,
    /// An earlier step already returned this reason as its `pending_failure`.
    pub(crate) is_reported: bool,
    /// The user that the client claimed to be. An unknown name is left out, as it may be a password in the wrong field.
    pub(crate) user: Option<String>,
}

impl SaslError {
    fn new(code: ErrorCode, message: impl Into<String>) -> SaslError {
        SaslError {
            code,
            message: message.into(),
            is_reported: false,
            user: None,
        }
    }
}

/// The authentication state of one connection.
pub(crate) struct Authenticator {
    /// The listener does not use SASL. Immutable, so that its requests can skip all other checks.
    pub(crate) is_sasl_disabled: bool,
    state: RefCell<SaslState>,
    principal: RefCell<Arc<str>>,
    /// The metadata version at which the session's credential was last validated.
    valid_at: Cell<u64>,
}

/// The SASL settings of a listener.
pub(crate) struct SaslConfig<'a> {
    pub(crate) listener: &'a ListenerConfig,
    /// Held while a ticket is verified, so that a storm of logins leaves the shard's other blocking thread free.
    pub(crate) kerberos_turn: &'a rt::Semaphore,
}

impl SaslConfig<'_> {
    fn acceptor(&self) -> &Arc<Acceptor> {
        let acceptor = self.listener.kerberos.as_ref();
        acceptor.expect("a listener that enables GSSAPI has an acceptor")
    }

    /// Zero means that only a token or a ticket limits a session.
    fn lifetime_of(&self, mechanism: Mechanism) -> Duration {
        let mut lifetimes = self.listener.login_lifetimes.iter();
        let own = lifetimes.find(|(one, _)| *one == mechanism);
        own.map_or(Duration::ZERO, |(_, lifetime)| *lifetime)
    }

    async fn kerberos_step(
        &self,
        exchange: Option<Exchange>,
        token: &[u8],
    ) -> Result<ServerStep, KerberosError> {
        if let Some(Exchange::Kerberos(exchange)) = exchange {
            return exchange.step(token);
        }
        let _turn = self.kerberos_turn.acquire(1).await;
        let (acceptor, token) = (self.acceptor().clone(), token.to_vec());
        rt::blocking(move || acceptor.accept(&token)).await
    }
}

impl Authenticator {
    pub(crate) fn new(is_required: bool) -> Authenticator {
        let state = if is_required {
            SaslState::AwaitingHandshake
        } else {
            SaslState::Disabled
        };
        Authenticator {
            is_sasl_disabled: !is_required,
            state: RefCell::new(state),
            principal: RefCell::new(ANONYMOUS.into()),
            valid_at: Cell::new(0),
        }
    }

    /// Moves the state out, for a connection that moves to another shard.
    pub(crate) fn take(&self) -> Authenticator {
        Authenticator {
            is_sasl_disabled: self.is_sasl_disabled,
            state: RefCell::new(self.state.replace(SaslState::Failed)),
            principal: self.principal.clone(),
            valid_at: Cell::new(0),
        }
    }

    /// Sets the principal from the client's certificate. Ignored on a SASL listener.
    pub(crate) fn set_certificate_principal(&self, name: &str) {
        if matches!(*self.state.borrow(), SaslState::Disabled) {
            self.principal.replace(format!("User:{name}").into());
        }
    }

    pub(crate) fn principal(&self) -> Arc<str> {
        self.principal.borrow().clone()
    }

    /// The mechanism of the exchange in progress.
    pub(crate) fn mechanism(&self) -> Option<&'static str> {
        match &*self.state.borrow() {
            SaslState::Authenticating { mechanism, .. } => Some(mechanism.name()),
            SaslState::Disabled
            | SaslState::AwaitingHandshake
            | SaslState::Authenticated(_)
            | SaslState::Failed => None,
        }
    }

    /// Whether authentication failed, so that the connection must close.
    pub(crate) fn has_failed(&self) -> bool {
        !self.is_sasl_disabled && matches!(*self.state.borrow(), SaslState::Failed)
    }

    /// Whether authentication is complete or not required. Only then may the connection move to another shard.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_sasl_disabled
            || matches!(
                *self.state.borrow(),
                SaslState::Disabled | SaslState::Authenticated(_)
            )
    }

    /// Whether the next frame is a raw SASL token without a request header.
    pub(crate) fn expects_raw_token(&self) -> bool {
        !self.is_sasl_disabled
            && matches!(*self.state.borrow(), SaslState::Authenticating { is_bare, .. } if is_bare)
    }

    /// Whether a request with this API key is allowed in the current state.
    pub(crate) fn allows_api(&self, key: ApiKey, image: &Image) -> bool {
        let is_sasl_request = [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate].contains(&key);
        match &*self.state.borrow() {
            SaslState::Disabled => true,
            SaslState::AwaitingHandshake => is_sasl_request || key == ApiKey::ApiVersions,
            SaslState::Authenticating { .. } => is_sasl_request,
            SaslState::Authenticated(session) => {
                let is_unexpired = session.until.is_none_or(|until| rt::now() < until);
                if self.valid_at.replace(image.version) != image.version && !session.is_valid(image)
                {
                    self.valid_at.set(0);
                    return false;
                }
                is_unexpired || is_sasl_request
            }
            SaslState::Failed => false,
        }
    }

    /// False if the session's user was deleted or the password has changed.
    pub(crate) fn is_valid(&self, image: &Image) -> bool {
        match &*self.state.borrow() {
            SaslState::Authenticated(session) => session.is_valid(image),
            SaslState::Disabled
            | SaslState::AwaitingHandshake
            | SaslState::Authenticating { .. }
            | SaslState::Failed => true,
        }
    }

    /// Handles SaslHandshake, which selects the mechanism.
    pub(crate) fn handshake(
        &self,
        name: &str,
        is_bare: bool,
        config: &SaslConfig<'_>,
    ) -> ErrorCode {
        let mut state = self.state.borrow_mut();
        let renews = match &*state {
            SaslState::AwaitingHandshake => None,
            SaslState::Authenticated(session) if session.may_reauthenticate() => {
                Some(session.clone())
            }
            SaslState::Disabled
            | SaslState::Authenticating { .. }
            | SaslState::Authenticated(_)
            | SaslState::Failed => return ErrorCode::IllegalSaslState,
        };
        let mut enabled = config.listener.mechanisms.iter().copied();
        let Some(mechanism) = enabled.find(|mechanism| mechanism.name() == name) else {
            *state = SaslState::Failed;
            return ErrorCode::UnsupportedSaslMechanism;
        };
        if renews
            .as_ref()
            .is_some_and(|old| old.mechanism != mechanism)
        {
            *state = SaslState::Failed;
            return ErrorCode::SaslAuthenticationFailed;
        }
        *state = SaslState::Authenticating {
            mechanism,
            exchange: None,
            is_bare,
            renews,
        };
        ErrorCode::None
    }

    /// Evaluates the client's next SASL token.
    pub(crate) async fn step(
        &self,
        token: &[u8],
        image: &Image,
        config: &SaslConfig<'_>,
    ) -> Result<SaslStep, SaslError> {
        let before = self.state.replace(SaslState::Failed);
        let SaslState::Authenticating {
            mechanism,
            exchange,
            is_bare,
            renews,
        } = before
        else {
            self.state.replace(before);
            let why = "SaslAuthenticate requires a successful SaslHandshake first";
            return Err(SaslError::new(ErrorCode::IllegalSaslState, why));
        };
        let failure = |why: String| SaslError::new(ErrorCode::SaslAuthenticationFailed, why);
        let continue_with = |exchange| {
            self.state.replace(SaslState::Authenticating {
                mechanism,
                exchange: Some(exchange),
                is_bare,
                renews: renews.clone(),
            });
        };
        let mut lifetime = config.lifetime_of(mechanism);
        let (user, credential, token) = match (exchange, mechanism) {
            (Some(Exchange::Scram(hash, exchange)), _) => {
                let credential = Credential::Password(hash, exchange.stored_key());
                let user = exchange.known_user().map(str::to_owned);
                let (user, token) = exchange.finish(token).map_err(|why| SaslError {
                    user,
                    ..failure(why.to_string())
                })?;
                (user, credential, token)
            }
            (Some(Exchange::TokenRejected(why)), _) => {
                return Err(SaslError {
                    is_reported: token == ERROR_ACK,
                    ..failure(why)
                });
            }
            (exchange @ Some(Exchange::Kerberos(_)), _) | (exchange @ None, Mechanism::Gssapi) => {
                let step = config.kerberos_step(exchange, token).await;
                let rejection = |error: KerberosError| {
                    // SASL_AUTHENTICATION_FAILED is fatal for Java clients (KAFKA-7119).
                    let code = if error.is_transient {
                        ErrorCode::NetworkException
                    } else {
                        ErrorCode::SaslAuthenticationFailed
                    };
                    SaslError::new(code, format!("{error}. {}", error.todo))
                };
                match step.map_err(rejection)? {
                    ServerStep::Challenge(exchange, token) => {
                        continue_with(Exchange::Kerberos(exchange));
                        return Ok(SaslStep::challenge(token));
                    }
                    ServerStep::Authenticated(user, valid_for) => {
                        lifetime = limit_lifetime(lifetime, valid_for);
                        (user, Credential::Token, Vec::new())
                    }
                }
            }
            (None, Mechanism::Scram(hash)) => {
                let keys = |name: &str| image.users.get(name)?.keys.get(&hash).cloned();
                let begun = ServerExchange::begin(hash, token, &decoy_secret(image), keys);
                let (exchange, token) = begun.map_err(|why| failure(why.to_string()))?;
                continue_with(Exchange::Scram(hash, exchange));
                return Ok(SaslStep::challenge(token));
            }
            (None, Mechanism::Plain) => {
                let checked = check_plain(token, image, &config.listener.static_users).await;
                let (user, credential) = checked.map_err(|why| {
                    let claimed = token.split(|byte| *byte == 0).nth(1);
                    let claimed = claimed.and_then(|name| str::from_utf8(name).ok());
                    let is_known = |name: &&str| {
                        image.users.get(*name).is_some()
                            || config.listener.static_users.contains(name)
                    };
                    SaslError {
                        user: claimed.filter(is_known).map(str::to_owned),
                        ..failure(why)
                    }
                })?;
                (user, credential, Vec::new())
            }
            (None, Mechanism::OAuthBearer) => {
                let Some(tokens) = &config.listener.tokens else {
                    return Err(failure(
                        "no OAUTHBEARER token issuer is configured".to_string(),
                    ));
                };
                match tokens.check(token).await {
                    Ok(accepted) => {
                        lifetime = limit_lifetime(lifetime, accepted.lifetime);
                        (accepted.user, Credential::Token, Vec::new())
                    }
                    Err(OAuthError::Message(why)) => return Err(failure(why.to_string())),
                    Err(OAuthError::Token(why)) => {
                        continue_with(Exchange::TokenRejected(why.clone()));
                        return Ok(SaslStep {
                            pending_failure: Some(why),
                            ..SaslStep::challenge(INVALID_TOKEN.into())
                        });
                    }
                }
            }
        };
        if renews.is_some_and(|old| old.user != user) {
            return Err(failure(
                "the user cannot change during re-authentication".to_string(),
            ));
        }
        self.principal.replace(format!("User:{user}").into());
        self.valid_at.set(0);
        let now = rt::now();
        self.state.replace(SaslState::Authenticated(Session {
            mechanism,
            user,
            credential,
            since: now,
            until: (!lifetime.is_zero()).then_some(now + lifetime),
        }));
        Ok(SaslStep {
            lifetime,
            ..SaslStep::challenge(token)
        })
    }
}

/// A session never outlasts its token or ticket. A `configured` lifetime of zero sets no further limit.
fn limit_lifetime(configured: Duration, valid_for: Duration) -> Duration {
    if configured.is_zero() {
        valid_for
    } else {
        valid_for.min(configured)
    }
}

/// A secret that all nodes share and no client knows: a server key of the first user. It seeds the decoy keys of unknown users.
fn decoy_secret(image: &Image) -> Vec<u8> {
    let keys = image.users.values().flat_map(|user| user.keys.values());
    let first = keys.map(|keys| keys.server_key.0.clone()).next();
    first.unwrap_or_default()
}

/// Verifies a PLAIN message. Hashing the password takes milliseconds, so it runs off the shard.
async fn check_plain(
    token: &[u8],
    image: &Image,
    static_users: &StaticUsers,
) -> Result<(String, Credential), String> {
    let text = std::str::from_utf8(token).map_err(|_| "the user name or password is not UTF-8")?;
    let fields: Vec<&str> = text.split('\0').collect();
    let [authorization_id, user, password] = fields[..] else {
        return Err(
            "a PLAIN message must contain an authorization ID, a user name and a password"
                .to_string(),
        );
    };
    if user.is_empty() || password.is_empty() {
        return Err("the user name or the password is empty".to_string());
    }
    if !authorization_id.is_empty() && authorization_id != user {
        return Err("the authorization ID does not match the user name".to_string());
    }
    if static_users.authenticates(user, password) {
        return Ok((user.to_string(), Credential::Static));
    }
    let claim = Claim::new(&image.users, user, &decoy_secret(image));
    let password = password.to_string();
    let proof = rt::blocking(move || claim.proven_by(&password)).await;
    let (hash, stored) = proof.ok_or_else(|| scram::ScramError::Wrong.to_string())?;
    Ok((user.to_string(), Credential::Password(hash, stored)))
}
