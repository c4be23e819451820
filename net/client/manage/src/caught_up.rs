//! Finds the committed offsets after which only transaction markers and aborted records are left. Their lag is 0.
//!
//! The broker looks, because a fetch would need Read on the topic.

use crate::operations;
use crate::requests::{CaughtUpRequest, POSITIONS_MAX};
use millrace_client::{ClientError, Cluster};
use std::collections::BTreeSet;

/// A larger lag is reported as it is.
pub const TAIL_OFFSETS_MAX: i64 = 100;

/// A partition and a committed offset.
pub type Position = ((String, i32), i64);

/// Takes positions with their lag in offsets. The result is empty with another broker.
pub fn find(
    cluster: &mut Cluster,
    lags: impl Iterator<Item = (Position, i64)>,
) -> Result<BTreeSet<Position>, ClientError> {
    let close = Vec::from_iter(
        lags.filter(|(_, lag)| (1..=TAIL_OFFSETS_MAX).contains(lag))
            .map(|(at, _)| at),
    );
    let mut found = BTreeSet::new();
    for chunk in close.chunks(POSITIONS_MAX) {
        let request = CaughtUpRequest {
            caught_up: chunk.to_vec(),
        };
        match operations::exchange::<Vec<Position>>(cluster, "transaction markers", request) {
            Err(ClientError::UnsupportedApi { .. }) => break,
            result => found.extend(result?),
        }
    }
    Ok(found)
}
