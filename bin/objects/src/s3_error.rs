//! Turns the errors of S3 requests into causes and advice.
//!
//! Of a response, only the status and the error code are shown. Its body can repeat the request's key ID and session token.

use crate::backend::Error;
use crate::probe::UNSUITABLE;
use object_store::client::HttpError;
use object_store::RetryError;
use std::error::Error as StdError;

const CREDENTIALS: &str = "Check the keys in --tier-credentials or the AWS_* variables. They need s3:ListBucket, s3:GetObject, \
    s3:PutObject and s3:DeleteObject.";
const ADDRESS: &str = "Check --tier-region, and that --tier-endpoint is the store's S3 API without the bucket's name.";
const KMS: &str = "Check --tier-kms-key or the bucket's default key, and that the credentials may use the key for \
    kms:GenerateDataKey and kms:Decrypt.";
const CODE_BYTES_MAX: usize = 64;

fn causes<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// The outer errors add a URL and a duration, which would make every failure a different problem.
pub(crate) fn root_cause(error: &(dyn StdError + 'static)) -> String {
    causes(error).last().unwrap_or(error).to_string()
}

/// The status and the body, if the store has responded.
pub(crate) fn response(error: &object_store::Error) -> Option<(u16, &str)> {
    let request = causes(error).find_map(|cause| cause.downcast_ref::<RetryError>())?;
    Some((
        request.status()?.as_u16(),
        request.body().unwrap_or_default(),
    ))
}

pub(crate) fn classify(error: object_store::Error) -> Error {
    let Some((status, body)) = response(&error) else {
        let is_transport = causes(&error).any(|cause| cause.is::<HttpError>());
        let what = if is_transport {
            "the connection to the store failed"
        } else {
            "unexpected response from the store"
        };
        return Error::Unavailable(format!("{what}: {}", root_cause(&error)));
    };
    match of_response(status, body) {
        // If-Match on a missing object.
        Error::NotFound if matches!(error, object_store::Error::Precondition { .. }) => {
            Error::PreconditionFailed
        }
        classified => classified,
    }
}

pub(crate) fn is_missing(error: &object_store::Error) -> bool {
    response(error).is_some_and(|(status, body)| of_response(status, body) == Error::NotFound)
}

/// Whether the store has rejected the form of a request, so that an equivalent one may succeed.
pub(crate) fn is_unsupported(error: &object_store::Error) -> bool {
    response(error).is_some_and(|(status, body)| {
        matches!(status, 405 | 501)
            || status == 400
                && matches!(
                    error_code(body),
                    Some("InvalidRequest" | "InvalidArgument" | "NotImplemented")
                )
    })
}

fn error_code(body: &str) -> Option<&str> {
    let (code, _) = body.split_once("<Code>")?.1.split_once("</Code>")?;
    (code.len() <= CODE_BYTES_MAX && code.bytes().all(|c| c.is_ascii_graphic())).then_some(code)
}

pub(crate) fn of_response(status: u16, body: &str) -> Error {
    let code = error_code(body);
    let response = format!("HTTP {status}, {}", code.unwrap_or("no S3 error code"));
    let rejected = |what: &str, advice| Error::Rejected {
        cause: format!("the store {what} ({response})"),
        advice,
    };
    let unavailable = || Error::Unavailable(format!("the store is unavailable ({response})"));
    match (status, code) {
        (_, Some("NoSuchBucket")) => Error::NoBucket,
        // With 416, a truncated object lacks the requested range. Unlike an outage, that does not pass.
        (404, Some("NoSuchKey")) | (416, _) => Error::NotFound,
        // Another request on the same key was in flight, which says nothing about the condition.
        (409, Some("ConditionalRequestConflict" | "OperationAborted")) => unavailable(),
        (304 | 409 | 412, _) => Error::PreconditionFailed,
        (_, Some("RequestTimeTooSkewed")) => rejected(
            "rejects the time of the request",
            "Synchronize this machine's clock.",
        ),
        (507, _) | (_, Some("QuotaExceeded" | "XMinioAdminBucketQuotaExceeded")) => {
            Error::Full(format!("the bucket is full ({response})"))
        }
        (429, _) | (_, Some("SlowDown" | "SlowDownWrite" | "KMS.ThrottlingException")) => {
            Error::Throttled(format!("the store is throttling requests ({response})"))
        }
        (400..=499, Some(code)) if code.starts_with("KMS.") => {
            rejected("cannot use the encryption key", KMS)
        }
        (_, Some("ExpiredToken")) => rejected(
            "says that the session token has expired",
            "Renew the file of --tier-credentials, or use --tier-instance-credentials.",
        ),
        (401 | 403, _) | (_, Some("InvalidToken")) => {
            rejected("rejects the credentials", CREDENTIALS)
        }
        (_, Some("BadDigest" | "XAmzContentSHA256Mismatch")) => Error::Unavailable(format!(
            "a request was corrupted on its way to the store ({response})"
        )),
        (501, _) => rejected("does not implement a request", UNSUITABLE),
        // A proxy responds with 404 while it has no route to the store.
        (404, None) | (408, _) | (_, Some("RequestTimeout")) => unavailable(),
        (300..=499, _) => rejected("rejects the request", ADDRESS),
        _ => unavailable(),
    }
}
