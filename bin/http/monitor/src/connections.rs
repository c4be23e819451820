//! The client connections of a node, with their recent throughput.

use super::peers::{Handling, NodeRequest};
use super::{Monitor, lock};
use millrace_net::{ConnectionInfo, UnsupportedClient};
use millrace_plumbing::time::wall_ms;
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// Rates over a shorter time would be noise.
const INTERVAL_MS_MIN: i64 = 1_000;

#[derive(Clone, Copy)]
struct Counts {
    at_ms: i64,
    bytes_in: u64,
    bytes_out: u64,
}

/// The last two readings of each connection, by its address and start time.
#[derive(Default)]
pub(super) struct PreviousCounts(HashMap<(SocketAddr, i64), [Counts; 2]>);

#[derive(Serialize, Deserialize)]
pub struct Connection {
    pub node: NodeId,
    #[serde(flatten)]
    pub info: ConnectionInfo,
    /// Kafka's name of the error code.
    pub last_error: Option<String>,
    /// Since the previous request for the connections, or since the connection was accepted.
    pub bytes_in_per_second: f64,
    pub bytes_out_per_second: f64,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct GetConnections {}

impl NodeRequest for GetConnections {
    const NAME: &'static str = "connections";
    type Response = Vec<Connection>;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<Vec<Connection>> {
        Box::pin(async move {
            let by_shard = monitor
                .shards
                .run_on_all(|gateway| async move { gateway.connections().await })
                .await?;
            let (at_ms, mut counts) = (wall_ms(), lock(&monitor.connection_counts));
            let previous = std::mem::take(&mut counts.0);
            let with_rates = |(info, error): (ConnectionInfo, Option<i16>)| {
                let key = (info.address, info.connected_ms);
                let accepted = Counts {
                    at_ms: info.connected_ms,
                    bytes_in: 0,
                    bytes_out: 0,
                };
                let [mut base, mut latest] = previous.get(&key).copied().unwrap_or([accepted; 2]);
                if at_ms - latest.at_ms >= INTERVAL_MS_MIN {
                    (base, latest) = (
                        latest,
                        Counts {
                            at_ms,
                            bytes_in: info.bytes_in,
                            bytes_out: info.bytes_out,
                        },
                    );
                }
                counts.0.insert(key, [base, latest]);
                let seconds = (at_ms - base.at_ms).max(INTERVAL_MS_MIN) as f64 / 1e3;
                Connection {
                    node: monitor.node,
                    last_error: error
                        .and_then(ErrorCode::from_code)
                        .map(|code| code.name().to_owned()),
                    bytes_in_per_second: info.bytes_in.saturating_sub(base.bytes_in) as f64
                        / seconds,
                    bytes_out_per_second: info.bytes_out.saturating_sub(base.bytes_out) as f64
                        / seconds,
                    info,
                }
            };
            Ok(by_shard.into_iter().flatten().map(with_rates).collect())
        })
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct GetUnsupportedClients {}

impl NodeRequest for GetUnsupportedClients {
    const NAME: &'static str = "unsupported-clients";
    type Response = Vec<UnsupportedClient>;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<Self::Response> {
        Box::pin(async move { Ok(monitor.net.unsupported_clients()) })
    }
}
