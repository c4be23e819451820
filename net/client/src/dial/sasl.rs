//! Client-side SASL: the handshake, the token exchange and re-authentication.
//!
//! With SCRAM the password is never sent, and the broker's server signature is verified.

use super::tokens::TokenSource;
use super::{ActionableError, DialError, Stream};
use bytes::Bytes;
use millrace_security::kerberos::{self, Initiator, KerberosError};
use millrace_security::mechanism::Mechanism;
use millrace_security::oauth::message;
use millrace_security::scram::ClientExchange;
use millrace_wire::api_versions::{ApiVersion, ApiVersionsRequest};
use millrace_wire::error_code::describe;
use millrace_wire::frame::{self, SIZE_PREFIX_BYTES};
use millrace_wire::sasl_authenticate::SaslAuthenticateRequest;
use millrace_wire::sasl_handshake::SaslHandshakeRequest;
use millrace_wire::{ApiKey, ErrorCode, Hidden, Request, Str, WireError};
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::time::{Duration, Instant};

/// Responses here only hold API versions, mechanisms or tokens.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const CLIENT_ID: &str = "millrace";
/// With this version, tokens are wrapped in SaslAuthenticate requests, and errors have a message.
const HANDSHAKE_VERSION: i16 = 1;
const AUTHENTICATE_VERSION_MAX: i16 = 2;
/// Percent of a session after which it is renewed, as Kafka's own client does it.
const RENEW_PERCENT: u32 = 85;

/// The SASL mechanism, user and secret.
pub(super) struct Credentials {
    pub(super) mechanism: Mechanism,
    pub(super) user: String,
    pub(super) secret: Secret,
}

/// The secret that authenticates the user.
pub(super) enum Secret {
    Password(String),
    /// Only for OAUTHBEARER.
    Token(TokenSource),
    /// Only for GSSAPI.
    Kerberos(Initiator),
}

/// What one authentication sends.
pub(super) enum Proof {
    /// A password or a token.
    Text(Mechanism, String),
    Ticket(kerberos::ClientExchange, Vec<u8>),
}

impl From<KerberosError> for ActionableError {
    fn from(error: KerberosError) -> ActionableError {
        ActionableError::new(error.what, error.todo)
    }
}

impl Credentials {
    pub(super) fn from_token_source(source: TokenSource) -> Credentials {
        Credentials {
            mechanism: Mechanism::OAuthBearer,
            user: source.owner(),
            secret: Secret::Token(source),
        }
    }

    pub(super) fn from_initiator(initiator: Initiator) -> Credentials {
        Credentials {
            mechanism: Mechanism::Gssapi,
            user: initiator.owner().to_owned(),
            secret: Secret::Kerberos(initiator),
        }
    }

    /// The password, a current token, or a ticket for `host`. Call it before connecting: brokers limit the time to authenticate.
    pub(super) fn proof(&self, host: &str) -> Result<Proof, DialError> {
        let proof = match &self.secret {
            Secret::Kerberos(initiator) => {
                let begun = initiator.begin(host).map_err(ActionableError::from);
                begun.map(|(exchange, token)| Proof::Ticket(exchange, token))
            }
            Secret::Password(password) => Ok(Proof::Text(self.mechanism, password.clone())),
            Secret::Token(source) => source
                .token()
                .map(|token| Proof::Text(self.mechanism, token)),
        };
        proof.map_err(DialError::Refused)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} via {}", self.user, self.mechanism.name())
    }
}

/// An authenticated SASL session.
#[derive(Clone, Copy)]
pub(super) struct Session {
    /// The version of SaslAuthenticate.
    version: i16,
    pub(super) renew_at: Option<Instant>,
}

impl Session {
    pub(super) fn needs_reauthentication(self) -> bool {
        self.renew_at.is_some_and(|at| at <= Instant::now())
    }
}

/// Authenticates a new connection.
pub(super) fn authenticate(
    stream: &mut Stream,
    who: &Credentials,
    proof: Proof,
) -> Result<Session, DialError> {
    let mut talk = SaslClient {
        stream,
        correlation_id: 0,
    };
    let version = talk.negotiate_version()?;
    talk.authenticate(who, proof, version)
}

/// Re-authenticates with the same version, since an expired session allows no other request, not even ApiVersions.
pub(super) fn reauthenticate(
    stream: &mut Stream,
    who: &Credentials,
    session: Session,
) -> Result<Session, DialError> {
    let proof = who.proof(&stream.host)?;
    let mut talk = SaslClient {
        stream,
        correlation_id: 0,
    };
    talk.authenticate(who, proof, session.version)
}

fn rejected(what: impl Into<String>, todo: impl Into<String>) -> DialError {
    DialError::Refused(ActionableError::new(what, todo))
}

/// Sends the requests of a SASL exchange, one at a time.
struct SaslClient<'a> {
    stream: &'a mut Stream,
    correlation_id: i32,
}

impl SaslClient<'_> {
    fn negotiate_version(&mut self) -> Result<i16, DialError> {
        let reply = self.round_trip(&ApiVersionsRequest::default(), 0)?;
        let decoded = frame::decode_api_versions(reply, self.correlation_id, 0);
        let (answer, _) = decoded.map_err(not_kafka)?;
        let row_of = |key: ApiKey| {
            let is_it = |row: &&ApiVersion| row.api_key == key.code();
            answer.api_keys.iter().find(is_it)
        };
        let newest = row_of(ApiKey::SaslHandshake)
            .filter(|row| row.max_version >= HANDSHAKE_VERSION)
            .and(row_of(ApiKey::SaslAuthenticate))
            .map(|row| row.max_version.min(AUTHENTICATE_VERSION_MAX));
        newest.ok_or_else(|| {
            rejected(
                "the broker does not support SASL authentication",
                "Omit the user, or use a broker compatible with Apache Kafka 2.1 or newer.",
            )
        })
    }

    fn authenticate(
        &mut self,
        who: &Credentials,
        proof: Proof,
        version: i16,
    ) -> Result<Session, DialError> {
        self.handshake(who.mechanism)?;
        let lifetime_ms = match proof {
            Proof::Ticket(mut exchange, mut token) => loop {
                let (challenge, _) = self.send_token(who, token, version)?;
                let is_last;
                (token, is_last) = exchange
                    .step(&challenge)
                    .map_err(|error| DialError::Refused(error.into()))?;
                if is_last {
                    break self.send_token(who, token, version)?.1;
                }
            },
            Proof::Text(Mechanism::Scram(hash), secret) => {
                let (exchange, first) = ClientExchange::begin(hash, &who.user, &secret);
                let (challenge, _) = self.send_token(who, first, version)?;
                let (proof, expected) = exchange.prove(&challenge).map_err(|_| {
                    rejected(
                        "the broker sent an invalid SCRAM response",
                        "Check that the address belongs to a Kafka broker.",
                    )
                })?;
                let (own, lifetime_ms) = self.send_token(who, proof, version)?;
                if own != expected {
                    return Err(rejected(
                        format!(
                            "the broker accepted {} but sent an invalid SCRAM server signature",
                            who.user
                        ),
                        "The broker may be an impostor: check the address, and use TLS.",
                    ));
                }
                lifetime_ms
            }
            Proof::Text(Mechanism::Gssapi, _) => unreachable!("only an initiator selects GSSAPI"),
            Proof::Text(Mechanism::Plain, secret) => {
                let token = format!("\0{}\0{secret}", who.user);
                self.send_token(who, token.into_bytes(), version)?.1
            }
            Proof::Text(Mechanism::OAuthBearer, secret) => {
                let (trouble, lifetime_ms) =
                    self.send_token(who, message::write(&secret), version)?;
                if !trouble.is_empty() {
                    // The reason comes now, as an error.
                    self.send_token(who, message::ERROR_ACK.to_vec(), version)?;
                    return Err(rejected(
                        format!("authentication failed for {}", who.user),
                        "See the broker's log for the cause.",
                    ));
                }
                lifetime_ms
            }
        };
        let lifetime = Duration::from_millis(u64::try_from(lifetime_ms).unwrap_or(0));
        let renew_at = (!lifetime.is_zero())
            .then(|| Instant::now().checked_add(lifetime / 100 * RENEW_PERCENT))
            .flatten();
        Ok(Session { version, renew_at })
    }

    fn handshake(&mut self, mechanism: Mechanism) -> Result<(), DialError> {
        let request = SaslHandshakeRequest {
            mechanism: Str::from_static(mechanism.name()),
        };
        let answer = self.call(&request, HANDSHAKE_VERSION)?;
        if answer.error_code == ErrorCode::None.code() {
            return Ok(());
        }
        if answer.error_code == ErrorCode::IllegalSaslState.code() {
            return Err(rejected(
                "SASL is not enabled on this listener",
                "Omit the user, or connect to a SASL listener.",
            ));
        }
        let offered: Vec<&str> = answer.mechanisms.iter().map(Str::as_str).collect();
        if offered.is_empty() {
            let why = describe(answer.error_code);
            return Err(rejected(
                format!(
                    "the broker rejected SASL mechanism {}: {why}",
                    mechanism.name()
                ),
                "See the broker's log for the cause.",
            ));
        }
        Err(rejected(
            format!(
                "SASL mechanism {} is not enabled on the broker; enabled mechanisms: {}",
                mechanism.name(),
                offered.join(", ")
            ),
            "Set sasl.mechanism to one of these in a --command-config file.",
        ))
    }

    /// Sends a token. Returns the broker's token and the session lifetime in milliseconds.
    fn send_token(
        &mut self,
        who: &Credentials,
        token: Vec<u8>,
        version: i16,
    ) -> Result<(Bytes, i64), DialError> {
        let request = SaslAuthenticateRequest {
            auth_bytes: Hidden(Bytes::from(token)),
        };
        let answer = self.call(&request, version)?;
        if answer.error_code == ErrorCode::None.code() {
            return Ok((answer.auth_bytes.0, answer.session_lifetime_ms));
        }
        let why = answer.error_message.filter(|text| !text.is_empty());
        let why = why.map_or_else(
            || describe(answer.error_code).to_string(),
            |w| w.to_string(),
        );
        let todo = match who.secret {
            Secret::Password(_) => "Check the user name and password.",
            Secret::Kerberos(_) => "`millrace check` on the broker tries its keytab and its clock.",
            Secret::Token(_) => {
                "Check the token against the broker's sasl.oauthbearer.expected.issuer and .audience."
            }
        };
        Err(rejected(
            format!("authentication failed for {}: {why}", who.user),
            todo,
        ))
    }

    fn call<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, DialError> {
        let reply = self.round_trip(request, version)?;
        frame::decode_response::<R>(reply, self.correlation_id, version).map_err(not_kafka)
    }

    fn round_trip<R: Request>(&mut self, request: &R, version: i16) -> Result<Bytes, DialError> {
        self.correlation_id += 1;
        let client_id = Some(Str::from_static(CLIENT_ID));
        let bytes = frame::encode_request(self.correlation_id, client_id, request, version);
        let bytes = bytes.map_err(|error| {
            let what = format!("cannot encode the SASL request: {error}");
            rejected(what, "Check the user name and password.")
        })?;
        self.stream.write_all(&bytes).map_err(lost)?;
        self.stream.flush().map_err(lost)?;
        let mut prefix = [0; SIZE_PREFIX_BYTES];
        self.stream.read_exact(&mut prefix).map_err(lost)?;
        let size = frame::peek_size(&prefix, RESPONSE_BYTES_MAX).map_err(not_kafka)?;
        let mut reply = vec![0; size.expect("the prefix is complete")];
        self.stream.read_exact(&mut reply).map_err(lost)?;
        Ok(Bytes::from(reply))
    }
}

fn lost(error: io::Error) -> DialError {
    if let Some(trouble) = ActionableError::of(&error) {
        return DialError::Refused(trouble);
    }
    let why = match error.kind() {
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
            "the broker closed the connection during authentication; if the listener uses TLS, add --tls"
        }
        ErrorKind::WouldBlock | ErrorKind::TimedOut => "authentication timed out",
        _ => return DialError::Lost(error),
    };
    DialError::Lost(io::Error::new(error.kind(), why))
}

fn not_kafka(error: WireError) -> DialError {
    rejected(
        format!("the response is not valid Kafka protocol: {error}"),
        "Check the address. A TLS listener needs --tls, or security.protocol=SASL_SSL.",
    )
}
