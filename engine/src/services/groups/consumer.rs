//! Routes consumer protocol (KIP-848) requests from any shard to the group's coordinator.
//!
//! A heartbeat that may write records first waits for room in the log.

use super::{CHANGE_BYTES, Groups, STEP_BYTES};
use millrace_coord::{
    ConsumerHeartbeat, ConsumerHeartbeatResponse, DescribedConsumerGroup, GroupError,
};

impl Groups {
    /// A heartbeat of the consumer protocol, with which a member joins, stays or leaves.
    pub async fn consumer_heartbeat(
        &self,
        request: ConsumerHeartbeat,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        let group = request.group.clone();
        let owned = request.owned.iter().flatten();
        let owned: usize = owned.map(|(_, p)| 64 + 16 * p.len()).sum();
        let is_news = request.epoch <= 0 || request.topics.is_some() || request.regex.is_some();
        let bytes = owned + if is_news { CHANGE_BYTES } else { STEP_BYTES };
        self.step_at(&group, bytes, move |coordinator, ctx| {
            coordinator.consumer_heartbeat(&request, ctx)
        })
        .await?
    }

    pub async fn describe_consumer(
        &self,
        group: String,
    ) -> Result<DescribedConsumerGroup, GroupError> {
        self.step_at(&group.clone(), 0, move |coordinator, ctx| {
            coordinator.describe_consumer(&group, ctx)
        })
        .await?
    }
}
