//! A status line for long-running commands: amount, rate and share.
//!
//! A thread samples the work twice a second, so the work itself at most updates a counter. Nothing is started unless standard
//! error is a terminal, and work that ends within a second prints nothing.

use crate::units::show_bytes;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const FIRST_DELAY: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(500);
const ERASE_LINE: &str = "\r\x1b[K";

/// The state of the work at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// What is being done. The count of bytes may start over when this changes.
    pub activity: &'static str,
    pub bytes: Option<u64>,
    /// From 0 to 1; `None` if the end is unknown.
    pub share: Option<f64>,
}

impl Sample {
    /// Work that is measured in bytes.
    pub fn of_bytes(activity: &'static str, bytes: u64, total: Option<u64>) -> Sample {
        Sample {
            activity,
            bytes: Some(bytes),
            share: total.map(|total| bytes as f64 / total.max(1) as f64),
        }
    }
}

/// A number that the work updates and the status line reads.
#[derive(Clone, Debug, Default)]
pub struct Counter(Arc<AtomicU64>);

impl Counter {
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, value: u64) {
        self.0.fetch_add(value, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Shows the status line until it is dropped, and erases it then. The default shows nothing.
#[derive(Default)]
pub struct Progress {
    screen: Arc<Screen>,
    /// Dropping the sender ends the thread.
    thread: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

impl Progress {
    pub fn start(mut sample: impl FnMut() -> Sample + Send + 'static) -> Progress {
        let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        if is_dumb || !io::stderr().is_terminal() {
            return Progress::default();
        }
        let screen = Arc::new(Screen::default());
        let (stop, stopped) = mpsc::channel();
        let shared = Arc::clone(&screen);
        let run = move || {
            let begun = Instant::now();
            let (mut wait, mut previous) = (FIRST_DELAY, None);
            while stopped.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
                let current = (sample(), begun.elapsed());
                if is_in_foreground() {
                    shared.draw(&line(current, previous));
                }
                (wait, previous) = (INTERVAL, Some(current));
            }
        };
        // The work does not depend on the line, so it goes on if there is no thread to spare.
        let thread = std::thread::Builder::new().name("progress".into());
        Progress {
            screen,
            thread: thread.spawn(run).ok().map(|thread| (stop, thread)),
        }
    }

    /// For work that has no amount, and perhaps a known duration.
    pub fn timed(activity: &'static str, duration: Option<Duration>) -> Progress {
        let begun = Instant::now();
        Progress::start(move || Sample {
            activity,
            bytes: None,
            share: duration.map(|duration| begun.elapsed().div_duration_f64(duration)),
        })
    }

    /// Keeps the line off the terminal while `print` writes to it.
    pub fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        let _erased = self.screen.erase();
        print()
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            // A panic has printed its own message.
            thread.join().ok();
            drop(self.screen.erase());
        }
    }
}

/// Whether the line is on the terminal.
#[derive(Default)]
struct Screen(Mutex<bool>);

impl Screen {
    fn lock(&self) -> MutexGuard<'_, bool> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn draw(&self, line: &str) {
        let mut is_drawn = self.lock();
        *is_drawn = write_to_terminal(&format!("{ERASE_LINE}{line}\r"));
    }

    fn erase(&self) -> MutexGuard<'_, bool> {
        let mut is_drawn = self.lock();
        if *is_drawn {
            *is_drawn = !write_to_terminal(ERASE_LINE);
        }
        is_drawn
    }
}

/// Returns false if the terminal has hung up, which must not fail the work.
fn write_to_terminal(text: &str) -> bool {
    io::stderr().write_all(text.as_bytes()).is_ok()
}

/// A background job would draw over the shell's prompt.
fn is_in_foreground() -> bool {
    // SAFETY: both calls only read the state of this process.
    let (foreground, own) = unsafe { (libc::tcgetpgrp(libc::STDERR_FILENO), libc::getpgrp()) };
    // Negative if standard error is not the controlling terminal.
    foreground < 0 || foreground == own
}

/// Formats a sample and the time since the start. The rate is that since the previous sample.
fn line((sample, elapsed): (Sample, Duration), previous: Option<(Sample, Duration)>) -> String {
    let mut parts = Vec::new();
    if let Some(bytes) = sample.bytes {
        let (before, since) = match previous {
            Some((previous, at)) if previous.activity == sample.activity => {
                (previous.bytes.unwrap_or(0), at)
            }
            Some((_, at)) => (0, at),
            None => (0, Duration::ZERO),
        };
        let rate = bytes.saturating_sub(before) as f64 / (elapsed - since).as_secs_f64();
        parts.push(show_bytes(bytes));
        parts.push(format!("{}/s", show_bytes(rate as u64)));
    }
    if let Some(share) = sample.share {
        // Totals are estimates, and the work is not done while the line shows.
        parts.push(format!("{}%", ((share * 100.0) as u64).min(99)));
    }
    parts.push(format!("{} s", elapsed.as_secs()));
    format!("{}: {}", sample.activity, parts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64, activity: &'static str, mib: u64) -> (Sample, Duration) {
        let sample = Sample::of_bytes(activity, mib << 20, Some(100 << 20));
        (sample, Duration::from_secs(seconds))
    }

    #[test]
    fn line_has_amount_current_rate_and_share() {
        let first = at(2, "checking", 40);
        assert_eq!(line(first, None), "checking: 40 MiB, 20 MiB/s, 40%, 2 s");
        assert_eq!(
            line(at(4, "checking", 50), Some(first)),
            "checking: 50 MiB, 5 MiB/s, 50%, 4 s"
        );
        assert_eq!(
            line(at(3, "copying", 8), Some(first)),
            "copying: 8 MiB, 8 MiB/s, 8%, 3 s"
        );
    }

    #[test]
    fn share_stays_below_100_when_the_total_was_underestimated() {
        assert!(line(at(1, "checking", 130), None).contains(" 99%"));
    }
}
