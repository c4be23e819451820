//! The timestamps that the producers of a run give their records.

use millrace_rt as rt;
use millrace_rt::sim::Sim;
use std::cell::Cell;

/// As from a mirror, and from a producer whose clock is ahead by less than `message.timestamp.after.max.ms`.
const SKEWS_MS: [i64; 4] = [0, 0, -2 * 3_600_000, 30 * 60_000];

thread_local! {
    static IS_SKEWED: Cell<bool> = const { Cell::new(false) };
}

/// Makes some timestamps on this thread old or future ones, until it is dropped.
pub(super) struct Skew(());

impl Skew {
    pub fn begin() -> Skew {
        IS_SKEWED.set(true);
        Skew(())
    }
}

impl Drop for Skew {
    fn drop(&mut self) {
        IS_SKEWED.set(false);
    }
}

pub(super) fn draw_ms() -> i64 {
    if !IS_SKEWED.get() {
        return rt::wall_ms();
    }
    rt::wall_ms() + SKEWS_MS[Sim::handle().random() as usize % SKEWS_MS.len()]
}
