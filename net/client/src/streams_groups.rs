//! Describes streams groups (KIP-1071).

use super::assignment::Assignment;
use super::cluster::Cluster;
use super::error::ClientError;
use super::groups::{GroupDescription, GroupMember, call_coordinator};
use millrace_wire::streams_group_describe::{
    DescribedGroup, Member, StreamsGroupDescribeRequest, Subtopology,
};
use millrace_wire::{ErrorCode, Str};
use std::collections::BTreeMap;

/// The group type and the protocol type in ListGroups.
pub const STREAMS: &str = "streams";

/// Describes a group in the same form as a classic group. A member's assignment has the input partitions of its active tasks.
pub(super) fn describe(
    cluster: &mut Cluster,
    group: &str,
) -> Result<GroupDescription, ClientError> {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![Str::from(group.to_string())],
        ..StreamsGroupDescribeRequest::default()
    };
    let what = || format!("group {group}");
    let (coordinator, found) =
        call_coordinator(cluster, group, &request, |coordinator, response| {
            let found = response.groups.into_iter().find(|g| g.group_id == *group);
            let found = found.ok_or_else(|| {
                ClientError::broker(what(), ErrorCode::GroupIdNotFound.code(), None)
            })?;
            ClientError::check(what, found.error_code, found.error_message.as_deref())?;
            Ok((coordinator, found))
        })?;
    let names = Vec::from_iter(subtopologies(&found).flat_map(inputs));
    let topics = cluster
        .retry(|cluster| cluster.metadata(Some(&names), false))?
        .topics;
    // A missing topic is listed without partitions.
    let counts = BTreeMap::from_iter(
        topics
            .iter()
            .filter_map(|topic| Some((topic.name.as_deref()?, topic.partitions.len()))),
    );
    let member_of = |member: &Member| GroupMember {
        id: member.member_id.to_string(),
        instance_id: member.instance_id.as_ref().map(Str::to_string),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assignment: Some(active_partitions(&found, member, |name| {
            counts.get(name).copied().unwrap_or(0)
        })),
    };
    Ok(GroupDescription {
        coordinator,
        state: found.group_state.to_string(),
        protocol_type: STREAMS.to_string(),
        assignor: found
            .assignor_name
            .as_deref()
            .unwrap_or_default()
            .to_string(),
        members: found.members.iter().map(member_of).collect(),
    })
}

fn subtopologies(group: &DescribedGroup) -> impl Iterator<Item = &Subtopology> {
    group
        .topology
        .iter()
        .flat_map(|topology| topology.subtopologies.iter().flatten())
}

fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    let repartitions = subtopology
        .repartition_source_topics
        .iter()
        .map(|topic| &topic.name);
    subtopology
        .source_topics
        .iter()
        .chain(repartitions)
        .map(Str::as_str)
}

/// The partitions that a member consumes. An input topic may have fewer partitions than its subtopology has tasks.
pub fn active_partitions(
    group: &DescribedGroup,
    member: &Member,
    partition_count: impl Fn(&str) -> usize,
) -> Assignment {
    let mut assignment = Assignment::new();
    for tasks in &member.assignment.active_tasks {
        let subtopology =
            subtopologies(group).find(|one| one.subtopology_id == tasks.subtopology_id);
        for topic in subtopology.into_iter().flat_map(inputs) {
            let count = partition_count(topic);
            for partition in tasks
                .partitions
                .iter()
                .filter(|partition| (**partition as usize) < count)
            {
                assignment
                    .entry(topic.to_owned())
                    .or_default()
                    .insert(*partition);
            }
        }
    }
    assignment
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_wire::streams_group_describe::Topology;
    use millrace_wire::streams_group_heartbeat::{TaskIds, TopicInfo};

    #[test]
    fn active_tasks_map_to_the_partitions_that_exist() {
        let subtopology = Subtopology {
            subtopology_id: "0".into(),
            source_topics: vec!["narrow".into(), "missing".into()],
            repartition_source_topics: vec![TopicInfo {
                name: "wide".into(),
                ..TopicInfo::default()
            }],
            ..Subtopology::default()
        };
        let topology = Some(Topology {
            epoch: 0,
            subtopologies: Some(vec![subtopology]),
        });
        let group = DescribedGroup {
            topology,
            ..DescribedGroup::default()
        };
        let tasks = |partitions| {
            vec![TaskIds {
                subtopology_id: "0".into(),
                partitions,
            }]
        };
        let mut member = Member::default();
        (
            member.assignment.active_tasks,
            member.assignment.standby_tasks,
        ) = (tasks(vec![1, 3]), tasks(vec![0]));
        let counts = BTreeMap::from([("narrow", 2), ("wide", 4), ("missing", 0)]);
        let expected = [
            ("narrow".to_owned(), [1].into()),
            ("wide".to_owned(), [1, 3].into()),
        ];
        assert_eq!(
            active_partitions(&group, &member, |name| counts[name]),
            expected.into()
        );
    }
}
