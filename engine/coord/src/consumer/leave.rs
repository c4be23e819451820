//! Removes members from a consumer group: on request, on session timeout, or when they do not revoke partitions in time.
//!
//! A removed member loses all its partitions, and the group epoch is bumped.

use super::group::{ConsumerGroup, ConsumerMember};
use super::plan::GroupChangePlan;
use super::records::ConsumerGroupRecord;
use super::types::{ConsumerConfig, LEAVING_STATIC_EPOCH};
use crate::reconcile::{CurrentAssignment, PartitionEpochs, rebalance_timeout_ms};
use crate::step::GroupCtx;
use crate::types::GroupError;

impl ConsumerMember {
    pub fn rebalance_ms(&self) -> u64 {
        rebalance_timeout_ms(self.value.rebalance_timeout_ms)
    }

    fn session_ms(&self, config: &ConsumerConfig) -> u64 {
        let session_ms = match &self.value.classic {
            Some(classic) => classic.session_timeout_ms,
            None => config.session_timeout_ms,
        };
        session_ms.max(0) as u64
    }
}

impl ConsumerGroup {
    /// A static member leaves, and keeps its partitions until its session ends.
    pub fn leave_temporarily(&mut self, id: &str, ctx: &mut GroupCtx) -> Result<(), GroupError> {
        let current = CurrentAssignment {
            epoch: LEAVING_STATIC_EPOCH,
            revoking: PartitionEpochs::new(),
            ..self.members[id].current.clone()
        };
        self.write(
            &[ConsumerGroupRecord::Current(id.to_string(), Some(current))],
            ctx,
        )
    }

    /// Removes members. The others get a new target with the next heartbeat of any of them.
    pub fn remove_members(&mut self, ids: &[String], ctx: &mut GroupCtx) -> Result<(), GroupError> {
        let mut plan = GroupChangePlan::new(self);
        ids.iter().for_each(|id| plan.remove(id));
        plan.drop_unused_regexes();
        let hash = plan.metadata_hash(ctx.topics);
        plan.bump_epoch(hash);
        let records = plan.records;
        self.write(&records, ctx)
    }

    // Time -----------------------------------------------------------------------------------------------------------

    /// Restarts the session of a member that sent a request. If the member also `moved`, it has its whole rebalance timeout
    /// again to revoke partitions.
    pub fn restart_session(&mut self, id: &str, moved: bool, now_ms: u64, config: &ConsumerConfig) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        member.deadlines.session_ms = Some(now_ms + member.session_ms(config));
        let until_ms = now_ms + member.rebalance_ms();
        member
            .deadlines
            .track_revocation(&member.current, moved, until_ms);
    }

    /// Members that missed a deadline.
    pub fn overdue(&self, now_ms: u64) -> Vec<String> {
        let all = self.members.iter();
        all.filter(|(_, member)| member.deadlines.is_overdue(member.current.epoch, now_ms))
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// Postpones deadlines that have passed.
    pub fn postpone_due(&mut self, now_ms: u64, by_ms: u64) {
        for member in self.members.values_mut() {
            member
                .deadlines
                .postpone_due(member.current.epoch, now_ms, by_ms);
        }
    }
}
