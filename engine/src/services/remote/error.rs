//! Why an RPC has no response.

use serde::{Deserialize, Serialize};

/// A decoder's message may quote its input, which can be as large as a frame.
const DETAIL_CHARS_MAX: usize = 200;

/// The failure of an RPC itself, as opposed to an error that its handler returns.
///
/// The server sends the first four to the caller, so their names are part of the inter-node protocol. Only after the first three is it
/// certain that the request has had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum RpcError {
    #[error("the node has no handler for the request")]
    UnknownRequest,
    #[error("the node cannot decode the request: {0}")]
    UndecodableRequest(String),
    #[error("the node did not catch up with the caller's metadata in time")]
    MetadataTimeout,
    #[error("the shard is stopping")]
    ShardStopping,
    #[serde(skip)]
    #[error("cannot decode the response: {0}")]
    UndecodableResponse(String),
    #[serde(skip)]
    #[error("no connection to the node")]
    NoConnection,
    #[serde(skip)]
    #[error("the request was cancelled because the partition's leader has changed")]
    Cancelled,
    #[serde(skip)]
    #[error("the request timed out")]
    TimedOut,
}

impl RpcError {
    /// Whether the error is routine while a node starts, stops, is unreachable or runs another release.
    pub(super) fn is_routine(&self) -> bool {
        match self {
            RpcError::UndecodableRequest(_)
            | RpcError::UndecodableResponse(_)
            | RpcError::MetadataTimeout => false,
            RpcError::UnknownRequest
            | RpcError::ShardStopping
            | RpcError::NoConnection
            | RpcError::Cancelled
            | RpcError::TimedOut => true,
        }
    }
}

/// A decoder's message, truncated for a log line or a response.
pub(super) fn detail(error: &serde_json::Error) -> String {
    error.to_string().chars().take(DETAIL_CHARS_MAX).collect()
}
