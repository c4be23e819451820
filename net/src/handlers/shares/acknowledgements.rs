//! Applies the acknowledgements of ShareFetch and ShareAcknowledge. Each partition gets its own result, and a rejected one is unchanged.

use crate::authorizer::Authorizer;
use crate::errors;
use crate::handlers::common::authorized_topics::AuthorizedTopics;
use crate::handlers::common::partitions::has_partition;
use crate::handlers::common::rejection::Rejection;
use crate::service::Service;
use millrace_coord::share::types::{AckBatch, AckType, ShareAck, ShareMember};
use millrace_meta::access::Operation;
use millrace_types::{Offset, PartitionId};
use millrace_wire::ErrorCode;
use millrace_wire::share_fetch::AcknowledgementBatch;
use uuid::Uuid;

/// The acknowledgements for one partition.
pub(super) struct PartitionAcks {
    pub(super) topic: Uuid,
    pub(super) index: i32,
    pub(super) batches: Vec<AcknowledgementBatch>,
}

/// Finds a partition by the id of its topic.
///
/// # Errors
/// The topic does not exist, the member has no right to it, or it has no such partition.
pub(super) fn find(
    topics: AuthorizedTopics<'_>,
    topic: &Uuid,
    index: i32,
) -> Result<PartitionId, ErrorCode> {
    let known = topics.by_id(topic)?;
    if has_partition(known, index) {
        Ok(PartitionId::new(known.id, index))
    } else {
        Err(ErrorCode::UnknownTopicOrPartition)
    }
}

fn batch(batch: AcknowledgementBatch, may_renew: bool) -> Result<AckBatch, ErrorCode> {
    let one = |code: &i8| match AckType::of_code(*code) {
        Some(AckType::Renew) if !may_renew => Err(ErrorCode::InvalidRequest),
        Some(known) => Ok(known),
        None => Err(ErrorCode::InvalidRequest),
    };
    Ok(AckBatch {
        first: Offset(batch.first_offset),
        last: Offset(batch.last_offset),
        types: batch
            .acknowledge_types
            .iter()
            .map(one)
            .collect::<Result<_, _>>()?,
    })
}

/// Hands over the acknowledgements. Returns the result of each partition, in order.
pub(super) async fn acknowledge(
    service: &Service,
    authorizer: &Authorizer,
    member: &ShareMember,
    partitions: Vec<PartitionAcks>,
    may_renew: bool,
) -> Vec<(Uuid, i32, Result<(), Rejection>)> {
    let image = service.engine.image();
    let known = AuthorizedTopics {
        image: &image,
        authorizer,
        operation: Operation::Read,
    };
    let mut results = Vec::with_capacity(partitions.len());
    let mut acks = Vec::new();
    let mut places = Vec::new();
    for PartitionAcks {
        topic,
        index,
        batches,
    } in partitions
    {
        let batches = batches.into_iter().map(|one| batch(one, may_renew));
        let ack = find(known, &topic, index).and_then(|partition| {
            let batches = batches.collect::<Result<_, _>>()?;
            Ok(ShareAck { partition, batches })
        });
        let result = match ack {
            Ok(ack) => {
                acks.push(ack);
                places.push(results.len());
                Ok(())
            }
            Err(error) => Err(Rejection::new(error, error.name())),
        };
        results.push((topic, index, result));
    }
    let engine = &service.engine;
    let acknowledged = engine
        .shares
        .acknowledge(&member.group, &member.member, acks);
    for (at, result) in places.into_iter().zip(acknowledged.await) {
        let rejection = |error| Rejection::new(errors::share_partition(&error), error.to_string());
        results[at].2 = result.map_err(rejection);
    }
    results
}
