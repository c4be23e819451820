//! StreamsGroupDescribe: describes streams groups, with their topologies and members.

use super::convert::{endpoint, task_ids, text, to_pairs};
use crate::client_context::ClientContext;
use crate::handlers::common::group_access::{GroupDescription, describe_authorized};
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::streams::{
    self, DescribedStreamsGroup, DescribedStreamsMember, InternalTopic, Role, StreamsError,
    TaskOffsets, Tasks,
};
use millrace_coord::types::GroupError;
use millrace_types::limits::GROUP_TEXT_BYTES_MAX;
use millrace_wire::streams_group_describe::{
    Assignment, DescribedGroup, Member, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
    Subtopology, Topology,
};
use millrace_wire::streams_group_heartbeat::{TaskOffset, TopicInfo};
use millrace_wire::{ErrorCode, Str};
use std::collections::BTreeMap;

/// The status of a topology description that was requested, as in a Kafka without a plugin for them.
const NOT_STORED: i8 = 1;

impl_has_error!(StreamsGroupDescribeResponse: groups.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: StreamsGroupDescribeRequest,
    client: &ClientContext,
) -> StreamsGroupDescribeResponse {
    let authorizer = client.authorizer(service);
    let describe = |group_id: Str| async move {
        match service
            .engine
            .groups
            .describe_streams(group_id.to_string())
            .await
        {
            Ok(group) => DescribedGroup {
                topology_description_status: if request.include_topology_description {
                    NOT_STORED
                } else {
                    0
                },
                ..described(group_id, group)
            },
            Err(StreamsError::Group(GroupError::GroupIdNotFound)) => {
                let message = format!(
                    "Group {} not found.",
                    &group_id[..group_id.floor_char_boundary(GROUP_TEXT_BYTES_MAX)]
                );
                DescribedGroup::rejected(
                    group_id,
                    Rejection::new(ErrorCode::GroupIdNotFound, message),
                )
            }
            Err(error) => DescribedGroup::rejected(group_id, error.into()),
        }
    };
    let include_operations = request.include_authorized_operations;
    StreamsGroupDescribeResponse {
        groups: describe_authorized(&authorizer, request.group_ids, include_operations, describe)
            .await,
        ..Default::default()
    }
}

impl GroupDescription for DescribedGroup {
    fn rejected(group_id: Str, rejection: Rejection) -> Self {
        Self {
            group_id,
            error_code: rejection.code.code(),
            error_message: Some(rejection.message.into()),
            ..Default::default()
        }
    }

    fn topic_names(&self) -> impl Iterator<Item = &Str> {
        let subtopologies = self
            .topology
            .iter()
            .flat_map(|topology| topology.subtopologies.iter().flatten());
        subtopologies.flat_map(|one| {
            let internal = one
                .state_changelog_topics
                .iter()
                .chain(&one.repartition_source_topics);
            let others = one.source_topics.iter().chain(&one.repartition_sink_topics);
            internal.map(|topic| &topic.name).chain(others)
        })
    }

    fn authorized_operations_mut(&mut self) -> Option<&mut i32> {
        (self.error_code == 0).then_some(&mut self.authorized_operations)
    }
}

fn described(group_id: Str, group: DescribedStreamsGroup) -> DescribedGroup {
    let subtopologies = group.topology.subtopologies.into_iter();
    DescribedGroup {
        group_id,
        group_state: Str::from_static(group.state),
        group_epoch: group.epoch,
        assignment_epoch: group.assignment_epoch,
        topology: Some(Topology {
            epoch: group.topology.epoch,
            subtopologies: Some(
                subtopologies
                    .map(|(id, one)| subtopology(&id, one))
                    .collect(),
            ),
        }),
        members: group.members.into_iter().map(member).collect(),
        assignor_name: Some(Str::from_static("sticky")),
        ..Default::default()
    }
}

fn subtopology(id: &str, subtopology: streams::Subtopology) -> Subtopology {
    let internal = |topics: BTreeMap<String, InternalTopic>| {
        let topics = topics.into_iter().map(|(name, topic)| TopicInfo {
            name: name.into(),
            partitions: topic.partitions,
            replication_factor: topic.replication_factor,
            topic_configs: to_pairs(topic.configs),
        });
        topics.collect()
    };
    Subtopology {
        subtopology_id: text(id),
        source_topics: subtopology
            .source_topics
            .into_iter()
            .map(Str::from)
            .collect(),
        repartition_sink_topics: subtopology
            .repartition_sink_topics
            .into_iter()
            .map(Str::from)
            .collect(),
        state_changelog_topics: internal(subtopology.changelog_topics),
        repartition_source_topics: internal(subtopology.repartition_source_topics),
    }
}

fn member(member: DescribedStreamsMember) -> Member {
    let assignment = |tasks: &Tasks| Assignment {
        active_tasks: task_ids(tasks, Role::Active),
        standby_tasks: task_ids(tasks, Role::Standby),
        warmup_tasks: task_ids(tasks, Role::Warmup),
    };
    let offsets = |offsets: TaskOffsets| {
        let offsets = offsets
            .into_iter()
            .map(|((id, partition), offset)| TaskOffset {
                subtopology_id: text(&id),
                partition,
                offset,
            });
        offsets.collect()
    };
    let metadata = member.metadata;
    Member {
        member_id: member.id.into(),
        member_epoch: member.epoch,
        instance_id: metadata.instance.map(Str::from),
        rack_id: metadata.rack.map(Str::from),
        client_id: metadata.client_id.into(),
        client_host: metadata.client_host.into(),
        topology_epoch: metadata.topology_epoch,
        process_id: text(&metadata.process),
        user_endpoint: metadata.endpoint.map(endpoint),
        client_tags: to_pairs(metadata.tags),
        task_offsets: offsets(member.task_offsets),
        task_end_offsets: offsets(member.task_end_offsets),
        assignment: assignment(&member.tasks),
        target_assignment: assignment(&member.target),
        is_classic: false,
    }
}
