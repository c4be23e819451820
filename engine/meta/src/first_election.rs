//! Restricts the first election after a restart to the most up-to-date log.
//!
//! Raft assumes that a voter keeps what it has acknowledged. A voter that was restored from an older copy and a voter that was
//! merely offline can form a majority that lacks committed entries. Neither can tell, so until a node has seen a leader it waits a
//! little for all members, and supports no candidate whose log is shorter than another voter's, or lacks entries that an observer has applied.

use super::controller::SESSION_MS;
use super::staleness::LogPosition;
use millrace_base::injected_bug::InjectedBug;
use millrace_rt::{self as rt, Mono};
use millrace_types::node_id::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a node waits for members that have not connected.
const OFFLINE_WAIT: Duration = Duration::from_millis(SESSION_MS);
/// How long a node waits for a voter with a longer log to win. That voter may have stopped again, or reach no majority.
const CANDIDATE_WAIT: Duration = Duration::from_millis(3 * SESSION_MS);

/// The term and index of a log's last entry, in Raft's order of logs.
pub type LastEntry = (u64, u64);

pub(super) struct FirstElection {
    started_at: Mono,
    /// By node ID, with the time of the first report.
    logs: BTreeMap<NodeId, (Option<LogPosition>, Mono)>,
}

impl FirstElection {
    pub fn new() -> FirstElection {
        FirstElection {
            started_at: rt::now(),
            logs: BTreeMap::new(),
        }
    }

    pub fn on_handshake(&mut self, node: NodeId, position: Option<LogPosition>) {
        self.logs.entry(node).or_insert((position, rt::now())).0 = position;
    }

    /// Whether a candidate with this log may be elected now. `voters` and `observers` are the other members.
    pub fn allows(
        &self,
        candidate: LastEntry,
        mut voters: impl Iterator<Item = NodeId>,
        mut observers: impl Iterator<Item = NodeId>,
    ) -> bool {
        let has_objection = voters.any(|node| self.objects(node, |log| log.last_entry > candidate))
            || observers.any(|node| self.objects(node, |log| log.version > candidate.1));
        !has_objection || InjectedBug::FirstElectionIgnoresLongerLog.is_active()
    }

    fn objects(&self, node: NodeId, is_ahead: impl Fn(LogPosition) -> bool) -> bool {
        match self.logs.get(&node) {
            None => rt::now() - self.started_at < OFFLINE_WAIT,
            Some((log, since)) => log.is_some_and(is_ahead) && rt::now() - *since < CANDIDATE_WAIT,
        }
    }
}
