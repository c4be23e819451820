//! Delays the election after a disk replacement while replicas are offline. Otherwise, of two nodes that an operator starts together,
//! the faster one would win even with the shorter log.

use millrace_meta::unclean_election::{UncleanElection, UncleanElectionTrigger};
use millrace_rt::{self as rt, Mono};
use millrace_types::PartitionId;
use std::collections::BTreeMap;
use std::time::Duration;

const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The deadlines of the elections that could have been decided.
#[derive(Default)]
pub(super) struct GracePeriods(BTreeMap<PartitionId, Mono>);

impl GracePeriods {
    /// Whether an election that has a winner still waits. The first call starts its grace period.
    pub fn delays(&mut self, election: &UncleanElection) -> bool {
        let now = rt::now();
        election.trigger == UncleanElectionTrigger::DiskReplaced
            && election.has_offline_replicas()
            && now
                < *self
                    .0
                    .entry(election.partition)
                    .or_insert(now + GRACE_PERIOD)
    }

    /// Forgets the elections that are no longer due.
    pub fn retain(&mut self, due: &[(PartitionId, UncleanElectionTrigger)]) {
        self.0 = due
            .iter()
            .filter_map(|(id, _)| self.0.remove_entry(id))
            .collect();
    }
}
