//! Lets a shard await a task of the store's threads.
//!
//! Another thread may wake only a detached task that does not end. Each shard gets one, which wakes the callers.

use millrace_rt::{self as rt, Class};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::{Rc, Weak};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

const COMPLETIONS_PER_WAKE_MAX: usize = 64;

thread_local! {
    /// Weak, so that the inbox is dropped with the executor and not after it.
    static CALLS: RefCell<Weak<Calls>> = const { RefCell::new(Weak::new()) };
}

/// The calls that one shard has in flight. The engine bounds their number.
struct Calls {
    next_id: Cell<u64>,
    waiting: RefCell<BTreeMap<u64, rt::OneSender<()>>>,
    completed: rt::InboxSender<u64>,
}

impl Calls {
    fn of_this_shard() -> Rc<Calls> {
        if let Some(calls) = CALLS.with_borrow(Weak::upgrade) {
            return calls;
        }
        let (completed, mut inbox) = rt::inbox();
        let calls = Rc::new(Calls {
            next_id: Cell::new(0),
            waiting: RefCell::default(),
            completed,
        });
        CALLS.set(Rc::downgrade(&calls));
        let own = Rc::clone(&calls);
        rt::spawn(Class::Network, async move {
            let mut ids = Vec::new();
            while inbox.recv_many(&mut ids, COMPLETIONS_PER_WAKE_MAX).await > 0 {
                for id in ids.drain(..) {
                    let caller = own.waiting.borrow_mut().remove(&id);
                    let _cancelled = caller.map(|caller| caller.send(()));
                }
            }
        });
        calls
    }
}

/// Cancels its task when dropped.
struct Call {
    calls: Rc<Calls>,
    id: u64,
    task: AbortHandle,
}

impl Drop for Call {
    fn drop(&mut self) {
        self.task.abort();
        self.calls.waiting.borrow_mut().remove(&self.id);
    }
}

/// Runs `work` on `threads`. Dropping the future cancels it.
pub(crate) async fn run<T: Send + 'static>(
    threads: Handle,
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    let calls = Calls::of_this_shard();
    let id = calls.next_id.replace(calls.next_id.get() + 1);
    let (wake, woken) = rt::oneshot();
    calls.waiting.borrow_mut().insert(id, wake);
    let (result_tx, mut result_rx) = oneshot::channel();
    let completed = calls.completed.clone();
    let task = threads.spawn(async move {
        if result_tx.send(work.await).is_ok() {
            let _shard_stopped = completed.send(id);
        }
    });
    let _call = Call {
        calls,
        id,
        task: task.abort_handle(),
    };
    woken.await.expect("the call keeps its sender");
    result_rx
        .try_recv()
        .expect("the result precedes the wake-up")
}
