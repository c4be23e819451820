//! InitProducerId: assigns a unique producer ID and epoch to an idempotent or transactional producer.

use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::txn::types::InitProducer;
use millrace_meta::MetaError;
use millrace_meta::access::Operation;
use millrace_types::{Producer, ProducerEpoch};
use millrace_wire::ErrorCode;
use millrace_wire::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};

/// First version that knows PRODUCER_FENCED.
const FENCED_VERSION_MIN: i16 = 4;

impl_has_error!(InitProducerIdResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: InitProducerIdRequest,
    version: i16,
    client: &ClientContext,
) -> InitProducerIdResponse {
    let id = request.transactional_id.as_deref();
    if let Err(error) = authorize(&client.authorizer(service), id) {
        return error_response(error);
    }
    let given = match request.transactional_id {
        // Every client retries this code, which Kafka sends while it waits for a block of producer IDs.
        None if request.producer_id < 0 && !service.engine.partitions.admits_new_producer() => {
            Err(ErrorCode::CoordinatorLoadInProgress)
        }
        // Without a transactional id there is nothing to fence: a client that names its old id simply gets a new one.
        None => idempotent(service).await,
        Some(_) => transactional(service, request, version).await,
    };
    match given {
        Ok(producer) => InitProducerIdResponse {
            producer_id: producer.id,
            producer_epoch: producer.epoch.0,
            ..Default::default()
        },
        Err(error) => error_response(error),
    }
}

/// A client that may write to a topic may do so as an idempotent producer.
fn authorize(authorizer: &Authorizer, transactional_id: Option<&str>) -> Result<(), ErrorCode> {
    let (may, rejected) = match transactional_id {
        Some(id) => (
            authorizer.transactional_id(Operation::Write, id),
            ErrorCode::TransactionalIdAuthorizationFailed,
        ),
        None => (
            authorizer.any_topic(Operation::Write)
                || authorizer.cluster(Operation::IdempotentWrite),
            ErrorCode::ClusterAuthorizationFailed,
        ),
    };
    if may { Ok(()) } else { Err(rejected) }
}

async fn idempotent(service: &Service) -> Result<Producer, ErrorCode> {
    match service.engine.metadata.new_producer_id().await {
        Ok(id) => Ok(Producer {
            id,
            epoch: ProducerEpoch::FIRST,
        }),
        Err(error) => {
            // A shortage was logged where it was found.
            if !matches!(error, MetaError::Short(_)) {
                tracing::error!(%error, "cannot allocate a producer ID");
            }
            Err(errors::meta(&error))
        }
    }
}

async fn transactional(
    service: &Service,
    request: InitProducerIdRequest,
    version: i16,
) -> Result<Producer, ErrorCode> {
    let expected = current_producer(&request)?;
    let id = request.transactional_id.unwrap_or_default();
    let init = InitProducer {
        transactional_id: id.to_string(),
        timeout_ms: request.transaction_timeout_ms,
        expected,
    };
    let given = service.engine.transactions.init_producer(init).await;
    given.map_err(|error| errors::txn_compat(error, version >= FENCED_VERSION_MIN))
}

/// The producer's current id and epoch, if the request has them.
fn current_producer(request: &InitProducerIdRequest) -> Result<Option<Producer>, ErrorCode> {
    match (request.producer_id, request.producer_epoch) {
        (-1, -1) => Ok(None),
        (-1, _) | (_, -1) => Err(ErrorCode::InvalidRequest),
        (id, epoch) => Ok(Some(Producer {
            id,
            epoch: ProducerEpoch(epoch),
        })),
    }
}

fn error_response(error: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse {
        error_code: error.code(),
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_id_comes_with_its_epoch() {
        let requested = |producer_id, producer_epoch| {
            current_producer(&InitProducerIdRequest {
                producer_id,
                producer_epoch,
                ..Default::default()
            })
        };
        assert_eq!(requested(-1, -1), Ok(None));
        assert_eq!(
            requested(7, 0),
            Ok(Some(Producer {
                id: 7,
                epoch: ProducerEpoch::FIRST
            }))
        );
        assert_eq!(requested(7, -1), Err(ErrorCode::InvalidRequest));
        assert_eq!(requested(-1, 0), Err(ErrorCode::InvalidRequest));
    }
}
