//! Topic administration: create, delete, add partitions, and alter or describe configs.

use super::cluster::Cluster;
use super::error::ClientError;
use super::requests::{self, text};
use super::{BROKER_TIMEOUT_MS, mutation};
use millrace_wire::config_codes::{operation, resource};
use millrace_wire::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use millrace_wire::delete_topics::DeleteTopicsRequest;
use millrace_wire::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
};
use millrace_wire::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millrace_wire::{ErrorCode, Str};

/// The partitions of a topic on the broker that takes changes: 0 if there is no such topic, and `None` if the broker does not say.
fn partition_count(cluster: &mut Cluster, name: &str) -> Result<Option<i32>, ClientError> {
    let response = cluster.call_controller(&requests::metadata(Some(&[name]), false))?;
    Ok(response
        .topics
        .first()
        .and_then(|topic| match ErrorCode::from_code(topic.error_code)? {
            ErrorCode::None => i32::try_from(topic.partitions.len()).ok(),
            ErrorCode::UnknownTopicOrPartition => Some(0),
            _ => None,
        }))
}

fn check_topic(name: &str, code: i16, message: Option<Str>) -> Result<(), ClientError> {
    ClientError::check(|| format!("topic {name}"), code, message.as_deref())
}

/// Creates a topic. A partition count or replication factor of -1 selects the broker's default.
pub fn create_topic(
    cluster: &mut Cluster,
    name: &str,
    partitions: i32,
    replicas: i16,
    configs: &[(String, String)],
) -> Result<(), ClientError> {
    let request = requests::create_topic(name, partitions, replicas, configs, BROKER_TIMEOUT_MS);
    let is_applied = |cluster: &mut Cluster| {
        Ok(partition_count(cluster, name)?
            .map(|count| count > 0 && (partitions < 0 || count == partitions)))
    };
    mutation::apply(cluster, is_applied, |cluster| {
        let response = cluster.call_controller(&request)?;
        response
            .topics
            .into_iter()
            .try_for_each(|topic| check_topic(name, topic.error_code, topic.error_message))
    })
}

/// The replication factor that the broker would choose for a new topic. `None` if the broker rejects the topic, or does not say.
pub fn default_replication_factor(
    cluster: &mut Cluster,
    name: &str,
) -> Result<Option<i16>, ClientError> {
    let mut request = requests::create_topic(name, 1, -1, &[], BROKER_TIMEOUT_MS);
    request.validate_only = true;
    let response = cluster.retry(|cluster| cluster.call_controller(&request))?;
    let accepted = response
        .topics
        .first()
        .filter(|topic| topic.error_code == 0 && topic.replication_factor > 0);
    Ok(accepted.map(|topic| topic.replication_factor))
}

pub fn delete_topic(cluster: &mut Cluster, name: &str) -> Result<(), ClientError> {
    let is_applied =
        |cluster: &mut Cluster| Ok(partition_count(cluster, name)?.map(|count| count == 0));
    mutation::apply(cluster, is_applied, |cluster| {
        let response = cluster.with_controller(|conn| {
            let version = conn.version::<DeleteTopicsRequest>()?;
            conn.call(&requests::delete_topic(name, BROKER_TIMEOUT_MS, version))
        })?;
        response
            .responses
            .into_iter()
            .try_for_each(|topic| check_topic(name, topic.error_code, topic.error_message))
    })
}

/// Raises the partition count of a topic to `total`. With `validate_only`, the broker only checks the request.
pub fn create_partitions(
    cluster: &mut Cluster,
    name: &str,
    total: i32,
    validate_only: bool,
) -> Result<(), ClientError> {
    let request = CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic {
            name: text(name),
            count: total,
            assignments: None,
        }],
        timeout_ms: BROKER_TIMEOUT_MS,
        validate_only,
    };
    let is_applied =
        |cluster: &mut Cluster| Ok(partition_count(cluster, name)?.map(|count| count == total));
    mutation::apply(cluster, is_applied, |cluster| {
        let response = cluster.call_controller(&request)?;
        response
            .results
            .into_iter()
            .try_for_each(|topic| check_topic(name, topic.error_code, topic.error_message))
    })
}

/// Sets topic configs. A value of `None` resets a config to its default.
pub fn alter_configs(
    cluster: &mut Cluster,
    name: &str,
    changes: &[(String, Option<String>)],
) -> Result<(), ClientError> {
    let setting = |(key, value): &(String, Option<String>)| AlterableConfig {
        name: text(key),
        config_operation: if value.is_some() {
            operation::SET
        } else {
            operation::DELETE
        },
        value: value.as_deref().map(text),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: resource::TOPIC,
            resource_name: text(name),
            configs: changes.iter().map(setting).collect(),
        }],
        validate_only: false,
    };
    cluster.retry_if(mutation::is_transient, |cluster| {
        let response = cluster.call_controller(&request)?;
        response
            .responses
            .into_iter()
            .try_for_each(|topic| check_topic(name, topic.error_code, topic.error_message))
    })
}

/// The effective value of a topic config.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicConfigEntry {
    pub name: String,
    pub value: Option<String>,
    pub set_on_topic: bool,
}

/// The configs that a node reports for itself. Does not retry.
pub fn describe_node_configs(
    cluster: &mut Cluster,
    node: i32,
) -> Result<Vec<DescribeConfigsResourceResult>, ClientError> {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: resource::BROKER,
            resource_name: node.to_string().into(),
            configuration_keys: None,
        }],
        ..DescribeConfigsRequest::default()
    };
    let mut configs = Vec::new();
    for result in cluster.with_node(node, |conn| conn.call(&request))?.results {
        let what = || format!("the configs of node {node}");
        ClientError::check(what, result.error_code, result.error_message.as_deref())?;
        configs.extend(result.configs);
    }
    Ok(configs)
}

/// All configs of a topic, sorted by name.
pub fn describe_configs(
    cluster: &mut Cluster,
    name: &str,
) -> Result<Vec<TopicConfigEntry>, ClientError> {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: resource::TOPIC,
            resource_name: text(name),
            configuration_keys: None,
        }],
        ..DescribeConfigsRequest::default()
    };
    cluster.retry(|cluster| {
        let response = cluster.call_any(&request)?;
        let mut values = Vec::new();
        for result in response.results {
            let what = || format!("configuration of {name}");
            ClientError::check(what, result.error_code, result.error_message.as_deref())?;
            values.extend(result.configs.into_iter().map(|config| TopicConfigEntry {
                name: config.name.to_string(),
                value: config.value.map(|v| v.to_string()),
                set_on_topic: config.config_source == millrace_wire::config_codes::source::TOPIC,
            }));
        }
        values.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(values)
    })
}
