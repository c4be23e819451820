//! Serves a Kafka request on any node, on behalf of an authenticated user.

use super::peers::{Handling, NodeRequest};
use super::{Monitor, Unavailable};
use millrace_engine::api::Blob;
use millrace_rt::Class;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The `timeout_ms` of enveloped requests: they must time out before their envelope.
pub const REQUEST_TIMEOUT_MS: i32 = 8_000;

#[derive(Serialize, Deserialize)]
pub struct Envelope {
    pub user: String,
    pub address: IpAddr,
    /// Without the size prefix, like the response.
    pub frame: Blob,
}

impl NodeRequest for Envelope {
    const NAME: &'static str = "envelope";
    const TIMEOUT: Duration = Duration::from_secs(10);
    type Response = Blob;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<Blob> {
        Box::pin(async move {
            let response = monitor
                .shards
                .run(0, Class::Network, move |gateway| async move {
                    gateway.call(&self.user, self.address, self.frame.0).await
                });
            response
                .await?
                .map(Blob)
                .map_err(|error| Unavailable(error.to_string()))
        })
    }
}
