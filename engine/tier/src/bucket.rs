//! A shard's client of the object store: timeouts, counters, quotas and the memory for transfers.

use crate::cache::{BlockCache, IndexCache, UNREAD_TIME_MAX};
use crate::daily::History;
use crate::outage::Failures;
use crate::status::{DailyRequests, TierCounters};
use crate::store::{
    ETag, KEYS_PER_REQUEST_MAX, OBJECT_BYTES_MAX, Precondition, Progress, StoreError, StoreFuture,
};
use crate::window::Signal;
use crate::{ObjectStore, TierError, TierOptions, codec};
use bytes::Bytes;
use futures_lite::future::or;
use millrace_rt::{self as rt, Mono, Semaphore};
use serde::de::DeserializeOwned;
use std::cell::{Cell, RefCell};
use std::ops::{ControlFlow, Range};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A request fails after this time without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Sockets and proxies may buffer an entire body, and so hide its progress. A write gets a further second for this many bytes.
const BYTES_PER_SECOND_MIN: usize = 256 << 10;
/// Less is no progress, which bounds the duration of a request.
const PROGRESS_BYTES_MIN: u64 = 4096;
/// A read without a byte after this time is sent a second time.
const HEDGE_DELAY: Duration = Duration::from_secs(2);
/// Few, because all reads are late when the link is the cause.
const HEDGES_MAX: u64 = 2;
const DELETE_TIME_PER_KEY: Duration = Duration::from_millis(20);
const LOOKUPS_MAX: u64 = 16;
const INSPECTIONS_MAX: u64 = 32;
pub(crate) const MISPLACED: &str = "the content is that of another object";

/// A rate limit that the shards of a node share.
#[derive(Default)]
pub(crate) struct Throttle {
    /// 0 for no limit.
    bytes_per_second: AtomicU64,
    free_at_ns: AtomicU64,
}

impl Throttle {
    pub fn set_rate(&self, bytes_per_second: Option<u64>) {
        let rate = bytes_per_second.unwrap_or(0);
        if self.bytes_per_second.swap(rate, Relaxed) != rate {
            self.free_at_ns.store(0, Relaxed);
        }
    }

    pub async fn admit(&self, bytes: usize) {
        let (rate, now) = (self.bytes_per_second.load(Relaxed), rt::now().0);
        let Some(cost) = (bytes as u64 * 1_000_000_000).checked_div(rate) else {
            return;
        };
        let (Ok(turn) | Err(turn)) = self.free_at_ns.try_update(Relaxed, Relaxed, |at| {
            Some(at.max(now).saturating_add(cost))
        });
        // In steps, so that raising a quota takes effect.
        while rt::now() < Mono(turn) && self.bytes_per_second.load(Relaxed) == rate {
            rt::sleep_until(Mono(turn).min(rt::now() + Duration::from_secs(1))).await;
        }
    }
}

/// A decoded object, with the ETag that its replacement has to match.
pub struct Stored<T> {
    pub value: T,
    pub etag: ETag,
}

pub struct Bucket {
    options: Option<Arc<TierOptions>>,
    counters: RefCell<TierCounters>,
    history: RefCell<History>,
    failures: Cell<Failures>,
    is_full: Cell<bool>,
    hedges: Semaphore,
    /// Held by the shard's first part that waits for the node's upload window.
    window_turn: Semaphore,
    pub(crate) upload_memory: Semaphore,
    /// Limits the readers that hold a page or an index.
    pub(crate) lookups: Semaphore,
    /// The same for surveys, which must not hold up readers.
    pub(crate) inspections: Semaphore,
    pub(crate) blocks: BlockCache,
    pub(crate) indexes: IndexCache,
}

impl Bucket {
    /// Without `options`, every request fails.
    pub fn new(options: Option<Arc<TierOptions>>, memory_bytes: usize) -> Rc<Bucket> {
        Rc::new(Bucket {
            options,
            counters: RefCell::default(),
            history: RefCell::default(),
            failures: Cell::default(),
            is_full: Cell::default(),
            hedges: Semaphore::new(HEDGES_MAX),
            window_turn: Semaphore::new(1),
            upload_memory: Semaphore::new(memory_bytes as u64 / 2),
            lookups: Semaphore::new(LOOKUPS_MAX),
            inspections: Semaphore::new(INSPECTIONS_MAX),
            blocks: BlockCache::new(memory_bytes / 16 * 7),
            indexes: IndexCache::new(memory_bytes / 16),
        })
    }

    pub fn options(&self) -> Result<&TierOptions, TierError> {
        self.options.as_deref().ok_or(TierError::NotConfigured)
    }

    pub fn is_read_only(&self) -> bool {
        self.options().is_ok_and(|options| options.is_read_only)
    }

    fn writable_store(&self) -> Result<&dyn ObjectStore, TierError> {
        if self.is_read_only() {
            return Err(TierError::ReadOnly);
        }
        Ok(&*self.options()?.store)
    }

    /// The memory that uploads may take.
    pub fn upload_bytes_max(&self) -> usize {
        self.upload_memory.capacity() as usize
    }

    /// Passes the memory of the unconsumed blocks and the indexes to `report` whenever it has changed. Frees abandoned blocks.
    pub async fn watch_read_memory(&self, report: impl Fn(usize)) {
        let mut evicted_at = rt::now();
        loop {
            if rt::now() - evicted_at >= UNREAD_TIME_MAX {
                self.blocks.evict_abandoned();
                evicted_at = rt::now();
            }
            report(self.blocks.bytes() + self.indexes.bytes());
            let changed = or(self.blocks.grown.notified(), self.blocks.changed.notified());
            let deadline = (self.blocks.bytes() > 0).then(|| evicted_at + UNREAD_TIME_MAX);
            rt::until(deadline, changed).await;
        }
    }

    pub fn counters(&self) -> TierCounters {
        *self.counters.borrow()
    }

    pub fn daily_requests(&self) -> Option<DailyRequests> {
        self.history.borrow().per_day(rt::now(), self.counters())
    }

    /// Whether a write has exceeded the bucket's quota, and none has succeeded since.
    pub fn is_full(&self) -> bool {
        self.is_full.get()
    }

    /// Whether the last request failed.
    pub fn is_failing(&self) -> bool {
        !self.failures.get().is_empty()
    }

    /// Whether all requests have failed for half a minute.
    pub fn has_outage(&self) -> bool {
        self.failures.get().is_outage(rt::now())
    }

    /// Waits for a request for as long as it makes progress, and records its outcome.
    async fn finish<T>(
        &self,
        mut request: StoreFuture<T>,
        progress: &Progress,
        timeout: Duration,
    ) -> Result<T, StoreError> {
        let (began, mut transferred) = (rt::now(), 0);
        let response = loop {
            if let Some(response) = rt::timeout(timeout, &mut request).await {
                break response;
            }
            if progress.bytes() < transferred + PROGRESS_BYTES_MIN {
                break Err(StoreError::Failed(format!(
                    "no response within {timeout:?}"
                )));
            }
            transferred = progress.bytes();
        };
        let is_normal = |error: &StoreError| {
            matches!(error, StoreError::NotFound | StoreError::PreconditionFailed)
        };
        let has_failed = response.as_ref().is_err_and(|error| !is_normal(error));
        let mut earlier = self.failures.take();
        if matches!(response, Err(StoreError::NoBucket(_))) {
            // During an outage, local retention would delete the last copies.
            earlier = Failures::default();
        }
        if has_failed {
            self.failures.set(earlier.with_failure(began, rt::now()));
        }
        self.counters.borrow_mut().errors += u64::from(has_failed);
        self.history.borrow_mut().record(rt::now(), self.counters());
        response
    }

    pub(crate) async fn get(
        &self,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<(Bytes, ETag), TierError> {
        let store = &self.options()?.store;
        let send = |progress: Progress| {
            let request = store.get(key, range.clone(), progress.clone());
            self.counters.borrow_mut().gets += 1;
            async move { self.finish(request, &progress, STALL_TIMEOUT).await }
        };
        let progress = Progress::default();
        let hedge = async {
            rt::sleep(HEDGE_DELAY).await;
            let is_hung = progress.bytes() == 0 && !self.is_failing();
            if let Some(_permit) = self.hedges.try_acquire(1).filter(|_| is_hung)
                && let Ok(object) = Box::pin(send(Progress::default())).await
            {
                return Ok(object);
            }
            // The first request decides the error.
            std::future::pending().await
        };
        let object = or(send(progress.clone()), hedge).await;
        let object = object.map_err(|error| error_of("GET", key, error))?;
        self.counters.borrow_mut().downloaded_bytes += object.0.len() as u64;
        Ok(object)
    }

    /// Reads an object in order to judge it. The inner error says that the object is missing or fails `check`. The latter takes two
    /// equal responses, as corruption in transit says nothing about the bucket.
    pub(crate) async fn inspect<T>(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        mut check: impl FnMut(&Bytes, ETag) -> Result<T, TierError>,
    ) -> Result<Result<T, TierError>, TierError> {
        let mut rejected = None;
        loop {
            let (bytes, etag) = match self.get(key, range.clone()).await {
                Err(missing @ TierError::Missing(_)) => return Ok(Err(missing)),
                response => response?,
            };
            match (check(&bytes, etag), rejected.replace(bytes.clone())) {
                (Err(_), None) => {}
                (Err(_), Some(first)) if first != bytes => {
                    return Err(TierError::Unavailable(format!(
                        "{key} was corrupted in transit"
                    )));
                }
                (verdict, _) => return Ok(verdict),
            }
        }
    }

    /// [`Bucket::inspect`] for an encoded object.
    pub(crate) async fn inspect_encoded<T: DeserializeOwned>(
        &self,
        key: &str,
        belongs: impl Fn(&T) -> bool,
    ) -> Result<Result<T, TierError>, TierError> {
        let check = |bytes: &Bytes, _| {
            Some(codec::decode(key, bytes)?)
                .filter(&belongs)
                .ok_or_else(|| TierError::corrupt(key, MISPLACED))
        };
        self.inspect(key, None, check).await
    }

    /// Reads and decodes an object that need not exist.
    pub(crate) async fn find<T: DeserializeOwned>(
        &self,
        key: &str,
    ) -> Result<Option<Stored<T>>, TierError> {
        match self.get(key, None).await {
            Ok((bytes, etag)) => Ok(Some(Stored {
                value: codec::decode(key, &bytes)?,
                etag,
            })),
            Err(TierError::Missing(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads and decodes an immutable object, through the cache.
    pub(crate) async fn load<T: DeserializeOwned + 'static>(
        &self,
        key: String,
        belongs: impl Fn(&T) -> bool,
    ) -> Result<Rc<T>, TierError> {
        // A rebuild may give the name of a lost page to another one.
        if let Some(cached) = self.indexes.get::<T>(&key).filter(|cached| belongs(cached)) {
            return Ok(cached);
        }
        let (bytes, _) = self.get(&key, None).await?;
        let value: Rc<T> = Rc::new(codec::decode(&key, &bytes)?);
        if !belongs(&value) {
            return Err(TierError::corrupt(&key, MISPLACED));
        }
        self.indexes.insert(key, value.clone(), bytes.len());
        self.blocks.grown.notify_all();
        Ok(value)
    }

    pub(crate) async fn put(
        &self,
        key: &str,
        body: Bytes,
        condition: Precondition,
    ) -> Result<ETag, TierError> {
        let written = self.write(key, body, condition).await?;
        written.map_err(|error| error_of("PUT", key, error))
    }

    /// Writes a part when the node's quota and upload window allow it.
    pub(crate) async fn put_part(&self, key: &str, body: Bytes) -> Result<(), TierError> {
        let (options, timeout) = (self.options()?, write_timeout(body.len()));
        options.copy_throttle.admit(body.len()).await;
        let admission = {
            let _turn = self.window_turn.acquire(1).await;
            let blocks = body.len().div_ceil(options.block_bytes);
            options.upload_window.admit(blocks as u64).await
        };
        let began = rt::now();
        let written = self.write(key, body, Precondition::None).await?;
        let took = rt::now() - began;
        admission.finish(match written {
            Err(StoreError::Throttled(_)) => Signal::Congested,
            _ if took > timeout / 2 => Signal::Congested,
            Ok(_) if took < timeout / 4 => Signal::Fast,
            Ok(_) | Err(_) => Signal::Neutral,
        });
        written
            .map(drop)
            .map_err(|error| error_of("PUT", key, error))
    }

    /// The inner result is the store's.
    async fn write(
        &self,
        key: &str,
        body: Bytes,
        condition: Precondition,
    ) -> Result<Result<ETag, StoreError>, TierError> {
        let (bytes, progress) = (body.len(), Progress::default());
        if bytes > OBJECT_BYTES_MAX {
            return Err(TierError::Cluster(format!(
                "{key} would have {bytes} bytes, and the limit of an object is {OBJECT_BYTES_MAX}"
            )));
        }
        let store = self.writable_store()?;
        let request = store.put(key, body, condition, progress.clone());
        self.counters.borrow_mut().puts += 1;
        let written = self.finish(request, &progress, write_timeout(bytes)).await;
        match written {
            Ok(_) => {
                self.counters.borrow_mut().uploaded_bytes += bytes as u64;
                self.is_full.set(false);
            }
            Err(StoreError::Full(_)) => self.is_full.set(true),
            Err(_) => {}
        }
        Ok(written)
    }

    pub async fn list(&self, directory: &str, after: &str) -> Result<Vec<String>, TierError> {
        let request = self.options()?.store.list(directory, after);
        self.counters.borrow_mut().lists += 1;
        let keys = self
            .finish(request, &Progress::default(), STALL_TIMEOUT)
            .await;
        keys.map_err(|error| error_of("LIST", directory, error))
    }

    /// Passes each key after `after` to `visit`, in order.
    pub(crate) async fn list_all(
        &self,
        directory: &str,
        mut after: String,
        mut visit: impl FnMut(&str) -> ControlFlow<()>,
    ) -> Result<(), TierError> {
        loop {
            let keys = self.list(directory, &after).await?;
            if keys.iter().any(|key| visit(key).is_break()) {
                return Ok(());
            }
            match keys.into_iter().nth(KEYS_PER_REQUEST_MAX - 1) {
                Some(last) => after = last,
                None => return Ok(()),
            }
        }
    }

    pub async fn delete(&self, keys: Vec<String>) -> Result<(), TierError> {
        let Some(first) = keys.first().cloned() else {
            return Ok(());
        };
        // Some stores need a request for each key.
        let timeout = STALL_TIMEOUT + DELETE_TIME_PER_KEY * keys.len() as u32;
        let request = self.writable_store()?.delete(keys);
        self.counters.borrow_mut().deletes += 1;
        let deleted = self.finish(request, &Progress::default(), timeout).await;
        deleted.map_err(|error| error_of("DELETE", &first, error))
    }
}

fn write_timeout(bytes: usize) -> Duration {
    STALL_TIMEOUT + Duration::from_secs((bytes / BYTES_PER_SECOND_MIN) as u64)
}

fn error_of(operation: &str, key: &str, error: StoreError) -> TierError {
    match error {
        StoreError::NotFound => TierError::Missing(key.to_owned()),
        StoreError::PreconditionFailed => TierError::Conflict(key.to_owned()),
        StoreError::Failed(cause)
        | StoreError::NoBucket(cause)
        | StoreError::Throttled(cause)
        | StoreError::Full(cause) => TierError::Unavailable(format!("{operation}: {cause}")),
    }
}
