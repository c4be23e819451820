//! The clients that a node has disconnected for a request version that it does not serve.
//!
//! Such a client gets no error, so only the broker can say what is wrong. The shards share one list, because a client that reconnects
//! lands on each of them in turn.

use millrace_rt as rt;
use millrace_wire::versions::ApiRow;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};

const CLIENTS_MAX: usize = 64;
const CLIENT_ID_CHARS_MAX: usize = 255;
/// The time between two log lines about the same client.
const REPEAT_MS: u64 = 3_600_000;
/// Bounds the log when clients pick a new ID for every connection.
const LINES_PER_MINUTE_MAX: u32 = 10;

/// A client and the request for which it was disconnected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnsupportedClient {
    pub address: IpAddr,
    /// Chosen by the client, which may not have authenticated.
    pub client_id: String,
    /// Kafka's name of the API.
    pub request: String,
    pub version: i16,
    /// The versions that this node serves.
    pub version_min: i16,
    pub version_max: i16,
    /// The wall-clock time of the latest attempt.
    pub last_seen_ms: i64,
}

impl UnsupportedClient {
    pub fn is_too_old(&self) -> bool {
        self.version < self.version_min
    }

    /// What the client's owner has to do.
    pub fn remedy(&self) -> &'static str {
        if self.is_too_old() {
            "Kafka 4 has removed this version too. Upgrade the client library, or raise the broker version that it is set to assume."
        } else {
            "Let the client negotiate versions, or lower the broker version that it is set to assume."
        }
    }

    fn is_same(&self, other: &UnsupportedClient) -> bool {
        (self.address, self.version) == (other.address, other.version)
            && self.client_id == other.client_id
            && self.request == other.request
    }
}

struct Entry {
    client: UnsupportedClient,
    logged_ms: Option<i64>,
}

#[derive(Default)]
struct State {
    /// The most recent first.
    entries: VecDeque<Entry>,
    minute: i64,
    lines: u32,
}

impl State {
    /// Remembers an attempt, and returns whether to log it.
    fn record(&mut self, client: UnsupportedClient) -> bool {
        let now_ms = client.last_seen_ms;
        if self.minute != now_ms / 60_000 {
            (self.minute, self.lines) = (now_ms / 60_000, 0);
        }
        let known = self
            .entries
            .iter()
            .position(|entry| entry.client.is_same(&client));
        let mut logged_ms = known.and_then(|at| self.entries.remove(at)?.logged_ms);
        let is_due = self.lines < LINES_PER_MINUTE_MAX
            && logged_ms.is_none_or(|ms| now_ms.abs_diff(ms) >= REPEAT_MS);
        if is_due {
            self.lines += 1;
            logged_ms = Some(now_ms);
        }
        self.entries.truncate(CLIENTS_MAX - 1);
        self.entries.push_front(Entry { client, logged_ms });
        is_due
    }
}

#[derive(Default)]
pub(crate) struct UnsupportedClients(Mutex<State>);

impl UnsupportedClients {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Remembers and logs a client that has sent `version` of the API `served`.
    #[cold]
    pub(crate) fn report(
        &self,
        peer: SocketAddr,
        client_id: Option<&str>,
        served: &ApiRow,
        version: i16,
    ) {
        let client_id = client_id.unwrap_or_default().chars();
        let client = UnsupportedClient {
            address: peer.ip().to_canonical(),
            client_id: client_id.take(CLIENT_ID_CHARS_MAX).collect(),
            request: served.key.to_string(),
            version,
            version_min: served.min,
            version_max: served.max,
            last_seen_ms: rt::wall_ms(),
        };
        let is_due = self.state().record(client.clone());
        if is_due {
            tracing::warn!(
                %peer,
                client_id = ?client.client_id,
                "connection closed: unsupported version {version} of {}, which is served in versions {} to {}. {}",
                client.request,
                client.version_min,
                client.version_max,
                client.remedy()
            );
        }
    }

    pub(crate) fn list(&self) -> Vec<UnsupportedClient> {
        let state = self.state();
        Vec::from_iter(state.entries.iter().map(|entry| entry.client.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(id: impl ToString, last_seen_ms: i64) -> UnsupportedClient {
        UnsupportedClient {
            address: IpAddr::from([10, 0, 0, 1]),
            client_id: id.to_string(),
            request: "Produce".to_owned(),
            version: 2,
            version_min: 3,
            version_max: 13,
            last_seen_ms,
        }
    }

    #[test]
    fn each_client_is_logged_once_an_hour() {
        let mut state = State::default();
        let attempts = [
            ("a", 0),
            ("a", 1),
            ("b", 2),
            ("a", 3_599_999),
            ("a", 3_600_000),
        ];
        let logged = attempts.map(|(id, ms)| state.record(client(id, ms)));
        assert_eq!(logged, [true, false, true, false, true]);
        assert_eq!(state.entries.len(), 2);
    }

    #[test]
    fn changing_client_ids_fill_neither_the_log_nor_the_memory() {
        let mut state = State::default();
        let logged = (0..1_000).filter(|id| state.record(client(id, 0))).count();
        assert_eq!(logged, LINES_PER_MINUTE_MAX as usize);
        assert_eq!(state.entries.len(), CLIENTS_MAX);
        assert_eq!(state.entries[0].client.client_id, "999");
        assert!(state.record(client(999, 60_000)), "it was never logged");
    }
}
