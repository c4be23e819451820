//! Describes share groups, and changes their offsets.

use super::cluster::Cluster;
use super::error::ClientError;
use super::groups::{GroupOffsets, TopicPartition, call_coordinator, partition_errors};
use millrace_wire::Str;
use millrace_wire::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareOffset, AlterShareOffsetsTopic,
};
use millrace_wire::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareOffsetsTopic,
};
use millrace_wire::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, ShareOffsetsGroup,
};
use millrace_wire::share_group_describe::ShareGroupDescribeRequest;
use std::collections::{BTreeMap, BTreeSet};

/// The group type in ListGroups.
pub const SHARE: &str = "share";

/// The start offset and lag of a share partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareOffset {
    /// `None` until the group has consumed from the partition.
    pub start: Option<i64>,
    pub lag: Option<i64>,
}

/// A member of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareMember {
    pub id: String,
    pub client_id: String,
    pub host: String,
    pub assignment: Vec<TopicPartition>,
}

/// The offsets of all share partitions of a group. Omits partitions with errors.
pub fn offsets(
    cluster: &mut Cluster,
    group: &str,
) -> Result<BTreeMap<TopicPartition, ShareOffset>, ClientError> {
    let all = describe_offsets(cluster, group)?.into_iter();
    Ok(all
        .filter_map(|(key, offset)| Some((key, offset.ok()?)))
        .collect())
}

/// The start offsets of a group. Fails if any partition has an error, which would look like a missing offset.
pub fn start_offsets(cluster: &mut Cluster, group: &str) -> Result<GroupOffsets, ClientError> {
    let mut starts = GroupOffsets::new();
    for (key, offset) in describe_offsets(cluster, group)? {
        starts.extend(offset?.start.map(|start| (key, start)));
    }
    Ok(starts)
}

fn describe_offsets(
    cluster: &mut Cluster,
    group: &str,
) -> Result<BTreeMap<TopicPartition, Result<ShareOffset, ClientError>>, ClientError> {
    let what = || format!("the offsets of share group {group}");
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![ShareOffsetsGroup {
            group_id: Str::from(group.to_string()),
            topics: None,
        }],
    };
    call_coordinator(cluster, group, &request, |_, response| {
        let mut all = BTreeMap::new();
        for found in response.groups {
            ClientError::check(what, found.error_code, found.error_message.as_deref())?;
            for topic in found.topics {
                for partition in &topic.partitions {
                    let key = (topic.topic_name.to_string(), partition.partition_index);
                    let known = |number: i64| (number >= 0).then_some(number);
                    let offset = ShareOffset {
                        start: known(partition.start_offset),
                        lag: known(partition.lag),
                    };
                    let message = partition.error_message.as_deref();
                    let result = ClientError::check(what, partition.error_code, message);
                    all.insert(key, result.map(|()| offset));
                }
            }
        }
        Ok(all)
    })
}

/// Sets the start offsets of an empty group. Returns the errors of individual partitions.
pub fn alter_offsets(
    cluster: &mut Cluster,
    group: &str,
    offsets: &GroupOffsets,
) -> Result<Vec<ClientError>, ClientError> {
    let mut topics: BTreeMap<&str, Vec<AlterShareOffset>> = BTreeMap::new();
    for ((topic, partition), offset) in offsets {
        topics.entry(topic).or_default().push(AlterShareOffset {
            partition_index: *partition,
            start_offset: *offset,
        });
    }
    let topic = |(name, partitions): (&str, _)| AlterShareOffsetsTopic {
        topic_name: Str::from(name.to_string()),
        partitions,
    };
    let request = AlterShareGroupOffsetsRequest {
        group_id: Str::from(group.to_string()),
        topics: topics.into_iter().map(topic).collect(),
    };
    call_coordinator(cluster, group, &request, |_, response| {
        let what = || format!("share group {group}");
        ClientError::check(what, response.error_code, response.error_message.as_deref())?;
        let codes = response.responses.iter().flat_map(|topic| {
            let key = |index| (topic.topic_name.to_string(), index);
            let partitions = topic.partitions.iter();
            partitions.map(move |p| (key(p.partition_index), p.error_code))
        });
        partition_errors(group, offsets.keys(), &codes.collect())
    })
}

/// Deletes all offsets of an empty group in the topics of these partitions. Returns the errors of individual partitions.
pub fn delete_offsets(
    cluster: &mut Cluster,
    group: &str,
    partitions: &BTreeSet<TopicPartition>,
) -> Result<Vec<ClientError>, ClientError> {
    let names = BTreeSet::from_iter(partitions.iter().map(|(topic, _)| topic));
    let topics = names.into_iter().map(|name| DeleteShareOffsetsTopic {
        topic_name: Str::from(name.clone()),
    });
    let request = DeleteShareGroupOffsetsRequest {
        group_id: Str::from(group.to_string()),
        topics: topics.collect(),
    };
    call_coordinator(cluster, group, &request, |_, response| {
        let what = || format!("share group {group}");
        ClientError::check(what, response.error_code, response.error_message.as_deref())?;
        let topics = response.responses.iter();
        let by_topic = BTreeMap::from_iter(topics.map(|t| (t.topic_name.as_str(), t.error_code)));
        let codes = partitions
            .iter()
            .filter_map(|key| Some((key.clone(), *by_topic.get(key.0.as_str())?)));
        partition_errors(group, partitions.iter(), &codes.collect())
    })
}

/// The members of a group.
pub fn members(cluster: &mut Cluster, group: &str) -> Result<Vec<ShareMember>, ClientError> {
    let what = || format!("share group {group}");
    let request = ShareGroupDescribeRequest {
        group_ids: vec![Str::from(group.to_string())],
        ..Default::default()
    };
    call_coordinator(cluster, group, &request, |_, response| {
        let mut all = Vec::new();
        for found in response.groups {
            ClientError::check(what, found.error_code, found.error_message.as_deref())?;
            for member in found.members {
                let topics = member.assignment.topic_partitions.iter();
                let assigned = topics.flat_map(|topic| {
                    let name = topic.topic_name.to_string();
                    topic.partitions.iter().map(move |p| (name.clone(), *p))
                });
                all.push(ShareMember {
                    id: member.member_id.to_string(),
                    client_id: member.client_id.to_string(),
                    host: member.client_host.to_string(),
                    assignment: assigned.collect(),
                });
            }
        }
        Ok(all)
    })
}
