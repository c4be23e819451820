//! AddPartitionsToTxn: adds partitions to a client's transaction, or to several transactions on behalf of another broker.
//! Either all partitions of a transaction are added or none.

use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::items::for_each;
use crate::handlers::common::partitions::has_partition;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::txn::types::{AddPartitions, TopicPartitions, TxnError, TxnProducer};
use millrace_meta::Image;
use millrace_meta::access::Operation;
use millrace_wire::ErrorCode;
use millrace_wire::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
};

/// First version with several transactions.
const BATCH_VERSION_MIN: i16 = 4;
/// First version that knows PRODUCER_FENCED.
const FENCED_VERSION_MIN: i16 = 2;

/// The levels of `transaction.version` of clients that send this request themselves, and of clients whose broker sends
/// it.
const LEVEL_OF_CLIENTS: i16 = 0;
const LEVEL_OF_BROKERS: i16 = 2;

impl_has_error!(
    AddPartitionsToTxnResponse:
    error_code,
    results_by_topic_v3_and_below.results_by_partition.partition_error_code,
    results_by_transaction.topic_results.results_by_partition.partition_error_code
);

pub(crate) async fn handle(
    service: &Service,
    request: AddPartitionsToTxnRequest,
    version: i16,
    client: &ClientContext,
) -> AddPartitionsToTxnResponse {
    let authorizer = client.authorizer(service);
    if version >= BATCH_VERSION_MIN {
        // Only brokers send these versions. They speak for clients whose rights they have checked.
        if !authorizer.cluster(Operation::ClusterAction) {
            return AddPartitionsToTxnResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                ..Default::default()
            };
        }
        let results = for_each(request.transactions, |txn| async {
            AddPartitionsToTxnResult {
                transactional_id: txn.transactional_id.clone(),
                topic_results: handle_transaction(service, &Authorizer::ALLOW_ALL, txn, version)
                    .await,
            }
        });
        return AddPartitionsToTxnResponse {
            results_by_transaction: results.await,
            ..Default::default()
        };
    }
    let txn = AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        verify_only: false,
        topics: request.v3_and_below_topics,
    };
    AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: handle_transaction(service, &authorizer, txn, version).await,
        ..Default::default()
    }
}

async fn handle_transaction(
    service: &Service,
    authorizer: &Authorizer,
    txn: AddPartitionsToTxnTransaction,
    version: i16,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let image = service.engine.image();
    if !authorizer.transactional_id(Operation::Write, &txn.transactional_id) {
        let rejected = ErrorCode::TransactionalIdAuthorizationFailed;
        return respond(txn.topics, |_, _| rejected);
    }
    let rejected = |topic: &str, index: i32| {
        if !authorizer.topic(Operation::Write, topic) {
            return Some(ErrorCode::TopicAuthorizationFailed);
        }
        (!exists(&image, topic, index)).then_some(ErrorCode::UnknownTopicOrPartition)
    };
    if any_partition(&txn.topics, |topic, index| rejected(topic, index).is_some()) {
        // An error of one partition keeps all others out.
        return respond(txn.topics, |topic, index| {
            rejected(topic, index).unwrap_or(ErrorCode::OperationNotAttempted)
        });
    }
    let mut partitions = TopicPartitions::new();
    for topic in &txn.topics {
        let indexes = partitions.entry(topic.name.to_string()).or_default();
        indexes.extend(&topic.partitions);
    }
    let of = TxnProducer::new(&txn.transactional_id, txn.producer_id, txn.producer_epoch);
    let code = |error: TxnError| errors::txn_compat(error, version >= FENCED_VERSION_MIN);
    if txn.verify_only {
        return match service.engine.transactions.missing(of, partitions).await {
            Err(error) => respond(txn.topics, |_, _| code(error)),
            Ok(missing) => respond(txn.topics, |topic, index| {
                let indexes = missing.get(topic);
                if indexes.is_some_and(|indexes| indexes.contains(&index)) {
                    code(TxnError::TransactionAbortable)
                } else {
                    ErrorCode::None
                }
            }),
        };
    }
    let adding = AddPartitions {
        of,
        partitions,
        version: match version {
            BATCH_VERSION_MIN.. => LEVEL_OF_BROKERS,
            ..BATCH_VERSION_MIN => LEVEL_OF_CLIENTS,
        },
    };
    let added = service.engine.transactions.add(adding).await;
    let result = added.map_or_else(code, |()| ErrorCode::None);
    respond(txn.topics, |_, _| result)
}

fn exists(image: &Image, topic: &str, index: i32) -> bool {
    let topic = image.topic(topic);
    topic.is_some_and(|topic| has_partition(topic, index))
}

fn any_partition(topics: &[AddPartitionsToTxnTopic], what: impl Fn(&str, i32) -> bool) -> bool {
    topics.iter().any(|topic| {
        topic
            .partitions
            .iter()
            .any(|index| what(&topic.name, *index))
    })
}

fn respond(
    topics: Vec<AddPartitionsToTxnTopic>,
    code: impl Fn(&str, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let topic = |topic: AddPartitionsToTxnTopic| {
        let partition = |index: &i32| AddPartitionsToTxnPartitionResult {
            partition_index: *index,
            partition_error_code: code(&topic.name, *index).code(),
        };
        AddPartitionsToTxnTopicResult {
            results_by_partition: topic.partitions.iter().map(partition).collect(),
            name: topic.name,
        }
    };
    topics.into_iter().map(topic).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::common::response::HasError;
    use crate::handlers::tests::image;

    #[test]
    fn results_are_in_the_places_of_the_request() {
        let image = image(&[("t", 2)]);
        let topic = |name: &'static str, partitions: &[i32]| AddPartitionsToTxnTopic {
            name: name.into(),
            partitions: partitions.to_vec(),
        };
        let topics = vec![topic("t", &[1, 2, -1]), topic("u", &[0])];
        let results = respond(topics, |topic, index| {
            if exists(&image, topic, index) {
                ErrorCode::OperationNotAttempted
            } else {
                ErrorCode::UnknownTopicOrPartition
            }
        });
        let codes: Vec<Vec<(i32, i16)>> = results
            .iter()
            .map(|topic| {
                let each = topic.results_by_partition.iter();
                each.map(|p| (p.partition_index, p.partition_error_code))
                    .collect()
            })
            .collect();
        assert_eq!(codes, [vec![(1, 55), (2, 3), (-1, 3)], vec![(0, 3)]]);
        let response = AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below: results,
            ..Default::default()
        };
        assert!(response.has_error());
    }
}
