//! The requests that are the same in S3 and in Google Cloud Storage.

use crate::backend::{Error, Result, checked_length};
use crate::http_error::{self, OfResponse};
use crate::probe::UNSUITABLE;
use bytes::Bytes;
use futures_util::StreamExt;
use millrace_common::failure::Failure;
use millrace_tier::store::{ETag, KEYS_PER_REQUEST_MAX, Precondition, Progress};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{
    GetOptions, ObjectStore, PutMode, PutPayload, PutResult, RetryConfig, UpdateVersion,
};
use std::ops::Range;
use url::Url;

/// The unit in which an upload reports its progress.
const CHUNK_BYTES: usize = 64 << 10;

/// How one API differs from the other.
pub(crate) struct Api {
    pub of_response: OfResponse,
    pub version_header: &'static str,
    /// Of an object's ETag and its version, selects the one that a conditional write compares.
    pub version: fn(Option<String>, Option<String>) -> Option<ETag>,
}

pub(crate) struct Bucket<C> {
    pub client: C,
    /// Empty, or ends with a slash.
    prefix: String,
    api: &'static Api,
}

impl<C: ObjectStore + PaginatedListStore> Bucket<C> {
    pub fn new(client: C, prefix: &str, api: &'static Api) -> Bucket<C> {
        let prefix = if prefix.is_empty() {
            String::new()
        } else {
            format!("{prefix}/")
        };
        Bucket {
            client,
            prefix,
            api,
        }
    }

    pub fn path(&self, key: &str) -> Result<Path> {
        Path::parse(format!("{}{key}", self.prefix))
            .map_err(|error| Error::Unavailable(error.to_string()))
    }

    pub fn classify(&self, error: object_store::Error) -> Error {
        http_error::classify(error, self.api.of_response)
    }

    fn version(&self, etag: Option<String>, version: Option<String>) -> Result<ETag> {
        (self.api.version)(etag, version).ok_or_else(|| Error::Rejected {
            cause: format!("the store sends no {}", self.api.version_header),
            advice: UNSUITABLE,
        })
    }

    /// The outcome of a write.
    pub fn version_of(&self, stored: object_store::Result<PutResult>) -> Result<ETag> {
        let stored = stored.map_err(|error| self.classify(error))?;
        self.version(stored.e_tag, stored.version)
    }

    pub async fn get(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        progress: Progress,
    ) -> Result<(Bytes, ETag)> {
        let options = GetOptions::new().with_range(range);
        let response = self
            .client
            .get_opts(&self.path(key)?, options)
            .await
            .map_err(|error| self.classify(error))?;
        let (etag, length) = (
            self.version(response.meta.e_tag.clone(), response.meta.version.clone())?,
            checked_length(&response.range)?,
        );
        let wrong_length =
            || Error::Unavailable("a response differs from its announced length".to_owned());
        // A copy, because a cached slice would keep the connection's entire buffer alive.
        let (mut content, mut body) = (Vec::with_capacity(length), response.into_stream());
        while let Some(chunk) = body.next().await {
            let chunk = chunk.map_err(|error| self.classify(error))?;
            if chunk.len() > length - content.len() {
                return Err(wrong_length());
            }
            content.extend_from_slice(&chunk);
            progress.add(chunk.len());
        }
        if content.len() < length {
            return Err(wrong_length());
        }
        Ok((content.into(), etag))
    }

    pub async fn list(&self, directory: &str, after: &str) -> Result<Vec<String>> {
        let prefix = format!("{}{directory}/", self.prefix);
        let (mut keys, mut page_token) = (Vec::new(), None);
        // A store may send short pages, whereas a short result tells the caller that nothing follows.
        loop {
            let options = PaginatedListOptions {
                offset: (!after.is_empty() && page_token.is_none())
                    .then(|| format!("{}{after}", self.prefix)),
                max_keys: Some(KEYS_PER_REQUEST_MAX),
                page_token,
                ..PaginatedListOptions::default()
            };
            let page = self
                .client
                .list_paginated(Some(&prefix), options)
                .await
                .map_err(|error| match self.classify(error) {
                    Error::NotFound => Error::NoBucket,
                    error => error,
                })?;
            let listed = page
                .result
                .objects
                .iter()
                .map(|object| object.location.as_ref());
            let below = listed.filter_map(|key: &str| {
                Some(format!("{directory}/{}", key.strip_prefix(&prefix)?))
            });
            keys.extend(below.filter(|key| key.as_str() > after));
            page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() || keys.len() >= KEYS_PER_REQUEST_MAX {
                keys.sort_unstable();
                keys.truncate(KEYS_PER_REQUEST_MAX);
                return Ok(keys);
            }
        }
    }
}

pub(crate) fn put_mode(condition: Precondition) -> PutMode {
    match condition {
        Precondition::None => PutMode::Overwrite,
        Precondition::Absent => PutMode::Create,
        // Each client reads only the field of its API.
        Precondition::Matches(version) => PutMode::Update(UpdateVersion {
            e_tag: Some(version.clone()),
            version: Some(version),
        }),
    }
}

pub(crate) fn payload(body: &Bytes) -> PutPayload {
    PutPayload::from_iter(body.chunks(CHUNK_BYTES).map(|piece| body.slice_ref(piece)))
}

/// The engine retries.
pub(crate) fn no_retries() -> RetryConfig {
    RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    }
}

/// The error does not repeat the text, which may contain a password.
pub(crate) fn parse_endpoint(text: &str) -> std::result::Result<Url, Failure> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url
                .as_str()
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-._:/[]".contains(c))
    };
    Url::parse(text).ok().filter(is_plain).ok_or_else(|| {
        Failure::new("tier-endpoint: expected https://HOST[:PORT] or http://HOST[:PORT]")
            .with_advice(
                "The bucket belongs in --tier-url, and the keys in the file of --tier-credentials.",
            )
    })
}
