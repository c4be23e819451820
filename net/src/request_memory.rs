//! Divides a shard's request memory among incoming frames.
//!
//! Incomplete frames can never hold the share reserved for small requests, so no client can starve the others, however many frames it
//! starts.

use crate::reclaim::{Lease, Reclaimer};
use bytes::Bytes;
use futures_lite::future::or;
use millrace_engine::api::Broker;
use millrace_rt as rt;
use millrace_types::limits::SMALL_REQUESTS_SHARE;
use millrace_wire::ApiKey;
use std::cell::Cell;
use std::time::Duration;

/// Frames up to this size fit in the block that every connection has anyway, so they take from the budget only once complete.
pub(crate) const SMALL_FRAME_BYTES_MAX: usize = 4 << 10;

/// Frames up to this size have their own lane, so that they do not queue behind large frames of slow clients.
const MEDIUM_FRAME_BYTES_MAX: usize = 128 << 10;

/// The eighths of the budget that incomplete medium and large frames of slow clients may hold.
const MEDIUM_LANE_EIGHTHS: u64 = 1;
const LARGE_LANE_EIGHTHS: u64 = 5;

/// A frame that takes longer than this to arrive, plus its size at [`FAST_BYTES_PER_SECOND`], is from a slow client.
const FAST_LATENCY: Duration = Duration::from_millis(50);
const FAST_BYTES_PER_SECOND: f64 = 10e6;

/// Whether a frame arrived fast enough for the client's next frame to bypass the lanes.
pub(crate) fn is_fast(size: usize, took: Duration) -> bool {
    took <= FAST_LATENCY + Duration::from_secs_f64(size as f64 / FAST_BYTES_PER_SECOND)
}

/// How often a request that waits for memory signals memory pressure.
pub(crate) const PRESSURE_TICK: Duration = Duration::from_millis(250);

/// How often a request that waits for memory looks for frames that were freed in the meantime.
const RECLAIM_TICK: Duration = Duration::from_millis(5);

/// The memory of one frame, held from its first bytes (a small frame: from its last) until the response.
pub(crate) struct FrameMemory {
    _request: rt::Permit,
    _large: Option<rt::Permit>,
    lane: Option<rt::Permit>,
}

impl FrameMemory {
    /// Leaves the lane once the whole frame has arrived.
    pub(crate) fn complete(&mut self) {
        self.lane = None;
    }
}

/// The memory of a request that has been dispatched.
pub(crate) enum HeldMemory {
    UntilResponse {
        _memory: FrameMemory,
    },
    /// Until the response, or until the frame is freed and another request needs the memory.
    Reclaimable {
        _lease: Lease<FrameMemory>,
    },
}

pub(crate) struct RequestMemory {
    /// Bounds all frames above [`SMALL_FRAME_BYTES_MAX`] together.
    large: rt::Semaphore,
    /// The parts of `large` that incomplete frames of slow or new clients may hold, so that the rest stays free for fast ones.
    medium_lane: rt::Semaphore,
    large_lane: rt::Semaphore,
    /// The largest frame that fits in `large` and that the configuration allows.
    size_max: usize,
    reclaimer: Reclaimer<FrameMemory>,
    /// Held by the one waiting request that sweeps for all of them.
    sweeper: rt::Semaphore,
    pub(crate) pressure: MemoryPressure,
}

/// Tells the shard to take memory back from stalled connections. Checking every connection is costly, so signals in quick succession are
/// coalesced.
pub(crate) struct MemoryPressure {
    last: Cell<rt::Mono>,
    notify: rt::Notify,
}

impl MemoryPressure {
    pub(crate) fn new() -> MemoryPressure {
        MemoryPressure {
            last: Cell::new(rt::now()),
            notify: rt::Notify::new(),
        }
    }

    pub(crate) fn signal(&self, now: rt::Mono) {
        if now.since(self.last.get()) >= PRESSURE_TICK / 2 {
            self.last.set(now);
            self.notify.notify_all();
        }
    }

    /// Resolves at the next signal after this call.
    pub(crate) fn signaled(&self) -> rt::Notified {
        self.notify.notified()
    }
}

/// The part of a shard's request memory that frames above [`SMALL_FRAME_BYTES_MAX`] may hold.
fn large_bytes(budget: u64) -> u64 {
    budget - budget / SMALL_REQUESTS_SHARE
}

/// The largest frame that the configuration allows and that fits in the shard's memory.
pub(crate) fn size_max(engine: &Broker, configured: usize) -> usize {
    let large = large_bytes(engine.metrics().request_bytes_max);
    configured.min(usize::try_from(large).unwrap_or(usize::MAX))
}

impl RequestMemory {
    /// `size_max` is the result of [`size_max`].
    pub(crate) fn new(engine: &Broker, size_max: usize) -> RequestMemory {
        let budget = engine.metrics().request_bytes_max;
        RequestMemory {
            large: rt::Semaphore::new(large_bytes(budget)),
            medium_lane: rt::Semaphore::new(budget / 8 * MEDIUM_LANE_EIGHTHS),
            large_lane: rt::Semaphore::new(budget / 8 * LARGE_LANE_EIGHTHS),
            size_max,
            reclaimer: Reclaimer::new(),
            sweeper: rt::Semaphore::new(1),
            pressure: MemoryPressure::new(),
        }
    }

    pub(crate) fn size_max(&self) -> usize {
        self.size_max
    }

    /// Waits for the memory of a frame of `size` bytes. Small frames queue separately, and so do those that `may_be_slow` to arrive.
    pub(crate) async fn take(
        &self,
        engine: &Broker,
        size: usize,
        may_be_slow: bool,
    ) -> FrameMemory {
        let acquired = self.acquire(engine, size, may_be_slow);
        or(acquired, self.keep_reclaiming(engine)).await
    }

    /// Decides how long a request keeps its memory. Only produce requests in a cluster wait for other nodes after their
    /// frame is freed.
    pub(crate) fn hold(
        &self,
        engine: &Broker,
        frame: Bytes,
        memory: FrameMemory,
    ) -> (Bytes, HeldMemory) {
        let is_produce = frame.starts_with(&ApiKey::Produce.code().to_be_bytes());
        if !is_produce || !engine.has_peers() {
            return (frame, HeldMemory::UntilResponse { _memory: memory });
        }
        let (frame, _lease) = self.reclaimer.track(frame, memory);
        (frame, HeldMemory::Reclaimable { _lease })
    }

    /// Reclaims memory while a request waits for some. Never resolves.
    async fn keep_reclaiming(&self, engine: &Broker) -> FrameMemory {
        if !engine.has_peers() {
            return std::future::pending().await;
        }
        let _turn = self.sweeper.acquire(1).await;
        loop {
            self.reclaimer.sweep();
            rt::sleep(RECLAIM_TICK).await;
        }
    }

    async fn acquire(&self, engine: &Broker, size: usize, may_be_slow: bool) -> FrameMemory {
        let lane = if size > MEDIUM_FRAME_BYTES_MAX {
            &self.large_lane
        } else {
            &self.medium_lane
        };
        let lane = if may_be_slow {
            Some(lane.acquire(lane.capacity().min(size as u64)).await)
        } else {
            None
        };
        let large = if size > SMALL_FRAME_BYTES_MAX {
            Some(self.large.acquire(size as u64).await)
        } else {
            None
        };
        FrameMemory {
            _request: engine.request_memory(size).await,
            _large: large,
            lane,
        }
    }
}
