//! A queue of blocking jobs, served by a bounded number of threads that start on demand.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use super::affinity;

/// A thread exits after this long without a job, unless it is the last.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const UNPOISONED: &str = "jobs run without the lock";

/// Must not panic.
pub(super) type Job = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    /// The threads that are running a job.
    busy: usize,
    is_closed: bool,
}

#[derive(Default)]
pub(super) struct Threads {
    threads_max: usize,
    state: Mutex<State>,
    queued: Condvar,
    exited: Condvar,
}

impl Threads {
    pub(super) fn new(threads_max: usize) -> Arc<Threads> {
        assert!(threads_max > 0);
        Arc::new(Threads {
            threads_max,
            ..Threads::default()
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect(UNPOISONED)
    }

    /// Runs `job` in place if there is no thread and the system denies one: an error would be taken for a failure of the disk.
    pub(super) fn push(self: &Arc<Self>, job: Job) {
        let mut state = self.lock();
        if state.busy + state.jobs.len() >= state.threads && state.threads < self.threads_max {
            let name = format!("{}-io", std::thread::current().name().unwrap_or("rt"));
            let this = self.clone();
            match std::thread::Builder::new()
                .name(name)
                .spawn(move || this.serve())
            {
                Ok(_) => state.threads += 1,
                Err(error) => {
                    static WARNED: std::sync::Once = std::sync::Once::new();
                    WARNED.call_once(|| tracing::warn!(%error, "cannot start a thread for blocking calls, which slows the node; raise its limit of processes"));
                }
            }
        }
        if state.threads == 0 {
            drop(state);
            return job();
        }
        state.jobs.push_back(job);
        drop(state);
        self.queued.notify_one();
    }

    fn serve(&self) {
        affinity::unpin_thread();
        let mut state = self.lock();
        let mut has_idled = false;
        loop {
            if let Some(job) = state.jobs.pop_front() {
                state.busy += 1;
                drop(state);
                job();
                state = self.lock();
                state.busy -= 1;
                has_idled = false;
            } else if state.is_closed || (has_idled && state.threads > 1) {
                break;
            } else if state.threads == 1 {
                state = self.queued.wait(state).expect(UNPOISONED);
            } else {
                let (woken, wait) = self
                    .queued
                    .wait_timeout(state, IDLE_TIMEOUT)
                    .expect(UNPOISONED);
                (state, has_idled) = (woken, wait.timed_out());
            }
        }
        state.threads -= 1;
        self.exited.notify_all();
    }

    /// Lets the threads exit once the queue is empty, and waits for that until `deadline`.
    pub(super) fn close(&self, deadline: Instant) {
        let mut state = self.lock();
        state.is_closed = true;
        self.queued.notify_all();
        let timeout = deadline.saturating_duration_since(Instant::now());
        drop(
            self.exited
                .wait_timeout_while(state, timeout, |state| state.threads > 0)
                .expect(UNPOISONED),
        );
    }
}
