//! Exponential backoff, without a clock or jitter. The crate `backon` is not used, as it multiplies in `f32`, and so makes delays inexact.

use std::time::Duration;

/// Delays that double up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    next: Duration,
    max: Duration,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { next: first, max }
    }

    /// The delay after this many doublings.
    pub fn delay(self, doublings: u32) -> Duration {
        self.next
            .saturating_mul(2u32.saturating_pow(doublings))
            .min(self.max)
    }

    /// Returns the next delay, and doubles the one after it.
    pub fn advance(&mut self) -> Duration {
        let delay = self.delay(0);
        self.next = self.delay(1);
        delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_limit() {
        let ms = Duration::from_millis;
        let first = Backoff::new(ms(20), ms(100));
        let mut backoff = first;
        for (doublings, delay) in (0..).zip([20, 40, 80, 100, 100]) {
            assert_eq!(backoff.advance(), ms(delay));
            assert_eq!(first.delay(doublings), ms(delay));
        }
        assert_eq!(first.delay(u32::MAX), ms(100));
    }
}
