//! Limits the size of HTTP responses. `object_store` would buffer a listing or an error of any length.

use async_trait::async_trait;
use http_body_util::{BodyExt, Limited};
use millrace_tier::store::OBJECT_BYTES_MAX;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService, ReqwestConnector,
};
use object_store::ClientOptions;

/// Holds a full listing of the longest keys that S3 allows.
const DOCUMENT_BYTES_MAX: usize = 4 << 20;
const ERROR_BYTES_MAX: usize = 256 << 10;

#[derive(Debug)]
pub(crate) struct LimitedConnector;

impl HttpConnector for LimitedConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(LimitedClient(client)))
    }
}

#[derive(Debug)]
struct LimitedClient(HttpClient);

#[async_trait]
impl HttpService for LimitedClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_object =
            request.method() == "GET" && request.uri().query().is_none_or(str::is_empty);
        let response = self.0.execute(request).await?;
        let limit = match response.status().is_success() {
            true if is_object => OBJECT_BYTES_MAX,
            true => DOCUMENT_BYTES_MAX,
            false => ERROR_BYTES_MAX,
        };
        Ok(response.map(|body| limited(body, limit)))
    }
}

fn limited(body: HttpResponseBody, limit: usize) -> HttpResponseBody {
    HttpResponseBody::new(Limited::new(body, limit).map_err(move |error| {
        match error.downcast::<HttpError>() {
            Ok(transport) => *transport,
            Err(_too_long) => HttpError::new_boxed(
                HttpErrorKind::Decode,
                format!("a response exceeds the limit of {limit} bytes; check --tier-endpoint")
                    .into(),
            ),
        }
    }))
}
