//! Share group heartbeats, and the start offsets of partitions that were added to a topic.
//!
//! `share.auto.offset.reset` applies to a topic that is new to a group. A partition that is added later starts at offset 0, as
//! in Kafka 4.4, because producers may use it before the group notices. No member is assigned such a partition until that
//! start offset is durable.

use super::Shares;
use super::offsets::GROUP_BYTES;
use millrace_coord::share::records::ShareKey;
use millrace_coord::share::types::Partitions;
use millrace_coord::share::{ShareError, ShareHeartbeat, ShareHeartbeatResponse};
use millrace_coord::{GroupCoordinator, GroupCtx};
use millrace_rt as rt;
use millrace_types::{Offset, PartitionId};
use std::collections::BTreeSet;

const CONCURRENT_INITIALIZATIONS_MAX: usize = 64;

impl Shares {
    /// Handles a ShareGroupHeartbeat.
    ///
    /// # Errors
    /// The coordinator's, or [`ShareError::NotAvailable`] if an added partition cannot be initialized yet. The member gets its
    /// assignment with its next heartbeat then.
    pub async fn heartbeat(
        &self,
        request: ShareHeartbeat,
    ) -> Result<ShareHeartbeatResponse, ShareError> {
        let group = request.group.clone();
        let response = self.shard.groups().share_heartbeat(request).await?;
        if let Some(assignment) = &response.assignment {
            self.initialize_added(&group, assignment).await?;
        }
        Ok(response)
    }

    async fn initialize_added(
        &self,
        group: &str,
        assignment: &Partitions,
    ) -> Result<(), ShareError> {
        let mut added = Vec::new();
        for (topic, name, initialized) in self.initialized_partitions(group).await? {
            let initialized: BTreeSet<i32> = initialized.into_iter().collect();
            let assigned = assignment.get(&topic).into_iter().flatten();
            let new = assigned.filter(|index| !initialized.contains(index));
            added.extend(new.map(|index| (topic, name.clone(), *index)));
        }
        if added.is_empty() {
            return Ok(());
        }
        for chunk in added.chunks(CONCURRENT_INITIALIZATIONS_MAX) {
            let starts = chunk.iter().map(|(topic, _, index)| {
                self.start_at_zero(group, PartitionId::new(*topic, *index))
            });
            if let Some(error) = rt::join_all(starts).await.into_iter().find_map(Result::err) {
                tracing::debug!(group, %error, "cannot initialize an added partition of a share group");
                return Err(ShareError::NotAvailable);
            }
        }
        let (id, bytes) = (group.to_string(), GROUP_BYTES + 64 * added.len());
        let record = move |coordinator: &mut GroupCoordinator, ctx: &mut GroupCtx| {
            coordinator.mark_share_initialized(&id, &added, ctx)
        };
        self.shard.groups().step_at(group, bytes, record).await?
    }

    /// Stores offset 0 as the start offset, unless the partition has one already.
    async fn start_at_zero(&self, group: &str, partition: PartitionId) -> Result<(), ShareError> {
        let group = group.to_string();
        let key = ShareKey { group, partition };
        let stored = self.read_state(&key).await?;
        if stored.is_some_and(|stored| stored.start >= Offset::ZERO) {
            return Ok(());
        }
        let image = self.shard.image();
        let topic = image.topic_by_id(partition.topic);
        let meta = topic.and_then(|topic| topic.partitions.get(partition.index as usize));
        let meta = meta.ok_or(ShareError::UnknownTopicOrPartition)?;
        let begun = self.initialize_default_state(&key, Offset::ZERO, meta.leader_epoch);
        begun.await.map(drop)
    }
}
