//! Runs jobs of the monitor thread on the shards.

use super::{Unavailable, lock};
use futures_util::future::{LocalBoxFuture, join_all, select};
use millrace_net::Gateway;
use millrace_rt::{self as rt, Class};
use std::future::Future;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// Queued and running jobs of one shard.
const JOBS_MAX: usize = 1_024;
/// How long running jobs may delay a shutdown.
const STOP_GRACE: Duration = Duration::from_millis(200);

type Job = (
    Class,
    Box<dyn FnOnce(Gateway) -> LocalBoxFuture<'static, ()> + Send>,
);

struct JobQueue {
    sender: rt::InboxSender<Job>,
    receiver: Mutex<Option<rt::InboxReceiver<Job>>>,
    permits: Arc<Semaphore>,
}

pub struct ShardPool(Vec<JobQueue>);

impl ShardPool {
    pub(super) fn new(shards: usize) -> ShardPool {
        let queue = |_| {
            let (sender, receiver) = rt::inbox();
            JobQueue {
                sender,
                receiver: Mutex::new(Some(receiver)),
                permits: Arc::new(Semaphore::new(JOBS_MAX)),
            }
        };
        ShardPool((0..shards).map(queue).collect())
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Runs `job` on a shard. If the caller gives up, a job that has started still completes.
    pub async fn run<T, F>(
        &self,
        shard: usize,
        class: Class,
        job: impl FnOnce(Gateway) -> F + Send + 'static,
    ) -> Result<T, Unavailable>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        let queue = &self.0[shard];
        let permit = queue.permits.clone().try_acquire_owned();
        let permit =
            permit.map_err(|_| Unavailable(format!("shard {shard} is stalled or overloaded")))?;
        let (sender, receiver) = oneshot::channel();
        let start = move |gateway| -> LocalBoxFuture<'static, ()> {
            Box::pin(async move {
                if !sender.is_closed() {
                    let _caller_gone = sender.send(job(gateway).await);
                }
                drop(permit);
            })
        };
        let stopping = || Unavailable("the broker is stopping".into());
        queue
            .sender
            .send((class, Box::new(start)))
            .map_err(|_| stopping())?;
        receiver.await.map_err(|_| stopping())
    }

    /// Runs `job` on every shard, in the background class.
    pub async fn run_on_all<T, F>(
        &self,
        job: impl FnOnce(Gateway) -> F + Clone + Send + 'static,
    ) -> Result<Vec<T>, Unavailable>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        let jobs: Vec<_> = (0..self.count())
            .map(|shard| self.run(shard, Class::Background, job.clone()))
            .collect();
        join_all(jobs).await.into_iter().collect()
    }

    /// Returns once the broker stops and no job runs.
    pub(super) async fn serve(&self, gateway: Gateway) {
        let engine = gateway.engine().clone();
        let mut receiver = lock(&self.0[engine.shard()].receiver)
            .take()
            .expect("each shard serves once");
        let state = Rc::new((rt::Semaphore::new(JOBS_MAX as u64), rt::Notify::new()));
        let (running, cancel) = &*state;
        let state = state.clone();
        // Another thread may wake only a detached task that does not end.
        rt::spawn(Class::Network, async move {
            let ((running, cancel), mut jobs) = (&*state, Vec::new());
            while receiver.recv_many(&mut jobs, JOBS_MAX).await > 0 {
                for (class, start) in jobs.drain(..).filter(|_| !gateway.engine().stopping()) {
                    let (permit, job, cancelled) = (
                        running.acquire(1).await,
                        start(gateway.clone()),
                        cancel.notified(),
                    );
                    rt::spawn(class, async move {
                        select(job, pin!(cancelled)).await;
                        drop(permit);
                    });
                }
            }
        });
        engine.stopped().await;
        if rt::timeout(STOP_GRACE, running.acquire(JOBS_MAX as u64))
            .await
            .is_none()
        {
            cancel.notify_all();
            drop(running.acquire(JOBS_MAX as u64).await);
        }
    }
}
