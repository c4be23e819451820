//! ManageCluster: passes an operator's request to the engine. Cluster Describe is enough for the requests that change nothing.

use crate::client_context::ClientContext;
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use crate::wire::ErrorCode;
use crate::wire::manage_cluster::{ManageClusterRequest, ManageClusterResponse};
use millrace_engine::api::meta::access::Operation;
use millrace_engine::api::{ClusterRequest, DataLossRequest};

impl_has_error!(ManageClusterResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: ManageClusterRequest,
    client: &ClientContext,
) -> ManageClusterResponse {
    match serve(service, &request.request, client).await {
        Ok(response) => ManageClusterResponse {
            response: response.into(),
            ..Default::default()
        },
        Err(rejection) => ManageClusterResponse {
            error_code: rejection.code.code(),
            error_message: Some(rejection.message.into()),
            ..Default::default()
        },
    }
}

async fn serve(
    service: &Service,
    json: &str,
    client: &ClientContext,
) -> Result<Vec<u8>, Rejection> {
    if let Ok(request) = serde_json::from_str(json) {
        let found =
            super::caught_up::serve(&service.engine, &client.authorizer(service), request).await?;
        return Ok(serde_json::to_vec(&found).expect("plain data serialises"));
    }
    if let Ok(request) = serde_json::from_str(json) {
        return super::tier::serve(service, client, request).await;
    }
    if let Ok(request) = serde_json::from_str(json) {
        return super::mirror::serve(service, client, request).await;
    }
    let request = serde_json::from_str::<ClusterRequest>(json);
    let listing = serde_json::from_str::<DataLossRequest>(json);
    let is_read_only = listing.is_ok() || request.as_ref().is_ok_and(ClusterRequest::is_read_only);
    let needed = if is_read_only {
        Operation::Describe
    } else {
        Operation::Alter
    };
    if !client.authorizer(service).cluster(needed) {
        return Err(Rejection::cluster_denied());
    }
    let operations = &service.engine.operations;
    if let Ok(listing) = listing {
        let losses = operations.list_data_loss(&listing).await;
        return Ok(serde_json::to_vec(&losses).expect("plain data serialises"));
    }
    let request = request.map_err(|error| {
        let message = format!("This broker does not know the operation ({error}). Use the millrace command of the broker's release.");
        Rejection::new(ErrorCode::InvalidRequest, message)
    })?;
    let response = operations.serve(request).await?;
    Ok(serde_json::to_vec(&response).expect("plain data serialises"))
}
