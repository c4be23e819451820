//! TxnOffsetCommit: stores the offsets that a group has consumed, effective once the transaction commits.

use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::authorized_topics::AuthorizedTopics;
use crate::handlers::common::offsets::{
    PendingCommit, RequestedOffset, await_partitions, select_offsets,
};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::txn::types::{Membership, TxnError, TxnProducer};
use millrace_coord::types::{CommitInTxn, CommitOffsets, GroupError, GroupMemberIdentity};
use millrace_meta::Image;
use millrace_meta::access::Operation;
use millrace_wire::ErrorCode;
use millrace_wire::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};

/// First version that knows TRANSACTION_ABORTABLE.
const ABORTABLE_VERSION_MIN: i16 = 4;
/// First version that adds the group to the transaction by itself.
const ADD_VERSION_MIN: i16 = 5;
/// First version with topic ids.
const ID_VERSION_MIN: i16 = 6;
/// First version that knows STALE_MEMBER_EPOCH and GROUP_ID_NOT_FOUND (KIP-1319).
const MEMBER_EPOCH_VERSION_MIN: i16 = 6;

impl_has_error!(TxnOffsetCommitResponse: topics.partitions.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: TxnOffsetCommitRequest,
    version: i16,
    client: &ClientContext,
) -> TxnOffsetCommitResponse {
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
    let results = if commit.commit.by.group.is_empty() {
        // Kafka checks the group before the producer.
        vec![Err(GroupError::InvalidGroupId); commit.commit.offsets.len()]
    } else if commit.commit.offsets.is_empty() {
        Vec::new()
    } else {
        service.engine.transactions.commit_offsets(commit).await
    };
    respond(pending, results, version)
}

fn respond(
    pending: PendingCommit,
    results: Vec<Result<(), GroupError>>,
    version: i16,
) -> TxnOffsetCommitResponse {
    let partition = |(partition_index, error): (i32, ErrorCode)| TxnOffsetCommitResponsePartition {
        partition_index,
        error_code: error.code(),
    };
    let topics = pending.complete(results.into_iter().map(|result| code(result, version)));
    let topics = topics.map(|topic| TxnOffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    TxnOffsetCommitResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

/// The error code that clients of the version know.
fn code(result: Result<(), GroupError>, version: i16) -> ErrorCode {
    let Err(GroupError::Txn(why)) = result else {
        return errors::result(result);
    };
    match why {
        TxnError::TransactionAbortable if version < ABORTABLE_VERSION_MIN => {
            ErrorCode::InvalidTxnState
        }
        // Clients of these versions take it for a fatal error.
        TxnError::ConcurrentTransactions if version < ADD_VERSION_MIN => {
            ErrorCode::CoordinatorLoadInProgress
        }
        TxnError::ConcurrentTransactions
        | TxnError::TransactionAbortable
        | TxnError::NotAvailable
        | TxnError::NotCoordinator
        | TxnError::InvalidRequest
        | TxnError::InvalidTimeout
        | TxnError::InvalidTxnState
        | TxnError::ProducerFenced
        | TxnError::InvalidProducerIdMapping
        | TxnError::NotFound
        | TxnError::TooManyPartitions
        | TxnError::RecordTooLarge => errors::txn_compat(why, false),
    }
}

fn prepare_commit(
    image: &Image,
    authorizer: &Authorizer,
    request: TxnOffsetCommitRequest,
    version: i16,
) -> (CommitInTxn, PendingCommit) {
    let known = AuthorizedTopics {
        image,
        authorizer,
        operation: Operation::Read,
    };
    let denied = if !authorizer.transactional_id(Operation::Write, &request.transactional_id) {
        Some(ErrorCode::TransactionalIdAuthorizationFailed)
    } else if !authorizer.group(Operation::Read, &request.group_id) {
        Some(ErrorCode::GroupAuthorizationFailed)
    } else {
        None
    };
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
        generation: request.generation_id,
        member: request.member_id.to_string(),
        instance: request.group_instance_id.map(|id| id.to_string()),
    };
    let commit = CommitInTxn {
        of: TxnProducer::new(
            &request.transactional_id,
            request.producer_id,
            request.producer_epoch,
        ),
        membership: match version {
            ADD_VERSION_MIN.. => Membership::Add(2),
            ..ADD_VERSION_MIN => Membership::Verify,
        },
        commit: CommitOffsets {
            knows_epochs: version >= MEMBER_EPOCH_VERSION_MIN,
            by,
            retention_ms: -1,
            offsets,
        },
    };
    (commit, pending)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::tests::image;
    use crate::send_buffer::SendBuffer;
    use millrace_wire::txn_offset_commit::{
        TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    };
    use uuid::Uuid;

    #[test]
    fn only_offsets_of_known_partitions_are_committed_in_every_version() {
        let image = image(&[("t", 3)]);
        let id = Uuid::from_bytes(image.topic("t").unwrap().id.0);
        for version in 0..=6 {
            let topic = |name: &'static str, indexes: &[i32]| TxnOffsetCommitRequestTopic {
                name: name.into(),
                topic_id: if name == "t" { id } else { Uuid::nil() },
                partitions: indexes
                    .iter()
                    .map(|index| TxnOffsetCommitRequestPartition {
                        partition_index: *index,
                        committed_offset: 100,
                        ..Default::default()
                    })
                    .collect(),
            };
            let request = TxnOffsetCommitRequest {
                transactional_id: "id".into(),
                group_id: "g".into(),
                producer_id: 7,
                producer_epoch: 1,
                topics: vec![topic("t", &[1, 3]), topic("gone", &[0]), topic("t", &[0])],
                ..Default::default()
            };
            let (commit, pending) =
                prepare_commit(&image, &Authorizer::ALLOW_ALL, request, version);
            let handed: Vec<i32> = commit.commit.offsets.iter().map(|o| o.partition).collect();
            assert_eq!(handed, [1, 0]);
            assert_eq!(commit.membership == Membership::Verify, version < 5);
            let abortable = GroupError::Txn(TxnError::TransactionAbortable);
            let response = respond(pending, vec![Ok(()), Err(abortable)], version);
            let codes: Vec<Vec<i16>> = response
                .topics
                .iter()
                .map(|topic| topic.partitions.iter().map(|p| p.error_code).collect())
                .collect();
            let last = if version < 4 { 48 } else { 120 };
            let unknown = if version < 6 { 3 } else { 100 };
            assert_eq!(codes, [vec![0, 3], vec![unknown], vec![last]]);
            assert!(
                response
                    .topics
                    .iter()
                    .all(|t| t.topic_id.is_nil() == (&*t.name == "gone"))
            );
            let mut out = SendBuffer::default();
            out.respond::<TxnOffsetCommitRequest>(1, version, &response)
                .unwrap();
        }
    }
}
