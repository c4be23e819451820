//! The errors of the HTTP API: a status code, and a message that says what to do.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use millrace_client::error::is_retriable;
use millrace_engine::api::ForwardError;
use millrace_http_monitor::Unavailable;
use millrace_registry::RegistryError;
use millrace_wire::error_code::describe;
use millrace_wire::{ErrorCode, Str};
use serde::Serialize;

pub type ApiResult<T = Response> = Result<T, ApiError>;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub status: StatusCode,
    /// The `error_code` of Confluent's APIs: the status, possibly with two more digits.
    pub code: u32,
    pub message: String,
}

pub fn json_text(body: &impl Serialize) -> String {
    serde_json::to_string(body).expect("plain data serialises")
}

pub fn respond(body: impl Serialize) -> Response {
    (
        [(header::CONTENT_TYPE, "application/json")],
        json_text(&body) + "\n",
    )
        .into_response()
}

impl ApiError {
    pub fn new(status: StatusCode, message: impl Into<String>) -> ApiError {
        ApiError {
            status,
            code: status.as_u16().into(),
            message: message.into(),
        }
    }

    pub fn with_code(code: u32, message: impl Into<String>) -> ApiError {
        let status = StatusCode::from_u16(if code < 1_000 { code } else { code / 100 } as u16);
        ApiError {
            code,
            ..ApiError::new(status.expect("a code starts with its status"), message)
        }
    }

    /// Names the place of the error, such as a line.
    pub fn at(self, place: impl std::fmt::Display) -> ApiError {
        ApiError {
            message: format!("{place}: {}", self.message),
            ..self
        }
    }

    pub fn invalid(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, message)
    }

    pub fn forbidden(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::FORBIDDEN, message)
    }

    pub fn not_found(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, message)
    }

    pub fn conflict(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::CONFLICT, message)
    }

    pub fn unavailable(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }
}

const RETRY_LATER: &str = "the cluster cannot serve this request now; retry later";

/// Like [`check_code`], for a write to a topic that exists or is being created. A node that does not know the topic yet will learn of
/// it, and log shippers discard their records after a 404.
pub fn check_write_code(code: i16, message: Option<&Str>) -> ApiResult<()> {
    if code == ErrorCode::UnknownTopicOrPartition.code() {
        return Err(ApiError::unavailable(format!(
            "{RETRY_LATER} ({})",
            describe(code)
        )));
    }
    check_code(code, message)
}

/// Converts the error code of a Kafka response.
pub fn check_code(code: i16, message: Option<&Str>) -> ApiResult<()> {
    use ErrorCode as E;
    let (status, fallback) = match ErrorCode::from_code(code) {
        Some(E::None) => return Ok(()),
        Some(
            E::TopicAuthorizationFailed
            | E::GroupAuthorizationFailed
            | E::ClusterAuthorizationFailed,
        ) => (
            StatusCode::FORBIDDEN,
            "an ACL is missing for this operation",
        ),
        Some(E::UnknownTopicOrPartition | E::GroupIdNotFound) => (
            StatusCode::NOT_FOUND,
            "the topic, partition or group does not exist",
        ),
        Some(
            E::NonEmptyGroup
            | E::UnknownMemberId
            | E::RebalanceInProgress
            | E::GroupSubscribedToTopic,
        ) => (
            StatusCode::CONFLICT,
            "the group has active members; stop them first",
        ),
        Some(E::TopicAlreadyExists) => (StatusCode::CONFLICT, "the topic exists"),
        Some(E::MessageTooLarge) => (
            StatusCode::PAYLOAD_TOO_LARGE,
            "the record exceeds the topic's max.message.bytes",
        ),
        // The node is stopping.
        Some(E::BrokerNotAvailable) => (StatusCode::SERVICE_UNAVAILABLE, RETRY_LATER),
        Some(_) if is_retriable(code) => (StatusCode::SERVICE_UNAVAILABLE, RETRY_LATER),
        Some(E::UnknownServerError) | None => {
            (StatusCode::INTERNAL_SERVER_ERROR, "see the broker's log")
        }
        Some(_) => (StatusCode::BAD_REQUEST, "the broker rejected the request"),
    };
    Err(ApiError::new(
        status,
        format!(
            "{} ({})",
            message.map_or(fallback, |text| text),
            describe(code)
        ),
    ))
}

impl From<Unavailable> for ApiError {
    fn from(why: Unavailable) -> ApiError {
        ApiError::unavailable(why.0)
    }
}

impl From<RegistryError> for ApiError {
    fn from(error: RegistryError) -> ApiError {
        ApiError::with_code(error.code as u32, error.message)
    }
}

impl From<ForwardError> for ApiError {
    fn from(error: ForwardError) -> ApiError {
        let status = match error {
            ForwardError::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            ForwardError::Rejected(_) => StatusCode::INTERNAL_SERVER_ERROR,
            ForwardError::Conflict | ForwardError::Unavailable(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
        };
        ApiError::new(status, error.to_string())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (
            self.status,
            respond(serde_json::json!({"error": self.message})),
        )
            .into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retriable_write_errors_are_503() {
        let status = |code| check_write_code(code, None).unwrap_err().status.as_u16();
        for code in (1..200).filter(|code| is_retriable(*code)) {
            assert_eq!(status(code), 503, "{}", describe(code));
        }
        assert_eq!(status(ErrorCode::BrokerNotAvailable.code()), 503);
        assert_eq!(status(ErrorCode::InvalidRecord.code()), 400);
        assert_eq!(status(ErrorCode::TopicAuthorizationFailed.code()), 403);
    }

    #[test]
    fn unknown_topic_is_404_for_other_requests() {
        let error = check_code(ErrorCode::UnknownTopicOrPartition.code(), None).unwrap_err();
        assert_eq!(error.status, StatusCode::NOT_FOUND);
    }
}
