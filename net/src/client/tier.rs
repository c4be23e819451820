//! Tiered storage: its status, and the restore of a cluster from its bucket.

use super::{operations, ClientError, Cluster};
use crate::tier_request::TierRequest;
use crate::wire::ErrorCode;
use millrace_engine::tier::status::{RestoreReport, TierStatus};
use serde::de::DeserializeOwned;

/// The status of the entire cluster, without the topics that the user may not describe.
pub fn status(cluster: &mut Cluster) -> Result<TierStatus, ClientError> {
    call(cluster, "the status of tiered storage", TierRequest::Status)
}

/// The problems in the status. Empty with an earlier release, another broker, or without Describe on the cluster.
pub fn problems(cluster: &mut Cluster) -> Result<Vec<String>, ClientError> {
    match status(cluster) {
        Err(ClientError::UnsupportedApi { .. }) => Ok(Vec::new()),
        Err(error)
            if matches!(
                error.code(),
                Some(ErrorCode::InvalidRequest | ErrorCode::ClusterAuthorizationFailed)
            ) =>
        {
            Ok(Vec::new())
        }
        result => Ok(result?.problems),
    }
}

/// May take minutes, which the timeouts of `cluster` must allow. The inner error says why the restore failed.
pub fn restore(cluster: &mut Cluster) -> Result<Result<RestoreReport, String>, ClientError> {
    call(cluster, "cannot restore", TierRequest::Restore)
}

fn call<T: DeserializeOwned>(
    cluster: &mut Cluster,
    what: &str,
    request: TierRequest,
) -> Result<T, ClientError> {
    let json = serde_json::to_string(&request).expect("plain data serialises");
    operations::exchange(cluster, what, json, |bytes| serde_json::from_slice(bytes))
}
