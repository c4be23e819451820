//! Owns the ways a client call can fail, which of them are worth another try, and advice for people.
//! Does not know which call failed beyond the words it is given.
//! Invariant: an error code of the broker is never swallowed: it is retried within bounds or told.

use crate::failure::Failure;
use crate::units::HostPort;
use millrace_net::dial::Trouble;
use millrace_net::wire::error_code::describe;
use millrace_net::wire::{ErrorCode, WireError};
use std::io;

/// Why a call to a broker failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("cannot connect to {at}: {source}")]
    Connect { at: HostPort, source: io::Error },
    #[error("the connection to {at} failed: {source}")]
    Io {
        at: HostPort,
        source: io::Error,
        todo: &'static str,
    },
    /// TLS or the login; another try would end the same.
    #[error("cannot use {at}: {trouble}")]
    Refused { at: HostPort, trouble: Trouble },
    #[error("{at} sent a response that is not valid Kafka protocol: {source}")]
    Protocol { at: HostPort, source: WireError },
    #[error("cannot encode the request: {0}")]
    Encode(WireError),
    #[error("{at} does not support {api}")]
    NoApi { at: HostPort, api: &'static str },
    #[error("{at} supports only versions {theirs:?} of {api}, but this client supports {ours:?}")]
    NoVersion {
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
        todo: String,
    },
    #[error("{0}")]
    Batch(String),
    #[error("{0} has no leader")]
    NoLeader(String),
}

impl ClientError {
    /// A Kafka error code; `what` says what it happened to.
    pub fn broker(what: impl Into<String>, code: i16, message: Option<&str>) -> ClientError {
        let message = message.filter(|m| !m.is_empty()).map(str::to_string);
        ClientError::Broker {
            what: what.into(),
            code,
            message,
        }
    }

    /// Ok for code 0.
    pub fn check(
        what: impl FnOnce() -> String,
        code: i16,
        message: Option<&str>,
    ) -> Result<(), ClientError> {
        if code == ErrorCode::None.code() {
            Ok(())
        } else {
            Err(ClientError::broker(what(), code, message))
        }
    }

    /// Whether the same call may succeed a little later, perhaps at another broker.
    pub fn is_retriable(&self) -> bool {
        match self {
            ClientError::Connect { .. } | ClientError::Io { .. } | ClientError::NoLeader(_) => true,
            ClientError::Broker { code, .. } => is_retriable(*code),
            ClientError::Refused { .. }
            | ClientError::Protocol { .. }
            | ClientError::Encode(_)
            | ClientError::NoApi { .. }
            | ClientError::NoVersion { .. }
            | ClientError::TooLarge { .. }
            | ClientError::Batch(_) => false,
        }
    }

    /// The code the broker gave, where it gave one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Broker { code, .. } => ErrorCode::from_code(*code),
            ClientError::TooLarge { rejection, .. } => rejection.code(),
            _ => None,
        }
    }
}

/// Codes that Kafka's own clients retry.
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

/// What a person can do about it, where that is known.
fn advice(error: &ClientError) -> Option<&str> {
    use ErrorCode as E;
    match error {
        ClientError::Connect { .. } => {
            Some("The bootstrap connection worked, but clients then use the addresses that brokers advertise. If this broker is running, set its --advertise (advertised.listeners) to an address that is reachable from here.")
        }
        ClientError::Io { todo, .. } => Some(todo),
        ClientError::Refused { trouble, .. } => Some(&trouble.todo),
        ClientError::Protocol { .. } => {
            Some("Check that this is a Kafka listener. If it uses TLS, add --tls or --tls-ca FILE.")
        }
        ClientError::NoApi { .. } | ClientError::NoVersion { .. } => {
            Some("Use a broker compatible with Apache Kafka 2.1 or newer.")
        }
        ClientError::NoLeader(_) => Some("Try again later; `millrace topic describe` shows the partitions."),
        ClientError::Encode(_) | ClientError::Batch(_) => None,
        ClientError::TooLarge { todo, .. } => Some(todo),
        ClientError::Broker { code, .. } => match ErrorCode::from_code(*code)? {
            E::UnknownTopicOrPartition | E::UnknownTopicId => {
                Some("`millrace topic list` shows the topics; `millrace topic create` creates one.")
            }
            E::TopicAlreadyExists => Some("Choose another name, or change the existing topic with `millrace topic \
                alter`."),
            E::InvalidReplicationFactor => Some("The replication factor is larger than the number of available brokers."),
            E::InvalidPartitions => Some(
                "A topic has at least one partition, and the partition count can only increase, up to the limit.",
            ),
            E::InvalidTopicException => {
                Some("A topic name has up to 249 letters, digits, dots, dashes and underscores.")
            }
            E::NotEnoughReplicas | E::NotEnoughReplicasAfterAppend => {
                Some("The ISR is smaller than min.insync.replicas; `millrace cluster status` shows the \
                    under-replicated partitions.")
            }
            E::KafkaStorageError => Some("The broker's disk has failed or is full; check its log."),
            E::UnsupportedCompressionType => Some("Use another --compression."),
            E::TopicAuthorizationFailed
            | E::GroupAuthorizationFailed
            | E::ClusterAuthorizationFailed
            | E::TransactionalIdAuthorizationFailed => {
                Some("This user is not authorized. Authenticate as another with --user NAME, or have a superuser run `millrace acl add`.")
            }
            E::SecurityDisabled => Some(
                "Authorization is off. To enable it, restart the brokers with a SASL listener and a superuser:\n    \
                 --listen SASL_SSL://HOST:PORT --tls-cert FILE --tls-key FILE --first-user admin --first-password-file FILE\n  \
                 If there are users already, or clients have certificates, name the superuser instead:\n    \
                 --set super.users=User:NAME --set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            ),
            E::ResourceNotFound => Some("`millrace user list` shows the users."),
            E::GroupIdNotFound => Some("`millrace group list` shows the groups."),
            E::InvalidGroupId => Some("A group name must not be empty."),
            // What a member that is none is told: this client never joins a group, so that others are in it.
            E::NonEmptyGroup | E::UnknownMemberId | E::RebalanceInProgress | E::IllegalGeneration => Some(
                "The group has active members: stop them first; `millrace group describe GROUP --members` shows them.",
            ),
            E::GroupSubscribedToTopic => Some(
                "Members of the group are still subscribed to that topic; `millrace group describe GROUP --members` \
                 shows them.",
            ),
            E::CoordinatorLoadInProgress | E::CoordinatorNotAvailable | E::NotCoordinator => {
                Some("The coordinator is loading or moving; retry shortly. If this persists, check `limits` in the \
                    broker's /health: its memory for new groups or producers may be full.")
            }
            _ => None,
        },
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        let failure = Failure::new(error.to_string());
        match advice(&error) {
            Some(todo) => failure.todo(todo),
            None => failure,
        }
    }
}
