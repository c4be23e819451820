//! OTLP over HTTP. Each record is an entire export request, as the OpenTelemetry Collector's Kafka receiver expects.

mod split;

use super::append::value_bytes_max;
use super::input::Entry;
use super::produce::{self, Route};
use super::rejections::Rejections;
use crate::Call;
use axum::Extension;
use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use millrace_http_server::error::{ApiError, ApiResult, respond};
use millrace_http_server::guard::header_text;
use millrace_meta::Topic;
use prost_reflect::prost::encoding::{bytes as embedded, int64, string};
use serde_json::json;
use split::{Level, Splitter};

pub const PROTOBUF_TYPE: &str = "application/x-protobuf";
/// In `google.rpc.Status`, and in the partial success of each signal.
const MESSAGE_FIELD: u32 = 2;
const REJECTED_FIELD: u32 = 1;
/// In the response of each signal.
const PARTIAL_SUCCESS_FIELD: u32 = 1;

const LOGS: &[Level] = &[
    &[(1, "resourceLogs")],
    &[(2, "scopeLogs")],
    &[(2, "logRecords")],
];
const TRACES: &[Level] = &[
    &[(1, "resourceSpans")],
    &[(2, "scopeSpans")],
    &[(2, "spans")],
];
const METRICS: &[Level] = &[
    &[(1, "resourceMetrics")],
    &[(2, "scopeMetrics")],
    &[(2, "metrics")],
    &[
        (5, "gauge"),
        (7, "sum"),
        (9, "histogram"),
        (10, "exponentialHistogram"),
        (11, "summary"),
    ],
    &[(1, "dataPoints")],
];

#[derive(Clone, Copy, PartialEq)]
pub struct Export {
    levels: &'static [Level],
    /// The JSON name of `REJECTED_FIELD`.
    rejected_name: &'static str,
    is_json: bool,
}

fn protobuf(status: StatusCode, message: Vec<u8>) -> Response {
    (status, [(header::CONTENT_TYPE, PROTOBUF_TYPE)], message).into_response()
}

impl Export {
    /// Each record will also get the key and the headers of `defaults`.
    pub fn entries(
        self,
        body: &[u8],
        topic: &Topic,
        defaults: &Entry,
        rejections: &mut Rejections,
    ) -> ApiResult<Vec<Entry>> {
        let values = Splitter {
            is_json: self.is_json,
            rejections,
        }
        .split_request(body, self.levels, value_bytes_max(topic, defaults))?;
        Ok(values
            .into_iter()
            .map(|value| Entry {
                value: Some(Bytes::from(value)),
                ..Entry::default()
            })
            .collect())
    }

    pub fn success(self, rejections: &Rejections) -> Response {
        let count = rejections.count() as i64;
        match (rejections.first(), self.is_json) {
            (None, true) => respond(json!({})),
            (None, false) => protobuf(StatusCode::OK, Vec::new()),
            // Protobuf's JSON has 64-bit integers as strings.
            (Some(error), true) => respond(
                json!({"partialSuccess": {self.rejected_name: count.to_string(), "errorMessage": error.message}}),
            ),
            (Some(error), false) => {
                let (mut partial, mut response) = (Vec::new(), Vec::new());
                int64::encode(REJECTED_FIELD, &count, &mut partial);
                string::encode(MESSAGE_FIELD, &error.message, &mut partial);
                embedded::encode(PARTIAL_SUCCESS_FIELD, &partial, &mut response);
                protobuf(StatusCode::OK, response)
            }
        }
    }
}

pub async fn serve(call: Call, topic: Option<&str>, signal: &str, body: &mut Body) -> ApiResult {
    let (default_topic, levels, rejected_name) = match signal {
        "logs" => ("otlp_logs", LOGS, "rejectedLogRecords"),
        "traces" => ("otlp_spans", TRACES, "rejectedSpans"),
        "metrics" => ("otlp_metrics", METRICS, "rejectedDataPoints"),
        _ => {
            return Err(ApiError::not_found(
                "OTLP's routes end in /v1/logs, /v1/traces or /v1/metrics",
            ));
        }
    };
    let content_type = header_text(&call.headers, header::CONTENT_TYPE)
        .unwrap_or("")
        .to_ascii_lowercase();
    let is_json = match content_type.split(';').next().map(str::trim) {
        Some(PROTOBUF_TYPE | "application/protobuf") => false,
        Some("application/json") => true,
        _ => {
            return Err(ApiError::with_code(
                415,
                format!("OTLP needs the Content-Type {PROTOBUF_TYPE} or application/json"),
            ));
        }
    };
    match produce::serve(
        call,
        topic.unwrap_or(default_topic),
        None,
        Route::Otlp(Export {
            levels,
            rejected_name,
            is_json,
        }),
        body,
    )
    .await
    {
        Err(error) if !is_json => {
            let mut status = Vec::new();
            string::encode(MESSAGE_FIELD, &error.message, &mut status);
            let response = protobuf(error.status, status);
            Ok((Extension(error), response).into_response())
        }
        response => response,
    }
}
