//! The lag of the groups that a node coordinates, in records and in seconds.
//!
//! The lag in seconds is the age of the next record to consume, by that record's timestamp.

use super::history::SeriesKey;
use super::next_records::Position;
use super::peers::{Handling, NodeRequest};
use super::{Monitor, Unavailable, lock, next_records};
use millrace_common::model;
use millrace_coord::types::GroupOverview;
use millrace_meta::Image;
use millrace_net::Gateway;
use millrace_rt as rt;
use millrace_types::PartitionId;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

pub const SHARE: &str = "share";
/// A multiple of the clients' default commit interval, which would otherwise show as a trend.
const TREND_SECONDS: u32 = 30;
/// For all share groups of a shard. Their state is on other nodes, which may be offline.
const SHARE_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const COPIES_MAX: usize = 16;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct PartitionLag {
    pub partition: i32,
    pub committed: i64,
    pub commit_ms: Option<i64>,
    /// The log start offset and the high watermark.
    pub log: Option<(i64, i64)>,
    pub lag: Option<i64>,
    pub lag_seconds: Option<f64>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct TopicLag {
    pub topic: String,
    pub lag: Option<i64>,
    pub lag_seconds: Option<f64>,
    pub last_commit_ms: Option<i64>,
    pub partition_count: usize,
    /// Over the online partitions.
    known_lag: Option<i64>,
    pub deleted_unread: Option<i64>,
    /// Over the partitions whose next record was found.
    known_lag_seconds: Option<f64>,
    /// Empty unless a single group was requested.
    pub partitions: Vec<PartitionLag>,
}

impl TopicLag {
    pub fn lag_at_least(&self) -> Option<i64> {
        self.lag.or(self.known_lag)
    }

    /// The largest known lag in seconds. Zero only if all partitions are known to have none.
    pub fn lag_seconds_at_least(&self) -> Option<f64> {
        let known = self.known_lag_seconds.filter(|seconds| *seconds > 0.0);
        self.lag_seconds.or(known)
    }
}

#[derive(Serialize, Deserialize)]
pub struct GroupLag {
    pub name: String,
    pub state: String,
    pub protocol_type: String,
    pub kind: String,
    pub members: usize,
    pub lag_per_second: Option<f64>,
    pub topics: Vec<TopicLag>,
}

/// `None` if a value is unknown, or there is none.
fn combine<T>(values: impl Iterator<Item = Option<T>>, both: fn(T, T) -> T) -> Option<T> {
    values.reduce(|a, b| Some(both(a?, b?)))?
}

impl GroupLag {
    pub fn lag(&self) -> Option<i64> {
        combine(
            self.topics.iter().map(|topic| topic.lag),
            i64::saturating_add,
        )
    }

    pub fn lag_at_least(&self) -> Option<i64> {
        self.topics
            .iter()
            .filter_map(TopicLag::lag_at_least)
            .reduce(i64::saturating_add)
    }

    pub fn deleted_unread(&self) -> Option<i64> {
        combine(
            self.topics.iter().map(|topic| topic.deleted_unread),
            i64::saturating_add,
        )
    }

    pub fn lag_seconds(&self) -> Option<f64> {
        combine(self.topics.iter().map(|topic| topic.lag_seconds), f64::max)
    }

    fn of(overview: GroupOverview) -> GroupLag {
        let topics = overview.offsets.into_iter().map(|(topic, offsets)| {
            // Clients commit -1 to clear an offset.
            let partitions = offsets
                .iter()
                .filter(|at| at.offset.0 >= 0)
                .map(|at| PartitionLag {
                    partition: at.partition,
                    committed: at.offset.0,
                    commit_ms: Some(at.commit_ms),
                    ..PartitionLag::default()
                });
            TopicLag {
                topic,
                partitions: partitions.collect::<Box<[_]>>().into(),
                ..TopicLag::default()
            }
        });
        GroupLag {
            name: overview.listed.group,
            state: overview.listed.state.to_owned(),
            protocol_type: overview.listed.protocol_type,
            kind: overview.listed.kind.to_owned(),
            members: overview.members,
            lag_per_second: None,
            topics: topics.collect(),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub struct CoordinatedGroups {
    pub groups: Vec<GroupLag>,
    /// False while a coordinator is loading or isolated.
    pub is_complete: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct GetGroups {
    pub group: Option<String>,
    /// Only the offsets in this topic, and only the groups that have some or subscribe to it.
    pub topic: Option<String>,
    /// Also finds the lag of share groups, which takes RPCs for each partition.
    pub with_shares: bool,
    /// Also finds the lag in seconds, which reads records.
    pub with_seconds: bool,
}

/// `None` if a part of the group's state is unavailable.
async fn share_offsets(gateway: &Gateway, group: &str) -> Option<Vec<TopicLag>> {
    let mut topics = Vec::new();
    for (_, topic, offsets) in gateway
        .engine()
        .shares
        .describe_offsets(group, None)
        .await
        .ok()?
    {
        let mut partitions = Vec::new();
        for (partition, offset) in offsets {
            let offset = offset.ok()?;
            let lag = (offset.lag >= 0).then_some(offset.lag);
            partitions.extend((offset.start.0 >= 0).then(|| PartitionLag {
                partition,
                committed: offset.start.0,
                lag,
                ..PartitionLag::default()
            }));
        }
        topics.push(TopicLag {
            topic,
            partitions,
            ..TopicLag::default()
        });
    }
    Some(topics)
}

async fn read_shard(gateway: Gateway, request: GetGroups) -> CoordinatedGroups {
    let (overviews, mut is_complete) = gateway
        .engine()
        .monitoring
        .groups(request.group.as_deref())
        .await;
    let (mut groups, deadline) = (
        Vec::with_capacity(overviews.len()),
        rt::now() + SHARE_TIMEOUT,
    );
    for mut group in overviews.into_iter().map(GroupLag::of) {
        if request.with_shares && group.kind == SHARE {
            match rt::timeout(
                deadline.since(rt::now()),
                Box::pin(share_offsets(&gateway, &group.name)),
            )
            .await
            .flatten()
            {
                Some(topics) => group.topics = topics,
                None => is_complete = false,
            }
        }
        group.topics.retain(|topic| {
            !topic.partitions.is_empty()
                && request
                    .topic
                    .as_ref()
                    .is_none_or(|only| *only == topic.topic)
        });
        if let Some(topic) = &request.topic
            && group.topics.is_empty()
            && gateway
                .engine()
                .monitoring
                .is_subscribed(&group.name, topic)
        {
            group.topics.push(TopicLag {
                topic: topic.clone(),
                ..TopicLag::default()
            });
        }
        groups.push(group);
        rt::yield_if_needed().await;
    }
    CoordinatedGroups {
        groups,
        is_complete,
    }
}

impl GetGroups {
    async fn add_lag(&self, monitor: &Arc<Monitor>, image: &Image, groups: &mut [GroupLag]) {
        let mut positions = Vec::new();
        for GroupLag { name, topics, .. } in &mut *groups {
            for topic in topics {
                let id = image
                    .topic(&topic.topic)
                    .expect("unknown topics were removed")
                    .id;
                let series = monitor.series_hasher.hash_one((&*name, id));
                positions.extend(topic.partitions.iter_mut().map(|at| Position {
                    series,
                    id: PartitionId::new(id, at.partition),
                    at,
                }));
            }
        }
        let ids = positions.iter().map(|position| position.id).collect();
        let leaders = monitor.leaders(image, ids).await;
        for Position { id, at, .. } in &mut positions {
            at.log = leaders
                .get(id)
                .map(|leader| (leader.log_start, leader.high_watermark));
            at.lag = at.lag.or(at
                .log
                .map(|(start, end)| model::lag(at.committed, start, end)));
        }
        let is_all = self.group.is_none() && self.topic.is_none();
        next_records::refine(monitor, image, &mut positions, self.with_seconds, is_all).await;
        let (mut losses, second) = (lock(&monitor.losses), monitor.second());
        losses.expire(second);
        for group in groups {
            group.lag_per_second = lock(&monitor.history)
                .slope(&SeriesKey::Group(group.name.clone()), "lag", TREND_SECONDS)
                .filter(|_| self.topic.is_none());
            for topic in &mut group.topics {
                topic.deleted_unread =
                    Some(losses.count(image, &group.name, group.members > 0, topic, second));
                let partitions = topic.partitions.iter();
                topic.known_lag = partitions
                    .clone()
                    .filter_map(|at| Some(at.lag?.max(0)))
                    .reduce(i64::saturating_add);
                topic.lag = combine(
                    partitions.clone().map(|at| Some(at.lag?.max(0))),
                    i64::saturating_add,
                );
                topic.lag_seconds = combine(partitions.clone().map(|at| at.lag_seconds), f64::max);
                topic.known_lag_seconds = partitions
                    .clone()
                    .filter_map(|at| at.lag_seconds)
                    .reduce(f64::max);
                topic.last_commit_ms = partitions.clone().filter_map(|at| at.commit_ms).max();
                topic.partition_count = partitions.len();
                if self.group.is_none() {
                    topic.partitions = Vec::new();
                }
            }
        }
    }

    async fn find(
        self,
        monitor: Arc<Monitor>,
        selection: Option<GetMostActiveGroups>,
    ) -> Result<(CoordinatedGroups, usize), Unavailable> {
        let state_bytes: usize = lock(&monitor.window)
            .metrics()
            .map(|shard| shard.coordinator_bytes)
            .sum();
        let weight = if self.group.is_some() {
            0
        } else {
            (4 * state_bytes / monitor.budget_bytes()).min(COPIES_MAX)
        };
        let _permit = monitor
            .group_copies
            .acquire_many(weight as u32)
            .await
            .expect("the semaphore is never closed");
        let request = self.clone();
        let shards = monitor
            .shards
            .run_on_all(|gateway| read_shard(gateway, request))
            .await?;
        let image = monitor.image().await?;
        let is_complete = shards.iter().all(|shard| shard.is_complete);
        let mut groups: Vec<GroupLag> = shards.into_iter().flat_map(|shard| shard.groups).collect();
        groups.retain_mut(|group| {
            group
                .topics
                .retain(|topic| image.topic(&topic.topic).is_some());
            self.topic.is_none() || !group.topics.is_empty()
        });
        let omitted = selection.map(|selection| selection.apply(&mut groups));
        self.add_lag(&monitor, &image, &mut groups).await;
        let found = CoordinatedGroups {
            groups,
            is_complete,
        };
        Ok((found, omitted.unwrap_or_default()))
    }
}

impl NodeRequest for GetGroups {
    const NAME: &'static str = "groups";
    const TIMEOUT: Duration = Duration::from_secs(5);
    type Response = CoordinatedGroups;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<CoordinatedGroups> {
        Box::pin(async move { Ok(self.find(monitor, None).await?.0) })
    }
}

/// The most active groups of this node, as many as it takes to exceed a number of series. The lag of the others is not computed: the
/// response has the number of their series instead.
#[derive(Serialize, Deserialize)]
pub struct GetMostActiveGroups {
    series_max: usize,
    /// Whether each topic of a group has its own series.
    by_topic: bool,
}

impl GetMostActiveGroups {
    pub fn new(series_max: usize, by_topic: bool) -> Self {
        Self {
            series_max,
            by_topic,
        }
    }

    /// The fewest series of a group: its members, and the lag and the last commit in each topic.
    fn series_of(&self, group: &GroupLag) -> usize {
        let topics_max = if self.by_topic { usize::MAX } else { 1 };
        1 + 2 * group.topics.len().min(topics_max)
    }

    /// Sorts the groups with members first, and then by their last commit. Returns the series of those that it removes.
    fn apply(&self, groups: &mut Vec<GroupLag>) -> usize {
        groups.sort_by_cached_key(|group| {
            let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
            Reverse((group.members > 0, partitions.map(|at| at.commit_ms).max()))
        });
        let (mut kept, mut omitted) = (0, 0);
        groups.retain(|group| {
            let is_kept = kept <= self.series_max;
            *(if is_kept { &mut kept } else { &mut omitted }) += self.series_of(group);
            is_kept
        });
        omitted
    }
}

impl NodeRequest for GetMostActiveGroups {
    const NAME: &'static str = "most-active-groups";
    const TIMEOUT: Duration = GetGroups::TIMEOUT;
    type Response = (CoordinatedGroups, usize);

    fn handle(self, monitor: Arc<Monitor>) -> Handling<Self::Response> {
        let request = GetGroups {
            with_shares: true,
            with_seconds: true,
            ..GetGroups::default()
        };
        Box::pin(request.find(monitor, Some(self)))
    }
}
