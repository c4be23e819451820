//! Lists, describes and aborts transactions.

use super::cluster::Cluster;
use super::error::ClientError;
use super::groups::{find_coordinator, is_coordinator_error, is_retriable_if_idempotent};
use super::requests::CoordinatorType;
use millrace_wire::describe_transactions::DescribeTransactionsRequest;
use millrace_wire::init_producer_id::InitProducerIdRequest;
use millrace_wire::list_transactions::ListTransactionsRequest;
use millrace_wire::{ErrorCode, Str};
use std::collections::BTreeMap;

/// The fencing producer starts no transaction, so the smallest timeout will do.
const FENCING_TIMEOUT_MS: i32 = 1;

/// A transactional ID in a ListTransactions response.
#[derive(Clone, Debug, PartialEq)]
pub struct TransactionListing {
    pub id: String,
    pub producer_id: i64,
    pub state: String,
}

/// A transactional ID as its coordinator describes it.
#[derive(Clone, Debug, PartialEq)]
pub struct TransactionDescription {
    pub id: String,
    pub coordinator: i32,
    pub state: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub timeout_ms: i32,
    /// `None` if no transaction has started.
    pub started_ms: Option<i64>,
    pub partitions: BTreeMap<String, Vec<i32>>,
}

/// Lists the transactional IDs of all brokers, sorted. Also returns the errors of the brokers that failed.
pub fn list(
    cluster: &mut Cluster,
) -> Result<(Vec<TransactionListing>, Vec<ClientError>), ClientError> {
    cluster.retry(|cluster| cluster.metadata(Some(&[]), false))?;
    let (mut all, mut errors) = (BTreeMap::new(), Vec::new());
    for node in cluster.nodes() {
        let found = cluster.retry_if(is_coordinator_error, |cluster| {
            let request = ListTransactionsRequest::default();
            let response = cluster.with_node(node, |conn| conn.call(&request))?;
            let what = || format!("the transactions of broker {node}");
            ClientError::check(what, response.error_code, None)?;
            Ok(response.transaction_states)
        });
        match found {
            Err(error) => errors.push(error),
            // An ID is listed twice if its coordinator has moved between the requests.
            Ok(found) => all.extend(found.into_iter().map(|txn| {
                let listed = TransactionListing {
                    id: txn.transactional_id.to_string(),
                    producer_id: txn.producer_id,
                    state: txn.transaction_state.to_string(),
                };
                (listed.id.clone(), listed)
            })),
        }
    }
    Ok((all.into_values().collect(), errors))
}

/// Describes the current transaction of a transactional ID.
pub fn describe(cluster: &mut Cluster, id: &str) -> Result<TransactionDescription, ClientError> {
    let request = DescribeTransactionsRequest {
        transactional_ids: vec![Str::from(id.to_string())],
    };
    let what = || format!("transactional ID {id}");
    cluster.retry_if(is_retriable_if_idempotent, |cluster| {
        let node = find_coordinator(cluster, CoordinatorType::Transaction, id)?.node;
        let response = cluster.with_node(node, |conn| conn.call(&request))?;
        let found = response.transaction_states.into_iter().next();
        let not_found =
            || ClientError::broker(what(), ErrorCode::TransactionalIdNotFound.code(), None);
        let found = found.ok_or_else(not_found)?;
        ClientError::check(what, found.error_code, None)?;
        let topics = found.topics.into_iter();
        Ok(TransactionDescription {
            id: id.to_string(),
            coordinator: node,
            state: found.transaction_state.to_string(),
            producer_id: found.producer_id,
            producer_epoch: found.producer_epoch,
            timeout_ms: found.transaction_timeout_ms,
            started_ms: Some(found.transaction_start_time_ms).filter(|ms| *ms >= 0),
            partitions: topics
                .map(|t| (t.topic.to_string(), t.partitions))
                .collect(),
        })
    })
}

/// Fences the producer of a transactional ID, and waits until its transaction is aborted.
pub fn abort(cluster: &mut Cluster, id: &str) -> Result<(), ClientError> {
    // InitProducerId would create an unknown transactional ID.
    describe(cluster, id)?;
    let request = InitProducerIdRequest {
        transactional_id: Some(Str::from(id.to_string())),
        transaction_timeout_ms: FENCING_TIMEOUT_MS,
        ..InitProducerIdRequest::default()
    };
    let what = || format!("transactional ID {id}");
    // The coordinator returns CONCURRENT_TRANSACTIONS until all abort markers are written.
    let should_retry = |error: &ClientError| {
        is_retriable_if_idempotent(error) || error.code() == Some(ErrorCode::ConcurrentTransactions)
    };
    cluster.retry_if(should_retry, |cluster| {
        let node = find_coordinator(cluster, CoordinatorType::Transaction, id)?.node;
        let response = cluster.with_node(node, |conn| conn.call(&request))?;
        ClientError::check(what, response.error_code, None)
    })
}
