//! [`Rejection`]: the error code and message of a rejected request, or of a rejected part of one.

use crate::advertised::{AdvertisedBrokers, AssignmentError};
use crate::errors;
use crate::quotas::QuotaExceeded;
use millrace_meta::{MetaError, names};
use millrace_wire::{ErrorCode, Str};

/// The name of the metadata's log to clients. It is no topic, but its name is a valid one.
pub(crate) const METADATA_TOPIC: &str = "__cluster_metadata";
/// Kafka's text for a topic or partition that does not exist.
pub(crate) const UNKNOWN_TOPIC: &str = "This server does not host this topic-partition.";

/// Kafka's messages for authorization failures.
pub(crate) const TOPIC_DENIED: &str = "Topic authorization failed.";
pub(crate) const GROUP_DENIED: &str = "Group authorization failed.";
pub(crate) const TRANSACTIONAL_ID_DENIED: &str = "Transactional Id authorization failed.";
pub(crate) const CLUSTER_DENIED: &str = "Cluster authorization failed.";
/// Kafka's text for a group whose members are assigned topics that the client may not describe.
pub(crate) const GROUP_TOPIC_DENIED: &str =
    "The group has described topic(s) that the client is not authorized to describe.";

const NO_CONTROLLER: &str = "No controller confirmed the change in time; it may still take effect. If this persists, a majority of the \
     metadata quorum is unreachable: see `millrace cluster status`.";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub(crate) code: ErrorCode,
    pub(crate) message: String,
}

impl Rejection {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Rejection {
        Rejection {
            code,
            message: message.into(),
        }
    }

    /// Explains a rejected replication factor: clients may see more brokers than there are nodes.
    pub(crate) fn with_hint(mut self, advertised: &AdvertisedBrokers<'_>) -> Rejection {
        if self.code == ErrorCode::InvalidReplicationFactor
            && let Some(hint) = advertised.hint_one_replica()
        {
            self.message = format!("{} {hint}", self.message);
        }
        self
    }

    /// Why no topic has this name.
    pub(crate) fn missing_topic(name: &str) -> Rejection {
        match names::topic_name_problem(name) {
            Some(problem) if name != METADATA_TOPIC => {
                Rejection::new(ErrorCode::InvalidTopicException, problem)
            }
            Some(_) | None => Rejection::unknown_topic(),
        }
    }

    pub(crate) fn unknown_topic() -> Rejection {
        Rejection::new(ErrorCode::UnknownTopicOrPartition, UNKNOWN_TOPIC)
    }

    /// The client is not authorized for the topic.
    pub(crate) fn topic_denied() -> Rejection {
        Rejection::new(ErrorCode::TopicAuthorizationFailed, TOPIC_DENIED)
    }

    /// The client is not authorized for the group.
    pub(crate) fn group_denied() -> Rejection {
        Rejection::new(ErrorCode::GroupAuthorizationFailed, GROUP_DENIED)
    }

    /// The client is not authorized for the transactional id.
    pub(crate) fn transactional_id_denied() -> Rejection {
        let code = ErrorCode::TransactionalIdAuthorizationFailed;
        Rejection::new(code, TRANSACTIONAL_ID_DENIED)
    }

    /// The client is not authorized for the cluster.
    pub(crate) fn cluster_denied() -> Rejection {
        Rejection::new(ErrorCode::ClusterAuthorizationFailed, CLUSTER_DENIED)
    }
}

/// The error code and message of a response, which has no error unless there is a rejection.
pub(crate) fn error_fields(rejection: Option<Rejection>) -> (i16, Option<Str>) {
    match rejection {
        None => (ErrorCode::None.code(), None),
        Some(rejection) => (rejection.code.code(), Some(rejection.message.into())),
    }
}

impl From<AssignmentError> for Rejection {
    fn from(rejected: AssignmentError) -> Rejection {
        Rejection::new(ErrorCode::InvalidReplicaAssignment, rejected.to_string())
    }
}

impl From<QuotaExceeded> for Rejection {
    fn from(exceeded: QuotaExceeded) -> Rejection {
        Rejection::new(ErrorCode::ThrottlingQuotaExceeded, exceeded.to_string())
    }
}

impl From<MetaError> for Rejection {
    fn from(error: MetaError) -> Rejection {
        let message = match error {
            MetaError::NotLeader => NO_CONTROLLER.to_owned(),
            _ => error.to_string(),
        };
        Rejection::new(errors::meta(&error), message)
    }
}
