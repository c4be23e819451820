//! Former names of public modules and methods. The alias of a renamed type is next to that type.

use crate::cli::PerfOutcome;
use crate::clock::Nanos;
use crate::error::PerfError;
use crate::node::Node;
use crate::pairing::Pairing;
use crate::process::{Process, QuickSample};
use crate::producer::{ByteBudget, Producer};
use crate::stats::{Payload, RunStats, Window};
use millrace_client::dial::Stream;
use std::net::SocketAddr;

/// Deprecated: renamed to [`stats`](crate::stats).
pub mod account {
    pub use crate::stats::{CurvePoint, Latencies, LatencySummary, Window};

    #[deprecated(note = "renamed to `stats::RunStats`")]
    pub type Account = crate::stats::RunStats;

    #[deprecated(note = "renamed to `stats::Payload`")]
    pub type Carried = crate::stats::Payload;

    #[deprecated(note = "renamed to `stats::RunSummary`")]
    pub type Outcome = crate::stats::RunSummary;
}

impl Node {
    #[deprecated(note = "renamed to `plaintext`")]
    pub fn open_to_all(address: SocketAddr) -> Node {
        Node::plaintext(address)
    }

    /// Re-authenticates if the SASL session is about to expire.
    #[deprecated(note = "use `Access::keep`")]
    pub fn keep(&self, stream: &mut Stream) -> Result<(), PerfError> {
        self.access.keep(stream).map_err(|error| self.failed(error))
    }
}

impl Pairing {
    #[deprecated(note = "renamed to `drain_unread`")]
    pub fn give_up(&mut self) -> impl Iterator<Item = Nanos> + '_ {
        self.drain_unread()
    }
}

impl PerfOutcome {
    #[deprecated(note = "renamed to `Success`")]
    // The constant stands in for a released variant, and has to keep its name.
    #[allow(non_upper_case_globals)]
    pub const Well: PerfOutcome = PerfOutcome::Success;
}

impl Process {
    #[deprecated(note = "renamed to `quick_sample`")]
    pub fn glance(&self) -> Result<QuickSample, PerfError> {
        self.quick_sample()
    }
}

impl Producer {
    #[deprecated(note = "renamed to `count_incomplete`")]
    pub fn give_up(&mut self, stop: Nanos, end: Nanos, budget: &ByteBudget, stats: &mut RunStats) {
        self.count_incomplete(stop, end, budget, stats);
    }
}

impl RunStats {
    #[deprecated(note = "renamed to `record_response`")]
    pub fn answered(&mut self, intended: Nanos, now: Nanos, payload: Payload) {
        self.record_response(intended, now, payload);
    }

    #[deprecated(note = "renamed to `record_error`")]
    pub fn refused(&mut self, code: i16) {
        self.record_error(code);
    }
}

impl Window {
    #[deprecated(note = "renamed to `contains`")]
    pub fn holds(&self, at: Nanos) -> bool {
        self.contains(at)
    }
}
