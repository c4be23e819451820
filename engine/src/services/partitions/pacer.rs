//! Spreads the writeback of a journal file over the time in which the next one fills.
//!
//! A flush takes as long as the device needs for everything written before it, so each burst of segment writes delays a journal commit.
//! All workers of a shard therefore take their turns from one schedule.

use millrace_rt::Mono;
use millrace_types::limits::IO_BYTES_MAX;
use std::cell::Cell;
use std::time::Duration;

/// The part of the fill time over which the writes are spread. The rest is for flushes and the checkpoint. With 0.6, the p99 at
/// 100 MB/s was a third higher.
const FILL_TIME_SHARE: f64 = 0.8;
/// Caps the fill time: writes spread over this time are slow enough.
const FILL_TIME_MAX: Duration = Duration::from_secs(2);
/// A write covers the bytes that arrive in this time. Half of it gave the same p99 at 100 MB/s. Twice this time saves one producer
/// on two shards 6 % of the CPU time, but doubles that p99. Doubling it only while flushes are slow costs 16 producers 8 % of their
/// throughput. Waking with a commit in place of a timer saves less than 4 %.
const STEP_TIME: Duration = Duration::from_micros(2_500);
const STEP_BYTES_MIN: usize = 128 << 10;
/// Writes that are late may catch up by this much. Otherwise every late timer would slow writeback down.
const CATCH_UP_MAX: Duration = Duration::from_millis(2);

/// The rate at which a journal fills.
#[derive(Clone, Copy, Debug)]
pub(super) struct FillRate {
    pub file_bytes: u64,
    pub fill_time: Duration,
}

impl FillRate {
    /// The size limit of a paced write.
    pub(super) fn step_bytes(self) -> usize {
        let arriving =
            self.file_bytes as f64 * STEP_TIME.as_secs_f64() / self.fill_time.as_secs_f64();
        (arriving as usize).clamp(STEP_BYTES_MIN, IO_BYTES_MAX)
    }

    fn time_for(self, bytes: usize) -> Duration {
        let share = bytes as f64 / self.file_bytes as f64;
        self.fill_time
            .min(FILL_TIME_MAX)
            .mul_f64(share * FILL_TIME_SHARE)
    }
}

/// The schedule of a shard's segment writes.
pub(super) struct Pacer {
    next_turn: Cell<Mono>,
}

impl Pacer {
    pub(super) fn new() -> Pacer {
        Pacer {
            next_turn: Cell::new(Mono(0)),
        }
    }

    /// Reserves a turn for a write of `bytes`, and returns its time. That may be in the past.
    pub(super) fn reserve(&self, bytes: usize, rate: FillRate, now: Mono) -> Mono {
        let earliest = Mono(
            now.as_nanos()
                .saturating_sub(CATCH_UP_MAX.as_nanos() as u64),
        );
        let turn = self.next_turn.get().max(earliest);
        self.next_turn.set(turn + rate.time_for(bytes));
        turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate(fill_ms: u64) -> FillRate {
        FillRate {
            file_bytes: 64 << 20,
            fill_time: Duration::from_millis(fill_ms),
        }
    }

    #[test]
    fn write_size_follows_journal_fill_rate() {
        // 100 MiB/s.
        assert!((262_000..263_000).contains(&rate(640).step_bytes()));
        assert_eq!(rate(100).step_bytes(), IO_BYTES_MAX);
        assert_eq!(rate(0).step_bytes(), IO_BYTES_MAX);
        assert_eq!(rate(3_600_000).step_bytes(), STEP_BYTES_MIN);
    }

    #[test]
    fn concurrent_writes_get_evenly_spaced_turns() {
        let (pacer, now) = (Pacer::new(), Mono(0));
        let turns: Vec<Mono> = (0..8)
            .map(|_| pacer.reserve(1 << 20, rate(640), now))
            .collect();
        for pair in turns.windows(2) {
            assert!((7_999..=8_000).contains(&(pair[1] - pair[0]).as_micros()));
        }
    }

    #[test]
    fn idle_time_earns_no_burst() {
        let (pacer, now) = (Pacer::new(), Mono(0) + Duration::from_secs(60));
        assert!(pacer.reserve(1 << 20, rate(640), now) <= now);
        assert!(pacer.reserve(1 << 20, rate(640), now) > now);
    }
}
