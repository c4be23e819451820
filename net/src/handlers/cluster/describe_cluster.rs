//! DescribeCluster: the brokers, or the controllers.
//!
//! Every node forwards changes to the metadata quorum, so every node is also a controller endpoint for Kafka's tools
//! (`--bootstrap-controller`, KIP-919).

use crate::advertised::Endpoint;
use crate::client_context::ClientContext;
use crate::handlers::common::operations;
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;
use millrace_wire::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

impl_has_error!(DescribeClusterResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DescribeClusterRequest,
    client: &ClientContext,
) -> DescribeClusterResponse {
    // The endpoint type of an error response stays at its default: version 0 cannot carry another.
    let rejected = |rejection: Rejection| DescribeClusterResponse {
        error_code: rejection.code.code(),
        error_message: Some(rejection.message.into()),
        ..Default::default()
    };
    describe(service, request, client)
        .await
        .unwrap_or_else(rejected)
}

async fn describe(
    service: &Service,
    request: DescribeClusterRequest,
    client: &ClientContext,
) -> Result<DescribeClusterResponse, Rejection> {
    let image = service.engine.image();
    let advertised = service.advertised(&image);
    let (controller_id, live, fenced) = match request.endpoint_type {
        BROKERS => {
            let fenced = if request.include_fenced_brokers {
                advertised.fenced_brokers()
            } else {
                Vec::new()
            };
            (advertised.controller(), advertised.brokers(), fenced)
        }
        CONTROLLERS => {
            let leader = service.engine.metadata.progress().await?.leader;
            let mut nodes = advertised.nodes();
            nodes
                .retain(|node| NodeId(node.id) == image.node_id || image.is_alive(NodeId(node.id)));
            // Tools send their requests to the active controller. Without one they could not even describe the quorum.
            let is_listed = nodes.iter().any(|node| node.id == leader.0);
            let active = if is_listed { leader } else { image.node_id };
            (active.0, nodes, Vec::new())
        }
        i8::MIN..=i8::MAX => {
            let code = ErrorCode::UnsupportedEndpointType;
            return Err(Rejection::new(code, "Unsupported endpoint type"));
        }
    };
    let broker = |endpoint: Endpoint, is_fenced| DescribeClusterBroker {
        broker_id: endpoint.id,
        host: endpoint.host,
        port: endpoint.port,
        rack: endpoint.rack,
        is_fenced,
    };
    let live = live.into_iter().map(|endpoint| broker(endpoint, false));
    let fenced = fenced.into_iter().map(|endpoint| broker(endpoint, true));
    Ok(DescribeClusterResponse {
        endpoint_type: request.endpoint_type,
        cluster_id: image.cluster_id.clone().into(),
        controller_id,
        brokers: live.chain(fenced).collect(),
        cluster_authorized_operations: operations::if_requested(
            request.include_cluster_authorized_operations,
            || operations::with_cluster(&client.authorizer_for(&image)),
        ),
        ..Default::default()
    })
}
