//! Collects the offsets of mirror partitions from their leaders.

use super::Mirroring;
use crate::replica::Role;
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_meta::mirrors::PartitionOrigin;
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// Names are short, as a response may have 200,000 of these.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Progress {
    #[serde(rename = "e")]
    pub leader_epoch: LeaderEpoch,
    #[serde(rename = "h")]
    pub high_watermark: Offset,
    #[serde(rename = "s")]
    pub last_stable: Offset,
    /// The end of the source's records in the log.
    #[serde(rename = "m")]
    pub mirrored_end: Offset,
    #[serde(rename = "o")]
    pub source_end: Option<Offset>,
    #[serde(rename = "t")]
    pub open_transactions: u64,
    #[serde(rename = "i")]
    pub has_min_isr: bool,
    #[serde(rename = "b")]
    pub is_blocked: bool,
    /// Releases before feature level 7 ignore the field.
    #[serde(rename = "r", default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_recheck: bool,
}

type TopicProgress = (TopicId, Vec<(i32, Progress)>);

#[derive(Serialize, Deserialize)]
pub(super) struct ReadProgress {
    topics: Vec<TopicId>,
}

impl Rpc for ReadProgress {
    const NAME: &'static str = "mirror-progress";
    type Response = Vec<TopicProgress>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> Vec<TopicProgress> {
        let topics = Arc::new(self.topics);
        shard
            .invoke_on_all(move |shard| async move { of_shard(&shard.mirroring(), &topics).await })
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }
}

async fn of_shard(mirroring: &Mirroring, topics: &[TopicId]) -> Vec<TopicProgress> {
    let (shard, image, mut all) = (&mirroring.shard, mirroring.shard.image(), Vec::new());
    for (topic, entry) in topics
        .iter()
        .filter_map(|id| image.topic_by_id(*id).zip(image.mirrors.topic(*id)))
    {
        let router = mirroring
            .state()
            .routers
            .borrow()
            .get(&entry.mirror)
            .cloned();
        let of_partition = |id: PartitionId| {
            let replica = shard
                .partitions()
                .get_or_create(id)
                .ok()
                .filter(|replica| replica.role() == Role::Leader)?;
            let (log, (bounds, _)) = (&replica.log, replica.log.reader().bounds(false));
            let progress = Progress {
                leader_epoch: replica.leader_epoch(),
                high_watermark: bounds.high_watermark,
                last_stable: bounds.last_stable,
                mirrored_end: match replica.origin() {
                    PartitionOrigin::Promoted(promotion) => log.mirrored_end(promotion),
                    _ => log.log_end(),
                },
                source_end: router
                    .as_ref()
                    .and_then(|router| router.leader(id)?.lag.source_end()),
                is_blocked: router
                    .as_ref()
                    .and_then(|router| router.leader(id))
                    .is_some_and(|leader| leader.is_blocked()),
                awaits_recheck: router
                    .as_ref()
                    .and_then(|router| router.leader(id))
                    .is_some_and(|leader| leader.recheck.is_pending(&replica)),
                open_transactions: log.open_transactions().len() as u64,
                has_min_isr: replica
                    .assignment
                    .check_min_isr(|| shard.borrow_image())
                    .is_ok(),
            };
            // A lower high watermark would move the offsets of groups back.
            replica
                .is_high_watermark_current()
                .then_some((id.index, progress))
        };
        let led: Vec<_> = shard
            .filter_owned(topic, |meta| meta.leader == image.node_id)
            .filter_map(of_partition)
            .collect();
        all.extend((!led.is_empty()).then_some((topic.id, led)));
        rt::yield_if_needed().await;
    }
    all
}

pub(super) async fn read(
    mirroring: &Mirroring,
    topics: &[TopicId],
) -> BTreeMap<PartitionId, Progress> {
    read_within(mirroring, topics, NODE_TIMEOUT).await
}

/// Omits the partitions whose current leader does not report in time.
pub(super) async fn read_within(
    mirroring: &Mirroring,
    topics: &[TopicId],
    timeout: Duration,
) -> BTreeMap<PartitionId, Progress> {
    let (image, remote) = (mirroring.shard.image(), mirroring.shard.remote());
    let partitions = topics
        .iter()
        .filter_map(|id| image.topic_by_id(*id))
        .flat_map(|topic| &topic.partitions);
    let leaders: BTreeSet<NodeId> = partitions
        .map(|meta| meta.leader)
        .filter(|node| *node != NodeId::NONE)
        .collect();
    let calls = leaders.into_iter().map(|node| {
        remote.call_node_within(
            node,
            ReadProgress {
                topics: topics.to_vec(),
            },
            timeout,
        )
    });
    // Failed calls are logged.
    let responses = rt::join_all(calls).await.into_iter().flatten().flatten();
    let image = mirroring.shard.image();
    responses
        .flat_map(|(topic, led)| {
            led.into_iter()
                .map(move |(index, progress)| (PartitionId::new(topic, index), progress))
        })
        .filter(|(id, progress)| {
            image
                .partition(*id)
                .is_some_and(|meta| meta.leader_epoch == progress.leader_epoch)
        })
        .collect()
}
