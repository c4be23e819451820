//! DescribeTransactions: returns the transaction state of transactional IDs.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::items::{deduplicate, for_each};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::txn::types::{DescribedTxn, TxnError};
use millrace_meta::access::Operation;
use millrace_wire::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, DescribedTransaction,
    DescribedTransactionTopic,
};
use millrace_wire::{ErrorCode, Str};

impl_has_error!(DescribeTransactionsResponse: transaction_states.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DescribeTransactionsRequest,
    client: &ClientContext,
) -> DescribeTransactionsResponse {
    let authorizer = &client.authorizer(service);
    let ids = deduplicate(request.transactional_ids, Str::clone);
    let states = for_each(ids, |id| async move {
        if !authorizer.transactional_id(Operation::Describe, &id) {
            return DescribedTransaction {
                error_code: ErrorCode::TransactionalIdAuthorizationFailed.code(),
                transactional_id: id,
                ..Default::default()
            };
        }
        let described = service.engine.transactions.describe(id.to_string()).await;
        let mut state = respond(id, described);
        state
            .topics
            .retain(|topic| authorizer.can_describe_topic(&topic.topic));
        state
    });
    DescribeTransactionsResponse {
        transaction_states: states.await,
        ..Default::default()
    }
}

fn respond(id: Str, described: Result<DescribedTxn, TxnError>) -> DescribedTransaction {
    match described {
        Err(error) => DescribedTransaction {
            error_code: errors::txn(error).code(),
            transactional_id: id,
            ..Default::default()
        },
        Ok(txn) => DescribedTransaction {
            error_code: 0,
            transactional_id: id,
            transaction_state: Str::from_static(txn.state.name()),
            transaction_timeout_ms: txn.timeout_ms,
            transaction_start_time_ms: txn.started_ms,
            producer_id: txn.producer.id,
            producer_epoch: txn.producer.epoch.0,
            topics: txn
                .partitions
                .into_iter()
                .map(|(topic, partitions)| DescribedTransactionTopic {
                    topic: topic.into(),
                    partitions: partitions.into_iter().collect(),
                })
                .collect(),
        },
    }
}
