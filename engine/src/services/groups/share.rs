//! Routes share group membership requests from any shard to the group's coordinator.
//!
//! A heartbeat that may write records first waits for room in the log.

use super::Groups;
use millrace_coord::share::{
    DescribedShareGroup, ShareError, ShareHeartbeat, ShareHeartbeatResponse,
};

/// What a heartbeat may write in addition to what it says; bytes.
const HEARTBEAT_BYTES: usize = 16 << 10;

impl Groups {
    /// A heartbeat of a share group, with which a member joins, stays or leaves.
    pub async fn share_heartbeat(
        &self,
        request: ShareHeartbeat,
    ) -> Result<ShareHeartbeatResponse, ShareError> {
        let group = request.group.clone();
        let topics = request.topics.iter().flatten();
        let bytes = HEARTBEAT_BYTES + topics.map(|t| 2 * t.len() + 64).sum::<usize>();
        self.step_at(&group, bytes, move |coordinator, ctx| {
            coordinator.share_heartbeat(&request, ctx)
        })
        .await?
    }

    pub async fn describe_share(&self, group: String) -> Result<DescribedShareGroup, ShareError> {
        self.step_at(&group.clone(), 0, move |coordinator, _| {
            coordinator.describe_share(&group)
        })
        .await?
    }
}
