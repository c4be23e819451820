//! Tiered storage: its status, its verification, and the restore of a cluster from its bucket.

use crate::operations::exchange;
use crate::requests::TierRequest;
use millrace_client::{ClientError, Cluster};
use millrace_tier::status::{RestoreOptions, RestoreReport, TierStatus, VerifyReport};
use millrace_wire::ErrorCode;

/// The status of the entire cluster, without the topics that the user may not describe.
pub fn status(cluster: &mut Cluster) -> Result<TierStatus, ClientError> {
    exchange(cluster, "the status of tiered storage", TierRequest::Status)
}

/// The problems in the status. Empty with another broker, or without Describe on the cluster.
pub fn problems(cluster: &mut Cluster) -> Result<Vec<String>, ClientError> {
    match status(cluster) {
        Err(ClientError::UnsupportedApi { .. }) => Ok(Vec::new()),
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => Ok(Vec::new()),
        result => Ok(result?.problems),
    }
}

/// May take minutes, which the timeouts of `cluster` must allow. The inner error says why the restore failed.
pub fn restore(
    cluster: &mut Cluster,
    options: RestoreOptions,
) -> Result<Result<RestoreReport, String>, ClientError> {
    exchange(cluster, "cannot restore", TierRequest::Restore(options))
}

/// Like [`restore`], for nodes with `--tier-read-only`.
pub fn restore_read_only(
    cluster: &mut Cluster,
    options: RestoreOptions,
) -> Result<Result<RestoreReport, String>, ClientError> {
    exchange(
        cluster,
        "cannot restore",
        TierRequest::RestoreReadOnly(options),
    )
}

/// Checks the objects of one topic or of all. With `reads_records` the broker downloads them, which may take hours.
pub fn verify(
    cluster: &mut Cluster,
    topic: Option<String>,
    reads_records: bool,
) -> Result<Result<VerifyReport, String>, ClientError> {
    exchange(
        cluster,
        "cannot verify",
        TierRequest::Verify {
            topic,
            reads_records,
        },
    )
}
