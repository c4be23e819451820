//! Handles share acknowledgements, and requests to describe, alter and delete share group offsets, from any shard.
//!
//! A share-partition's state changes only on the shard that leads the partition.

use super::Shares;
use super::rpc::{GetLatestOffset, ResetSharePartition, ShareRpcError};
use crate::shard::Shard;
use millrace_coord::share::records::ShareKey;
use millrace_coord::share::{NamedTopicPartitions, SHARE_TOPIC, ShareAck, ShareError, ShareOffset};
use millrace_coord::{GroupCoordinator, GroupCtx, GroupError};
use millrace_rt as rt;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::rc::Rc;

/// What a change of a group may write in addition to its partitions; bytes.
pub(super) const GROUP_BYTES: usize = 16 << 10;

const CONCURRENT_DESCRIPTIONS_MAX: usize = 64;

/// A topic, its name, and for each partition the offset that the group has reached.
pub type ShareOffsets = Vec<(TopicId, String, Vec<(i32, Result<ShareOffset, ShareError>)>)>;

impl Shares {
    /// The partitions for which a group has share state.
    pub(super) async fn initialized_partitions(
        &self,
        group: &str,
    ) -> Result<Vec<NamedTopicPartitions>, ShareError> {
        let id = group.to_string();
        let step = move |coordinator: &mut GroupCoordinator, _: &mut GroupCtx| {
            coordinator.share_states(&id)
        };
        self.shard.groups().step_at(group, 0, step).await?
    }

    /// Like [`Shares::initialized_partitions`], for a group that must have no members.
    ///
    /// # Errors
    /// It has members, or is no share group.
    async fn initialized_partitions_if_empty(
        &self,
        group: &str,
    ) -> Result<Vec<NamedTopicPartitions>, ShareError> {
        let id = group.to_string();
        let step = move |coordinator: &mut GroupCoordinator, _: &mut GroupCtx| {
            coordinator.check_share_group_empty(&id)?;
            coordinator.share_states(&id)
        };
        self.shard.groups().step_at(group, 0, step).await?
    }

    /// Deletes a group of any kind that has no members, and what a share group keeps of partitions.
    pub async fn delete_group(&self, group: String) -> Result<(), GroupError> {
        match self.delete_states(&group).await {
            // Other groups have no such state. One that does not exist is rejected below.
            Ok(()) | Err(ShareError::GroupIdNotFound) => {}
            Err(ShareError::NonEmptyGroup) => return Err(GroupError::NonEmptyGroup),
            Err(ShareError::UnwrittenDeadLetters) => return Err(GroupError::UnwrittenDeadLetters),
            Err(ShareError::NotAvailable) => return Err(GroupError::NotAvailable),
            Err(ShareError::NotCoordinator) => return Err(GroupError::NotCoordinator),
            Err(error) => {
                tracing::warn!(group, %error, "cannot delete a share group");
                return Err(GroupError::NotAvailable);
            }
        }
        let step = {
            let group = group.clone();
            move |coordinator: &mut GroupCoordinator, ctx: &mut GroupCtx| {
                coordinator.delete(&group, ctx)
            }
        };
        let groups = self.shard.groups();
        groups.step_at(&group, GROUP_BYTES, step).await?
    }

    async fn delete_states(&self, group: &str) -> Result<(), ShareError> {
        let topics = self.initialized_partitions_if_empty(group).await?;
        self.delete_states_of(group, &topics).await
    }

    async fn delete_states_of(
        &self,
        group: &str,
        topics: &[NamedTopicPartitions],
    ) -> Result<(), ShareError> {
        let partitions = topics.iter().flat_map(|(topic, _, indexes)| {
            indexes.iter().map(|index| PartitionId::new(*topic, *index))
        });
        let partitions: Vec<PartitionId> = partitions.collect();
        Box::pin(self.drain_dead_letters(group, partitions.clone())).await?;
        for partition in partitions {
            self.reset(group, partition, None).await?;
        }
        Ok(())
    }

    async fn reset(
        &self,
        group: &str,
        partition: PartitionId,
        start: Option<Offset>,
    ) -> Result<(), ShareError> {
        let group = group.to_string();
        let key = ShareKey { group, partition };
        let reset = ResetSharePartition { key, start };
        let done = self.shard.remote().call_leader(partition, reset).await;
        Ok(done.map_err(ShareRpcError::from)??)
    }

    /// The offsets of a group in these topics, in their order; `None` for all topics that it has read. Leaves out
    /// topics that do not exist. A group that does not exist has read nothing.
    pub async fn describe_offsets(
        &self,
        group: &str,
        topics: Option<Vec<(String, Vec<i32>)>>,
    ) -> Result<ShareOffsets, ShareError> {
        let image = self.shard.image();
        let topics: Vec<NamedTopicPartitions> = match topics {
            None => match self.initialized_partitions(group).await {
                Err(ShareError::GroupIdNotFound) => Vec::new(),
                states => states?,
            },
            Some(topics) => {
                let known = |(name, partitions): (String, Vec<i32>)| {
                    let id = image.topic(&name)?.id;
                    Some((id, name, partitions))
                };
                topics.into_iter().filter_map(known).collect()
            }
        };
        let mut all = ShareOffsets::new();
        for (topic, name, partitions) in topics {
            let mut of = Vec::with_capacity(partitions.len());
            for indexes in partitions.chunks(CONCURRENT_DESCRIPTIONS_MAX) {
                // Boxed: inline, the nested futures exceed the compiler's recursion limit.
                let offsets = indexes.iter().map(|index| {
                    Box::pin(self.describe_offset(group, PartitionId::new(topic, *index)))
                });
                of.extend(indexes.iter().copied().zip(rt::join_all(offsets).await));
            }
            all.push((topic, name, of));
        }
        Ok(all)
    }

    async fn describe_offset(
        &self,
        group: &str,
        partition: PartitionId,
    ) -> Result<ShareOffset, ShareError> {
        let nothing = ShareOffset {
            start: Offset::NONE,
            leader_epoch: LeaderEpoch::FIRST,
            lag: -1,
        };
        let end = self
            .shard
            .remote()
            .call_leader(partition, GetLatestOffset(partition))
            .await;
        let end = match end.unwrap_or_else(|error| Err(error.into())) {
            Err(ShareRpcError::Unknown) => return Ok(nothing),
            end => end?,
        };
        if self.shard.image().topic(SHARE_TOPIC).is_none() {
            // Nobody has read anything yet.
            return Ok(nothing);
        }
        let group = group.to_string();
        let stored = self.read_state(&ShareKey { group, partition }).await?;
        let Some(stored) = stored.filter(|stored| stored.start >= Offset::ZERO) else {
            return Ok(nothing);
        };
        let (start, done) = self.valid_position(partition, &stored).await?;
        Ok(ShareOffset {
            start,
            leader_epoch: stored.leader_epoch.max(LeaderEpoch::FIRST),
            lag: match done {
                -1 => -1,
                done => (end - start - i64::from(done)).max(0),
            },
        })
    }

    /// Sets the offsets of a group without members. Creates the group if it does not exist.
    ///
    /// # Errors
    /// The group cannot be changed, and nothing was. Errors of single partitions are in the results, in the order of
    /// `offsets`.
    pub async fn alter_offsets(
        &self,
        group: &str,
        offsets: Vec<(PartitionId, String, Offset)>,
    ) -> Result<Vec<Result<(), ShareError>>, ShareError> {
        self.prepare_offsets(group, &offsets).await?;
        let mut results = Vec::with_capacity(offsets.len());
        for (partition, _, start) in offsets {
            results.push(self.reset(group, partition, Some(start)).await);
        }
        Ok(results)
    }

    /// Like [`Shares::alter_offsets`], for partitions that have no active leader because they are being restored.
    pub(crate) async fn restore_offsets(
        &self,
        group: &str,
        offsets: Vec<(PartitionId, String, Offset)>,
    ) -> Result<(), ShareError> {
        self.prepare_offsets(group, &offsets).await?;
        for (partition, _, start) in offsets {
            let epoch = self
                .shard
                .image()
                .partition(partition)
                .map(|meta| meta.leader_epoch);
            let epoch = epoch.ok_or(ShareError::UnknownTopicOrPartition)?;
            let group = group.to_owned();
            self.initialize_state(&ShareKey { group, partition }, start, epoch)
                .await?;
        }
        Ok(())
    }

    /// Checks that the offsets may be set, and lists their partitions in the group.
    async fn prepare_offsets(
        &self,
        group: &str,
        offsets: &[(PartitionId, String, Offset)],
    ) -> Result<(), ShareError> {
        let one =
            |(id, name, _): &(PartitionId, String, Offset)| (id.topic, name.clone(), id.index);
        let added: Vec<_> = offsets.iter().map(one).collect();
        let id = group.to_string();
        self.shard
            .groups()
            .step_at(
                group,
                GROUP_BYTES + 64 * added.len(),
                move |coordinator, ctx| coordinator.add_share_states(&id, &added, ctx),
            )
            .await??;
        let partitions = offsets.iter().map(|(partition, _, _)| *partition);
        Box::pin(self.drain_dead_letters(group, partitions.collect())).await
    }

    /// Deletes the offsets of a group without members in one topic.
    pub async fn delete_offsets(&self, group: &str, topic: TopicId) -> Result<(), ShareError> {
        let states = self.initialized_partitions_if_empty(group).await?;
        let of = states.into_iter().find(|(id, _, _)| *id == topic);
        let of = of.ok_or(ShareError::UnknownTopicOrPartition)?;
        self.delete_states_of(group, &[of]).await?;
        let id = group.to_string();
        self.shard
            .groups()
            .step_at(group, GROUP_BYTES, move |coordinator, ctx| {
                coordinator.drop_share_states(&id, topic, ctx)
            })
            .await?
    }

    /// Applies a member's acknowledgements; results in their order.
    pub async fn acknowledge(
        &self,
        group: &str,
        member: &str,
        acks: Vec<ShareAck>,
    ) -> Vec<Result<(), ShareError>> {
        let count = acks.len();
        let mut by_owner: Vec<Vec<(usize, ShareAck)>> = Vec::new();
        by_owner.resize_with(self.shard.shards, Vec::new);
        for (at, ack) in acks.into_iter().enumerate() {
            by_owner[self.shard.owner_of(ack.partition)].push((at, ack));
        }
        let mut results = vec![Err(ShareError::NotAvailable); count];
        for (owner, acks) in by_owner.into_iter().enumerate() {
            if acks.is_empty() {
                continue;
            }
            let (places, acks): (Vec<usize>, Vec<ShareAck>) = acks.into_iter().unzip();
            let (group, member) = (group.to_string(), member.to_string());
            let work = move |shard: Rc<Shard>| async move {
                shard
                    .shares()
                    .acknowledge_local(&group, &member, acks)
                    .await
            };
            for (at, result) in places
                .iter()
                .zip(self.shard.invoke_on(owner, work).await.unwrap_or_default())
            {
                results[*at] = result;
            }
        }
        results
    }

    /// Releases the records that a member has acquired in these partitions.
    pub async fn release(&self, group: &str, member: &str, partitions: Vec<PartitionId>) {
        for owner in 0..self.shard.shards {
            let of = partitions
                .iter()
                .filter(|id| self.shard.owner_of(**id) == owner);
            let ids: Vec<PartitionId> = of.copied().collect();
            if ids.is_empty() {
                continue;
            }
            let (group, member) = (group.to_string(), member.to_string());
            let work = move |shard: Rc<Shard>| async move {
                shard.shares().release_local(&group, &member, &ids);
            };
            // A shard that stops releases everything.
            let _stopping = self.shard.invoke_on(owner, work).await;
        }
    }
}
