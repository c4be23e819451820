//! A node's object store: its threads, and the rule that conditional writes wait for a successful probe.

use crate::backend::{self, Backend, Error};
use crate::directory::Directory;
use crate::gcs::Gcs;
use crate::http_client::IDLE_CONNECTIONS_MAX;
use crate::s3::S3;
use crate::{bridge, probe};
use bytes::Bytes;
use futures_util::TryFutureExt;
use millrace_common::config::{TierConfig, TierLocation};
use millrace_common::failure::Failure;
use millrace_plumbing::backoff::Backoff;
use millrace_tier::ObjectStore;
use millrace_tier::store::{ETag, Precondition, Progress, StoreError, StoreFuture};
use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

const SHARDS_PER_THREAD: usize = 4;
const REQUESTS_PER_SHARD: usize = 64;
/// For files and DNS.
const BLOCKING_THREADS_MAX: usize = 16;
const FIRST_PROBE_WAIT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF_MIN: Duration = Duration::from_secs(1);
/// Probes are billed, but uploads wait for one to pass.
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(10);

/// The result of the first probe. The probe is repeated until it passes.
#[derive(Debug)]
pub enum Reachability {
    Verified,
    /// With the cause, which may pass by itself.
    Unreachable(String),
    /// The store rejects this node, is full, or lacks conditional writes.
    Rejected(Failure),
}

pub struct Store {
    backend: Arc<dyn Backend>,
    latest_probe: watch::Receiver<backend::Result<()>>,
    requests: Arc<Semaphore>,
    threads: Handle,
    /// `None` only while dropping.
    runtime: Option<Runtime>,
}

impl Store {
    /// One for each request in flight, and those of idle connections.
    pub fn descriptors_max(shards: usize) -> usize {
        Store::requests_max(shards) + IDLE_CONNECTIONS_MAX
    }

    /// The most requests in flight.
    pub(crate) fn requests_max(shards: usize) -> usize {
        REQUESTS_PER_SHARD * shards
    }

    /// Probes the store, blocking for up to ten seconds.
    pub fn open(config: &TierConfig, shards: usize) -> Result<(Store, Reachability), Failure> {
        let (backend, created): (Arc<dyn Backend>, _) = match &config.location {
            TierLocation::Directory(root) => {
                (Arc::new(Directory::new(root)), Directory::create(root))
            }
            TierLocation::Gcs { bucket, prefix } => {
                (Arc::new(Gcs::open(config, bucket, prefix)?), Ok(()))
            }
            TierLocation::S3 { bucket, prefix } => {
                (Arc::new(S3::open(config, bucket, prefix)?), Ok(()))
            }
        };
        let url = config.location.to_string();
        let (store, probed) = Store::start(backend, &url, shards, config.is_read_only)?;
        Ok((
            store,
            created.map_or_else(Reachability::Rejected, |()| probed),
        ))
    }

    pub(crate) fn start(
        backend: Arc<dyn Backend>,
        url: &str,
        shards: usize,
        is_read_only: bool,
    ) -> Result<(Store, Reachability), Failure> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(shards.div_ceil(SHARDS_PER_THREAD))
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("tier")
            .enable_all()
            .build()
            .map_err(|error| {
                Failure::new(format!(
                    "cannot start the threads of tiered storage: {error}"
                ))
            })?;
        let (results, mut latest_probe) = watch::channel(Err(probe::no_response()));
        runtime.spawn(probe_until_passed(
            Arc::clone(&backend),
            is_read_only,
            results,
        ));
        // After a timeout the initial value applies.
        let _timed_out = runtime.block_on(async {
            tokio::time::timeout(FIRST_PROBE_WAIT, latest_probe.changed()).await
        });
        let first = latest_probe.borrow().clone();
        let store = Store {
            backend,
            latest_probe,
            requests: Arc::new(Semaphore::new(Store::requests_max(shards))),
            threads: runtime.handle().clone(),
            runtime: Some(runtime),
        };
        let rejected = |cause: String, advice| {
            Reachability::Rejected(
                Failure::new(format!("cannot use {url}: {cause}")).with_advice(advice),
            )
        };
        let reachability = match first {
            Ok(()) => Reachability::Verified,
            Err(Error::Rejected { cause, advice }) => rejected(cause, advice),
            Err(Error::NoBucket) => rejected(backend::NO_BUCKET.into(), backend::CREATE_BUCKET),
            Err(Error::Full(cause)) => rejected(cause, backend::FULL),
            Err(error) => Reachability::Unreachable(StoreError::from(error).to_string()),
        };
        Ok((store, reachability))
    }

    pub(crate) fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = backend::Result<T>> + Send + 'static,
    ) -> StoreFuture<T> {
        let requests = Arc::clone(&self.requests);
        let in_turn = async move {
            let _permit = requests
                .acquire()
                .await
                .expect("the semaphore is never closed");
            request.await
        };
        Box::pin(bridge::run(self.threads.clone(), in_turn).err_into())
    }
}

async fn probe_until_passed(
    backend: Arc<dyn Backend>,
    is_read_only: bool,
    results: watch::Sender<backend::Result<()>>,
) {
    let began = Instant::now();
    let (mut has_failed, mut backoff) = (false, Backoff::new(RETRY_BACKOFF_MIN, RETRY_BACKOFF_MAX));
    loop {
        let result = probe::run(&*backend, is_read_only).await;
        // Supersedes the warning at startup.
        if result.is_ok() && (has_failed || began.elapsed() >= FIRST_PROBE_WAIT) {
            tracing::info!("the bucket is reachable now, and has passed the probe");
        }
        has_failed = result.is_err();
        results.send_modify(|latest| latest.clone_from(&result));
        let delay = backoff.advance();
        let pause = match result {
            Ok(()) => return,
            Err(Error::Rejected { .. } | Error::NoBucket | Error::Full(_)) => RETRY_BACKOFF_MAX,
            Err(_) => delay,
        };
        tokio::time::sleep(pause).await;
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // The last owner may be a task, which must not block.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl ObjectStore for Store {
    fn get(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        progress: Progress,
    ) -> StoreFuture<(Bytes, ETag)> {
        let (backend, key) = (Arc::clone(&self.backend), key.to_owned());
        self.run(async move { backend.get(&key, range, progress).await })
    }

    fn put(
        &self,
        key: &str,
        body: Bytes,
        condition: Precondition,
        progress: Progress,
    ) -> StoreFuture<ETag> {
        let (backend, key) = (Arc::clone(&self.backend), key.to_owned());
        let probed = self.latest_probe.borrow().clone();
        self.run(async move {
            if condition != Precondition::None {
                probed?;
            }
            backend.put(&key, body, condition, progress).await
        })
    }

    fn list(&self, directory: &str, after: &str) -> StoreFuture<Vec<String>> {
        let (backend, directory, after) = (
            Arc::clone(&self.backend),
            directory.to_owned(),
            after.to_owned(),
        );
        self.run(async move { backend.list(&directory, &after).await })
    }

    fn delete(&self, keys: Vec<String>) -> StoreFuture<()> {
        let backend = Arc::clone(&self.backend);
        self.run(async move { backend.delete(keys).await })
    }
}
