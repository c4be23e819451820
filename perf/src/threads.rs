//! Starts the load threads of a run, and gives them one measurement window once all have connected.

use crate::clock::{self, Nanos};
use crate::connect::{Connected, Targets, connect};
use crate::driver::{self, Load, LoadResult};
use crate::error::PerfError;
use crate::pace::Pace;
use crate::poll;
use crate::producer::ByteBudget;
use crate::progress::Counter;
use crate::run::Workload;
use crate::run_state::{Connections, RunState};
use crate::stats::Window;
use millrace_system::process;
use std::sync::{OnceLock, mpsc};
use std::thread;
use std::time::Duration;

/// The pause between the last connection and the first request.
const SETTLE: Duration = Duration::from_millis(20);

struct Schedule {
    start: Nanos,
    window: Window,
    /// Of all threads.
    producers: usize,
    state: RunState,
}

struct LoadThreads<'a> {
    workload: &'a Workload,
    targets: &'a Targets,
    threads: usize,
    counted_bytes: &'a Counter,
    /// `None` if a thread has failed to start or connect.
    schedule: OnceLock<Option<Schedule>>,
}

/// Runs the load, and returns its counters and CPU seconds.
pub(crate) fn run(
    workload: &Workload,
    targets: &Targets,
    threads: usize,
    window_sender: &mpsc::Sender<Window>,
    counted_bytes: &Counter,
) -> Result<(LoadResult, f64), PerfError> {
    let load = LoadThreads {
        workload,
        targets,
        threads,
        counted_bytes,
        schedule: OnceLock::new(),
    };
    let (mut end, mut cpu_seconds) = (Nanos(0), 0.0);
    thread::scope(|scope| -> Result<(), PerfError> {
        let (connected, counts) = mpsc::channel();
        let spawn = |index| {
            let (load, connected) = (&load, connected.clone());
            let builder = thread::Builder::new().name(format!("load-{index}"));
            builder.spawn_scoped(scope, move || load.run_thread(index, connected))
        };
        let handles: Vec<_> = (0..threads).map(spawn).collect();
        drop(connected);
        let counts: Vec<Connections> = counts.iter().collect();
        if let Some(schedule) = load.schedule.get_or_init(|| load.plan(&counts)) {
            // The receiver is gone only if the run has failed.
            window_sender.send(schedule.window).ok();
        }
        for handle in handles {
            let joined = handle
                .map_err(PerfError::io("cannot start a load thread"))?
                .join();
            if let Some((at, used)) =
                joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?
            {
                (end, cpu_seconds) = (end.max(at), cpu_seconds + used);
            }
        }
        Ok(())
    })?;
    let schedule = load
        .schedule
        .into_inner()
        .flatten()
        .expect("all threads have connected");
    Ok((schedule.state.finish(end), cpu_seconds))
}

impl LoadThreads<'_> {
    fn plan(&self, counts: &[Connections]) -> Option<Schedule> {
        let all = Connections {
            producers: counts.iter().map(|count| count.producers).sum(),
            consumers: counts.iter().map(|count| count.consumers).sum(),
            backfill: counts.iter().map(|count| count.backfill).sum(),
        };
        let start = clock::now().after(SETTLE);
        let from = start.after(self.workload.warm_up);
        let window = Window {
            from,
            to: from.after(self.workload.duration),
        };
        (counts.len() == self.threads).then(|| Schedule {
            start,
            window,
            producers: all.producers,
            state: RunState::new(window, all),
        })
    }

    /// Returns when the thread finished, and its CPU seconds; `None` if it had nothing to do.
    fn run_thread(
        &self,
        index: usize,
        connected: mpsc::Sender<Connections>,
    ) -> Result<Option<(Nanos, f64)>, PerfError> {
        match self.workload.cpu {
            Some(first) => poll::pin_to_cpu(first.saturating_add(index))?,
            None => poll::exact_timers(),
        }
        let mut own = connect(self.workload, self.targets, index, self.threads)?;
        let count = Connections::of(&own);
        connected
            .send(count)
            .expect("the receiver waits for every sender");
        drop(connected);
        // The first thread always runs, so that the run has an end time.
        let has_work = index == 0 || count.producers + count.consumers + count.backfill > 0;
        let Some(schedule) = self.schedule.wait().as_ref().filter(|_| has_work) else {
            return Ok(None);
        };
        let cpu_before = process::cpu_seconds(libc::CLOCK_THREAD_CPUTIME_ID);
        let load = self.load_of(index, &mut own, schedule);
        let end = driver::drive_share(own, load, &schedule.state)
            .inspect_err(|_| schedule.state.abort())?;
        Ok(Some((
            end,
            process::cpu_seconds(libc::CLOCK_THREAD_CPUTIME_ID) - cpu_before,
        )))
    }

    /// Gives a thread's producers their share of the rate and of the bytes.
    fn load_of(&self, index: usize, own: &mut Connected, schedule: &Schedule) -> Load {
        let producing = self.workload.producing.as_ref();
        if let Some(rate) = producing.and_then(|producing| producing.requests_per_second) {
            for (number, producer) in (index..).step_by(self.threads).zip(&mut own.producers) {
                producer.pace = Pace::shared(schedule.start, rate, number, schedule.producers);
            }
        }
        let share = |bytes: u64| {
            (u128::from(bytes) * own.producers.len() as u128)
                .div_ceil(schedule.producers.max(1) as u128) as u64
        };
        Load {
            allowance: ByteBudget(
                producing
                    .and_then(|producing| producing.bytes_max)
                    .map(share),
            ),
            start: schedule.start,
            window: schedule.window,
            spin: self.workload.spin,
            counted_bytes: self.counted_bytes.clone(),
        }
    }
}
