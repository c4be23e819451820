//! The memory of request and response bodies, which the shards take from their record caches.
//!
//! A request holds upload memory while its client sets the pace, and work memory while the broker does.

use bytes::Bytes;
use millrace_engine::api::OverheadKind;
use millrace_http_monitor::Monitor;
use millrace_http_server::error::{ApiError, ApiResult};
use millrace_rt::{self as rt, Class};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Before and after decompression. Vector's batches have 10 MB before they are serialized.
pub const BODY_BYTES_MAX: usize = 16 << 20;
/// This much of a body counts as part of its connection.
pub const SMALL_BYTES: usize = 32 << 10;
/// A request is in memory as text, as records, and as batches.
pub const COPIES: usize = 3;
/// For each pool, so that a request ends before its silent connection is closed.
const WAIT_MAX: Duration = Duration::from_secs(15);
const MEMORY_DIVISOR: u64 = 16;
const SMALL_WORK_BYTES: usize = 8 << 20;
/// The largest response fits.
const RESPONSE_BYTES_MIN: usize = 64 << 20;
const CHARGE_INTERVAL: Duration = Duration::from_millis(20);
/// The allocator keeps freed memory for a while, so a charge falls by only this fraction in each interval.
const CHARGE_DECAY_DIVISOR: usize = 32;

#[derive(Clone)]
struct Pool {
    free: Arc<Semaphore>,
    bytes: usize,
}

impl Pool {
    fn new(bytes: usize) -> Pool {
        Pool {
            free: Arc::new(Semaphore::new(bytes)),
            bytes,
        }
    }

    fn permits(&self, bytes: usize) -> u32 {
        bytes.min(self.bytes) as u32
    }

    fn try_take(&self, bytes: usize) -> ApiResult<OwnedSemaphorePermit> {
        self.free
            .clone()
            .try_acquire_many_owned(self.permits(bytes))
            .map_err(|_| busy())
    }

    async fn take(&self, bytes: usize) -> ApiResult<OwnedSemaphorePermit> {
        let permit = tokio::time::timeout(
            WAIT_MAX,
            self.free.clone().acquire_many_owned(self.permits(bytes)),
        )
        .await;
        Ok(permit
            .map_err(|_| busy())?
            .expect("the semaphore is never closed"))
    }
}

fn shrink(permit: &mut OwnedSemaphorePermit, bytes: usize) {
    drop(permit.split(permit.num_permits().saturating_sub(bytes)));
}

fn busy() -> ApiError {
    ApiError::with_code(
        429,
        "the memory for HTTP requests is in use; retry, or raise the broker's --memory",
    )
}

pub struct Budget {
    uploads: Pool,
    /// Slow uploads move here, so that a request in the queue of `uploads` never waits for them.
    slow_uploads: Pool,
    throttled: Pool,
    work: Pool,
    /// Small requests do not queue behind large ones.
    small_work: Pool,
    /// Separate, or a queue of uploads would fail every read.
    responses: Pool,
    /// Lets one request at a time exceed `work`. Otherwise requests that each hold a part and wait for more would deadlock.
    overdraft: Pool,
    in_use: Notify,
}

/// The memory of a body that is arriving.
#[derive(Default)]
pub enum Upload {
    #[default]
    Small,
    /// Covers the entire body.
    Fast(OwnedSemaphorePermit),
    /// Covers what has arrived.
    Slow(OwnedSemaphorePermit),
}

impl Upload {
    pub fn finish(&mut self, bytes: usize) {
        if let Upload::Fast(permit) = self {
            shrink(permit, bytes);
        }
    }
}

/// The memory of a request that has arrived.
pub struct Reservation {
    pool: Pool,
    reserved: OwnedSemaphorePermit,
    overdraft: Option<OwnedSemaphorePermit>,
}

/// A response that keeps its memory reserved until the client has received it.
struct Held {
    response: String,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        self.response.as_bytes()
    }
}

impl Budget {
    pub fn new(memory_bytes: u64) -> Budget {
        let share = (memory_bytes / MEMORY_DIVISOR) as usize;
        Budget {
            uploads: Pool::new((share / 2).max(BODY_BYTES_MAX)),
            slow_uploads: Pool::new(share.max(2 * BODY_BYTES_MAX)),
            throttled: Pool::new((share / 2).max(BODY_BYTES_MAX)),
            work: Pool::new(share.max(COPIES * BODY_BYTES_MAX)),
            small_work: Pool::new(SMALL_WORK_BYTES),
            responses: Pool::new(share.max(RESPONSE_BYTES_MIN)),
            overdraft: Pool::new(1),
            in_use: Notify::new(),
        }
    }

    pub async fn begin_upload(&self, bytes: usize) -> ApiResult<Upload> {
        self.in_use.notify_one();
        self.uploads.take(bytes).await.map(Upload::Fast)
    }

    /// Never waits, as slow uploads would wait for each other.
    pub fn continue_slowly(&self, upload: &mut Upload, received_bytes: usize) -> ApiResult<()> {
        self.in_use.notify_one();
        match upload {
            Upload::Slow(permit) => permit.merge(
                self.slow_uploads
                    .try_take(received_bytes - permit.num_permits())?,
            ),
            Upload::Small | Upload::Fast(_) => {
                *upload = Upload::Slow(self.slow_uploads.try_take(received_bytes)?)
            }
        }
        Ok(())
    }

    pub async fn begin_work(
        &self,
        body_bytes: usize,
        parsed_bytes: usize,
    ) -> ApiResult<Reservation> {
        let pool = if body_bytes <= SMALL_BYTES {
            &self.small_work
        } else {
            self.in_use.notify_one();
            &self.work
        };
        Ok(Reservation {
            reserved: pool.take(COPIES * body_bytes + parsed_bytes).await?,
            pool: pool.clone(),
            overdraft: None,
        })
    }

    pub async fn resize(&self, memory: &mut Reservation, bytes: usize) -> ApiResult<()> {
        let missing = bytes.saturating_sub(memory.reserved.num_permits());
        if missing == 0 {
            shrink(&mut memory.reserved, bytes);
            memory.overdraft = None;
        } else if memory.overdraft.is_none() {
            tokio::select! {
                biased;
                more = memory.pool.take(missing) => memory.reserved.merge(more?),
                turn = self.overdraft.take(1) => memory.overdraft = Some(turn?),
            }
        }
        Ok(())
    }

    /// Releases the work memory of a request that waits for its quota. Returns false if there is no room for that.
    pub fn park(&self, memory: &mut Reservation, bytes: usize) -> bool {
        let Ok(reserved) = self.throttled.try_take(bytes) else {
            return false;
        };
        *memory = Reservation {
            pool: self.throttled.clone(),
            reserved,
            overdraft: None,
        };
        true
    }

    fn reserve_response(&self, response: &str) -> ApiResult<OwnedSemaphorePermit> {
        if response.len() > SMALL_BYTES {
            self.in_use.notify_one();
        }
        self.responses
            .try_take(response.len().saturating_sub(SMALL_BYTES))
    }

    pub fn hold(&self, response: String) -> ApiResult<Bytes> {
        Ok(Bytes::from_owner(Held {
            _memory: self.reserve_response(&response)?,
            response,
        }))
    }

    /// The outcome of a write is never withheld: if need be, it keeps the memory of its request.
    pub fn hold_outcome(&self, response: String, request: Reservation) -> Bytes {
        Bytes::from_owner(Held {
            _memory: self.reserve_response(&response).unwrap_or(request.reserved),
            response,
        })
    }

    fn used_bytes(&self) -> usize {
        let pools = [
            &self.uploads,
            &self.slow_uploads,
            &self.throttled,
            &self.work,
            &self.responses,
        ];
        pools
            .iter()
            .map(|pool| pool.bytes - pool.free.available_permits())
            .sum()
    }

    /// Charges the shards for the memory in use. Wakes no shard while there are only small requests.
    pub async fn charge_shards(&self, monitor: &Monitor) {
        let shards = monitor.shards.count();
        loop {
            self.in_use.notified().await;
            let mut bytes = self.used_bytes().max(SMALL_WORK_BYTES);
            let per_shard = Arc::new(AtomicUsize::new(bytes / shards));
            for index in 0..shards {
                let per_shard = Arc::downgrade(&per_shard);
                let started = monitor
                    .shards
                    .run(index, Class::Network, |gateway| async move {
                        let charge = gateway.engine().charge(OverheadKind::Records, 0);
                        rt::spawn(Class::Network, async move {
                            while let Some(bytes) =
                                per_shard.upgrade().map(|bytes| bytes.load(Relaxed))
                            {
                                charge.set(bytes);
                                rt::sleep(CHARGE_INTERVAL).await;
                            }
                        });
                    });
                if let Err(why) = started.await {
                    tracing::debug!(shard = index, reason = %why.0, "cannot charge a shard for HTTP bodies");
                }
            }
            while bytes > SMALL_BYTES {
                tokio::time::sleep(CHARGE_INTERVAL).await;
                bytes = self.used_bytes().max(bytes - bytes / CHARGE_DECAY_DIVISOR);
                per_shard.store(bytes / shards, Relaxed);
            }
        }
    }
}
