//! Truncation and reset of a suspended replica's log, and what the replica knows about the records that they discard.

use super::Replica;
use millrace_base::error::PartitionError;
use millrace_storage::log::append::Clock;
use millrace_storage::log::reset::ResetPoint;
use millrace_storage::log::truncate::TruncationReason;
use millrace_types::{LeaderEpoch, Offset};

impl Replica {
    /// Whether the leader may lack committed records of this log.
    pub fn predates_unclean_election(&self) -> bool {
        self.log.summary().last_epoch < Some(self.assignment.unclean_epoch())
    }

    /// The last epoch in which this process has led; -1 if none.
    pub fn last_led_epoch(&self) -> LeaderEpoch {
        self.last_led.get()
    }

    /// The offset from which the records that the current leader lacks were never acknowledged; the log end offset if that is unknown.
    /// Only the leader's direct predecessor knows: a leader in between may have committed the records.
    pub fn never_acknowledged_from(&self) -> Offset {
        let (log, led) = (self.log.summary(), self.last_led.get());
        if log.last_epoch == Some(led) && led.0.checked_add(1) == Some(self.leader_epoch().0) {
            log.log_end.min(self.last_led_acknowledged_end.get())
        } else {
            log.log_end
        }
    }

    /// See [`millrace_storage::log::PartitionLog::truncate_to`].
    pub async fn truncate_to(
        &self,
        to: Offset,
        generation: u32,
        reason: TruncationReason,
        clock: Clock,
    ) -> Result<(), PartitionError> {
        self.log.truncate_to(to, generation, reason, clock).await?;
        self.isr().clear();
        if reason == TruncationReason::Discarded {
            self.completeness.mark_incomplete();
        }
        self.watchers.wake();
        Ok(())
    }

    /// See [`millrace_storage::log::PartitionLog::reset`].
    pub async fn reset_log(&self, to: ResetPoint) -> Result<(), PartitionError> {
        self.log.reset(to).await?;
        self.isr().clear();
        self.completeness.mark_incomplete();
        Ok(())
    }
}
