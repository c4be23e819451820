//! Scales the limits of the network layer with the number of shards, among which that layer divides them.

use millrace_net::NetConfig;

/// Gives each shard the limits of a node with one shard. The shard's memory and the connection limits still apply.
pub(super) fn scale(net: &mut NetConfig, shards: usize) {
    for limit in [
        &mut net.fetch_sessions_max,
        &mut net.fetch_session_partitions_max,
        &mut net.logging_in_max,
    ] {
        *limit = limit.saturating_mul(shards);
    }
}
