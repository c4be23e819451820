//! Resets the offsets of a group in two steps. The preview computes a plan, and applying the plan returns its inverse for an undo.

use super::caller::Caller;
use super::groups;
use super::position::{self, select_partitions};
use axum::http::StatusCode;
use millrace_client::groups::{GroupOffsets, commit_request};
use millrace_common::position::Position;
use millrace_http_monitor::groups::{GroupLag, SHARE};
use millrace_http_server::error::{ApiError, ApiResult, check_code, respond};
use millrace_http_server::input::Params;
use millrace_http_server::position::take_position;
use millrace_meta::access::{Operation, Resource};
use millrace_types::node_id::NodeId;
use millrace_types::{PartitionId, base64url};
use millrace_wire::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareOffset, AlterShareOffsetsTopic,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const MEMBERS_NAMED_MAX: usize = 10;

/// Other fields are ignored, so that a preview can be applied as it is. `null` stands for no committed offset.
#[derive(Serialize, Deserialize)]
struct OffsetChange {
    topic: String,
    partition: i32,
    #[serde(deserialize_with = "Option::deserialize")]
    committed_offset: Option<i64>,
    #[serde(deserialize_with = "Option::deserialize")]
    new_offset: Option<i64>,
    /// An offset means nothing in a later topic of the same name.
    topic_id: Option<String>,
    #[serde(skip_deserializing)]
    log_start_offset: i64,
    #[serde(skip_deserializing)]
    log_end_offset: i64,
    /// The epoch in which `new_offset` was checked against the log. Consumers detect a later truncation by it.
    #[serde(skip)]
    leader_epoch: Option<i32>,
}

#[derive(Serialize, Deserialize)]
pub struct Plan {
    offsets: Vec<OffsetChange>,
}

fn committed(group: &GroupLag) -> BTreeMap<(&str, i32), i64> {
    let topics = group.topics.iter();
    topics
        .flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|at| ((topic.topic.as_str(), at.partition), at.committed))
        })
        .collect()
}

async fn active_members(caller: &Caller, node: NodeId, group: &GroupLag) -> ApiResult<Vec<String>> {
    let members = super::group_members::members(caller, node, group).await?;
    Ok(members
        .iter()
        .map(|member| {
            format!(
                "{} at {}",
                member.client_id,
                member.host.trim_start_matches('/')
            )
        })
        .collect())
}

pub async fn preview(mut caller: Caller, name: &str, mut params: Params) -> ApiResult {
    let (only, partitions) = (params.text("topic"), params.text("partition"));
    let (to, shift) = (
        take_position(&mut params, "to")?,
        params.parsed("shift", "a number", |text| text.parse::<i64>().ok())?,
    );
    params.finish()?;
    if to.is_some() == shift.is_some() || (partitions.is_some() && only.is_none()) {
        return Err(ApiError::invalid(
            "a reset needs either to or shift, and a topic if it selects partitions",
        ));
    }
    let (node, group) = groups::find(&caller, name, false).await?;
    let consumed = || {
        group
            .topics
            .iter()
            .map(|topic| topic.topic.clone())
            .filter(|topic| caller.sees_topic(topic))
            .collect()
    };
    let names: Vec<String> = only.map_or_else(consumed, |topic| vec![topic]);
    let (committed, mut offsets) = (committed(&group), Vec::new());
    for name in &names {
        let topic = caller.topic(name, Operation::Describe).await?;
        let committed = |id: &PartitionId| committed.get(&(name, id.index)).copied();
        let mut ids = select_partitions(&topic, partitions.as_deref())?;
        ids.retain(|id| shift.is_none() || committed(id).is_some());
        let logs = position::logs(&caller, ids).await?;
        position::check_reached(to, &logs)?;
        let targets = position::resolve(to.unwrap_or(Position::End), &caller, &logs).await?;
        for ((id, log), target) in logs.iter().zip(targets) {
            let shifted = committed(id)
                .zip(shift)
                .map(|(offset, shift)| offset.saturating_add(shift).min(log.end).max(log.start));
            offsets.push(OffsetChange {
                topic: name.clone(),
                partition: id.index,
                committed_offset: committed(id),
                new_offset: Some(shifted.unwrap_or(target)),
                topic_id: Some(base64url(&topic.id.0)),
                log_start_offset: log.start,
                log_end_offset: log.end,
                leader_epoch: None,
            });
        }
    }
    let members = active_members(&caller, node, &group).await?;
    Ok(respond(
        json!({"offsets": offsets, "active_members": members}),
    ))
}

/// Sorts a plan by topic and updates it to the current logs. Removes the changes that no longer fit, and returns the reasons.
async fn fit_to_logs(
    caller: &mut Caller,
    group: &GroupLag,
    plan: &mut Plan,
) -> ApiResult<Vec<ApiError>> {
    if plan.offsets.is_empty() {
        return Err(ApiError::invalid("the plan has no offsets"));
    }
    let mut by_topic = BTreeMap::<String, BTreeMap<i32, OffsetChange>>::new();
    for change in std::mem::take(&mut plan.offsets) {
        let name = format!("{}-{}", change.topic, change.partition);
        if change
            .new_offset
            .map_or(group.kind == SHARE, |offset| offset < 0)
        {
            return Err(ApiError::invalid(format!(
                "the new offset of {name} must be 0 or more"
            )));
        }
        let changes = by_topic.entry(change.topic.clone()).or_default();
        if changes.insert(change.partition, change).is_some() {
            return Err(ApiError::invalid(format!(
                "partition {name} is listed twice"
            )));
        }
    }
    let mut removed = Vec::new();
    for (name, changes) in by_topic {
        let topic = match caller.topic(&name, Operation::Read).await {
            Err(error) if error.status == StatusCode::NOT_FOUND => {
                removed.push(error);
                continue;
            }
            found => found?,
        };
        let topic_id = base64url(&topic.id.0);
        let mut planned_ids = changes
            .values()
            .filter_map(|change| change.topic_id.as_ref());
        if planned_ids.any(|id| *id != topic_id) {
            removed.push(ApiError::conflict(format!(
                "topic {name} was deleted and created again"
            )));
            continue;
        }
        let ids = topic
            .partition_ids()
            .filter(|id| changes.contains_key(&id.index));
        let ids: BTreeSet<PartitionId> = ids.collect();
        let logs = BTreeMap::from_iter(position::logs(caller, ids).await?);
        for (partition, change) in changes {
            match logs.get(&PartitionId::new(topic.id, partition)) {
                None => removed.push(ApiError::invalid(format!(
                    "partition {name}-{partition} does not exist"
                ))),
                Some(log) if change.new_offset > Some(log.end) => {
                    removed.push(ApiError::conflict(format!(
                        "the new offset of {name}-{partition} is after its end, which is {}",
                        log.end
                    )))
                }
                Some(log) => plan.offsets.push(OffsetChange {
                    // Before the log start, `auto.offset.reset=latest` would skip every record.
                    new_offset: change.new_offset.map(|offset| offset.max(log.start)),
                    topic_id: Some(topic_id.clone()),
                    log_start_offset: log.start,
                    log_end_offset: log.end,
                    leader_epoch: Some(topic.partitions[partition as usize].leader_epoch.0),
                    ..change
                }),
            }
        }
    }
    Ok(removed)
}

/// The part of an earlier plan, such as an undo, that can be applied now.
pub async fn preview_plan(mut caller: Caller, name: &str, mut plan: Plan) -> ApiResult<Value> {
    caller.require(Operation::Read, (Resource::Group, name))?;
    let (node, group) = groups::find(&caller, name, false).await?;
    let removed = fit_to_logs(&mut caller, &group, &mut plan).await?;
    let mut warnings = Vec::from_iter(removed.iter().map(|error| format!("Left out: {error}.")));
    let (committed, mut has_moved) = (committed(&group), false);
    for change in &mut plan.offsets {
        let now = committed
            .get(&(change.topic.as_str(), change.partition))
            .copied();
        has_moved |= std::mem::replace(&mut change.committed_offset, now) != now;
    }
    warnings.extend(has_moved.then(|| "The group has committed other offsets since.".to_owned()));
    let members = active_members(&caller, node, &group).await?;
    Ok(json!({"offsets": plan.offsets, "active_members": members, "warnings": warnings}))
}

pub async fn apply(mut caller: Caller, name: &str, mut plan: Plan) -> ApiResult<Value> {
    caller.require(Operation::Read, (Resource::Group, name))?;
    let (node, group) = groups::find(&caller, name, false).await?;
    let members = active_members(&caller, node, &group).await?;
    if !members.is_empty() {
        let named = members[..members.len().min(MEMBERS_NAMED_MAX)].join(", ");
        return Err(ApiError::conflict(format!(
            "group {name} has {} active member(s); stop them first: {named}",
            members.len()
        )));
    }
    // Checks every change first, so that a rejected plan changes nothing.
    if let Some(error) = fit_to_logs(&mut caller, &group, &mut plan).await?.pop() {
        return Err(error.at("nothing was changed"));
    }
    let committed = committed(&group);
    for change in &plan.offsets {
        let (topic, partition) = (change.topic.as_str(), change.partition);
        let now = committed.get(&(topic, partition));
        if now != change.committed_offset.as_ref() {
            let (now, planned) = (json!(now), json!(change.committed_offset));
            return Err(ApiError::conflict(format!(
                "the committed offset of {topic}-{partition} is now {now}, not {planned}; nothing was changed, so preview a new reset"
            )));
        }
    }
    let codes = if group.kind == SHARE {
        alter_share(&caller, node, name, &plan).await?
    } else {
        commit(&caller, node, name, &plan).await?
    };
    codes
        .into_iter()
        .try_for_each(|code| check_code(code, None))?;
    plan.offsets.retain_mut(|change| {
        std::mem::swap(&mut change.committed_offset, &mut change.new_offset);
        change.new_offset.is_some() || group.kind != SHARE
    });
    Ok(json!({"undo": plan}))
}

/// Clients take a committed offset of -1 for none. Unlike OffsetDelete, that keeps an undo in one atomic write.
async fn commit(caller: &Caller, node: NodeId, group: &str, plan: &Plan) -> ApiResult<Vec<i16>> {
    let (mut offsets, mut epochs) = (GroupOffsets::new(), BTreeMap::new());
    for change in &plan.offsets {
        let place = (change.topic.clone(), change.partition);
        if let Some(epoch) = change.new_offset.and(change.leader_epoch) {
            epochs.insert(place.clone(), epoch);
        }
        offsets.insert(place, change.new_offset.unwrap_or(-1));
    }
    let request = commit_request(group, &offsets, &epochs);
    let response = caller.kafka(node, request, 9).await?;
    Ok(response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.error_code)
        .collect())
}

async fn alter_share(
    caller: &Caller,
    node: NodeId,
    group: &str,
    plan: &Plan,
) -> ApiResult<Vec<i16>> {
    let mut request = AlterShareGroupOffsetsRequest {
        group_id: group.to_owned().into(),
        topics: Vec::new(),
    };
    for changes in plan.offsets.chunk_by(|a, b| a.topic == b.topic) {
        let partitions = changes.iter().filter_map(|change| {
            Some(AlterShareOffset {
                partition_index: change.partition,
                start_offset: change.new_offset?,
            })
        });
        request.topics.push(AlterShareOffsetsTopic {
            topic_name: changes[0].topic.clone().into(),
            partitions: partitions.collect(),
        });
    }
    let response = caller.kafka(node, request, 0).await?;
    check_code(response.error_code, response.error_message.as_ref())?;
    Ok(response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.error_code)
        .collect())
}
