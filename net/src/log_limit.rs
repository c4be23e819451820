//! Rate limits for log messages.

use millrace_rt::Mono;
use std::cell::RefCell;
use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

/// Time between two lines about the same cause.
const INTERVAL: Duration = Duration::from_secs(60);

/// Logs each cause at most once a minute. Keeps an entry per key, so the set of causes must be small.
pub(crate) struct LogLimit<K>(RefCell<HashMap<K, Mono>>);

impl<K> Default for LogLimit<K> {
    fn default() -> LogLimit<K> {
        LogLimit(RefCell::default())
    }
}

impl<K: Hash + Eq> LogLimit<K> {
    /// Whether to log the cause now. If so, it counts as logged.
    pub(crate) fn is_due(&self, cause: K, now: Mono) -> bool {
        let mut logged = self.0.borrow_mut();
        let due = logged
            .get(&cause)
            .is_none_or(|at| now.since(*at) >= INTERVAL);
        if due {
            logged.insert(cause, now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_logged_once_a_minute() {
        let limit = LogLimit::default();
        let at = |seconds: u64| Mono(seconds * 1_000_000_000);
        assert!(limit.is_due("a", at(0)));
        assert!(!limit.is_due("a", at(59)));
        assert!(limit.is_due("b", at(59)));
        assert!(limit.is_due("a", at(60)));
        assert!(!limit.is_due("a", at(61)));
    }
}
