//! Judges a disk by the flushes that it completes.
//!
//! High latency alone is no fault: the disk may be busy, or no faster one may exist. Moving leaders would then only add load.

use super::{ticks, TICK_MS};
use crate::meta::fitness::DiskFault;

pub(super) const STALLED_TICKS: u32 = ticks(3);
const SLOW_TICKS: u32 = ticks(4);
/// A disk without a flush for this long has no latency to compare with.
const IDLE_TICKS: u32 = ticks(30);
const SLOW_MS: u32 = 250;
/// A disk has a fault only if its latency is this many times that of most other nodes.
const OUTLIER_FACTOR: u32 = 4;
/// A disk that transfers 8 MiB a second is busy rather than faulty.
const BUSY_BYTES_PER_TICK: u64 = (8 << 20) / ticks(1) as u64;
/// A disk stays unfit for this long after its last slow flush. The time doubles with each relapse.
const PROBATION_TICKS_MIN: u32 = ticks(10);
const PROBATION_TICKS_MAX: u32 = ticks(320);
/// A fault after this long is no relapse.
const RELAPSE_TICKS: u32 = ticks(600);

/// The work of one disk during one tick.
#[derive(Clone, Copy, Default)]
pub(super) struct DiskWork {
    pub flushes: u64,
    pub flush_ns: u64,
    pub bytes: u64,
    /// The most ticks for which a journal or the metadata log has completed nothing.
    pub waiting_ticks: u32,
}

impl DiskWork {
    /// `None` for an idle disk.
    fn latency_ms(&self) -> Option<u32> {
        let mean_ms = self.flush_ns.checked_div(self.flushes * 1_000_000);
        // The wait may have begun just before its first tick.
        let waited_ms =
            (self.waiting_ticks > 1).then(|| (self.waiting_ticks - 1).saturating_mul(TICK_MS));
        mean_ms
            .map(|ms| u32::try_from(ms).unwrap_or(u32::MAX))
            .max(waited_ms)
    }
}

#[derive(Default)]
pub(super) struct DiskMonitor {
    pub fault: Option<DiskFault>,
    /// Regardless of the other nodes.
    pub is_stalled: bool,
    /// Decays, so that the last node to recover from a common stall is no outlier.
    pub peak_ms: u32,
    recent_bytes: [u64; STALLED_TICKS as usize],
    ticks_since_flush: u32,
    slow_ticks: u32,
    /// Since the last tick that confirmed a fault.
    good_ticks: u32,
    probation_ticks: u32,
}

impl DiskMonitor {
    /// `peers_ms` is the latency that most other nodes stay within; `None` if none reports one.
    pub fn tick(&mut self, work: DiskWork, peers_ms: Option<u32>) {
        self.recent_bytes.rotate_right(1);
        self.recent_bytes[0] = work.bytes;
        self.ticks_since_flush = if work.flushes > 0 {
            0
        } else {
            self.ticks_since_flush.saturating_add(1)
        };
        let is_busy = self.ticks_since_flush < STALLED_TICKS
            && self.recent_bytes.iter().sum::<u64>()
                >= BUSY_BYTES_PER_TICK * u64::from(STALLED_TICKS);
        self.is_stalled = work.waiting_ticks >= STALLED_TICKS && !is_busy;
        let mut is_outlier = false;
        if let Some(ms) = work.latency_ms() {
            self.peak_ms = ms.max(self.peak_ms - self.peak_ms.div_ceil(4)).max(1);
            is_outlier = ms >= SLOW_MS
                && !is_busy
                && peers_ms.is_some_and(|peers| ms / OUTLIER_FACTOR >= peers);
            self.slow_ticks = if is_outlier {
                self.slow_ticks.saturating_add(1)
            } else {
                0
            };
        } else if work.waiting_ticks > 0 && self.slow_ticks > 0 {
            self.slow_ticks = self.slow_ticks.saturating_add(1);
        } else if self.ticks_since_flush >= IDLE_TICKS {
            (self.peak_ms, self.slow_ticks) = (0, 0);
        } else {
            // More slowly, because an idle disk gives no evidence of recovery.
            self.peak_ms -= self.peak_ms / 32;
        }
        if is_outlier && (self.is_stalled || self.slow_ticks >= SLOW_TICKS || self.fault.is_some())
        {
            if self.fault.is_none() {
                let doubled = if self.good_ticks < RELAPSE_TICKS {
                    2 * self.probation_ticks
                } else {
                    0
                };
                self.probation_ticks = doubled.clamp(PROBATION_TICKS_MIN, PROBATION_TICKS_MAX);
            }
            self.good_ticks = 0;
        } else {
            self.good_ticks = self.good_ticks.saturating_add(1);
        }
        let fault = if self.is_stalled {
            DiskFault::Stalled
        } else {
            DiskFault::Slow
        };
        self.fault = (self.good_ticks < self.probation_ticks).then_some(fault);
    }
}
