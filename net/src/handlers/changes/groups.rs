//! Audit entries for changes to groups and their offsets, other than those of their own members.

use super::{Audited, Changes, Codes, short};
use crate::client_context::ClientContext;
use millrace_types::TopicId;
use millrace_wire::ApiKey;
use millrace_wire::alter_share_group_offsets::AlterShareGroupOffsetsRequest;
use millrace_wire::delete_groups::DeleteGroupsRequest;
use millrace_wire::delete_share_group_offsets::DeleteShareGroupOffsetsRequest;
use millrace_wire::leave_group::LeaveGroupRequest;
use millrace_wire::offset_commit::OffsetCommitRequest;
use millrace_wire::offset_delete::OffsetDeleteRequest;

const GROUP: &str = "Group";
/// Tools look at a group before they reset it. Consumers send none of these.
const OF_ADMIN_CLIENTS: [ApiKey; 4] = [
    ApiKey::DescribeGroups,
    ApiKey::ConsumerGroupDescribe,
    ApiKey::StreamsGroupDescribe,
    ApiKey::ListGroups,
];

impl Audited for OffsetCommitRequest {
    fn is_change(&self, _client: &ClientContext) -> bool {
        self.generation_id_or_member_epoch < 0
    }

    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let results = response.topics.iter().flat_map(|topic| {
            let key = move |index| (short(&topic.name), topic.topic_id, index);
            let partitions = topic.partitions.iter();
            partitions.map(move |result| (key(result.partition_index), result.error_code))
        });
        let client = changes.client;
        let is_routine = !OF_ADMIN_CLIENTS
            .iter()
            .any(|key| client.stats.has_used(*key))
            && results.clone().any(|(_, code)| code == 0)
            && !client.committed_groups.insert(&self.group_id);
        let (codes, image) = (Codes::new(0, results), changes.service.engine.image());
        for topic in &self.topics {
            // From version 10 on, the request has only the ID.
            let known = image.topic_by_id(TopicId(topic.topic_id.into_bytes()));
            let name = known.map_or(short(&topic.name), |known| &known.name);
            for partition in &topic.partitions {
                let (index, offset) = (partition.partition_index, partition.committed_offset);
                let code = codes.get((short(&topic.name), topic.topic_id, index));
                let change = format_args!("{name}-{index}={offset}");
                if code != 0 || !is_routine {
                    changes.add((GROUP, &self.group_id), code, change);
                }
            }
        }
    }
}

impl Audited for LeaveGroupRequest {
    /// A member leaves alone, by its ID, and through the connection of its heartbeats.
    fn is_change(&self, client: &ClientContext) -> bool {
        let of_members = [ApiKey::JoinGroup, ApiKey::SyncGroup, ApiKey::Heartbeat];
        let is_removal = self.members.len() > 1
            || self
                .members
                .iter()
                .any(|member| member.member_id.is_empty());
        is_removal || !of_members.iter().any(|key| client.stats.has_used(*key))
    }

    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let group = (GROUP, self.group_id.as_str());
        if response.members.is_empty() {
            changes.add(group, response.error_code, self.member_id.as_str());
        }
        for member in &response.members {
            let id = member.group_instance_id.as_ref();
            let id = id.unwrap_or(&member.member_id);
            changes.add(group, member.error_code, id.as_str());
        }
    }
}

impl Audited for DeleteGroupsRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        for result in &response.results {
            changes.add((GROUP, &result.group_id), result.error_code, "");
        }
    }
}

impl Audited for OffsetDeleteRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let group = (GROUP, self.group_id.as_str());
        if response.error_code != 0 {
            return changes.add(group, response.error_code, "");
        }
        for topic in &response.topics {
            for result in &topic.partitions {
                let change = format_args!("{}-{}", short(&topic.name), result.partition_index);
                changes.add(group, result.error_code, change);
            }
        }
    }
}

impl Audited for AlterShareGroupOffsetsRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let results = response.responses.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|result| {
                (
                    (short(&topic.topic_name), result.partition_index),
                    result.error_code,
                )
            })
        });
        let codes = Codes::new(response.error_code, results);
        for topic in &self.topics {
            for partition in &topic.partitions {
                let (name, index) = (short(&topic.topic_name), partition.partition_index);
                let change = format_args!("{name}-{index}={}", partition.start_offset);
                changes.add((GROUP, &self.group_id), codes.get((name, index)), change);
            }
        }
    }
}

impl Audited for DeleteShareGroupOffsetsRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let results = response.responses.iter();
        let results = results.map(|topic| (&topic.topic_name, topic.error_code));
        let codes = Codes::new(response.error_code, results);
        for topic in &self.topics {
            let name = &topic.topic_name;
            changes.add((GROUP, &self.group_id), codes.get(name), name.as_str());
        }
    }
}
