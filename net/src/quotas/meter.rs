//! Measures usage against one quota, across all clients and shards that share it. Usage drains at the quota's rate.

use millrace_rt::Mono;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The longest throttle time, however much a client used.
pub(super) const THROTTLE_MAX: Duration = Duration::from_secs(3600);

/// The rate and burst that a quota allows.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Allowance {
    /// Per second.
    pub(super) limit: f64,
    /// This much time's worth of the limit may be used at once.
    pub(super) burst: Duration,
    /// The longest throttle time. Usage beyond it is forgotten.
    pub(super) throttle_max: Duration,
}

/// Counts as a leaky bucket: each use takes the time in which the limit allows it.
#[derive(Debug, Default)]
pub(super) struct Meter {
    /// When the usage so far will have drained, in nanoseconds of the monotonic clock.
    drained_at: AtomicU64,
}

impl Meter {
    /// Records usage. Returns the throttle time that brings the average back to the limit.
    pub(super) fn record(&self, amount: f64, allowance: Allowance, now: Mono) -> Duration {
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        // The cast saturates.
        let takes = (amount / allowance.limit * 1e9) as u64;
        let latest = now
            .as_nanos()
            .saturating_add(nanos(allowance.burst))
            .saturating_add(nanos(allowance.throttle_max));
        let add = |until: u64| until.max(now.as_nanos()).saturating_add(takes).min(latest);
        let before = self
            .drained_at
            .try_update(Relaxed, Relaxed, |until| Some(add(until)));
        let before = before.unwrap_or_else(|same| same);
        Mono(add(before)).since(now).saturating_sub(allowance.burst)
    }

    /// Records usage unless the quota is already exceeded. Returns the throttle time from before this usage.
    pub(super) fn try_record(&self, amount: f64, allowance: Allowance, now: Mono) -> Duration {
        let wait = self.throttle_time(allowance, now);
        if wait.is_zero() {
            self.record(amount, allowance, now);
        }
        wait
    }

    /// The current throttle time.
    pub(super) fn throttle_time(&self, allowance: Allowance, now: Mono) -> Duration {
        let until = Mono(self.drained_at.load(Relaxed));
        until.since(now).saturating_sub(allowance.burst)
    }

    /// Whether all recorded usage has drained.
    pub(super) fn is_drained(&self, now: Mono) -> bool {
        self.drained_at.load(Relaxed) <= now.as_nanos()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const TEN_A_SECOND: Allowance = Allowance {
        limit: 10.0,
        burst: Duration::from_secs(5),
        throttle_max: THROTTLE_MAX,
    };

    #[test]
    fn a_burst_is_free_and_the_rest_is_paid_in_time() {
        let meter = Meter::default();
        let now = Mono(7);
        assert_eq!(meter.record(50.0, TEN_A_SECOND, now), Duration::ZERO);
        assert_eq!(meter.record(20.0, TEN_A_SECOND, now), 2 * SECOND);
        assert_eq!(meter.throttle_time(TEN_A_SECOND, now + SECOND), SECOND);
        let later = now + 2 * SECOND;
        assert_eq!(meter.throttle_time(TEN_A_SECOND, later), Duration::ZERO);
        assert_eq!(meter.record(10.0, TEN_A_SECOND, later), SECOND);
        assert!(!meter.is_drained(later + 5 * SECOND));
        assert!(meter.is_drained(later + 6 * SECOND));
        // A pause earns no more than one burst.
        let much_later = later + 1000 * SECOND;
        assert_eq!(meter.record(60.0, TEN_A_SECOND, much_later), SECOND);
    }

    #[test]
    fn nobody_waits_for_ever() {
        let meter = Meter::default();
        let tiny = Allowance {
            limit: f64::MIN_POSITIVE,
            ..TEN_A_SECOND
        };
        for _ in 0..3 {
            assert_eq!(meter.record(f64::MAX, tiny, Mono(1)), THROTTLE_MAX);
        }
        assert_eq!(
            meter.throttle_time(tiny, Mono(1) + THROTTLE_MAX),
            Duration::ZERO
        );
    }
}
