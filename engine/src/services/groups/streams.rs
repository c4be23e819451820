//! Routes the requests of streams groups (KIP-1071) from any shard to the group's coordinator.

use super::{CHANGE_BYTES, Groups, STEP_BYTES};
use millrace_coord::streams::{
    DescribedStreamsGroup, StreamsError, StreamsHeartbeat, StreamsHeartbeatResponse,
};
use millrace_meta::FeatureLevel;

impl Groups {
    pub async fn streams_heartbeat(
        &self,
        request: StreamsHeartbeat,
    ) -> Result<StreamsHeartbeatResponse, StreamsError> {
        // An older coordinator would skip the records, and drop them when it rewrites its log.
        if self.shard.borrow_image().feature_level < FeatureLevel::V6 {
            return Err(StreamsError::NotEnabled);
        }
        let bytes = if request.epoch <= 0 || request.owned.is_some() {
            CHANGE_BYTES
        } else {
            STEP_BYTES
        };
        self.step_at(&request.group.clone(), bytes, move |coordinator, ctx| {
            coordinator.streams_heartbeat(request, ctx)
        })
        .await?
    }

    pub async fn describe_streams(
        &self,
        group: String,
    ) -> Result<DescribedStreamsGroup, StreamsError> {
        self.step_at(&group.clone(), 0, move |coordinator, ctx| {
            coordinator.describe_streams(&group, ctx)
        })
        .await?
    }
}
