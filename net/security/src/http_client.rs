//! A blocking HTTP client for identity providers and schema registries. Responses are limited in size and time. It follows no redirect,
//! and uses no proxy.

use reqwest::{Method, RequestBuilder, StatusCode};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{self, Runtime};

/// The certificate chain and the key of a client.
pub type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Why a request has no response. The text never contains the URL, which may hold a secret.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("no complete response within {:.0} s", .0.as_secs_f64())]
    Timeout(Duration),
    #[error("the response is larger than {} MiB", .0 >> 20)]
    TooLarge(usize),
    #[error("cannot use the client's first certificate and its key: {0}")]
    Identity(rustls::Error),
    /// The server's certificate was rejected.
    #[error("{0}")]
    Certificate(rustls::Error),
    #[error("{0}")]
    Failed(String),
}

/// Only the innermost error names the cause.
fn failed(error: &(dyn Error + 'static)) -> HttpError {
    // The `source` of an `io::Error` skips the error that it wraps.
    if let Some(wrapped) = error.downcast_ref().and_then(io::Error::get_ref) {
        return failed(wrapped);
    }
    match (error.source(), error.downcast_ref::<rustls::Error>()) {
        (_, Some(tls @ rustls::Error::InvalidCertificate(_))) => {
            HttpError::Certificate(tls.clone())
        }
        (Some(source), _) => failed(source),
        (None, _) => HttpError::Failed(error.to_string()),
    }
}

pub struct HttpResponse {
    pub status: StatusCode,
    pub body: Vec<u8>,
}

/// Must not be used on a thread of a Tokio runtime.
pub struct HttpClient {
    client: reqwest::Client,
    /// Taken when the client is dropped.
    runtime: Option<Runtime>,
}

impl HttpClient {
    /// A client that trusts only `roots`.
    ///
    /// # Errors
    /// The identity is unusable, or the process is out of file descriptors.
    pub fn new(
        roots: Vec<CertificateDer<'static>>,
        identity: Option<Identity>,
    ) -> Result<HttpClient, HttpError> {
        let mut store = RootCertStore::empty();
        // A system's store may have certificates that rustls cannot read.
        store.add_parsable_certificates(roots);
        let tls = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| failed(&error))?
            .with_root_certificates(store);
        let tls = match identity {
            Some((chain, key)) => tls
                .with_client_auth_cert(chain, key)
                .map_err(HttpError::Identity)?,
            None => tls.with_no_client_auth(),
        };
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .user_agent(concat!("millrace/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|error| failed(&error))?;
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = Some(runtime.map_err(|error| failed(&error))?);
        Ok(HttpClient { client, runtime })
    }

    pub fn request(&self, method: Method, url: &str) -> RequestBuilder {
        self.client.request(method, url)
    }

    /// Blocks until the response is complete. `timeout` covers everything from the DNS lookup to the last byte.
    ///
    /// # Errors
    /// There is no complete response within the limits. Any status counts as a response.
    pub fn send(
        &self,
        request: RequestBuilder,
        timeout: Duration,
        bytes_max: usize,
    ) -> Result<HttpResponse, HttpError> {
        let reason = |error: reqwest::Error| failed(&error.without_url());
        let exchange = async {
            let mut response = request.send().await.map_err(reason)?;
            let mut body = Vec::new();
            while let Some(chunk) = response.chunk().await.map_err(reason)? {
                if body.len() + chunk.len() > bytes_max {
                    return Err(HttpError::TooLarge(bytes_max));
                }
                body.extend_from_slice(&chunk);
            }
            let status = response.status();
            Ok(HttpResponse { status, body })
        };
        let runtime = self.runtime.as_ref().expect("the client is not dropped");
        let _context = runtime.enter();
        let result = runtime.block_on(tokio::time::timeout(timeout, exchange));
        result.map_err(|_| HttpError::Timeout(timeout))?
    }
}

/// Does not wait for a DNS lookup that has outlasted its request, as `reqwest::blocking` would.
impl Drop for HttpClient {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
