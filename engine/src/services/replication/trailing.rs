//! Lets a follower with a constant lag join the ISR.
//!
//! A follower joins only once it has everything below the high watermark. Under continuous load, one with a slower disk or link than the
//! ISR never gets there. The high watermark therefore waits for such a follower for a bounded time. The condition for joining is unchanged.

use crate::replica::Replica;
use millrace_rt::{self as rt, Class, Mono};
use millrace_types::Offset;
use millrace_types::node_id::NodeId;
use std::rc::Rc;
use std::time::Duration;

/// The high watermark does not wait for a follower that lags by more.
const LAG_MAX: Duration = Duration::from_millis(500);
/// A follower that is still gaining joins by itself within this time, without delaying producers.
const TRAILING_TIME_MIN: Duration = Duration::from_secs(1);
/// Covers the lag and the next ISR check.
const WAIT_MAX: Duration = Duration::from_millis(650);

/// Measures how long an ISR candidate takes to reach an earlier high watermark.
#[derive(Default)]
pub(super) struct LagTracker {
    target: Option<(Offset, Mono)>,
    /// Since when the lag has been within [`LAG_MAX`].
    since: Mono,
}

impl LagTracker {
    /// Called at each ISR check at which the follower's `log_end` is below `needed`. Returns whether to wait for the follower now.
    pub fn is_trailing(&mut self, log_end: Offset, needed: Offset, now: Mono) -> bool {
        match self.target.filter(|(_, at)| now - *at <= LAG_MAX) {
            Some((target, _)) if log_end < target => return false,
            Some(_) => {}
            None => self.since = now,
        }
        self.target = Some((needed, now));
        let is_due = now - self.since >= TRAILING_TIME_MIN;
        if is_due {
            self.since = now;
        }
        is_due
    }
}

/// Makes the high watermark wait for a follower until it joins the maximal ISR, or for [`WAIT_MAX`].
pub(super) fn wait_for(replica: Rc<Replica>, node: NodeId, log_end: Offset) {
    replica.isr().set_trailing_follower(Some((node, log_end)));
    // A task of its own, because ISR checks may block on a proposal.
    rt::spawn(Class::Replication, async move {
        rt::sleep(WAIT_MAX).await;
        replica.isr().set_trailing_follower(None);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times at which the leader waits, while the high watermark advances by one offset per millisecond.
    fn waits(log_end: impl Fn(i64) -> i64) -> Vec<i64> {
        let mut tracker = LagTracker::default();
        let is_trailing = |ms: &i64| {
            let now = Mono(0) + Duration::from_millis(*ms as u64);
            tracker.is_trailing(Offset(log_end(*ms)), Offset(*ms), now)
        };
        (5_000..7_500).step_by(50).filter(is_trailing).collect()
    }

    #[test]
    fn only_a_small_and_lasting_lag_is_waited_for() {
        assert_eq!(waits(|ms| ms - 10), [6_000, 7_000]);
        assert_eq!(waits(|ms| ms - 400), [6_200, 7_400]);
        assert!(waits(|ms| ms - 600).is_empty());
        assert!(waits(|ms| (ms - 10).min(5_800)).is_empty());
    }
}
