//! The one rule by which a disk or link becomes a suspect.
//!
//! A tick is *bad* if the part delays its work. A part with six seconds of bad ticks among the last 32 is a suspect, provided that its
//! peers do much better. The ticks need not be consecutive, so a steady slowdown, a stuttering disk and a flapping link all count alike.
//!
//! A suspect that has lost its load may look healthy. It therefore stays a suspect for some time after its last bad tick, and that time
//! doubles with each relapse.

use super::ticks;

pub(super) const WINDOW_TICKS: u32 = u64::BITS;
pub(super) const SUSPECT_TICKS: u32 = ticks(6);
/// A shorter delay is never bad. Above the flush of a hard disk, and the 40 ms of a delayed TCP acknowledgement.
pub(super) const SLOW_MS: u32 = 50;
const PROBATION_TICKS_MIN: u32 = ticks(10);
const PROBATION_TICKS_MAX: u32 = ticks(320);
/// A fault after this long is no relapse.
const RELAPSE_TICKS: u32 = ticks(600);
/// No working disk or link is saturated by this much more load, in KiB per second.
const LOAD_MARGIN_KIB: u32 = 4 << 10;

const _: () = assert!(SUSPECT_TICKS < WINDOW_TICKS && PROBATION_TICKS_MAX < RELAPSE_TICKS);

/// Counts the consecutive ticks at which a condition holds.
#[derive(Clone, Copy, Default)]
pub(super) struct Streak(u32);

impl Streak {
    pub fn tick(&mut self, holds: bool) -> u32 {
        self.0 = if holds { self.0.saturating_add(1) } else { 0 };
        self.0
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Window {
    /// A bit for each bad tick; the lowest is the latest.
    bad: u64,
    is_suspect: bool,
    probation_ticks: u32,
    /// Since the last tick that confirmed the suspicion.
    unconfirmed: Streak,
}

impl Window {
    pub fn record(&mut self, is_bad: bool) {
        self.bad = self.bad << 1 | u64::from(is_bad);
    }

    pub fn bad_ticks(&self) -> u32 {
        self.bad.count_ones()
    }

    /// Called once after each [`Window::record`]. Returns whether the part is a suspect.
    pub fn judge(&mut self, is_outlier: bool) -> bool {
        let has_evidence = is_outlier && self.bad_ticks() >= SUSPECT_TICKS;
        let is_confirmed = has_evidence && self.bad & 1 == 1;
        if is_confirmed && !self.is_suspect {
            let doubled = if self.unconfirmed.0 < RELAPSE_TICKS {
                2 * self.probation_ticks
            } else {
                0
            };
            self.probation_ticks = doubled.clamp(PROBATION_TICKS_MIN, PROBATION_TICKS_MAX);
        }
        let is_on_probation = self.unconfirmed.tick(!is_confirmed) < self.probation_ticks;
        self.is_suspect = is_on_probation || (self.is_suspect && has_evidence);
        assert!(self.is_suspect || !is_confirmed);
        self.is_suspect
    }
}

/// The moving average of a byte counter's rate, over about four seconds.
#[derive(Clone, Copy, Default)]
pub(super) struct Load {
    total_bytes: u64,
    bytes_per_tick: u64,
}

impl Load {
    /// Returns KiB per second.
    pub fn tick(&mut self, total_bytes: u64) -> u32 {
        let bytes =
            total_bytes.saturating_sub(std::mem::replace(&mut self.total_bytes, total_bytes));
        self.bytes_per_tick = (7 * self.bytes_per_tick + bytes) / 8;
        u32::try_from((self.bytes_per_tick * u64::from(ticks(1))) >> 10).unwrap_or(u32::MAX)
    }
}

/// Whether a part has so much more load than its peers that they might be as slow in its place.
pub(super) fn is_busier(load_kib: u32, peers_kib: u32) -> bool {
    load_kib > peers_kib.saturating_add(LOAD_MARGIN_KIB.max(peers_kib / 8))
}
