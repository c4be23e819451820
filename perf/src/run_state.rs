//! The state that the load threads of a run share: which connections have finished, and the combined result.

use crate::clock::{self, Nanos};
use crate::connect::Connected;
use crate::driver::LoadResult;
use crate::producer::EndToEnd;
use crate::stats::{Latencies, RunStats, Window};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Mutex, MutexGuard};

/// Numbers of connections.
#[derive(Clone, Copy, Default)]
pub(crate) struct Connections {
    pub producers: usize,
    pub consumers: usize,
    pub backfill: usize,
}

impl Connections {
    pub fn of(own: &Connected) -> Connections {
        Connections {
            producers: own.producers.len(),
            consumers: own.consumers.len(),
            backfill: own.backfill.len(),
        }
    }
}

pub(crate) struct RunState {
    pub has_producers: bool,
    /// Connections that have not finished.
    producers: AtomicUsize,
    backfill: AtomicUsize,
    /// The end of the window, which the backfill may bring forward.
    stop: AtomicU64,
    is_aborted: AtomicBool,
    total: Mutex<LoadResult>,
}

impl RunState {
    pub fn new(window: Window, all: Connections) -> RunState {
        RunState {
            has_producers: all.producers > 0,
            producers: all.producers.into(),
            backfill: all.backfill.into(),
            stop: window.to.0.into(),
            is_aborted: false.into(),
            total: Mutex::new(LoadResult {
                produced: RunStats::new(window),
                consumed: RunStats::new(window),
                backfilled: RunStats::new(window),
                end_to_end: (all.producers > 0 && all.consumers > 0).then(|| EndToEnd::new(window)),
                unread: 0,
                empty_responses: 0,
                busy: 0.0,
            }),
        }
    }

    pub fn stop(&self) -> Nanos {
        Nanos(self.stop.load(SeqCst))
    }

    /// Counts producers that have finished. Returns whether all have.
    pub fn finish_producers(&self, count: usize) -> bool {
        self.producers.fetch_sub(count, SeqCst) == count
    }

    /// Counts backfill connections that have read everything. The last of them ends the window.
    pub fn finish_backfill(&self, count: usize) {
        if self.backfill.fetch_sub(count, SeqCst) == count {
            self.stop.fetch_min(clock::now().0, SeqCst);
        }
    }

    /// Stops all threads, because one has failed.
    pub fn abort(&self) {
        self.is_aborted.store(true, SeqCst);
    }

    pub fn is_aborted(&self) -> bool {
        self.is_aborted.load(SeqCst)
    }

    fn total(&self) -> MutexGuard<'_, LoadResult> {
        self.total.lock().expect("no load thread has panicked")
    }

    /// Empty counters for one thread.
    pub fn fork(&self) -> LoadResult {
        let total = self.total();
        LoadResult {
            produced: total.produced.fork(),
            consumed: total.consumed.fork(),
            backfilled: total.backfilled.fork(),
            end_to_end: total.end_to_end.as_ref().map(|all| EndToEnd {
                pairing: all.pairing.clone(),
                latencies: Latencies::default(),
                series: all.series.clone(),
            }),
            unread: 0,
            empty_responses: 0,
            busy: 0.0,
        }
    }

    pub fn merge(&self, fork: LoadResult) {
        let mut total = self.total();
        total.produced.merge(fork.produced);
        total.consumed.merge(fork.consumed);
        total.backfilled.merge(fork.backfilled);
        if let (Some(all), Some(own)) = (&mut total.end_to_end, fork.end_to_end) {
            all.latencies.merge(&own.latencies);
        }
        total.empty_responses += fork.empty_responses;
        total.busy = total.busy.max(fork.busy);
    }

    /// The result of a run whose last thread finished at `end`.
    pub fn finish(self, end: Nanos) -> LoadResult {
        let stop = self.stop().min(end);
        let mut total = self
            .total
            .into_inner()
            .expect("no load thread has panicked");
        if let Some(both) = &mut total.end_to_end {
            let unread: Vec<Nanos> = both.pairing.drain_unread().collect();
            for intended in unread
                .into_iter()
                .filter(|&at| total.produced.window.contains(at))
            {
                total.unread += 1;
                both.latencies.record(intended, end);
                both.series.add(intended, end, 0);
            }
        }
        for stats in [
            &mut total.produced,
            &mut total.consumed,
            &mut total.backfilled,
        ] {
            stats.close(stop);
        }
        total
    }
}
