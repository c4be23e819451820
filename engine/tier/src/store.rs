//! The interface to an object store. The broker implements it for S3, Google Cloud Storage and a directory, and the simulator in memory.

use bytes::Bytes;
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The most keys in one listing or deletion, as in S3.
pub const KEYS_PER_REQUEST_MAX: usize = 1000;
/// No larger object is written, so an implementation rejects a larger response.
pub const OBJECT_BYTES_MAX: usize = 64 << 20;

/// Polled on a shard. Dropping it cancels the request, although a write may still take effect.
pub type StoreFuture<T> = Pin<Box<dyn Future<Output = Result<T, StoreError>>>>;

/// An opaque version of an object. Equal content may repeat an ETag.
pub type ETag = String;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The object is missing. A missing bucket is [`StoreError::NoBucket`] or [`StoreError::Failed`].
    #[error("no such object")]
    NotFound,
    #[error("another write came first")]
    PreconditionFailed,
    /// The cause, for an operator.
    #[error("{0}")]
    Failed(String),
    /// The store says that the bucket does not exist. Unlike an outage, that may have taken the objects with it.
    #[error("{0}")]
    NoBucket(String),
    /// The store asks for fewer requests.
    #[error("{0}")]
    Throttled(String),
    /// The bucket has reached its quota. Reads and deletions still work.
    #[error("{0}")]
    Full(String),
}

/// Counts the bytes that a request has transferred so far.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<AtomicU64>);

impl Progress {
    pub fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes as u64, Relaxed);
    }

    pub fn bytes(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// The condition of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Precondition {
    None,
    Absent,
    Matches(ETag),
}

/// A strongly consistent store. Keys are relative to the configured URL, and separated by `/`.
///
/// An implementation never retries. After any error, a write may have taken effect or may do so later.
pub trait ObjectStore: Send + Sync {
    /// A request that reports its `progress` does not time out on a slow link.
    fn get(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        progress: Progress,
    ) -> StoreFuture<(Bytes, ETag)>;

    /// Stores `body` atomically and durably.
    fn put(
        &self,
        key: &str,
        body: Bytes,
        condition: Precondition,
        progress: Progress,
    ) -> StoreFuture<ETag>;

    /// The first [`KEYS_PER_REQUEST_MAX`] keys below `directory/`, at any depth, that sort after the key `after`, in order. `after` may be
    /// empty.
    fn list(&self, directory: &str, after: &str) -> StoreFuture<Vec<String>>;

    /// Deletes up to [`KEYS_PER_REQUEST_MAX`] objects. A missing one is no error.
    fn delete(&self, keys: Vec<String>) -> StoreFuture<()>;
}
