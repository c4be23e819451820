//! Changes the metadata on behalf of clients. A change is reported as successful only once every shard of this node sees it.

use super::rejection::Rejection;
use crate::advertised::NodeAssignment;
use crate::client_context::ClientContext;
use crate::service::Service;
use millrace_engine::api::Broker;
use millrace_meta::internal_topics::{self, InternalTopic, OVERRIDE_CLIENT_ID};
use millrace_meta::{
    Command, FeatureLevel, Image, MetaError, Outcome, Overrides, Topic, limits, machine, names,
};
use millrace_rt as rt;
use millrace_types::{PartitionId, TopicId};
use millrace_wire::ErrorCode;
use std::sync::Arc;
use std::time::Duration;

/// New partitions of all topics in one request; the same as the limit of one topic.
const PARTITIONS_PER_REQUEST_MAX: usize = limits::PARTITIONS_PER_TOPIC_MAX;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
const IMAGE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A topic to create.
#[derive(Debug)]
pub(crate) struct NewTopic {
    pub(crate) name: String,
    /// -1 for the broker's default.
    pub(crate) partitions: i32,
    pub(crate) replication_factor: i16,
    /// Where the partitions go; without nodes, the broker chooses.
    pub(crate) assigned: NodeAssignment,
    pub(crate) overrides: Overrides,
}

impl NewTopic {
    pub(crate) fn with_defaults(name: &str) -> NewTopic {
        NewTopic {
            name: name.to_owned(),
            partitions: -1,
            replication_factor: -1,
            assigned: NodeAssignment::default(),
            overrides: Overrides::new(),
        }
    }

    /// Fills in what the creator of an internal topic has left open.
    fn complete_internal(&mut self, internal: &InternalTopic, image: &Image) {
        let free = self.assigned.nodes.is_empty();
        if free && self.partitions == -1 {
            self.partitions = internal.partitions(&image.broker_config);
        }
        let mut settings = if free && self.replication_factor == -1 {
            self.replication_factor = image.usual_replicas();
            internal.settings(self.replication_factor)
        } else {
            internal.settings(-1)
        };
        settings.append(&mut self.overrides);
        self.overrides = settings;
    }

    /// The command that creates the topic, with the broker's defaults filled in.
    pub(crate) fn into_command(mut self, broker: &Broker) -> Command {
        let image = broker.image();
        let (internal, free) = (
            InternalTopic::named(&self.name),
            self.assigned.nodes.is_empty(),
        );
        let is_automatic_by_default = match internal {
            Some(_) => image.feature_level >= FeatureLevel::V7,
            None => image.has_automatic_replicas(),
        };
        let has_automatic_replicas =
            free && self.replication_factor == -1 && is_automatic_by_default;
        if let Some(internal) = internal {
            self.complete_internal(internal, &image);
        }
        let default = |given: bool, value| if given { value } else { -1 };
        let config = &image.broker_config;
        let partitions = if self.partitions == -1 {
            default(free, config.num_partitions)
        } else {
            self.partitions
        };
        let replication_factor = if self.replication_factor == -1 && free {
            image.default_replication_factor()
        } else {
            self.replication_factor
        };
        Command::CreateTopic {
            id: new_topic_id(broker, self.assigned.first_shard),
            internal: names::is_internal(&self.name),
            name: self.name,
            partitions,
            replication_factor,
            has_automatic_replicas,
            assignment: self.assigned.nodes,
            overrides: self.overrides,
        }
    }
}

/// Draws an id for a new topic, again until its first partition lives on the shard `first`, if one is given: the shard
/// follows from the id. Takes as many draws as there are shards, on average.
fn new_topic_id(broker: &Broker, first: Option<usize>) -> TopicId {
    assert!(first.is_none_or(|shard| shard < broker.shards()));
    loop {
        let id = TopicId::from_random(rt::random_u64(), rt::random_u64());
        if first.is_none_or(|shard| broker.owner(PartitionId::new(id, 0)) == shard) {
            return id;
        }
    }
}

/// Auto-creates a topic. This counts against the client's quota, but the quota never rejects it.
pub(crate) async fn create_topic(
    service: &Service,
    client: Option<&ClientContext>,
    topic: NewTopic,
) -> Result<Arc<Topic>, Rejection> {
    let command = topic.into_command(&service.engine);
    if let Some(client) = client {
        let added = partitions_changed(&command);
        client.quotas.record_mutations(added, false)?;
    }
    topic_of(change_metadata(service, command, false).await?)
}

/// The topic in the outcome of a command that creates or changes one.
pub(crate) fn topic_of(outcome: Outcome) -> Result<Arc<Topic>, Rejection> {
    match outcome {
        Outcome::Topic(topic) => Ok(topic),
        Outcome::Done | Outcome::ProducerIds { .. } => Err(Rejection::new(
            ErrorCode::UnknownServerError,
            "the metadata change returned an unexpected result",
        )),
    }
}

/// The partitions of a new topic, for the quota of its creator.
pub(crate) fn partitions_changed(command: &Command) -> usize {
    let Command::CreateTopic {
        partitions,
        assignment,
        ..
    } = command
    else {
        return 0;
    };
    let counted = usize::try_from(*partitions).unwrap_or(0);
    counted.max(assignment.len())
}

/// Rejects a request for too many new partitions: each is work, even if nothing is created.
pub(crate) fn too_many_partitions(counts: impl Iterator<Item = usize>) -> Option<Rejection> {
    // A topic with too many partitions of its own is rejected by itself.
    let each = counts.filter(|count| *count <= PARTITIONS_PER_REQUEST_MAX);
    let sum = each.fold(0, usize::saturating_add);
    (sum > PARTITIONS_PER_REQUEST_MAX).then(|| {
        let message = format!(
            "Excessively large number of partitions per request: {sum} of at most {PARTITIONS_PER_REQUEST_MAX}."
        );
        Rejection::new(ErrorCode::PolicyViolation, message)
    })
}

/// Waits until this node has applied every change that any node has answered. Without this, a node that is late finds nothing
/// to delete where something was just added.
pub(crate) async fn catch_up(service: &Service) -> Result<(), Rejection> {
    let metadata = &service.engine.metadata;
    Ok(metadata.catch_up(limits::LEADER_PATIENCE).await?)
}

/// Like [`catch_up`], before a request that Kafka forwards to its controller. Without a quorum the request is validated against this
/// node's metadata, and fails when it proposes a change.
pub(crate) async fn try_catch_up(service: &Service) {
    if let Err(error) = service.engine.metadata.catch_up(CATCH_UP_TIMEOUT).await {
        tracing::debug!(%error, "serving an admin request with metadata that may be stale");
    }
}

/// Waits up to `timeout` for metadata that satisfies `is_done`, and returns whether it has arrived.
pub(crate) async fn wait_for_image(
    service: &Service,
    timeout: Duration,
    is_done: impl Fn(&Image) -> bool,
) -> bool {
    let deadline = rt::now() + timeout;
    while !is_done(&service.engine.image()) {
        if rt::now() >= deadline || service.engine.stopping() {
            return false;
        }
        rt::sleep(IMAGE_POLL_INTERVAL).await;
    }
    true
}

/// Changes the metadata, or with `validate_only` only returns what the outcome would be.
pub(crate) async fn change_metadata(
    service: &Service,
    command: Command,
    validate_only: bool,
) -> Result<Outcome, Rejection> {
    change_metadata_as(service, None, command, validate_only).await
}

/// Like [`change_metadata`], for a client that may override the protection of internal topics.
pub(crate) async fn change_metadata_as(
    service: &Service,
    client: Option<&ClientContext>,
    command: Command,
    validate_only: bool,
) -> Result<Outcome, Rejection> {
    // Rejects most bad commands without an entry in the metadata's log. The log checks again, against its latest state.
    let image = service.engine.image();
    let rejection = |error| Rejection::from(error).with_hint(&service.advertised(&image));
    let checked =
        machine::check(&image, &command).map_err(|error| rejection(MetaError::from(error)))?;
    let loss = match &checked {
        Outcome::Topic(topic) => internal_topics::data_loss(&image, &command, topic),
        Outcome::Done | Outcome::ProducerIds { .. } => None,
    };
    if let Some(loss) = loss {
        let Some(client) = client.filter(|client| client.accepts_data_loss.get()) else {
            let message = format!(
                "{loss}. To do it anyway, use `millrace topic` with --accept-data-loss, or client.id={OVERRIDE_CLIENT_ID}."
            );
            return Err(Rejection::new(ErrorCode::PolicyViolation, message));
        };
        if !validate_only {
            let principal = client.authenticator.principal();
            tracing::warn!(?principal, address = %client.address, "a client accepts data loss: {loss}");
        }
    }
    if validate_only {
        return Ok(checked);
    }
    service
        .engine
        .metadata
        .propose(command)
        .await
        .map_err(|error| {
            // A shortage was logged where it was found.
            if !matches!(error, MetaError::Refused(_) | MetaError::Short(_)) {
                tracing::error!(%error, "metadata update failed");
            }
            rejection(error)
        })
}
