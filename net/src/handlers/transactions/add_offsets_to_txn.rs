//! AddOffsetsToTxn: adds a group's partition of the offsets topic to a transaction.

use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::coordinator_topics::ensure_topic;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::GROUP_TOPIC;
use millrace_coord::txn::types::TxnProducer;
use millrace_meta::access::Operation;
use millrace_wire::ErrorCode;
use millrace_wire::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

/// First version that knows PRODUCER_FENCED.
const FENCED_VERSION_MIN: i16 = 2;

/// Clients that send this request need no known level of `transaction.version`.
const LEVEL: i16 = 0;

impl_has_error!(AddOffsetsToTxnResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: AddOffsetsToTxnRequest,
    version: i16,
    client: &ClientContext,
) -> AddOffsetsToTxnResponse {
    if let Err(rejected) = authorize(&client.authorizer(service), &request) {
        return AddOffsetsToTxnResponse {
            error_code: rejected.code(),
            ..Default::default()
        };
    }
    let of = TxnProducer::new(
        &request.transactional_id,
        request.producer_id,
        request.producer_epoch,
    );
    // Clients look up the group's coordinator only after this request.
    let code = match ensure_topic(service, GROUP_TOPIC).await {
        Err(rejection) => rejection.code,
        Ok(_) => {
            let broker = &service.engine;
            let added = broker.transactions.add_group(of, &request.group_id, LEVEL);
            let code = |error| errors::txn_compat(error, version >= FENCED_VERSION_MIN);
            added.await.map_or_else(code, |()| ErrorCode::None)
        }
    };
    AddOffsetsToTxnResponse {
        error_code: code.code(),
        ..Default::default()
    }
}

fn authorize(authorizer: &Authorizer, request: &AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    if !authorizer.transactional_id(Operation::Write, &request.transactional_id) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    authorizer
        .group(Operation::Read, &request.group_id)
        .ok_or(ErrorCode::GroupAuthorizationFailed)
}
