//! StreamsGroupHeartbeat: a member of a streams group joins, heartbeats or leaves.

use super::convert::{endpoint, from_pairs, task_ids};
use super::internal_topics::create_missing;
use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::handlers::common::caller::Caller;
use crate::handlers::common::rejection::{METADATA_TOPIC, Rejection};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::streams::{
    CopartitionIndexes, Endpoint, InternalTopic, Role, StatusCode, StreamsError, StreamsHeartbeat,
    StreamsHeartbeatResponse, Subtopology, TaskKey, TaskOffsets, Topology,
};
use millrace_engine::api::Limit;
use millrace_meta::access::Operation;
use millrace_meta::names;
use millrace_types::limits::{GROUP_TEXT_BYTES_MAX, STREAMS_TASKS_MAX, STREAMS_TOPOLOGY_BYTES_MAX};
use millrace_wire::Str;
use millrace_wire::streams_group_heartbeat::{
    self as wire, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};

/// Older clients fail on the status MISSING_CLIENT_TAGS.
const CLIENT_TAGS_VERSION_MIN: i16 = 1;
/// A status has a 15-bit length, and quotes names and configs from the request.
const DETAIL_BYTES_MAX: usize = 4_096;
/// The entries of a real topology are far longer than eight bytes.
const TOPOLOGY_ENTRIES_MAX: usize = STREAMS_TOPOLOGY_BYTES_MAX / 8;

impl_has_error!(StreamsGroupHeartbeatResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: StreamsGroupHeartbeatRequest,
    version: i16,
    client: &ClientContext,
    caller: Caller,
) -> StreamsGroupHeartbeatResponse {
    let member_id = request.member_id.clone();
    match heartbeat(service, request, client, caller).await {
        Ok(beat) => respond(member_id, beat, version),
        Err(rejection) => StreamsGroupHeartbeatResponse {
            error_code: rejection.code.code(),
            error_message: Some(shortened(rejection.message)),
            ..Default::default()
        },
    }
}

async fn heartbeat(
    service: &Service,
    request: StreamsGroupHeartbeatRequest,
    client: &ClientContext,
    caller: Caller,
) -> Result<StreamsHeartbeatResponse, Rejection> {
    let authorizer = client.authorizer(service);
    if !authorizer.group(Operation::Read, &request.group_id) {
        return Err(Rejection::group_denied());
    }
    let report = |error: &StreamsError| {
        if matches!(error, StreamsError::TooLarge(..)) {
            service.engine.report_limit(Limit::StreamsTopology);
        }
    };
    let heartbeat = translate(request, &caller).inspect_err(report)?;
    if let Some(topology) = &heartbeat.topology {
        authorize_topics(topology, &authorizer)?;
    }
    let mut beat = service
        .engine
        .groups
        .streams_heartbeat(heartbeat)
        .await
        .inspect_err(report)?;
    if !beat.missing_topics.is_empty()
        && let Err(problem) =
            create_missing((service, client, &authorizer), &caller.client_id, &beat).await
    {
        for status in beat
            .statuses
            .iter_mut()
            .filter(|status| status.code == StatusCode::MissingInternalTopics)
        {
            status.detail = format!("{}; {problem}", status.detail);
        }
    }
    Ok(beat)
}

fn authorize_topics(topology: &Topology, authorizer: &Authorizer) -> Result<(), Rejection> {
    for name in topology.topics() {
        let problem = if names::is_internal(name) || name == METADATA_TOPIC {
            Some(format!(
                "A topology must not use the broker's topic {name}."
            ))
        } else {
            names::topic_name_problem(name)
        };
        problem.map_or(Ok(()), |problem| {
            Err(StreamsError::InvalidTopology(problem))
        })?;
    }
    if topology
        .topics()
        .all(|name| authorizer.topic(Operation::Describe, name))
    {
        Ok(())
    } else {
        Err(Rejection::topic_denied())
    }
}

fn shortened(mut text: String) -> Str {
    text.truncate(text.floor_char_boundary(DETAIL_BYTES_MAX));
    text.into()
}

// Requests -----------------------------------------------------------------------------------------------------------

fn translate(
    request: StreamsGroupHeartbeatRequest,
    caller: &Caller,
) -> Result<StreamsHeartbeat, StreamsError> {
    let text = |text: Option<Str>| text.map(|text| text.to_string());
    if request
        .client_tags
        .as_ref()
        .is_some_and(|tags| tags.len() > GROUP_TEXT_BYTES_MAX)
    {
        return Err(StreamsError::InvalidRequest(format!(
            "The client tags exceed {GROUP_TEXT_BYTES_MAX} bytes."
        )));
    }
    let owned = match (
        request.active_tasks,
        request.standby_tasks,
        request.warmup_tasks,
    ) {
        (None, None, None) => None,
        (Some(active), Some(standby), Some(warmup)) => {
            let lists = [
                (Role::Active, active),
                (Role::Standby, standby),
                (Role::Warmup, warmup),
            ];
            let of_role = |(role, list): (Role, Vec<wire::TaskIds>)| {
                let key = move |id: Str| TaskKey {
                    role,
                    subtopology: (*id).into(),
                };
                list.into_iter()
                    .map(move |tasks| (key(tasks.subtopology_id), tasks.partitions))
            };
            Some(lists.into_iter().flat_map(of_role).collect())
        }
        _ => {
            let message =
                "The lists of active, standby and warm-up tasks must be all null or all non-null.";
            return Err(StreamsError::InvalidRequest(message.to_owned()));
        }
    };
    Ok(StreamsHeartbeat {
        group: request.group_id.to_string(),
        member: request.member_id.to_string(),
        epoch: request.member_epoch,
        endpoint_epoch: request.endpoint_information_epoch,
        instance: text(request.instance_id),
        rack: text(request.rack_id),
        client_id: caller.client_id.clone(),
        client_host: caller.host(),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        topology: request.topology.map(topology).transpose()?,
        owned,
        process: text(request.process_id),
        endpoint: request.user_endpoint.map(|sent| Endpoint {
            host: sent.host.to_string(),
            port: sent.port,
        }),
        tags: request.client_tags.map(from_pairs),
        task_offsets: request.task_offsets.map(task_offsets),
        task_end_offsets: request.task_end_offsets.map(task_offsets),
        shuts_down: request.shutdown_application,
    })
}

fn task_offsets(offsets: Vec<wire::TaskOffset>) -> TaskOffsets {
    offsets
        .iter()
        .take(STREAMS_TASKS_MAX)
        .map(|task| (((*task.subtopology_id).into(), task.partition), task.offset))
        .collect()
}

fn topology(sent: wire::Topology) -> Result<Topology, StreamsError> {
    // A decoded request may have a million entries, which would all be copied and sorted before the coordinator measures them.
    let entries = sent.subtopologies.iter().map(entry_count).sum();
    if entries > TOPOLOGY_ENTRIES_MAX {
        return Err(StreamsError::TooLarge(
            entries,
            "topics and configs",
            TOPOLOGY_ENTRIES_MAX,
        ));
    }
    let mut topology = Topology {
        epoch: sent.epoch,
        ..Topology::default()
    };
    for sent in sent.subtopologies {
        let id = sent.subtopology_id.clone();
        if topology
            .subtopologies
            .insert((*id).into(), subtopology(sent)?)
            .is_some()
        {
            return Err(StreamsError::InvalidTopology(format!(
                "Two subtopologies have the ID {id}."
            )));
        }
    }
    Ok(topology)
}

fn entry_count(sent: &wire::Subtopology) -> usize {
    let internal = sent
        .state_changelog_topics
        .iter()
        .chain(&sent.repartition_source_topics);
    let internal: usize = internal.map(|topic| 1 + topic.topic_configs.len()).sum();
    let copartitioned = sent.copartition_groups.iter();
    let copartitioned: usize = copartitioned
        .map(|group| 1 + group.source_topics.len() + group.repartition_source_topics.len())
        .sum();
    1 + sent.source_topics.len() + sent.repartition_sink_topics.len() + internal + copartitioned
}

fn subtopology(sent: wire::Subtopology) -> Result<Subtopology, StreamsError> {
    if !sent.source_topic_regex.is_empty() {
        let message = "Streams groups do not support topic patterns; name the topics, or use group.protocol=classic.";
        return Err(StreamsError::InvalidRequest(message.to_owned()));
    }
    let names = |names: Vec<Str>| names.iter().map(Str::to_string).collect();
    let internal = |topics: Vec<wire::TopicInfo>| {
        let one = |topic: wire::TopicInfo| {
            let (partitions, replication_factor) = (topic.partitions, topic.replication_factor);
            let configs = from_pairs(topic.topic_configs);
            (
                topic.name.to_string(),
                InternalTopic {
                    partitions,
                    replication_factor,
                    configs,
                },
            )
        };
        topics.into_iter().map(one).collect()
    };
    let groups = sent
        .copartition_groups
        .into_iter()
        .map(|group| CopartitionIndexes {
            source_topics: group.source_topics,
            repartition_source_topics: group.repartition_source_topics,
        });
    Subtopology::from_lists(
        names(sent.source_topics),
        internal(sent.state_changelog_topics),
        names(sent.repartition_sink_topics),
        internal(sent.repartition_source_topics),
        &Vec::from_iter(groups),
    )
    .map_err(|index| {
        let id = &sent.subtopology_id;
        StreamsError::InvalidTopology(format!(
            "Topic index {index} in the copartition groups of subtopology {id} is out of range."
        ))
    })
}

// Responses ----------------------------------------------------------------------------------------------------------

fn respond(
    member_id: Str,
    beat: StreamsHeartbeatResponse,
    version: i16,
) -> StreamsGroupHeartbeatResponse {
    let statuses = beat.statuses.into_iter();
    let statuses = statuses.filter(|status| {
        status.code != StatusCode::MissingClientTags || version >= CLIENT_TAGS_VERSION_MIN
    });
    let statuses = statuses.map(|status| wire::Status {
        status_code: status.code as i8,
        status_detail: shortened(status.detail),
    });
    let tasks = |role| beat.tasks.as_ref().map(|tasks| task_ids(tasks, role));
    let partitions = |topics: Vec<(String, Vec<i32>)>| {
        let one = |(topic, partitions): (String, _)| wire::TopicPartition {
            topic: topic.into(),
            partitions,
        };
        topics.into_iter().map(one).collect()
    };
    let endpoints = beat.endpoints.map(|members| {
        let members = members
            .into_iter()
            .map(|member| wire::EndpointToPartitions {
                user_endpoint: endpoint(member.endpoint),
                active_partitions: partitions(member.active),
                standby_partitions: partitions(member.standby),
            });
        members.collect()
    });
    StreamsGroupHeartbeatResponse {
        member_id,
        member_epoch: beat.epoch,
        heartbeat_interval_ms: beat.heartbeat_interval_ms,
        task_offset_interval_ms: beat.task_offset_interval_ms,
        acceptable_recovery_lag: beat.acceptable_recovery_lag.unwrap_or(-1),
        status: Some(statuses.collect()),
        active_tasks: tasks(Role::Active),
        standby_tasks: tasks(Role::Standby),
        warmup_tasks: tasks(Role::Warmup),
        endpoint_information_epoch: beat.endpoint_epoch,
        partitions_by_user_endpoint: endpoints,
        ..Default::default()
    }
}
