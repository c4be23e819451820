//! The errors of a measurement. Each names the operation that failed.

use millrace_client::membership::MembershipError;
use millrace_wire::WireError;
use millrace_wire::batch::BatchError;
use millrace_wire::error_code;
use std::io;
use std::net::SocketAddr;

/// Why there is no result.
#[derive(Debug, thiserror::Error)]
pub enum PerfError {
    #[error("{what}: {source}")]
    Io { what: String, source: io::Error },
    #[error("invalid Kafka response from the broker: {0}")]
    Wire(#[from] WireError),
    #[error("cannot build a record batch: {0}")]
    Batch(#[from] BatchError),
    /// TLS, authentication or an advertised address.
    #[error("{what}\n  {todo}")]
    Access { what: String, todo: String },
    #[error("the broker closed the connection")]
    Closed,
    /// A connection failed under load.
    #[error("broker {broker}: {source}\n  perf does not reconnect or follow a failover.")]
    Disconnected {
        broker: SocketAddr,
        source: Box<PerfError>,
    },
    #[error("{what}: the broker returned {}", error_code::describe(*.code))]
    Rejected { what: String, code: i16 },
    #[error("the broker supports {api} versions {min} to {max}, but {wanted} is needed")]
    Version {
        api: &'static str,
        min: i16,
        max: i16,
        wanted: i16,
    },
    #[error("received a response with correlation ID {got}, expected {expected}")]
    Order { expected: i32, got: i32 },
    #[error("scenario {origin}: {why}")]
    Scenario { origin: String, why: String },
    /// There are figures, but they do not count, or not all of them.
    #[error("the results are invalid\n  {}", .failures.join("\n  "))]
    Invalid { failures: Vec<String> },
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    TimedOut(String),
}

impl PerfError {
    /// Names what was being done when `source` happened; for `map_err`.
    pub fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> PerfError {
        let what = what.into();
        move |source| PerfError::Io { what, source }
    }

    /// Names the broker in a connection failure, and leaves other errors unchanged; for `map_err`.
    pub(crate) fn at(broker: SocketAddr) -> impl FnOnce(PerfError) -> PerfError {
        move |error| {
            if matches!(error, PerfError::Closed | PerfError::Io { .. }) {
                PerfError::Disconnected {
                    broker,
                    source: Box::new(error),
                }
            } else {
                error
            }
        }
    }
}

impl From<MembershipError> for PerfError {
    fn from(error: MembershipError) -> PerfError {
        match error {
            MembershipError::Rejected { operation, code } => PerfError::Rejected {
                what: operation.to_string(),
                code,
            },
            MembershipError::MalformedAssignment => PerfError::Usage(error.to_string()),
        }
    }
}
