//! Lists, describes and deletes groups. Topics that the user may not describe are left out, also from sums.

use super::caller::Caller;
use super::group_members::{Member, members};
use super::listing::Column::{Number, Text};
use super::listing::{Columns, Listing};
use millrace_common::model::{GroupOffset, GroupSummary};
use millrace_coord::{GROUP_TOPIC, partition_of};
use millrace_http_monitor::groups::{GetGroups, GroupLag, PartitionLag};
use millrace_http_server::error::{ApiError, ApiResult, check_code, respond};
use millrace_http_server::input::Params;
use millrace_meta::access::{Operation, Resource};
use millrace_meta::stop_check::Names;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use millrace_wire::delete_groups::DeleteGroupsRequest;
use millrace_wire::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Describing members waits for replication, unlike reading the lag.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize)]
struct GroupRow {
    #[serde(flatten)]
    summary: GroupSummary,
    /// The lag in the online partitions.
    lag_at_least: Option<i64>,
    deleted_unread: Option<i64>,
    lag_seconds: Option<f64>,
    lag_per_second: Option<f64>,
    last_commit_ms: Option<i64>,
    members: usize,
    coordinator: NodeId,
    topics: Vec<TopicRow>,
}

#[derive(Serialize)]
struct TopicRow {
    topic: String,
    lag: Option<i64>,
    lag_at_least: Option<i64>,
    deleted_unread: Option<i64>,
    lag_seconds: Option<f64>,
}

impl GroupRow {
    fn of(coordinator: NodeId, group: &GroupLag) -> GroupRow {
        let topics = group.topics.iter().map(|own| TopicRow {
            topic: own.topic.clone(),
            lag: own.lag,
            lag_at_least: own.lag_at_least(),
            deleted_unread: own.deleted_unread,
            lag_seconds: own.lag_seconds,
        });
        GroupRow {
            summary: GroupSummary {
                group: group.name.clone(),
                state: Some(group.state.clone()),
                protocol_type: group.protocol_type.clone(),
                kind: Some(group.kind.clone()),
                lag: group.lag(),
            },
            lag_at_least: group.lag_at_least(),
            deleted_unread: group.deleted_unread(),
            lag_seconds: group.lag_seconds(),
            lag_per_second: group.lag_per_second,
            last_commit_ms: group
                .topics
                .iter()
                .filter_map(|topic| topic.last_commit_ms)
                .max(),
            members: group.members,
            coordinator,
            topics: topics.collect(),
        }
    }
}

const COLUMNS: Columns<GroupRow> = &[
    ("group", Text(|row| &row.summary.group)),
    ("members", Number(|row| Some(row.members as f64))),
    ("lag", Number(|row| Some(row.lag_at_least? as f64))),
    ("lag_seconds", Number(|row| row.lag_seconds)),
    ("lag_per_second", Number(|row| row.lag_per_second)),
    (
        "last_commit_ms",
        Number(|row| Some(row.last_commit_ms? as f64)),
    ),
];

fn hide_topics(caller: &Caller, group: &mut GroupLag) {
    let count = group.topics.len();
    group.topics.retain(|topic| caller.sees_topic(&topic.topic));
    group.lag_per_second = group.lag_per_second.filter(|_| group.topics.len() == count);
}

fn partial_lag_warning<'a>(groups: impl IntoIterator<Item = &'a GroupLag>) -> Option<String> {
    let topics = groups.into_iter().flat_map(|group| &group.topics);
    let partial = topics
        .filter(|topic| topic.lag.is_none() && topic.partition_count > 0)
        .map(|topic| &topic.topic);
    let mut names = Names::default();
    BTreeSet::from_iter(partial)
        .into_iter()
        .for_each(|name| names.add(|| name.clone()));
    Some(format!(
        "the lag leaves out the unavailable partitions of {}",
        names.text()?
    ))
}

/// The groups that the user may describe, each with its coordinator, and why some may be missing.
pub async fn visible(
    caller: &Caller,
    request: GetGroups,
) -> (Vec<(NodeId, GroupLag)>, Vec<String>) {
    let responses = caller.monitor.call_all(&caller.image, request).await;
    let (mut groups, mut warnings) = (BTreeMap::new(), responses.warnings());
    for (node, coordinated) in responses.by_node {
        warnings.extend(
            (!coordinated.is_complete)
                .then(|| format!("node {node} has not loaded all of its groups")),
        );
        for mut group in coordinated
            .groups
            .into_iter()
            .filter(|group| caller.allows(Operation::Describe, (Resource::Group, &group.name)))
        {
            hide_topics(caller, &mut group);
            // Two nodes may report a group while its coordinator moves.
            groups.insert(group.name.clone(), (node, group));
        }
    }
    if caller.image.topic(GROUP_TOPIC).is_some_and(|topic| {
        topic
            .partitions
            .iter()
            .any(|meta| !caller.image.is_alive(meta.leader))
    }) {
        warnings.push(format!(
            "groups may be missing, because partitions of {GROUP_TOPIC} are offline"
        ));
    }
    warnings.extend(partial_lag_warning(groups.values().map(|(_, group)| group)));
    (groups.into_values().collect(), warnings)
}

pub async fn list(mut caller: Caller, mut params: Params) -> ApiResult {
    let topic = params.text("topic");
    let listing = Listing::parse(params, COLUMNS)?;
    if let Some(topic) = &topic {
        caller.topic(topic, Operation::Describe).await?;
    }
    let (groups, warnings) = visible(
        &caller,
        GetGroups {
            group: None,
            topic,
            with_shares: true,
            with_seconds: true,
        },
    )
    .await;
    Ok(listing.respond(
        "groups",
        groups
            .iter()
            .map(|(node, group)| GroupRow::of(*node, group))
            .collect(),
        warnings,
    ))
}

fn missing(name: &str) -> ApiError {
    ApiError::not_found(format!("group {name} does not exist"))
}

fn coordinator(caller: &Caller, name: &str) -> ApiResult<NodeId> {
    let topic = caller
        .image
        .topic(GROUP_TOPIC)
        .ok_or_else(|| missing(name))?;
    caller.leader(PartitionId::new(
        topic.id,
        partition_of(name, topic.partitions.len() as i32),
    ))
}

/// A group's coordinator, and the group with all of its topics, visible or not.
pub async fn find(
    caller: &Caller,
    name: &str,
    with_seconds: bool,
) -> ApiResult<(NodeId, GroupLag)> {
    caller.require(Operation::Describe, (Resource::Group, name))?;
    let node = coordinator(caller, name)?;
    let mut found = caller
        .monitor
        .call(
            node,
            GetGroups {
                group: Some(name.to_owned()),
                topic: None,
                with_shares: true,
                with_seconds,
            },
        )
        .await?;
    if !found.is_complete {
        return Err(ApiError::unavailable(format!(
            "the coordinator on node {node} has not loaded group {name}; retry later"
        )));
    }
    Ok((node, found.groups.pop().ok_or_else(|| missing(name))?))
}

#[derive(Serialize)]
struct OffsetRow {
    #[serde(flatten)]
    offset: GroupOffset,
    lag_seconds: Option<f64>,
    last_commit_ms: Option<i64>,
}

#[derive(Serialize)]
struct GroupDetail<'a> {
    #[serde(flatten)]
    row: GroupRow,
    offsets: Vec<OffsetRow>,
    member_details: &'a [Member],
    dead_letter_topic: Option<&'a str>,
    operations: Vec<Operation>,
    warnings: Vec<String>,
}

pub async fn describe(caller: Caller, name: &str) -> ApiResult {
    let (node, mut group) = find(&caller, name, true).await?;
    hide_topics(&caller, &mut group);
    let (members, warning) =
        match tokio::time::timeout(MEMBERS_TIMEOUT, members(&caller, node, &group)).await {
            Ok(Ok(members)) => (members, None),
            Ok(Err(error)) => (
                Vec::new(),
                Some(format!("cannot describe the members: {error}")),
            ),
            Err(_) => (
                Vec::new(),
                Some(format!("node {node} did not describe the members in time")),
            ),
        };
    let mut partitions = BTreeMap::<(&str, i32), (Option<&PartitionLag>, Option<&Member>)>::new();
    for topic in &group.topics {
        partitions.extend(
            topic
                .partitions
                .iter()
                .map(|at| ((topic.topic.as_str(), at.partition), (Some(at), None))),
        );
    }
    for member in &members {
        for (topic, assigned) in member.assignment.iter().flatten() {
            assigned.iter().for_each(|partition| {
                partitions.entry((topic, *partition)).or_default().1 = Some(member)
            });
        }
    }
    let id_of = |topic: &str, partition: i32| {
        Some(PartitionId::new(caller.image.topic(topic)?.id, partition))
    };
    let uncommitted = partitions
        .iter()
        .filter(|(_, (at, _))| at.is_none())
        .filter_map(|((topic, index), _)| id_of(topic, *index))
        .collect();
    let leaders = caller.monitor.leaders(&caller.image, uncommitted).await;
    let offsets = partitions
        .into_iter()
        .map(|((topic, partition), (at, member))| {
            let of_leader = || {
                leaders
                    .get(&id_of(topic, partition)?)
                    .map(|leader| (leader.log_start, leader.high_watermark))
            };
            let (log_start_offset, log_end_offset) = at.map_or_else(of_leader, |at| at.log).unzip();
            OffsetRow {
                offset: GroupOffset {
                    group: name.to_owned(),
                    topic: topic.to_owned(),
                    partition,
                    committed_offset: at.map(|at| at.committed),
                    log_start_offset,
                    log_end_offset,
                    lag: at.and_then(|at| at.lag),
                    member_id: member.map(|member| member.member_id.clone()),
                    client_id: member.map(|member| member.client_id.clone()),
                    host: member.map(|member| member.host.clone()),
                },
                lag_seconds: at.and_then(|at| at.lag_seconds),
                last_commit_ms: at.and_then(|at| at.commit_ms),
            }
        });
    Ok(respond(GroupDetail {
        row: GroupRow::of(node, &group),
        offsets: offsets.collect(),
        member_details: &members,
        dead_letter_topic: caller
            .image
            .dead_letter_queue(name)
            .map(|queue| queue.topic)
            .filter(|topic| caller.sees_topic(topic)),
        operations: caller.allowed(
            (Resource::Group, name),
            &[Operation::Read, Operation::Delete],
        ),
        warnings: warning
            .into_iter()
            .chain(partial_lag_warning([&group]))
            .collect(),
    }))
}

pub async fn delete(caller: Caller, name: &str) -> ApiResult<Value> {
    caller.require(Operation::Delete, (Resource::Group, name))?;
    let request = DeleteGroupsRequest {
        groups_names: vec![name.to_owned().into()],
    };
    for result in caller
        .kafka(coordinator(&caller, name)?, request, 2)
        .await?
        .results
    {
        check_code(result.error_code, None)?;
    }
    Ok(json!({"group": name}))
}

pub async fn delete_offsets(mut caller: Caller, name: &str, topic: &str) -> ApiResult<Value> {
    caller.require(Operation::Delete, (Resource::Group, name))?;
    let count = caller.topic(topic, Operation::Read).await?.partitions.len() as i32;
    let partitions = (0..count)
        .map(|partition_index| OffsetDeleteRequestPartition { partition_index })
        .collect();
    let request = OffsetDeleteRequest {
        group_id: name.to_owned().into(),
        topics: vec![OffsetDeleteRequestTopic {
            name: topic.to_owned().into(),
            partitions,
        }],
    };
    let response = caller
        .kafka(coordinator(&caller, name)?, request, 0)
        .await?;
    check_code(response.error_code, None)?;
    for result in response.topics.iter().flat_map(|topic| &topic.partitions) {
        check_code(result.error_code, None)?;
    }
    Ok(json!({"group": name, "topic": topic}))
}
