//! The real runtime: the code that both I/O backends share, and the dispatch to the backend of the calling thread.

pub(super) mod affinity;
pub(super) mod blocking_write;
pub(super) mod buf;
pub(super) mod file;
pub(super) mod fs;
pub(super) mod net;
pub(super) mod open;
mod overwrite;
pub(super) mod pool;
pub(super) mod quota;
mod threads;

use std::any::Any;
use std::future::Future;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::time::Duration;

use futures_lite::FutureExt;

use super::{Class, IoBackend, glommio, tokio};

pub(super) fn spawn(class: Class, task: impl Future<Output = ()> + 'static) {
    if tokio::is_current() {
        tokio::spawn(class, task)
    } else {
        glommio::spawn(class, task)
    }
}

pub(super) async fn abort_on_panic(task: impl Future<Output = ()>) {
    if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
        abort(&*panic);
    }
}

fn abort(panic: &(dyn Any + Send)) -> ! {
    let text = panic_text(panic);
    tracing::error!("a task panicked, aborting: {text}");
    eprintln!("a task panicked, aborting: {text}");
    std::process::abort()
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    match (panic.downcast_ref::<&str>(), panic.downcast_ref::<String>()) {
        (Some(s), _) => s,
        (None, Some(s)) => s,
        (None, None) => "(no message)",
    }
}

pub(super) async fn yield_now() {
    if tokio::is_current() {
        tokio::yield_now().await
    } else {
        glommio::yield_now().await
    }
}

pub(super) fn should_yield() -> bool {
    if tokio::is_current() {
        tokio::should_yield()
    } else {
        glommio::should_yield()
    }
}

pub(super) async fn sleep(duration: Duration) {
    if tokio::is_current() {
        tokio::sleep(duration).await
    } else {
        glommio::sleep(duration).await
    }
}

pub(super) async fn blocking<T: Send + 'static>(f: impl FnOnce() -> T + Send + 'static) -> T {
    pool::compute().run(f).await
}

/// Runs `f`, which accesses `path`, on a thread of that disk.
pub(super) async fn on_disk<T: Send + 'static>(
    path: &Path,
    f: impl FnOnce() -> T + Send + 'static,
) -> T {
    pool::Disk::of(path).general.run(f).await
}

pub(super) fn isolate_disks(dirs: &[&Path]) {
    dirs.iter().copied().for_each(pool::Disk::register);
    if dirs.len() > 1 && !tokio::is_current() {
        glommio::kernel_workers::raise_limit();
    }
}

pub(super) fn run_here<T>(f: impl Future<Output = T>) -> io::Result<T> {
    // Each async wrapper doubles the size of a future, and the executor moves the result across the stack several times.
    // The type is erased so that the executors are not compiled again for each caller.
    let f: std::pin::Pin<Box<dyn Future<Output = T> + '_>> = Box::pin(f);
    let _pools = pool::ShutdownGuard;
    match IoBackend::selected() {
        IoBackend::IoUring => glommio::run("rt", true, f),
        IoBackend::Epoll => tokio::run(f),
    }
}

pub(super) type Thread<T> = std::thread::JoinHandle<io::Result<T>>;

pub(super) fn start_thread<Fut>(
    cpu: Option<usize>,
    name: &str,
    drain: bool,
    make: impl FnOnce() -> Fut + Send + 'static,
) -> io::Result<Thread<Fut::Output>>
where
    Fut: Future + 'static,
    Fut::Output: Send + 'static,
{
    let thread = std::thread::Builder::new().name(name.into());
    let (backend, name) = (IoBackend::selected(), name.to_owned());
    thread.spawn(move || {
        cpu.map_or(Ok(()), affinity::pin_thread)?;
        let main = Box::pin(async move { make().await });
        let _pools = pool::ShutdownGuard;
        match backend {
            IoBackend::IoUring => glommio::run(&name, drain, main),
            IoBackend::Epoll => tokio::run(main),
        }
    })
}

pub(super) fn join_thread<T: Send + 'static>(t: Thread<T>) -> io::Result<T> {
    match t.join() {
        Ok(result) => result,
        Err(panic) => Err(io::Error::other(format!(
            "shard panicked: {}",
            panic_text(&*panic)
        ))),
    }
}

/// The result of a system call that returns 0 or sets `errno`.
pub(super) fn succeeded(result: libc::c_int) -> io::Result<()> {
    match result {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
