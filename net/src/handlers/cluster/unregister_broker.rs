//! UnregisterBroker: removes a node that has no replicas. Kafka would also remove one that has, and leave its partitions short of them.

use crate::advertised::AdvertisedBrokers;
use crate::handlers::common::change::wait_for_image;
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_engine::api::ClusterRequest;
use millrace_meta::operations::Departure;
use millrace_meta::stop_check::Names;
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;
use millrace_wire::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use std::time::Duration;

/// Enough for the node's vote to move.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

impl_has_error!(UnregisterBrokerResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    match unregister(service, request.broker_id).await {
        Ok(()) => UnregisterBrokerResponse::default(),
        Err(rejection) => UnregisterBrokerResponse {
            error_code: rejection.code.code(),
            error_message: Some(rejection.message.into()),
            ..Default::default()
        },
    }
}

async fn unregister(service: &Service, id: i32) -> Result<(), Rejection> {
    let node = check(&service.advertised(&service.engine.image()), id)?;
    let departure = Departure {
        removes: true,
        successor: None,
        allows_fewer_replicas: false,
    };
    service
        .engine
        .operations
        .serve(ClusterRequest::Depart { node, departure })
        .await?;
    // A node stops serving when it is removed, so it cannot wait for that.
    let is_this_node = node == service.engine.image().node_id;
    if is_this_node
        || wait_for_image(service, REMOVAL_TIMEOUT, |image| {
            image.broker(node).is_none()
        })
        .await
    {
        return Ok(());
    }
    let message = format!(
        "Broker {id} is still being removed; `millrace cluster moves` shows what the removal waits for."
    );
    Err(Rejection::new(ErrorCode::RequestTimedOut, message))
}

/// Returns the node that the broker ID stands for.
fn check(advertised: &AdvertisedBrokers<'_>, id: i32) -> Result<NodeId, Rejection> {
    let (image, node) = (advertised.image, advertised.node(id));
    if image.broker(node).is_none() {
        let message = format!("Broker ID {id} is not currently registered");
        return Err(Rejection::new(ErrorCode::BrokerIdNotRegistered, message));
    }
    let reject = |why: String| {
        Err(Rejection::new(
            ErrorCode::InvalidRequest,
            format!("Broker {id} cannot be unregistered: {why}"),
        ))
    };
    if image.brokers.len() == 1 {
        return reject("it is the only node of the cluster.".to_string());
    }
    let mut replicas = Names::default();
    for partition in image.partitions() {
        if image
            .partition(partition)
            .is_some_and(|meta| meta.replicas.contains(&node))
        {
            replicas.add(|| image.partition_name(partition));
        }
    }
    match replicas.text() {
        None => Ok(node),
        Some(names) => reject(format!(
            "it has replicas of {names}. `millrace cluster remove {node}` reassigns them and then removes the node."
        )),
    }
}
