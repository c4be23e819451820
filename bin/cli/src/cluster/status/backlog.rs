//! Estimates how much a node has left to replicate, from the sizes of its replicas and of their leaders.

use millrace_client_manage::status::{ClusterObservations, ReplicaSizes};
use serde::Serialize;
use std::time::Duration;

/// How far a replica is behind its leader at two points in time, and how much it grew in between.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lag {
    bytes_before: u64,
    pub bytes: u64,
    bytes_replicated: u64,
    elapsed: Duration,
}

impl Lag {
    /// `None` if the replica or its leader could not be measured.
    pub fn of(
        seen: &ClusterObservations,
        topic: &str,
        index: i32,
        leader: i32,
        node: i32,
    ) -> Option<Lag> {
        let (leader, follower) = (seen.sizes.get(&leader)?, seen.sizes.get(&node)?);
        let size = |sizes: &ReplicaSizes| sizes.get(topic)?.get(&index).copied();
        let (before, after) = (size(&follower.before)?, size(&follower.after)?);
        Some(Lag {
            bytes_before: size(&leader.before)?.saturating_sub(before),
            bytes: size(&leader.after)?.saturating_sub(after),
            bytes_replicated: after.saturating_sub(before),
            elapsed: follower.elapsed,
        })
    }
}

/// The replicas of one node that are outside the ISR. The amounts are `None` if any of them could not be measured.
#[derive(Debug, PartialEq, Serialize)]
pub struct Backlog {
    pub node: i32,
    pub replicas: usize,
    pub bytes_left: Option<u64>,
    pub bytes_per_second: Option<u64>,
    /// `None` also if the backlog does not shrink.
    pub seconds_left: Option<u64>,
}

impl Backlog {
    pub fn of(node: i32, lags: &[Option<Lag>]) -> Backlog {
        let total = lags.iter().try_fold(Lag::default(), |sum, lag| {
            lag.map(|lag| Lag {
                bytes_before: sum.bytes_before + lag.bytes_before,
                bytes: sum.bytes + lag.bytes,
                bytes_replicated: sum.bytes_replicated + lag.bytes_replicated,
                elapsed: lag.elapsed,
            })
        });
        // Producers add to the backlog meanwhile, so the estimate uses the rate at which it shrinks.
        let seconds_left = total.and_then(|lag| {
            let shrunk = lag.bytes_before.saturating_sub(lag.bytes);
            let seconds = || lag.elapsed.as_secs_f64() * lag.bytes as f64 / shrunk as f64;
            (shrunk > 0).then(|| seconds().ceil() as u64)
        });
        let rate = |lag: Lag| (lag.bytes_replicated as f64 / lag.elapsed.as_secs_f64()) as u64;
        Backlog {
            node,
            replicas: lags.len(),
            bytes_left: total.map(|lag| lag.bytes),
            bytes_per_second: total.map(rate),
            seconds_left,
        }
    }
}
