//! What a connection's client calls itself, and how much it has requested. Moves with the connection between shards.

use millrace_rt as rt;
use millrace_wire::ApiKey;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, OnceCell};
use std::net::SocketAddr;

/// Longer client IDs and software names are truncated.
const NAME_CHARS_MAX: usize = 255;

#[derive(Clone, Default)]
pub(crate) struct ClientStats {
    connected_ms: i64,
    client_id: OnceCell<String>,
    software: OnceCell<(String, String)>,
    bytes_in: Cell<u64>,
    bytes_out: Cell<u64>,
    requests: Cell<u64>,
    /// A bit for each API key that the client has used.
    apis: Cell<u128>,
    errors: Cell<u64>,
    last_error: Cell<Option<i16>>,
    throttled: Cell<u64>,
}

/// An open connection. The counts are since it was accepted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConnectionInfo {
    pub address: SocketAddr,
    pub listener: String,
    pub shard: usize,
    pub principal: String,
    /// Of the first request.
    pub client_id: Option<String>,
    pub software: Option<String>,
    pub software_version: Option<String>,
    /// Wall-clock time.
    pub connected_ms: i64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub requests: u64,
    /// Responses that contained an error.
    pub errors: u64,
    /// Requests after which a quota throttled the client.
    pub throttled: u64,
}

#[cold]
fn truncated(name: &str) -> String {
    name.chars().take(NAME_CHARS_MAX).collect()
}

#[inline]
fn add(counter: &Cell<u64>, amount: usize) {
    counter.set(counter.get() + amount as u64);
}

/// 0 for Millrace's own API, whose key is far above Kafka's.
#[inline]
fn api_bit(key: ApiKey) -> u128 {
    1u128.checked_shl(key.code() as u32).unwrap_or(0)
}

impl ClientStats {
    pub(crate) fn new() -> ClientStats {
        ClientStats {
            connected_ms: rt::wall_ms(),
            ..ClientStats::default()
        }
    }

    /// Counts a request, and returns whether it is the first.
    #[inline]
    pub(crate) fn on_request(&self, key: ApiKey) -> bool {
        self.apis.update(|apis| apis | api_bit(key));
        self.requests.replace(self.requests.get() + 1) == 0
    }

    pub(crate) fn has_used(&self, key: ApiKey) -> bool {
        self.apis.get() & api_bit(key) != 0
    }

    #[inline]
    pub(crate) fn on_response(&self, error: Option<i16>) {
        if error.is_some() {
            add(&self.errors, 1);
            self.last_error.set(error);
        }
    }

    pub(crate) fn last_error(&self) -> Option<i16> {
        self.last_error.get()
    }

    #[inline]
    pub(crate) fn on_received(&self, bytes: usize) {
        add(&self.bytes_in, bytes);
    }

    #[inline]
    pub(crate) fn on_sent(&self, bytes: usize) {
        add(&self.bytes_out, bytes);
    }

    pub(crate) fn on_throttled(&self) {
        add(&self.throttled, 1);
    }

    #[cold]
    pub(crate) fn set_client_id(&self, id: Option<&str>) {
        if let Some(id) = id {
            self.client_id.get_or_init(|| truncated(id));
        }
    }

    pub(crate) fn set_software(&self, name: &str, version: &str) {
        if !name.is_empty() {
            self.software
                .get_or_init(|| (truncated(name), truncated(version)));
        }
    }

    pub(crate) fn describe(
        &self,
        address: SocketAddr,
        listener: &str,
        shard: usize,
        principal: &str,
    ) -> ConnectionInfo {
        let (software, software_version) = self.software.get().cloned().unzip();
        ConnectionInfo {
            address,
            listener: listener.to_owned(),
            shard,
            principal: principal.to_owned(),
            client_id: self.client_id.get().cloned(),
            software,
            software_version,
            connected_ms: self.connected_ms,
            bytes_in: self.bytes_in.get(),
            bytes_out: self.bytes_out.get(),
            requests: self.requests.get(),
            errors: self.errors.get(),
            throttled: self.throttled.get(),
        }
    }
}
