//! An object store in memory, with latency, limits and faults.
//!
//! The store is a machine of its own: a request that was sent takes effect even if its sender has cancelled it or crashed.

use super::seeds::Rng;
use bytes::Bytes;
use millrace_rt::sim::{MachineId, Sim};
use millrace_rt::{self as rt, Mono};
use millrace_tier::ObjectStore;
use millrace_tier::store::{
    ETag, KEYS_PER_REQUEST_MAX, OBJECT_BYTES_MAX, Precondition, Progress, StoreError, StoreFuture,
};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

const MACHINE: MachineId = MachineId(99);
/// The longest delay of a request, which spans a failover.
pub const DELAY_MAX: Duration = Duration::from_secs(8);
const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Transfers take turns on a limited link in units of this size.
const PACKET_BYTES: usize = 16 << 10;

pub type Objects = BTreeMap<String, Bytes>;
/// Called with the key of each object that a request has written or deleted.
pub type Observer = Box<dyn FnMut(&Objects, &str) + Send>;
/// Chooses the fault of a request, instead of the [`Condition`].
pub type Script = Box<dyn FnMut(&Request) -> Option<Fault> + Send>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Method {
    Get,
    Put,
    List,
    Delete,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    pub node: i32,
    pub method: Method,
    /// The directory of a listing, or the first key of a deletion.
    pub key: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Fails without effect.
    Rejected,
    /// Takes effect, and fails. A deletion takes effect in part.
    ResponseLost,
    /// A proxy sends the request twice, so that a conditional write fails on its own result.
    Repeated,
    /// Fails, and takes effect later.
    Late,
    /// Fails, and takes effect at [`SimStore::heal`].
    Held,
    SlowRequest,
    SlowResponse,
    /// Never completes.
    Hung,
    /// A read returns a flipped bit or too few bytes.
    Corrupt,
    /// Fails without effect, and asks for fewer requests.
    Throttled,
    NoBucket,
}

const RANDOM_FAULTS: [Fault; 7] = [
    Fault::Rejected,
    Fault::ResponseLost,
    Fault::Repeated,
    Fault::Late,
    Fault::SlowRequest,
    Fault::SlowResponse,
    Fault::Corrupt,
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    Healthy,
    /// One request in this many has a random fault.
    Flaky(u64),
    Down,
    /// Down for this node.
    Unreachable(i32),
    /// Throttles the writes beyond this many in flight.
    Throttling(usize),
}

struct State {
    objects: Objects,
    rng: Rng,
    latency_ms: (u64, u64),
    condition: Condition,
    script: Option<Script>,
    observer: Option<Observer>,
    requests: Vec<Request>,
    writes_in_flight: usize,
    /// The bytes per second that all uploads share.
    bandwidth: Option<u64>,
    link_free_at: Mono,
    quota_bytes: Option<usize>,
    traffic: Traffic,
}

/// The bytes of all requests and responses, including failed ones.
#[derive(Clone, Copy, Default, Debug)]
pub struct Traffic {
    pub received: usize,
    pub sent: usize,
}

/// Clones refer to the same store.
#[derive(Clone)]
pub struct SimStore(Arc<Mutex<State>>);

/// As in S3, equal content has the same ETag.
fn etag(content: &[u8]) -> ETag {
    format!("{:x}-{:x}", content.len(), crc32fast::hash(content))
}

impl State {
    fn choose_fault(&mut self, request: &Request) -> Option<Fault> {
        if let Some(script) = &mut self.script {
            return script(request);
        }
        match self.condition {
            Condition::Healthy => None,
            Condition::Flaky(one_in) => self
                .rng
                .one_in(one_in)
                .then(|| self.rng.pick(&RANDOM_FAULTS)),
            Condition::Down => Some(Fault::Rejected),
            Condition::Unreachable(node) => (node == request.node).then_some(Fault::Rejected),
            Condition::Throttling(writes_max) => (request.method == Method::Put
                && self.writes_in_flight >= writes_max)
                .then_some(Fault::Throttled),
        }
    }

    fn one_way_delay(&mut self, is_slow: bool) -> Duration {
        if is_slow {
            return DELAY_MAX / self.rng.between(1, 16) as u32;
        }
        Duration::from_millis(self.rng.between(self.latency_ms.0, self.latency_ms.1)) / 2
    }

    fn stored_bytes(&self) -> usize {
        self.objects.values().map(Bytes::len).sum()
    }

    fn notify(&mut self, key: &str) {
        if let Some(observer) = &mut self.observer {
            observer(&self.objects, key);
        }
    }

    fn corrupt(&mut self, content: &[u8]) -> Bytes {
        let mut content = content.to_vec();
        let at = self.rng.below(content.len() as u64) as usize;
        if self.rng.one_in(4) {
            content.truncate(at);
        } else {
            content[at] ^= 1 << self.rng.below(8);
        }
        content.into()
    }
}

impl SimStore {
    /// `latency_ms` bounds the duration of a request without a fault. At first, bandwidth and space are unlimited.
    pub fn new(seed: u64, latency_ms: (u64, u64)) -> SimStore {
        SimStore(Arc::new(Mutex::new(State {
            objects: Objects::new(),
            rng: Rng::new(seed),
            latency_ms,
            condition: Condition::Healthy,
            script: None,
            observer: None,
            requests: Vec::new(),
            writes_in_flight: 0,
            bandwidth: None,
            link_free_at: Mono(0),
            quota_bytes: None,
            traffic: Traffic::default(),
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("a panic ends the run")
    }

    pub fn set_condition(&self, condition: Condition) {
        tracing::info!(?condition, "store: the condition changes");
        self.state().condition = condition;
    }

    pub fn set_script(&self, script: impl FnMut(&Request) -> Option<Fault> + Send + 'static) {
        self.state().script = Some(Box::new(script));
    }

    pub fn set_bandwidth(&self, bytes_per_second: Option<u64>) {
        self.state().bandwidth = bytes_per_second;
    }

    /// Rejects the writes with which the objects would exceed `bytes`.
    pub fn set_quota(&self, bytes: Option<usize>) {
        self.state().quota_bytes = bytes;
    }

    pub fn stored_bytes(&self) -> usize {
        self.state().stored_bytes()
    }

    /// The traffic since the last call.
    pub fn take_traffic(&self) -> Traffic {
        std::mem::take(&mut self.state().traffic)
    }

    /// Waits until the link has carried the body of a request.
    async fn receive(&self, bytes: usize, progress: &Progress) {
        for at in (0..bytes).step_by(PACKET_BYTES) {
            let packet = PACKET_BYTES.min(bytes - at);
            let arrival = {
                let mut state = self.state();
                state.traffic.received += packet;
                let took = state
                    .bandwidth
                    .map(|rate| Duration::from_secs_f64(packet as f64 / rate as f64));
                took.map(|took| {
                    state.link_free_at = state.link_free_at.max(rt::now()) + took;
                    state.link_free_at
                })
            };
            if let Some(arrival) = arrival {
                rt::sleep_until(arrival).await;
                progress.add(packet);
            }
        }
    }

    pub fn set_observer(&self, observer: Observer) {
        self.state().observer = Some(observer);
    }

    /// Injects no further fault. Delayed requests arrive within [`DELAY_MAX`].
    pub fn heal(&self) {
        self.set_condition(Condition::Healthy);
        self.set_bandwidth(None);
        self.set_quota(None);
        self.state().script = None;
    }

    pub fn is_writing(&self) -> bool {
        self.state().writes_in_flight > 0
    }

    pub fn objects(&self) -> Objects {
        self.state().objects.clone()
    }

    /// Replaces or removes an object, unseen by the observer.
    pub fn tamper(&self, key: &str, content: Option<Bytes>) {
        match content {
            Some(content) => self.state().objects.insert(key.to_string(), content),
            None => self.state().objects.remove(key),
        };
    }

    /// The requests since the last call.
    pub fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.state().requests)
    }

    fn send<T: 'static>(
        &self,
        method: Method,
        key: &str,
        (body_bytes, progress): (usize, Progress),
        execute: impl Fn(&mut State, &str, Option<Fault>) -> Result<T, StoreError> + 'static,
    ) -> StoreFuture<T> {
        let sim = Sim::handle();
        let (node, key) = (sim.node().0 as i32, key.to_string());
        let request = Request { node, method, key };
        let mut state = self.state();
        let fault = state.choose_fault(&request);
        let there = state.one_way_delay(matches!(fault, Some(Fault::Late | Fault::SlowRequest)));
        let back = state.one_way_delay(fault == Some(Fault::SlowResponse));
        state.requests.push(request.clone());
        state.writes_in_flight += usize::from(method == Method::Put);
        drop(state);
        let failure = || Err(StoreError::Failed("503 Service Unavailable".into()));
        let store = self.clone();
        let serving = sim.spawn_on(MACHINE, async move {
            rt::sleep(there).await;
            store.receive(body_bytes, &progress).await;
            while fault == Some(Fault::Held) && store.state().script.is_some() {
                rt::sleep(HOLD_POLL_INTERVAL).await;
            }
            let execute = || execute(&mut store.state(), &request.key, fault);
            let result = match fault {
                Some(Fault::Rejected | Fault::Hung) => failure(),
                Some(Fault::Throttled) => Err(StoreError::Throttled("503 Slow Down".into())),
                Some(Fault::NoBucket) => Err(StoreError::NoBucket("404 NoSuchBucket".into())),
                Some(Fault::ResponseLost) => execute().and(failure()),
                Some(Fault::Repeated) => execute().and_then(|_| execute()),
                _ => execute(),
            };
            store.state().writes_in_flight -= usize::from(method == Method::Put);
            tracing::debug!(?request, ?fault, error = ?result.as_ref().err(), "store:");
            result
        });
        Box::pin(async move {
            let result = match fault {
                Some(Fault::Late | Fault::Held) => failure(),
                Some(Fault::Hung) => std::future::pending().await,
                _ => serving.await,
            };
            rt::sleep(back).await;
            result
        })
    }
}

impl ObjectStore for SimStore {
    fn get(&self, key: &str, range: Option<Range<u64>>, _: Progress) -> StoreFuture<(Bytes, ETag)> {
        self.send(
            Method::Get,
            key,
            Default::default(),
            move |state, key, fault| {
                let object = state.objects.get(key).ok_or(StoreError::NotFound)?;
                let mut content = match &range {
                    None => object.clone(),
                    Some(range) if range.start >= object.len() as u64 => {
                        return Err(StoreError::Failed("416 Range Not Satisfiable".into()));
                    }
                    Some(range) => {
                        object.slice(range.start as usize..object.len().min(range.end as usize))
                    }
                };
                let etag = etag(object);
                if fault == Some(Fault::Corrupt) && !content.is_empty() {
                    content = state.corrupt(&content);
                }
                state.traffic.sent += content.len();
                Ok((content, etag))
            },
        )
    }

    fn put(
        &self,
        key: &str,
        body: Bytes,
        condition: Precondition,
        progress: Progress,
    ) -> StoreFuture<ETag> {
        let content = Bytes::copy_from_slice(&body);
        assert!(content.len() <= OBJECT_BYTES_MAX, "{key} is too large");
        self.send(
            Method::Put,
            key,
            (content.len(), progress),
            move |state, key, _| {
                if state
                    .quota_bytes
                    .is_some_and(|quota| state.stored_bytes() + content.len() > quota)
                {
                    return Err(StoreError::Full(
                        "the bucket is full (403 QuotaExceeded)".into(),
                    ));
                }
                let stored = state.objects.get(key);
                let is_met = match &condition {
                    Precondition::None => true,
                    Precondition::Absent => stored.is_none(),
                    Precondition::Matches(expected) => {
                        stored.is_some_and(|stored| etag(stored) == *expected)
                    }
                };
                if !is_met {
                    return Err(StoreError::PreconditionFailed);
                }
                state.objects.insert(key.to_string(), content.clone());
                state.notify(key);
                Ok(etag(&content))
            },
        )
    }

    fn list(&self, directory: &str, after: &str) -> StoreFuture<Vec<String>> {
        let after = after.to_string();
        self.send(
            Method::List,
            directory,
            Default::default(),
            move |state, directory, _| {
                let prefix = format!("{directory}/");
                let keys = state.objects.range(prefix.clone()..).map(|(key, _)| key);
                let keys = keys
                    .take_while(|key| key.starts_with(&prefix))
                    .filter(|key| **key > after);
                Ok(keys.take(KEYS_PER_REQUEST_MAX).cloned().collect())
            },
        )
    }

    fn delete(&self, keys: Vec<String>) -> StoreFuture<()> {
        assert!(keys.len() <= KEYS_PER_REQUEST_MAX, "too many keys");
        let first = keys.first().cloned().unwrap_or_default();
        self.send(
            Method::Delete,
            &first,
            Default::default(),
            move |state, _, fault| {
                for key in &keys {
                    let is_skipped = fault == Some(Fault::ResponseLost) && state.rng.one_in(2);
                    if !is_skipped && state.objects.remove(key).is_some() {
                        state.notify(key);
                    }
                }
                Ok(())
            },
        )
    }
}
