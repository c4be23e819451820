//! Describes the members of a group, through the API of its type.

use super::caller::Caller;
use millrace_client::assignment::{self, Assignment, CONSUMER};
use millrace_client::streams_groups::{STREAMS, active_partitions};
use millrace_http_monitor::groups::{GroupLag, SHARE};
use millrace_http_server::error::{ApiResult, check_code};
use millrace_types::node_id::NodeId;
use millrace_wire::Str;
use millrace_wire::consumer_group_describe::ConsumerGroupDescribeRequest;
use millrace_wire::describe_groups::DescribeGroupsRequest;
use millrace_wire::share_group_describe::ShareGroupDescribeRequest;
use millrace_wire::streams_group_describe::StreamsGroupDescribeRequest;
use millrace_wire::streams_group_heartbeat::TaskIds;
use serde::Serialize;
use std::collections::BTreeSet;

#[derive(Serialize)]
pub struct Member {
    pub member_id: String,
    instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    /// `None` for a protocol other than the consumer's.
    pub assignment: Option<Assignment>,
    /// Only in a streams group.
    #[serde(skip_serializing_if = "Option::is_none")]
    tasks: Option<Tasks>,
}

/// Task IDs as Kafka Streams logs them, such as `1_3`.
#[derive(Serialize)]
struct Tasks {
    active: Vec<String>,
    standby: Vec<String>,
}

impl Member {
    fn new(
        [id, client_id, host]: [&Str; 3],
        instance: Option<&Str>,
        assignment: Option<Assignment>,
    ) -> Member {
        Member {
            member_id: id.to_string(),
            instance_id: instance.map(Str::to_string),
            client_id: client_id.to_string(),
            host: host.to_string(),
            assignment,
            tasks: None,
        }
    }
}

/// Assignments leave out the topics that the user may not describe.
pub async fn members(caller: &Caller, node: NodeId, group: &GroupLag) -> ApiResult<Vec<Member>> {
    let ids = vec![Str::from(group.name.clone())];
    let mut members = match group.kind.as_str() {
        _ if group.members == 0 => Vec::new(),
        CONSUMER => of_consumer_group(caller, node, ids).await?,
        SHARE => of_share_group(caller, node, ids).await?,
        STREAMS => of_streams_group(caller, node, ids).await?,
        _ => of_classic_group(caller, node, ids).await?,
    };
    for topics in members.iter_mut().flat_map(|member| &mut member.assignment) {
        topics.retain(|topic, _| caller.sees_topic(topic));
    }
    Ok(members)
}

fn assigned(topic: &Str, partitions: &[i32]) -> (String, BTreeSet<i32>) {
    (topic.to_string(), partitions.iter().copied().collect())
}

async fn of_consumer_group(
    caller: &Caller,
    node: NodeId,
    group_ids: Vec<Str>,
) -> ApiResult<Vec<Member>> {
    let request = ConsumerGroupDescribeRequest {
        group_ids,
        ..Default::default()
    };
    let mut members = Vec::new();
    for found in caller.kafka(node, request, 1).await?.groups {
        check_code(found.error_code, found.error_message.as_ref())?;
        members.extend(found.members.iter().map(|m| {
            let topics = m.assignment.topic_partitions.iter();
            let topics = topics.map(|t| assigned(&t.topic_name, &t.partitions));
            Member::new(
                [&m.member_id, &m.client_id, &m.client_host],
                m.instance_id.as_ref(),
                Some(topics.collect()),
            )
        }));
    }
    Ok(members)
}

async fn of_share_group(
    caller: &Caller,
    node: NodeId,
    group_ids: Vec<Str>,
) -> ApiResult<Vec<Member>> {
    let request = ShareGroupDescribeRequest {
        group_ids,
        ..Default::default()
    };
    let mut members = Vec::new();
    for found in caller.kafka(node, request, 1).await?.groups {
        check_code(found.error_code, found.error_message.as_ref())?;
        members.extend(found.members.iter().map(|m| {
            let topics = m.assignment.topic_partitions.iter();
            let topics = topics.map(|t| assigned(&t.topic_name, &t.partitions));
            Member::new(
                [&m.member_id, &m.client_id, &m.client_host],
                None,
                Some(topics.collect()),
            )
        }));
    }
    Ok(members)
}

async fn of_streams_group(
    caller: &Caller,
    node: NodeId,
    group_ids: Vec<Str>,
) -> ApiResult<Vec<Member>> {
    let request = StreamsGroupDescribeRequest {
        group_ids,
        ..Default::default()
    };
    let partition_count = |name: &str| {
        caller
            .image
            .topic(name)
            .map_or(0, |topic| topic.partitions.len())
    };
    let names = |all: &[TaskIds]| {
        let names = all.iter().flat_map(|tasks| {
            tasks
                .partitions
                .iter()
                .map(|p| format!("{}_{p}", tasks.subtopology_id))
        });
        names.collect()
    };
    let mut members = Vec::new();
    for found in caller.kafka(node, request, 1).await?.groups {
        check_code(found.error_code, found.error_message.as_ref())?;
        members.extend(found.members.iter().map(|m| Member {
            tasks: Some(Tasks {
                active: names(&m.assignment.active_tasks),
                standby: names(&m.assignment.standby_tasks),
            }),
            ..Member::new(
                [&m.member_id, &m.client_id, &m.client_host],
                m.instance_id.as_ref(),
                Some(active_partitions(&found, m, partition_count)),
            )
        }));
    }
    Ok(members)
}

async fn of_classic_group(
    caller: &Caller,
    node: NodeId,
    groups: Vec<Str>,
) -> ApiResult<Vec<Member>> {
    let request = DescribeGroupsRequest {
        groups,
        ..Default::default()
    };
    let mut members = Vec::new();
    for found in caller.kafka(node, request, 6).await?.groups {
        check_code(found.error_code, found.error_message.as_ref())?;
        members.extend(found.members.iter().map(|m| {
            let assignment =
                (found.protocol_type == CONSUMER).then(|| assignment::decode(&m.member_assignment));
            Member::new(
                [&m.member_id, &m.client_id, &m.client_host],
                m.group_instance_id.as_ref(),
                assignment.flatten(),
            )
        }));
    }
    Ok(members)
}
