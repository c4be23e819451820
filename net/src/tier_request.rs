//! The requests of `millrace tier`, which are sent with ManageCluster.

use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(tag = "tier", rename_all = "snake_case")]
pub(crate) enum TierRequest {
    /// The response is a `TierStatus`.
    Status,
    /// The response is a `Result<RestoreReport, String>`.
    Restore,
    /// Not a field of `Restore`, which an earlier release would ignore.
    RestoreReadOnly,
    /// The response is a `Result<VerifyReport, String>`.
    Verify {
        topic: Option<String>,
        reads_records: bool,
    },
}
