//! Converts the Kafka client's errors to failures, with advice in terms of the CLI's commands and flags.

use crate::failure::Failure;
use millrace_client::error::{ClientError, IoFailure};
use millrace_types::limits::BATCH_BYTES_MAX;
use millrace_wire::ErrorCode;

const CLOSED: &str = "The broker closed the connection or is not responding; check its log. A change that was requested may still take effect.";
const CLOSED_EARLY: &str = "If the listener requires SASL, add --user NAME and --password-file FILE; if it uses TLS, \
    add --tls. Otherwise check the broker's log.";
const CLOSED_EARLY_WITH_TLS: &str = "If the listener requires SASL, add --user NAME and --password-file FILE. Otherwise check the broker's log.";
/// Kafka's text. Its error code is that of any invalid config.
const TIERING_DISABLED: &str = "Tiered Storage functionality is disabled in the broker";

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        let failure = Failure::new(error.to_string());
        match advice(&error) {
            Some(todo) => failure.with_advice(todo),
            None => failure,
        }
    }
}

/// Whether a mirror topic has rejected the request. The message then has the remedy, and the error code would mislead.
fn concerns_mirror(error: &ClientError) -> bool {
    matches!(error, ClientError::Broker { message: Some(message), .. } if message.contains("`millrace mirror promote`"))
}

fn advice(error: &ClientError) -> Option<String> {
    let advice = match error {
        ClientError::Connect { .. } => Some(
            "The bootstrap connection worked, but clients then use the addresses that brokers advertise. If this broker is running, set its --advertise (advertised.listeners) to an address that is reachable from here.",
        ),
        ClientError::Io(failure) => return Some(io_advice(failure)),
        ClientError::Handshake { trouble, .. } => Some(trouble.todo.as_str()),
        ClientError::Protocol { .. } => {
            Some("Check that this is a Kafka listener. If it uses TLS, add --tls or --tls-ca FILE.")
        }
        ClientError::UnsupportedApi { .. } | ClientError::UnsupportedVersion { .. } => {
            Some("Use a broker compatible with Apache Kafka 2.1 or newer.")
        }
        ClientError::NoLeader(_) => {
            Some("Try again later; `millrace topic describe` shows the partitions.")
        }
        ClientError::Encode(_) | ClientError::Batch(_) => None,
        ClientError::TooLarge {
            topic,
            config,
            limit,
            batch_bytes,
            ..
        } => {
            return Some(size_advice(topic, config, *limit, *batch_bytes));
        }
        ClientError::NoQuorum { at, .. } => {
            return Some(format!(
                "`millrace cluster status -b {at}` shows the offline nodes. Start them, then check whether the command has taken effect."
            ));
        }
        ClientError::Broker {
            message: Some(message),
            ..
        } if message.contains(TIERING_DISABLED) => Some(
            "Start every node with --tier-url s3://BUCKET or gs://BUCKET, or file:///PATH for a trial. If they have it, \
             `millrace tier status` shows why the bucket is not in use.",
        ),
        ClientError::Broker { .. } if concerns_mirror(error) => None,
        ClientError::Broker { code, .. } => code_advice(ErrorCode::from_code(*code)?),
    };
    advice.map(str::to_string)
}

fn io_advice(failure: &IoFailure) -> String {
    if let Some(trouble) = failure.tls_error() {
        return trouble.todo;
    }
    let advice = match (failure.may_require_sasl, failure.uses_tls) {
        (true, false) => CLOSED_EARLY,
        (true, true) => CLOSED_EARLY_WITH_TLS,
        (false, _) => CLOSED,
    };
    advice.to_string()
}

fn code_advice(code: ErrorCode) -> Option<&'static str> {
    use ErrorCode as E;
    match code {
        E::UnknownTopicOrPartition | E::UnknownTopicId => {
            Some("`millrace topic list` shows the topics; `millrace topic create` creates one.")
        }
        E::TopicAlreadyExists => Some(
            "Choose another name, or change the existing topic with `millrace topic \
            alter`.",
        ),
        E::InvalidReplicationFactor => {
            Some("The replication factor is larger than the number of available brokers.")
        }
        E::InvalidPartitions => Some(
            "A topic has at least one partition, and the partition count can only increase, up to the limit.",
        ),
        E::InvalidTopicException => Some(
            "A topic name has up to 249 letters, digits, dots, dashes and underscores. Clients cannot produce to internal topics.",
        ),
        E::NotEnoughReplicas | E::NotEnoughReplicasAfterAppend => Some(
            "The ISR is smaller than min.insync.replicas; `millrace cluster status` shows the \
                under-replicated partitions.",
        ),
        E::KafkaStorageError => Some(
            "The broker's disk has failed or is full, or a segment or an object in its bucket is corrupt or missing; check its log.",
        ),
        E::UnsupportedCompressionType => Some("Use another --compression."),
        E::TopicAuthorizationFailed
        | E::GroupAuthorizationFailed
        | E::ClusterAuthorizationFailed
        | E::TransactionalIdAuthorizationFailed => Some(
            "This user is not authorized. Authenticate as another with --user NAME, or have a superuser run `millrace acl add`.",
        ),
        E::SecurityDisabled => Some(
            "Authorization is off. To enable it, create the first user with `millrace user add NAME`: that user is the superuser, and \
             running clients keep their access.\n  \
             To require passwords too, or if there are users already, restart the brokers with:\n    \
             --listen SASL_SSL://HOST:PORT --tls-cert FILE --tls-key FILE --first-user admin --first-password-file FILE\n  \
             Run `millrace cluster upgrade` first, and remove an empty authorizer.class.name.",
        ),
        E::ResourceNotFound => Some("`millrace user list` shows the users."),
        E::GroupIdNotFound => Some("`millrace group list` shows the groups."),
        E::InvalidGroupId => Some("A group name must not be empty."),
        // `consume --group` handles these codes itself. Elsewhere they mean that the group has other members.
        E::NonEmptyGroup | E::UnknownMemberId | E::RebalanceInProgress | E::IllegalGeneration => {
            Some(
                "The group has active members: stop them first; `millrace group describe GROUP --members` shows them.",
            )
        }
        E::GroupSubscribedToTopic => Some(
            "Members of the group are still subscribed to that topic; `millrace group describe GROUP --members` \
             shows them.",
        ),
        E::CoordinatorLoadInProgress | E::CoordinatorNotAvailable | E::NotCoordinator => Some(
            "The coordinator is loading or moving; retry shortly. If this persists, check `limits` in the \
                broker's /health: its memory for new groups or producers may be full.",
        ),
        _ => None,
    }
}

fn size_advice(topic: &str, setting: &str, limit: Option<usize>, batch_bytes: usize) -> String {
    const SMALLER: &str = "Send smaller records, or use --compression.";
    const MEMORY: &str = "more --memory per shard on every broker";
    let alter = format!("`millrace topic alter {topic} --config {setting}={batch_bytes}`");
    match limit {
        _ if batch_bytes > BATCH_BYTES_MAX => {
            let mib = BATCH_BYTES_MAX >> 20;
            format!("{SMALLER} Millrace accepts no batch above {mib} MiB.")
        }
        Some(limit) if batch_bytes > limit => format!("Raise the topic's limit: {alter}."),
        Some(_) => format!("{SMALLER} The topic allows this size, but it needs {MEMORY}."),
        None => format!(
            "{SMALLER} Or raise the limit: the topic's with {alter}, or the broker's with {MEMORY}."
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_client::error::IoPhase;
    use millrace_plumbing::host_port::HostPort;
    use std::io::ErrorKind;
    use std::time::Duration;

    #[test]
    fn early_disconnect_suggests_sasl_and_tls() {
        let timeout = Duration::from_secs(30);
        let error = ClientError::Io(IoFailure {
            at: HostPort::new("broker", 9092),
            source: ErrorKind::UnexpectedEof.into(),
            phase: IoPhase::Receive { timeout },
            may_require_sasl: true,
            uses_tls: false,
        });
        assert_eq!(
            Failure::from(error).to_string(),
            format!("the connection to broker:9092 failed: closed by the broker\n  {CLOSED_EARLY}")
        );
    }

    #[test]
    fn advice_names_only_limits_that_may_have_been_hit() {
        for (limit, batch_bytes, names_topic, names_memory) in [
            (Some(1000), 1001, true, false),
            (Some(1000), 1000, false, true),
            (None, 1000, true, true),
            (Some(1000), BATCH_BYTES_MAX + 1, false, false),
        ] {
            let advice = size_advice("t", "max.message.bytes", limit, batch_bytes);
            let named = (advice.contains("topic alter"), advice.contains("--memory"));
            assert_eq!(named, (names_topic, names_memory), "{advice}");
        }
    }
}
