//! The offsets, sizes and rates of a node's replicas, one by one or summed by topic.

use super::peers::{Handling, NodeRequest};
use super::{Monitor, Rates, Unavailable, lock};
use futures_util::future::join_all;
use millrace_engine::api::ReplicaStatus;
use millrace_meta::Image;
use millrace_rt::{self as rt, Class};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use millrace_types::owner::shard_of;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct ReplicaState {
    pub log_start: i64,
    pub high_watermark: i64,
    pub last_stable: i64,
    pub bytes: u64,
    pub is_serving: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rates: Option<Rates>,
}

/// One node's part of a topic, or the sum of several.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct TopicTotals {
    /// The partitions with a serving leader, which `records` and `leader_bytes` cover.
    pub served: usize,
    pub records: i64,
    pub leader_bytes: u64,
    pub disk_bytes: u64,
    pub rates: Rates,
    /// Partitions whose elected leader cannot serve.
    pub blocked: Vec<i32>,
    pub corrupt: Vec<i32>,
}

/// Groups items by the leader of their partition, and leaves out those without one.
pub fn by_leader<T>(
    image: &Image,
    items: impl IntoIterator<Item = (PartitionId, T)>,
) -> BTreeMap<NodeId, Vec<T>> {
    let mut grouped = BTreeMap::<NodeId, Vec<T>>::new();
    for (id, item) in items {
        if let Some(meta) = image
            .partition(id)
            .filter(|meta| meta.leader != NodeId::NONE)
        {
            grouped.entry(meta.leader).or_default().push(item);
        }
    }
    grouped
}

impl Monitor {
    /// The statuses of those partitions that this node has a replica of.
    async fn local_replicas(
        &self,
        ids: Vec<PartitionId>,
    ) -> Result<Vec<(PartitionId, ReplicaStatus)>, Unavailable> {
        let mut by_shard = BTreeMap::<usize, Vec<PartitionId>>::new();
        for id in ids {
            by_shard
                .entry(shard_of(id, self.shards.count()))
                .or_default()
                .push(id);
        }
        let jobs = by_shard.into_iter().map(|(shard, ids)| {
            self.shards
                .run(shard, Class::Background, |gateway| async move {
                    let mut statuses = Vec::with_capacity(ids.len());
                    for id in ids {
                        statuses.extend(
                            gateway
                                .engine()
                                .monitoring
                                .replica_status(id)
                                .map(|status| (id, status)),
                        );
                        rt::yield_if_needed().await;
                    }
                    statuses
                })
        });
        Ok(join_all(jobs)
            .await
            .into_iter()
            .collect::<Result<Vec<_>, _>>()?
            .concat())
    }

    /// The states of the leaders of these partitions. A partition whose leader is offline or does not respond is left out.
    pub async fn leaders(
        self: &Arc<Self>,
        image: &Image,
        ids: BTreeSet<PartitionId>,
    ) -> HashMap<PartitionId, ReplicaState> {
        let grouped = by_leader(image, ids.into_iter().map(|id| (id, id)));
        let requests = grouped
            .into_iter()
            .map(|(node, ids)| {
                (
                    node,
                    GetReplicas {
                        ids,
                        with_rates: false,
                    },
                )
            })
            .collect();
        let states = self
            .call_each(requests)
            .await
            .by_node
            .into_values()
            .flatten();
        states.filter(|(_, state)| state.is_serving).collect()
    }

    /// By how much the replicas of `node` that are outside the ISR are smaller than their online leaders.
    pub async fn bytes_to_replicate(
        self: &Arc<Self>,
        image: &Image,
        node: NodeId,
    ) -> Result<u64, Unavailable> {
        let mut ids = Vec::new();
        for topic in image.summary().unsettled_topics() {
            let partitions = topic.partition_ids().zip(&topic.partitions);
            ids.extend(
                partitions
                    .filter(|(_, meta)| meta.replicas.contains(&node) && !meta.isr.contains(&node))
                    .map(|(id, _)| id),
            );
        }
        if ids.is_empty() {
            return Ok(0);
        }
        let leaders = self.leaders(image, ids.iter().copied().collect());
        let (leaders, own) = tokio::join!(
            leaders,
            self.call(
                node,
                GetReplicas {
                    ids,
                    with_rates: false
                }
            )
        );
        Ok(own?
            .iter()
            .filter_map(|(id, own)| Some(leaders.get(id)?.bytes.saturating_sub(own.bytes)))
            .sum())
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct GetReplicas {
    pub ids: Vec<PartitionId>,
    pub with_rates: bool,
}

impl NodeRequest for GetReplicas {
    const NAME: &'static str = "replicas";
    type Response = Vec<(PartitionId, ReplicaState)>;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<Self::Response> {
        Box::pin(async move {
            let statuses = monitor.local_replicas(self.ids).await?;
            let rates = self
                .with_rates
                .then(|| lock(&monitor.window).rates_by(|id| id));
            let state = |id: PartitionId, status: ReplicaStatus| ReplicaState {
                log_start: status.log_start.0,
                high_watermark: status.high_watermark.0,
                last_stable: status.last_stable.0,
                bytes: status.bytes,
                is_serving: status.is_serving && status.is_high_watermark_current,
                rates: rates.as_ref().and_then(|rates| rates.get(&id).copied()),
            };
            Ok(statuses
                .into_iter()
                .map(|(id, status)| (id, state(id, status)))
                .collect())
        })
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct GetTopicTotals {
    /// Only the topics with blocked or corrupt partitions.
    pub only_faulty: bool,
}

impl NodeRequest for GetTopicTotals {
    const NAME: &'static str = "topic-totals";
    /// By topic name.
    type Response = BTreeMap<String, TopicTotals>;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<Self::Response> {
        Box::pin(async move {
            let (image, mut ids) = (monitor.image().await?, Vec::new());
            for topic in image.topics() {
                let partitions = topic.partition_ids().zip(&topic.partitions);
                ids.extend(
                    partitions
                        .filter(|(_, meta)| meta.replicas.contains(&monitor.node))
                        .map(|(id, _)| id),
                );
            }
            let mut by_id = HashMap::<_, TopicTotals>::new();
            for (id, status) in monitor.local_replicas(ids).await? {
                let totals = by_id.entry(id.topic).or_default();
                totals.disk_bytes += status.bytes;
                totals.corrupt.extend(status.is_corrupt.then_some(id.index));
                if status.is_serving {
                    totals.served += usize::from(status.is_high_watermark_current);
                    totals.records += status.high_watermark - status.log_start;
                    totals.leader_bytes += status.bytes;
                } else if image
                    .partition(id)
                    .is_some_and(|meta| meta.leader == monitor.node)
                {
                    totals.blocked.push(id.index);
                }
            }
            for (topic, rates) in lock(&monitor.window).rates_by(|id| id.topic) {
                by_id.entry(topic).or_default().rates = rates;
            }
            by_id.retain(|_, totals| {
                !self.only_faulty || !totals.blocked.is_empty() || !totals.corrupt.is_empty()
            });
            Ok(by_id
                .into_iter()
                .filter_map(|(id, totals)| Some((image.topic_by_id(id)?.name.clone(), totals)))
                .collect())
        })
    }
}
