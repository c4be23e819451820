//! Adds the partitions of transactional batches to their transaction, or verifies that they were added (KIP-890).
//!
//! A transactional batch is submitted only after the coordinator has confirmed that its partition is in the transaction.

use super::topic::{find, is_write_protected};
use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::partitions::has_partition;
use crate::handlers::common::rejection::TRANSACTIONAL_ID_DENIED;
use crate::service::Service;
use bytes::Bytes;
use millrace_coord::txn::types::{Membership, TxnError, TxnProducer};
use millrace_meta::access::Operation;
use millrace_records::{BatchHeader, claims_transaction};
use millrace_types::{PartitionId, Producer};
use millrace_wire::ErrorCode;
use millrace_wire::produce::ProduceRequest;
use std::collections::BTreeMap;

/// First version that adds partitions to the transaction implicitly.
const ADD_VERSION_MIN: i16 = 12;
/// First version that knows TRANSACTION_ABORTABLE.
const ABORTABLE_VERSION_MIN: i16 = 11;

const MISSING_TRANSACTIONAL_ID: &str = "a transactional batch requires a transactional ID";
const MIXED_PRODUCERS: &str =
    "all transactional batches in a request must have the same producer ID and epoch";
const NOT_IN_TRANSACTION: &str =
    "the partition is not part of the transaction, or could not be added to it";

/// The error code and message for a rejected batch.
pub(super) type BatchRejection = (ErrorCode, &'static str);

/// Rejected batches, by the indexes of their topic and partition in the request.
pub(super) type RejectedBatches = BTreeMap<(usize, usize), BatchRejection>;

/// A transactional batch: its position in the request, and its partition.
struct TxnBatch {
    at: (usize, usize),
    partition: PartitionId,
    producer: Producer,
    sequence: i32,
}

/// Adds or verifies the partitions of all transactional batches. Returns the batches that must be rejected.
///
/// # Errors
/// The client is not authorized for the transactional ID, which fails the whole request.
pub(super) async fn add_or_verify_partitions(
    service: &Service,
    client: &ClientContext,
    request: &ProduceRequest,
    version: i16,
    client_id: Option<&str>,
) -> Result<RejectedBatches, BatchRejection> {
    if !has_transactions(request) {
        return Ok(RejectedBatches::new());
    }
    let authorizer = client.authorizer(service);
    if let Some(id) = &request.transactional_id
        && !authorizer.transactional_id(Operation::Write, id)
    {
        let code = ErrorCode::TransactionalIdAuthorizationFailed;
        return Err((code, TRANSACTIONAL_ID_DENIED));
    }
    let batches = find_batches(service, &authorizer, request, client_id);
    let Some(first) = batches.first() else {
        return Ok(RejectedBatches::new());
    };
    let reject_all = |code, message| {
        batches
            .iter()
            .map(|batch| (batch.at, (code, message)))
            .collect()
    };
    let Some(id) = &request.transactional_id else {
        return Ok(reject_all(
            ErrorCode::TransactionalIdAuthorizationFailed,
            MISSING_TRANSACTIONAL_ID,
        ));
    };
    if batches.iter().any(|batch| batch.producer != first.producer) {
        return Ok(reject_all(
            ErrorCode::InvalidProducerIdMapping,
            MIXED_PRODUCERS,
        ));
    }
    let of = TxnProducer {
        transactional_id: id.to_string(),
        producer: first.producer,
    };
    let membership = match version {
        ADD_VERSION_MIN.. => Membership::Add(2),
        ..ADD_VERSION_MIN => Membership::Verify,
    };
    let partitions = batches
        .iter()
        .map(|batch| (batch.partition, batch.sequence));
    let partitions = partitions.collect();
    let joined = service.engine.transactions.join(of, partitions, membership);
    let rejected = batches
        .iter()
        .zip(joined.await)
        .filter_map(|(batch, result)| {
            let error = result.err()?;
            Some((batch.at, (error_code(error, version), NOT_IN_TRANSACTION)))
        });
    Ok(rejected.collect())
}

/// Whether any batch has the transactional flag. Most requests have none, so this reads only one byte of each batch.
fn has_transactions(request: &ProduceRequest) -> bool {
    let topics = request.topic_data.iter();
    let mut all = topics.flat_map(|topic| topic.partition_data.iter());
    all.any(|data| {
        data.records
            .as_ref()
            .is_some_and(|records| claims_transaction(records))
    })
}

/// The transactional batches whose partitions exist and that the client may write to.
fn find_batches(
    service: &Service,
    authorizer: &Authorizer,
    request: &ProduceRequest,
    client_id: Option<&str>,
) -> Vec<TxnBatch> {
    let mut batches = Vec::new();
    let image = service.engine.image();
    for (topic_at, topic) in request.topic_data.iter().enumerate() {
        for (partition_at, data) in topic.partition_data.iter().enumerate() {
            let Some(header) = data.records.as_ref().and_then(transactional_header) else {
                continue;
            };
            let topic_meta = find(&image, topic)
                .filter(|topic| {
                    has_partition(topic, data.index) && !is_write_protected(topic, client_id)
                })
                .filter(|topic| authorizer.topic(Operation::Write, &topic.name));
            // `start` rejects the others.
            let Some(topic_meta) = topic_meta else {
                continue;
            };
            batches.push(TxnBatch {
                at: (topic_at, partition_at),
                partition: PartitionId::new(topic_meta.id, data.index),
                producer: Producer {
                    id: header.producer_id,
                    epoch: header.producer_epoch,
                },
                sequence: header.base_sequence,
            });
        }
    }
    batches
}

fn transactional_header(batch: &Bytes) -> Option<BatchHeader> {
    let header = BatchHeader::parse(batch).ok()?;
    header.is_transactional().then_some(header)
}

/// Maps a coordinator error to a code that clients of this version understand.
fn error_code(error: TxnError, version: i16) -> ErrorCode {
    match error {
        // Older clients retry this error without refreshing their metadata, which is correct here.
        TxnError::NotAvailable | TxnError::NotCoordinator => ErrorCode::NotEnoughReplicas,
        TxnError::ConcurrentTransactions => ErrorCode::NotEnoughReplicas,
        TxnError::TransactionAbortable if version < ABORTABLE_VERSION_MIN => {
            ErrorCode::InvalidTxnState
        }
        TxnError::TransactionAbortable
        | TxnError::InvalidRequest
        | TxnError::InvalidTimeout
        | TxnError::InvalidTxnState
        | TxnError::ProducerFenced
        | TxnError::InvalidProducerIdMapping
        | TxnError::NotFound
        | TxnError::TooManyPartitions
        | TxnError::RecordTooLarge => errors::txn_compat(error, false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transient_coordinator_errors_are_retriable_in_every_version() {
        for version in [3, 11, 12] {
            for error in [
                TxnError::NotAvailable,
                TxnError::NotCoordinator,
                TxnError::ConcurrentTransactions,
            ] {
                assert_eq!(error_code(error, version), ErrorCode::NotEnoughReplicas);
            }
            let fenced = error_code(TxnError::ProducerFenced, version);
            assert_eq!(fenced, ErrorCode::InvalidProducerEpoch);
        }
        let abortable = |version| error_code(TxnError::TransactionAbortable, version);
        assert_eq!(abortable(10), ErrorCode::InvalidTxnState);
        assert_eq!(abortable(11), ErrorCode::TransactionAbortable);
    }
}
