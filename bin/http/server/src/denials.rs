//! Logs denied requests, as the Kafka listeners do.

use crate::error::ApiError;
use axum::http::StatusCode;
use millrace_formats::time::wall_ms;
use millrace_http_monitor::lock;
use millrace_registry::Access;
use std::sync::Mutex;

/// Denied clients retry. Further lines are logged at debug level.
const LINES_PER_SECOND_MAX: u32 = 10;
const REASON_CHARS_MAX: usize = 1_024;

/// The current second, and its denials.
static RECENT: Mutex<(i64, u32)> = Mutex::new((0, 0));

fn is_due() -> bool {
    let (mut recent, second) = (lock(&RECENT), wall_ms() / 1_000);
    *recent = (second, if recent.0 == second { recent.1 + 1 } else { 1 });
    recent.1 <= LINES_PER_SECOND_MAX
}

/// Ignores other errors.
pub fn log(
    Access {
        principal, address, ..
    }: &Access,
    error: &ApiError,
) {
    if error.status != StatusCode::FORBIDDEN {
        return;
    }
    let reason = String::from_iter(error.message.chars().take(REASON_CHARS_MAX));
    if is_due() {
        tracing::info!(target: "millrace::audit", principal, %address, reason, "access denied");
    } else {
        tracing::debug!(target: "millrace::audit", principal, %address, reason, "access denied");
    }
}
