//! A store behind the XML API of Google Cloud Storage. Its conditional writes compare generations, which serve as [`ETag`]s here.

use crate::backend::{Backend, Error, Result};
use crate::bucket::{self, Api, Bucket, parse_endpoint};
use crate::http_client::{Connections, ExtraHeaders};
use crate::{gcs_credentials, gcs_error, http_error};
use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::header::{CACHE_CONTROL, HeaderMap, HeaderValue};
use millrace_common::config::TierConfig;
use millrace_common::failure::Failure;
use millrace_tier::store::{ETag, Precondition, Progress};
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};
use object_store::{ObjectStore, ObjectStoreExt, PutOptions};
use std::ops::Range;
use tokio::sync::Semaphore;

/// For the entire node. At 100 ms each, a full batch of keys takes three seconds.
const DELETIONS_IN_FLIGHT_MAX: usize = 32;

const API: Api = Api {
    of_response: gcs_error::of_response,
    version_header: "x-goog-generation",
    version: |_, generation| generation,
};

pub(crate) struct Gcs {
    bucket: Bucket<GoogleCloudStorage>,
    write_headers: HeaderMap,
    deletions: Semaphore,
}

impl Gcs {
    pub fn open(
        config: &TierConfig,
        bucket: &str,
        prefix: &str,
    ) -> std::result::Result<Gcs, Failure> {
        let endpoint = config.endpoint.as_deref().map(parse_endpoint).transpose()?;
        let is_plaintext = endpoint.as_ref().is_some_and(|url| url.scheme() == "http");
        let connections =
            Connections::new(is_plaintext).map_err(|error| http_error::unusable(config, &error))?;
        let builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(bucket)
            .with_http_connector(connections)
            .with_retry(bucket::no_retries())
            // Batches belong to the JSON API, whose errors have another form.
            .with_disable_bulk_delete(true);
        let builder = match endpoint {
            Some(url) => builder.with_base_url(url.as_str().trim_end_matches('/')),
            None => builder,
        };
        let credentials = gcs_credentials::provider(&builder, config)?;
        let client = builder
            .with_credentials(credentials)
            .build()
            .map_err(|error| http_error::unusable(config, &error))?;
        // By default, reads from a public bucket may be an hour old.
        let mut write_headers =
            HeaderMap::from_iter([(CACHE_CONTROL, HeaderValue::from_static("no-store"))]);
        if let Some(key) = &config.kms_key {
            let key = key
                .parse::<HeaderValue>()
                .map_err(|error| http_error::unusable(config, &error))?;
            write_headers.insert("x-goog-encryption-kms-key-name", key);
        }
        Ok(Gcs {
            bucket: Bucket::new(client, prefix, &API),
            write_headers,
            deletions: Semaphore::new(DELETIONS_IN_FLIGHT_MAX),
        })
    }

    async fn delete_one(&self, key: String) -> Result<()> {
        let path = self.bucket.path(&key)?;
        let _permit = self
            .deletions
            .acquire()
            .await
            .expect("the semaphore is never closed");
        let deleted = self.bucket.client.delete(&path).await;
        match deleted.map_err(|error| self.bucket.classify(error)) {
            Err(Error::NotFound) => Ok(()),
            result => result,
        }
    }
}

/// The store rejects a body that differs from this checksum.
fn hash_header(body: &[u8]) -> HeaderValue {
    let crc = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, body) as u32;
    let encoded = BASE64_STANDARD.encode(crc.to_be_bytes());
    HeaderValue::try_from(format!("crc32c={encoded}")).expect("Base64 is valid in a header")
}

#[async_trait]
impl Backend for Gcs {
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
        let mut headers = self.write_headers.clone();
        headers.insert("x-goog-hash", hash_header(&body));
        let mut options = PutOptions::from(bucket::put_mode(condition));
        options.extensions.insert(ExtraHeaders(headers));
        options.extensions.insert(progress);
        let (path, payload) = (self.bucket.path(key)?, bucket::payload(&body));
        let stored = self.bucket.client.put_opts(&path, payload, options).await;
        self.bucket.version_of(stored)
    }

    async fn list(&self, directory: &str, after: &str) -> Result<Vec<String>> {
        self.bucket.list(directory, after).await
    }

    async fn delete(&self, keys: Vec<String>) -> Result<()> {
        let deletions = stream::iter(keys).map(|key| self.delete_one(key));
        deletions
            .buffer_unordered(DELETIONS_IN_FLIGHT_MAX)
            .try_collect()
            .await
    }

    fn condition_headers(&self) -> [&'static str; 2] {
        ["x-goog-if-generation-match"; 2]
    }
}
