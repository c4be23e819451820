//! A store behind the S3 API.

use crate::backend::{checked_length, Backend, Error, Result};
use crate::credentials::{self, variable};
use crate::probe::UNSUITABLE;
use crate::s3_checksum::ChecksumClient;
use crate::s3_error::{self, classify};
use crate::s3_fallback::Fallback;
use crate::s3_http::{Connections, LimitedConnector};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{stream, StreamExt, TryStreamExt};
use millrace_common::config::TierConfig;
use millrace_common::failure::Failure;
use millrace_tier::store::{ETag, Precondition, Progress, KEYS_PER_REQUEST_MAX};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{
    ClientOptions, GetOptions, ObjectStore, PutMode, PutOptions, PutPayload, RetryConfig,
    UpdateVersion,
};
use std::ops::Range;
use url::Url;

/// The unit in which an upload reports its progress.
const CHUNK_BYTES: usize = 64 << 10;

pub(crate) struct S3 {
    client: AmazonS3,
    writer: Fallback,
    deleter: Fallback,
    checksum_client: ChecksumClient,
    /// Empty, or ends with a slash.
    prefix: String,
}

impl S3 {
    pub fn open(
        config: &TierConfig,
        bucket: &str,
        prefix: &str,
    ) -> std::result::Result<S3, Failure> {
        let endpoint = config
            .endpoint
            .clone()
            .or_else(|| variable("AWS_ENDPOINT_URL_S3"))
            .or_else(|| variable("AWS_ENDPOINT_URL"));
        let endpoint = endpoint.as_deref().map(parse_endpoint).transpose()?;
        let is_plaintext = endpoint.as_ref().is_some_and(|url| url.scheme() == "http");
        let options = ClientOptions::new()
            .with_timeout_disabled()
            .with_allow_http(is_plaintext)
            .with_no_system_certificates(is_plaintext && !config.uses_instance_credentials);
        let builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(region(config)?)
            .with_client_options(options)
            .with_http_connector(LimitedConnector)
            .with_retry(RetryConfig {
                max_retries: 0,
                ..RetryConfig::default()
            });
        let builder = match endpoint {
            Some(url) => builder.with_endpoint(url),
            // Amazon's wildcard certificate covers only names that are one DNS label.
            None => builder.with_virtual_hosted_style_request(
                bucket
                    .bytes()
                    .all(|c| matches!(c, b'a'..=b'z' | b'0'..=b'9' | b'-')),
            ),
        };
        let builder = match &config.kms_key {
            Some(key) => builder.with_sse_kms_encryption(key),
            None => builder,
        };
        let unusable = |error: object_store::Error| {
            Failure::new(format!(
                "cannot use {}: {}",
                config.location,
                s3_error::root_cause(&error)
            ))
        };
        let credentials = credentials::provider(&builder, config, unusable)?;
        let connections = Connections::new(is_plaintext).map_err(|error| {
            Failure::new(format!(
                "cannot use {}: {}",
                config.location,
                s3_error::root_cause(&error)
            ))
        })?;
        let builder = builder
            .with_credentials(credentials)
            .with_http_connector(connections.clone());
        let build = |builder: AmazonS3Builder| builder.build().map_err(unusable);
        let client = build(builder.clone())?;
        // Not the default, as other stores reject the header.
        let writer = Fallback::new(
            client.clone(),
            build(builder.clone().with_checksum_algorithm(Checksum::SHA256))?,
            "the bucket requires a checksum with each write, as under Object Lock; sending SHA-256",
        );
        let deleter = Fallback::new(
            client.clone(),
            build(builder.clone().with_disable_bulk_delete(true))?,
            "the store does not implement DeleteObjects; deleting each object with a request of its own",
        );
        let checksum_client = ChecksumClient::build(builder, &connections).map_err(unusable)?;
        let prefix = if prefix.is_empty() {
            String::new()
        } else {
            format!("{prefix}/")
        };
        Ok(S3 {
            client,
            writer,
            deleter,
            checksum_client,
            prefix,
        })
    }

    fn path(&self, key: &str) -> Result<Path> {
        Path::parse(format!("{}{key}", self.prefix))
            .map_err(|error| Error::Unavailable(error.to_string()))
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

fn region(config: &TierConfig) -> std::result::Result<String, Failure> {
    let given = config
        .region
        .clone()
        .or_else(|| variable("AWS_REGION"))
        .or_else(|| variable("AWS_DEFAULT_REGION"));
    let region = given.unwrap_or_else(|| "us-east-1".to_owned());
    if region.is_empty()
        || !region
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    {
        return Err(
            Failure::new(format!("tier-region: {region:?} is not a region"))
                .with_advice("Use its code, such as eu-west-1."),
        );
    }
    Ok(region)
}

fn required(etag: Option<ETag>) -> Result<ETag> {
    etag.ok_or_else(|| Error::Rejected {
        cause: "the store sends no ETag".to_owned(),
        advice: UNSUITABLE,
    })
}

#[async_trait]
impl Backend for S3 {
    async fn get(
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
            .map_err(classify)?;
        let (etag, length) = (
            required(response.meta.e_tag.clone())?,
            checked_length(&response.range)?,
        );
        let wrong_length =
            || Error::Unavailable("a response differs from its announced length".to_owned());
        // A copy, because a cached slice would keep the connection's entire buffer alive.
        let (mut content, mut body) = (Vec::with_capacity(length), response.into_stream());
        while let Some(chunk) = body.next().await {
            let chunk = chunk.map_err(classify)?;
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

    async fn put(
        &self,
        key: &str,
        chunks: Vec<Bytes>,
        condition: Precondition,
        progress: Progress,
    ) -> Result<ETag> {
        let mode = match condition {
            Precondition::None => PutMode::Overwrite,
            Precondition::Absent => PutMode::Create,
            Precondition::Matches(etag) => PutMode::Update(UpdateVersion {
                e_tag: Some(etag),
                version: None,
            }),
        };
        let pieces = chunks.iter().flat_map(|chunk| {
            chunk
                .chunks(CHUNK_BYTES)
                .map(|piece| chunk.slice_ref(piece))
        });
        let (path, payload) = (self.path(key)?, PutPayload::from_iter(pieces));
        // The probe tests the put conditions only with a signed payload.
        let unsigned = self
            .checksum_client
            .for_payload(&payload)
            .filter(|_| mode == PutMode::Overwrite);
        let mut options = PutOptions::from(mode);
        options.extensions.insert(progress);
        let stored = match unsigned {
            Some(client) => client.put_opts(&path, payload, options).await,
            None => {
                self.writer
                    .send(|client| client.put_opts(&path, payload.clone(), options.clone()))
                    .await
            }
        };
        required(stored.map_err(classify)?.e_tag)
    }

    async fn detect_features(&self, key: &str) -> Result<()> {
        self.checksum_client.verify(&self.path(key)?).await;
        Ok(())
    }

    async fn list(&self, directory: &str, after: &str) -> Result<Vec<String>> {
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
                .map_err(|error| match classify(error) {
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

    async fn delete(&self, keys: Vec<String>) -> Result<()> {
        let paths = keys
            .iter()
            .map(|key| self.path(key))
            .collect::<Result<Vec<_>>>()?;
        let deleted = self.deleter.send(|client| {
            let results = client.delete_stream(stream::iter(paths.clone()).map(Ok).boxed());
            results
                .map(|result| match result {
                    // Amazon S3 reports a missing object as deleted, but not every store does.
                    Err(error) if s3_error::is_missing(&error) => Ok(()),
                    result => result.map(drop),
                })
                .try_collect::<()>()
        });
        deleted.await.map_err(classify)
    }
}
