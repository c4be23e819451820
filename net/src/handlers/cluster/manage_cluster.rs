//! ManageCluster: passes an operator's request to the engine. Cluster Describe is enough for the requests that change nothing.

use crate::client_context::ClientContext;
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_client_manage::requests::{CaughtUpRequest, MirrorRequest, TierRequest};
use millrace_engine::api::{ClusterRequest, DataLossRequest};
use millrace_meta::access::Operation;
use millrace_wire::ErrorCode;
use millrace_wire::manage_cluster::{ManageClusterRequest, ManageClusterResponse};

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

/// The kinds of JSON requests.
pub(crate) enum Management {
    CaughtUp(CaughtUpRequest),
    Tier(TierRequest),
    Mirror(MirrorRequest),
    DataLoss(DataLossRequest),
    Cluster(ClusterRequest),
}

impl Management {
    pub(crate) fn parse(json: &str) -> serde_json::Result<Management> {
        serde_json::from_str(json)
            .map(Management::CaughtUp)
            .or_else(|_| serde_json::from_str(json).map(Management::Tier))
            .or_else(|_| serde_json::from_str(json).map(Management::Mirror))
            .or_else(|_| serde_json::from_str(json).map(Management::DataLoss))
            .or_else(|_| serde_json::from_str(json).map(Management::Cluster))
    }
}

async fn serve(
    service: &Service,
    json: &str,
    client: &ClientContext,
) -> Result<Vec<u8>, Rejection> {
    let (authorizer, operations) = (client.authorizer(service), &service.engine.operations);
    let require = |operation| {
        let is_authorized = authorizer.cluster(operation);
        is_authorized.ok_or_else(Rejection::cluster_denied)
    };
    let response = match Management::parse(json) {
        Ok(Management::Tier(request)) => return super::tier::serve(service, client, request).await,
        Ok(Management::Mirror(request)) => {
            return super::mirror::serve(service, client, request).await;
        }
        Ok(Management::CaughtUp(request)) => serde_json::to_vec(
            &super::caught_up::serve(&service.engine, &authorizer, request).await?,
        ),
        Ok(Management::DataLoss(listing)) => {
            require(Operation::Describe)?;
            serde_json::to_vec(&operations.list_data_loss(&listing).await)
        }
        Ok(Management::Cluster(request)) => {
            require(if request.is_read_only() {
                Operation::Describe
            } else {
                Operation::Alter
            })?;
            serde_json::to_vec(&operations.serve(request).await?)
        }
        Err(error) => {
            require(Operation::Alter)?;
            let message = format!(
                "This broker does not know the operation ({error}). Use the millrace command of the broker's release."
            );
            return Err(Rejection::new(ErrorCode::InvalidRequest, message));
        }
    };
    Ok(response.expect("plain data serialises"))
}
