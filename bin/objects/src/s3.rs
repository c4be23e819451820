//! A store behind the S3 API.

use crate::backend::{Backend, Result};
use crate::bucket::{self, Api, Bucket, parse_endpoint};
use crate::credentials::variable;
use crate::http_client::{Connections, LimitedConnector};
use crate::s3_checksum::ChecksumClient;
use crate::s3_error::{self, classify};
use crate::s3_fallback::Fallback;
use crate::{http_error, s3_credentials};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use millrace_common::config::TierConfig;
use millrace_common::failure::Failure;
use millrace_tier::store::{ETag, Precondition, Progress};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::{ClientOptions, ObjectStore, PutMode, PutOptions};
use std::ops::Range;
use url::Url;

const API: Api = Api {
    of_response: s3_error::of_response,
    version_header: "ETag",
    version: |etag, _| etag,
};

pub(crate) struct S3 {
    bucket: Bucket<AmazonS3>,
    writer: Fallback,
    deleter: Fallback,
    checksum_client: ChecksumClient,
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
        endpoint.iter().try_for_each(reject_google)?;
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
            .with_retry(bucket::no_retries());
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
        let unusable = |error: object_store::Error| http_error::unusable(config, &error);
        let credentials = s3_credentials::provider(&builder, config, unusable)?;
        let connections =
            Connections::new(is_plaintext).map_err(|error| http_error::unusable(config, &error))?;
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
        Ok(S3 {
            bucket: Bucket::new(client, prefix, &API),
            writer,
            deleter,
            checksum_client,
        })
    }
}

/// Google's S3 API has no conditional writes on ETags.
pub(crate) fn reject_google(endpoint: &Url) -> std::result::Result<(), Failure> {
    let host = endpoint.host_str().unwrap_or_default();
    if host.trim_end_matches('.').ends_with(".googleapis.com") {
        return Err(Failure::new("tier-url: Google Cloud Storage lacks the conditional writes of S3").with_advice(
            "Use gs://BUCKET without --tier-endpoint, and a service account's JSON key in place of HMAC keys.",
        ));
    }
    Ok(())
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

#[async_trait]
impl Backend for S3 {
    async fn get(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        progress: Progress,
    ) -> Result<(Bytes, ETag)> {
        self.bucket.get(key, range, progress).await
    }

    async fn put(
        &self,
        key: &str,
        body: Bytes,
        condition: Precondition,
        progress: Progress,
    ) -> Result<ETag> {
        let (path, payload) = (self.bucket.path(key)?, bucket::payload(&body));
        let mode = bucket::put_mode(condition);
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
        self.bucket.version_of(stored)
    }

    async fn detect_features(&self, key: &str) -> Result<()> {
        self.checksum_client.verify(&self.bucket.path(key)?).await;
        Ok(())
    }

    async fn list(&self, directory: &str, after: &str) -> Result<Vec<String>> {
        self.bucket.list(directory, after).await
    }

    async fn delete(&self, keys: Vec<String>) -> Result<()> {
        let paths = keys
            .iter()
            .map(|key| self.bucket.path(key))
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
