//! Adds partitions, changes their replication factor, and deletes their oldest records.

use super::caller::{CLUSTER, Caller};
use super::position::{self, select_partitions};
use futures_util::future::join_all;
use millrace_common::position::Position;
use millrace_http_monitor::kafka::REQUEST_TIMEOUT_MS;
use millrace_http_monitor::replicas::by_leader;
use millrace_http_server::error::{ApiError, ApiResult, check_code, respond};
use millrace_http_server::input::Params;
use millrace_http_server::position::take_position;
use millrace_meta::Topic;
use millrace_meta::access::Operation;
use millrace_meta::internal_topics::InternalTopic;
use millrace_meta::planner::with_replication_factor;
use millrace_plumbing::time::wall_ms;
use millrace_types::{PartitionId, base64url};
use millrace_wire::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millrace_wire::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use millrace_wire::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;
use std::ops::Range;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionCount {
    partitions: i32,
}

pub async fn grow(
    caller: Caller,
    name: &str,
    PartitionCount { partitions }: PartitionCount,
) -> ApiResult<Value> {
    let topics = vec![CreatePartitionsTopic {
        name: name.to_owned().into(),
        count: partitions,
        assignments: None,
    }];
    let request = CreatePartitionsRequest {
        topics,
        timeout_ms: REQUEST_TIMEOUT_MS,
        validate_only: false,
    };
    for result in caller.kafka(caller.monitor.node, request, 3).await?.results {
        check_code(result.error_code, result.error_message.as_ref())?;
    }
    Ok(json!({"topic": name, "partitions": partitions}))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Replication {
    replication_factor: NonZeroU16,
}

/// Responds once the reassignments have started.
pub async fn replicate(
    mut caller: Caller,
    name: &str,
    Replication {
        replication_factor: factor,
    }: Replication,
) -> ApiResult<Value> {
    caller.require(Operation::Alter, CLUSTER)?;
    caller.image = caller.monitor.catch_up().await?;
    let topic = caller.topic(name, Operation::Describe).await?;
    if topic
        .partitions
        .iter()
        .any(|meta| meta.reassignment.is_some())
    {
        return Err(ApiError::conflict(format!(
            "{name} is being reassigned; wait, or run `millrace partition move {name} --cancel`"
        )));
    }
    // The effective minimum would silently follow the replication factor down.
    if let Some(minimum) = topic
        .partitions
        .iter()
        .map(|meta| topic.min_isr(meta))
        .find(|minimum| *minimum > factor.get().into())
    {
        return Err(ApiError::invalid(format!(
            "{name} needs {minimum} in-sync replicas; lower its min.insync.replicas first"
        )));
    }
    let plan = with_replication_factor(&caller.image, &topic, factor.get().into());
    let plan = plan.ok_or_else(|| {
        ApiError::invalid(format!(
            "replication factor {factor} needs as many nodes that are online and not being drained"
        ))
    })?;
    let partitions = (0..)
        .zip(&plan)
        .map(|(partition_index, replicas)| ReassignablePartition {
            partition_index,
            replicas: Some(replicas.iter().map(|node| node.0).collect()),
        });
    let topics = vec![ReassignableTopic {
        name: name.to_owned().into(),
        partitions: partitions.collect(),
    }];
    let request = AlterPartitionReassignmentsRequest {
        topics,
        timeout_ms: REQUEST_TIMEOUT_MS,
        ..Default::default()
    };
    let response = caller.kafka(caller.monitor.node, request, 0).await?;
    check_code(response.error_code, response.error_message.as_ref())?;
    for result in response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
    {
        check_code(result.error_code, result.error_message.as_ref())
            .map_err(|error| error.at(format!("{name}-{}", result.partition_index)))?;
    }
    Ok(json!({"topic": name, "replicas": plan}))
}

/// The new log start offset by partition. Records that arrive after the preview are therefore kept.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deletion {
    before: BTreeMap<i32, i64>,
    records: Option<i64>,
    topic_id: Option<String>,
}

async fn online_logs(
    caller: &Caller,
    topic: &Topic,
    ids: BTreeSet<PartitionId>,
) -> ApiResult<Vec<(PartitionId, Range<i64>)>> {
    if InternalTopic::named(&topic.name).is_some() {
        return Err(ApiError::invalid(format!(
            "{} is an internal topic, whose records the cluster needs",
            topic.name
        )));
    }
    if !topic.config.cleanup_policy.delete {
        return Err(ApiError::invalid(format!(
            "the cleanup.policy of {} lacks delete; produce tombstones, or change the policy",
            topic.name
        )));
    }
    ids.iter().try_for_each(|id| caller.leader(*id).map(drop))?;
    position::logs(caller, ids).await
}

fn check_offsets(
    name: &str,
    logs: &[(PartitionId, Range<i64>)],
    offset_of: impl Fn(i32) -> i64,
) -> ApiResult<()> {
    match logs
        .iter()
        .find(|(id, log)| !(0..=log.end).contains(&offset_of(id.index)))
    {
        Some((id, log)) => Err(ApiError::invalid(format!(
            "the offset of {name}-{} must be from 0 to {}; nothing was deleted",
            id.index, log.end
        ))),
        None => Ok(()),
    }
}

pub async fn preview_deletion(mut caller: Caller, name: &str, mut params: Params) -> ApiResult {
    let topic = caller.topic(name, Operation::Describe).await?;
    let (ids, before) = (
        select_partitions(&topic, params.text("partition").as_deref())?,
        take_position(&mut params, "before")?,
    );
    params.finish()?;
    let before = before.ok_or_else(|| {
        ApiError::invalid("the parameter before is required; latest selects all records")
    })?;
    let logs = online_logs(&caller, &topic, ids).await?;
    // Clamping these to the end would empty a partition.
    match before {
        Position::Offset(offset) => check_offsets(name, &logs, |_| offset)?,
        Position::Time(ms) if ms > wall_ms() => {
            return Err(ApiError::invalid(
                "before: that time is in the future; latest selects all records",
            ));
        }
        _ => {}
    }
    let targets = logs
        .iter()
        .zip(position::resolve(before, &caller, &logs).await?);
    let records = Some(
        targets
            .clone()
            .map(|((_, log), offset)| offset - log.start)
            .sum(),
    );
    Ok(respond(Deletion {
        before: targets
            .map(|((id, _), offset)| (id.index, offset))
            .collect(),
        records,
        topic_id: Some(base64url(&topic.id.0)),
    }))
}

pub async fn delete_records(
    mut caller: Caller,
    name: &str,
    Deletion {
        before, topic_id, ..
    }: Deletion,
) -> ApiResult<Value> {
    let topic = caller.topic(name, Operation::Delete).await?;
    let logs = online_logs(
        &caller,
        &topic,
        before
            .keys()
            .map(|index| PartitionId::new(topic.id, *index))
            .collect(),
    )
    .await?;
    if topic_id.is_some_and(|id| id != base64url(&topic.id.0)) {
        return Err(ApiError::conflict(format!(
            "{name} was created again since the preview; nothing was deleted"
        )));
    }
    check_offsets(name, &logs, |index| before[&index])?;
    let targets = logs.iter().map(|(id, _)| {
        (
            *id,
            DeleteRecordsPartition {
                partition_index: id.index,
                offset: before[&id.index],
            },
        )
    });
    let calls = Vec::from_iter(by_leader(&caller.image, targets).into_iter().map(
        |(node, partitions)| {
            let topics = vec![DeleteRecordsTopic {
                name: name.to_owned().into(),
                partitions,
            }];
            caller.kafka(
                node,
                DeleteRecordsRequest {
                    topics,
                    timeout_ms: REQUEST_TIMEOUT_MS,
                },
                2,
            )
        },
    ));
    for response in join_all(calls).await {
        for result in response?.topics.iter().flat_map(|topic| &topic.partitions) {
            check_code(result.error_code, None)
                .map_err(|error| error.at(format!("{name}-{}", result.partition_index)))?;
        }
    }
    Ok(json!({"topic": name, "before": before}))
}
