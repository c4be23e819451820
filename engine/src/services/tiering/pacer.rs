//! Limits the share of a shard's time that uploads take.
//!
//! A low scheduling class is not enough. A cached segment would be copied in one burst, and meanwhile each I/O of a produce request
//! would wait for the end of a time slice.

use millrace_rt::{self as rt, Semaphore};
use std::time::Duration;

/// A step is followed by a pause of this many times its duration.
const PAUSE_FACTOR: u32 = 2;
/// A step that took longer has probably been preempted.
const PAUSE_MAX: Duration = Duration::from_millis(5);

pub(super) struct UploadPacer {
    turn: Semaphore,
}

impl UploadPacer {
    pub fn new() -> UploadPacer {
        UploadPacer {
            turn: Semaphore::new(1),
        }
    }

    /// Runs `step`, and then pauses all uploads of the shard.
    pub async fn run<T>(&self, step: impl FnOnce() -> T) -> T {
        let _turn = self.turn.acquire(1).await;
        let began = rt::now();
        let result = step();
        let pause = ((rt::now() - began) * PAUSE_FACTOR).min(PAUSE_MAX);
        if !pause.is_zero() {
            rt::sleep(pause).await;
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::zip;

    /// Asserts a lower bound, which load cannot break.
    #[test]
    fn step_pauses_other_uploads() {
        const STEP: Duration = Duration::from_millis(2);
        rt::run_one(async {
            let (pacer, began) = (UploadPacer::new(), rt::now());
            let busy = pacer.run(|| {
                let end = rt::now() + STEP;
                while rt::now() < end {}
            });
            let ((), next_began) = zip(busy, pacer.run(rt::now)).await;
            assert!(next_began - began >= 2 * STEP);
        })
        .unwrap();
    }
}
