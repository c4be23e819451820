//! Records over HTTP: the routes, and the topics that they name.

mod append;
mod input;
mod json_split;
mod losses;
mod otlp;
mod produce;
mod quota;
mod read;
mod rejections;

pub use losses::{Shipment, rejected_records, rejected_requests};
pub use otlp::PROTOBUF_TYPE;
pub use quota::QuotaDebts;

use super::Call;
use axum::body::Body;
use millrace_http_server::error::{ApiError, ApiResult, check_write_code, respond};
use millrace_meta::access::{Operation, Resource};
use millrace_meta::config::describe_topic;
use millrace_meta::names::topic_name_problem;
use millrace_meta::{PartitionMeta, Topic};
use millrace_rt::Class;
use millrace_types::PartitionId;
use millrace_wire::Request;
use millrace_wire::frame::{SIZE_PREFIX_BYTES, decode_response, encode_request};
use millrace_wire::metadata::{MetadataRequest, MetadataRequestTopic};
use produce::Route;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// For quotas.
const CLIENT_ID: &str = "millrace-http";
/// Of both Metadata and Produce.
const API_VERSION: i16 = 9;
/// Covers a leader election.
const RETRY_TIME: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub(super) async fn route(mut call: Call, path: &[&str], body: &mut Body) -> ApiResult {
    let method = call.method.clone();
    match (method.as_str(), path) {
        ("POST", ["topics", topic, "records"]) => {
            produce::serve(call, topic, None, Route::Records, body).await
        }
        ("POST", ["topics", topic, "partitions", index, "records"]) => {
            produce::serve(call, topic, Some(index), Route::Records, body).await
        }
        ("POST", ["topics", topic]) => produce::serve(call, topic, None, Route::V2, body).await,
        ("POST", ["topics", topic, "partitions", index]) => {
            produce::serve(call, topic, Some(index), Route::V2, body).await
        }
        ("POST", ["v1", signal]) => otlp::serve(call, None, signal, body).await,
        ("POST", ["topics", topic, "v1", signal] | ["topics", topic, "records", "v1", signal]) => {
            otlp::serve(call, Some(topic), signal, body).await
        }
        ("GET", ["topics", topic, "partitions", index, "records"]) => {
            read::serve(call, topic, index).await
        }
        ("GET", ["topics", topic, "partitions", index, "offsets"]) => {
            read::offsets(call, topic, index).await
        }
        ("GET", ["brokers"]) => Ok(respond(
            json!({"brokers": Vec::from_iter(call.access.image.brokers.iter().map(|broker| broker.id))}),
        )),
        ("GET", ["topics"]) => {
            let names = call
                .access
                .image
                .topics()
                .filter(|topic| !topic.internal)
                .map(|topic| &topic.name);
            Ok(respond(Vec::from_iter(names.filter(|name| {
                call.access
                    .allows(Operation::Describe, (Resource::Topic, name))
            }))))
        }
        ("GET", ["topics", name]) => {
            let topic = call.topic(name, Operation::Describe).await?;
            let may_see = call
                .access
                .allows(Operation::DescribeConfigs, (Resource::Topic, name));
            let configs = describe_topic(&topic.overrides, call.access.image.layers())
                .into_iter()
                .filter(|_| may_see);
            Ok(respond(
                json!({"name": name, "configs": Value::from_iter(configs.map(|entry| (entry.name, entry.value))), "partitions": describe_partitions(&topic)}),
            ))
        }
        ("GET", ["topics", name, "partitions"]) => Ok(respond(describe_partitions(
            &*call.topic(name, Operation::Describe).await?,
        ))),
        ("GET", ["topics", name, "partitions", index]) => {
            let topic = call.topic(name, Operation::Describe).await?;
            let index = partition(&topic, index)?.index as usize;
            Ok(respond(describe_partition((
                index,
                &topic.partitions[index],
            ))))
        }
        (_, ["subjects" | "schemas" | "config", ..]) => Err(ApiError::not_found(
            "this port serves records; the schema registry is on the port of --schema-listen",
        )),
        _ => Err(ApiError::not_found(format!(
            "there is no route {method} /{}; produce with POST /topics/TOPIC/records, and read with GET /topics/TOPIC/partitions/0/records",
            path.join("/")
        ))),
    }
}

fn describe_partition((index, meta): (usize, &PartitionMeta)) -> Value {
    let replicas = meta.replicas.iter().map(|node| json!({"broker": node, "leader": *node == meta.leader, "in_sync": meta.isr.contains(node)}));
    json!({"partition": index, "leader": meta.leader, "replicas": Value::from_iter(replicas)})
}

fn describe_partitions(topic: &Topic) -> Value {
    topic
        .partitions
        .iter()
        .enumerate()
        .map(describe_partition)
        .collect()
}

fn no_partition(topic: &Topic, index: impl std::fmt::Display) -> ApiError {
    ApiError::with_code(
        40402,
        format!(
            "topic {} has no partition {index}, only 0 to {}",
            topic.name,
            topic.partitions.len() - 1
        ),
    )
}

fn partition(topic: &Topic, index: &str) -> ApiResult<PartitionId> {
    match index.parse::<usize>() {
        Ok(index) if index < topic.partitions.len() => Ok(PartitionId::new(topic.id, index as i32)),
        _ => Err(no_partition(topic, index)),
    }
}

fn internal(error: impl ToString) -> ApiError {
    ApiError::with_code(500, error.to_string())
}

fn frame(request: &impl Request) -> ApiResult<bytes::Bytes> {
    Ok(
        encode_request(0, Some(CLIENT_ID.into()), request, API_VERSION)
            .map_err(internal)?
            .slice(SIZE_PREFIX_BYTES..),
    )
}

impl Call {
    fn user(&self) -> String {
        self.access.principal["User:".len()..].to_owned()
    }

    /// Authorizes first, so that the error does not reveal whether the topic exists. A write may create the topic.
    async fn topic(&mut self, name: &str, operation: Operation) -> ApiResult<Arc<Topic>> {
        self.access.require(operation, (Resource::Topic, name))?;
        if self.access.image.topic(name).is_none() {
            topic_name_problem(name).map_or(Ok(()), |problem| Err(ApiError::invalid(problem)))?;
            let creates = operation == Operation::Write
                && self.access.image.broker_config.auto_create_topics_enable;
            let created = if creates {
                self.auto_create(name).await
            } else {
                Ok(())
            };
            self.access.image = self.server.monitor.catch_up().await?;
            if self.access.image.topic(name).is_none() {
                created.map_err(|error| {
                    error.at(format_args!(
                        "topic {name} does not exist, and cannot be created"
                    ))
                })?;
            }
        }
        let missing = || {
            ApiError::with_code(
                40401,
                format!(
                    "topic {name} does not exist; create it with `millrace topic create {name}`"
                ),
            )
        };
        self.access.image.topic(name).cloned().ok_or_else(missing)
    }

    async fn auto_create(&self, name: &str) -> ApiResult<()> {
        let topics = Some(vec![MetadataRequestTopic {
            name: Some(name.to_owned().into()),
            ..Default::default()
        }]);
        let (request, user, address) = (
            frame(&MetadataRequest {
                topics,
                allow_auto_topic_creation: true,
                ..Default::default()
            })?,
            self.user(),
            self.access.address,
        );
        let response = self
            .server
            .monitor
            .shards
            .run(0, Class::Network, move |gateway| async move {
                gateway.call(&user, address, request).await
            })
            .await?;
        let response =
            decode_response::<MetadataRequest>(response.map_err(internal)?, 0, API_VERSION)
                .map_err(internal)?;
        response
            .topics
            .iter()
            .try_for_each(|topic| check_write_code(topic.error_code, None))
    }
}
