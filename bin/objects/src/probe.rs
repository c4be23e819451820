//! Verifies that a store allows every kind of request, and enforces both put conditions.

use crate::backend::{Backend, Error, Result};
use bytes::Bytes;
use millrace_plumbing::time::wall_ms;
use millrace_tier::store::{ETag, Precondition, Progress};
use std::future::Future;
use std::time::Duration;

const DIRECTORY: &str = "probe";
const TIMEOUT: Duration = Duration::from_secs(60);
/// Cloudflare R2 and Google Cloud Storage accept one write a second to a key.
const THROTTLED_PAUSE: Duration = Duration::from_millis(1050);
/// An older object is from an interrupted probe.
const LEFTOVER_AGE_MS: i64 = 24 * 3_600_000;

pub(crate) const UNSUITABLE: &str = "Tiered storage needs consistent reads and conditional writes (in S3, If-None-Match and If-Match). \
    Upgrade the store, and check that no proxy caches responses or removes headers.";

pub(crate) fn no_response() -> Error {
    Error::Unavailable("the store does not respond".to_owned())
}

fn unsuitable(flaw: &str) -> Error {
    Error::Rejected {
        cause: format!("the store {flaw}"),
        advice: UNSUITABLE,
    }
}

/// Sends a write again after a pause if the store throttles it.
pub(crate) async fn paced<T, F: Future<Output = Result<T>>>(write: impl Fn() -> F) -> Result<T> {
    match write().await {
        Err(Error::Throttled(_)) => {}
        result => return result,
    }
    tokio::time::sleep(THROTTLED_PAUSE).await;
    write().await
}

/// Fails with neither [`Error::NotFound`] nor [`Error::PreconditionFailed`].
pub(crate) async fn run(store: &dyn Backend, is_read_only: bool) -> Result<()> {
    let result = tokio::time::timeout(TIMEOUT, check_and_clean(store, is_read_only)).await;
    result
        .map_err(|_| no_response())?
        .map_err(|error| match error {
            Error::NotFound => unsuitable("does not find an object that it has just stored"),
            Error::PreconditionFailed => unsuitable("rejects a write whose condition holds"),
            Error::Rejected { .. }
            | Error::NoBucket
            | Error::Unavailable(_)
            | Error::Throttled(_)
            | Error::Full(_) => error,
        })
}

async fn check_and_clean(store: &dyn Backend, is_read_only: bool) -> Result<()> {
    // First, because some stores create a misspelt bucket on a write.
    let mut garbage = store.list(DIRECTORY, "").await?;
    if is_read_only {
        return Ok(());
    }
    garbage
        .retain(|key| created_ms(key).is_some_and(|created| created < wall_ms() - LEFTOVER_AGE_MS));
    let key = format!(
        "{DIRECTORY}/{}-{}",
        wall_ms(),
        uuid::Uuid::new_v4().simple()
    );
    let checked = check(store, &key).await;
    garbage.push(key);
    checked.and(paced(|| store.delete(garbage.clone())).await)
}

fn created_ms(key: &str) -> Option<i64> {
    let (time, nonce) = key.split_once('/')?.1.split_once('-')?;
    uuid::Uuid::try_parse(nonce).ok().and(time.parse().ok())
}

async fn check(store: &dyn Backend, key: &str) -> Result<()> {
    let put = |text: &'static str, condition: Precondition| {
        paced(move || {
            store.put(
                key,
                Bytes::from(text),
                condition.clone(),
                Progress::default(),
            )
        })
    };
    let [if_absent, if_matches] = store.condition_headers();
    let first = put("first", Precondition::Absent).await?;
    expect_conflict(put("duplicate", Precondition::Absent).await, if_absent)?;
    expect_content(store, key, "first").await?;
    put("second", Precondition::Matches(first.clone())).await?;
    expect_conflict(put("stale", Precondition::Matches(first)).await, if_matches)?;
    expect_content(store, key, "second").await?;
    store.detect_features(key).await
}

/// Follows each rejected write, after which MinIO closes the connection unannounced. Unlike a conditional write, a read is safe to retry.
async fn expect_content(store: &dyn Backend, key: &str, text: &str) -> Result<()> {
    let read = || store.get(key, Some(1..4), Progress::default());
    let (bytes, _) = match read().await {
        Err(Error::Unavailable(_)) => read().await?,
        result => result?,
    };
    if bytes != text[1..4] {
        return Err(unsuitable("returns other bytes than were last written"));
    }
    Ok(())
}

fn expect_conflict(result: Result<ETag>, header: &str) -> Result<()> {
    match result {
        Ok(_) => Err(unsuitable(&format!(
            "ignores {header}, so two leaders could overwrite each other's uploads"
        ))),
        Err(Error::PreconditionFailed) => Ok(()),
        Err(error) => Err(error),
    }
}
