//! One deadline for all requests and retries of a command.

use crate::dial::Timeouts;
use std::time::{Duration, Instant};

/// The wait that a request gets even after the deadline, so that one silent broker does not cost the responses of the others.
const GRACE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    started: Instant,
    limit: Duration,
}

impl Deadline {
    pub(super) fn after(limit: Duration) -> Deadline {
        Deadline {
            started: Instant::now(),
            limit,
        }
    }

    pub(super) fn restarted(self) -> Deadline {
        Deadline::after(self.limit)
    }

    pub(super) fn remaining(self) -> Duration {
        self.limit.saturating_sub(self.started.elapsed())
    }

    /// Shortens `timeouts` so that they end with the deadline.
    pub(super) fn cap(self, timeouts: Timeouts) -> Timeouts {
        let left = self.remaining().max(GRACE);
        Timeouts {
            connect: timeouts.connect.min(left),
            answer: timeouts.answer.min(left),
        }
    }
}
