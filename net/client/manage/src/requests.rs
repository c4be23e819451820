//! The JSON requests that this crate sends with ManageCluster, other than those of the engine.

use crate::caught_up::Position;
use millrace_meta::mirrors::MirrorSpec;
use millrace_tier::status::RestoreOptions;
use serde::{Deserialize, Serialize};

/// Keeps a [`CaughtUpRequest`] within the length of a protocol string.
pub const POSITIONS_MAX: usize = 100;

/// Asks whether any record follows a committed offset. The response lists the positions that are caught up.
#[derive(Serialize, Deserialize)]
pub struct CaughtUpRequest {
    pub caught_up: Vec<Position>,
}

/// A request of `millrace tier`.
#[derive(Serialize, Deserialize)]
#[serde(tag = "tier", rename_all = "snake_case")]
pub enum TierRequest {
    /// The response is a `TierStatus`.
    Status,
    /// The response is a `Result<RestoreReport, String>`.
    Restore(RestoreOptions),
    /// Not a field of `Restore`, which an earlier release would ignore.
    RestoreReadOnly(RestoreOptions),
    /// The response is a `Result<VerifyReport, String>`.
    Verify {
        topic: Option<String>,
        reads_records: bool,
    },
}

/// A request of `millrace mirror`. Except for the status, the response is a `Result` with a sentence as its error.
#[derive(Serialize, Deserialize)]
#[serde(tag = "mirror", rename_all = "snake_case")]
pub enum MirrorRequest {
    Create {
        spec: MirrorSpec,
        replaces: bool,
        #[serde(default)]
        keeps_local_acls: bool,
    },
    Status,
    Promote {
        name: String,
        topics: Option<String>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        accepted_groups: Vec<String>,
    },
    Failover {
        name: String,
        topics: Option<String>,
    },
    Delete {
        name: String,
    },
}
