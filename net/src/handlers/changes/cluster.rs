//! Audit entries for changes to the cluster's nodes, features, mirrors and tiered storage.

use super::{Audited, CLUSTER, Changes, Codes};
use crate::audit::Outcome;
use crate::client_context::ClientContext;
use crate::handlers::cluster::manage_cluster::Management;
use millrace_client_manage::requests::{MirrorRequest, TierRequest};
use millrace_engine::api::ClusterResponse;
use millrace_wire::manage_cluster::ManageClusterRequest;
use millrace_wire::unregister_broker::UnregisterBrokerRequest;
use millrace_wire::update_features::UpdateFeaturesRequest;
use serde::Serialize;
use serde::de::IgnoredAny;

impl Audited for UpdateFeaturesRequest {
    fn is_change(&self, _client: &ClientContext) -> bool {
        !self.validate_only
    }

    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        // From version 2 on, a response has no result for each feature.
        let results = response.results.iter();
        let codes = Codes::new(
            response.error_code,
            results.map(|one| (&one.feature, one.error_code)),
        );
        for update in &self.feature_updates {
            let code = if response.results.is_empty() {
                response.error_code
            } else {
                codes.get(&update.feature)
            };
            let change = format_args!("level={}", update.max_version_level);
            changes.add(("Feature", &update.feature), code, change);
        }
    }
}

impl Audited for UnregisterBrokerRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let id = self.broker_id.to_string();
        changes.add(("Broker", &id), response.error_code, "");
    }
}

/// The request as it was parsed, which leaves out whatever else the client has sent. `None` if it changes nothing.
fn requested_change(json: &str) -> Option<String> {
    fn text(request: &impl Serialize) -> Option<String> {
        Some(serde_json::to_string(request).expect("plain data serialises"))
    }
    match Management::parse(json).ok()? {
        Management::CaughtUp(_)
        | Management::DataLoss(_)
        | Management::Tier(TierRequest::Status | TierRequest::Verify { .. })
        | Management::Mirror(MirrorRequest::Status) => None,
        Management::Cluster(request) if request.is_read_only() => None,
        Management::Cluster(request) => text(&request),
        Management::Tier(request) => text(&request),
        Management::Mirror(request) => text(&request),
    }
}

impl Audited for ManageClusterRequest {
    fn is_change(&self, _client: &ClientContext) -> bool {
        requested_change(&self.request).is_some()
    }

    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let change = requested_change(&self.request).unwrap_or_default();
        let body = &response.response;
        if let Ok(Err(reason)) = serde_json::from_slice::<Result<IgnoredAny, String>>(body) {
            // Such an operation has several steps, and may have completed some.
            changes.write(Outcome::NotConfirmed, CLUSTER, &change, &reason);
        } else if let Ok(ClusterResponse::Stop(verdict)) = serde_json::from_slice(body)
            && !verdict.may_stop()
        {
            changes.write(Outcome::Rejected, CLUSTER, &change, "the node may not stop");
        } else {
            changes.add(CLUSTER, response.error_code, change);
        }
    }
}
