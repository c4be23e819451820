//! Logs each export, and each requested change with its author and outcome. Users' text is escaped, so it cannot forge a line.

use super::caller::Caller;
use millrace_http_server::error::ApiResult;

pub const TARGET: &str = "millrace::audit";
const TEXT_CHARS_MAX: usize = 8_192;

fn shortened(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}… ({} bytes)", &text[..end], text.len()),
        None => text.to_owned(),
    }
}

/// Logged before the first byte, so that an aborted download leaves a line too. Search conditions may be personal data, and are left out.
pub fn log_export(caller: &Caller, topic: &str, format: &str, offsets: i64) {
    tracing::info!(target: TARGET, user = caller.user(), address = %caller.address, topic, format, offsets, "export started");
}

/// `change` is the request body, or for a record its position: the content of records never reaches the log.
pub fn log<T>(caller: &Caller, request: &str, change: &str, outcome: &ApiResult<T>) {
    let (user, address, request) = (caller.user(), caller.address, shortened(request));
    match outcome {
        Ok(_) => {
            tracing::info!(target: TARGET, user, %address, request, change = shortened(change), "change applied")
        }
        // A change that timed out may still take effect.
        Err(error) if error.status.is_server_error() => {
            tracing::info!(target: TARGET, user, %address, request, change = shortened(change), "change not confirmed")
        }
        Err(error) => {
            tracing::info!(target: TARGET, user, %address, request, status = error.status.as_u16(), "change rejected")
        }
    }
}
