//! EndTxn: commits or aborts a transaction. A reported outcome is final.
//! Clients that bump their epoch with each transaction get the new epoch in the response.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::txn::types::{EndTxn, TxnProducer};
use millrace_meta::access::Operation;
use millrace_wire::ErrorCode;
use millrace_wire::end_txn::{EndTxnRequest, EndTxnResponse};

/// First version that knows PRODUCER_FENCED.
const FENCED_VERSION_MIN: i16 = 2;
/// First version of clients that bump the epoch with each transaction.
const BUMP_VERSION_MIN: i16 = 5;

impl_has_error!(EndTxnResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: EndTxnRequest,
    version: i16,
    client: &ClientContext,
) -> EndTxnResponse {
    let authorizer = client.authorizer(service);
    if !authorizer.transactional_id(Operation::Write, &request.transactional_id) {
        return EndTxnResponse {
            error_code: ErrorCode::TransactionalIdAuthorizationFailed.code(),
            ..Default::default()
        };
    }
    let end = EndTxn {
        of: TxnProducer::new(
            &request.transactional_id,
            request.producer_id,
            request.producer_epoch,
        ),
        commit: request.committed,
        version: level(version),
    };
    match service.engine.transactions.end(end).await {
        Ok(producer) => EndTxnResponse {
            producer_id: producer.id,
            producer_epoch: producer.epoch.0,
            ..Default::default()
        },
        Err(error) => EndTxnResponse {
            error_code: errors::txn_compat(error, version >= FENCED_VERSION_MIN).code(),
            ..Default::default()
        },
    }
}

/// The level of `transaction.version` of clients that use this version.
fn level(version: i16) -> i16 {
    match version {
        BUMP_VERSION_MIN.. => 2,
        ..BUMP_VERSION_MIN => 0,
    }
}
