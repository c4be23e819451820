//! UnregisterBroker. Nodes cannot be removed yet, so every request is rejected with its reason.

use crate::advertised::AdvertisedBrokers;
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use crate::wire::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use crate::wire::ErrorCode;

impl_has_error!(UnregisterBrokerResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let image = service.engine.image();
    let rejection = rejection_for(&service.advertised(&image), request.broker_id);
    UnregisterBrokerResponse {
        error_code: rejection.code.code(),
        error_message: Some(rejection.message.into()),
        ..Default::default()
    }
}

/// Why the broker cannot be removed, or does not exist.
fn rejection_for(advertised: &AdvertisedBrokers<'_>, id: i32) -> Rejection {
    let (image, node) = (advertised.image, advertised.node(id));
    if image.broker(node).is_none() {
        let message = format!("Broker {id} is not registered.");
        return Rejection::new(ErrorCode::BrokerIdNotRegistered, message);
    }
    let message = if image.brokers.len() == 1 {
        format!("Broker {id} cannot be unregistered: it is the only node of the cluster.")
    } else if image.is_alive(node) {
        format!("Broker {id} cannot be unregistered: it is online, and Millrace cannot remove nodes from a cluster.")
    } else {
        format!(
            "Broker {id} cannot be unregistered: Millrace cannot remove nodes from a cluster. To replace it, start a node with \
             an empty data directory, --node-id {id} and --cluster-seeds."
        )
    };
    Rejection::new(ErrorCode::InvalidRequest, message)
}
