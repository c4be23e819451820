//! Metadata: describes brokers and topics, and auto-creates missing topics.
//! The response is built from a single image, which includes every topic that the request created.

use crate::advertised::AdvertisedBrokers;
use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::handlers::changes::Changes;
use crate::handlers::common::caller::Caller;
use crate::handlers::common::change::{NewTopic, create_topic};
use crate::handlers::common::coordinator_topics::{coordinator_topic, ensure_topic};
use crate::handlers::common::items::{deduplicate, for_each};
use crate::handlers::common::operations;
use crate::handlers::common::rejection::{METADATA_TOPIC, Rejection};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::access::Operation;
use millrace_meta::{Image, PartitionMeta, Topic, names};
use millrace_types::TopicId;
use millrace_wire::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use millrace_wire::{ErrorCode, Str};
use std::collections::HashMap;
use std::sync::Once;
use uuid::Uuid;

/// The client is not authorized for the topic.
const DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

/// First version that may request topics by id.
const ID_VERSION_MIN: i16 = 12;
/// First version with topic ids in the response.
const TOPIC_ID_VERSION_MIN: i16 = 10;
/// First version in which a client can forbid the creation of topics.
const AUTO_CREATE_VERSION_MIN: i16 = 4;

impl_has_error!(MetadataResponse: error_code, topics.error_code);

/// The topics that a request is for.
#[derive(Debug, PartialEq)]
enum RequestedTopics {
    All,
    Listed(Vec<MetadataRequestTopic>),
    /// The request has ids that its version does not know, or topics with neither id nor name.
    Invalid(Vec<MetadataRequestTopic>),
}

fn requested_topics(topics: Option<Vec<MetadataRequestTopic>>, version: i16) -> RequestedTopics {
    match topics {
        None => RequestedTopics::All,
        // Before version 1 there was no null: empty meant all.
        Some(topics) if topics.is_empty() && version == 0 => RequestedTopics::All,
        Some(topics) => {
            let is_valid = |topic: &MetadataRequestTopic| {
                if version < ID_VERSION_MIN {
                    topic.name.is_some() && topic.topic_id.is_nil()
                } else {
                    topic.name.is_some() || !topic.topic_id.is_nil()
                }
            };
            if topics.iter().all(is_valid) {
                RequestedTopics::Listed(topics)
            } else {
                RequestedTopics::Invalid(topics)
            }
        }
    }
}

pub(crate) async fn handle(
    service: &Service,
    request: MetadataRequest,
    version: i16,
    client: &ClientContext,
    caller: Caller,
) -> MetadataResponse {
    let mut image = service.engine.image();
    let authorizer = client.authorizer_for(&image);
    let auto_create = version < AUTO_CREATE_VERSION_MIN || request.allow_auto_topic_creation;
    let topics = match requested_topics(request.topics, version) {
        RequestedTopics::All => {
            // Admin tools list all topics, and have to work against an isolated node.
            let advertised = if client.depends_on_leader() {
                client.leader_lookup(service, &image)
            } else {
                service.advertised(&image)
            };
            image
                .topics()
                .filter(|topic| authorizer.can_describe_topic(&topic.name))
                .map(|topic| describe(&advertised, topic))
                .collect()
        }
        RequestedTopics::Invalid(topics) => topics
            .into_iter()
            .map(|topic| {
                topic_error(
                    ErrorCode::InvalidRequest,
                    Some(topic.name.unwrap_or_default()),
                    Uuid::nil(),
                )
            })
            .collect(),
        RequestedTopics::Listed(topics) => {
            let failures = if auto_create && image.broker_config.auto_create_topics_enable {
                let failures =
                    create_missing((service, client), &caller, &image, &authorizer, &topics).await;
                image = service.engine.image();
                failures
            } else {
                HashMap::new()
            };
            let advertised = client.leader_lookup(service, &image);
            let key = |topic: &MetadataRequestTopic| (topic.topic_id, topic.name.clone());
            deduplicate(topics, key)
                .into_iter()
                .map(|topic| one_topic(&advertised, &authorizer, topic, &failures))
                .collect()
        }
    };
    let advertised = service.advertised(&image);
    if advertised.ignores_cores() {
        warn_cores_ignored();
    }
    let mut response = MetadataResponse {
        brokers: brokers(&advertised),
        cluster_id: Some(image.cluster_id.clone().into()),
        controller_id: advertised.controller(),
        topics,
        cluster_authorized_operations: operations::if_requested(
            request.include_cluster_authorized_operations,
            || operations::with_cluster(&authorizer),
        ),
        ..Default::default()
    };
    if request.include_topic_authorized_operations {
        // Also for topics that do not exist, but not for unknown ids.
        let allowed = |topic: &&mut MetadataResponseTopic| topic.error_code != DENIED.code();
        for topic in response.topics.iter_mut().filter(allowed) {
            if let Some(name) = &topic.name {
                topic.topic_authorized_operations = operations::with_topic(&authorizer, name);
            }
        }
    }
    if version < TOPIC_ID_VERSION_MIN {
        response
            .topics
            .iter_mut()
            .for_each(|topic| topic.topic_id = Uuid::nil());
    }
    response
}

/// Warns once per process. A node may get its first peer long after startup.
fn warn_cores_ignored() {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::warn!("--advertise-cores has no effect: in a cluster it needs node IDs below 1000, and a restart at feature level 3");
    });
}

fn brokers(advertised: &AdvertisedBrokers<'_>) -> Vec<MetadataResponseBroker> {
    advertised
        .brokers()
        .into_iter()
        .map(|node| MetadataResponseBroker {
            node_id: node.id,
            host: node.host,
            port: node.port,
            rack: node.rack,
        })
        .collect()
}

/// Creates the topics that are requested by name and do not exist. Returns the errors of those that cannot be created.
/// A client that may not know whether a topic exists creates none.
async fn create_missing(
    (service, client): (&Service, &ClientContext),
    caller: &Caller,
    image: &Image,
    authorizer: &Authorizer,
    topics: &[MetadataRequestTopic],
) -> HashMap<String, ErrorCode> {
    let mut missing: Vec<&str> = topics
        .iter()
        .filter(|topic| topic.topic_id.is_nil())
        .filter_map(|topic| topic.name.as_deref())
        .filter(|name| image.topic(name).is_none() && *name != METADATA_TOPIC)
        .filter(|name| authorizer.can_describe_topic(name))
        .collect();
    missing.sort_unstable();
    missing.dedup();
    // The clients of a lost cluster would otherwise take the names of their topics before the restore does.
    if missing.is_empty() || service.engine.tiering().awaits_restore() {
        return HashMap::new();
    }
    let may_create_all = authorizer.allows_cluster(Operation::Create);
    let created = for_each(missing, |name| async move {
        if !may_create_all && !authorizer.topic(Operation::Create, name) {
            return (name.to_owned(), Some(Rejection::topic_denied()));
        }
        let made = match coordinator_topic(name) {
            Some(own) => ensure_topic(service, own).await.err(),
            None => {
                let new = NewTopic::with_defaults(name);
                create_topic(service, Some(client), new).await.err()
            }
        };
        let code = made.as_ref().map_or(ErrorCode::None, |error| error.code);
        if code != ErrorCode::TopicAlreadyExists {
            let mut changes = Changes::new(service, client, &caller.client_id, "Metadata");
            changes.add(("Topic", name), code.code(), "automatic creation");
            changes.finish();
        }
        (name.to_owned(), made)
    });
    created
        .await
        .into_iter()
        .filter_map(|(name, error)| match error?.code {
            // Another request created it first.
            ErrorCode::TopicAlreadyExists => None,
            code => Some((name, code)),
        })
        .collect()
}

fn one_topic(
    advertised: &AdvertisedBrokers<'_>,
    authorizer: &Authorizer,
    wanted: MetadataRequestTopic,
    failures: &HashMap<String, ErrorCode>,
) -> MetadataResponseTopic {
    // A request by id may have an empty name rather than null: the Java client sends that.
    let by_name = wanted.name.filter(|_| wanted.topic_id.is_nil());
    let Some(name) = by_name else {
        return match advertised
            .image
            .topic_by_id(TopicId(wanted.topic_id.into_bytes()))
        {
            Some(topic) if authorizer.topic(Operation::Describe, &topic.name) => {
                describe(advertised, topic)
            }
            Some(_) => topic_error(DENIED, None, wanted.topic_id),
            None => topic_error(ErrorCode::UnknownTopicId, None, wanted.topic_id),
        };
    };
    if !authorizer.topic(Operation::Describe, &name) {
        return MetadataResponseTopic {
            is_internal: false,
            ..topic_error(DENIED, Some(name), Uuid::nil())
        };
    }
    match advertised.image.topic(&name) {
        Some(topic) => describe(advertised, topic),
        None => {
            let failure = failures.get(name.as_str()).copied();
            let error = match Rejection::missing_topic(&name).code {
                _ if failure == Some(DENIED) => failure,
                ErrorCode::UnknownTopicOrPartition => failure,
                invalid => Some(invalid),
            };
            topic_error(
                error.unwrap_or(ErrorCode::UnknownTopicOrPartition),
                Some(name),
                Uuid::nil(),
            )
        }
    }
}

fn topic_error(error: ErrorCode, name: Option<Str>, topic_id: Uuid) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: error.code(),
        is_internal: name.as_deref().is_some_and(names::is_internal),
        name,
        topic_id,
        ..Default::default()
    }
}

fn describe(advertised: &AdvertisedBrokers<'_>, topic: &Topic) -> MetadataResponseTopic {
    MetadataResponseTopic {
        name: Some(topic.name.clone().into()),
        topic_id: Uuid::from_bytes(topic.id.0),
        is_internal: topic.internal,
        partitions: topic
            .partitions
            .iter()
            .enumerate()
            .map(|(index, meta)| partition(advertised, topic, index, meta))
            .collect(),
        ..Default::default()
    }
}

fn partition(
    advertised: &AdvertisedBrokers<'_>,
    topic: &Topic,
    index: usize,
    meta: &PartitionMeta,
) -> MetadataResponsePartition {
    let partition = advertised.partition(topic, index, meta);
    MetadataResponsePartition {
        error_code: partition.error.code(),
        partition_index: partition.index,
        leader_id: partition.leader,
        leader_epoch: partition.leader_epoch,
        replica_nodes: partition.replicas,
        isr_nodes: partition.isr,
        offline_replicas: partition.offline,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_and_empty_mean_what_the_version_says() {
        assert_eq!(requested_topics(Some(vec![]), 0), RequestedTopics::All);
        assert_eq!(requested_topics(None, 1), RequestedTopics::All);
        assert_eq!(requested_topics(None, 12), RequestedTopics::All);
        for version in 1..=13 {
            assert_eq!(
                requested_topics(Some(vec![]), version),
                RequestedTopics::Listed(vec![]),
                "version {version}"
            );
        }
    }

    #[test]
    fn ids_are_for_version_12_and_later() {
        let by_id = || {
            vec![MetadataRequestTopic {
                topic_id: Uuid::from_u128(5),
                name: None,
            }]
        };
        assert!(matches!(
            requested_topics(Some(by_id()), 10),
            RequestedTopics::Invalid(_)
        ));
        assert!(matches!(
            requested_topics(Some(by_id()), 11),
            RequestedTopics::Invalid(_)
        ));
        assert!(matches!(
            requested_topics(Some(by_id()), 12),
            RequestedTopics::Listed(_)
        ));
        let neither = vec![MetadataRequestTopic {
            topic_id: Uuid::nil(),
            name: None,
        }];
        assert!(matches!(
            requested_topics(Some(neither), 12),
            RequestedTopics::Invalid(_)
        ));
    }
}
