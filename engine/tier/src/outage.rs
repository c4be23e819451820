//! Tells an outage of the bucket from single failed requests.

use millrace_rt::Mono;
use std::time::Duration;

const OUTAGE_MIN: Duration = Duration::from_secs(30);
/// The most that a pause between two failed requests counts: the bucket may have worked meanwhile.
const PAUSE_COUNTED_MAX: Duration = Duration::from_secs(10);
/// An outage expires after this time without a request, so that callers who skip requests notice a recovery.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);

/// The failures since a request last succeeded.
#[derive(Clone, Copy, Default)]
pub(crate) struct Failures {
    last: Option<Mono>,
    failing_for: Duration,
}

impl Failures {
    /// Adds a request that was sent at `began`, and has failed `now`.
    pub fn with_failure(self, began: Mono, now: Mono) -> Failures {
        let counted = match self.last {
            Some(last) => (now - last).min(now - began + PAUSE_COUNTED_MAX),
            None => Duration::ZERO,
        };
        Failures {
            last: Some(now),
            failing_for: self.failing_for.saturating_add(counted),
        }
    }

    pub fn is_empty(self) -> bool {
        self.last.is_none()
    }

    pub fn is_outage(self, now: Mono) -> bool {
        self.failing_for >= OUTAGE_MIN && self.last.is_some_and(|last| now - last < PROBE_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sustained_failures_are_an_outage() {
        let at = |seconds| Mono(0) + Duration::from_secs(seconds);
        for (requests, now, expected) in [
            (&[(0, 0), (45, 45)][..], 45, false),
            (&[(0, 0), (3600, 3600), (3601, 3601)], 3601, false),
            (&[(0, 20), (0, 20), (0, 20), (0, 20)], 20, false),
            (&[(0, 0), (10, 10), (20, 20), (30, 30)], 30, true),
            (&[(0, 20), (20, 40), (40, 60)], 60, true),
            (&[(0, 20), (20, 40), (40, 60)], 120, false),
        ] {
            let mut failures = Failures::default();
            for (began, failed) in requests {
                failures = failures.with_failure(at(*began), at(*failed));
            }
            assert_eq!(failures.is_outage(at(now)), expected, "{requests:?}");
        }
    }
}
