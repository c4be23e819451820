//! Creates and deletes topics, and alters their configs.

use super::caller::Caller;
use super::config_deletions;
use millrace_common::validation::topic_config;
use millrace_http_monitor::kafka::REQUEST_TIMEOUT_MS;
use millrace_http_server::error::{ApiError, ApiResult, check_code};
use millrace_meta::access::Operation;
use millrace_meta::{Command, ConfigEdit, Outcome, machine};
use millrace_wire::Str;
use millrace_wire::config_codes::{operation, resource};
use millrace_wire::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use millrace_wire::delete_topics::DeleteTopicsRequest;
use millrace_wire::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Values may be strings, numbers or booleans. `null` removes an override.
type Configs = BTreeMap<String, Value>;

/// The same, with values as brokers take them.
type ParsedConfigs = BTreeMap<String, Option<String>>;

fn parse(topic: &str, configs: Configs) -> ApiResult<ParsedConfigs> {
    let parse_one = |(name, value): (String, Value)| {
        let value = match value {
            Value::Null if topic_config::is_known(topic, &name) => Ok(None),
            Value::Null => Err(format!("{name:?} is not a topic config")),
            Value::String(text) => topic_config::value(&name, &text).map(Some),
            other => topic_config::value(&name, &other.to_string()).map(Some),
        };
        value.map(|value| (name, value)).map_err(ApiError::invalid)
    };
    configs.into_iter().map(parse_one).collect()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewTopic {
    topic: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    configs: Configs,
}

pub async fn create(caller: Caller, new: NewTopic) -> ApiResult<Value> {
    let configs = parse(&new.topic, new.configs)?
        .into_iter()
        .map(|(name, value)| CreatableTopicConfig {
            name: name.into(),
            value: value.map(Str::from),
        });
    let topic = CreatableTopic {
        name: new.topic.clone().into(),
        num_partitions: new.partitions.unwrap_or(-1),
        replication_factor: new.replication_factor.unwrap_or(-1),
        assignments: Vec::new(),
        configs: configs.collect(),
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: REQUEST_TIMEOUT_MS,
        validate_only: false,
    };
    for result in caller.kafka(caller.monitor.node, request, 7).await?.topics {
        check_code(result.error_code, result.error_message.as_ref())?;
    }
    Ok(json!({"topic": new.topic}))
}

pub async fn delete(caller: Caller, name: &str) -> ApiResult<Value> {
    let request = DeleteTopicsRequest {
        topics: Vec::new(),
        topic_names: vec![name.to_owned().into()],
        timeout_ms: REQUEST_TIMEOUT_MS,
    };
    for result in caller
        .kafka(caller.monitor.node, request, 5)
        .await?
        .responses
    {
        check_code(result.error_code, result.error_message.as_ref())?;
    }
    Ok(json!({"topic": name}))
}

/// The values that a change stands for, and the records that it deletes.
pub async fn preview_alter(mut caller: Caller, name: &str, configs: Configs) -> ApiResult<Value> {
    let configs = parse(name, configs)?;
    send_alter(&caller, name, configs.clone(), true).await?;
    caller.image = caller.monitor.catch_up().await?;
    let topic = caller.topic(name, Operation::AlterConfigs).await?;
    let command = Command::SetTopicConfig {
        id: topic.id,
        edit: ConfigEdit::set(configs.clone()),
    };
    let outcome = machine::check(&caller.image, &command);
    let Outcome::Topic(altered) = outcome.map_err(|error| ApiError::conflict(error.to_string()))?
    else {
        unreachable!("the outcome of SetTopicConfig is the topic");
    };
    let deletions = config_deletions::list(&caller, &topic, &altered.config).await;
    Ok(json!({"topic": name, "configs": configs, "deletions": deletions}))
}

pub async fn alter(caller: Caller, name: &str, configs: Configs) -> ApiResult<Value> {
    send_alter(&caller, name, parse(name, configs)?, false).await?;
    Ok(json!({"topic": name}))
}

async fn send_alter(
    caller: &Caller,
    name: &str,
    configs: ParsedConfigs,
    validate_only: bool,
) -> ApiResult<()> {
    let configs = configs.into_iter().map(|(name, value)| AlterableConfig {
        name: name.into(),
        config_operation: if value.is_none() {
            operation::DELETE
        } else {
            operation::SET
        },
        value: value.map(Str::from),
    });
    let resource = AlterConfigsResource {
        resource_type: resource::TOPIC,
        resource_name: name.to_owned().into(),
        configs: configs.collect(),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![resource],
        validate_only,
    };
    for result in caller
        .kafka(caller.monitor.node, request, 1)
        .await?
        .responses
    {
        check_code(result.error_code, result.error_message.as_ref())?;
    }
    Ok(())
}
