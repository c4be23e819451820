//! What all stores have in common.

use async_trait::async_trait;
use bytes::Bytes;
use millrace_tier::store::{ETag, OBJECT_BYTES_MAX, Precondition, Progress, StoreError};
use std::ops::Range;

pub(crate) const NO_BUCKET: &str = "the bucket does not exist";
pub(crate) const CREATE_BUCKET: &str =
    "Create the bucket, or correct --tier-url and --tier-endpoint.";
pub(crate) const FULL: &str =
    "Raise the quota, or delete topics or records and lower --tier-delete-delay.";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Error {
    NotFound,
    PreconditionFailed,
    /// Lasts until an operator changes something.
    Rejected {
        cause: String,
        advice: &'static str,
    },
    NoBucket,
    /// May pass by itself.
    Unavailable(String),
    Throttled(String),
    Full(String),
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl From<Error> for StoreError {
    fn from(error: Error) -> StoreError {
        match error {
            Error::NotFound => StoreError::NotFound,
            Error::PreconditionFailed => StoreError::PreconditionFailed,
            Error::Rejected { cause, advice } => StoreError::Failed(format!("{cause}. {advice}")),
            Error::NoBucket => StoreError::NoBucket(format!("{NO_BUCKET}. {CREATE_BUCKET}")),
            Error::Unavailable(cause) => StoreError::Failed(cause),
            Error::Throttled(cause) => StoreError::Throttled(cause),
            Error::Full(cause) => StoreError::Full(format!("{cause}. {FULL}")),
        }
    }
}

/// [`millrace_tier::ObjectStore`] with futures for Tokio.
#[async_trait]
pub(crate) trait Backend: Send + Sync {
    async fn get(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        progress: Progress,
    ) -> Result<(Bytes, ETag)>;
    async fn put(
        &self,
        key: &str,
        body: Bytes,
        condition: Precondition,
        progress: Progress,
    ) -> Result<ETag>;
    async fn list(&self, directory: &str, after: &str) -> Result<Vec<String>>;
    async fn delete(&self, keys: Vec<String>) -> Result<()>;

    /// The headers of [`Precondition::Absent`] and [`Precondition::Matches`], for messages.
    fn condition_headers(&self) -> [&'static str; 2] {
        ["If-None-Match", "If-Match"]
    }

    /// Finds out which optional features the store has. May overwrite `key`.
    async fn detect_features(&self, _key: &str) -> Result<()> {
        Ok(())
    }
}

/// The size of the buffer for a read.
pub(crate) fn checked_length(range: &Range<u64>) -> Result<usize> {
    let bytes = range.end.saturating_sub(range.start);
    if bytes > OBJECT_BYTES_MAX as u64 {
        return Err(Error::Unavailable(format!(
            "an object has {bytes} bytes, more than a broker ever writes"
        )));
    }
    Ok(bytes as usize)
}
