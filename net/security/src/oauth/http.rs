//! HTTP requests to an identity provider.

use crate::http_client::{HttpClient, HttpResponse};
use millrace_plumbing::text::strip_bom;
use reqwest::{Method, RequestBuilder};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
/// JWKS and token responses are far smaller.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The CAs that are trusted for the identity provider's certificate.
#[derive(Clone, Debug, Default)]
pub enum Authorities {
    /// Those that the system trusts.
    #[default]
    System,
    Own(Vec<CertificateDer<'static>>),
}

impl Authorities {
    /// Reads certificates in PEM form.
    ///
    /// # Errors
    /// There is none, or one is corrupt.
    pub fn from_pem(text: &[u8]) -> Result<Authorities, String> {
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(strip_bom(text)).collect();
        match all {
            Ok(all) if all.is_empty() => Err("no certificate found in PEM format".to_string()),
            Ok(all) => Ok(Authorities::Own(all)),
            Err(error) => Err(error.to_string()),
        }
    }
}

fn send(
    method: Method,
    url: &str,
    authorities: &Authorities,
    complete: impl FnOnce(RequestBuilder) -> RequestBuilder,
) -> Result<HttpResponse, String> {
    let is_plain = url
        .get(..5)
        .is_some_and(|scheme| scheme.eq_ignore_ascii_case("http:"));
    let roots = match authorities {
        _ if is_plain => Vec::new(),
        Authorities::Own(all) => all.clone(),
        Authorities::System => rustls_native_certs::load_native_certs().certs,
    };
    let client = HttpClient::new(roots, None).map_err(|error| error.to_string())?;
    // Kubernetes serves its keys under the second type only.
    let request = client
        .request(method, url)
        .header("Accept", "application/json, application/jwk-set+json");
    client
        .send(complete(request), TIMEOUT, RESPONSE_BYTES_MAX)
        .map_err(|error| error.to_string())
}

/// Blocks until the response arrives.
pub fn get(url: &str, authorities: &Authorities) -> Result<HttpResponse, String> {
    send(Method::GET, url, authorities, |request| request)
}

/// Sends a form, and blocks until the response arrives.
pub fn post(
    url: &str,
    authorities: &Authorities,
    authorization: &str,
    form: &str,
) -> Result<HttpResponse, String> {
    send(Method::POST, url, authorities, |request| {
        request
            .header("Authorization", authorization)
            .header("Content-Type", "application/x-www-form-urlencoded")
            .body(form.to_owned())
    })
}
