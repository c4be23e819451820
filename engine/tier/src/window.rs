//! Limits the parts that a node uploads at the same time, as TCP's congestion window limits segments.
//!
//! The shards share one link and one bucket. More parts than the link can carry would all finish late, and a store that throttles would
//! reject most of them.

use millrace_rt::{self as rt, Mono};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// The window counts blocks, and this is one part. It is also the minimum, so that uploads never stop.
const PART: u64 = crate::upload::PART_BLOCKS as u64;
/// Shards cannot wake each other's tasks. One task of each shard polls.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What the end of a request says about the link and the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Fast,
    Neutral,
    /// The request was slow, throttled or timed out.
    Congested,
}

struct State {
    limit: f64,
    /// Below this, the limit doubles with each round of requests. Above it, the limit grows by one part.
    threshold: f64,
    in_flight: u64,
    /// The tickets of the waiting requests, in order.
    queue: VecDeque<u64>,
    next_ticket: u64,
    shrunk_at: Option<Mono>,
}

impl State {
    fn try_admit(&mut self, ticket: u64, blocks: u64) -> bool {
        // Each earlier request keeps room for a part, so that none has to wait for another shard's poll.
        let at = self.queue.partition_point(|earlier| *earlier < ticket);
        let fits = self.in_flight + at as u64 * PART + blocks <= self.limit as u64;
        if fits {
            self.queue.remove(at);
            self.in_flight += blocks;
        }
        fits
    }

    fn observe(&mut self, signal: Signal, blocks: u64, began: Mono, now: Mono) {
        match signal {
            // A window that is not used says nothing about a larger one.
            Signal::Fast if (2 * self.in_flight) as f64 >= self.limit || !self.queue.is_empty() => {
                let share = if self.limit < self.threshold {
                    1.0
                } else {
                    PART as f64 / self.limit
                };
                self.limit += blocks as f64 * share;
            }
            // Requests that began with the larger window must not halve it again.
            Signal::Congested if self.shrunk_at.is_none_or(|at| began >= at) => {
                self.limit = (self.limit / 2.0).max(PART as f64);
                (self.threshold, self.shrunk_at) = (self.limit, Some(now));
            }
            Signal::Fast | Signal::Neutral | Signal::Congested => {}
        }
    }
}

pub(crate) struct UploadWindow(Mutex<State>);

impl Default for UploadWindow {
    fn default() -> UploadWindow {
        UploadWindow(Mutex::new(State {
            limit: (2 * PART) as f64,
            threshold: f64::MAX,
            in_flight: 0,
            queue: VecDeque::new(),
            next_ticket: 0,
            shrunk_at: None,
        }))
    }
}

impl UploadWindow {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("the lock is not poisoned")
    }

    /// Waits for room, in the order of the calls.
    pub async fn admit(&self, blocks: u64) -> Admission<'_> {
        let ticket = {
            let mut state = self.state();
            let ticket = state.next_ticket;
            state.next_ticket += 1;
            state.queue.push_back(ticket);
            ticket
        };
        let mut admission = Admission {
            window: self,
            ticket,
            blocks: blocks.clamp(1, PART),
            began: None,
        };
        while !self.state().try_admit(ticket, admission.blocks) {
            rt::sleep(POLL_INTERVAL).await;
        }
        admission.began = Some(rt::now());
        admission
    }
}

/// A request's room in the window, or its place in the queue.
pub(crate) struct Admission<'a> {
    window: &'a UploadWindow,
    ticket: u64,
    blocks: u64,
    began: Option<Mono>,
}

impl Admission<'_> {
    pub fn finish(self, signal: Signal) {
        let began = self.began.expect("the request was admitted");
        self.window
            .state()
            .observe(signal, self.blocks, began, rt::now());
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        let mut state = self.window.state();
        match self.began {
            Some(_) => state.in_flight -= self.blocks,
            None => state.queue.retain(|ticket| *ticket != self.ticket),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills the window with parts, and ends them all with `signal`. Returns their number.
    fn round(state: &mut State, number: u64, signal: Signal) -> u64 {
        state
            .queue
            .extend(state.next_ticket..state.next_ticket + 100);
        state.next_ticket += 100;
        let mut parts = 0;
        while state.try_admit(state.queue[0], PART) {
            parts += 1;
        }
        for _ in 0..parts {
            state.observe(signal, PART, Mono(number), Mono(number + 1));
            state.in_flight -= PART;
        }
        parts
    }

    #[test]
    fn window_doubles_until_congestion_and_then_grows_by_a_part() {
        use Signal::{Congested, Fast, Neutral};
        let window = UploadWindow::default();
        let signals = [
            Fast, Fast, Fast, Congested, Fast, Fast, Neutral, Congested, Congested, Congested,
            Congested, Fast,
        ];
        let parts = (0..)
            .zip(signals)
            .map(|(number, signal)| round(&mut window.state(), number, signal));
        assert_eq!(Vec::from_iter(parts), [2, 4, 8, 16, 8, 8, 9, 9, 4, 2, 1, 1]);
    }

    #[test]
    fn later_request_leaves_room_for_an_earlier_one() {
        let window = UploadWindow::default();
        let mut state = window.state();
        state.queue.extend(0..3);
        let admitted = [2, 1, 2, 0].map(|ticket| state.try_admit(ticket, PART));
        assert_eq!(admitted, [false, true, false, true]);
    }
}
