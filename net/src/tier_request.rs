//! The requests of `millrace tier`, which are sent with ManageCluster.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(tag = "tier", rename_all = "snake_case")]
pub(crate) enum TierRequest {
    /// The response is a `TierStatus`.
    Status,
    /// The response is a `Result<RestoreReport, String>`.
    Restore,
}
