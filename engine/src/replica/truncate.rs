//! Truncation and reset of a suspended replica's log.

use super::Replica;
use crate::error::PartitionError;
use crate::log::append::Clock;
use crate::log::reset::ResetPoint;
use crate::log::truncate::TruncationReason;
use crate::types::Offset;

impl Replica {
    /// See [`crate::log::PartitionLog::truncate_to`].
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

    /// See [`crate::log::PartitionLog::reset`].
    pub async fn reset_log(&self, to: ResetPoint) -> Result<(), PartitionError> {
        self.log.reset(to).await?;
        self.isr().clear();
        self.completeness.mark_incomplete();
        Ok(())
    }
}
