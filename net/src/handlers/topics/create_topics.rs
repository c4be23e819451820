//! CreateTopics: creates topics and describes them. Topics succeed or fail independently, and every occurrence of a duplicate name fails.

use crate::advertised::AdvertisedBrokers;
use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::handlers::common::change::{
    NewTopic, change_metadata_as, partitions_changed, too_many_partitions, topic_of,
};
use crate::handlers::common::items::{deduplicate, for_each, occurrences};
use crate::handlers::common::rejection::{METADATA_TOPIC, Rejection};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::access::{Operation, Resource};
use millrace_meta::{MetaError, Overrides, Topic, machine};
use millrace_wire::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreatableTopicConfigs,
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use millrace_wire::{ErrorCode, Str};
use uuid::Uuid;

/// First version that describes the created topic.
const DETAILS_VERSION_MIN: i16 = 5;
/// First version whose clients know that a quota can reject them.
const QUOTA_VERSION_MIN: i16 = 6;

impl_has_error!(CreateTopicsResponse: topics.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: CreateTopicsRequest,
    version: i16,
    client: &ClientContext,
) -> CreateTopicsResponse {
    let authorizer = client.authorizer(service);
    let may_create_all = authorizer.allows_cluster(Operation::Create);
    let may_create = |name: &str| may_create_all || authorizer.topic(Operation::Create, name);
    let counts = occurrences(request.topics.iter().map(|topic| topic.name.clone()));
    let default = service.engine.image().broker_config.num_partitions;
    let partitions = request
        .topics
        .iter()
        .filter(|topic| may_create(&topic.name))
        .map(|topic| match topic.num_partitions {
            -1 if topic.assignments.is_empty() => default as usize,
            -1 => topic.assignments.len(),
            requested => usize::try_from(requested).unwrap_or(0),
        });
    let too_many = too_many_partitions(partitions);
    let (single, repeated): (Vec<_>, Vec<_>) = request
        .topics
        .into_iter()
        .partition(|topic| counts[&topic.name] == 1);
    let one = |topic: CreatableTopic| async {
        match &too_many {
            _ if *topic.name != *METADATA_TOPIC && !may_create(&topic.name) => {
                error_result(topic.name, Rejection::topic_denied())
            }
            Some(rejection) => error_result(topic.name, rejection.clone()),
            None => {
                handle_topic(
                    (service, client, &authorizer),
                    topic,
                    request.validate_only,
                    version,
                )
                .await
            }
        }
    };
    let mut topics = for_each(single, one).await;
    for topic in deduplicate(repeated, |topic| topic.name.clone()) {
        let rejection = Rejection::new(ErrorCode::InvalidRequest, "Duplicate topic name.");
        topics.push(error_result(topic.name, rejection));
    }
    CreateTopicsResponse {
        topics,
        ..Default::default()
    }
}

async fn handle_topic(
    (service, client, authorizer): (&Service, &ClientContext, &Authorizer),
    topic: CreatableTopic,
    validate_only: bool,
    version: i16,
) -> CreatableTopicResult {
    let name = topic.name.clone();
    let given = topic.configs.clone();
    let knows_quotas = version >= QUOTA_VERSION_MIN;
    match create(service, client, topic, validate_only, knows_quotas).await {
        Ok(created) if !authorizer.allows(Operation::DescribeConfigs, (Resource::Topic, &name)) => {
            CreatableTopicResult {
                // The error says that the settings are withheld.
                configs: Some(Vec::new()),
                topic_config_error_code: match version {
                    DETAILS_VERSION_MIN.. => ErrorCode::TopicAuthorizationFailed.code(),
                    ..DETAILS_VERSION_MIN => 0,
                },
                ..describe(service, &created, 0)
            }
        }
        Ok(created) => with_requested_values(describe(service, &created, version), &given),
        Err(rejection) => error_result(name, rejection),
    }
}

async fn create(
    service: &Service,
    client: &ClientContext,
    topic: CreatableTopic,
    validate_only: bool,
    knows_quotas: bool,
) -> Result<std::sync::Arc<Topic>, Rejection> {
    if *topic.name == *METADATA_TOPIC {
        let why = format!("Creation of internal topic {METADATA_TOPIC} is prohibited.");
        return Err(Rejection::new(ErrorCode::InvalidRequest, why));
    }
    let image = service.engine.image();
    // The name is checked before everything else.
    machine::check_new_name(&image, &topic.name).map_err(MetaError::from)?;
    let new = new_topic(topic, &service.advertised(&image))?;
    let command = new.into_command(&service.engine);
    if !validate_only {
        let added = partitions_changed(&command);
        client.quotas.record_mutations(added, knows_quotas)?;
    }
    topic_of(change_metadata_as(service, Some(client), command, validate_only).await?)
}

/// Reads a topic of the request. Rejects what is wrong whatever topics exist.
fn new_topic(
    topic: CreatableTopic,
    advertised: &AdvertisedBrokers<'_>,
) -> Result<NewTopic, Rejection> {
    let mut overrides = Overrides::new();
    for config in topic.configs {
        let Some(value) = config.value else {
            let why = format!(
                "Null value not supported for topic configs: {}",
                config.name
            );
            return Err(Rejection::new(ErrorCode::InvalidConfig, why));
        };
        // The last value of a repeated name counts, as in Kafka.
        overrides.insert(config.name.to_string(), value.to_string());
    }
    let assigned = !topic.assignments.is_empty();
    if assigned && (topic.num_partitions != -1 || topic.replication_factor != -1) {
        return Err(Rejection::new(
            ErrorCode::InvalidRequest,
            "A manual partition assignment was specified, but numPartitions or replicationFactor was not set to -1.",
        ));
    }
    Ok(NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assigned: advertised.resolve_assignment(None, 0, assignment(topic.assignments)?)?,
        overrides,
    })
}

/// The replicas of each partition. The partitions must be 0, 1, 2 and so on, in any order.
fn assignment(mut given: Vec<CreatableReplicaAssignment>) -> Result<Vec<Vec<i32>>, Rejection> {
    given.sort_by_key(|partition| partition.partition_index);
    let consecutive = given
        .iter()
        .enumerate()
        .all(|(at, partition)| partition.partition_index as usize == at);
    if !consecutive {
        return Err(Rejection::new(
            ErrorCode::InvalidReplicaAssignment,
            "partitions should be a consecutive 0-based integer sequence",
        ));
    }
    Ok(given
        .into_iter()
        .map(|partition| partition.broker_ids)
        .collect())
}

fn describe(service: &Service, topic: &Topic, version: i16) -> CreatableTopicResult {
    let mut result = CreatableTopicResult {
        name: topic.name.clone().into(),
        topic_id: Uuid::from_bytes(topic.id.0),
        ..Default::default()
    };
    if version >= DETAILS_VERSION_MIN {
        result.num_partitions = topic.partitions.len() as i32;
        result.replication_factor = topic
            .partitions
            .first()
            .map_or(-1, |partition| partition.replicas.len() as i16);
        let entries = service.engine.image().describe_topic(topic);
        let configs = entries.into_iter().map(|entry| CreatableTopicConfigs {
            name: Str::from_static(entry.name),
            value: entry.value.map(Str::from),
            read_only: entry.read_only,
            config_source: entry.source.code(),
            is_sensitive: entry.sensitive,
        });
        result.configs = Some(configs.collect());
    }
    result
}

/// Replaces the values of settings by the client's own text. Kafka does so in this response only.
fn with_requested_values(
    mut result: CreatableTopicResult,
    given: &[CreatableTopicConfig],
) -> CreatableTopicResult {
    for config in result.configs.iter_mut().flatten() {
        if let Some(own) = given.iter().rfind(|own| own.name == config.name) {
            config.value = own.value.clone();
        }
    }
    result
}

fn error_result(name: Str, rejection: Rejection) -> CreatableTopicResult {
    CreatableTopicResult {
        name,
        error_code: rejection.code.code(),
        error_message: Some(rejection.message.into()),
        configs: Some(Vec::new()),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ListenerConfig;
    use millrace_meta::Image;
    use millrace_types::node_id::NodeId;

    /// Reads a request to a node without other brokers.
    fn new(topic: CreatableTopic) -> Result<NewTopic, Rejection> {
        let image = Image::new("c".into(), NodeId(1), Default::default()).unwrap();
        new_topic(
            topic,
            &AdvertisedBrokers::new(&ListenerConfig::default(), 1, &image),
        )
    }

    fn assigned(partitions: &[(i32, &[i32])]) -> Vec<CreatableReplicaAssignment> {
        partitions
            .iter()
            .map(|(index, ids)| CreatableReplicaAssignment {
                partition_index: *index,
                broker_ids: ids.to_vec(),
            })
            .collect()
    }

    #[test]
    fn assignments_are_put_in_order_and_must_have_no_gaps() {
        assert_eq!(
            assignment(assigned(&[(1, &[2]), (0, &[1, 3])])).unwrap(),
            [vec![1, 3], vec![2]]
        );
        for bad in [
            &[(1, &[1][..])][..],
            &[(0, &[1]), (2, &[1])],
            &[(0, &[1]), (0, &[1])],
            &[(-1, &[1])],
        ] {
            assert_eq!(
                assignment(assigned(bad)).unwrap_err().code,
                ErrorCode::InvalidReplicaAssignment
            );
        }
    }

    #[test]
    fn an_assignment_excludes_counts_and_settings_are_named_once() {
        let topic = |partitions, factor| CreatableTopic {
            name: "t".into(),
            num_partitions: partitions,
            replication_factor: factor,
            assignments: assigned(&[(0, &[1])]),
            ..Default::default()
        };
        assert!(new(topic(-1, -1)).is_ok());
        assert_eq!(
            new(topic(1, -1)).unwrap_err().code,
            ErrorCode::InvalidRequest
        );
        assert_eq!(
            new(topic(-1, 1)).unwrap_err().code,
            ErrorCode::InvalidRequest
        );
        let config = |value: Option<&'static str>| CreatableTopicConfig {
            name: "retention.ms".into(),
            value: value.map(Str::from),
        };
        let with = |configs| CreatableTopic {
            name: "t".into(),
            num_partitions: 1,
            configs,
            ..Default::default()
        };
        assert_eq!(
            new(with(vec![config(Some("5"))])).unwrap().overrides["retention.ms"],
            "5"
        );
        let null = new(with(vec![config(None)]));
        assert_eq!(null.unwrap_err().code, ErrorCode::InvalidConfig);
        let twice = new(with(vec![config(Some("5")), config(Some("6"))]));
        assert_eq!(twice.unwrap().overrides["retention.ms"], "6");
    }
}
