//! Removes members from a streams group: on request, on session timeout, or when they do not revoke tasks in time.

use super::group::StreamsGroup;
use super::records::{GroupValue, StreamsGroupRecord};
use super::types::{StreamsHeartbeat, StreamsHeartbeatResponse};
use crate::consumer::LEAVING_STATIC_EPOCH;
use crate::reconcile::{CurrentAssignment, PartitionEpochs, rebalance_timeout_ms};
use crate::step::GroupCtx;
use crate::types::GroupError;
use millrace_base::streams_config::StreamsConfig;
use millrace_types::limits::GROUP_MEMBERS_MAX;

impl StreamsGroup {
    /// A static member that leaves temporarily keeps its tasks until its session ends.
    pub(super) fn leave(
        &mut self,
        request: &StreamsHeartbeat,
        ctx: &mut GroupCtx,
    ) -> Result<StreamsHeartbeatResponse, GroupError> {
        let id = &request.member;
        if let Some(instance) = &request.instance
            && **self
                .instances
                .get(instance)
                .ok_or(GroupError::UnknownMemberId)?
                != **id
        {
            return Err(GroupError::FencedInstanceId);
        }
        let member = self.members.get(&**id).ok_or(GroupError::UnknownMemberId)?;
        if request.shuts_down {
            self.soft.shutdown_by.get_or_insert_with(|| id.clone());
        }
        if request.epoch == LEAVING_STATIC_EPOCH {
            let current = CurrentAssignment {
                epoch: LEAVING_STATIC_EPOCH,
                revoking: PartitionEpochs::new(),
                ..member.current.clone()
            };
            self.write(
                vec![StreamsGroupRecord::Current(id.clone(), Some(current))],
                ctx,
            )?;
            self.end_shutdown();
        } else {
            self.remove_members(std::slice::from_ref(id), ctx)?;
        }
        Ok(StreamsHeartbeatResponse {
            epoch: request.epoch,
            ..StreamsHeartbeatResponse::default()
        })
    }

    /// The others get a new target with the next heartbeat of any of them.
    fn remove_members(&mut self, ids: &[String], ctx: &mut GroupCtx) -> Result<(), GroupError> {
        let epoch = self.value.epoch.saturating_add(1);
        let mut records = vec![StreamsGroupRecord::Group(Some(GroupValue {
            epoch,
            ..self.value.clone()
        }))];
        records.extend(ids.iter().flat_map(|id| Self::member_tombstones(id)));
        if ids.len() == self.members.len() {
            records.push(StreamsGroupRecord::TargetEpoch(Some((epoch, 0))));
        }
        self.write_in_parts(records, ctx)?;
        self.soft.next_scan_ms = 0;
        self.end_shutdown();
        Ok(())
    }

    /// Static members that have left count as shut down. Otherwise their restart would be told to shut down again.
    fn end_shutdown(&mut self) {
        if self
            .members
            .values()
            .all(|member| member.current.epoch == LEAVING_STATIC_EPOCH)
        {
            self.soft.shutdown_by = None;
        }
    }

    // Time -----------------------------------------------------------------------------------------------------------

    /// Takes note of the group's config, and starts the sessions of members that were replayed.
    pub(super) fn start_sessions(&mut self, now_ms: u64, config: &StreamsConfig) {
        self.soft.members_max = Some((config.members_max.max(1) as usize).min(GROUP_MEMBERS_MAX));
        if !std::mem::replace(&mut self.soft.has_sessions, true) {
            for id in Vec::from_iter(self.members.keys().cloned()) {
                self.restart_session(&id, true, now_ms, config);
            }
        }
    }

    /// If the member has also `moved`, it has its whole rebalance timeout again to revoke tasks.
    pub(super) fn restart_session(
        &mut self,
        id: &str,
        moved: bool,
        now_ms: u64,
        config: &StreamsConfig,
    ) {
        let member = self.members.get_mut(id).expect("the member was admitted");
        let until_ms = now_ms + config.session_timeout_ms.max(0) as u64;
        let before_ms = member.deadlines.session_ms.replace(until_ms);
        self.soft.revision += u64::from(before_ms.is_none_or(|before_ms| before_ms > until_ms));
        let revoke_ms = now_ms + rebalance_timeout_ms(member.metadata.rebalance_timeout_ms);
        member
            .deadlines
            .track_revocation(&member.current, moved, revoke_ms);
    }

    /// The first deadline of any member, in monotonic milliseconds.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        if !self.soft.has_sessions && !self.members.is_empty() {
            return Some(0);
        }
        self.members
            .values()
            .filter_map(|member| member.deadlines.next_ms())
            .min()
    }

    /// Removes the members that have missed a deadline. If the log rejects the write, they stay for another `backoff_ms`.
    pub fn tick(&mut self, ctx: &mut GroupCtx, backoff_ms: u64) {
        self.start_sessions(ctx.now_ms, &ctx.topics.streams_config(&self.id));
        let members = self.members.iter();
        let overdue = members.filter(|(_, member)| {
            member
                .deadlines
                .is_overdue(member.current.epoch, ctx.now_ms)
        });
        let overdue = Vec::from_iter(overdue.map(|(id, _)| id.to_string()));
        // The owner of the log has logged a rejected write.
        if !overdue.is_empty() && self.remove_members(&overdue, ctx).is_ok() {
            tracing::info!(group = self.id, members = ?overdue, "removed group members: session or rebalance timed out");
        }
        for member in self.members.values_mut() {
            member
                .deadlines
                .postpone_due(member.current.epoch, ctx.now_ms, backoff_ms);
        }
    }
}
