//! Why connections close, and how that is logged.
//!
//! Each cause is logged as a warning at most once a minute per shard, however many clients it affects.

use crate::handlers::common::response::NoResponse;
use crate::log_limit::LogLimit;
use crate::metrics::ShardMetrics;
use millrace_rt as rt;
use millrace_wire::foreign::Foreign;
use millrace_wire::{ApiKey, WireError};
use std::cell::RefCell;
use std::collections::HashSet;
use std::io;
use std::mem::{Discriminant, discriminant};
use std::net::SocketAddr;

/// How many unknown API keys are remembered, so that each is logged once.
const UNKNOWN_KEYS_LOGGED_MAX: usize = 128;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CloseReason {
    #[error("the client closed the connection")]
    Eof,
    #[error("the broker is stopping")]
    Stopping,
    #[error(
        "this node is isolated or has a stalled disk, so the client has to look up its leaders again"
    )]
    Redirected,
    #[error("the TLS handshake failed: {0}")]
    Handshake(String),
    #[error("the client did not authenticate in time")]
    AuthenticationTimeout,
    #[error("authentication failed")]
    AuthenticationFailed,
    #[error("the client sent a request before authenticating or after its SASL session expired")]
    NotAuthenticated,
    #[error("idle for too long")]
    Idle,
    #[error("timed out reading a request")]
    ReadTimeout,
    #[error("the client is not reading its responses")]
    WriteTimeout,
    #[error("timed out closing the connection gracefully")]
    CloseTimeout,
    #[error("socket error: {0}")]
    Socket(#[from] io::Error),
    #[error("{}", foreign_protocol_hint(*.protocol, *.admin))]
    Foreign {
        protocol: Foreign,
        admin: Option<SocketAddr>,
    },
    #[error("malformed: {0}")]
    Malformed(#[from] WireError),
    #[error(
        "a request of {size} bytes exceeds the {max} that a shard's memory allows: raise --memory, or use fewer --shards"
    )]
    ExceedsMemory { size: usize, max: usize },
    #[error("unsupported version {version} of {key}")]
    UnsupportedVersion { key: ApiKey, version: i16 },
    #[error("a produce request with acks=0 failed: {0}")]
    UnacknowledgedFailed(&'static str),
    #[error("a response could not be encoded: {0}")]
    Response(WireError),
}

impl From<NoResponse> for CloseReason {
    fn from(reason: NoResponse) -> CloseReason {
        match reason {
            NoResponse::Malformed(error) => CloseReason::Malformed(error),
            NoResponse::NotEncodable(error) => CloseReason::Response(error),
            NoResponse::UnacknowledgedFailed(error) => CloseReason::UnacknowledgedFailed(error),
        }
    }
}

/// The kind of a close reason, without sizes or other numbers. Log lines are rate-limited by this key.
type Cause = (
    Discriminant<CloseReason>,
    Option<Discriminant<WireError>>,
    Option<Foreign>,
);

impl CloseReason {
    /// Whether this is a normal close rather than an error.
    fn is_normal(&self) -> bool {
        matches!(
            self,
            CloseReason::Eof | CloseReason::Stopping | CloseReason::Idle
        )
    }

    fn cause(&self) -> Cause {
        let (wire, protocol) = match self {
            CloseReason::Malformed(error) | CloseReason::Response(error) => {
                (Some(discriminant(error)), None)
            }
            CloseReason::Foreign { protocol, .. } => (None, Some(*protocol)),
            _ => (None, None),
        };
        (discriminant(self), wire, protocol)
    }
}

/// Names the protocol that the client speaks, and suggests a fix.
fn foreign_protocol_hint(protocol: Foreign, admin: Option<SocketAddr>) -> String {
    match (protocol, admin) {
        (Foreign::Tls, _) => {
            "TLS handshake on a plaintext listener: the client needs security.protocol=PLAINTEXT"
                .to_owned()
        }
        (Foreign::Http, Some(admin)) => {
            format!("HTTP request on a Kafka listener: health and metrics are on http://{admin}")
        }
        (Foreign::Proxy, _) => {
            "the PROXY protocol is not supported: disable it at the load balancer".to_owned()
        }
        (Foreign::Http | Foreign::Ssh | Foreign::Text, _) => {
            format!("the client sent {protocol} to a Kafka listener")
        }
    }
}

/// Logs the closed connections of one shard.
#[derive(Default)]
pub(crate) struct CloseLog {
    logged_unknown_keys: RefCell<HashSet<i16>>,
    causes: LogLimit<Cause>,
}

impl CloseLog {
    /// Counts and logs the end of the connection to `peer`.
    pub(super) fn closed(&self, peer: SocketAddr, reason: &CloseReason, metrics: &ShardMetrics) {
        if !reason.is_normal() {
            metrics.closed_in_error();
        }
        if matches!(
            reason,
            CloseReason::AuthenticationFailed | CloseReason::Handshake(_)
        ) {
            metrics.authentication_failed();
        }
        let is_due = match reason {
            CloseReason::Eof
            | CloseReason::Stopping
            | CloseReason::Idle
            | CloseReason::Socket(_) => false,
            // Already logged with the client's ID, by `UnsupportedClients`.
            CloseReason::UnsupportedVersion { .. } => false,
            CloseReason::Malformed(WireError::UnknownApiKey { key }) => {
                let mut logged = self.logged_unknown_keys.borrow_mut();
                logged.len() < UNKNOWN_KEYS_LOGGED_MAX && logged.insert(*key)
            }
            CloseReason::Foreign { .. }
            | CloseReason::Redirected
            | CloseReason::Handshake(_)
            | CloseReason::AuthenticationTimeout
            | CloseReason::AuthenticationFailed
            | CloseReason::NotAuthenticated
            | CloseReason::ReadTimeout
            | CloseReason::WriteTimeout
            | CloseReason::CloseTimeout
            | CloseReason::Malformed(_)
            | CloseReason::ExceedsMemory { .. }
            | CloseReason::UnacknowledgedFailed(_)
            | CloseReason::Response(_) => self.causes.is_due(reason.cause(), rt::now()),
        };
        if is_due {
            tracing::warn!(%peer, %reason, "connection closed")
        } else {
            tracing::debug!(%peer, %reason, "connection closed")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_protocol_errors_suggest_a_fix() {
        let admin = "127.0.0.1:9644".parse().ok();
        let text = |protocol| CloseReason::Foreign { protocol, admin }.to_string();
        assert_eq!(
            text(Foreign::Http),
            "HTTP request on a Kafka listener: health and metrics are on http://127.0.0.1:9644"
        );
        assert_eq!(
            text(Foreign::Tls),
            "TLS handshake on a plaintext listener: the client needs security.protocol=PLAINTEXT"
        );
        assert!(text(Foreign::Proxy).contains("disable it at the load balancer"));
        assert_eq!(
            text(Foreign::Ssh),
            "the client sent SSH to a Kafka listener"
        );
    }

    #[test]
    fn causes_do_not_depend_on_numbers() {
        let large = |size| CloseReason::Malformed(WireError::FrameTooLarge { size, max: 1 });
        let negative = CloseReason::Malformed(WireError::FrameNegative { size: -1 });
        let foreign = |protocol| CloseReason::Foreign {
            protocol,
            admin: None,
        };
        assert!(large(2).cause() == large(3).cause());
        assert!(large(2).cause() != negative.cause());
        assert!(foreign(Foreign::Tls).cause() != foreign(Foreign::Http).cause());
        assert!(CloseReason::WriteTimeout.cause() != CloseReason::CloseTimeout.cause());
    }
}
