//! The request with which a client asks whether any record follows a committed offset.

use serde::{Deserialize, Serialize};

/// A larger lag is reported as it is.
pub const TAIL_OFFSETS_MAX: i64 = 100;
/// Keeps a request within the length of a protocol string.
pub(crate) const POSITIONS_MAX: usize = 100;

/// A partition and a committed offset.
pub type Position = ((String, i32), i64);

/// Sent with ManageCluster. The response lists the positions that are caught up.
#[derive(Serialize, Deserialize)]
pub(crate) struct CaughtUpRequest {
    pub caught_up: Vec<Position>,
}
