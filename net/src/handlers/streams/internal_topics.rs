//! Creates the repartition and changelog topics of a streams group, with the permissions and the quota of the member that asks.

use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::handlers::changes::Changes;
use crate::handlers::common::change::{NewTopic, create_topic};
use crate::handlers::common::items::for_each;
use crate::service::Service;
use millrace_coord::streams::{InternalTopic, StreamsHeartbeatResponse};
use millrace_meta::access::Operation;
use millrace_wire::{ApiKey, ErrorCode};

/// The topics that a status names as denied.
const NAMES_MAX: usize = 3;

/// Creates the missing topics if it is this heartbeat's turn.
///
/// # Errors
/// The text to add to the member's status. Later heartbeats try again.
pub(super) async fn create_missing(
    (service, client, authorizer): (&Service, &ClientContext, &Authorizer),
    client_id: &str,
    beat: &StreamsHeartbeatResponse,
) -> Result<(), String> {
    let missing = &*beat.missing_topics;
    if !authorizer.allows_cluster(Operation::Create) {
        let denied = missing
            .keys()
            .filter(|name| !authorizer.topic(Operation::Create, name));
        let denied = Vec::from_iter(denied.take(NAMES_MAX).map(String::as_str));
        if !denied.is_empty() {
            return Err(format!(
                "Unauthorized to CREATE on topics {}.",
                denied.join(", ")
            ));
        }
    }
    // The application would otherwise take the names of its changelogs, and start with empty state.
    if service.engine.tiering().awaits_restore() {
        return Err(
            "No topic is created until the cluster is restored from its bucket.".to_owned(),
        );
    }
    if !beat.creates_topics {
        return Ok(());
    }
    let create = async |(name, topic): (&String, &InternalTopic)| {
        let error = create_topic(service, Some(client), new_topic(name, topic))
            .await
            .err();
        let code = error.as_ref().map_or(ErrorCode::None, |error| error.code);
        if code == ErrorCode::TopicAlreadyExists {
            return Ok(());
        }
        let mut changes = Changes::new(
            service,
            client,
            client_id,
            ApiKey::StreamsGroupHeartbeat.name(),
        );
        changes.add(
            ("Topic", name),
            code.code(),
            format_args!("internal topic with {} partitions", topic.partitions),
        );
        changes.finish();
        error.map_or(Ok(()), |error| {
            Err(format!("Creation failed: {name} ({}).", error.message))
        })
    };
    // A cause such as the replication factor usually rejects all topics, so the first one is tried alone.
    let mut topics = missing.iter();
    if let Some(first) = topics.next() {
        create(first).await?;
    }
    for_each(Vec::from_iter(topics), create)
        .await
        .into_iter()
        .collect()
}

fn new_topic(name: &str, topic: &InternalTopic) -> NewTopic {
    NewTopic {
        partitions: topic.partitions,
        replication_factor: match topic.replication_factor {
            0 => -1,
            given => given,
        },
        overrides: topic.configs.clone(),
        ..NewTopic::with_defaults(name)
    }
}
