//! The errors of the Kafka client, and which of them are retriable.

use crate::dial::ActionableError;
use millrace_plumbing::host_port::HostPort;
use millrace_wire::error_code::describe;
use millrace_wire::{ErrorCode, WireError};
use std::time::Duration;
use std::{fmt, io};

/// An error of the Kafka client.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("cannot connect to {at}: {source}")]
    Connect { at: HostPort, source: io::Error },
    #[error("{0}")]
    Io(IoFailure),
    /// The TLS handshake or authentication failed. Not retriable.
    #[error("cannot use {at}: {trouble}")]
    Handshake {
        at: HostPort,
        trouble: ActionableError,
    },
    #[error("{at} sent a response that is not valid Kafka protocol: {source}")]
    Protocol { at: HostPort, source: WireError },
    #[error("cannot encode the request: {0}")]
    Encode(WireError),
    #[error("{at} does not support {api}")]
    UnsupportedApi { at: HostPort, api: &'static str },
    #[error("{at} supports only versions {theirs:?} of {api}, but this client supports {ours:?}")]
    UnsupportedVersion {
        at: HostPort,
        api: &'static str,
        theirs: (i16, i16),
        ours: (i16, i16),
    },
    #[error("{what}: {}{}", describe(*code), message.as_deref().map_or(String::new(), |m| format!(" ({m})")))]
    Broker {
        what: String,
        code: i16,
        message: Option<String>,
    },
    /// The broker has rejected a batch for its size.
    #[error("{rejection}")]
    TooLarge {
        rejection: Box<ClientError>,
        topic: String,
        batch_bytes: usize,
        /// The topic config that corresponds to the error code.
        config: &'static str,
        /// The value of `config`, if the client may describe it.
        limit: Option<usize>,
    },
    #[error(
        "cannot use {at}: the broker cannot reach a majority of the metadata quorum{}",
        no_quorum_detail(last_error)
    )]
    NoQuorum {
        at: HostPort,
        last_error: Box<ClientError>,
    },
    #[error("{0}")]
    Batch(String),
    #[error("{0} has no leader")]
    NoLeader(String),
}

fn no_quorum_detail(last_error: &ClientError) -> String {
    match last_error.code() {
        Some(ErrorCode::NotController) => ", so nothing can be changed".to_string(),
        _ => format!(" ({last_error})"),
    }
}

/// The operation during which a connection failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoPhase {
    /// The TLS handshake or SASL authentication.
    Handshake,
    Send {
        timeout: Duration,
    },
    Receive {
        timeout: Duration,
    },
}

/// An I/O error on an established connection.
#[derive(Debug)]
pub struct IoFailure {
    pub at: HostPort,
    pub source: io::Error,
    pub phase: IoPhase,
    /// Whether the broker closed an unauthenticated connection before serving any request but ApiVersions, as a SASL
    /// listener does.
    pub may_require_sasl: bool,
    pub uses_tls: bool,
}

impl IoFailure {
    /// The TLS error, if any. With TLS 1.3, a rejected client certificate only surfaces after the handshake.
    pub fn tls_error(&self) -> Option<ActionableError> {
        ActionableError::of(&self.source).filter(|_| self.phase != IoPhase::Handshake)
    }
}

impl fmt::Display for IoFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(trouble) = self.tls_error() {
            return write!(f, "cannot use {}: {trouble}", self.at);
        }
        write!(f, "the connection to {} failed: ", self.at)?;
        match (self.phase, self.source.kind()) {
            (
                IoPhase::Send { timeout } | IoPhase::Receive { timeout },
                io::ErrorKind::WouldBlock,
            ) => {
                write!(f, "no response within {:.0} s", timeout.as_secs_f64())
            }
            (IoPhase::Send { .. } | IoPhase::Receive { .. }, io::ErrorKind::UnexpectedEof) => {
                f.write_str("closed by the broker")
            }
            _ => write!(f, "{}", self.source),
        }
    }
}

impl ClientError {
    /// An error code from a broker. `what` names the affected resource.
    pub fn broker(what: impl Into<String>, code: i16, message: Option<&str>) -> ClientError {
        let message = message.filter(|m| !m.is_empty()).map(str::to_string);
        ClientError::Broker {
            what: what.into(),
            code,
            message,
        }
    }

    /// Converts an error code to a result.
    pub fn check(
        what: impl FnOnce() -> String,
        code: i16,
        message: Option<&str>,
    ) -> Result<(), ClientError> {
        (code == ErrorCode::None.code()).ok_or_else(|| ClientError::broker(what(), code, message))
    }

    /// Whether the same request may succeed later, possibly on another broker.
    pub fn is_retriable(&self) -> bool {
        match self {
            ClientError::Connect { .. } | ClientError::NoLeader(_) => true,
            ClientError::Io(failure) => failure.tls_error().is_none(),
            ClientError::Broker { code, .. } => is_retriable(*code),
            ClientError::Handshake { .. }
            | ClientError::Protocol { .. }
            | ClientError::Encode(_)
            | ClientError::UnsupportedApi { .. }
            | ClientError::UnsupportedVersion { .. }
            | ClientError::TooLarge { .. }
            | ClientError::NoQuorum { .. }
            | ClientError::Batch(_) => false,
        }
    }

    /// The broker's error code, if any.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Broker { code, .. } => ErrorCode::from_code(*code),
            ClientError::TooLarge { rejection, .. } => rejection.code(),
            _ => None,
        }
    }
}

/// Whether Kafka's own clients retry this error code.
pub fn is_retriable(code: i16) -> bool {
    use ErrorCode as E;
    let Some(code) = ErrorCode::from_code(code) else {
        return false;
    };
    matches!(
        code,
        E::CorruptMessage
            | E::UnknownTopicOrPartition
            | E::LeaderNotAvailable
            | E::NotLeaderOrFollower
            | E::RequestTimedOut
            | E::ReplicaNotAvailable
            | E::NetworkException
            | E::CoordinatorLoadInProgress
            | E::CoordinatorNotAvailable
            | E::NotCoordinator
            | E::NotEnoughReplicas
            | E::NotEnoughReplicasAfterAppend
            | E::NotController
            | E::KafkaStorageError
            | E::FetchSessionIdNotFound
            | E::InvalidFetchSessionEpoch
            | E::ListenerNotFound
            | E::FencedLeaderEpoch
            | E::UnknownLeaderEpoch
            | E::OffsetNotAvailable
            | E::PreferredLeaderNotAvailable
            | E::EligibleLeadersNotAvailable
            | E::ElectionNotNeeded
            | E::ThrottlingQuotaExceeded
            | E::UnknownTopicId
            | E::InconsistentTopicId
            | E::ConcurrentTransactions
    )
}
