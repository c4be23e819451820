//! Routes classic protocol, offset and admin requests from any shard to the group's coordinator.
//!
//! A group changes only on the shard that owns its `__consumer_offsets` partition.

use super::Groups;
use millrace_coord::{
    CommitOffsets, DeferredReply, DescribedGroup, FetchOffsets, FetchedOffsets, GroupCoordinator,
    GroupCtx, GroupError, GroupMemberIdentity, JoinGroup, JoinGroupResult, LeavingMember,
    ListedGroup, OffsetToCommit, SyncGroup, SyncGroupResult,
};

/// Estimated size of a group's record, with its members; bytes.
const GROUP_BYTES: usize = 16 << 10;
/// Size of an offset's record without its texts; bytes.
const OFFSET_BYTES: usize = 128;

type DeleteOffsetsResults = Vec<Vec<Result<(), GroupError>>>;

impl Groups {
    /// Joins a group. Resolves when all members have joined, which may take minutes.
    pub async fn join(&self, request: JoinGroup) -> JoinGroupResult {
        let (group, member) = (request.group.clone(), request.member.clone());
        let metadata: usize = request
            .protocols
            .iter()
            .map(|(n, b)| n.len() + b.len())
            .sum();
        let join = |coordinator: &mut GroupCoordinator, token, ctx: &mut GroupCtx| {
            coordinator.join(request, token, ctx)
        };
        match self
            .step_deferred_at(&group, GROUP_BYTES + metadata, join)
            .await
        {
            Ok(DeferredReply::Joined(joined)) => joined,
            Ok(DeferredReply::Synced(_)) => unreachable!("a join is answered by what a join gives"),
            Err(why) => JoinGroupResult::refused(&member, why),
        }
    }

    /// Returns a member's assignment once the leader of the group has sent it.
    pub async fn sync(&self, request: SyncGroup) -> Result<SyncGroupResult, GroupError> {
        let group = request.group.clone();
        let assigned: usize = request
            .assignments
            .iter()
            .map(|(m, b)| m.len() + b.len())
            .sum();
        let sync = |coordinator: &mut GroupCoordinator, token, ctx: &mut GroupCtx| {
            coordinator.sync(request, token, ctx)
        };
        match self
            .step_deferred_at(&group, GROUP_BYTES + assigned, sync)
            .await?
        {
            DeferredReply::Synced(synced) => synced,
            DeferredReply::Joined(_) => unreachable!("a sync is answered by what a sync gives"),
        }
    }

    pub async fn heartbeat(&self, by: GroupMemberIdentity) -> Result<(), GroupError> {
        let group = by.group.clone();
        self.step_at(&group, 0, move |c, ctx| c.heartbeat(&by, ctx))
            .await?
    }

    /// The results are in the order of the leavers.
    pub async fn leave(
        &self,
        group: String,
        leavers: Vec<LeavingMember>,
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        self.step_at(&group.clone(), GROUP_BYTES, move |c, ctx| {
            c.leave(&group, &leavers, ctx)
        })
        .await
    }

    /// Results in the order of the offsets. The caller checks whether the partitions exist.
    pub async fn commit_offsets(&self, request: CommitOffsets) -> Vec<Result<(), GroupError>> {
        let (group, count) = (request.by.group.clone(), request.offsets.len());
        let texts = |o: &OffsetToCommit| o.topic.len() + o.metadata.len();
        let bytes: usize = request
            .offsets
            .iter()
            .map(|o| OFFSET_BYTES + texts(o))
            .sum();
        let bytes = bytes + count * group.len();
        let results = self.step_at(&group, bytes, move |c, ctx| c.commit(&request, ctx));
        results.await.unwrap_or_else(|why| vec![Err(why); count])
    }

    pub async fn fetch_offsets(&self, request: FetchOffsets) -> Result<FetchedOffsets, GroupError> {
        let group = request.group.clone();
        self.step_at(&group, 0, move |c, ctx| c.fetch(&request, ctx.topics))
            .await?
    }

    /// The groups of all shards, in no particular order.
    pub async fn list(&self) -> Result<Vec<ListedGroup>, GroupError> {
        let mut groups = Vec::new();
        for shard in 0..self.shard.shards {
            let listed = self.shard.invoke_on(shard, |shard| async move {
                let mut listed = Vec::new();
                for id in shard.groups().owned_partitions() {
                    listed.extend(shard.groups().step(id, 0, |c, _| c.list()).await?);
                }
                Ok(listed)
            });
            groups.extend(listed.await.unwrap_or(Err(GroupError::NotAvailable))?);
        }
        Ok(groups)
    }

    pub async fn describe(&self, group: String) -> Result<DescribedGroup, GroupError> {
        self.step_at(&group.clone(), 0, move |c, _| c.describe(&group))
            .await?
    }

    /// Deletes offsets; results in the order of the request.
    pub async fn delete_offsets(
        &self,
        group: String,
        topics: Vec<(String, Vec<i32>)>,
    ) -> Result<DeleteOffsetsResults, GroupError> {
        let one = |(topic, partitions): &(String, Vec<i32>)| {
            partitions.len() * (OFFSET_BYTES + topic.len())
        };
        let bytes: usize = topics.iter().map(one).sum();
        self.step_at(&group.clone(), bytes, move |c, ctx| {
            c.delete_offsets(&group, &topics, ctx)
        })
        .await?
    }
}
