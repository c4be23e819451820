//! Handles the group coordinator's requests for streams groups.

use super::GroupCoordinator;
use crate::consumer::JOINING_EPOCH;
use crate::group::{Group, GroupKind};
use crate::step::GroupCtx;
use crate::streams::{
    DescribedStreamsGroup, StreamsError, StreamsHeartbeat, StreamsHeartbeatResponse,
};
use crate::types::GroupError;

impl GroupCoordinator {
    /// StreamsGroupHeartbeat.
    pub fn streams_heartbeat(
        &mut self,
        mut request: StreamsHeartbeat,
        ctx: &mut GroupCtx,
    ) -> Result<StreamsHeartbeatResponse, StreamsError> {
        request.validate()?;
        let id = request.group.clone();
        let is_known = self.groups.contains_key(&id);
        match request.epoch {
            JOINING_EPOCH if !self.memory.admits(is_known) => {
                return Err(GroupError::NotAvailable.into());
            }
            JOINING_EPOCH => {}
            _ if !is_known => return Err(GroupError::GroupIdNotFound.into()),
            _ => {}
        }
        if self.memory.is_full() {
            // The offsets are only hints for the assignor.
            (request.task_offsets, request.task_end_offsets) = (None, None);
        }
        let group = self.group_or_new(&id);
        let before = revision(group);
        let response = group.streams_heartbeat(request, ctx);
        // Without a change the heartbeat only postpones a deadline, which the timer notices when it fires.
        if before.is_none() || before != revision(group) {
            self.finish_step(&id);
        }
        response
    }

    /// StreamsGroupDescribe.
    pub fn describe_streams(
        &self,
        id: &str,
        ctx: &GroupCtx,
    ) -> Result<DescribedStreamsGroup, StreamsError> {
        let group = self.groups.get(id).ok_or(GroupError::GroupIdNotFound)?;
        match &group.kind {
            GroupKind::Streams(group) => Ok(group.described(ctx.topics)),
            _ => Err(StreamsError::OtherGroupType(group.listed().kind)),
        }
    }
}

fn revision(group: &Group) -> Option<u64> {
    match &group.kind {
        GroupKind::Streams(group) => Some(group.revision()),
        _ => None,
    }
}
