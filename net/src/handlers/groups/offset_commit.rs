//! OffsetCommit: stores the offsets that a group has consumed.

use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::authorized_topics::AuthorizedTopics;
use crate::handlers::common::offsets::{
    PendingCommit, RequestedOffset, await_partitions, select_offsets,
};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::types::{CommitOffsets, GroupError, GroupMemberIdentity};
use millrace_meta::Image;
use millrace_meta::access::Operation;
use millrace_wire::ErrorCode;
use millrace_wire::offset_commit::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};

/// First version with topic ids.
const ID_VERSION_MIN: i16 = 10;
/// First version that knows GROUP_ID_NOT_FOUND, and members with epochs.
const NO_GROUP_VERSION_MIN: i16 = 9;

impl_has_error!(OffsetCommitResponse: topics.partitions.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: OffsetCommitRequest,
    version: i16,
    client: &ClientContext,
) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| {
        let indexes = topic
            .partitions
            .iter()
            .map(|partition| partition.partition_index);
        (&*topic.name, topic.topic_id, indexes.max())
    });
    await_partitions(service, topics).await;
    let image = service.engine.image();
    let authorizer = client.authorizer_for(&image);
    let (commit, pending) = prepare_commit(&image, &authorizer, request, version);
    // Clients of older versions do not know GROUP_ID_NOT_FOUND.
    let is_older = version < NO_GROUP_VERSION_MIN && commit.by.generation >= 0;
    let translate = |result: Result<(), GroupError>| match result {
        Err(GroupError::GroupIdNotFound) if is_older => Err(GroupError::IllegalGeneration),
        other => other,
    };
    let results = if commit.offsets.is_empty() {
        Vec::new()
    } else {
        let results = service.engine.groups.commit_offsets(commit).await;
        results.into_iter().map(translate).collect()
    };
    respond(pending, results)
}

fn respond(pending: PendingCommit, results: Vec<Result<(), GroupError>>) -> OffsetCommitResponse {
    let partition = |(partition_index, error): (i32, ErrorCode)| OffsetCommitResponsePartition {
        partition_index,
        error_code: error.code(),
    };
    let topics = pending.complete(results.into_iter().map(errors::result));
    let topics = topics.map(|topic| OffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    OffsetCommitResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn prepare_commit(
    image: &Image,
    authorizer: &Authorizer,
    request: OffsetCommitRequest,
    version: i16,
) -> (CommitOffsets, PendingCommit) {
    let known = AuthorizedTopics {
        image,
        authorizer,
        operation: Operation::Read,
    };
    let may_commit = authorizer.group(Operation::Read, &request.group_id);
    let denied = (!may_commit).then_some(ErrorCode::GroupAuthorizationFailed);
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter();
        let offsets = partitions.map(|partition| RequestedOffset {
            partition: partition.partition_index,
            offset: partition.committed_offset,
            leader_epoch: partition.committed_leader_epoch,
            metadata: partition.committed_metadata,
        });
        (topic.name, topic.topic_id, offsets)
    });
    let (offsets, pending) = select_offsets(known, version >= ID_VERSION_MIN, denied, topics);
    let by = GroupMemberIdentity {
        group: request.group_id.to_string(),
        generation: request.generation_id_or_member_epoch,
        member: request.member_id.to_string(),
        instance: request.group_instance_id.map(|id| id.to_string()),
    };
    let commit = CommitOffsets {
        by,
        knows_epochs: version >= NO_GROUP_VERSION_MIN,
        retention_ms: request.retention_time_ms,
        offsets,
    };
    (commit, pending)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::common::response::HasError;
    use crate::handlers::tests::image;
    use crate::send_buffer::SendBuffer;
    use millrace_coord::types::OffsetToCommit;
    use millrace_types::{LeaderEpoch, Offset};
    use millrace_wire::Str;
    use millrace_wire::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    use uuid::Uuid;

    fn partition(index: i32) -> OffsetCommitRequestPartition {
        OffsetCommitRequestPartition {
            partition_index: index,
            committed_offset: 100 + i64::from(index),
            committed_leader_epoch: 7,
            committed_metadata: (index == 1).then(|| "text".into()),
        }
    }

    /// Commits to a topic with three partitions, to one that does not exist, and to the first again.
    fn request(image: &Image, version: i16) -> OffsetCommitRequest {
        let topic = |name: &'static str, indexes: &[i32]| {
            let id = image
                .topic(name)
                .map_or(Uuid::from_u128(99), |topic| Uuid::from_bytes(topic.id.0));
            let by_id = version >= 10;
            OffsetCommitRequestTopic {
                name: if by_id { Str::default() } else { name.into() },
                topic_id: if by_id { id } else { Uuid::nil() },
                partitions: indexes.iter().map(|index| partition(*index)).collect(),
            }
        };
        OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: 4,
            member_id: "m".into(),
            group_instance_id: Some("i".into()),
            retention_time_ms: 5,
            topics: vec![
                topic("t", &[1, 3, -1]),
                topic("gone", &[0]),
                topic("t", &[0]),
            ],
        }
    }

    #[test]
    fn only_offsets_of_known_partitions_are_committed_in_every_version() {
        let image = image(&[("s", 1), ("t", 3)]);
        for version in 2..=10 {
            let (commit, pending) = prepare_commit(
                &image,
                &Authorizer::ALLOW_ALL,
                request(&image, version),
                version,
            );
            let id = image.topic("t").unwrap().id;
            let offset = |partition, metadata: &str| OffsetToCommit {
                topic: "t".into(),
                topic_id: id,
                partition,
                offset: Offset(100 + i64::from(partition)),
                leader_epoch: LeaderEpoch(7),
                metadata: metadata.into(),
            };
            assert_eq!(commit.offsets, [offset(1, "text"), offset(0, "")]);
            assert_eq!(commit.retention_ms, 5);
            let by = &commit.by;
            assert_eq!((&*by.group, by.generation, &*by.member), ("g", 4, "m"));
            assert_eq!(by.instance.as_deref(), Some("i"));
            let response = respond(pending, vec![Ok(()), Err(GroupError::IllegalGeneration)]);
            let codes: Vec<Vec<i16>> = response
                .topics
                .iter()
                .map(|topic| topic.partitions.iter().map(|p| p.error_code).collect())
                .collect();
            let unknown = if version < 10 { 3 } else { 100 };
            assert_eq!(codes, [vec![0, 3, 3], vec![unknown], vec![22]]);
            assert!(response.has_error());
            let mut out = SendBuffer::default();
            out.respond::<OffsetCommitRequest>(1, version, &response)
                .unwrap();
        }
    }

    #[test]
    fn a_request_without_known_partitions_commits_nothing() {
        let image = image(&[]);
        let (commit, pending) =
            prepare_commit(&image, &Authorizer::ALLOW_ALL, request(&image, 9), 9);
        assert!(commit.offsets.is_empty());
        let response = respond(pending, Vec::new());
        assert_eq!((response.topics.len(), response.has_error()), (3, true));
    }
}
