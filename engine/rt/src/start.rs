//! Starts and joins the shard threads, and runs the single executor of a tool.
//!
//! Each executor probes the devices of its configured directories before the shard's code runs.

use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use super::real;

/// One shard thread.
#[derive(Debug, Clone, Default)]
pub struct ShardConfig {
    /// Passed to the shard's function.
    pub id: usize,
    /// The core to pin the thread to, if any.
    pub cpu: Option<usize>,
    /// Name of the thread.
    pub name: String,
    /// Existing directories in which the shard will open files, on any device. The shard probes their devices at startup.
    pub dirs: Vec<PathBuf>,
    /// Ends parked tasks when the shard's function returns, instead of leaking them and the executor. For tests and
    /// tools: a process that exits then does not need it, and it makes each spawn more expensive.
    pub drain: bool,
}

/// The running shard threads.
#[must_use = "the threads run detached unless joined"]
pub struct ShardThreads<T = ()>(Vec<real::Thread<io::Result<T>>>)
where
    T: Send + 'static;

impl<T: Send + 'static> ShardThreads<T> {
    /// Waits for all threads. Returns what each one returned, or why it could not start or that it panicked.
    pub fn join(self) -> Vec<io::Result<T>> {
        self.0
            .into_iter()
            .map(|t| real::join_thread(t).and_then(|r| r))
            .collect()
    }
}

/// Starts one executor thread per entry and runs `f(id)` on it. The thread ends when that future does.
///
/// # Errors
/// When the system rejects a thread or its placement. An executor that cannot be created shows up in
/// [`ShardThreads::join`].
pub fn run_shards<F, Fut>(cfgs: Vec<ShardConfig>, f: F) -> io::Result<ShardThreads<Fut::Output>>
where
    F: Fn(usize) -> Fut + Send + Clone + 'static,
    Fut: Future + 'static,
    Fut::Output: Send + 'static,
{
    let threads = cfgs.into_iter().map(|cfg| {
        let f = f.clone();
        real::start_thread(cfg.cpu, &cfg.name, cfg.drain, move || async move {
            for dir in &cfg.dirs {
                real::file::warm(dir).await?;
            }
            Ok(f(cfg.id).await)
        })
    });
    Ok(ShardThreads(threads.collect::<io::Result<Vec<_>>>()?))
}

/// Delays every later flush of a file in this process, to measure with a simulated slower disk. The simulator has
/// delays of its own.
pub fn delay_flushes(delay: Duration) {
    real::file::delay_flushes(delay);
}

/// Runs `f` on a new, unpinned executor on this thread. Ends tasks that are still parked when it returns.
///
/// # Errors
/// When the kernel denies the executor its descriptors or its io_uring.
pub fn run_one<T>(f: impl Future<Output = T>) -> io::Result<T> {
    real::run_here(f)
}
