//! Refreshes the identity provider's JWKS on a dedicated thread.
//!
//! Cached keys stay in use while the provider is unreachable. Refreshes for unknown key IDs are rate-limited, because unauthenticated
//! clients can trigger them.

use super::http::{self, Authorities};
use super::keys::KeySet;
use super::location::ProviderLocation;
use millrace_plumbing::backoff::Backoff;
use millrace_rt::{self as rt, Mono};
use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Minimum time between refreshes for unknown key IDs: for the same ID, and for any ID.
const SAME_KEY_INTERVAL: Duration = Duration::from_secs(60);
const ANY_KEY_INTERVAL: Duration = Duration::from_secs(2);
/// Limits on the number and length of remembered unknown key IDs.
const IDS_MAX: usize = 16;
const ID_BYTES_MAX: usize = 1_000;
/// How long an authentication waits for a refresh.
const WAIT_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Lower bound on the configured refresh and retry intervals.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Where keys come from, and how often.
#[derive(Clone, Debug)]
pub struct KeySource {
    pub at: ProviderLocation,
    pub authorities: Authorities,
    pub refresh: Duration,
    /// The first wait after a failure; each further one is twice as long, up to the greatest.
    pub retry: Duration,
    pub retry_max: Duration,
}

impl KeySource {
    pub(super) fn fetch(&self) -> Result<KeySet, String> {
        let list = match &self.at {
            ProviderLocation::File(path) => {
                std::fs::read(path).map_err(|error| error.to_string())?
            }
            ProviderLocation::Web(url) => {
                let answer = http::get(url, &self.authorities)?;
                if answer.status != 200 {
                    return Err(format!("HTTP status {}", answer.status.as_u16()));
                }
                answer.body
            }
        };
        KeySet::parse(&list)
    }
}

struct State {
    keys: Arc<KeySet>,
    /// Number of completed refresh attempts.
    round: u64,
    /// Unknown key IDs that triggered a refresh, and when.
    unknown_ids: VecDeque<(String, Mono)>,
    /// A refresh is requested or in flight.
    refresh_pending: bool,
    closed: bool,
}

struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The keys of a provider, as they are now.
pub struct ProviderKeys {
    shared: Arc<Shared>,
    is_fixed: bool,
}

impl Drop for ProviderKeys {
    fn drop(&mut self) {
        self.shared.lock().closed = true;
        self.shared.changed.notify_all();
    }
}

impl ProviderKeys {
    fn of(keys: KeySet, is_fixed: bool) -> ProviderKeys {
        let state = State {
            keys: Arc::new(keys),
            round: 0,
            unknown_ids: VecDeque::new(),
            refresh_pending: !is_fixed,
            closed: false,
        };
        let shared = Shared {
            state: Mutex::new(state),
            changed: Condvar::new(),
        };
        ProviderKeys {
            shared: Arc::new(shared),
            is_fixed,
        }
    }

    /// Keys that never change.
    ///
    /// # Errors
    /// What is wrong with the list.
    pub fn fixed(list: &[u8]) -> Result<ProviderKeys, String> {
        Ok(ProviderKeys::of(KeySet::parse(list)?, true))
    }

    /// Starts the refresh thread. A JWKS file must be readable, but an HTTP endpoint need not be reachable yet.
    ///
    /// # Errors
    /// What is wrong with the file, or why there is no thread.
    pub fn keep(source: KeySource) -> Result<ProviderKeys, String> {
        let first = match source.at {
            ProviderLocation::File(_) => source.fetch()?,
            ProviderLocation::Web(_) => KeySet::default(),
        };
        let keys = ProviderKeys::of(first, false);
        let shared = Arc::clone(&keys.shared);
        std::thread::Builder::new()
            .name("millrace-oauth".to_string())
            .spawn(move || refresh_loop(&source, &shared))
            .map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(keys)
    }

    /// The keys, and the round in which they came.
    pub(super) fn current(&self) -> (Arc<KeySet>, u64) {
        let state = self.shared.lock();
        (state.keys.clone(), state.round)
    }

    /// Requests a refresh for a key ID that `round` did not have, and waits. False if no refresh is allowed, or it times out.
    pub(super) async fn refresh_for(&self, id: &str, round: u64) -> bool {
        if self.is_fixed || !self.request_refresh(id, round) {
            return false;
        }
        let until = rt::now() + WAIT_MAX;
        while self.shared.lock().round == round {
            if rt::now() >= until {
                return false;
            }
            rt::sleep(POLL_INTERVAL).await;
        }
        true
    }

    fn request_refresh(&self, id: &str, round: u64) -> bool {
        let mut state = self.shared.lock();
        if state.round != round || state.refresh_pending {
            return true;
        }
        let now = rt::now();
        state
            .unknown_ids
            .retain(|(_, at)| now - *at < SAME_KEY_INTERVAL);
        if id.len() > ID_BYTES_MAX || state.unknown_ids.iter().any(|(known, _)| known == id) {
            return false;
        }
        if state.unknown_ids.len() == IDS_MAX {
            state.unknown_ids.pop_front();
        }
        state.unknown_ids.push_back((id.to_string(), now));
        state.refresh_pending = true;
        self.shared.changed.notify_all();
        true
    }
}

/// Refreshes the keys until [`ProviderKeys`] is dropped.
fn refresh_loop(source: &KeySource, shared: &Shared) {
    let mut failures = 0;
    loop {
        let found = source.fetch();
        let mut state = shared.lock();
        let pause = match found {
            Ok(keys) => {
                let count = keys.len();
                match failures {
                    0 => tracing::debug!(count, "loaded JWKS from {}", source.at),
                    _ => tracing::info!(count, "loaded JWKS from {}", source.at),
                }
                failures = 0;
                state.keys = Arc::new(keys);
                source.refresh
            }
            Err(why) => {
                // Once, not at each try.
                if failures == 0 {
                    let then = if state.keys.is_empty() {
                        "OAUTHBEARER authentication fails until the keys are loaded"
                    } else {
                        "continuing with the cached keys"
                    };
                    tracing::warn!("cannot load JWKS from {}: {why}; {then}", source.at);
                }
                failures += 1;
                Backoff::new(source.retry, source.retry_max).delay(failures - 1)
            }
        };
        let pause = pause.max(PAUSE_MIN);
        state.round += 1;
        state.refresh_pending = false;
        let asked = rt::now();
        loop {
            let waits = if state.refresh_pending {
                pause.min(ANY_KEY_INTERVAL)
            } else {
                pause
            };
            let left = waits.saturating_sub(rt::now() - asked);
            if state.closed {
                return;
            }
            if left.is_zero() {
                break;
            }
            let waited = shared.changed.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        // An authentication that needs a new key from now on waits for this round.
        state.refresh_pending = true;
    }
}
